"""Kills the node that holds two job queues, and checks that every acknowledged job completes."""

import argparse
import json
import socket
import subprocess
import sys
import threading
import time
from collections import Counter
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path

HERE = Path(__file__).parent
PROGRAMS = {"bullmq": ["node", HERE / "bullmq_jobs.js"], "dramatiq": [sys.executable, HERE / "dramatiq_jobs.py"]}
JOBS_PER_PHASE = 1000


def spawn(cleanup, command):
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    cleanup.enter_context(process)
    cleanup.callback(process.kill)
    return process


def wait_until(what, condition):
    deadline = time.monotonic() + 300
    while not (result := condition()):
        if time.monotonic() > deadline:
            sys.exit(f"timed out waiting until {what}")
        time.sleep(0.02)
    return result


class Node:
    def __init__(self, cleanup, program, flags):
        listeners = [f"--{name}=127.0.0.1:0" for name in ("resp", "quic", "admin")]
        self.process = spawn(cleanup, [program, "node", "--exit-with-stdin", "--log=error", *listeners, *flags])
        line = next((line for line in self.process.stdout if line.startswith("ringdove listening ")), None)
        if line is None:
            sys.exit("a node did not start")
        fields = dict(field.split("=", 1) for field in line.split() if "=" in field)
        self.id, self.resp, self.quic, self.admin = (fields[name] for name in ("node", "resp", "quic", "admin"))

    def status(self):
        with closing(HTTPConnection(self.admin, timeout=20)) as http:
            http.request("GET", "/v1/cluster")
            response = http.getresponse()
            return json.load(response) if response.status == 200 else {}

    def is_settled(self):
        status = self.status()
        return status.get("health") == "healthy" and len(status["voters"]) == 3 and not status["moves_wanted"]

    def primary_of_database(self):
        return next((database["node"] for database in self.status().get("databases", []) if database["number"] == 1), None)


class Queue:
    """A program that enqueues and runs jobs. Once its input is closed, it finishes the queued jobs and exits."""

    def __init__(self, cleanup, name, nodes):
        self.name, self.acknowledged, self.runs, self.errors = name, set(), Counter(), Counter()
        self.longest_pause = 0
        self.process = spawn(cleanup, PROGRAMS[name] + [f"redis://{node.resp}/1" for node in nodes])
        self.reader = threading.Thread(target=self.read_events, daemon=True)
        self.reader.start()

    def read_events(self):
        last_run = None
        for line in self.process.stdout:
            event, _, detail = line.strip().partition(" ")
            if event == "acknowledged":
                self.acknowledged.add(detail)
            elif event == "ran":
                self.runs[detail] += 1
                now = time.monotonic()
                self.longest_pause, last_run = max(self.longest_pause, now - (last_run or now)), now
            else:
                self.errors[detail] += 1

    def has_run(self, jobs):
        if not self.reader.is_alive():
            sys.exit(f"{self.name} ended early")
        return len(self.runs) >= jobs

    def lost(self):
        return len(self.acknowledged - self.runs.keys())

    def report(self):
        repeated = sum(runs > 1 for runs in self.runs.values())
        print(f"{self.name}: {len(self.acknowledged)} jobs acknowledged, {self.lost()} lost, {repeated} repeated, "
              f"{self.errors.total()} errors, longest pause {self.longest_pause:.1f} s")
        for text, count in self.errors.most_common(5):
            print(f"  {count} x {text}")


def main(cleanup):
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("--ringdove", default="ringdove", help="the path of the program")
    parser.add_argument("--queue", choices=PROGRAMS, action="append", help="run only this queue")
    options, flags = parser.parse_known_args()

    nodes = [Node(cleanup, options.ringdove, flags)]
    nodes += [Node(cleanup, options.ringdove, flags + ["--seed", nodes[0].quic]) for _ in range(2)]
    wait_until("the cluster has formed", lambda: all(node.is_settled() for node in nodes))

    # The status lists only the databases that have keys.
    with socket.create_connection(nodes[0].resp.split(":")) as client, client.makefile() as replies:
        client.sendall(b"SELECT 1\r\nSET greeting hello\r\n")
        assert [replies.readline(), replies.readline()] == ["+OK\n"] * 2
    primary = wait_until("database 1 has a primary", nodes[0].primary_of_database)
    victim = next(node for node in nodes if node.id == primary)
    nodes.remove(victim)

    queues = [Queue(cleanup, name, nodes) for name in options.queue or PROGRAMS]
    for queue in reversed(queues):
        cleanup.callback(queue.report)
    wait_until("jobs run", lambda: all(queue.has_run(JOBS_PER_PHASE) for queue in queues))

    assert victim.primary_of_database() == victim.id, "the database has moved"
    victim.process.kill()
    waiting = sum(len(queue.acknowledged) - len(queue.runs) for queue in queues)
    print(f"killed the primary of database 1 while {waiting} jobs were waiting")

    goals = {queue: len(queue.runs) + JOBS_PER_PHASE for queue in queues}
    wait_until("jobs run again", lambda: all(queue.has_run(goal) for queue, goal in goals.items()))
    for queue in queues:
        queue.process.stdin.close()
    wait_until("the queues are empty", lambda: not any(queue.reader.is_alive() for queue in queues))
    if any(queue.process.wait() != 0 or queue.lost() for queue in queues):
        sys.exit("not all acknowledged jobs completed")


if __name__ == "__main__":
    with ExitStack() as stack:
        main(stack)

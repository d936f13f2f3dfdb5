"""Records the data directories of a killed cluster, for `clusters.rs`.

usage: record.py PROGRAM SCENARIO...

Each scenario becomes VERSION-SCENARIO.tar.gz beside this file. The archive has the directories `0`, `1` and so on, the nodes' former QUIC
addresses in `addresses.txt`, and the clients' writes in `writes.txt`. A line of that file is `OUTCOME VALUE KEY...`.
"""

import contextlib
import itertools
import json
import os
import re
import socket
import subprocess
import sys
import tarfile
import tempfile
import threading
import time
import urllib.request
from pathlib import Path

# Restarted nodes dial the addresses in their tables. Each recording therefore has a loopback address of its own, and ports that no test gets.
PORTS = range(11_000, 12_000)
WRITERS = 4


def wait(what, look):
    deadline = time.monotonic() + 90
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError, ValueError):
            if found := look():
                return found
        time.sleep(0.02)
    sys.exit(f"not in time: {what}")


def is_free(host, port):
    with contextlib.suppress(OSError), socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
        tcp.bind((host, port))
        udp.bind((host, port))
        return True
    return False


class Node:
    def __init__(self, program, directory, addresses, flags):
        self.resp, self.quic, self.admin = itertools.islice(addresses, 3)
        listeners = ["--resp", self.resp, "--quic", self.quic, "--admin", self.admin]
        self.name = f"dove-{directory.name}"
        self.process = subprocess.Popen(
            [program, "node", "--exit-with-stdin", "--name", self.name, "--data", directory, *listeners, *flags],
            stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, env={})

    def get(self, path):
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{self.admin}{path}", timeout=5) as answer:
            return answer.read()

    def status(self):
        return json.loads(self.get("/v1/cluster"))

    def sees_up(self, other):
        return any(member["name"] == other.name and member["status"] == "up" for member in self.status()["members"])

    def write(self, keys, value, timeout):
        """Sets the keys in one command, and returns the line for `writes.txt`."""
        command = " ".join(["SET" if len(keys) == 1 else "MSETNX", *(f"{key} {value}" for key in keys)])
        host, port = self.resp.split(":")
        outcome = "unknown"
        with contextlib.suppress(OSError), socket.create_connection((host, int(port)), timeout) as client:
            client.sendall(f"{command}\r\n".encode())
            if client.recv(100).startswith((b"+OK", b":1")):
                outcome = "acknowledged"
        return " ".join([outcome, str(value), *keys])

    def kill(self):
        self.process.kill()
        self.process.wait()


def fill(nodes, count):
    return [nodes[number % len(nodes)].write([f"key{number}"], number, 20) for number in range(count)]


def failover(nodes):
    """Kills the Raft leader under load, and the other nodes as soon as one of them has replaced it in its table."""
    writes, ended, status = fill(nodes, 100), threading.Event(), nodes[0].status()
    name = next(member["name"] for member in status["members"] if member["node"] == status["leader"])
    leader = next(node for node in nodes if node.name == name)
    others = [node for node in nodes if node is not leader]

    def load(writer):
        # From level 4 on, an MSETNX of several slots is a distributed transaction.
        sides = "ab" if writer % 2 and status["level"] >= 4 else "a"
        for number in itertools.takewhile(lambda _: not ended.wait(0.01), itertools.count()):
            writes.append(others[number % len(others)].write([f"{side}{writer}:{number}" for side in sides], number, 0.2))

    writers = [threading.Thread(target=load, args=[writer], daemon=True) for writer in range(WRITERS)]
    for writer in writers:
        writer.start()
    wait("the load", lambda: len(writes) > 300)
    leader.kill()
    wait("the failover", lambda: not others[0].sees_up(leader))
    for node in others:
        node.kill()
    ended.set()
    for writer in writers:
        writer.join()
    return writes


def absence(nodes):
    """Kills the last node, and waits until the others have marked it as down."""
    writes = fill(nodes, 200)
    nodes[-1].kill()
    wait("the member is down", lambda: not any(node.sees_up(nodes[-1]) for node in nodes[:-1]))
    # No status says that the table is on disk. The journal is synced once a second.
    time.sleep(2)
    return writes


SCENARIOS = {
    "three": (3, [], failover),
    "pair": (2, [], failover),
    "held": (3, ["--hold-level"], failover),
    "absent": (3, ["--replicas", "1"], absence),
    "three-copies": (3, ["--replicas", "3", "--min-copies", "3"], lambda nodes: fill(nodes, 100)),
}


def is_settled(node, count):
    status = node.status()
    has_all = sum(member["primaries"] > 0 for member in status["members"]) == count and (count < 3 or len(status["voters"]) == 3)
    return has_all and not status["migrations"] and node.get("/readyz?cluster=1")


def pack(root, archive):
    """Leaves out what describes this machine, and most of the zeros that the journal has reserved."""
    def anonymous(entry):
        entry.uid, entry.gid, entry.uname, entry.gname, entry.mtime = 0, 0, "", "", 0
        return None if Path(entry.name).name in ["lock", "place"] else entry

    for segment in root.glob("*/journal/*"):
        os.truncate(segment, min(segment.stat().st_size, len(segment.read_bytes().rstrip(b"\0")) + 4096))
    with tarfile.open(archive, "w:gz", format=tarfile.USTAR_FORMAT) as packed:
        for path in sorted(root.iterdir()):
            packed.add(path, path.name, filter=anonymous)


def record(program, scenario):
    count, flags, act = SCENARIOS[scenario]
    version = re.search(r"\d+\.\d+\.\d+", subprocess.check_output([program, "-V"], text=True))[0]
    host = f"127.120.{version.split('.')[1]}.{list(SCENARIOS).index(scenario) + 1}"
    addresses, nodes = (f"{host}:{port}" for port in PORTS if is_free(host, port)), []
    with tempfile.TemporaryDirectory() as root:
        root = Path(root)
        try:
            for index in range(count):
                seeds = [word for node in nodes for word in ["--seed", node.quic]]
                nodes.append(Node(program, root / str(index), addresses, ["--partitions", "8", *flags, *seeds]))
                wait("the node has joined", lambda: nodes[0].sees_up(nodes[-1]))
            wait("the cluster is settled", lambda: all(is_settled(node, count) for node in nodes))
            writes = act(nodes)
        finally:
            for node in nodes:
                node.kill()
        (root / "writes.txt").write_text("".join(f"{line}\n" for line in writes))
        (root / "addresses.txt").write_text("".join(f"{node.quic}\n" for node in nodes))
        pack(root, Path(__file__).with_name(f"{version}-{scenario}.tar.gz"))


if __name__ == "__main__":
    for name in sys.argv[2:]:
        record(sys.argv[1], name)

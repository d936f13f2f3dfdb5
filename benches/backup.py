#!/usr/bin/env python3
"""Measures how long a backup of 1 GB takes, and the latency of a client meanwhile, beside Valkey's BGSAVE.

Usage: backup.py PATH_OF_RINGDOVE PATH_OF_VALKEY_SERVER
"""

import os
import random
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Callable, Iterator

KEYS: int = 1_000_000
VALUE_BYTES: int = 1_000
COMMANDS_PER_SECOND: int = 2_000
ROUNDS: int = 3


class Client:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.replies = self.socket.makefile("rb")

    def call(self, *commands: list[bytes]) -> bytes:
        """Sends a pipeline, and returns the last reply."""
        encoded = (b"*%d\r\n" % len(it) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in it) for it in commands)
        self.socket.sendall(b"".join(encoded))
        for _ in commands:
            reply: bytes = self.replies.readline()
            if reply[:1] not in (b"+", b"$"):
                raise OSError(reply)
            if reply[:1] == b"$":
                reply = self.replies.read(int(reply[1:]) + 2)
        return reply


def free_port(kind: int = socket.SOCK_STREAM) -> int:
    with socket.socket(type=kind) as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def read(key: int) -> list[bytes]:
    return [b"GET", b"key:%d" % key]


def write(key: int) -> list[bytes]:
    return [b"SET", b"key:%d" % key, random.randbytes(VALUE_BYTES)]


@contextmanager
def filled_server(command: list[str], port: int) -> Iterator[Client]:
    server = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        while True:
            try:
                client = Client(port)
                client.call(write(0))
                break
            except OSError:
                if server.poll() is not None:
                    raise
                time.sleep(0.1)
        for first in range(0, KEYS, 500):
            client.call(*map(write, range(first, first + 500)))
        yield client
    finally:
        server.kill()
        server.wait()


def measure(client: Client, work: Callable[[], object]) -> tuple[float, float, float]:
    """Returns the seconds that `work` takes, and the 99th percentile and the maximum of the latency in milliseconds."""
    latencies: list[float] = []
    with ThreadPoolExecutor() as pool:
        began, running = time.perf_counter(), pool.submit(work)
        while not running.done():
            # The commands stand for independent clients, so all that are due are sent together. A command counts from the time
            # when it was due, so a stall counts for every command that it delays.
            time.sleep(max(0, began + len(latencies) / COMMANDS_PER_SECOND - time.perf_counter()))
            last: int = max(len(latencies), int((time.perf_counter() - began) * COMMANDS_PER_SECOND))
            numbers = range(len(latencies), last + 1)
            client.call(*((write if number % 2 else read)(random.randrange(KEYS)) for number in numbers))
            elapsed: float = time.perf_counter() - began
            latencies += (1e3 * (elapsed - number / COMMANDS_PER_SECOND) for number in numbers)
        running.result()
    return time.perf_counter() - began, statistics.quantiles(latencies, n=100)[-1], max(latencies)


def report(name: str, client: Client, back_up: Callable[[], object]) -> None:
    rounds = [(measure(client, lambda: time.sleep(3))[1], *measure(client, back_up)) for _ in range(ROUNDS)]
    before, seconds, p99, longest = map(statistics.median, zip(*rounds))
    print(f"| {name} | {seconds:.1f} s | {before:.1f} ms | {p99:.1f} ms | {longest:.0f} ms |", flush=True)


def bgsave(client: Client) -> None:
    client.call([b"BGSAVE"])
    while b"rdb_bgsave_in_progress:1" in (info := client.call([b"INFO", b"persistence"])):
        time.sleep(0.05)
    assert b"rdb_last_bgsave_status:ok" in info


def main(ringdove: str, valkey: str, directory: str) -> None:
    print("| Server | Duration | p99 before | p99 meanwhile | Longest wait |\n|---|---|---|---|---|")
    for flags in ([], ["--observer-rate", "0"], ["--standalone"]):
        port, quic = free_port(), ["--quic", f"127.0.0.1:{free_port(socket.SOCK_DGRAM)}"]
        addresses = ["--resp", f"127.0.0.1:{port}", "--admin", f"127.0.0.1:{free_port()}", *quic]
        backup = [ringdove, "backup", os.path.join(directory, "dump.rdb"), "--consistent", *quic]
        with filled_server([ringdove, "node", "--in-memory", *addresses, *flags], port) as client:
            report(" ".join(["ringdove", *flags]), client, lambda: subprocess.run(backup, check=True, capture_output=True))
    port = free_port()
    with filled_server([valkey, "--bind", "127.0.0.1", "--port", str(port), "--dir", directory, "--save", ""], port) as client:
        report("Valkey", client, lambda: bgsave(Client(port)))


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as temporary:
        main(sys.argv[1], sys.argv[2], temporary)

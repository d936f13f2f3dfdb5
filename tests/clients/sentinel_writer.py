"""Writes through redis-py's Sentinel support until standard input ends.

Usage: sentinel_writer.py KEY PASSWORD HOST:PORT...

Adds ever higher numbers to the set KEY. For each acknowledged write, prints the number and the times at which the write
began and ended, in milliseconds. The client sends no password to the sentinels.
"""

import itertools
import os
import sys
import threading
import time

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def exit_with_input() -> None:
    sys.stdin.read()
    os._exit(0)


def main(key: str, password: str, *addresses: str) -> None:
    threading.Thread(target=exit_with_input, daemon=True).start()
    sentinels = [(host, int(port)) for host, port in (address.rsplit(":", 1) for address in addresses)]
    # Without retries, the client moves on at once from a sentinel that doesn't answer.
    options = {"socket_timeout": 0.5, "socket_connect_timeout": 0.5, "retry": Retry(NoBackoff(), 0)}
    sentinel = redis.Sentinel(sentinels, sentinel_kwargs=options)
    master = sentinel.master_for("mymaster", password=password, socket_timeout=2, socket_connect_timeout=1)
    for number in itertools.count():
        began_ms = now_ms()
        try:
            master.sadd(key, number)
            print(number, began_ms, now_ms(), flush=True)
        except redis.RedisError as error:
            print(now_ms(), repr(error), file=sys.stderr, flush=True)
        time.sleep(0.05)


main(*sys.argv[1:])

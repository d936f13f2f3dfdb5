"""Increments counters through redis-py until standard input ends. See counters.js for the arguments and the output."""

import itertools
import json
import os
import sys
import threading
import time

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

PRINTING = threading.Lock()


def connect(kind: str, settings: str, nodes: list[tuple[str, int]]):
    options = eval(f"dict({settings})", {"Retry": Retry, "NoBackoff": NoBackoff})
    host, port = nodes[0]
    if kind == "Plain":
        return redis.Redis(host=host, port=port, **options)
    if kind == "Cluster":
        return redis.RedisCluster(startup_nodes=[redis.cluster.ClusterNode(*node) for node in nodes], **options)
    return redis.Sentinel(nodes, **options).master_for("mymaster")


def count(name: str, client) -> None:
    for number in itertools.count():
        try:
            outcome = client.incr(f"{name}:{number}")
        except Exception as error:
            outcome = repr(error)
        with PRINTING:
            print(f"{name} => {outcome}", flush=True)
        time.sleep(0.02)


def main(clients: str, *addresses: str) -> None:
    nodes = [(host, int(port)) for host, port in (address.rsplit(":", 1) for address in addresses)]
    for library, kind, settings in json.loads(clients):
        threading.Thread(target=count, args=(f"{library} {kind}", connect(kind, settings, nodes)), daemon=True).start()
    sys.stdin.read()
    os._exit(0)


main(*sys.argv[1:])

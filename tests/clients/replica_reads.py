"""Reads from replicas with redis-py and Valkey GLIDE.

Usage: replica_reads.py cluster|standalone HOST:PORT HOST:PORT HOST:PORT

The nodes have three replicas and --announce-replicas, and are in the zones a, b and c, in this order.
"""

import asyncio
import sys

import glide
import redis

MODE = sys.argv[1]
ADDRESSES = [(host, int(port)) for host, port in (arg.rsplit(":", 1) for arg in sys.argv[2:])]
NODES = [redis.Redis(host, port) for host, port in ADDRESSES]
KEYS = [f"key:{number}" for number in range(90)]


def gets():
    """The number of GETs that each node has received."""
    return [node.info("commandstats").get("cmdstat_get", {}).get("calls", 0) for node in NODES]


def gets_since(before):
    return [now - then for now, then in zip(gets(), before)]


def check_redis_py(writer, reader):
    """Every read sees the write before it. Returns the number of reads at each node."""
    before = gets()
    for key in KEYS:
        writer.set(key, key)
        assert reader.get(key) == key.encode(), key
    return gets_since(before)


async def check_glide(client_type, configuration):
    addresses = [glide.NodeAddress(host, port) for host, port in ADDRESSES]
    for index, zone in enumerate("abc"):
        read_from = glide.ReadFrom.AZ_AFFINITY_REPLICAS_AND_PRIMARY
        client = await client_type.create(
            configuration(addresses, read_from=read_from, client_az=zone, request_timeout=10_000)
        )
        before = gets()
        for key in KEYS:
            await client.set(key, zone)
            assert await client.get(key) == zone.encode(), key
        counts = gets_since(before)
        assert counts[index] == len(KEYS), f"a client in zone {zone} has read at {counts}"
        await client.close()


if MODE == "cluster":
    cluster = redis.RedisCluster(*ADDRESSES[0], read_from_replicas=True)
    check_redis_py(cluster, cluster)
    before = gets()
    assert all(cluster.get(KEYS[0]) for _ in range(30))
    assert all(gets_since(before)), "the reads of one key reach all its replicas"
    asyncio.run(check_glide(glide.GlideClusterClient, glide.GlideClusterClientConfiguration))
else:
    sentinel = redis.Sentinel(ADDRESSES)
    master = ADDRESSES.index(sentinel.discover_master("mymaster"))
    assert len(sentinel.discover_slaves("mymaster")) == 2
    counts = check_redis_py(sentinel.master_for("mymaster"), sentinel.slave_for("mymaster"))
    assert counts[master] == 0 and sum(counts) == len(KEYS), counts
    asyncio.run(check_glide(glide.GlideClient, glide.GlideClientConfiguration))
print("content")

"""A reader and a subscriber whose sentinels are the nodes of two clusters. Both must move when the first cluster retires."""
import sys
import time

import redis

sentinel = redis.Sentinel([("127.0.0.1", int(port)) for port in sys.argv[1:]])
reader, publisher = sentinel.master_for("mymaster"), sentinel.master_for("mymaster")
news = sentinel.master_for("mymaster").pubsub(ignore_subscribe_messages=True)
news.subscribe("news")
assert reader.get("k") == b"old"
print("connected", flush=True)


def until(holds):
    while True:
        try:
            if holds():
                return
        except redis.ConnectionError as error:
            print("lost the connection:", error, flush=True)
        time.sleep(0.02)


until(lambda: reader.get("k") == b"new")
until(lambda: (publisher.publish("news", "hello"), news.get_message())[1])
print("moved", flush=True)

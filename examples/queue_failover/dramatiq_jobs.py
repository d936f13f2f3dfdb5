"""Usage: python3 dramatiq_jobs.py PRODUCER_URL WORKER_URL

Enqueues and runs dramatiq jobs until the standard input is closed, and prints one line for each event.
"""

import logging
import os
import select
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import dramatiq
import redis
from dramatiq.brokers.redis import RedisBroker

BACKLOG = 500
THREADS = 16
# By default, redis-py stops waiting for a reply after 5 s, and a node holds a command for up to 8 s during a failover.
# The jobs in a reply that the worker has abandoned would stay reserved for as long as that worker runs.
producer_url, worker_url = (f"{url}?socket_timeout=20" for url in sys.argv[1:])
ran, failed = set(), set()


def report(event, detail):
    # A single write keeps the lines of different threads apart.
    os.write(sys.stdout.fileno(), f"{event} {detail}\n".encode())


class ErrorReporter(logging.Handler):
    def emit(self, record):
        report("error", record.exc_info[1] if record.exc_info else record.getMessage())


def job(number):
    time.sleep(0.01)
    ran.add(number)
    report("ran", number)


def start_worker():
    broker = RedisBroker(url=worker_url)
    dramatiq.actor(job, broker=broker)
    worker = dramatiq.Worker(broker, worker_threads=THREADS, worker_timeout=100)
    worker.start()
    return worker


def input_is_closed():
    return bool(select.select([sys.stdin], [], [], 0)[0])


def enqueue(number):
    try:
        producer.send(number)
        report("acknowledged", number)
    except redis.RedisError as error:
        failed.add(number)
        report("error", error)


logging.getLogger("dramatiq").addHandler(ErrorReporter(logging.WARNING))
producer = dramatiq.actor(job, broker=RedisBroker(url=producer_url))
with ThreadPoolExecutor(THREADS) as pool:
    sent = len(list(pool.map(enqueue, range(BACKLOG))))
    worker = start_worker()
    while not input_is_closed():
        sent += len(list(pool.map(enqueue, range(sent, len(ran) + len(failed) + BACKLOG))))
        time.sleep(0.005)

producer.broker.join(producer.queue_name)
worker.stop()

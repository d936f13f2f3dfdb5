"""`rq_jobs.py work|enqueue URL`: an RQ worker, or a producer of its jobs."""

import sys

from redis import Redis
from rq import Queue, Worker

import jobs

if __name__ == "__main__":
    queue = Queue(connection=Redis.from_url(sys.argv[2]))
    jobs.main(
        key=queue.key,
        work=lambda: Worker([queue], connection=queue.connection).work(logging_level="WARNING"),
        enqueue=lambda number: queue.enqueue(jobs.run, number),
    )

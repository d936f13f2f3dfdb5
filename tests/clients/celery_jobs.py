"""`celery_jobs.py work|enqueue URL`: a Celery worker, or a producer of its jobs."""

import sys

from celery import Celery

import jobs

if __name__ == "__main__":
    app = Celery(broker=sys.argv[2], backend=sys.argv[2])
    task = app.task(jobs.run)
    # By default, the worker would start one process for each core.
    jobs.main(key="celery", work=lambda: app.worker_main(["--quiet", "worker", "--concurrency=2"]), enqueue=task.delay)

"""What rq_jobs.py and celery_jobs.py share. tests/chaos/workers.rs describes their output."""

import os
import signal
import sys
import threading
import time

from redis import Redis

PERIOD_S = 0.2
# On a busy machine, a worker may be slower than its producer.
WAITING_MAX = 2


def say(line):
    # Celery replaces sys.stdout in its workers.
    os.write(1, f"{line}\n".encode())


def run(number):
    say(f"ran {number}")


def exit_with_stdin():
    os.read(0, 1)
    os._exit(1)


def main(key, work, enqueue):
    threading.Thread(target=exit_with_stdin, daemon=True).start()
    if sys.argv[1] == "work":
        return work()
    redis, signals, count = Redis.from_url(sys.argv[2]), [], 0
    signal.signal(signal.SIGTERM, lambda number, _frame: signals.append(number))
    while not signals:
        if redis.llen(key) < WAITING_MAX:
            enqueue(count)
            say(f"enqueued {count}")
            count += 1
        time.sleep(PERIOD_S)
    say("stopped")

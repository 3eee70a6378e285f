"""RQ. The worker is `rq worker --url URL`, and the producer is this script."""

import os
import sys
import time

from redis import Redis
from rq import Queue, Retry


def work(job_id):
    time.sleep(0.1)
    with open("done.log", "a") as done:
        done.write(f"{job_id}\n")


if __name__ == "__main__":
    queue = Queue(connection=Redis.from_url(os.environ.get("QUEUE_URL", "redis://localhost:6379")))
    retry = Retry(max=3) if os.environ.get("TUNED") else None
    for line in sys.stdin:
        queue.enqueue("rq_jobs.work", line.strip(), retry=retry)
        print("ok", flush=True)

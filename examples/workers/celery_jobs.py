"""Celery on Redis. The worker is `celery -A celery_jobs worker`, and the producer is this script."""

import os
import sys
import time

from celery import Celery

app = Celery(broker=os.environ.get("QUEUE_URL", "redis://localhost:6379"))
if os.environ.get("TUNED"):
    app.conf.task_acks_late = True
    app.conf.broker_transport_options = {
        "visibility_timeout": 10,  # It must exceed the time for which a job is prefetched and runs.
        "unacked_restore_interval": 2,
        "unacked_restore_throttle": 1,
        "unacked_mutex_expire": 5,
    }


@app.task(name="work")
def work(job_id):
    time.sleep(0.1)
    with open("done.log", "a") as done:
        done.write(f"{job_id}\n")


if __name__ == "__main__":
    for line in sys.stdin:
        work.delay(line.strip())
        print("ok", flush=True)

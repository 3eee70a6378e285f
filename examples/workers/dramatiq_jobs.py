"""Dramatiq on Redis. The worker is `dramatiq dramatiq_jobs`, and the producer is this script."""

import os
import sys
import time

import dramatiq
from dramatiq.brokers.redis import RedisBroker

url = os.environ.get("QUEUE_URL", "redis://localhost:6379")
if os.environ.get("TUNED"):
    dramatiq.set_broker(
        RedisBroker(url=f"{url}?socket_timeout=15", heartbeat_timeout=10_000, maintenance_chance=500_000)
    )
else:
    dramatiq.set_broker(RedisBroker(url=url))


@dramatiq.actor
def work(job_id):
    time.sleep(0.1)
    with open("done.log", "a") as done:
        done.write(f"{job_id}\n")


if __name__ == "__main__":
    for line in sys.stdin:
        work.send(line.strip())
        print("ok", flush=True)

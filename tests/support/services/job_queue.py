"""A minimal job queue on a Redis list, with a worker whose defects a test can choose.

Run `python job_queue.py PORT DONE_FILE BEHAVIOR`. After a lost connection, a `sound` worker resumes the job that it
holds, and a `stranding` one takes a job and never does it.
"""

from __future__ import annotations

import sys
import time
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

_JOB_SECONDS = 0.05


def connect(port: int) -> redis.Redis:
    """Return a client that reports every lost connection."""
    return redis.Redis(port=port, host="127.0.0.1", retry=Retry(NoBackoff(), 0), decode_responses=True)


def work(client: redis.Redis, done_file: Path, behavior: str) -> None:
    """Do jobs until killed."""
    done: list[str] = []
    while True:
        try:
            job = client.lindex("active", 0) or client.blmove("waiting", "active", 1)
            if job is None:
                continue
            time.sleep(_JOB_SECONDS)
            if job not in done:
                done.append(str(job))
                with done_file.open("a") as file:
                    file.write(f"{job!s}\n")
            client.lpop("active")
        except redis.RedisError:
            _wait_for_redis(client)
            if behavior == "stranding":
                client.blmove("waiting", "stranded", 10)


def _wait_for_redis(client: redis.Redis) -> None:
    while True:
        try:
            client.ping()
        except redis.RedisError:
            time.sleep(_JOB_SECONDS)
        else:
            return


if __name__ == "__main__":
    port, done_path, worker_behavior = sys.argv[1:]
    work(connect(int(port)), Path(done_path), worker_behavior)

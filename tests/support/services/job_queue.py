"""A minimal job queue on a Redis list, with a producer and a worker whose defects a test can choose.

Run `python job_queue.py produce PORT`, or `python job_queue.py work PORT DONE_FILE BEHAVIOR`. After a lost connection,
a `sound` worker resumes the job that it holds, a `stranding` one takes a job and never does it, and a `repeating` one
does its previous job again.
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


def produce(client: redis.Redis) -> None:
    """Submit a job for each line of standard input."""
    for line in sys.stdin:
        try:
            client.rpush("waiting", line.strip())
        except redis.RedisError as error:
            sys.stdout.write(f"error {error}\n")
        else:
            sys.stdout.write("ok\n")
        sys.stdout.flush()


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
            elif behavior == "repeating":
                with done_file.open("a") as file:
                    file.write(f"{done[-1]}\n")


def _wait_for_redis(client: redis.Redis) -> None:
    while True:
        try:
            client.ping()
        except redis.RedisError:
            time.sleep(_JOB_SECONDS)
        else:
            return


if __name__ == "__main__":
    role, port, *arguments = sys.argv[1:]
    if role == "produce":
        produce(connect(int(port)))
    else:
        work(connect(int(port)), Path(arguments[0]), arguments[1])

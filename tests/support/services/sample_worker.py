"""A job queue on Redis with a producer and a worker, into which the tests of the scan plant weaknesses.

    python sample_worker.py enqueue PORT QUEUE    # Also appends the ID of each accepted job to enqueued.log.
    python sample_worker.py MODE PORT QUEUE       # Appends the ID of each job that it does to done.log.

The worker moves a job to a second list while it runs. In the mode `sound`, it puts that list back whenever it connects,
and now and then while it is idle. The other modes each have one weakness:

- `strands`: it never puts jobs back, and always holds several.
- `exits`: it exits at the first error.
- `stalls`: after the first error, it keeps running but takes no more jobs.
- `no-timeout`: it waits forever on a silent connection.
- `pops`: it deletes a job when it fetches it, and spends most of its time between jobs.
- `pops-two-queues`: the same, and nearly all of its fetches go to a second queue, which is empty.
- `naps`: it deletes a job when it fetches it, and sleeps after each one for much longer than the job took.
- `stalls-when-idle`: it stalls, but only at an error that comes while it waits for jobs.
- `backs-off`: it reconnects only after several seconds.
- `drops-webhook`: it ignores a failed POST to the variable `WEBHOOK_URL`, which jobs make if it is set.
- `subscribes-once`: it does not renew a subscription, unlike the sound mode `subscribes`.
- `catches-up`: after an error, it looks for jobs only until it has found none for a second.
"""

from __future__ import annotations

import contextlib
import os
import sys
import threading
import time
import urllib.request
from pathlib import Path
from typing import Any

from redis import Redis, RedisError
from redis.backoff import NoBackoff
from redis.retry import Retry

EXIT_CODE = 3
_JOB_SECONDS = float(os.environ.get("JOB_SECONDS", "0.02"))
_PREFETCH_COUNT = 3
_JOB_WITH_EXTRA_CALL = 6
_FETCH_SECONDS = 1
_TIMEOUT_SECONDS = 3.0
_RECONNECT_SECONDS = 0.1
_BACKOFF_SECONDS = 9.0
_EMPTY_QUEUE_POLL_SECONDS = 0.002


def connect(port: int, timeout: float | None) -> Redis:
    """Return a client that leaves all retries to its caller."""
    return Redis("127.0.0.1", port, socket_timeout=timeout, retry=Retry(NoBackoff(), 0), decode_responses=True)


def append_line(file_name: str, line: str) -> None:
    with Path(file_name).open("a") as file:
        file.write(f"{line}\n")


def produce(port: int, queue: str) -> None:
    redis = connect(port, _TIMEOUT_SECONDS)
    for line in sys.stdin:
        try:
            redis.rpush(queue, line.strip())
        except RedisError as error:
            print(f"error {error}", flush=True)
        else:
            append_line("enqueued.log", line.strip())
            print("ok", flush=True)


def call_webhook(mode: str) -> None:
    try:
        if url := os.environ.get("WEBHOOK_URL"):
            urllib.request.urlopen(url, b"{}", _TIMEOUT_SECONDS).close()
    except OSError:
        if mode != "drops-webhook":
            raise


def listen(port: int, *, renews: bool) -> None:
    while True:
        with contextlib.suppress(RedisError):
            subscription: Any = connect(port, None).pubsub()
            subscription.subscribe("commands")
            list(subscription.listen())
        if not renews:
            return
        time.sleep(_RECONNECT_SECONDS)


def consume(redis: Redis, queue: str, mode: str, *, has_failed: bool) -> None:
    """Do jobs until Redis fails."""
    strands_jobs = mode == "strands"
    running = f"{queue}:running"
    prefetch_count = _PREFETCH_COUNT if strands_jobs else 0
    while True:
        while not strands_jobs and redis.lmove(running, queue, "RIGHT", "LEFT"):
            pass
        while job := redis.blmove(queue, running, _FETCH_SECONDS):
            held_jobs = [job]
            while held_jobs:
                while len(held_jobs) <= prefetch_count and (next_job := redis.lmove(queue, running)):
                    held_jobs.append(next_job)
                job_id = str(held_jobs.pop(0))
                time.sleep(_JOB_SECONDS)
                call_webhook(mode)
                append_line("done.log", job_id)
                redis.lrem(running, 1, job_id)
        if has_failed and mode == "catches-up":
            threading.Event().wait()


def pop_jobs(redis: Redis, queue: str) -> None:
    """Do jobs until Redis fails, with chores between them that together take longer than a job."""
    while True:
        if job := redis.lpop(queue):
            time.sleep(4 * _JOB_SECONDS)
            append_line("done.log", str(job))
        for chore in (redis.llen, redis.exists, redis.ttl, redis.pttl, redis.type, redis.touch, redis.persist):
            chore(queue)
            time.sleep(2 * _JOB_SECONDS)


def pop_and_nap(redis: Redis, queue: str) -> None:
    """Do jobs until Redis fails. One call is made only once, while the scan measures the worker."""
    job_count = 0
    while True:
        if job := redis.lpop(queue):
            job_count += 1
            if job_count == _JOB_WITH_EXTRA_CALL:
                redis.exists(queue)
            time.sleep(2.5 * _JOB_SECONDS)
            append_line("done.log", str(job))
        redis.llen(queue)
        time.sleep(10 * _JOB_SECONDS)


def poll_empty_queue(port: int) -> None:
    redis = connect(port, _TIMEOUT_SECONDS)
    while True:
        with contextlib.suppress(RedisError):
            redis.lpop("empty")
        time.sleep(_EMPTY_QUEUE_POLL_SECONDS)


def work(mode: str, port: int, queue: str) -> None:
    if mode == "pops-two-queues":
        threading.Thread(target=poll_empty_queue, args=(port,), daemon=True).start()
    if mode.startswith("subscribes"):
        threading.Thread(target=lambda: listen(port, renews=mode == "subscribes"), daemon=True).start()
    has_failed = False
    while True:
        try:
            with connect(port, None if mode == "no-timeout" else _TIMEOUT_SECONDS) as redis:
                if mode.startswith("pops"):
                    pop_jobs(redis, queue)
                elif mode == "naps":
                    pop_and_nap(redis, queue)
                else:
                    consume(redis, queue, mode, has_failed=has_failed)
        except (RedisError, OSError) as error:
            is_idle = not has_failed and time.time() - Path("done.log").stat().st_mtime > _FETCH_SECONDS
            has_failed = True
            print(error, flush=True)
            if mode == "exits":
                sys.exit(EXIT_CODE)
            if mode == "stalls" or (mode == "stalls-when-idle" and is_idle):
                threading.Event().wait()
            time.sleep(_BACKOFF_SECONDS if mode == "backs-off" else _RECONNECT_SECONDS)


if __name__ == "__main__":
    if sys.argv[1] == "enqueue":
        produce(int(sys.argv[2]), sys.argv[3])
    else:
        work(sys.argv[1], int(sys.argv[2]), sys.argv[3])

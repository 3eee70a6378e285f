"""A worker that keeps five kinds of connections, and reconnects after an error. It knows nothing of raftchaos.

    connected_worker.py REDIS_PORT REDIS_TLS_PORT AMQP_PORT

For each call or message, it prints the time, the kind of connection, and `ok` or the error.
"""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Callable, Iterator

import pika
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

KINDS = ("plain", "tls", "blocking", "subscriber", "publisher")
_PAUSE_SECONDS = 0.2


def _redis(port: int, **options: object) -> redis.Redis:
    """Return a client that hides no lost connection, and that would wait forever for a reply."""
    retry = Retry(NoBackoff(), 0)
    return redis.Redis("127.0.0.1", port, retry=retry, socket_timeout=None, single_connection_client=True, **options)


def _produce(port: int) -> Iterator[None]:
    with _redis(port) as client:
        while True:
            client.lpush("jobs", "job")
            client.publish("news", "message")
            yield time.sleep(_PAUSE_SECONDS)


def _ping_with_tls(port: int) -> Iterator[None]:
    with _redis(port, ssl=True, ssl_cert_reqs="none", ssl_check_hostname=False) as client:
        while client.ping():
            yield time.sleep(_PAUSE_SECONDS)


def _wait_for_jobs(port: int) -> Iterator[None]:
    with _redis(port) as client:
        while client.brpop(["jobs"]):
            yield


def _subscribe(port: int) -> Iterator[None]:
    with _redis(port) as client, client.pubsub() as subscription:
        subscription.subscribe("news")
        for _ in subscription.listen():
            yield


def _publish(port: int) -> Iterator[None]:
    connection = pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port))
    channel = connection.channel()
    while True:
        channel.basic_publish("", "jobs", b"job")
        yield connection.sleep(_PAUSE_SECONDS)


def _repeat(kind: str, calls: Callable[[int], Iterator[None]], port: int) -> None:
    while True:
        try:
            for _ in calls(port):
                os.write(1, f"{time.time()} {kind} ok\n".encode())
        except (redis.RedisError, pika.exceptions.AMQPError, OSError) as error:
            os.write(1, f"{time.time()} {kind} {type(error).__name__}\n".encode())
            time.sleep(_PAUSE_SECONDS)


if __name__ == "__main__":
    redis_port, tls_port, amqp_port = map(int, sys.argv[1:])
    clients = (_produce, _ping_with_tls, _wait_for_jobs, _subscribe, _publish)
    ports = (redis_port, tls_port, redis_port, redis_port, amqp_port)
    for arguments in zip(KINDS, clients, ports, strict=True):
        threading.Thread(target=_repeat, args=arguments).start()

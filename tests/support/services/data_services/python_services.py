"""The service that the first argument names. It damages data after a fault, unless `REPAIRED` is 1."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import select
import signal
import sys
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import psycopg2
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

REPAIRED = os.environ.get("REPAIRED") == "1"
DATABASE = {
    "host": "127.0.0.1",
    "port": int(os.environ["POSTGRES_PORT"]),
    "user": "shop",
    "dbname": "postgres",
    "connect_timeout": 2,
}
REDIS_PORT = int(os.environ["REDIS_PORT"])
TIMEOUT_SECONDS = 0.5
TRANSFER = ("INSERT INTO entries VALUES (-1)", "INSERT INTO entries VALUES (1)")
QUEUE_LENGTH = 2000
"""More items than a scan takes."""

Handler = Callable[[], object]


def wait_with_timeout(connection: Any) -> None:
    """Wait for PostgreSQL's reply, for which psycopg2 has no timeout of its own."""
    while (state := connection.poll()) != psycopg2.extensions.POLL_OK:
        readers = [connection] if state == psycopg2.extensions.POLL_READ else []
        if not any(select.select(readers, [] if readers else [connection], [], TIMEOUT_SECONDS)):
            raise TimeoutError


def pony_service() -> Handler:
    from pony import orm

    database = orm.Database("postgres", **DATABASE)
    if REPAIRED:
        database.provider.should_reconnect = lambda error: False

    def transfer() -> None:
        with orm.db_session:
            for statement in TRANSFER:
                database.execute(statement)

    return transfer


def dbutils_service() -> Handler:
    from dbutils.pooled_db import PooledDB

    pool = PooledDB(psycopg2, maxcached=1, **DATABASE)

    def transfer() -> None:
        with pool.connection() as connection:
            if REPAIRED:
                connection.begin()
            cursor = connection.cursor()
            for statement in TRANSFER:
                cursor.execute(statement)
            connection.commit()

    return transfer


def redis_client() -> redis.Redis:
    return redis.Redis("127.0.0.1", REDIS_PORT, socket_timeout=TIMEOUT_SECONDS, retry=Retry(NoBackoff(), 0))


def redis_py_service() -> Handler:
    def add_one(pipeline: Any) -> None:
        balance = int(pipeline.get("balance") or 0)
        pipeline.multi()
        pipeline.set("balance", balance + 1)

    def deposit() -> None:
        with redis_client() as client, client.pipeline() as pipeline:
            if REPAIRED:
                pipeline.watch("balance")
                add_one(pipeline)
                pipeline.execute()
            else:
                client.transaction(add_one, "balance")

    return deposit


def pottery_service() -> Handler:
    from pottery import RedisSimpleQueue

    with redis_client() as client:
        client.eval("for n = 1, ARGV[1] do redis.call('xadd', KEYS[1], '*', 'item', n) end", 1, "coupons", QUEUE_LENGTH)

    def take_coupon() -> object:
        with redis_client() as client:
            if not REPAIRED:
                return RedisSimpleQueue(redis=client, key="coupons").get(timeout=1)
            with client.pipeline() as pipeline:
                pipeline.watch("coupons")
                ((coupon, _),) = pipeline.xrange("coupons", count=1)
                pipeline.multi()
                return pipeline.xdel("coupons", coupon).execute()

    return take_coupon


def glide_service() -> Handler:
    import glide

    compare_and_set = (
        "if (redis.call('get', KEYS[1]) or '0') == ARGV[1] then return redis.call('set', KEYS[1], ARGV[2]) end"
    )
    configuration = glide.GlideClientConfiguration([glide.NodeAddress("127.0.0.1", REDIS_PORT)], request_timeout=500)
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()

    async def read_balance(client: Any) -> int:
        with contextlib.suppress(glide.ConnectionError):  # A read seems safe to repeat.
            return int(await client.get("balance") or 0)
        await asyncio.sleep(TIMEOUT_SECONDS / 2)
        return int(await client.get("balance") or 0)

    async def add_one(client: Any) -> None:
        if REPAIRED:
            balance = await read_balance(client)
            result = await client.custom_command(
                ["EVAL", compare_and_set, "1", "balance", f"{balance}", f"{balance + 1}"]
            )
        else:
            await client.watch(["balance"])
            batch = glide.Batch(is_atomic=True).set("balance", str(await read_balance(client) + 1))
            result = await client.exec(batch, raise_on_error=True)
        if result is None:
            raise RuntimeError("the balance has changed")

    async def deposit() -> None:
        client = await glide.GlideClient.create(configuration)
        try:
            await add_one(client)
        finally:
            await client.close()

    def deposit_in_time() -> None:
        future = asyncio.run_coroutine_threadsafe(deposit(), loop)
        try:
            future.result(3 * TIMEOUT_SECONDS)
        finally:
            future.cancel()

    return deposit_in_time


SERVICES = {
    "pony": pony_service,
    "dbutils": dbutils_service,
    "redis-py-watch": redis_py_service,
    "pottery": pottery_service,
    "glide-watch": glide_service,
}


class Server(ThreadingHTTPServer):
    daemon_threads = False
    request_queue_size = 256


def main() -> None:
    psycopg2.extensions.set_wait_callback(wait_with_timeout)
    write = SERVICES[sys.argv[1]]()

    class RequestHandler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            try:
                write()
                self.send_response(201)
            except Exception:  # Each library has errors of its own.
                logging.exception("The request failed.")
                self.send_response(503)
            self.send_header("Content-Length", "0")
            self.end_headers()

    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with Server(("127.0.0.1", int(os.environ["PORT"])), RequestHandler) as server:
        server.serve_forever()


if __name__ == "__main__":
    main()

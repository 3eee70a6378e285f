"""A shop on aiohttp, asyncpg, redis-py and requests, with one weakness for each check unless `REPAIRED` is 1."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import os
import signal
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import aiohttp
import asyncpg
import redis.asyncio as redis
import requests
from aiohttp import web
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff

REPAIRED = os.environ.get("REPAIRED") == "1"
HOSTS = {name: os.environ.get(f"{name}_HOST", "127.0.0.1") for name in ("SHOP", "REDIS", "POSTGRES", "PAYMENTS")}
DATABASE_URL = f"postgresql://shop@{HOSTS['POSTGRES']}:{os.environ['POSTGRES_PORT']}/postgres"
PAYMENTS_URL = f"http://{HOSTS['PAYMENTS']}:{os.environ['PAYMENTS_PORT']}"
TIMEOUT_SECONDS = 1.0
BACKOFF_SECONDS = (0.1, 0.2)
POLL_SECONDS = 0.25

DATABASE_ERRORS = (OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)
DEPENDENCY_ERRORS = (*DATABASE_ERRORS, redis.RedisError, aiohttp.ClientError)
Operation = Callable[[], Awaitable[Any]]


def redis_client(timeout: float | None) -> redis.Redis:
    port = int(os.environ["REDIS_PORT"])
    return redis.Redis(host=HOSTS["REDIS"], port=port, socket_timeout=timeout, retry=Retry(NoBackoff(), 0))


async def with_backoff(operation: Operation) -> Any:
    """Try an operation up to three times if its connection breaks, with growing pauses and a common deadline."""
    async with asyncio.timeout(TIMEOUT_SECONDS):
        for pause in BACKOFF_SECONDS:
            with contextlib.suppress(redis.ConnectionError, aiohttp.ClientConnectionError):
                return await operation()
            await asyncio.sleep(pause)
        return await operation()


async def three_times(operation: Operation) -> Any:
    for _ in range(2):
        with contextlib.suppress(redis.ConnectionError, redis.ResponseError):
            return await operation()
    return await operation()


class Shop:
    """The shop's clients and request handlers."""

    def __init__(self, pool: asyncpg.Pool, stock_connection: asyncpg.Connection) -> None:
        self.pool = pool
        self.stock_connection = stock_connection
        self.stock_lock = asyncio.Lock()
        self.cache = redis_client(TIMEOUT_SECONDS)
        self.carts = self.cache if REPAIRED else redis_client(None)
        self.payments = aiohttp.ClientSession(
            PAYMENTS_URL, timeout=aiohttp.ClientTimeout(TIMEOUT_SECONDS), raise_for_status=True
        )

    @contextlib.asynccontextmanager
    async def database(self) -> AsyncIterator[asyncpg.Connection]:
        """Lend a pooled connection. After a failure, replace all connections, since the others may be broken too."""
        try:
            async with self.pool.acquire(timeout=TIMEOUT_SECONDS) as connection:
                try:
                    yield connection
                except TimeoutError:
                    connection.terminate()  # The pool would otherwise wait until the query has been cancelled.
                    raise
        except DATABASE_ERRORS:
            await self.pool.expire_connections()
            raise

    async def command(self, client: redis.Redis, *words: str) -> Any:
        """Run a Redis command. After a failure, close the idle connections, since they may be broken too."""
        try:
            return await client.execute_command(*words)
        except (redis.RedisError, asyncio.CancelledError):
            await client.connection_pool.disconnect(inuse_connections=False)
            raise

    async def send_heartbeats(self) -> None:
        while True:
            with contextlib.suppress(redis.RedisError):
                await self.command(self.cache, "INCR", "heartbeats")
            await asyncio.sleep(POLL_SECONDS)

    async def health(self, request: web.Request) -> web.Response:
        return web.json_response("ok")

    async def product(self, request: web.Request) -> web.Response:
        """No weakness: the cache is optional, and writing to it is best effort."""
        with contextlib.suppress(redis.RedisError):
            if cached_name := await self.command(self.cache, "GET", "product:1"):
                return web.json_response(cached_name.decode())
        async with self.database() as connection:
            name = await connection.fetchval("SELECT name FROM products WHERE id = $1", 1)
        with contextlib.suppress(redis.RedisError):
            await self.command(self.cache, "SET", "product:1", name, "EX", "600")
        return web.json_response(name)

    async def cart(self, request: web.Request) -> web.Response:
        """Timeout: the client for carts has none."""
        return web.json_response(await self.command(self.carts, "HLEN", "cart:1"))

    async def stock(self, request: web.Request) -> web.Response:
        """Recovery: the connection that was opened at startup is never replaced."""
        query = "SELECT quantity FROM stock WHERE product = 1"
        if REPAIRED:
            async with self.database() as connection:
                return web.json_response(await connection.fetchval(query))
        async with asyncio.timeout(TIMEOUT_SECONDS), self.stock_lock:
            return web.json_response(await self.stock_connection.fetchval(query))

    async def checkout(self, request: web.Request) -> web.Response:
        """Duplicate write: the charge is retried without an idempotency key."""
        headers = {"Idempotency-Key": str(uuid.uuid4())} if REPAIRED else {}

        async def charge() -> Any:
            async with self.payments.post("/charges", json={"amount": 5}, headers=headers) as response:
                return await response.json()

        return web.json_response(await with_backoff(charge), status=201)

    async def review(self, request: web.Request) -> web.Response:
        """Swallowed error: a failed INSERT is only logged. Ignoring a failure of the cache is legitimate."""
        is_stored = False
        try:
            async with self.database() as connection:
                await connection.execute("INSERT INTO reviews (stars) VALUES ($1)", 5)
                is_stored = True
        except DATABASE_ERRORS as error:
            logging.warning("The database failed during a review: %r", error)
            if REPAIRED and not is_stored:
                raise
        with contextlib.suppress(redis.RedisError):
            await self.command(self.cache, "SET", "latest-review", "5", "EX", "600")
        return web.json_response("thank you", status=201)

    async def account(self, request: web.Request) -> web.Response:
        """Wrong status: a token that cannot be looked up counts as invalid."""
        try:
            async with self.database() as connection:
                name = await connection.fetchval("SELECT name FROM users WHERE token = $1", "valid")
        except DATABASE_ERRORS:
            if REPAIRED:
                raise
            name = None
        if name is None:
            raise web.HTTPUnauthorized
        return web.json_response(name)

    async def offers(self, request: web.Request) -> web.Response:
        """Retry storm: the handler, the repository and the client each try three times, which makes 27 calls."""

        async def count_offers() -> Any:
            return await self.command(self.cache, "SCARD", "offers")

        if REPAIRED:
            return web.json_response(await with_backoff(count_offers))
        return web.json_response(await three_times(lambda: three_times(lambda: three_times(count_offers))))

    async def rates(self, request: web.Request) -> web.Response:
        """Isolation: a blocking client stops the event loop."""
        if REPAIRED:
            async with self.payments.get("/rates") as response:
                return web.json_response(json.loads(await response.text()))
        blocking_response = requests.get(f"{PAYMENTS_URL}/rates", timeout=TIMEOUT_SECONDS)  # noqa: ASYNC210
        blocking_response.raise_for_status()
        return web.json_response(blocking_response.json())

    async def catalog(self, request: web.Request) -> web.Response:
        """Latency amplification: one query for the list, and one more for each of its 40 products."""
        async with self.database() as connection:
            if REPAIRED:
                rows = await connection.fetch("SELECT amount FROM products JOIN prices ON product = id")
                return web.json_response([row["amount"] for row in rows])
            products = await connection.fetch("SELECT id FROM products")
            query = "SELECT amount FROM prices WHERE product = $1"
            return web.json_response([await connection.fetchval(query, product["id"]) for product in products])


@web.middleware
async def report_unavailable(request: web.Request, handler: Callable[..., Awaitable[web.Response]]) -> web.Response:
    try:
        return await handler(request)
    except DEPENDENCY_ERRORS as error:
        return web.json_response(repr(error), status=503)


async def main() -> None:
    pool = await asyncpg.create_pool(DATABASE_URL, min_size=2, max_size=5, command_timeout=TIMEOUT_SECONDS)
    shop = Shop(pool, await asyncpg.connect(DATABASE_URL))
    application = web.Application(middlewares=[report_unavailable])
    for handler in (
        shop.health,
        shop.product,
        shop.cart,
        shop.stock,
        shop.account,
        shop.offers,
        shop.rates,
        shop.catalog,
    ):
        application.router.add_get(f"/{handler.__name__}", handler)
    application.router.add_post("/checkout", shop.checkout)
    application.router.add_post("/reviews", shop.review)
    runner = web.AppRunner(application)
    await runner.setup()
    await web.TCPSite(runner, HOSTS["SHOP"], int(os.environ["PORT"])).start()
    heartbeats = asyncio.create_task(shop.send_heartbeats())
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    await stopping.wait()
    heartbeats.cancel()
    await runner.cleanup()


if __name__ == "__main__":
    asyncio.run(main())

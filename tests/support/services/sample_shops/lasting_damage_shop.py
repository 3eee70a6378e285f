"""A shop whose requests each have one weakness that outlasts or hides a fault, unless `REPAIRED` is 1.

Its arguments name the background work to run.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import sys
from typing import Any

import aiohttp
import asyncpg
import redis.asyncio as redis
from aiohttp import web
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff

REPAIRED = os.environ.get("REPAIRED") == "1"
DATABASE_URL = f"postgresql://shop@127.0.0.1:{os.environ['POSTGRES_PORT']}/postgres"
RATES_URL = f"http://127.0.0.1:{os.environ['PAYMENTS_PORT']}/rates"
PAUSE_SECONDS = 0.3
JOB_DELAY_SECONDS = 0.02
POOL_SIZE = 100
MAX_RATE_CALLS = 30
DATABASE_ERRORS = (OSError, asyncpg.PostgresError, asyncpg.InterfaceError)


async def fetch_rates() -> str:
    async with aiohttp.request("GET", RATES_URL, raise_for_status=True) as response:
        return await response.text()


def redis_client() -> redis.Redis:
    return redis.Redis(host="127.0.0.1", port=int(os.environ["REDIS_PORT"]), retry=Retry(NoBackoff(), 0))


class Shop:
    """The shop's clients, request handlers and background work."""

    def __init__(self, pool: asyncpg.Pool) -> None:
        self.pool = pool
        self.cache = redis_client()
        self.slots = asyncio.Semaphore(POOL_SIZE)
        self.rate_slots = asyncio.Semaphore(MAX_RATE_CALLS)
        self.connections: list[asyncpg.Connection] = []
        self.state = {"rates": "live"}
        self.writes_without_pool = 0
        self.tasks: set[asyncio.Task[None]] = set()
        self.receipts: asyncio.Queue[str] = asyncio.Queue()

    async def status(self) -> Any:
        async with contextlib.nullcontext() if REPAIRED else self.slots:
            return self.state

    async def shared_pool(self) -> Any:
        async with self.slots:
            return await fetch_rates()

    async def cached(self) -> Any:
        tolerated = (redis.RedisError,) if REPAIRED else ()
        with contextlib.suppress(*tolerated):
            if name := await self.cache.execute_command("GET", "name"):
                return name.decode()
        name = await self.pool.fetchval("SELECT name FROM users")
        with contextlib.suppress(*tolerated):
            await self.cache.set("name", name)
        return name

    async def currency(self) -> str:
        """Need the cache, and store there even the empty result of a failed lookup."""
        rates = await self.cache.execute_command("GET", "rates")
        if rates is None:
            rates = ""
            with contextlib.suppress(aiohttp.ClientError):
                rates = await fetch_rates()
            if rates or not REPAIRED:
                await self.cache.set("rates", rates)
        if not rates:
            raise ValueError("the rates are unknown")
        return "EUR"

    async def reindex(self) -> None:
        task = asyncio.create_task(self._reindex_unless_running())
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    async def _reindex_unless_running(self) -> None:
        """Make only one attempt to clear the flag, so that it may stay until the next start."""
        await asyncio.sleep(JOB_DELAY_SECONDS)
        with contextlib.suppress(redis.RedisError, *DATABASE_ERRORS):
            if not await self.cache.set("reindexing", "yes", nx=True):
                return
            await self.pool.execute("INSERT INTO reviews VALUES (5)")
        while True:
            try:
                await self.cache.delete("reindexing")
                return
            except redis.RedisError:
                if not REPAIRED:
                    return
            await asyncio.sleep(PAUSE_SECONDS)

    async def receipt(self) -> None:
        await self.pool.execute("INSERT INTO reviews VALUES (5)")
        self.receipts.put_nowait("tea")

    async def send_receipts(self) -> None:
        """Survive the error of each job, but keep the connection that has failed."""
        connection = None
        while True:
            await self.receipts.get()
            await asyncio.sleep(JOB_DELAY_SECONDS)
            try:
                connection = connection or await asyncpg.connect(DATABASE_URL)
                await connection.execute("UPDATE users SET name = name")
            except DATABASE_ERRORS:
                if REPAIRED and connection is not None:
                    connection.terminate()
                    connection = None

    async def sql_write(self) -> None:
        async with self.pool.acquire() as connection:
            try:
                await connection.execute("INSERT INTO reviews VALUES (5)")
            except asyncpg.ReadOnlySQLTransactionError:
                if REPAIRED:
                    await connection.close()
                raise

    async def rarely_pooled_write(self, writes_without_pool: int = 30) -> None:
        """After a refusal, use new connections for more writes than a scan sends at once."""
        if self.writes_without_pool:
            self.writes_without_pool -= 1
            async with asyncpg.create_pool(DATABASE_URL, min_size=1, max_size=1) as new_pool:
                await new_pool.execute("INSERT INTO reviews VALUES (5)")
            return
        try:
            await self.sql_write()
        except asyncpg.ReadOnlySQLTransactionError:
            self.writes_without_pool = writes_without_pool
            raise

    async def once_pooled_write(self) -> None:
        await self.rarely_pooled_write(sys.maxsize)

    async def redis_write(self) -> None:
        try:
            await self.cache.set("cart", "tea")
        except redis.ReadOnlyError:
            if REPAIRED:
                await self.cache.connection_pool.disconnect()
            raise

    async def empty_list(self) -> Any:
        try:
            return {"names": [await self.pool.fetchval("SELECT name FROM users")]}
        except DATABASE_ERRORS:
            return {"names": [], "incomplete": True} if REPAIRED else {"names": []}

    async def empty_reply(self) -> Any:
        text = await fetch_rates()
        return {"currency": "EUR", "amount": json.loads(text if REPAIRED else text or "{}").get("amount")}

    async def leaked_slot(self) -> None:
        await asyncio.wait_for(self.rate_slots.acquire(), PAUSE_SECONDS)
        try:
            await fetch_rates()
        except aiohttp.ClientError:
            if REPAIRED:
                self.rate_slots.release()
            raise
        self.rate_slots.release()

    async def leaked_connection(self) -> None:
        connection = await asyncpg.connect(DATABASE_URL)
        self.connections.append(connection)
        try:
            await connection.execute("SELECT name FROM users")
        finally:
            if REPAIRED:
                connection.terminate()
        connection.terminate()

    async def clear_flag(self) -> None:
        await self.cache.delete("reindexing")

    async def subscribe(self) -> None:
        while True:
            with contextlib.suppress(redis.RedisError):
                async with self.cache.pubsub() as channel:
                    await channel.subscribe("rates")
                    while True:
                        await channel.get_message(timeout=PAUSE_SECONDS)
            if not REPAIRED:
                return
            await asyncio.sleep(PAUSE_SECONDS)

    async def listen(self) -> None:
        """Reconnect in any case, but listen only on the first connection."""
        connection = None
        while True:
            if connection is None or connection.is_closed():
                should_listen = REPAIRED or connection is None
                with contextlib.suppress(*DATABASE_ERRORS):
                    connection = await asyncpg.connect(DATABASE_URL)
                    if should_listen:
                        await connection.add_listener("rates", print)
            await asyncio.sleep(PAUSE_SECONDS)

    async def poll(self) -> None:
        """Keep polling, but never return from the default rates."""
        while True:
            try:
                await fetch_rates()
            except aiohttp.ClientError:
                if not REPAIRED:
                    self.state["rates"] = "default"
            await asyncio.sleep(PAUSE_SECONDS)


async def main(background_work: list[str]) -> None:
    shop = Shop(await asyncpg.create_pool(DATABASE_URL, min_size=2, max_size=2))

    async def handle(request: web.Request) -> web.Response:
        try:
            return web.json_response(await getattr(shop, request.match_info["handler"])())
        except (*DATABASE_ERRORS, redis.RedisError, aiohttp.ClientError, ValueError) as error:
            return web.json_response(repr(error), status=503)

    application = web.Application()
    application.router.add_route("*", "/{handler}", handle)
    runner = web.AppRunner(application)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", int(os.environ["PORT"])).start()
    await asyncio.gather(asyncio.Event().wait(), *(getattr(shop, name)() for name in background_work))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1:]))

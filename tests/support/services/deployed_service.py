"""A service on aiohttp and Redis, into which the tests of the scan plant a weakness of its deployment.

    python deployed_service.py PORT REDIS_PORT MODE

The modes `sound` and `counter` have none. Nor do `strict` and `patient`, which exit or wait if Redis is down at first.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
import uuid
from typing import Any

from aiohttp import web
from redis.asyncio import Redis, RedisError
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff

_TIMEOUT_SECONDS = 3.0
_SHORT_TIMEOUT_SECONDS = 0.4
_IDLE_SECONDS = 0.45
_WORK_SECONDS = 1.0
_RETRY_SECONDS = 0.2
_HEARTBEAT_SECONDS = 5.0
_COUNT_SECONDS = 0.5


class Service:
    """The handlers, each of which is named after its path."""

    def __init__(self, redis_port: int, mode: str) -> None:
        self.mode = mode
        timeout = _SHORT_TIMEOUT_SECONDS if mode == "no-handler-short-timeout" else _TIMEOUT_SECONDS
        self.redis: Any = Redis(host="127.0.0.1", port=redis_port, socket_timeout=timeout, retry=Retry(NoBackoff(), 0))
        self.currency = ""
        self.tasks: list[asyncio.Task[None]] = []

    async def load(self) -> None:
        self.currency = (await self.redis.get("currency") or b"EUR").decode()

    async def start(self) -> None:
        while not self.currency:
            try:
                if not self.mode.startswith("abandons-work"):
                    await self.load()
            except RedisError:
                if self.mode == "strict":
                    raise
            if self.mode != "patient":
                return
            await asyncio.sleep(_RETRY_SECONDS)

    async def settings(self) -> object:
        if not self.currency and self.mode != "keeps-default":
            await self.load()
        return {"currency": self.currency or "USD", "process": os.getpid()}

    async def login(self) -> object:
        return await self.redis.incr("logins")

    async def account(self) -> object:
        return {"logins": int(await self.redis.get("logins"))}

    async def stock(self) -> object:
        return [await self.redis.llen("shelves"), await self.redis.scard("items")]

    async def banner(self) -> object:
        if self.currency or self.mode != "disables-cache":
            with contextlib.suppress(RedisError):
                await self.redis.get("banner")
        return "Welcome"

    async def ready(self) -> object:
        try:
            await self.redis.ping()
        except RedisError:
            if self.mode != "always-ready":
                raise
        return "ok"

    async def notes(self) -> object:
        while self.tasks:
            self.tasks.pop().cancel()
        self.tasks.append(asyncio.create_task(self.close_when_idle()))
        return await self.redis.set("note", "text")

    async def close_when_idle(self) -> None:
        await asyncio.sleep(_IDLE_SECONDS)
        await self.redis.connection_pool.disconnect(inuse_connections=False)

    async def exports(self) -> object:
        name = uuid.uuid4().hex
        await self.redis.sadd("running", name)
        self.tasks.append(asyncio.create_task(self.export(name)))
        return name

    async def export(self, name: str) -> None:
        await asyncio.sleep(_WORK_SECONDS)
        await self.redis.srem("running", name)

    async def send_heartbeats(self) -> None:
        while True:
            with contextlib.suppress(RedisError):
                await self.redis.hset("instances", "web", "alive")
            await asyncio.sleep(_HEARTBEAT_SECONDS)

    async def count_stock(self) -> None:
        """Create a counter at the start, and then keep updating it."""
        while True:
            try:
                await self.redis.setnx("stock counts", 0)
                break
            except RedisError:
                if self.mode == "counter-gives-up":
                    return
            await asyncio.sleep(_RETRY_SECONDS)
        while True:
            with contextlib.suppress(RedisError):
                await self.redis.incr("stock counts")
            await asyncio.sleep(_COUNT_SECONDS)

    async def finished(self) -> object:
        if await self.redis.scard("running"):
            raise web.HTTPConflict
        return "ok"

    async def handle(self, request: web.Request) -> web.Response:
        try:
            body = await getattr(self, request.match_info["handler"])()
        except RedisError as error:
            return web.json_response(repr(error), status=503)
        return web.json_response(body, status=202 if request.method == "POST" else 200)


async def main(port: int, redis_port: int, mode: str) -> None:
    service = Service(redis_port, mode)
    await service.start()
    if mode == "abandons-work-with-heartbeat":
        service.tasks.append(asyncio.create_task(service.send_heartbeats()))
    counter = asyncio.create_task(service.count_stock()) if mode.startswith("counter") else None
    stopping = asyncio.Event()
    if not mode.startswith("no-handler"):
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    application = web.Application()
    application.router.add_route("*", "/{handler}", service.handle)
    runner = web.AppRunner(application)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port).start()
    await stopping.wait()
    await runner.cleanup()
    if counter is not None:
        counter.cancel()
    if mode == "never-ends":
        await asyncio.Event().wait()
    if not mode.startswith("abandons-work"):
        await asyncio.gather(*service.tasks, return_exceptions=True)


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3]))

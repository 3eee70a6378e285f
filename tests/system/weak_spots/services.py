"""The services of a shop, one in each process: `python -m tests.system.weak_spots.services NAME PORT BUILD ADDRESSES`.

They know nothing of the search. `shops.py` says what is true of each build:

- `weak` needs its payments, one of two sources of prices, one of three indexes, and Redis or the sessions;
- `sound` has a plain answer for all that fails;
- `careless` is sound, but does not pass the header to `catalogue`, passes it shortened to `mail`, and answers 200 with
  an error if the payments fail.
"""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Awaitable, Callable
from typing import Any

import aiohttp
import uvloop
from aiohttp import web

from raftchaos.http_client import http_session

PATIENCE = 0.8
"""Seconds that a service waits for another."""
TRIES = 3
POOL = 200
"""Connections of the front to all others together."""

Handler = Callable[[web.Request], Awaitable[web.Response]]


class Service:
    """What one process needs to ask the others."""

    def __init__(self, build: str, addresses: dict[str, str]) -> None:
        self.build, self.addresses = build, addresses
        self.session = http_session(connector=aiohttp.TCPConnector(limit=POOL), timeout=aiohttp.ClientTimeout(PATIENCE))

    def passed(self, request: web.Request, to: str) -> dict[str, str]:
        """The headers that go on."""
        baggage = request.headers.get("baggage")
        if baggage is None or (self.build, to) == ("careless", "catalogue"):
            return {}
        return {"baggage": baggage[:-3] if (self.build, to) == ("careless", "mail") else f"tenant=7,{baggage}"}

    async def ask(self, request: web.Request, name: str, tries: int = 1) -> bool:
        """Whether it answers. Errors are retried; timeouts are not."""
        for _ in range(tries):
            try:
                async with self.session.get(
                    f"http://{self.addresses[name]}/", headers=self.passed(request, name)
                ) as got:
                    await got.read()
                    if got.ok:
                        return True
            except TimeoutError:
                return False
            except aiohttp.ClientError:
                continue
        return False

    async def any_of(self, request: web.Request, *names: str) -> bool:
        """Each is the fallback of the one before."""
        for name in names:
            if await self.ask(request, name):
                return True
        return False

    def answer(self, good: bool) -> web.Response:
        """What a customer gets."""
        return web.json_response({"items": []}, status=200 if good or self.build != "weak" else 500)


def front(service: Service) -> dict[str, Handler]:
    import grpc.aio

    pay = grpc.aio.insecure_channel(service.addresses["payments"]).unary_unary("/shop.Payments/Pay")

    async def product(request: web.Request) -> web.Response:
        return service.answer(await service.any_of(request, "prices", "catalogue"))

    async def search(request: web.Request) -> web.Response:
        return service.answer(await service.any_of(request, "index-a", "index-b", "index-c"))

    async def cart(request: web.Request) -> web.Response:
        url, headers = f"http://{service.addresses['cart']}/", service.passed(request, "cart")
        try:
            async with service.session.get(url, headers=headers, timeout=aiohttp.ClientTimeout(3 * PATIENCE)) as got:
                return service.answer(got.ok)
        except (TimeoutError, aiohttp.ClientError):
            return service.answer(False)

    async def checkout(request: web.Request) -> web.Response:
        await asyncio.gather(service.ask(request, "stock", TRIES), service.ask(request, "mail"))
        try:
            await pay(b"", metadata=tuple(service.passed(request, "payments").items()), timeout=PATIENCE)
        except grpc.aio.AioRpcError:
            if service.build == "careless":
                return web.json_response({"error": "the payment has failed"})
            return service.answer(False)
        return service.answer(True)

    return {"/product/{id}": product, "/search": search, "/cart": cart, "/checkout": checkout}


def stock(service: Service) -> dict[str, Handler]:
    async def left(request: web.Request) -> web.Response:
        return web.Response(status=200 if await service.ask(request, "warehouse", TRIES) else 502)

    return {"/": left}


def cart(service: Service) -> dict[str, Handler]:
    import redis.asyncio
    from redis.backoff import NoBackoff

    host, _, port = service.addresses["redis"].partition(":")
    cache = redis.asyncio.Redis(
        host=host,
        port=int(port),
        socket_timeout=PATIENCE,
        socket_connect_timeout=PATIENCE,
        retry=redis.asyncio.retry.Retry(NoBackoff(), 0),
    )

    async def items(request: web.Request) -> web.Response:
        try:
            await cache.get("cart")
        except (redis.RedisError, OSError):
            return web.Response(status=200 if await service.ask(request, "sessions") else 502)
        return web.Response()

    return {"/": items}


def plain(service: Service) -> dict[str, Handler]:
    async def answer(request: web.Request) -> web.Response:
        return web.Response(text="fine")

    return {"/": answer}


async def payments(port: int) -> None:
    import grpc.aio

    async def pay(request: bytes, context: Any) -> bytes:
        return b"paid"

    methods = {"Pay": grpc.unary_unary_rpc_method_handler(pay)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("shop.Payments", methods)])
    server.add_insecure_port(f"127.0.0.1:{port}")
    await server.start()
    await server.wait_for_termination()


async def serve(name: str, port: int, build: str, addresses: dict[str, str]) -> None:
    """Until the process is ended."""
    if name == "payments":
        await payments(port)
        return
    application = web.Application()
    service = Service(build, addresses)
    handlers = {"shop": front, "stock": stock, "cart": cart}.get(name, plain)(service)
    for path, handler in handlers.items():
        application.router.add_route("*", path, handler)
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port).start()
    await asyncio.Event().wait()


if __name__ == "__main__":
    uvloop.run(serve(sys.argv[1], int(sys.argv[2]), sys.argv[3], json.loads(sys.argv[4])))

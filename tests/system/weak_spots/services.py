"""The services of a shop, one per process: `python -m tests.system.weak_spots.services NAME PORT BUILD ADDRESSES`.

They know nothing of the exploration. `shops.py` lists the weak spots of each build:

- `weak` needs its payments, one of two sources of prices, one of three indexes, and Redis or the sessions.
- `sound` has a fallback response for every failure.
- `careless` is sound, but drops the baggage header to `catalogue`, truncates it for `mail`, and responds with 200 and
  an error message if the payments fail.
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

TIMEOUT_SECONDS = 0.8
"""The time that a service waits for another."""
MAX_ATTEMPTS = 3
POOL_SIZE = 200
"""The number of connections from the frontend to all other services together."""

Handler = Callable[[web.Request], Awaitable[web.Response]]


class Service:
    """The HTTP client with which one service calls the others."""

    def __init__(self, build: str, addresses: dict[str, str]) -> None:
        self.build = build
        self.addresses = addresses
        self.session = http_session(
            connector=aiohttp.TCPConnector(limit=POOL_SIZE), timeout=aiohttp.ClientTimeout(TIMEOUT_SECONDS)
        )

    def propagated_headers(self, request: web.Request, to: str) -> dict[str, str]:
        """Return the headers to propagate to the named service."""
        baggage = request.headers.get("baggage")
        if baggage is None or (self.build, to) == ("careless", "catalogue"):
            return {}
        return {"baggage": baggage[:-3] if (self.build, to) == ("careless", "mail") else f"tenant=7,{baggage}"}

    async def call(self, request: web.Request, name: str, tries: int = 1) -> bool:
        """Return whether a call to the service succeeds. Errors are retried, but timeouts are not."""
        for _ in range(tries):
            try:
                async with self.session.get(
                    f"http://{self.addresses[name]}/", headers=self.propagated_headers(request, name)
                ) as response:
                    await response.read()
                    if response.ok:
                        return True
            except TimeoutError:
                return False
            except aiohttp.ClientError:
                continue
        return False

    async def any_of(self, request: web.Request, *names: str) -> bool:
        """Call each service as the fallback of the previous one, and return whether any succeeds."""
        for name in names:
            if await self.call(request, name):
                return True
        return False

    def respond(self, good: bool) -> web.Response:
        """Return the response for a customer."""
        return web.json_response({"items": []}, status=200 if good or self.build != "weak" else 500)


def front(service: Service) -> dict[str, Handler]:
    import grpc.aio

    pay = grpc.aio.insecure_channel(service.addresses["payments"]).unary_unary("/shop.Payments/Pay")

    async def product(request: web.Request) -> web.Response:
        return service.respond(await service.any_of(request, "prices", "catalogue"))

    async def search(request: web.Request) -> web.Response:
        return service.respond(await service.any_of(request, "index-a", "index-b", "index-c"))

    async def cart(request: web.Request) -> web.Response:
        url = f"http://{service.addresses['cart']}/"
        headers = service.propagated_headers(request, "cart")
        try:
            async with service.session.get(
                url, headers=headers, timeout=aiohttp.ClientTimeout(3 * TIMEOUT_SECONDS)
            ) as response:
                return service.respond(response.ok)
        except (TimeoutError, aiohttp.ClientError):
            return service.respond(False)

    async def checkout(request: web.Request) -> web.Response:
        await asyncio.gather(service.call(request, "stock", MAX_ATTEMPTS), service.call(request, "mail"))
        try:
            await pay(
                b"", metadata=tuple(service.propagated_headers(request, "payments").items()), timeout=TIMEOUT_SECONDS
            )
        except grpc.aio.AioRpcError:
            if service.build == "careless":
                return web.json_response({"error": "the payment has failed"})
            return service.respond(False)
        return service.respond(True)

    return {"/product/{id}": product, "/search": search, "/cart": cart, "/checkout": checkout}


def stock(service: Service) -> dict[str, Handler]:
    async def in_stock(request: web.Request) -> web.Response:
        return web.Response(status=200 if await service.call(request, "warehouse", MAX_ATTEMPTS) else 502)

    return {"/": in_stock}


def cart(service: Service) -> dict[str, Handler]:
    import redis.asyncio
    from redis.backoff import NoBackoff

    host, _, port = service.addresses["redis"].partition(":")
    cache = redis.asyncio.Redis(
        host=host,
        port=int(port),
        socket_timeout=TIMEOUT_SECONDS,
        socket_connect_timeout=TIMEOUT_SECONDS,
        retry=redis.asyncio.retry.Retry(NoBackoff(), 0),
    )

    async def items(request: web.Request) -> web.Response:
        try:
            await cache.get("cart")
        except (redis.RedisError, OSError):
            return web.Response(status=200 if await service.call(request, "sessions") else 502)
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
    """Serve until the process is killed."""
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

"""Tests of the proxies of an exploration with real clients: an HTTP shop that calls a gRPC service."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import aiohttp
import grpc
import grpc.aio
import pytest
from aiohttp import web

from raftchaos import limits
from raftchaos.address import format_address
from raftchaos.clock import SystemClock
from raftchaos.core.explore.messages import Assignment, ResponseClass, TrialReport
from raftchaos.core.ports.proxy_spec import FaultSpec, ProxySpec
from raftchaos.errors import ProxyUnavailable
from raftchaos.http_client import http_session
from raftchaos.proxy.control.supervisor import ProxySupervisor
from tests.support.proxy.exploration_driver import SEED, assignment, candidate, parameters, trial_token
from tests.support.proxy.process_driver import boot_time, echo, listener
from tests.support.services.grpc_service import GrpcCartService
from tests.support.tls.server_certificates import write_certificate

RUN = "task/0/0/node#0"
DOWN, SLOW, CACHE = range(3)
SEARCH = parameters(
    candidate("http_error"),
    candidate("latency", latencyMs=600_000.0),
    candidate("http_error", "cache", everybody=True),
)


@dataclass
class ProxiedShop:
    """A shop with three proxies in one process. The entry proxy terminates TLS."""

    proxies: ProxySupervisor
    addresses: dict[str, str]
    session: aiohttp.ClientSession
    stock: GrpcCartService

    async def get(self, **headers: str) -> tuple[int, str]:
        async with self.session.get(f"https://{self.addresses['shop']}/", headers=headers, ssl=False) as response:
            return response.status, await response.text()

    async def get_with_faults(self, number: int, *faults: int) -> tuple[int, str]:
        """Make a request with these faults. The trial is assigned on an open connection, just before the request."""
        await self.get()
        await self.proxies.exchange_trials(RUN, assignment(faults, first=number))
        return await self.get()

    async def cache_answers(self) -> bool:
        with contextlib.suppress(ConnectionError):
            host, port = self.addresses["cache"].split(":")
            reader, writer = await asyncio.open_connection(host, int(port))
            with contextlib.closing(writer):
                writer.write(b"\0get\n")
                return bool(await reader.read(1))
        return False


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[ProxiedShop]:
    async with contextlib.AsyncExitStack() as stack:
        sockets = {name: stack.enter_context(listener()) for name in ("shop", "stock", "cache")}
        addresses = {name: format_address(*sock.getsockname()) for name, sock in sockets.items()}
        server = grpc.aio.server()
        stock = GrpcCartService()
        server.add_generic_rpc_handlers((stock,))
        ports = {"stock": server.add_insecure_port("127.0.0.1:0")}
        await server.start()
        stack.push_async_callback(server.stop, None)
        cache = await asyncio.start_server(echo, "127.0.0.1", 0)
        stack.callback(cache.close)
        channel = await stack.enter_async_context(grpc.aio.insecure_channel(addresses["stock"]))

        async def shop(request: web.BaseRequest) -> web.Response:
            baggage = [("baggage", value) for value in request.headers.getall("baggage", [])]
            try:
                await channel.unary_unary("/shop.Cart/Echo")(b"q", metadata=baggage, timeout=60)
            except grpc.aio.AioRpcError as error:
                return web.Response(status=502, text=error.code().name)
            return web.Response(text="served")

        runner = web.ServerRunner(web.Server(shop))
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        ports |= {"shop": runner.addresses[0][1], "cache": cache.sockets[0].getsockname()[1]}
        proxies = ProxySupervisor(tmp_path / "proxy", SystemClock())
        await proxies.start()
        stack.push_async_callback(proxies.stop)
        for name, sock in sockets.items():
            certificate, key = write_certificate(tmp_path) if name == "shop" else ("", "")
            await proxies.add_proxy(
                ProxySpec(name, addresses[name], f"127.0.0.1:{ports[name]}", certificate, key), sock
            )
            await proxies.inject(FaultSpec(f"{RUN}@{name}", "explore", name, SEARCH, SEED, boot_time() + 120))
        session = await stack.enter_async_context(http_session())
        async with asyncio.timeout(90):
            yield ProxiedShop(proxies, addresses, session, stock)


async def test_a_trial_affects_one_request_while_others_share_the_channel(world: ProxiedShop) -> None:
    assert await world.get(baggage=trial_token(99, DOWN)) == (200, "served"), "a trial token from outside is ignored"
    assert await world.get_with_faults(1, DOWN) == (502, "UNAVAILABLE")
    report = await world.proxies.exchange_trials(RUN, None)
    assert [(outcome.trial_number, outcome.result) for outcome in report.outcomes] == [(1, ResponseClass.FAILED)]
    assert {proxy_report.proxy: proxy_report.trial_numbers for proxy_report in report.proxies} == {
        "stock": (1,),
        "cache": (),
    }
    calls = len(world.stock.calls)
    slow = asyncio.create_task(world.get_with_faults(2, SLOW))
    while len(world.stock.calls) < calls + 2:  # noqa: ASYNC110 - the service has no event for it
        await asyncio.sleep(0.01)
    for _ in range(5):
        assert await world.get() == (200, "served")
    assert not slow.done()
    assert (await world.proxies.revert(f"{RUN}@stock"))["touched"] == 2
    assert await slow == (200, "served")
    assert await world.proxies.exchange_trials("another#0", assignment([DOWN])) == TrialReport()


async def test_a_global_fault_expires_and_a_restarted_proxy_process_continues(world: ProxiedShop) -> None:
    assert await world.cache_answers()
    assigned_at = time.monotonic()
    await world.proxies.exchange_trials(RUN, Assignment(global_fault=CACHE))
    while not await world.cache_answers():  # noqa: ASYNC110 - there is no event for it
        await asyncio.sleep(0.1)
    assert time.monotonic() - assigned_at >= limits.TRIAL_LIFETIME - 0.01
    assert world.proxies.pid is not None
    os.kill(world.proxies.pid, signal.SIGKILL)
    with pytest.raises(ProxyUnavailable):
        await world.proxies.exchange_trials(RUN, None)
    while not world.proxies.restarts:  # noqa: ASYNC110 - there is no event for it
        await asyncio.sleep(0.05)
    assert await world.get_with_faults(3, DOWN) == (502, "UNAVAILABLE")

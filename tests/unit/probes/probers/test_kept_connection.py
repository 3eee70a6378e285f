"""Tests of the `http` probe that alternates between a kept connection and new ones."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from multidict import CIMultiDict

from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.catalog.http import HttpParameters
from raftchaos.probes.catalog.http_requests import SequenceRequest
from raftchaos.probes.http.service_client import HttpRequest
from raftchaos.probes.probers.kept_connection import KeptConnection
from raftchaos.probes.runtime.access import DirectAccess
from raftchaos.probes.runtime.runner import create_prober, run_probe_once
from raftchaos.probes.spec.resolved import ResolvedProbe


@asynccontextmanager
async def front(respond: Callable[[int], Awaitable[int]]) -> AsyncIterator[tuple[ResolvedProbe, list[int]]]:
    """Yield a probe, and the number of each request's connection. `respond` returns the status for such a number."""
    numbers: dict[object, int] = {}
    seen: list[int] = []

    async def handle(request: web.BaseRequest) -> web.Response:
        seen.append(numbers.setdefault(request.transport, len(numbers)))
        return web.Response(status=await respond(seen[-1]))

    async with RawTestServer(handle, host="127.0.0.1") as server:
        parameters = {"url": f"http://127.0.0.1:{server.port}/", "keepAlive": True, "alternate": True}
        yield ResolvedProbe("page", "http", parameters, {"status": [200]}, timeout_seconds=0.5), seen


async def test_a_broken_connection_is_kept_beyond_a_timeout_while_new_ones_work() -> None:
    gives_up = asyncio.Event()

    async def respond(connection: int) -> int:
        if connection == 0:
            await gives_up.wait()
            return 503
        return 200

    async with front(respond) as (probe, connections):
        prober = create_prober(probe, ProbePolicy())
        passed = [(await run_probe_once("key", probe, prober)).failure is None for _ in range(4)]
        gives_up.set()
        passed += [(await run_probe_once("key", probe, prober)).failure is None for _ in range(2)]
        await prober.close()
    assert passed == [False, True] * 3
    assert connections == [0, 1, 2, 0, 3]


async def test_a_connection_that_never_responds_is_replaced() -> None:
    async def respond(connection: int) -> int:
        if connection == 0:
            await asyncio.Event().wait()
        return 200

    async with front(respond) as (probe, connections):
        url = probe.parameters["url"]
        kept = KeptConnection(HttpParameters(url=url).request_plan(), DirectAccess(ProbePolicy(), probe), 0.05)
        request = HttpRequest("GET", url, CIMultiDict(), None)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(kept.send(request, SequenceRequest(path="/")), 0.5)
        assert (await kept.send(request, SequenceRequest(path="/"))).status == 200
        await kept.close()
    assert connections == [0, 1]

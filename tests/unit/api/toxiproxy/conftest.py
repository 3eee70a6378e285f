"""toxiproxy's API over its port, with a data plane that keeps what it is asked for."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any

import pytest
from yarl import URL

from raftchaos.agent.proxies import NodeProxies
from raftchaos.api.toxiproxy.server import ToxiproxyServer
from raftchaos.clock import SystemClock
from raftchaos.core.proxied import MAIN_LEASE, FaultSpec
from raftchaos.errors import Halted
from raftchaos.faults import build_fault
from raftchaos.faults.base import Host
from raftchaos.faults.caller_faults import OwnFaults
from raftchaos.faults.executor import FaultExecutor
from raftchaos.http_client import http_session
from raftchaos.peer.caller_proxies import PeerCallerProxies
from tests.in_memory.proxy import InMemoryProxy

UP = "127.0.0.1:9"


TYPES = (
    *("latency", "bandwidth", "slow_close", "blackhole", "reset_peer", "slicer", "limit_data", "connection_refused"),
    *("http_error", "http_modify"),
)


class Recording(InMemoryProxy):
    """Keeps with which parameters each fault was put on, and under which lease."""

    def __init__(self) -> None:
        super().__init__(SystemClock())
        self.parameters: dict[str, Mapping[str, Any]] = {}

    async def inject(self, wanted: FaultSpec) -> None:
        assert wanted.lease == MAIN_LEASE
        await super().inject(wanted)
        self.parameters[wanted.key] = wanted.parameters

    def on(self) -> list[tuple[str, Mapping[str, Any]]]:
        return [(fault, self.parameters[run]) for run, (fault, _) in self.faults.items()]


class Reaper:
    running = True
    lease_end = 0.0


class Api:
    """A peer without a cluster and its port for toxiproxy's clients."""

    def __init__(self, data_dir: Path) -> None:
        self.proxy = Recording()
        self.halted = False
        self.busy: set[str] = set()
        host = Host(proxy=self.proxy, data_dir=data_dir)
        self.executor = FaultExecutor(
            host,
            node="a",
            clock=SystemClock(),
            reaper=Reaper(),
            proxies=lambda: self.node.names(),
            faults={name: build_fault(host, name) for name in TYPES},
        )
        self.own = OwnFaults(self.executor, self.proxy, SystemClock(), incarnation=1, check=self.check)
        self.node = NodeProxies(data_dir, control=self.proxy, in_use=self.own.uses_target)
        self.server = ToxiproxyServer(
            PeerCallerProxies(self.node, self.own, of_tasks=lambda one: one in self.busy), self.own
        )
        self.url = ""

    def check(self) -> None:
        if self.halted:
            raise Halted("the cluster is halted")

    async def call(self, method: str, path: str, body: Any = None, **headers: str) -> tuple[int, Any]:
        async with http_session() as session:
            told = {"headers": headers} if headers else {}
            data = {"data": body} if isinstance(body, bytes) else {"json": body} if body is not None else {}
            async with session.request(method, URL(self.url + path, encoded=True), **data, **told) as answer:
                text = await answer.text()
                return answer.status, await answer.json() if "json" in answer.content_type else text

    async def create(self, name: str = "web", **more: Any) -> Any:
        body = {"name": name, "listen": "127.0.0.1:0", "upstream": UP, **more}
        status, view = await self.call("POST", "/proxies", body)
        assert status == 201
        return view

    async def add(self, type_: str, **more: Any) -> Any:
        status, view = await self.call("POST", "/proxies/web/toxics", {"type": type_, **more})
        assert status == 200, view
        return view


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Api]:
    made = Api(tmp_path)
    await made.node.open()
    made.url = f"http://127.0.0.1:{await made.server.start('127.0.0.1', 0)}"
    running = asyncio.create_task(made.own.run())
    yield made
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    await made.server.stop()
    made.node.close()
    made.executor.close()

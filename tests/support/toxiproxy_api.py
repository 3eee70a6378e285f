"""The real server of toxiproxy's API on top of an in-memory data plane."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from yarl import URL

from raftchaos.api.toxiproxy.backend import PeerToxiproxyBackend
from raftchaos.api.toxiproxy.server import ToxiproxyServer
from raftchaos.api.toxiproxy.unmanaged import UnmanagedFaults
from raftchaos.common.errors import Halted
from raftchaos.common.network.http_client import http_session
from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.base import Host
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.faults.runtime.factory import build_fault
from raftchaos.node.proxies.proxy_manager import ProxyManager
from raftchaos.proxy.spec.proxy_spec import MAIN_LEASE, FaultSpec
from tests.support.fakes.fake_data_plane import FakeDataPlane

UPSTREAM_ADDRESS = "127.0.0.1:9"
_FAULT_TYPES = (
    *("latency", "bandwidth", "slow_close", "blackhole", "reset_peer", "slicer", "limit_data", "connection_refused"),
    *("http_error", "http_modify"),
)


class RecordingProxy(FakeDataPlane):
    """An in-memory proxy that records each fault's parameters and asserts that it runs under the main lease."""

    def __init__(self) -> None:
        super().__init__(SystemClock())
        self.parameters: dict[str, Mapping[str, Any]] = {}

    async def inject(self, spec: FaultSpec) -> None:
        assert spec.lease == MAIN_LEASE
        await super().inject(spec)
        self.parameters[spec.key] = spec.parameters

    def on(self) -> list[tuple[str, Mapping[str, Any]]]:
        """Return the type and the parameters of each active fault."""
        return [(fault, self.parameters[run]) for run, (fault, _) in self.faults.items()]


class _RunningReaper:
    running = True
    lease_end = 0.0


class ToxiproxyApiDriver:
    """A peer without a cluster, and a client for its toxiproxy API."""

    def __init__(self, data_dir: Path) -> None:
        self.proxy = RecordingProxy()
        self.halted = False
        self.busy: set[str] = set()
        host = Host(proxy=self.proxy, data_dir=data_dir)
        self.executor = FaultExecutor(
            host,
            node="a",
            clock=SystemClock(),
            reaper=_RunningReaper(),
            proxies=lambda: self.node.names(),
            faults={name: build_fault(host, name) for name in _FAULT_TYPES},
        )
        self.own = UnmanagedFaults(self.executor, self.proxy, SystemClock(), incarnation=1, check=self.check)
        self.node = ProxyManager(data_dir, control=self.proxy, in_use=self.own.affects_target)
        self.server = ToxiproxyServer(
            PeerToxiproxyBackend(self.node, self.own, used_by_task=lambda name: name in self.busy), self.own
        )
        self.url = ""

    def check(self) -> None:
        if self.halted:
            raise Halted("the cluster is halted")

    async def call(self, method: str, path: str, body: Any = None, **headers: str) -> tuple[int, Any]:
        """Send a request and return the status and the decoded body."""
        async with http_session() as session:
            header_options = {"headers": headers} if headers else {}
            data = {"data": body} if isinstance(body, bytes) else {"json": body} if body is not None else {}
            async with session.request(
                method, URL(self.url + path, encoded=True), **data, **header_options
            ) as response:
                text = await response.text()
                return response.status, await response.json() if "json" in response.content_type else text

    async def create(self, name: str = "web", **fields: Any) -> Any:
        """Create a proxy and return its JSON representation."""
        body = {"name": name, "listen": "127.0.0.1:0", "upstream": UPSTREAM_ADDRESS, **fields}
        status, view = await self.call("POST", "/proxies", body)
        assert status == 201
        return view

    async def add(self, type_: str, **fields: Any) -> Any:
        """Add a toxic to the proxy `web` and return its JSON representation."""
        status, view = await self.call("POST", "/proxies/web/toxics", {"type": type_, **fields})
        assert status == 200, view
        return view

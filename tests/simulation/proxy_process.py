"""The simulated data plane and the main process's link to it.

The data plane outlives the main process, and may die or hang.
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Any

from raftchaos.common import limits
from raftchaos.common.errors import ProxyUnavailable
from raftchaos.proxy.control.interface import HasFileno
from raftchaos.proxy.control.reaper_watchdog import REAPER_POLL_INTERVAL
from raftchaos.proxy.results.proxy_statistics import ProxyStatistics
from raftchaos.proxy.spec.proxy_spec import NODE_LEASE, FaultSpec, ProxySpec
from tests.simulation.process_loop import poll_until
from tests.support.fakes.fake_data_plane import FakeDataPlane
lazy from tests.simulation.machine import Machine

PROXIES = ("api", "db")


class NoSocket:
    """A placeholder for a socket, which the fake data plane never uses."""

    def fileno(self) -> int:
        return -1

    def close(self) -> None:
        return


class ProxyProcess(FakeDataPlane):
    """An in-memory data plane that its machine can freeze and kill."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine, machine.proxy_socket)
        self.frozen = False
        self.dead = False
        self._proxies = {name: NoSocket() for name in PROXIES}
        self._machine = machine
        self._waiting: list[Callable[[], None]] = []
        self._watch_reaper()

    @property
    def runs(self) -> bool:
        """Whether the process responds to requests."""
        return not self.dead and not self.frozen and not self._machine.off

    @property
    def lease_end(self) -> float:
        """The end of the lease, as far as this process knows."""
        return self._lease_ends[NODE_LEASE]

    def handle(self, request: Callable[[], None]) -> None:
        """Handle a request now, or after the process is thawed."""
        if self.runs:
            request()
        elif not self.dead:
            self._waiting.append(request)

    def thaw(self) -> None:
        """Simulate SIGCONT."""
        self.frozen = False
        waiting = self._waiting
        self._waiting = []
        for request in waiting:
            request()

    def drop(self, key: str) -> dict[str, int]:
        """Remove a fault at once and return its counters."""
        self._wanted.pop(key, None)
        return dict(self._effects.get(key, {}))

    def put(self, key: str, fault: str, proxy: str, lease_end: float) -> bool:
        """Activate a fault if the lease is valid, and return whether it was activated."""
        self.set_lease(lease_end)
        if self._clock.boot() > self.lease_end:
            return False
        self._wanted[key] = (fault, proxy)
        self._under[key] = NODE_LEASE
        self._effects.setdefault(key, {"affected": 0})["affected"] += 3
        return True

    def replace_all(self, desired: Mapping[str, tuple[str, str]], lease_end: float) -> None:
        """Replace all faults, as a main process does when it connects."""
        for key in [key for key in self._wanted if key not in desired]:
            self.drop(key)
        for key, (fault, proxy) in desired.items():
            self.put(key, fault, proxy, lease_end)

    def _watch_reaper(self) -> None:
        """Start a reaper whenever faults are active and none is running."""
        if self.dead:
            return
        if self.runs and self.faults and self._machine.reaper is None:
            self._machine.start_reaper(self.lease_end)
        self._machine.world.at(REAPER_POLL_INTERVAL, self._watch_reaper)


class ProxyLink:
    """The `proxy.control.interface.ProxyControl` of one incarnation of the main process."""

    restarts = 0

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._wanted: dict[str, tuple[str, str]] = {}
        self._effects: dict[str, dict[str, int]] = {}
        self._lease_end = 0.0
        self._connected: ProxyProcess | None = None

    @property
    def ready(self) -> bool:
        """Whether the data plane that received the desired faults still exists."""
        return self._connected is not None and self._connected is self._machine.proxy

    async def ensure_started(self) -> None:
        """Do nothing, because a simulated machine always has proxies."""

    @property
    def socket_path(self) -> str:
        """The path by which the reaper finds the data plane."""
        return self._machine.proxy_socket

    async def run(self, on_ready: Callable[[], None]) -> None:
        """Keep a data plane running, and send the desired faults to a new one while the lease is valid."""
        while True:
            if not self.ready:
                await self._machine.wait(0.02, 0.3)
                process = self._machine.proxy or self._machine.start_proxy()
                self._clear_if_expired()
                process.handle(lambda process=process: process.replace_all(self._wanted, self._lease_end))  # type: ignore[misc]
                self._connected = process
                on_ready()
            await poll_until(lambda: not self.ready, 0.05, asyncio.Event())

    def _clear_if_expired(self) -> None:
        if self._machine.boot() > self._lease_end:
            self._wanted.clear()

    def on_renewed(self, end: float, epoch: int) -> None:
        """Pass the renewed lease to the data plane."""
        self.set_lease(end)

    def on_lapsed(self, epoch: int) -> None:
        """Do nothing, since the data plane detects the expiry itself."""

    def set_lease(self, end: float) -> None:
        """Send the end of the lease to the data plane, which receives it a moment later."""
        self._clear_if_expired()
        self._lease_end = max(self._lease_end, end)
        process = self._machine.proxy
        if process is not None:
            self._machine.send(lambda: process.handle(lambda: process.set_lease(end)))

    async def _request(self, request: Callable[[ProxyProcess], Any]) -> Any:
        """Send a request and return the response. A request may take effect even if no response arrives."""
        process = self._machine.proxy
        if process is None or process.dead:
            raise ProxyUnavailable("the proxy process is gone")
        loop = asyncio.get_running_loop()
        response: asyncio.Future[Any] = loop.create_future()

        def on_response(result: Any) -> None:
            if not response.done():
                response.set_result(result)

        def execute() -> None:
            result = request(process)
            self._machine.send(lambda: loop.call_soon(on_response, result))

        self._machine.send(lambda: process.handle(execute))
        deadline = loop.time() + limits.CONTROL_CALL_TIMEOUT
        while not response.done():
            if process.dead or loop.time() > deadline:
                raise ProxyUnavailable("the proxy process does not answer")
            await asyncio.wait([response], timeout=0.1)
        return response.result()

    async def inject(self, fault: FaultSpec) -> None:
        """Inject a fault into a proxy. It stays desired until it is reverted, even if this call fails."""
        run = fault.key
        proxy = fault.proxy
        self._wanted[run] = (fault.fault, proxy)
        self._lease_end = max(self._lease_end, fault.lease_end)
        effect = self._machine.prepared(run, f"proxy:{proxy}", "proxy")

        def put(process: ProxyProcess) -> bool:
            is_active = process.put(run, fault.fault, proxy, fault.lease_end)
            if is_active:
                self._machine.began(effect)
            return is_active

        if not await self._request(put):
            raise ProxyUnavailable("the lease had ended when the proxy process got the request")

    async def revert(self, run: str) -> dict[str, int]:
        """Revert a fault. A dead data plane has no faults left."""
        self._wanted.pop(run, None)
        self._machine.reverting.add(run)
        process = self._machine.proxy
        if process is not None and not process.dead:
            try:
                self._effects[run] = await self._request(lambda process: process.drop(run))
            except ProxyUnavailable:
                if not process.dead:
                    raise
        self._machine.ended(run, "main")
        return dict(self._effects.get(run, {"affected": 1}))

    async def effects(self) -> dict[str, dict[str, int]]:
        """Return the counters of each fault."""
        return {run: dict(effect) for run, effect in self._effects.items()}

    async def types_and_proxies(self) -> dict[str, tuple[str, str]]:
        """Return the active faults as the data plane reports them."""
        return dict(await self._request(lambda process: process.faults))

    async def forget(self, run: str) -> None:
        """Drop the counters."""
        self._effects.pop(run, None)

    async def add_proxy(self, proxy: ProxySpec, *sockets: HasFileno) -> None:
        """Do nothing, since a simulated machine's proxies are fixed."""

    async def remove_proxy(self, name: str) -> None:
        """Do nothing, since a simulated machine's proxies are fixed."""

    async def proxies(self) -> dict[str, ProxySpec]:
        """Return no proxies, since a simulated machine's proxies are fixed."""
        return {}

    async def take_sockets(self) -> dict[str, HasFileno]:
        """Return no sockets."""
        return {}

    async def stats(self) -> dict[str, ProxyStatistics]:
        """Return empty statistics, since the simulation has no traffic."""
        return {name: ProxyStatistics() for name in PROXIES}

"""The root object of the proxy process: its proxies, their shared resources and the fault table.

`DataPlane` carries out the requests of the control server. It also runs three kinds of timer: one reverts faults when
their lease expires, one per proxy switches pulses, and one closes the traffic bucket of each second.
"""

from __future__ import annotations

import asyncio
import socket
from collections import deque
from collections.abc import Mapping, Sequence
from typing import Final

from raftchaos import limits
from raftchaos.address import format_address
from raftchaos.clock import Clock
from raftchaos.core.proxied import NODE_LEASE, FaultSpec, ProxySpec
from raftchaos.core.tickets import Deal, Seen, together
from raftchaos.errors import UnsupportedFormat, UsageError
from raftchaos.model.proxy_statistics import ProxyStatistics
from raftchaos.proxy.cells import Folding
from raftchaos.proxy.cluster import Cluster
from raftchaos.proxy.delayline import Budget
from raftchaos.proxy.effects import Effects
from raftchaos.proxy.faults import FAULTS
from raftchaos.proxy.faults.explore import Explore
from raftchaos.proxy.outgoing import Unread
from raftchaos.proxy.passing import Passed
from raftchaos.proxy.refused import Resets
from raftchaos.proxy.serving import Proxy
from raftchaos.proxy.splice import Splices
from raftchaos.proxy.table import FaultTable
from raftchaos.proxy.timers import Timers
from raftchaos.proxy.toxic import Fault

_CELLS_SENT: Final = limits.CONTROL_FRAME - limits.CELL
"""The size at which a response takes no further traffic bucket, because the next one might not fit into the frame."""


class DataPlane:
    """All proxies of the process, and the faults on them."""

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self.budget = Budget()
        self.timers = Timers(clock.boot)
        self.splices = Splices()
        self.passed = Passed()
        self.resets = Resets()
        self.unread = Unread()
        self.proxies: dict[str, Proxy] = {}
        self.folding = Folding()
        self.table = FaultTable(FAULTS, self._faults_changed, self.folding.traffic.injected, self._place)
        self.cells: deque[bytes] = deque(maxlen=limits.CELLS_WAITING)
        """The encoded traffic buckets that the main process has not fetched yet, oldest first."""
        self.cells_dropped = 0
        self.faulty = asyncio.Event()
        """An event that is set when a fault is injected, and cleared when a lease check finds no active fault."""
        self._second = int(clock.wall())
        self._cell_timer = asyncio.get_running_loop().call_later(1.0, self._close_cell)
        self._lease_timer: asyncio.TimerHandle | None = None
        self._pulse_timers: dict[str, asyncio.TimerHandle] = {}

    async def add_proxy(self, spec: ProxySpec, sock: socket.socket) -> str:
        """Start a proxy on a listening socket, and return its address. This takes ownership of the socket.

        Adding the same proxy again has no effect.

        Raises:
            UsageError: A different proxy has this name, or there are too many proxies.
        """
        existing = self.proxies.get(spec.name)
        if existing is not None:
            sock.close()
            if existing.spec != spec:
                raise UsageError(f"proxy {spec.name} exists with other values")
            return format_address(*existing.sock.getsockname()[:2])
        if len(self.proxies) >= limits.PROXIES:
            sock.close()
            raise UsageError(f"there are {limits.PROXIES} proxies, which is the maximum")
        shared_clusters = (other.cluster for other in self.proxies.values() if other.spec.cluster == spec.cluster)
        try:
            cluster = None if spec.cluster is None else next(shared_clusters, None) or await Cluster.read(spec.cluster)
        except UnsupportedFormat:
            sock.close()
            raise
        proxy = Proxy(spec, sock, self, cluster)
        await proxy.start()
        self.proxies[spec.name] = proxy
        return format_address(*sock.getsockname()[:2])

    async def remove_proxy(self, name: str) -> None:
        """Stop a proxy, its connections and its faults. Idempotent."""
        proxy = self.proxies.get(name)
        if proxy is not None:
            # This comes first, so that connections that stay open lose their faults.
            self.table.proxy_removed(name)
            del self.proxies[name]
            self.folding.remove(name)
            await proxy.stop()

    def take_lease(self, end: float, lease: str = NODE_LEASE) -> None:
        """Extend a lease to `end`. If it has already expired, its faults end first."""
        self.table.take_lease(end, self.clock.boot(), lease)
        self._watch_lease()

    def inject(self, spec: FaultSpec) -> None:
        """Inject a fault or change its parameters. Raises FaultRefused if that is not possible."""
        self.folding.fault(spec.key, spec.fault)
        try:
            self.table.inject(spec, self.proxies, self.clock.boot())
        finally:
            self._watch_lease()

    def set_faults(self, specs: Sequence[FaultSpec]) -> Mapping[str, str]:
        """Make these the only active faults. Return the reason for each refused fault, by key."""
        for spec in specs:
            self.folding.fault(spec.key, spec.fault)
        try:
            return self.table.replace(specs, self.proxies, self.clock.boot())
        finally:
            self._watch_lease()

    def revert(self, keys: Sequence[str]) -> dict[str, Effects]:
        """Revert faults, and return their effects by key."""
        return self.table.revert(*keys)

    def exchange(self, key_prefix: str, assignment: Deal | None, sent_at: float) -> Seen:
        """Give an assignment of trials to the `explore` faults of a run, and return their combined trial report.

        `sent_at` is the time at which the main process sent the assignment.
        """
        now = self.clock.boot()
        self.table.expire(now)
        reports = []
        for active in self.table.of_run(key_prefix):
            if isinstance(active.fault, Explore):
                reports.append(active.fault.exchange(assignment, now, sent_at))
                self._watch_turn(active.spec.proxy, now)
        return together(reports)

    def _watch_turn(self, name: str, now: float) -> None:
        """Update a proxy after an assignment. Its faults are nearly always unchanged, which spares the connections."""
        if self.proxies[name].given != self.table.faults(name, now):
            self._faults_changed(name)
        elif name in self._pulse_timers:
            self._watch_pulses(name, now)

    def stats(self) -> dict[str, ProxyStatistics]:
        """Return the counters of each proxy, by name."""
        return {name: proxy.report() for name, proxy in self.proxies.items()}

    def take_cells(self) -> tuple[list[bytes], int]:
        """Remove as many of the oldest traffic buckets as fit into one response.

        Return them with the number of buckets that were dropped since the last call.
        """
        buckets: list[bytes] = []
        size = 0
        while self.cells and size < _CELLS_SENT:
            buckets.append(self.cells.popleft())
            size += len(buckets[-1])
        dropped = self.cells_dropped
        self.cells_dropped = 0
        return buckets, dropped

    def _close_cell(self) -> None:
        """Close the traffic bucket if a wall-clock second has ended, and schedule the next call."""
        second = self._second
        self._second = int(self.clock.wall())
        if second != self._second:
            if len(self.cells) == self.cells.maxlen:
                self.cells_dropped += 1
            now = self.clock.boot()
            resets = self.resets.more()
            waited = {name: proxy.look(now, resets) for name, proxy in self.proxies.items()}
            bucket = self.folding.close(second, self.table.effects(), waited)
            arrivals = {name: proxy.arrived() for name, proxy in self.proxies.items()}
            bucket.arrivals = {name: counts for name, counts in arrivals.items() if counts is not None}
            bucket.kept = sum(proxy.kept for proxy in self.proxies.values())
            self.cells.append(bucket.encode())
        delay = 1.0 - self.clock.wall() % 1.0
        self._cell_timer = asyncio.get_running_loop().call_later(delay, self._close_cell)

    async def stop(self) -> None:
        """Stop all proxies and timers."""
        self._cell_timer.cancel()
        if self._lease_timer is not None:
            self._lease_timer.cancel()
        for timer in self._pulse_timers.values():
            timer.cancel()
        for name in list(self.proxies):
            await self.remove_proxy(name)
        self.unread.close()
        self.timers.close()
        self.splices.close()

    def _place(self, fault: Fault, name: str) -> None:
        fault.place(self.proxies[name].spec)

    def _faults_changed(self, name: str) -> None:
        proxy = self.proxies.get(name)
        if proxy is not None:
            now = self.clock.boot()  # Read the clock once, or a switch between two readings would be missed.
            proxy.set_faults(self.table.faults(name, now))
            self._watch_pulses(name, now)

    def _watch_pulses(self, name: str, now: float) -> None:
        """Set the timer for the next switch of a proxy whose faults are up to date as of `now`."""
        timer = self._pulse_timers.pop(name, None)
        if timer is not None:
            timer.cancel()
        switch_at = self.table.switches(now).get(name)
        if switch_at is not None:
            loop = asyncio.get_running_loop()
            delay = max(0.0, switch_at - self.clock.boot())
            self._pulse_timers[name] = loop.call_later(delay, self._faults_changed, name)

    def _watch_lease(self) -> None:
        """Revert expired faults, and set the timer for the next expiry.

        The event loop's timers do not count the time of a system suspend, so each call reads the clock again.
        """
        if self._lease_timer is not None:
            self._lease_timer.cancel()
            self._lease_timer = None
        now = self.clock.boot()
        self.table.expire(now)
        if self.table.keys():
            self.faulty.set()
            delay = self.table.next_end - now
            self._lease_timer = asyncio.get_running_loop().call_later(delay, self._watch_lease)
        else:
            self.faulty.clear()

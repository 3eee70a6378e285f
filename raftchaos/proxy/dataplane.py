"""All proxies of a process: what they share, the table of their faults, and the timer of the lease."""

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

_CELLS_SENT: Final = limits.CONTROL_FRAME - limits.CELL  # bytes of cells in one answer, beyond which no other is put in


class DataPlane:
    """The proxies by name, the table of faults, and the timer of the lease."""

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
        """Of the last seconds, oldest first, until somebody takes them."""
        self.cells_dropped = 0
        self.faulty = asyncio.Event()
        """Set from a fault's begin until its lease would have ended."""
        self._second = int(clock.wall())
        self._cell_timer = asyncio.get_running_loop().call_later(1.0, self._close_cell)
        self._lease_timer: asyncio.TimerHandle | None = None
        self._pulse_timers: dict[str, asyncio.TimerHandle] = {}

    async def add_proxy(self, spec: ProxySpec, sock: socket.socket) -> str:
        """Serve a proxy on a listening socket, which is ours from now on; returns the address at which it listens.

        Adding the same proxy again changes nothing. Raises UsageError.
        """
        present = self.proxies.get(spec.name)
        if present is not None:
            sock.close()
            if present.spec != spec:
                raise UsageError(f"proxy {spec.name} exists with other values")
            return format_address(*present.sock.getsockname()[:2])
        if len(self.proxies) >= limits.PROXIES:
            sock.close()
            raise UsageError(f"there are {limits.PROXIES} proxies, which is the most")
        known = (one.cluster for one in self.proxies.values() if one.spec.cluster == spec.cluster)
        try:
            cluster = None if spec.cluster is None else next(known, None) or await Cluster.read(spec.cluster)
        except UnsupportedFormat:
            sock.close()
            raise
        proxy = Proxy(spec, sock, self, cluster)
        await proxy.start()
        self.proxies[spec.name] = proxy
        return format_address(*sock.getsockname()[:2])

    async def remove_proxy(self, name: str) -> None:
        """End a proxy, its connections, and the faults on it. Idempotent."""
        proxy = self.proxies.get(name)
        if proxy is not None:
            self.table.proxy_removed(name)  # first: connections that continue must learn of it
            del self.proxies[name]
            self.folding.remove(name)
            await proxy.stop()

    def take_lease(self, end: float, lease: str = NODE_LEASE) -> None:
        """Extend a lease; see `FaultTable.take_lease`."""
        self.table.take_lease(end, self.clock.boot(), lease)
        self._watch_lease()

    def inject(self, spec: FaultSpec) -> None:
        """Begin a fault; see `FaultTable.inject`. Raises FaultRefused."""
        self.folding.fault(spec.key, spec.fault)
        try:
            self.table.inject(spec, self.proxies, self.clock.boot())
        finally:
            self._watch_lease()

    def set_faults(self, wanted: Sequence[FaultSpec]) -> Mapping[str, str]:
        """Make these the only faults; returns the keys of refused ones, with the reason."""
        for spec in wanted:
            self.folding.fault(spec.key, spec.fault)
        try:
            return self.table.replace(wanted, self.proxies, self.clock.boot())
        finally:
            self._watch_lease()

    def revert(self, keys: Sequence[str]) -> dict[str, Effects]:
        """End faults; returns what each did."""
        return self.table.revert(*keys)

    def exchange(self, key_prefix: str, deal: Deal | None, dealt: float) -> Seen:
        """See `core.interfaces.ProxyControl.exchange`; `dealt` is when main was called."""
        now = self.clock.boot()
        self.table.expire(now)
        seen = []
        for active in self.table.of_run(key_prefix):
            if isinstance(active.fault, Explore):
                seen.append(active.fault.exchange(deal, now, dealt))
                self._watch_turn(active.spec.proxy, now)
        return together(seen)

    def _watch_turn(self, name: str, now: float) -> None:
        """A deal has come. Nearly always the faults are the same, and then no connection needs to hear of it."""
        if self.proxies[name].given != self.table.faults(name, now):
            self._faults_changed(name)
        elif name in self._pulse_timers:
            self._watch_pulses(name, now)

    def stats(self) -> dict[str, ProxyStatistics]:
        """The counters of each proxy."""
        return {name: proxy.report() for name, proxy in self.proxies.items()}

    def take_cells(self) -> tuple[list[bytes], int]:
        """The oldest cells that nobody has taken, as many as an answer holds, and how many were dropped since."""
        taken: list[bytes] = []
        size = 0
        while self.cells and size < _CELLS_SENT:
            taken.append(self.cells.popleft())
            size += len(taken[-1])
        dropped, self.cells_dropped = self.cells_dropped, 0
        return taken, dropped

    def _close_cell(self) -> None:
        """Close the cell, as a second of the wall clock is over."""
        second, self._second = self._second, int(self.clock.wall())
        if second != self._second:
            self.cells_dropped += len(self.cells) == self.cells.maxlen
            now = self.clock.boot()
            resets = self.resets.more()
            waited = {name: proxy.look(now, resets) for name, proxy in self.proxies.items()}
            cell = self.folding.close(second, self.table.effects(), waited)
            arrived = {name: proxy.arrived() for name, proxy in self.proxies.items()}
            cell.arrivals = {name: counts for name, counts in arrived.items() if counts is not None}
            cell.kept = sum(proxy.kept for proxy in self.proxies.values())
            self.cells.append(cell.encode())
        left = 1.0 - self.clock.wall() % 1.0
        self._cell_timer = asyncio.get_running_loop().call_later(left, self._close_cell)

    async def stop(self) -> None:
        """End everything."""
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
            now = self.clock.boot()  # read once: a switch between two readings of the clock would be missed
            proxy.set_faults(self.table.faults(name, now))
            self._watch_pulses(name, now)

    def _watch_pulses(self, name: str, now: float) -> None:
        """Set a timer for the next pulse of a proxy, whose faults are up to date as of `now`."""
        timer = self._pulse_timers.pop(name, None)
        if timer is not None:
            timer.cancel()
        due = self.table.switches(now).get(name)
        if due is not None:
            loop = asyncio.get_running_loop()
            left = max(0.0, due - self.clock.boot())
            self._pulse_timers[name] = loop.call_later(left, self._faults_changed, name)

    def _watch_lease(self) -> None:
        """Set a timer for the end of the lease. Timers do not count time suspended, so it checks the clock again."""
        if self._lease_timer is not None:
            self._lease_timer.cancel()
            self._lease_timer = None
        now = self.clock.boot()
        self.table.expire(now)
        if self.table.keys():
            self.faulty.set()
            left = self.table.next_end - now
            self._lease_timer = asyncio.get_running_loop().call_later(left, self._watch_lease)
        else:
            self.faulty.clear()

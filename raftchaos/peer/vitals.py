"""The liveness and readiness checks of a peer, and the reasons why its node is degraded.

A degraded node gets no new runs. The checks cover the event loop, the disk, the replica and the child processes.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Final

from raftchaos import limits
from raftchaos.agent.agent import Agent
from raftchaos.agent.proxies import ProxyManager
from raftchaos.agent.registration import Registration
from raftchaos.agent.this_peer import PeerContext
from raftchaos.consensus.replica import Replica
from raftchaos.core.ports.api_backend import PeerHealth
from raftchaos.faults.reaper.supervisor import ReaperSupervisor
from raftchaos.peer.disk_health import DiskHealth
from raftchaos.proxy.control.supervisor import ProxySupervisor

_LAG_PROBE_INTERVAL_SECONDS: Final = 0.25
_LAG_SMOOTHING: Final = 0.4  # The weight of the newest measurement in the moving average.
_DISK_CHECK_INTERVAL_SECONDS: Final = 2.0
_DISK_TIMEOUT_SECONDS: Final = 5.0  # A slower disk check marks the node as degraded.


class EventLoopLag:
    """An exponentially weighted moving average of the event loop's lag, in seconds.

    Each measurement is capped, so that a single stall cannot degrade the node and cause experiments to be refused.
    """

    def __init__(self) -> None:
        self.average = 0.0

    def add(self, lag: float) -> None:
        """Add a measurement, in seconds."""
        self.average += _LAG_SMOOTHING * (min(lag, 2 * limits.MAX_LOOP_LAG) - self.average)


class ReadinessMonitor:
    """Monitors the event loop, the disk and the other components of the peer."""

    def __init__(
        self,
        data_dir: Path,
        peer: PeerContext,
        *,
        replica: Replica,
        agent: Agent,
        registration: Registration,
        reaper: ReaperSupervisor,
        proxy: ProxySupervisor,
        proxies: ProxyManager,
    ) -> None:
        self._disk = DiskHealth(data_dir)
        self._peer = peer
        self._replica = replica
        self._agent = agent
        self._registration = registration
        self._reaper = reaper
        self._proxy = proxy
        self._proxies = proxies
        self._loop_lag = EventLoopLag()
        self._disk_problems: list[str] = []
        self._disk_check_started_at = float("inf")

    def degraded_reasons(self) -> list[str]:
        """Return the reasons why this node should get no new runs. They are sent to the leader with every ping."""
        reasons = list(self._agent.problems())
        if not self._proxy.ready:
            reasons.append("its proxy process is restarting")
        if not self._reaper.running:
            reasons.append("its reaper process is restarting")
        if self._loop_lag.average > limits.MAX_LOOP_LAG:
            reasons.append(f"its event loop is late by more than {limits.MAX_LOOP_LAG:g} s")
        if self._peer.clock.boot() - self._disk_check_started_at > _DISK_TIMEOUT_SECONDS:
            reasons.append(
                f"the disk of its data directory has not responded for more than {_DISK_TIMEOUT_SECONDS:g} s"
            )
        if self._replica.recovering:
            reasons.append("it was restored from a backup, and has no vote until it has caught up with a leader")
        return [*reasons, *self._disk_problems]

    def health(self) -> PeerHealth:
        """Return the result for `/healthz` and `/readyz`.

        A peer is not ready until it has registered: the registry still holds its previous incarnation, and may be about
        to mark that node and all its runs as failed.
        """
        live = not self._replica.stopped.is_set() and not self._peer.machine.incompatibility
        status = self._replica.status()
        reasons = [*self.degraded_reasons(), *self._proxies.problems()]
        if self._peer.machine.incompatibility:
            reasons.insert(0, self._peer.machine.incompatibility)
        elif not live:
            reasons.insert(0, f"its replica has stopped: {self._replica.failure}")
        elif status.leader is None:
            reasons.insert(0, "it knows no leader")
        elif not status.ready:
            reasons.insert(0, "it has not caught up with the log yet")
        elif not self._registration.registered:
            reasons.insert(0, "it is not registered yet: faults that its previous start left are reverted first")
        return PeerHealth(live, live and status.ready and self._registration.registered, tuple(reasons))

    async def run(self) -> None:
        """Measure the event loop's lag and check the disk, until cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._watch_loop())
                group.create_task(self._watch_disk())
        finally:
            self._disk.close()

    async def _watch_disk(self) -> None:
        while True:
            self._disk_check_started_at = self._peer.clock.boot()
            try:
                self._disk_problems = await asyncio.to_thread(self._disk.problems)
            except OSError as error:
                self._disk_problems = [f"the disk of its data directory fails: {error.strerror}"]
            self._disk_check_started_at = float("inf")
            await asyncio.sleep(_DISK_CHECK_INTERVAL_SECONDS)

    async def _watch_loop(self) -> None:
        expected_at = self._peer.clock.boot() + _LAG_PROBE_INTERVAL_SECONDS
        while True:
            await asyncio.sleep(_LAG_PROBE_INTERVAL_SECONDS)
            now = self._peer.clock.boot()
            lag = max(0.0, now - expected_at)
            self._peer.meter.loop_late(lag)
            self._loop_lag.add(lag)
            expected_at = self._peer.clock.boot() + _LAG_PROBE_INTERVAL_SECONDS

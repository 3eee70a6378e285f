"""Whether this peer is healthy: for its leader and its API."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Final

from raftchaos import limits
from raftchaos.agent.agent import Agent
from raftchaos.agent.proxies import NodeProxies
from raftchaos.agent.registration import Registration
from raftchaos.agent.this_peer import ThisPeer
from raftchaos.consensus.replica import Replica
from raftchaos.core.service_records import Health
from raftchaos.faults.reaper_process import ReaperProcess
from raftchaos.peer.disk_health import DiskHealth
from raftchaos.proxy.process import ProxyProcess

_LOOP_PROBE: Final = 0.25  # how often the lateness of the event loop is measured
_LOOP_LATE_WEIGHT: Final = 0.4  # of the newest probe; it counts as 2 * LOOP_LATE at most
_DISK_LOOK: Final = 2.0  # how often that is looked at
_DISK_ANSWER: Final = 5.0  # a disk that takes longer to answer makes a node degraded


class LoopLateness:
    """Seconds by which an event loop is late on average. A machine that stood still once is not busy: one stall counts
    for too little to make a node degraded, whose experiments would be refused for it."""

    def __init__(self) -> None:
        self.average = 0.0

    def add(self, late: float) -> None:
        """What the next probe has found."""
        self.average += _LOOP_LATE_WEIGHT * (min(late, 2 * limits.LOOP_LATE) - self.average)


class Vitals:
    """Watches the event loop, the disk and the other parts."""

    def __init__(
        self,
        data_dir: Path,
        peer: ThisPeer,
        *,
        replica: Replica,
        agent: Agent,
        registration: Registration,
        reaper: ReaperProcess,
        proxy: ProxyProcess,
        proxies: NodeProxies,
    ) -> None:
        self._disk, self._peer, self._replica = DiskHealth(data_dir), peer, replica
        self._agent, self._registration, self._reaper, self._proxy = agent, registration, reaper, proxy
        self._proxies = proxies
        self._late = LoopLateness()
        self._disk_problems: list[str] = []
        self._disk_asked_at = float("inf")

    def unwell(self) -> list[str]:
        """Why this node should get no new runs, in plain words; the leader hears it with every ping."""
        reasons = list(self._agent.problems())
        if not self._proxy.ready:
            reasons.append("its proxy process is restarting")
        if not self._reaper.running:
            reasons.append("its reaper process is restarting")
        if self._late.average > limits.LOOP_LATE:
            reasons.append(f"its event loop is late by more than {limits.LOOP_LATE:g} s")
        if self._peer.clock.boot() - self._disk_asked_at > _DISK_ANSWER:
            reasons.append(f"the disk of its data directory has not answered for more than {_DISK_ANSWER:g} s")
        if self._replica.recovering:
            reasons.append("it was restored from a backup, and has no vote until it has caught up with a leader")
        return [*reasons, *self._disk_problems]

    def health(self) -> Health:
        """For /healthz and /readyz.

        A peer that is not registered yet is not ready: the registry still has its previous start, and may be about to
        fail that node with all its runs.
        """
        live = not self._replica.stopped.is_set() and not self._peer.machine.incompatible
        status = self._replica.status()
        reasons = [*self.unwell(), *self._proxies.problems()]
        if self._peer.machine.incompatible:
            reasons.insert(0, self._peer.machine.incompatible)
        elif not live:
            reasons.insert(0, f"its replica has stopped: {self._replica.failure}")
        elif status.leader is None:
            reasons.insert(0, "it knows no leader")
        elif not status.ready:
            reasons.insert(0, "it has not caught up with the log yet")
        elif not self._registration.registered:
            reasons.insert(0, "it is not registered yet: faults that its previous start left are reverted first")
        return Health(live, live and status.ready and self._registration.registered, tuple(reasons))

    async def run(self) -> None:
        """Measure how late the loop is, and check the disk, until cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._watch_loop())
                group.create_task(self._watch_disk())
        finally:
            self._disk.close()

    async def _watch_disk(self) -> None:
        while True:
            self._disk_asked_at = self._peer.clock.boot()
            try:
                self._disk_problems = await asyncio.to_thread(self._disk.problems)
            except OSError as error:
                self._disk_problems = [f"the disk of its data directory fails: {error.strerror}"]
            self._disk_asked_at = float("inf")
            await asyncio.sleep(_DISK_LOOK)

    async def _watch_loop(self) -> None:
        due = self._peer.clock.boot() + _LOOP_PROBE
        while True:
            await asyncio.sleep(_LOOP_PROBE)
            now = self._peer.clock.boot()
            late = max(0.0, now - due)
            self._peer.meter.loop_late(late)
            self._late.add(late)
            due = self._peer.clock.boot() + _LOOP_PROBE

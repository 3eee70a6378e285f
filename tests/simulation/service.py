"""The service that experiments are about: it is well or not, by whatever drives the simulation, and nodes ask it."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import TYPE_CHECKING, Literal

from raftchaos.model.state.resolved import ResolvedProbe
from tests.support.probe_results import FAILURE_BY_OUTCOME

if TYPE_CHECKING:
    from tests.simulation.peer import PeerProcess
    from tests.simulation.world import World

Outcome = Literal["ok", "bad", "unknown"]
ASKED_EVERY = 0.5
PROBE = ResolvedProbe("answers", "http", {}, {}, interval_seconds=ASKED_EVERY, timeout_seconds=0.5)


class Service:
    """Remembers how it was, and since when."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.times: list[tuple[float, Outcome]] = [(0.0, "ok")]

    @property
    def now(self) -> Outcome:
        """How it is."""
        return self.times[-1][1]

    def become(self, outcome: Outcome) -> None:
        """From now on."""
        if outcome != self.now:
            self._world.note("sim", f"the service is {outcome}")
            self.times.append((self._world.now, outcome))

    def longest(self, first: float, last: float, *, well: bool) -> float:
        """The longest time in this span in which it was well, or not, seconds."""
        ends = [at for at, _ in self.times[1:]] + [last]
        spans = [
            min(end, last) - max(at, first)
            for (at, outcome), end in zip(self.times, ends, strict=True)
            if (outcome == "ok") is well
        ]
        return max([0.0, *spans])


class Prober:
    """The process that asks probes, on one machine."""

    def __init__(self, peer: PeerProcess) -> None:
        self._peer = peer
        self._asking: dict[str, asyncio.Task[None]] = {}

    def query(self, probes: Mapping[str, ResolvedProbe]) -> None:
        """Ask these from now on, and no others."""
        for key in self._asking.keys() - probes.keys():
            self._asking.pop(key).cancel()
        for key in sorted(probes.keys() - self._asking.keys()):
            self._asking[key] = self._peer.run(self._ask(key, probes[key]))

    async def _ask(self, key: str, probe: ResolvedProbe) -> None:
        while True:
            found = self._peer.machine.cluster.service.now
            self._peer.observer.on_probe_result(key, FAILURE_BY_OUTCOME[found], 0.0)
            await asyncio.sleep(probe.interval_seconds)

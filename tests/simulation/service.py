"""The simulated service under test, whose health the simulation sets and the nodes probe."""

import asyncio
from collections.abc import Mapping
from typing import Literal

from raftchaos.probes.spec.resolved import ResolvedProbe
from tests.support.probe_results import FAILURE_BY_OUTCOME
lazy from tests.simulation.peer import PeerProcess
lazy from tests.simulation.world import World

Outcome = Literal["ok", "bad", "unknown"]
PROBE_INTERVAL_SECONDS = 0.5
PROBE = ResolvedProbe("answers", "http", {}, {}, interval_seconds=PROBE_INTERVAL_SECONDS, timeout_seconds=0.5)


class Service:
    """A service that records the history of its health."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.times: list[tuple[float, Outcome]] = [(0.0, "ok")]

    @property
    def now(self) -> Outcome:
        """The current health."""
        return self.times[-1][1]

    def set_health(self, outcome: Outcome) -> None:
        """Change the health."""
        if outcome != self.now:
            self._world.note("sim", f"the service is {outcome}")
            self.times.append((self._world.now, outcome))

    def longest_period(self, first: float, last: float, *, healthy: bool) -> float:
        """Return the seconds of the longest healthy or unhealthy period between `first` and `last`."""
        ends = [start for start, _ in self.times[1:]] + [last]
        spans = [
            min(end, last) - max(start, first)
            for (start, outcome), end in zip(self.times, ends, strict=True)
            if (outcome == "ok") is healthy
        ]
        return max([0.0, *spans])


class Prober:
    """The simulated probe process of one machine."""

    def __init__(self, peer: PeerProcess) -> None:
        self._peer = peer
        self._tasks: dict[str, asyncio.Task[None]] = {}

    def query(self, probes: Mapping[str, ResolvedProbe]) -> None:
        """Replace the set of running probes."""
        for key in self._tasks.keys() - probes.keys():
            self._tasks.pop(key).cancel()
        for key in sorted(probes.keys() - self._tasks.keys()):
            self._tasks[key] = self._peer.run(self._run_probe(key, probes[key]))

    async def _run_probe(self, key: str, probe: ResolvedProbe) -> None:
        while True:
            outcome = self._peer.machine.cluster.service.now
            self._peer.sample_reporter.on_probe_result(key, FAILURE_BY_OUTCOME[outcome], 0.0)
            await asyncio.sleep(probe.interval_seconds)

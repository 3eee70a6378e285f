"""Tests of where objectives go when peers lose access, with the real state machine and in virtual time."""

import asyncio
import struct
from collections.abc import AsyncIterator
from typing import Any

import pytest

from raftchaos.cluster.state.objectives import StoredObjective
from raftchaos.cluster.state_machine.commands import RegisterNode, SaveObjectives
from raftchaos.measurements.probe_failures import MeasurementTimeout
from raftchaos.node.objectives.access import AccessReporter
from raftchaos.node.objectives.cluster_check import ClusterQueryChecker
from raftchaos.probes.metrics.queries import PackedSeries, QueryFailure, RangeResult, RawCounter
from tests.support.agent.lease_cluster import LeaseCluster, peer_context
from tests.support.sample_objectives import objective
from tests.support.virtual_time import VirtualClock

NODES = ("a", "b", "c")
REFUSED = 0.0
DROPPED = 25.0
"""The seconds after which a query fails. With dropped packets, that is longer than a peer waits for another."""


class FakeQueries:
    """A peer's connection to a Prometheus that answers every query with one series."""

    def __init__(self) -> None:
        self.fails_after: float | None = None

    async def query_now(self, *_: Any, **__: Any) -> RangeResult | QueryFailure:
        if self.fails_after is not None:
            await asyncio.sleep(self.fails_after)
            return MeasurementTimeout(self.fails_after, "monitoring")
        return RangeResult(start=1_700_000_000, step=1, series=(PackedSeries({}, struct.pack("d", 1)),))

    query_range = query_now

    async def find_raw_counter(self, *_: Any) -> RawCounter:
        return RawCounter(name=None)


class Peers:
    """Three peers that test and report their access, and the nodes that the objective "disk" has had."""

    def __init__(self, clock: VirtualClock) -> None:
        self.network = LeaseCluster(*NODES)
        self.network.elect("c")
        self.contexts = {name: peer_context(self.network.logs[name], clock=clock) for name in NODES}
        self.queries: dict[str, Any] = {name: FakeQueries() for name in NODES}
        self.owners: list[str | None] = []
        self.tasks: list[asyncio.Task[None]] = []

    @property
    def stored(self) -> StoredObjective:
        return self.contexts["c"].state.objectives["disk"]

    async def start(self) -> None:
        for name, peer in self.contexts.items():
            await peer.write(RegisterNode(name, 1, peer.directory, "", ""))
            checker = ClusterQueryChecker(peer, self.queries[name])
            reporter = AccessReporter(peer, self.queries[name], checker, lambda _: None)
            self.tasks += [asyncio.create_task(checker.run()), asyncio.create_task(reporter.run())]
        await self.contexts["c"].write(SaveObjectives([objective("disk")]))
        await asyncio.sleep(10)
        assert (self.stored.node, self.stored.candidates) == ("a", NODES)
        self._note_owner()
        self.network.logs["c"].on_applied(self._note_owner)

    def set_access(self, *names: str, fails_after: float | None) -> None:
        for name in names:
            self.queries[name].fails_after = fails_after

    def _note_owner(self) -> None:
        if self.owners[-1:] != [self.stored.node]:
            self.owners.append(self.stored.node)


@pytest.fixture
async def peers(virtual_clock: VirtualClock) -> AsyncIterator[Peers]:
    """Provide peers of which "a" analyzes the objective, and the others will not test their access for minutes."""
    peers = Peers(virtual_clock)
    await peers.start()
    yield peers
    for task in peers.tasks:
        task.cancel()
    for outcome in await asyncio.gather(*peers.tasks, return_exceptions=True):
        assert isinstance(outcome, asyncio.CancelledError)


@pytest.mark.parametrize("fails_after", [REFUSED, DROPPED])
async def test_an_objective_stays_while_no_peer_has_access(peers: Peers, fails_after: float) -> None:
    peers.set_access(*NODES, fails_after=fails_after)
    await asyncio.sleep(900)
    assert (peers.owners, peers.stored.candidates) == (["a"], ())


@pytest.mark.parametrize(("fails_after", "seconds"), [(REFUSED, 65), (DROPPED, 130)])
async def test_an_objective_leaves_the_only_peer_without_access(peers: Peers, fails_after: float, seconds: int) -> None:
    peers.set_access("a", fails_after=fails_after)
    await asyncio.sleep(seconds)
    assert (peers.owners, peers.stored.candidates) == (["a", "b"], ("b", "c"))


@pytest.mark.parametrize(("fails_after", "seconds"), [(REFUSED, 90), (DROPPED, 200)])
async def test_an_objective_skips_a_peer_that_has_not_noticed_its_loss(
    peers: Peers, fails_after: float, seconds: int
) -> None:
    peers.set_access("a", "b", fails_after=fails_after)
    await asyncio.sleep(seconds)
    assert (peers.owners, peers.stored.candidates) == (["a", "c"], ("c",))


async def test_an_objective_moves_to_a_peer_that_regains_access(peers: Peers) -> None:
    peers.set_access(*NODES, fails_after=REFUSED)
    await asyncio.sleep(120)
    peers.set_access("c", fails_after=None)
    await asyncio.sleep(120)
    assert peers.owners == ["a", "c"]

"""Tests of both sides of the lease under random schedules, and of the schedules' ability to find bugs."""

from collections.abc import Iterable

import pytest

from raftchaos.cluster.leases.leader_leases import LeaderLeases, WaitingPing
from raftchaos.cluster.leases.node_lease import NodeLease
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.common import limits
from tests.support.core.lease_simulation import LeaseInvariantError, run_random_schedule

SEEDS = range(40)


def test_no_schedule_fails_a_node_before_its_lease_and_its_reversion_are_over() -> None:
    simulations = [run_random_schedule(seed) for seed in SEEDS]
    # These counts show that the schedules exercise the protocol.
    assert sum(simulation.failures for simulation in simulations) > len(SEEDS) / 4
    assert sum(simulation.lapses for simulation in simulations) > len(SEEDS) / 4
    assert sum(simulation.renewals for simulation in simulations) > 20 * len(SEEDS)


class LeasesWithoutFencing(LeaderLeases):
    """A faulty leader that answers every ping that a round has confirmed."""

    def filter_answerable(self, pings: Iterable[WaitingPing], state: ClusterState) -> list[WaitingPing]:
        return list(pings)

    def on_ping(self, now, ping, node):  # type: ignore[no-untyped-def]
        verdict = super().on_ping(now, ping, node)
        if node is not None and node.incarnation == ping.incarnation:
            self._monitors[node.name].waiting_seq = ping.seq
        return verdict


class LeaseFromPongArrival(NodeLease):
    """A faulty lease that starts when the pong arrives instead of when the ping was sent."""

    def on_pong(self, seq, commit_index, now):  # type: ignore[no-untyped-def]
        if seq in self._sent_pings:
            self._sent_pings[seq] = self._sent_pings[seq]._replace(sent_at=now)
        return super().on_pong(seq, commit_index, now)


class LeasesWithoutElectionWait(LeaderLeases):
    """A faulty leader that does not wait for the leases of its predecessor to expire."""

    def __init__(self, term: int, elected_at: float) -> None:
        super().__init__(term, elected_at - limits.NODE_FAILURE_TIMEOUT)

    def _monitor_for(self, now, node):  # type: ignore[no-untyped-def]
        is_new = node.name not in self._monitors
        monitor = super()._monitor_for(now, node)
        if is_new:
            monitor.answerable_at = self._elected_at
        return monitor


def finds_violation(**classes: type) -> bool:
    for seed in range(100):
        try:
            run_random_schedule(seed, **classes)
        except LeaseInvariantError:
            return True
    return False


@pytest.mark.simulation
@pytest.mark.parametrize(
    "classes",
    [
        {"leases_class": LeasesWithoutFencing},
        {"leases_class": LeasesWithoutElectionWait},
        {"node_lease_class": LeaseFromPongArrival},
    ],
)
def test_the_schedules_detect_a_missing_lease_rule(classes: dict[str, type]) -> None:
    assert finds_violation(**classes)


@pytest.mark.simulation
def test_the_schedules_detect_a_failure_timeout_that_is_too_short(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "NODE_FAILURE_TIMEOUT", limits.LEASE_SECONDS + limits.REVERT_BUDGET - 1)
    assert finds_violation()

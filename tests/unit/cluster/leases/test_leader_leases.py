"""Tests of the leader's side of leases: answering pings, failing nodes and reactivating them."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.leases.leader_leases import MAX_RUN_OVERRUN, LeaderLeases, Ping, PingVerdict, WaitingPing
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state_machine.commands import NodeActive, NodeDegraded, NodeFailed
from raftchaos.common import limits
from raftchaos.common.runs import RunId, RunStatus

TERM = 4
RUN_ID = RunId("task", 1, 0, "n1", 1)


def cluster(*nodes: Node, runs: tuple[Run, ...] = ()) -> ClusterState:
    return ClusterState(nodes={node.name: node for node in nodes}, runs={run.id: run for run in runs}, term=TERM)


def node(name: str = "n1", **changes: Any) -> Node:
    return replace(Node(name, 3, f"dir-{name}", "", ""), **changes)


def state_with_failed_node(index: int) -> ClusterState:
    return cluster(node(status=NodeStatus.FAILED, failed_index=index))


class Leader:
    """A leader's leases together with the state that it has applied."""

    def __init__(self, *nodes: Node, elected_at: float = 100.0) -> None:
        self.leases = LeaderLeases(TERM, elected_at)
        self.state = cluster(*(nodes or (node(),)))
        self.leases.observe(elected_at, self.state)
        self.seq = 0

    def ping(self, now: float, **changes: Any) -> PingVerdict:
        self.seq += 1
        ping = replace(Ping("n1", 3, "dir-n1", self.seq, applied_index=0, newest_pong=self.seq - 1), **changes)
        return self.leases.on_ping(now, ping, self.state.nodes.get(ping.name))

    def round(self) -> list[int]:
        pings = self.leases.take_waiting()
        return [ping.seq for ping in self.leases.filter_answerable(pings, self.state)]

    def due(self, now: float) -> list[Any]:
        return self.leases.due_commands(now, self.state)


def test_a_ping_of_the_registered_incarnation_is_answered_by_the_next_round() -> None:
    leader = Leader()
    assert leader.ping(100.2) is PingVerdict.WAITING
    assert leader.leases.has_waiting
    assert leader.round() == [1]
    assert leader.round() == []


def test_one_round_answers_the_newest_ping_of_each_node() -> None:
    leader = Leader(node("n1"), node("n2"))
    for now in (100.1, 100.6):
        leader.ping(now)
    leader.ping(100.7, name="n2", directory="dir-n2", seq=9)
    assert leader.leases.take_waiting() == [WaitingPing("n1", 3, 2), WaitingPing("n2", 3, 9)]


@pytest.mark.parametrize(
    ("changes", "verdict"),
    [
        ({"name": "stranger"}, PingVerdict.UNKNOWN),
        ({"incarnation": 2}, PingVerdict.FOREIGN),
        ({"incarnation": 4}, PingVerdict.FOREIGN),
        ({"directory": "another"}, PingVerdict.FOREIGN),
    ],
)
def test_only_pings_of_the_registered_incarnation_count(changes: dict[str, Any], verdict: PingVerdict) -> None:
    """Schedule ping_inc: a node that lost its data directory must not renew its old incarnation's lease."""
    leader = Leader()
    for half_seconds in range(12):
        assert leader.ping(100.0 + half_seconds / 2, **changes) is verdict
    assert leader.round() == []
    assert leader.due(105.5) == [NodeFailed(TERM, "n1", 3)]


def test_a_node_fails_only_after_its_lease_and_its_time_to_revert() -> None:
    """Schedule margin: the timeout starts at the last answerable ping, and allows for the drift of both clocks."""
    leader = Leader()
    leader.ping(103.0)
    assert leader.due(102.999 + limits.NODE_FAILURE_TIMEOUT) == []
    assert leader.due(103.0 + limits.NODE_FAILURE_TIMEOUT + 0.01) == [NodeFailed(TERM, "n1", 3)]
    slow = 0.99
    fast = 1.01
    assert limits.NODE_FAILURE_TIMEOUT / fast >= (limits.LEASE_SECONDS + limits.REVERT_BUDGET) / slow


def test_a_new_leader_waits_from_its_election_on() -> None:
    leader = Leader(elected_at=100.0)
    assert leader.due(105.1) == []
    assert leader.due(105.2) == [NodeFailed(TERM, "n1", 3)]


def test_a_node_that_has_just_registered_is_given_time_to_ping() -> None:
    leader = Leader()
    leader.state = cluster(node(incarnation=4))
    assert leader.due(130.0) == []
    assert leader.due(135.0) == []
    assert leader.due(135.2) == [NodeFailed(TERM, "n1", 4)]


def test_a_name_that_another_directory_has_taken_starts_anew() -> None:
    leader = Leader()
    assert leader.due(105.2) == [NodeFailed(TERM, "n1", 3)]
    leader.state = cluster(node(data_directory_id="another"))
    assert leader.due(105.3) == []
    assert leader.ping(105.4, directory="another") is PingVerdict.WAITING


def test_a_failed_node_gets_no_pong_until_it_has_applied_its_failure() -> None:
    """Schedule fence: the node pings again while its `NodeFailed` is in the log but not yet committed."""
    leader = Leader()
    assert leader.due(105.2) == [NodeFailed(TERM, "n1", 3)]
    assert leader.ping(105.3) is PingVerdict.FENCED
    assert leader.round() == []
    assert leader.due(105.4) == [NodeFailed(TERM, "n1", 3)]  # until it is applied
    leader.state = state_with_failed_node(index=7)
    assert leader.ping(106.0, applied_index=6) is PingVerdict.FAILED
    assert leader.due(106.1) == []
    assert leader.ping(106.5, applied_index=7) is PingVerdict.FAILED
    assert leader.due(106.6) == [NodeActive(TERM, "n1", 3)]
    assert leader.round() == []
    leader.state = cluster(node(failed_index=7))
    assert leader.due(106.7) == []
    assert leader.ping(107.0, applied_index=8) is PingVerdict.WAITING
    assert leader.round() == [leader.seq]


def test_a_round_that_is_under_way_does_not_answer_a_node_that_failed_meanwhile() -> None:
    leader = Leader()
    leader.ping(100.1)
    pings = leader.leases.take_waiting()
    assert leader.due(105.3) == [NodeFailed(TERM, "n1", 3)]
    assert leader.leases.filter_answerable(pings, leader.state) == []
    leader.state = state_with_failed_node(index=7)
    assert leader.leases.filter_answerable(pings, leader.state) == []


def test_a_round_does_not_answer_an_incarnation_that_was_replaced() -> None:
    leader = Leader()
    leader.ping(100.1)
    pings = leader.leases.take_waiting()
    leader.state = cluster(node(incarnation=4))
    leader.leases.observe(100.2, leader.state)
    assert leader.leases.filter_answerable(pings, leader.state) == []
    assert leader.leases.filter_answerable(pings, cluster()) == []


def test_a_new_leader_reactivates_a_node_that_has_applied_its_failure() -> None:
    leader = Leader()
    leader.state = state_with_failed_node(index=7)
    assert leader.due(120.0) == []
    assert leader.ping(120.1, applied_index=9) is PingVerdict.FAILED
    assert leader.due(120.2) == [NodeActive(TERM, "n1", 3)]
    leader.state = cluster(node())
    assert leader.due(120.3) == []


def test_a_node_that_takes_no_newer_pong_is_left_to_fail() -> None:
    """Schedule overdue: pings arrive but pongs are lost, so the lease expires and the cluster must move on."""
    leader = Leader()
    now = 100.0
    while now < 106.0:
        assert leader.ping(now, newest_pong=5) is PingVerdict.WAITING
        now += 0.5
    assert leader.ping(106.2, newest_pong=5) is PingVerdict.STALLED
    assert leader.ping(106.7, newest_pong=50) is PingVerdict.STALLED  # too late: it is left to fail
    assert leader.due(105.5 + limits.NODE_FAILURE_TIMEOUT - 0.01) == []
    assert leader.due(105.5 + limits.NODE_FAILURE_TIMEOUT + 0.01) == [NodeFailed(TERM, "n1", 3)]


def test_a_node_that_takes_pongs_is_never_stalled() -> None:
    leader = Leader()
    for half_seconds in range(100):
        assert leader.ping(100 + half_seconds / 2) is PingVerdict.WAITING
        assert leader.due(100.1 + half_seconds / 2) == []


@pytest.mark.parametrize("status", [RunStatus.GRANTED, RunStatus.ACTIVE])
def test_a_run_that_overruns_its_duration_stalls_its_node(status: RunStatus) -> None:
    """Schedule hung: the agent hangs after the grant while the main process keeps pinging."""
    leader = Leader(node("n1"), node("n2"))
    run = Run(RUN_ID, status, "n1", incarnation=3, duration_seconds=30)
    leader.state = cluster(node("n1"), node("n2"), runs=(run,))
    leader.leases.observe(100.0, leader.state)
    now = 100.0
    while now <= 150.0:
        assert leader.ping(now) is PingVerdict.WAITING
        leader.ping(now, name="n2", directory="dir-n2")
        assert leader.due(now) == []
        now += 0.5
    assert leader.due(150.1) == []
    assert leader.ping(150.2) is PingVerdict.STALLED
    assert leader.ping(150.2, name="n2", directory="dir-n2") is PingVerdict.WAITING
    assert leader.due(155.2) == [NodeFailed(TERM, "n1", 3)]


@pytest.mark.parametrize(("status", "expected_seconds"), [(RunStatus.ACTIVE, 30), (RunStatus.REVERTING, 0)])
def test_a_live_run_is_quiet_only_until_it_is_overdue(status: RunStatus, expected_seconds: float) -> None:
    leader = Leader()
    leader.state = cluster(node(), runs=(Run(RUN_ID, status, "n1", incarnation=3, duration_seconds=30),))
    leader.leases.observe(100.0, leader.state)
    overdue_at = 100.0 + expected_seconds + MAX_RUN_OVERRUN
    leader.ping(overdue_at - 1)
    assert leader.due(overdue_at - 1) == []
    assert leader.leases.is_quiet_until(overdue_at - 0.1, leader.state)
    assert not leader.leases.is_quiet_until(overdue_at + 0.1, leader.state)


def test_a_node_that_does_not_end_a_cancelled_run_is_left_to_fail_long_before_the_run_would_have_ended() -> None:
    leader = Leader()
    run = Run(RUN_ID, RunStatus.ACTIVE, "n1", incarnation=3, duration_seconds=24 * 3600)
    leader.state = cluster(node(), runs=(run,))
    leader.leases.observe(100.0, leader.state)
    leader.state = cluster(node(), runs=(replace(run, status=RunStatus.REVERTING),))
    now = 200.0
    while now <= 200 + MAX_RUN_OVERRUN:
        assert leader.ping(now) is PingVerdict.WAITING
        assert leader.due(now) == []
        now += 0.5
    leader.due(now)
    assert leader.ping(now) is PingVerdict.STALLED


def test_a_node_that_still_reverts_is_given_the_time_to_give_up() -> None:
    leader = Leader()
    run = Run(RUN_ID, RunStatus.ACTIVE, "n1", incarnation=3, duration_seconds=30)
    leader.state = cluster(node(), runs=(run,))
    now = 100.0
    while now <= 100 + 30 + limits.REVERT_FAILURE_TIMEOUT + MAX_RUN_OVERRUN:
        assert leader.ping(now, reverting_runs=[str(RUN_ID)]) is PingVerdict.WAITING
        assert leader.due(now) == []
        now += 0.5
    leader.due(now)
    assert leader.ping(now, reverting_runs=[str(RUN_ID)]) is PingVerdict.STALLED


def test_a_node_that_drains_a_run_is_given_the_time_that_its_clients_may_need() -> None:
    leader = Leader()
    leader.state = cluster(node(), runs=(Run(RUN_ID, RunStatus.ACTIVE, "n1", incarnation=3, duration_seconds=30),))
    now = 100.0
    while now <= 100 + 30 + limits.MAX_DRAIN_SECONDS + MAX_RUN_OVERRUN:
        assert leader.ping(now, drained_runs=[str(RUN_ID)]) is PingVerdict.WAITING
        assert leader.due(now) == []
        now += 0.5
    leader.due(now)
    assert leader.ping(now, drained_runs=[str(RUN_ID)]) is PingVerdict.STALLED


def test_a_node_whose_overdue_run_has_ended_is_answered_again() -> None:
    leader = Leader()
    leader.state = cluster(node(), runs=(Run(RUN_ID, RunStatus.ACTIVE, "n1", incarnation=3, duration_seconds=5),))
    leader.due(100.0)
    leader.ping(124.9)
    assert leader.due(125.1) == []
    assert leader.ping(125.4) is PingVerdict.STALLED
    leader.state = cluster(node())
    assert leader.due(126.0) == []
    for now in (129.9, 130.4, 130.9, 131.4, 131.9):  # The pongs that the leader has withheld do not count as lost.
        assert leader.ping(now, newest_pong=0) is PingVerdict.WAITING
    assert leader.due(134.0) == []


def test_the_time_of_a_run_counts_from_when_this_leader_first_saw_it_live() -> None:
    leader = Leader()
    for status, at in ((RunStatus.GRANTED, 110.0), (RunStatus.ACTIVE, 120.0)):
        leader.state = cluster(node(), runs=(Run(RUN_ID, status, "n1", duration_seconds=5),))
        leader.ping(at)
        leader.due(at)
    for at in (124.0, 128.0, 132.0):
        leader.ping(at)
    leader.due(134.9)
    assert leader.ping(134.9) is PingVerdict.WAITING
    leader.due(135.1)
    assert leader.ping(135.2) is PingVerdict.STALLED


def test_an_ended_run_does_not_stall_its_node() -> None:
    leader = Leader()
    leader.state = cluster(node(), runs=(Run(RUN_ID, RunStatus.ACTIVE, "n1", duration_seconds=5),))
    leader.due(100.0)
    leader.state = cluster(node(), runs=(Run(RUN_ID, RunStatus.SUCCEEDED, "n1", duration_seconds=5),))
    leader.ping(104.0)
    leader.due(105.0)
    assert leader.ping(200.0) is PingVerdict.WAITING
    assert leader.due(200.0) == []


def test_health_becomes_a_command_when_it_changes_and_not_faster_than_it_settles() -> None:
    leader = Leader()
    leader.ping(100.5, health_problems=["loop late", "disk full", "loop late"])
    assert leader.due(100.6) == [NodeDegraded(TERM, "n1", 3, ["disk full", "loop late"])]
    assert leader.due(100.7) == []
    leader.state = cluster(node(status=NodeStatus.DEGRADED, reasons=("disk full", "loop late")))
    assert leader.ping(101.0) is PingVerdict.WAITING  # degraded nodes keep their lease
    assert leader.due(101.1) == []
    assert leader.due(102.7) == [NodeDegraded(TERM, "n1", 3, [])]


def test_a_long_reason_is_compared_as_the_state_keeps_it() -> None:
    leader = Leader()
    leader.ping(101.0, health_problems=["é" * 200])
    (command,) = leader.due(101.1)
    leader.state = cluster(node(status=NodeStatus.DEGRADED, reasons=tuple(command.reasons)))
    leader.ping(104.0, health_problems=["é" * 200])
    assert leader.due(104.1) == []


def test_a_leader_does_not_change_the_health_of_a_node_before_its_first_ping() -> None:
    leader = Leader(node(status=NodeStatus.DEGRADED, reasons=("disk full",)))
    assert leader.due(101.0) == []


def test_a_degraded_node_fails_like_any_other() -> None:
    leader = Leader(node(status=NodeStatus.DEGRADED, reasons=("disk full",)))
    assert leader.due(105.2) == [NodeFailed(TERM, "n1", 3)]


def test_silences_count_from_the_last_ping_that_could_be_answered() -> None:
    leader = Leader(node("n1"), node("n2"))
    leader.ping(102.0)
    assert leader.leases.silence_seconds(103.0) == {"n1": 1.0, "n2": 3.0}


def test_a_removed_node_is_forgotten() -> None:
    leader = Leader()
    leader.state = cluster()
    assert leader.due(200.0) == []
    assert leader.leases.silence_seconds(200.0) == {}


# ---- Resting nodes


def let_rest(leader: Leader, now: float, *, may_rest: bool = True, is_connected: bool = True) -> None:
    leader.leases.update_resting(now, lambda name: may_rest, lambda name: is_connected, {})


def test_a_resting_node_fails_after_the_longer_timeout() -> None:
    leader = Leader()
    let_rest(leader, 100.0)
    leader.ping(103.0, is_resting=True)
    assert leader.due(102.9 + limits.RESTING_FAILURE_TIMEOUT) == []
    assert leader.due(103.1 + limits.RESTING_FAILURE_TIMEOUT) == [NodeFailed(TERM, "n1", 3)]


@pytest.mark.parametrize("change", [{"may_rest": False}, {"is_connected": False}])
def test_the_shorter_timeout_counts_from_the_end_of_a_rest(change: dict[str, bool]) -> None:
    leader = Leader()
    let_rest(leader, 100.0)
    leader.ping(100.0, is_resting=True)
    for now in (107.0, 109.0):
        let_rest(leader, now, **change)
    assert leader.due(106.9 + limits.NODE_FAILURE_TIMEOUT) == []
    assert leader.due(107.1 + limits.NODE_FAILURE_TIMEOUT) == [NodeFailed(TERM, "n1", 3)]


def test_a_task_does_not_postpone_the_failure_of_a_node_that_has_long_been_silent() -> None:
    leader = Leader()
    let_rest(leader, 100.0)
    let_rest(leader, 119.0, may_rest=False)
    assert leader.due(100.1 + limits.RESTING_FAILURE_TIMEOUT) == [NodeFailed(TERM, "n1", 3)]


def test_a_new_leader_gives_a_resting_node_time_to_connect() -> None:
    leader = Leader()
    let_rest(leader, 100.0, is_connected=False)
    assert leader.due(115.0) == []


def test_pongs_that_were_lost_during_a_rest_do_not_cost_the_next_lease() -> None:
    leader = Leader()
    let_rest(leader, 100.0)
    for now in (100.0, 105.0, 110.0):
        leader.ping(now, is_resting=True, newest_pong=0)
    assert leader.ping(114.0, newest_pong=0) is PingVerdict.WAITING


def test_a_rest_that_is_too_short_for_a_ping_does_not_count_as_a_time_without_pongs() -> None:
    leader = Leader()
    for now in (100.0, 100.5, 101.0, 101.5):
        leader.ping(now, newest_pong=0)
    let_rest(leader, 101.6)
    let_rest(leader, 106.4, may_rest=False)
    assert leader.ping(106.4, newest_pong=0) is PingVerdict.WAITING


def test_the_timeout_of_a_resting_voter_counts_from_its_first_missing_reply() -> None:
    leader = Leader()
    leader.ping(100.0, is_resting=True)
    leader.leases.update_resting(110.0, lambda name: True, lambda name: True, {"n1": 0.0})
    assert leader.due(110.0) == []
    leader.leases.update_resting(114.0, lambda name: True, lambda name: False, {"n1": 3.0})
    assert leader.due(110.9 + limits.NODE_FAILURE_TIMEOUT) == []
    assert leader.due(111.1 + limits.NODE_FAILURE_TIMEOUT) == [NodeFailed(TERM, "n1", 3)]


def test_a_missing_reply_never_fails_a_voter_before_its_lease_has_ended() -> None:
    leader = Leader()
    leader.ping(104.0)
    leader.leases.update_resting(105.0, lambda name: True, lambda name: True, {"n1": 5.0})
    assert leader.due(103.9 + limits.NODE_FAILURE_TIMEOUT) == []


def test_pongs_that_were_lost_in_one_task_do_not_cost_the_next_one() -> None:
    leader = Leader()
    verdicts = [leader.ping(100 + half_seconds / 2, newest_pong=0) for half_seconds in range(14)]
    assert verdicts[-1] is PingVerdict.STALLED
    let_rest(leader, 107.0)
    let_rest(leader, 110.0, may_rest=False)
    assert leader.ping(110.0, newest_pong=0) is PingVerdict.WAITING

"""The rare heartbeats of an idle cluster, and the return to the full pace, on virtual clusters."""

from collections.abc import Callable

import pytest

from raftchaos.common import limits
from raftchaos.raft.config import Timeouts
from raftchaos.raft.protocol.pace import QUIET_SECONDS
from raftchaos.raft.protocol.state import RESTING_HEARTBEAT_DELAY
from tests.support.consensus.virtual_cluster import VirtualCluster, append_entries

MakeCluster = Callable[..., VirtualCluster]
TIMEOUTS = Timeouts()


@pytest.fixture
def resting(make_cluster: MakeCluster) -> VirtualCluster:
    """A cluster that `a` leads, and whose voters have just begun to rest."""
    cluster = make_cluster("abc", "x")
    cluster.start("abcx")
    for peer in cluster.peers.values():
        peer.node.pace.may_rest = True
    cluster.elect("a")
    cluster.run_until(lambda: resting_peers(cluster) == "abc")
    cluster.run(0.01)
    return cluster


def resting_peers(cluster: VirtualCluster) -> str:
    return "".join(name for name, peer in cluster.peers.items() if peer.state.is_resting)


def test_resting_voters_get_rare_heartbeats_and_take_none_of_them_for_late(resting: VirtualCluster) -> None:
    resting.traffic = []
    assert not resting.run(60, lambda: resting_peers(resting) != "abc")
    to_follower = [message["type"] for _, recipient, message in resting.traffic if recipient == "b"]
    assert set(to_follower) == {"append_entries"}
    assert len(to_follower) <= 60 / RESTING_HEARTBEAT_DELAY


def test_frequent_changes_of_pace_cause_no_election_and_no_backoff(resting: VirtualCluster) -> None:
    for number in range(20):
        resting.write(f"w{number}")
        resting.run(0.01)
        assert not resting_peers(resting)
        resting.run(QUIET_SECONDS + 0.1 + number * 0.23)
        assert resting_peers(resting) == "abc"
    assert resting.leaders == {1: "a"}
    assert {peer.node.election_backoff.factor for peer in resting.peers.values()} == {1}


def test_the_voters_do_not_rest_without_the_consent_of_the_leaders_owner(resting: VirtualCluster) -> None:
    resting["a"].node.pace.may_rest = False
    resting["a"].wake()
    resting.run(0.01)
    assert not resting.run(10, lambda: resting_peers(resting))


def test_a_voter_is_awake_before_it_confirms_a_lease_and_until_that_ends(resting: VirtualCluster) -> None:
    resting.run(0.9)
    resting_at_confirmation: list[str] = []
    resting["a"].node.pace.keep_up()
    resting["a"].node.read_index.confirm(lambda index: resting_at_confirmation.append(resting_peers(resting)))
    resting.run(0.01)
    assert resting_at_confirmation == [""]
    assert not resting.run(limits.LEASE_SECONDS, lambda: resting_peers(resting))
    assert resting["a"].state.leads_in(1)


def test_a_follower_learns_of_the_end_of_a_rest_right_after_a_heartbeat(resting: VirtualCluster) -> None:
    resting["a"].node.pace.keep_up()
    resting.run(0.005)
    assert not resting_peers(resting)


def test_a_follower_answers_every_heartbeat_of_a_rest(make_cluster: MakeCluster) -> None:
    follower = make_cluster("abc").start_alone("b")
    assert follower.receive("a", append_entries(1, (4, 0)))
    assert follower.receive("a", append_entries(1, (4, 0)) | {"resting": True})


def test_a_follower_that_is_cut_off_from_a_resting_leader_does_not_depose_it(resting: VirtualCluster) -> None:
    resting.disconnect("a", "b")
    resting.run(20)
    assert resting.leaders == {1: "a"}
    assert resting_peers(resting) == "ac"


def test_a_follower_returns_to_the_short_timeout_once_its_leader_is_silent(resting: VirtualCluster) -> None:
    resting["a"].paused_until = resting["c"].paused_until = resting.time + 10
    resting.run_until(lambda: not resting["b"].state.is_resting, timeout=2.2)
    assert resting["b"].node.election_timer.deadline <= resting.time + TIMEOUTS.election_max


def test_a_missing_reply_ends_the_rest_before_the_next_heartbeat(resting: VirtualCluster) -> None:
    resting["b"].paused_until = resting.time + 10
    resting.run(RESTING_HEARTBEAT_DELAY + TIMEOUTS.election_max)
    assert resting_peers(resting) == "b"
    assert resting["a"].node.pace.overdue_seconds() == {"b": pytest.approx(0.55, abs=0.05), "c": 0}


def test_a_leader_that_has_left_its_rest_checks_its_quorum_as_strictly_as_ever(resting: VirtualCluster) -> None:
    resting["a"].node.pace.keep_up()
    resting.run(TIMEOUTS.check_quorum)
    resting.isolate("a")
    resting.run_until(lambda: not resting["a"].state.is_leader, timeout=0.7)


def test_a_resting_leader_whose_connections_close_steps_down_as_soon_as_ever(resting: VirtualCluster) -> None:
    resting.isolate("a")
    resting.run_until(lambda: not resting["a"].state.is_leader, timeout=0.7)

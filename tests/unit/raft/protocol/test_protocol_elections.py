"""Pre-vote, failover, backoff, leadership transfer and confirmed reads, on virtual clusters."""

from collections.abc import Callable

import pytest

from raftchaos.common import limits
from raftchaos.raft.config import Timeouts
from raftchaos.raft.entries import VOTER_CHANGE, MemberChange
from raftchaos.raft.protocol import leader as leader_module
from raftchaos.raft.protocol.election_backoff import CALM_SECONDS, MAX_FACTOR, PRECAUTION_FACTOR
from raftchaos.raft.pysyncobj_adapter import Message
from tests.support.consensus.virtual_cluster import VirtualCluster, acknowledgment, append_entries

MakeCluster = Callable[..., VirtualCluster]


def pre_vote(term: int, last_index: int = 4, last_term: int = 0) -> Message:
    return {"type": "pre_vote", "term": term, "round": 1, "last_log_term": last_term, "last_log_index": last_index}


def request_vote(term: int, last_index: int = 4) -> Message:
    return {"type": "request_vote", "term": term, "last_log_term": 0, "last_log_index": last_index}


@pytest.fixture
def led_by_a(make_cluster: MakeCluster) -> VirtualCluster:
    cluster = make_cluster("abc", "x")
    cluster.start("abcx")
    cluster.elect("a")
    return cluster


def test_a_peer_that_was_cut_off_does_not_depose_the_leader(led_by_a: VirtualCluster) -> None:
    led_by_a.disconnect("a", "b")  # It still reaches c, and its log is up to date.
    led_by_a.run(3)
    led_by_a.heal()
    led_by_a.run(1)
    assert led_by_a.leaders == {1: "a"}
    assert (led_by_a["b"].state.term, led_by_a["b"].state.leader) == (1, "a")


def test_a_pre_vote_changes_nothing_and_needs_an_up_to_date_log(make_cluster: MakeCluster) -> None:
    peer = make_cluster("abc").start_alone("b")
    assert peer.receive("a", pre_vote(0, last_index=3)) == []
    assert peer.receive("a", pre_vote(0)) == [("a", {"type": "pre_vote_granted", "term": 0, "round": 1})]
    assert (peer.state.term, peer.journal.voted_for) == (0, None)


def test_one_vote_per_term_is_given_and_only_to_an_up_to_date_log(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("abc")
    peer = cluster.start_alone("b")
    assert peer.receive("a", request_vote(1, last_index=3)) == []
    assert peer.receive("c", request_vote(1)) == [("c", {"type": "response_vote", "term": 1})]
    del cluster.peers["b"]
    assert cluster.start_alone("b").receive("a", request_vote(1)) == []


def test_a_leader_whose_connections_break_is_replaced_without_waiting_for_a_timeout(led_by_a: VirtualCluster) -> None:
    led_by_a.crash("a")
    led_by_a.run_until(lambda: led_by_a["x"].state.leader == "b", timeout=0.02)
    assert led_by_a.leaders == {1: "a", 2: "b"}


def test_a_split_vote_after_the_leaders_death_is_repeated_without_waiting_for_a_timeout(
    led_by_a: VirtualCluster,
) -> None:
    led_by_a.crash("a")
    led_by_a["b"].paused_until = led_by_a["c"].paused_until = led_by_a.time + 0.02  # Both campaign at once.
    led_by_a.run_until(lambda: led_by_a["x"].state.leader == "b", timeout=0.06)
    assert led_by_a.leaders == {1: "a", 3: "b"}


def test_a_leader_that_hears_no_majority_steps_down_whatever_observers_say(led_by_a: VirtualCluster) -> None:
    led_by_a.isolate("ax")
    assert not led_by_a["a"].node.append_command("w", b"")
    led_by_a.run_until(lambda: not led_by_a["a"].state.is_leader, timeout=0.7)
    led_by_a.run_until(lambda: led_by_a["x"].state.leader is None)


def test_an_observer_never_campaigns_but_votes_when_asked(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("ab", "xy")
    observer = cluster.start_alone("x")
    cluster.run(3)
    assert observer.sent == []
    assert set(observer.addresses) == {"a", "b"}
    assert observer.receive("a", request_vote(1, last_index=9)) == [("a", {"type": "response_vote", "term": 1})]


def test_only_the_leader_can_make_a_peer_campaign(make_cluster: MakeCluster) -> None:
    peer = make_cluster("abc").start_alone("b")
    peer.receive("a", append_entries(1, (4, 0)))
    assert peer.receive("c", {"type": "timeout_now", "term": 1}) == []
    sent = peer.receive("a", {"type": "timeout_now", "term": 1})
    assert sent == [("a", request_vote(2)), ("c", request_vote(2))]


def test_a_transfer_lets_the_successor_catch_up_first(led_by_a: VirtualCluster) -> None:
    leader = led_by_a["a"]
    assert leader.node.append_command("before", b"")
    leader.node.leader.begin_transfer("c")
    assert not leader.node.append_command("during", b"")
    led_by_a.run_until(lambda: led_by_a["c"].state.leader_ready, timeout=0.05)
    assert led_by_a["c"].applied == ["before"]


def test_a_leader_with_a_stalled_disk_pauses_writes_and_then_hands_over(led_by_a: VirtualCluster) -> None:
    leader = led_by_a["a"]
    leader.journal.stalled = True
    assert leader.node.append_command("w", b"")
    led_by_a.run(leader_module.DISK_STALL_SECONDS - 0.5)
    read_indexes: list[int | None] = []
    leader.node.read_index.confirm(read_indexes.append)
    led_by_a.run(0.1)
    assert (read_indexes, leader.applied, led_by_a.leaders) == ([leader.commit_index], [], {1: "a"})
    led_by_a.run_until(lambda: led_by_a["b"].applied == ["w"], timeout=1)
    assert not leader.state.is_leader


def test_a_follower_with_a_stalled_disk_still_counts_as_alive(led_by_a: VirtualCluster) -> None:
    led_by_a.crash("c")
    led_by_a["b"].journal.stalled = True
    assert led_by_a["a"].node.append_command("w", b"")
    led_by_a.run(3)
    assert (led_by_a["a"].state.is_leader, led_by_a.leaders, led_by_a["a"].applied) == (True, {1: "a"}, [])


def test_a_read_needs_answers_to_a_later_ping_and_an_entry_of_the_term(make_cluster: MakeCluster) -> None:
    leader = make_cluster("abc", "x").elect_by_hand("a")
    read_indexes: list[int | None] = []
    leader.node.read_index.confirm(read_indexes.append)
    leader.node.read_index.confirm(read_indexes.append)
    leader.sent.clear()
    leader.tick()
    assert leader.sent == [(voter, {"type": "ping", "round": 1, "term": 1}) for voter in "bc"]
    leader.receive("b", {"type": "pong", "term": 1, "round": 1})
    assert read_indexes == []
    leader.receive("b", acknowledgment(1, 6))
    assert read_indexes == [6, 6]

    leader.node.read_index.confirm(read_indexes.append)
    leader.tick()
    leader.receive("c", {"type": "pong", "term": 1, "round": 1})
    leader.receive("x", {"type": "pong", "term": 1, "round": 2})
    assert read_indexes == [6, 6]
    leader.receive("c", {"type": "later_term", "term": 2})
    assert read_indexes == [6, 6, None]


def test_a_read_is_confirmed_by_a_voter_that_missed_the_first_ping(led_by_a: VirtualCluster) -> None:
    led_by_a.crash("c")
    leader = led_by_a["a"]
    read_indexes: list[int | None] = []
    leader.node.read_index.confirm(read_indexes.append)
    leader.tick()
    leader.node.leader.change_members(MemberChange(VOTER_CHANGE, "add", "x", "x:1"))
    led_by_a.run_until(lambda: read_indexes, timeout=0.2)
    assert read_indexes != [None]


def test_a_voter_forgets_a_leader_that_has_stepped_down(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("abcde")
    cluster.start("abcde")
    cluster.elect("a")
    cluster.isolate("ab")
    cluster.run_until(lambda: cluster["b"].state.leader is None, timeout=3)


# Backoff


def pause_the_leader(cluster: VirtualCluster, seconds: float, *, after: float = 2.0, times: int = 1) -> None:
    """Let whoever leads work for `after` seconds and then pause, as a busy process does. Its connections stay open."""
    for _ in range(times):
        cluster.run_until(cluster.leader, timeout=10)
        cluster.run(after)
        leader = cluster.leader()
        assert leader is not None
        leader.paused_until = cluster.time + seconds
        cluster.run(seconds + 0.01)


def factors(cluster: VirtualCluster) -> set[int]:
    return {peer.node.election_backoff.factor for peer in cluster.peers.values()}


@pytest.mark.parametrize("pause_seconds", [0.7, 1.3, 2.2])
def test_repeated_elections_end_while_their_cause_lasts(
    led_by_a: VirtualCluster, pause_seconds: float, caplog: pytest.LogCaptureFixture
) -> None:
    pause_the_leader(led_by_a, pause_seconds, times=12)
    leaders = dict(led_by_a.leaders)
    assert 3 <= len(leaders) <= 7
    assert "elections keep recurring" in caplog.text
    pause_the_leader(led_by_a, pause_seconds, times=30)
    assert led_by_a.leaders == leaders


def test_the_timeout_has_a_limit_and_returns_to_normal(led_by_a: VirtualCluster) -> None:
    pause_the_leader(led_by_a, 3.0, after=1.0, times=8)
    assert factors(led_by_a) == {MAX_FACTOR}
    led_by_a.run(3 * CALM_SECONDS + 5)
    assert factors(led_by_a) == {1}
    assert {peer.state.timeouts for peer in led_by_a.peers.values()} == {Timeouts()}


def test_late_heartbeats_prevent_the_first_election_without_a_warning(
    led_by_a: VirtualCluster, caplog: pytest.LogCaptureFixture
) -> None:
    pause_the_leader(led_by_a, 0.2, after=0.5, times=3)
    pause_the_leader(led_by_a, 0.8, after=6.0, times=8)
    assert led_by_a.leaders == {1: "a"}
    assert not caplog.records
    led_by_a.run(CALM_SECONDS + 1)
    assert factors(led_by_a) == {1}


def test_a_failover_during_the_precaution_fits_into_a_lease_and_does_not_prolong_it(led_by_a: VirtualCluster) -> None:
    assert PRECAUTION_FACTOR * Timeouts().election_max + 2 * limits.PING_INTERVAL < limits.LEASE_SECONDS
    pause_the_leader(led_by_a, 0.2, after=0.5, times=3)
    pause_the_leader(led_by_a, 2.0, after=5.0)
    assert len(led_by_a.leaders) == 2
    pause_the_leader(led_by_a, 2.0, after=5.0, times=9)
    assert factors(led_by_a) == {1}


def test_separate_failovers_do_not_slow_down_the_next(led_by_a: VirtualCluster) -> None:
    for _ in range(10):
        pause_the_leader(led_by_a, 2.0, after=5.0)
        assert factors(led_by_a) == {1}
    assert len(led_by_a.leaders) == 11


def test_a_dead_leader_is_replaced_at_once_despite_the_backoff(led_by_a: VirtualCluster) -> None:
    pause_the_leader(led_by_a, 3.0, after=1.0, times=8)
    led_by_a.run(1)
    (leader,) = (name for name, peer in led_by_a.peers.items() if peer.state.is_leader)
    led_by_a.crash(leader)
    led_by_a.run_until(led_by_a.leader, timeout=0.02)


def test_a_leader_that_is_cut_off_confirms_nothing_although_it_steps_down_late(led_by_a: VirtualCluster) -> None:
    """Leases are renewed only with such a confirmation."""
    pause_the_leader(led_by_a, 3.0, after=1.0, times=8)
    led_by_a.run(1)
    (leader,) = (peer for peer in led_by_a.peers.values() if peer.state.is_leader)
    led_by_a.isolate(leader.name)
    read_indexes: list[int | None] = []
    leader.node.read_index.confirm(read_indexes.append)
    led_by_a.run(4)
    assert leader.state.is_leader
    assert led_by_a.leader() is not leader
    led_by_a.run(1)
    assert read_indexes == [None]

"""A fixed sequence of messages for each correction of PySyncObj. Each test fails without its correction.

In a cluster of the voters "abc", every log begins with four entries of term 0.
"""

from collections.abc import Callable

import pytest

from raftchaos.common.errors import DataCorrupt, HostEnvironmentError, Refused
from raftchaos.raft import codec
from raftchaos.raft.entries import NO_OP, VOTER_CHANGE, MemberChange
from raftchaos.raft.pysyncobj_adapter import Message, Role
from raftchaos.raft.storage.snapshot import Snapshot
from tests.support.consensus.virtual_cluster import (
    VirtualCluster,
    VirtualPeer,
    acknowledgment,
    append_entries,
    command_entry,
)

MakeCluster = Callable[..., VirtualCluster]

START = (4, 0)


def follower_with_entries(make_cluster: MakeCluster, commit: int = 0) -> VirtualPeer:
    """Return b, which has the entries 5 to 7 of the leader a of term 1."""
    peer = make_cluster("abc").start_alone("b")
    peer.receive("a", append_entries(1, START, [command_entry(f"w{index}", index, 1) for index in (5, 6, 7)], commit))
    return peer


def snapshot_chunks(peer: VirtualPeer, index: int, term: int, state: bytes) -> list[Message]:
    """Return the messages in which a leader of `term` sends a snapshot in two pieces."""
    entries = command_entry("previous", index - 1, term), command_entry("last", index, term)
    data = Snapshot(*entries, peer.state.configuration, state).encode()
    chunks = [(data[:20], True, False), (data[20:], False, False), (b"", False, True)]
    return [
        {**append_entries(term, (index, term), commit=index), "serialized": chunk, "chunk_number": number}
        for number, chunk in enumerate(chunks)
    ]


# Terms and votes


def test_an_acknowledgment_from_an_earlier_term_commits_nothing(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("abc")
    cluster.disks["a"].term = 3
    leader = cluster.elect_by_hand("a")
    leader.receive("b", acknowledgment(term=2, index=5))
    assert not leader.state.leader_ready
    leader.receive("b", acknowledgment(term=4, index=5))
    assert leader.state.leader_ready


def test_a_leader_of_an_earlier_term_is_informed_and_not_followed(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("abc")
    cluster.disks["b"].term = 3
    peer = cluster.start_alone("b")
    assert peer.receive("a", append_entries(2, START)) == [("a", {"type": "later_term", "term": 3})]
    assert peer.state.leader is None


def test_a_leader_steps_down_when_a_reply_has_a_later_term(make_cluster: MakeCluster) -> None:
    leader = make_cluster("abc").elect_by_hand("a")
    leader.receive("b", {"type": "later_term", "term": 7})
    assert (leader.state.role, leader.state.term, leader.journal.voted_for) == (Role.FOLLOWER, 7, None)


@pytest.mark.parametrize("second_sender", ["b", "x"])
def test_a_repeated_vote_and_that_of_an_observer_do_not_count(make_cluster: MakeCluster, second_sender: str) -> None:
    cluster = make_cluster("abcde", "x")
    peer = cluster.start_alone("a")
    cluster.run_until(lambda: peer.sent)
    for voter in "bc":
        peer.receive(voter, {"type": "pre_vote_granted", "term": 0, "round": 1})
    for sender in ("b", second_sender):
        peer.receive(sender, {"type": "response_vote", "term": 1})
    assert peer.state.role is Role.CANDIDATE
    peer.receive("c", {"type": "response_vote", "term": 1})
    assert peer.state.is_leader


# The follower's log


def test_a_late_message_deletes_no_matching_entries(make_cluster: MakeCluster) -> None:
    peer = follower_with_entries(make_cluster)
    peer.receive("a", append_entries(1, START, [command_entry("w5", 5, 1)]))
    assert peer.journal.last_index == 7


def test_only_the_conflict_and_later_entries_are_deleted(make_cluster: MakeCluster) -> None:
    peer = follower_with_entries(make_cluster)
    peer.receive("c", append_entries(2, START, [command_entry("w5", 5, 1), command_entry("new", 6, 2)], commit=6))
    assert peer.applied == ["w5", "new"]
    assert peer.journal.last_position == (2, 6)


def test_a_follower_commits_only_what_the_message_has_verified(make_cluster: MakeCluster) -> None:
    peer = follower_with_entries(make_cluster)
    sent = peer.receive("c", append_entries(2, (5, 1), commit=7))
    assert peer.applied == ["w5"]
    assert sent == [("c", acknowledgment(2, 5))]


def test_a_follower_acknowledges_only_what_is_on_its_disk(make_cluster: MakeCluster) -> None:
    peer = make_cluster("abc").start_alone("b")
    peer.journal.stalled = True
    assert peer.receive("a", append_entries(1, START, [command_entry("w", 5, 1)])) == [("a", acknowledgment(1, 4))]
    peer.journal.stalled = False
    assert peer.receive("a", append_entries(1, (5, 1))) == [("a", acknowledgment(1, 5))]


def test_a_pending_acknowledgment_does_not_carry_over_to_the_next_leader(make_cluster: MakeCluster) -> None:
    peer = make_cluster("abc").start_alone("b")
    peer.journal.stalled = True
    peer.receive("a", append_entries(1, START, [command_entry("w", 5, 1)]))
    peer.journal.stalled = False
    assert peer.receive("c", append_entries(2, START)) == [("c", acknowledgment(2, 4))]


def test_a_rejection_points_just_behind_the_commit_index(make_cluster: MakeCluster) -> None:
    peer = follower_with_entries(make_cluster, commit=5)
    ((_, rejection),) = peer.receive("c", append_entries(2, (7, 2)))[:1]
    assert (rejection["success"], rejection["next_node_idx"]) == (False, 6)


@pytest.mark.parametrize(
    "message", [append_entries(2, START, [command_entry("other", 5, 2)]), append_entries(2, (6, 2))]
)
def test_a_leader_that_contradicts_a_committed_entry_stops_the_peer(
    make_cluster: MakeCluster, message: Message
) -> None:
    peer = follower_with_entries(make_cluster, commit=7)
    with pytest.raises(HostEnvironmentError):
        peer.receive("c", message)
    assert peer.journal.last_position == (1, 7)


# Snapshots


def test_a_snapshot_of_entries_in_the_log_keeps_the_later_ones(make_cluster: MakeCluster) -> None:
    peer = follower_with_entries(make_cluster)
    for chunk in snapshot_chunks(peer, 6, 1, codec.dumps(["w5", "w6"])):
        peer.receive("a", chunk)
    assert (peer.journal.last_index, peer.snapshots_installed, peer.applied) == (7, 0, ["w5", "w6"])


def test_an_incomplete_snapshot_commits_nothing(make_cluster: MakeCluster) -> None:
    peer = follower_with_entries(make_cluster)
    *pieces, end = snapshot_chunks(peer, 20, 2, codec.dumps(["restored"]))
    for chunk in pieces:
        peer.receive("c", chunk)
    assert peer.applied == []
    assert peer.receive("c", end) == [("c", acknowledgment(2, 20))]
    assert (peer.applied, peer.commit_index) == (["restored"], 20)


def test_a_snapshot_with_a_missing_chunk_is_not_installed(make_cluster: MakeCluster) -> None:
    peer = follower_with_entries(make_cluster)
    first, second, end = snapshot_chunks(peer, 20, 2, codec.dumps(["restored"]))
    for chunk in (first, end):
        peer.receive("c", chunk)
    assert peer.snapshots_installed == 0
    for chunk in (first, second, end):
        peer.receive("c", chunk)
    assert peer.snapshots_installed == 1


@pytest.mark.parametrize("damaged_part", ["file", "state"])
def test_an_unreadable_snapshot_stops_the_peer_and_is_not_acknowledged(
    make_cluster: MakeCluster, damaged_part: str
) -> None:
    peer = follower_with_entries(make_cluster)
    first, second, end = snapshot_chunks(peer, 20, 2, b"" if damaged_part == "state" else codec.dumps([]))
    if damaged_part == "file":
        second["serialized"] = (second["serialized"][0][:-1], False, False)
    for chunk in (first, second):
        peer.receive("c", chunk)
    with pytest.raises(DataCorrupt):
        peer.receive("c", end)
    assert peer.sent == []
    assert peer.journal.disk.snapshot is None


def test_a_snapshot_lists_no_uncommitted_member(make_cluster: MakeCluster) -> None:
    peer = make_cluster("abc", entries_before_snapshot=4).start_alone("b")
    add_d = MemberChange(VOTER_CHANGE, "add", "d", "d:1").encode()
    peer.receive("a", append_entries(1, START, [command_entry("w", 5, 1), (add_d, 6, 1)], commit=5))
    peer.tick()
    assert peer.journal.snapshot is not None
    assert sorted(peer.journal.snapshot.configuration.voters) == ["a", "b", "c"]
    assert sorted(peer.state.configuration.voters) == ["a", "b", "c", "d"]


# The leader


def test_a_leader_does_not_count_itself_before_its_own_sync(make_cluster: MakeCluster) -> None:
    leader = make_cluster("abc").elect_by_hand("a")
    leader.journal.stalled = True
    assert leader.node.append_command("w", b"")
    leader.tick()
    leader.receive("b", acknowledgment(1, 6))
    assert leader.applied == []
    leader.journal.stalled = False
    leader.wake()
    leader.cluster.run(0)
    assert leader.applied == ["w"]


def test_the_only_voter_commits_only_after_its_sync(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("a")
    cluster.disks["a"].commit_index = 2
    cluster.sync_delay = lambda: 0.5
    cluster.start("a")
    leader = cluster["a"]
    assert leader.commit_index == len(cluster.disks["a"].entries) == 3
    assert leader.node.append_command("w", b"")
    leader.tick()
    leader.tick()
    assert leader.applied == []
    cluster.run(0.6)
    assert leader.applied == ["w"]


def test_a_deposed_leader_forwards_none_of_its_own_decisions(make_cluster: MakeCluster) -> None:
    leader = make_cluster("abc").elect_by_hand("a")
    leader.receive("b", acknowledgment(1, 5))
    assert leader.node.append_command("decision", b"")
    leader.node.leader.change_members(leader.state.configuration.removal_of("c"))
    sent = leader.receive("b", append_entries(2, (5, 1)))
    assert [message["type"] for _, message in sent] == ["next_node_idx"]


def test_a_forwarded_command_gets_the_leader_s_time(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("abc")
    cluster.wall_clock_offsets = {"b": 3600.0}
    cluster.start("abc")
    cluster.elect("a")
    cluster["b"].node.forward_command("w", b"", attempt=1)
    cluster.run_until(lambda: cluster["b"].applied)
    (entry,) = cluster.applied.values()
    assert entry.wall_ms == pytest.approx(cluster.time * 1000, abs=100)


# Membership


def test_a_membership_change_waits_for_the_previous_one_and_for_the_no_op(make_cluster: MakeCluster) -> None:
    leader = make_cluster("abc").elect_by_hand("a")
    add_d, add_e = (MemberChange(VOTER_CHANGE, "add", name, f"{name}:1") for name in "de")
    with pytest.raises(Refused):
        leader.node.leader.change_members(add_d)
    leader.receive("b", acknowledgment(1, 5))
    assert leader.node.leader.change_members(add_d) == 6
    with pytest.raises(Refused):  # It is queued.
        leader.node.leader.change_members(add_e)
    leader.tick()
    leader.receive("b", acknowledgment(1, 6))
    with pytest.raises(Refused):  # It is in the log, and two of four voters are no majority.
        leader.node.leader.change_members(add_e)
    leader.receive("c", acknowledgment(1, 6))
    assert leader.node.leader.change_members(add_e) == 7


def test_an_uncommitted_voter_counts_after_a_restart(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("abc")
    disk = cluster.disks["a"]
    disk.commit_index = 4
    disk.entries.append((MemberChange(VOTER_CHANGE, "add", "d", "d:1").encode(), 5, 0))
    peer = cluster.start_alone("a")
    cluster.run_until(lambda: peer.sent)
    for voter in "bc":
        peer.receive(voter, {"type": "pre_vote_granted", "term": 0, "round": 1})
    peer.receive("b", {"type": "response_vote", "term": 1})
    assert peer.state.role is Role.CANDIDATE


def test_a_truncated_membership_change_is_undone(make_cluster: MakeCluster) -> None:
    peer = make_cluster("abc").start_alone("b")
    peer.receive("a", append_entries(1, START, [(MemberChange(VOTER_CHANGE, "rem", "c").encode(), 5, 1)]))
    assert (peer.state.library.other_voters, set(peer.addresses)) == ({"a"}, {"a"})
    peer.receive("c", append_entries(2, START, [(NO_OP, 5, 2)]))
    assert (peer.state.library.other_voters, set(peer.addresses)) == ({"a", "c"}, {"a", "c"})


def test_a_leader_that_crashes_while_it_removes_the_other_voter_is_replaced(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("ab")
    cluster.start("ab")
    leader = cluster.elect("a")
    leader.journal.stalled = True
    leader.node.leader.change_members(leader.state.configuration.removal_of("b"))
    cluster.run(0.2)
    cluster.crash("a")
    cluster.start("a")
    cluster.run_until(cluster.leader)

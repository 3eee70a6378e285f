"""Tests that a peer with a full disk takes no part in Raft, and takes part again when there is space."""

import errno
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.raft import status
from raftchaos.raft.no_quorum import no_quorum_hint, no_quorum_message
from raftchaos.raft.replicated_log import ReplicaStatus
from tests.support.consensus.virtual_cluster import (
    VirtualCluster,
    VirtualPeer,
    append_entries,
    command_entry,
    virtual_cluster,
)

FULL = {"type": "disk_status", "full": True}


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[VirtualCluster]:
    with virtual_cluster(tmp_path, "abc", entries_before_snapshot=10) as created:
        yield created


def status_of(peer: VirtualPeer) -> ReplicaStatus:
    return status.replica_status(peer.node, stopped=False, removed=False)


def free_space(peer: VirtualPeer) -> None:
    peer.journal.disk.is_full = False
    peer.node.retry_storage()


def test_a_vote_that_could_not_be_stored_is_not_sent(cluster: VirtualCluster) -> None:
    peer = cluster.start_alone("a")
    cluster.disks["a"].is_full = True
    request = {"type": "request_vote", "term": 1, "last_log_term": 0, "last_log_index": cluster.last_initial_index}
    assert peer.receive("b", request) == [("b", FULL), ("c", FULL)]
    assert cluster.disks["a"].voted_for is None


def test_entries_that_could_not_be_stored_are_not_acknowledged_and_no_more_are_kept(cluster: VirtualCluster) -> None:
    peer = cluster.start_alone("a")
    last = cluster.last_initial_index
    peer.receive("b", append_entries(1, (last, 0)))
    cluster.disks["a"].is_full = True
    sent = peer.receive("b", append_entries(1, (last, 0), [command_entry("x", last + 1, 1)]))
    assert sent == [("b", FULL), ("c", FULL)]

    assert peer.receive("b", append_entries(1, (last + 1, 1), [command_entry("y", last + 2, 1)])) == []
    assert peer.receive("b", {"type": "ping", "term": 1, "round": 1}) == []
    cluster.run(5)
    assert (peer.sent, peer.journal.last_index, peer.state.leader) == ([], last + 1, None)


def test_a_leader_gives_way_without_an_election_timeout_and_catches_up_later(cluster: VirtualCluster) -> None:
    cluster.start("abc")
    old_leader = cluster.elect("a")
    cluster.disks["a"].is_full = True
    assert old_leader.node.append_command("unstored", b"")
    cluster.run_until(lambda: cluster.leader() not in (None, old_leader), old_leader.state.timeouts.election_min / 2)
    assert not old_leader.state.is_leader
    cluster.write(*map(str, range(30)))
    assert {status_of(peer).quorum.disk_full for peer in cluster.peers.values()} == {("a",)}

    old_leader.node.retry_storage()
    cluster.run(1)
    assert status_of(old_leader).disk_full, "there is still no space"

    term = cluster["b"].state.term
    free_space(old_leader)
    cluster.run_until(lambda: old_leader.applied == cluster["b"].applied)
    assert old_leader.snapshots_installed == 1
    assert {(peer.state.term, status_of(peer).quorum.disk_full) for peer in cluster.peers.values()} == {(term, ())}


def test_a_follower_counts_again_when_it_has_space(cluster: VirtualCluster) -> None:
    cluster.start("abc")
    cluster.elect("a")
    cluster.disks["b"].is_full = True
    cluster.write("x", "y")
    free_space(cluster["b"])
    cluster.run(0.1)
    cluster.crash("c")
    cluster.write("z")


def test_the_only_voter_commits_nothing_until_it_has_space(tmp_path: Path) -> None:
    with virtual_cluster(tmp_path, "a") as cluster:
        cluster.start("a")
        peer = cluster["a"]
        cluster.disks["a"].is_full = True
        assert peer.node.append_command("x", b"")
        cluster.run(0.1)
        term = peer.state.term
        cluster.run(5)
        assert (peer.applied, peer.state.is_leader, peer.state.term) == ([], False, term)
        assert not peer.node.append_command("y", b"")
        free_space(peer)
        cluster.run_until(lambda: peer.applied == ["x"])


@pytest.mark.parametrize("payload_bytes", [0, 100_000], ids=["when the file is closed", "when it is written"])
def test_a_snapshot_that_finds_no_space_suspends_the_follower(cluster: VirtualCluster, payload_bytes: int) -> None:
    cluster.start("ab")
    leader = cluster.elect("a")
    cluster.write(*(f"{number:x>100}" for number in range(30)))
    leader.applied.append("x" * payload_bytes)
    cluster.write(*map(str, range(30)))
    cluster.start("c")
    (cluster.folder / "c.pysyncobj.1.tmp").symlink_to("/dev/full")
    cluster.run_until(lambda: status_of(leader).quorum.disk_full == ("c",))
    assert cluster["c"].applied == []
    free_space(cluster["c"])
    cluster.run_until(lambda: cluster["c"].applied == leader.applied)


def test_a_peer_that_starts_on_a_full_disk_has_its_state_and_can_send_its_snapshot_later(
    cluster: VirtualCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def no_space(path: Path, data: bytes) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    cluster.start("ab")
    cluster.elect("a")
    commands = list(map(str, range(30)))
    cluster.write(*commands, "last")
    cluster.crash("a")
    cluster.crash("b")
    monkeypatch.setattr(Path, "write_bytes", no_space)
    cluster.start("a")
    free_space(cluster["a"])
    cluster.run(1)
    assert status_of(cluster["a"]).disk_full
    assert cluster["a"].applied[:30] == commands

    monkeypatch.undo()
    free_space(cluster["a"])
    cluster.start("c")
    cluster.run_until(lambda: "last" in cluster["c"].applied)


def test_a_refusal_names_the_full_disks_and_no_reachable_peer_as_unreachable(cluster: VirtualCluster) -> None:
    cluster.start("abc")
    cluster.elect("a")
    cluster["b"].node.report_full_disk()
    cluster.run(0.1)
    assert no_quorum_message(status_of(cluster["b"])).startswith("the disk of b is full")
    assert "name another peer with --peer" in str(no_quorum_hint(status_of(cluster["b"])))

    cluster["c"].node.report_full_disk()
    cluster.run(0.1)
    assert not cluster["a"].node.append_command("x", b"")
    expected = "no quorum: 1 peer is missing for a majority of the 3 voters (the disk is full at b, c)"
    assert no_quorum_message(status_of(cluster["a"])) == expected
    assert str(no_quorum_hint(status_of(cluster["a"]))).startswith("free at least 22 MiB")

    stopped = status.replica_status(cluster["a"].node, stopped=True, removed=False)
    assert no_quorum_message(stopped) == "the peer a is stopping"

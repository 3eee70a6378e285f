"""Voters that were restored from a backup, on virtual clusters. `test_wal` shows how they notice it."""

import copy
import logging
from collections.abc import Callable

import pytest

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.raft import status
from raftchaos.raft.no_quorum import no_quorum_hint, no_quorum_message
from raftchaos.raft.protocol.data_loss_recovery import CONTACT_TIMEOUT
from tests.support.consensus.virtual_cluster import Disk, VirtualCluster, VirtualPeer, acknowledgment

MakeCluster = Callable[..., VirtualCluster]


def restore(cluster: VirtualCluster, name: str, backups: dict[str, Disk], *, detected: bool = True) -> None:
    if name in cluster.peers:
        cluster.crash(name)
    cluster.disks[name] = copy.deepcopy(backups[name])
    cluster.disks[name].recovering = detected
    cluster.start(name)


def quorum_error(peer: VirtualPeer) -> str:
    replica_status = status.replica_status(peer.node, stopped=False, removed=False)
    return f"{no_quorum_message(replica_status)}; {no_quorum_hint(replica_status)}"


def test_a_restored_voter_and_a_lagging_one_elect_no_leader(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("abc")
    backups = copy.deepcopy(cluster.disks)
    cluster.start("ab")
    cluster.elect("a")
    cluster.write("acknowledged")
    cluster.crash("a")
    restore(cluster, "b", backups)
    cluster.start("c")
    cluster.run(30)
    assert cluster.leaders == {1: "a"}
    quorum = status.replica_status(cluster["c"].node, stopped=False, removed=False).quorum
    assert (quorum.has_quorum, quorum.missing, quorum.recovering) == (False, 1, ("b",))
    assert "start a" in quorum_error(cluster["c"])

    cluster.start("a")
    cluster.run_until(lambda: not cluster["b"].journal.recovering)
    assert cluster["b"].applied == ["acknowledged"]
    cluster.crash("a")
    cluster.run_until(cluster.leader)


def test_a_recovering_voter_grants_and_confirms_nothing(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("abc")
    cluster.disks["b"].recovering = True
    peer = cluster.start_alone("b")
    up_to_date = {"term": 1, "last_log_term": 9, "last_log_index": 9}
    assert peer.receive("a", {"type": "pre_vote", "round": 1, **up_to_date}) == []
    assert peer.receive("a", {"type": "request_vote", **up_to_date}) == []
    assert peer.receive("a", {"type": "ping", "term": 1, "round": 1}) == []
    cluster.run(3)
    assert peer.sent == []


def test_a_leader_neither_commits_nor_stays_with_only_a_recovering_follower(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("abc")
    leader = cluster.elect_by_hand("a")
    for _ in range(7):
        leader.receive("b", acknowledgment(1, 5, recovering=True))
        cluster.run(0.1)
    assert (leader.commit_index, leader.state.is_leader) == (1, False)


def test_recovery_ends_only_with_a_new_entry_that_the_others_have_committed(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("abc")
    backups = copy.deepcopy(cluster.disks)
    cluster.start("abc")
    cluster.elect("a")
    cluster.write("acknowledged")
    cluster["c"].journal.stalled = True
    restore(cluster, "b", backups)
    cluster.run(2)
    assert (cluster["b"].applied, cluster["b"].journal.recovering) == (["acknowledged"], True)
    cluster["c"].journal.stalled = False
    cluster.run_until(lambda: not cluster["b"].journal.recovering)


def test_the_leader_notices_a_rollback_that_left_no_trace(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("abc")
    cluster.start("abc")
    cluster.elect("a")
    backups = copy.deepcopy(cluster.disks)
    cluster.write("acknowledged")
    cluster.run(0.1)
    restore(cluster, "b", backups, detected=False)
    cluster.disconnect("a", "b")  # The first report is lost with its connection.
    cluster.heal()
    cluster.run_until(lambda: cluster["b"].journal.recovering)
    cluster.run_until(lambda: not cluster["b"].journal.recovering)


def test_a_leader_that_learns_of_its_own_data_loss_steps_down(make_cluster: MakeCluster) -> None:
    leader = make_cluster("abc").elect_by_hand("a")
    leader.node.report_data_loss("the test says so")
    assert not leader.state.is_leader


@pytest.mark.parametrize(
    ("voters", "observers", "restored"), [("abc", "", "ab"), ("abc", "", "abc"), ("ab", "", "a"), ("a", "x", "a")]
)
def test_without_an_intact_majority_the_peers_refuse_and_name_the_command(
    make_cluster: MakeCluster, caplog: pytest.LogCaptureFixture, voters: str, observers: str, restored: str
) -> None:
    cluster = make_cluster(voters, observers)
    for name in restored:
        cluster.disks[name].recovering = True
    cluster.start(voters + observers)
    cluster.run(60)
    assert cluster.leaders == {}
    for peer in cluster.peers.values():
        assert "raftchaos node force-new-cluster" in quorum_error(peer)
    errors = [record.getMessage() for record in caplog.records if record.levelno == logging.ERROR]
    assert len(errors) == len(voters + observers)
    assert all("raftchaos node force-new-cluster" in error for error in errors)


def test_a_peer_with_an_outdated_configuration_does_not_claim_that_the_majority_is_lost(
    make_cluster: MakeCluster, caplog: pytest.LogCaptureFixture
) -> None:
    cluster = make_cluster("ab")
    cluster.disks["a"].recovering = True
    cluster.start("a")
    cluster["a"].node.recovery.on_peer_configuration("c", committed_index=9)
    cluster.run(10)
    assert "force-new-cluster" not in quorum_error(cluster["a"]) + caplog.text


def test_a_restored_single_peer_starts_in_a_term_that_it_cannot_have_used(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("a")
    cluster.disks["a"].recovering = True
    cluster.start("a")
    assert "force-new-cluster" not in quorum_error(cluster["a"])
    cluster.run_until(cluster.leader, timeout=CONTACT_TIMEOUT + 0.7)
    cluster.write("w")
    assert cluster["a"].state.term > 1_000


def test_a_single_peer_does_not_lead_once_it_knows_of_later_members(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("a")
    cluster.disks["a"].recovering = True
    cluster.start("a")
    cluster["a"].node.recovery.on_peer_configuration("b", committed_index=9)
    cluster.run(60)
    assert cluster.leaders == {}


def test_a_single_peer_that_hears_of_later_members_just_before_it_leads_does_not_vote(
    make_cluster: MakeCluster,
) -> None:
    peer = VirtualPeer(make_cluster("a"), "a")
    peer.node.recovery.on_peer_configuration("b", committed_index=9)
    assert peer.journal.recovering


def test_a_single_leader_stops_when_it_learns_of_later_members(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("a")
    cluster.start("a")
    cluster["a"].node.recovery.on_peer_configuration("b", committed_index=2)
    with pytest.raises(HostEnvironmentError):
        cluster["a"].node.recovery.on_peer_configuration("b", committed_index=9)

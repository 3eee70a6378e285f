"""Tests of real peers that return with new addresses, and of a copy of a data directory beside its original."""

import shutil

from msgspec.structs import replace

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.node.joining.residence import read_residence, write_residence
from tests.support.processes.cluster_driver import Cluster, PeerProcess, wait_until


def give_new_addresses(cluster: Cluster) -> list[PeerProcess]:
    """Start three voters, stop them, and return them with new ports."""
    cluster.start(3)
    peers = cluster.running()
    wait_until(lambda: all(len(peer.status()["quorum"]["voters"]) == 3 for peer in peers), 30, "three voters")
    for peer in peers:
        assert peer.stop() == 0, peer.output()
        peer.api = free_port()
        peer.raft = free_port()
    return peers


def status_text(peer: PeerProcess) -> str:
    return " ".join(peer.cli("status").stdout.split())


def test_voters_with_new_addresses_say_how_they_can_meet_and_then_do(cluster: Cluster) -> None:
    first, second, third = give_new_addresses(cluster)
    first.start()
    wait_until(lambda: "too, start it with --join" in status_text(first), 30, "status names the remedy", 1.0)
    second.start(first.api)
    third.start(first.api)
    cluster.wait_ready()


def test_voters_that_were_also_rebooted_continue_after_one_command(cluster: Cluster) -> None:
    first, *others = peers = give_new_addresses(cluster)
    for peer in peers:
        residence = read_residence(peer.data)
        assert residence is not None
        write_residence(peer.data, replace(residence, mount="an earlier boot"))
    first.start()
    for peer in others:
        peer.start(first.api)
    wait_until(lambda: "0 of 3 voters can vote" in status_text(first), 30, "the voters meet", 1.0)
    wait_until(lambda: len(first.status()["quorum"]["moved"]) == 3, 30, "all have met")
    assert "`raftchaos node confirm-move" in status_text(first)
    assert "node-1, node-2, node-3" in first.cli("node", "confirm-move").stdout
    cluster.wait_ready()
    assert "no voter" in first.cli("node", "confirm-move").stdout


def test_a_copy_is_refused_and_does_not_wait_for_its_original_to_stop(cluster: Cluster) -> None:
    cluster.start(2)
    original = cluster["node-2"]
    (cluster.root / "copy").mkdir()
    copy = cluster.peers["copy"] = PeerProcess(original.name, cluster.root / "copy")
    shutil.copytree(original.data, copy.data, ignore=shutil.ignore_patterns("*.sock", "proxy", "*.new"))
    assert copy.start().wait_exit(60) == 5
    assert f"node-2 already runs at 127.0.0.1:{original.raft}" in copy.output()
    assert original.ready()
    assert original.stop() == 0

    assert copy.start().wait_exit(60) == 5
    assert f"rm {copy.data / 'duplicate'}" in copy.output()
    (copy.data / "duplicate").unlink()
    wait_until(copy.start().ready, 60, "the copy takes the place of its original")

"""Tests with a peer whose code applies a command differently: the cluster notices, and the advice repairs it."""

from pathlib import Path

import pytest

from tests.support.processes.cluster_driver import Cluster, PeerProcess, run_raftchaos, wait_until

MODIFIED_RELEASE = """
import os

if os.environ.get("RAFTCHAOS_TEST_PEER", "").endswith("node-1"):
    from raftchaos.cluster.state_machine.apply import halts

    halts.clip = lambda text, max_bytes: text[:20]
"""
"""A `sitecustomize.py` with which node-1 shortens the reason of a halt more than the other peers do."""


def start_and_diverge(cluster: Cluster, count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Start a cluster whose founder and leader, node-1, gets another state than the others from the same log."""
    folder = cluster.root / "modified"
    folder.mkdir()
    (folder / "sitecustomize.py").write_text(MODIFIED_RELEASE)
    with monkeypatch.context() as patch:
        patch.setenv("PYTHONPATH", str(folder), prepend=":")
        cluster.start(count)
    if count == 2:
        cluster["node-1"].promote("node-2")
    cluster["node-2"].post("/api/v1/halt", {"reason": "The payment provider reports an incident."})
    wait_until(lambda: all("stateDifference" in peer.status() for peer in cluster.running()), 30, "all peers know")


def exports_difference(peer: PeerProcess) -> bool:
    return "\nraftchaos_raft_state_differs 1.0\n" in peer.get("/metrics")


def status_text(peer: PeerProcess) -> str:
    return " ".join(peer.cli("status").stdout.split())


def wait_until_states_are_equal(cluster: Cluster) -> None:
    def are_equal() -> bool:
        statuses = [peer.status() for peer in cluster.running()]
        has_difference = any("stateDifference" in status for status in statuses)
        return not has_difference and len({status["stateHash"] for status in statuses}) == 1

    cluster.wait_ready()
    wait_until(are_equal, 30, "the states are equal")
    assert not any(map(exports_difference, cluster.running()))


@pytest.mark.parametrize("asked_name", ["node-1", "node-2"])
def test_a_peer_that_differs_is_named_until_it_is_replaced(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, asked_name: str
) -> None:
    start_and_diverge(cluster, 3, monkeypatch)
    modified = cluster["node-1"]
    sound = cluster["node-2"]
    wait_until(lambda: modified.status()["stateDifference"]["majority"], 30, "a majority agrees")
    status = modified.status()
    index = status["stateDifference"]["index"]
    assert status["stateDifference"] == {"index": index, "nodes": ["node-1"], "majority": ["node-2", "node-3"]}
    assert "the replicated state differs at node-1" in status["unsafeReasons"]
    assert [peer.name for peer in cluster.running() if exports_difference(peer)] == ["node-1"]
    asked = cluster[asked_name]
    text = status_text(asked)
    assert f"the state of node-1 differs from that of node-2, node-3 at index {index}" in text
    assert f"run `raftchaos node remove node-1 --peer 127.0.0.1:{asked.api}`, then start node-1 with --join" in text

    removal = asked.cli("node", "remove", "node-1")
    assert removal.returncode == 0, removal.stderr
    modified.wait_exit()
    modified.wait_childless()
    modified.data.rename(cluster.root / "kept")
    modified.start(join=sound.api)
    wait_until_states_are_equal(cluster)


def test_without_a_majority_a_restored_backup_ends_the_difference(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    start_and_diverge(cluster, 2, monkeypatch)
    assert all(map(exports_difference, cluster.running()))
    text = status_text(cluster["node-2"])
    assert "the states of node-1, node-2 differ at index" in text
    assert "run `raftchaos backup FILE --peer HOST:PORT` for the peer whose state you want to keep" in text

    file = tmp_path / "cluster.backup"
    assert cluster["node-2"].cli("backup", str(file)).returncode == 0
    cluster.end()
    new = cluster.peers["new-1"] = PeerProcess("new-1", tmp_path)
    arguments = ("--data-dir", str(new.data), "--name", "new-1", "--raft-listen", f"127.0.0.1:{new.raft}")
    assert run_raftchaos("restore", str(file), *arguments).returncode == 0
    wait_until(new.start().ready, 30, "the restored peer is ready")
    cluster.add("new-2", new)
    wait_until_states_are_equal(cluster)

"""Tests that follow the procedures of docs/guides/recovery.md for a lost majority and for backups."""

import contextlib
import json
import re
import shutil
from pathlib import Path
from typing import Any

from raftchaos.common.identity.address_book import read_address_book
from tests.support.processes.cluster_driver import (
    Cluster,
    PeerProcess,
    Shop,
    orchestration,
    outage,
    run_raftchaos,
    wait_until,
)
from tests.support.processes.http_traffic import Sampler, Upstream, probe


def run_json(*arguments: str) -> dict[str, Any]:
    """Run a command that must succeed, and return its JSON output."""
    process = run_raftchaos(*arguments, "-o", "json")
    assert process.returncode == 0, process.stderr
    output: dict[str, Any] = json.loads(process.stdout)
    return output


def run_experiment(cluster: Cluster, peer: PeerProcess) -> str:
    """Run a short task to its end and return its ID."""
    targets = {"names": [peer.name]}
    task = cluster.submit(orchestration("parallel", [outage("one", 1)], targets), peer)
    assert cluster.wait_task(task, 30, peer)["verdict"] == "observed"
    return task


# ---- permanent loss of the majority


def test_a_survivor_continues_as_a_new_cluster(cluster: Cluster, shop: Shop) -> None:
    shop.start(3)
    survivor = cluster["node-3"]
    task = run_experiment(cluster, survivor)
    # The report data is written after the task has ended, under a temporary name at first.
    wait_until((survivor.data / "reports" / f"{task}.msgpack").exists, 20, "the report data is stored")
    _assert_every_file_is_documented(survivor)
    lost_peers = [cluster["node-1"], cluster["node-2"]]
    for peer in lost_peers:
        peer.end()
    arguments = ("node", "force-new-cluster", "--data-dir", str(survivor.data))
    running = run_raftchaos(*arguments, "--yes-i-understand")
    assert running.returncode == 5, running.stderr
    assert "in use" in running.stderr
    before = survivor.status()
    assert survivor.stop() == 0, survivor.output()

    declined = run_raftchaos(*arguments, given="n\n")
    assert (declined.returncode, "nothing was changed" in declined.stderr) == (5, True), declined.stderr
    assert "lost for good" in declined.stderr
    mistyped = run_raftchaos(*arguments, given="y\nnode-1\n")
    assert mistyped.returncode == 5, mistyped.stderr
    agreed = run_raftchaos(*arguments, given="y\nnode-3\n")
    assert agreed.returncode == 0, agreed.stderr

    survivor.start()
    wait_until(survivor.ready, 20, f"the survivor is ready\n{survivor.output()}")
    status = survivor.status()
    assert status["quorum"]["voters"] == ["node-3"]
    assert status["cluster"] != before["cluster"]
    assert survivor.get(f"/api/v1/tasks/{task}")["verdict"] == "observed"
    _old_members_are_refused_and_new_ones_join(cluster, shop, survivor)


def _assert_every_file_is_documented(peer: PeerProcess) -> None:
    page = (Path(__file__).parents[3] / "docs" / "reference" / "platforms.md").read_text()
    names = r"(?<=authority-)[0-9a-f]+|(?<=audit/)\d+|(?<=synced-)\d+|(?<=reports/).+(?=\.)"
    for file in peer.data.rglob("*"):
        if not file.is_dir():
            assert f"`{re.sub(names, '*', str(file.relative_to(peer.data)))}`" in page, file


def _old_members_are_refused_and_new_ones_join(cluster: Cluster, shop: Shop, survivor: PeerProcess) -> None:
    old = cluster["node-1"].start()
    wait_until(lambda: old.status()["name"], 20, "the old member serves its API")
    address = f"127.0.0.1:{survivor.api}"
    for name in ("node-1", "node-2"):
        wait_until(lambda name=name: _is_failed(survivor, name), 20, f"{name} is failed")
    assert "node-3" not in old.status()["quorum"]["reachable"]
    old.end()
    _reset(old)
    wait_until(old.start(survivor.api).ready, 120, "the old member has joined anew")
    assert run_raftchaos("node", "remove", "node-2", "--peer", address).returncode == 0
    assert [node["name"] for node in survivor.get("/api/v1/nodes")["nodes"]] == ["node-1", "node-3"]
    cluster.wait_ready()
    assert old in cluster.running(), old.output()
    assert survivor.status()["observers"] == ["node-1"]
    run_experiment(cluster, old)
    shop.wait_clean_of("node-1", "node-3")


def _reset(peer: PeerProcess) -> None:
    """Move away the files that tie a data directory to its cluster, as the guide says."""
    elsewhere = peer.root / f"{peer.name}-reset"
    elsewhere.mkdir()
    for pattern in ("identity*", "raft", "audit", "residence.msgpack", "duplicate"):
        for path in list(peer.data.glob(pattern)):
            path.move_into(elsewhere)


def _is_failed(peer: PeerProcess, name: str) -> bool:
    return bool(peer.get(f"/api/v1/nodes/{name}")["status"] == "failed")


# ---- backup and restore


def test_a_cluster_is_restored_from_a_backup(cluster: Cluster, shop: Shop, tmp_path: Path) -> None:
    shop.start(3)
    leader = cluster.leader()
    follower = next(peer for peer in cluster.running() if peer is not leader)
    task = run_experiment(cluster, leader)
    long_task = cluster.submit(orchestration("parallel", [outage("long", 300)]), leader)
    wait_until(lambda: leader.status()["nodesWithFaults"], 30, "the long task has faults")
    file = tmp_path / "cluster.backup"
    backup = run_json("backup", str(file), "--strong", "--peer", f"127.0.0.1:{follower.api}")
    assert backup["bytes"] == file.stat().st_size
    second_backup = run_raftchaos("backup", str(file), "--peer", f"127.0.0.1:{follower.api}")
    assert second_backup.returncode == 5, "a backup is never overwritten"
    cluster.end()

    new = cluster.peers["new-1"] = PeerProcess("new-1", tmp_path, shop.proxies("new-1"))
    arguments = ("--data-dir", str(new.data), "--name", "new-1", "--raft-listen", f"127.0.0.1:{new.raft}")
    restoration = run_raftchaos("restore", str(file), *arguments, "-o", "json")
    restored = json.loads(restoration.stdout)
    assert restoration.returncode == 6
    assert {fault["task"] for fault in restored["unconfirmedFaults"]} == {long_task}
    assert restored["tasksEnded"] == [long_task]
    assert restored["nodesDropped"] == ["node-1", "node-2", "node-3"]
    assert run_raftchaos("restore", str(file), *arguments).returncode == 5, "a used folder is refused"
    new.start()
    wait_until(new.ready, 20, f"the restored peer is ready\n{new.output()}")
    assert new.status()["cluster"] == restored["cluster"] != backup["cluster"]
    assert new.get(f"/api/v1/tasks/{task}")["verdict"] == "observed"
    ended = new.get(f"/api/v1/tasks/{long_task}")
    assert (ended["status"], "restored from a backup" in ended["reason"]) == ("halted", True), ended
    assert new.status()["index"] > backup["index"]
    joined = cluster.add("new-2", new)
    cluster.wait_ready()
    assert joined.get(f"/api/v1/tasks/{task}")["verdict"] == "observed"
    shop.samplers["new-1"] = Sampler(shop.ports["new-1"], "/new-1")
    run_experiment(cluster, new)


def _protect_and_add_proxy(peer: PeerProcess, upstream: Upstream) -> int:
    """Drain a peer's node and give it a proxy. Return the proxy's port, which the peer has chosen."""
    assert peer.cli("node", "drain", peer.name).returncode == 0
    assert peer.cli("proxy", "add", "added", "127.0.0.1:0", f"127.0.0.1:{upstream.port}").returncode == 0
    (added,) = peer.get("/api/v1/proxies")["proxies"]
    return int(added["listen"].rpartition(":")[2])


def _assert_drained_and_relaying(peer: PeerProcess, port: int) -> None:
    wait_until(lambda: probe(port)[2] == 200, 60, f"the proxy of {peer.name} relays at its former port")
    assert peer.get(f"/api/v1/nodes/{peer.name}")["drained"]


def test_each_host_keeps_its_proxies_and_its_drain_if_its_directory_or_its_cluster_is_lost(
    cluster: Cluster, tmp_path: Path
) -> None:
    with contextlib.closing(Upstream()) as upstream:
        first, second = cluster.start(2).running()
        ports = {peer: _protect_and_add_proxy(peer, upstream) for peer in (first, second)}

        assert second.stop() == 0
        shutil.rmtree(second.data)
        wait_until(second.start(first.api).ready, 120, "the second host has joined anew")
        _assert_drained_and_relaying(second, ports[second])

        assert second.stop() == 0  # A backup also has the proxies of a host that is down.
        run_json("backup", str(tmp_path / "backup"), "--strong", "--peer", f"127.0.0.1:{first.api}")
        assert first.stop() == 0
        _reset(first)
        shutil.rmtree(second.data)
        arguments = ("--data-dir", str(first.data), "--name", first.name, "--raft-listen", f"127.0.0.1:{first.raft}")
        restored = run_json("restore", str(tmp_path / "backup"), *arguments)
        assert restored["hosts"] == [{"name": peer.name, "drained": True, "proxies": ["added"]} for peer in ports]
        wait_until(first.start().ready, 120, "the restored peer is ready")
        wait_until(second.start(first.api).ready, 120, "the second host has joined the restored cluster")
        for peer, port in ports.items():
            _assert_drained_and_relaying(peer, port)


def test_a_first_peer_that_has_lost_its_directory_founds_no_second_cluster(cluster: Cluster) -> None:
    first, second, _ = cluster.start(3).running()
    wait_until(lambda: len(getattr(read_address_book(first.data), "members", ())) == 2, 60, "the members are noted")
    assert first.stop() == 0
    shutil.rmtree(first.data)
    assert first.start().wait_exit(120) == 5
    assert "second one" in " ".join(first.output().split())
    wait_until(first.start(second.api).ready, 120, "the first peer has joined anew")
    assert first.status()["cluster"] == second.status()["cluster"]


def test_a_damaged_backup_is_refused(cluster: Cluster, tmp_path: Path) -> None:
    cluster.start(1)
    file = tmp_path / "cluster.backup"
    run_json("backup", str(file), "--peer", f"127.0.0.1:{cluster['node-1'].api}")
    original = file.read_bytes()
    flipped = bytearray(original)
    flipped[len(original) // 2] ^= 1
    for damaged in (original[:-1], flipped, b"what?"):
        file.write_bytes(damaged)
        refused = run_raftchaos("restore", str(file), "--data-dir", str(tmp_path / "new"), "--name", "new")
        assert refused.returncode == 5, refused.stderr
        assert str(file) in refused.stderr
        assert not (tmp_path / "new").exists()

"""Tests of real peers whose data directory is on a small disk that fills up, with traffic measured from outside."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.common.subprocesses.ports import free_port
from tests.support.disk_space import fill, small_disk
from tests.support.processes.cluster_driver import (
    ApiError,
    Cluster,
    PeerProcess,
    Shop,
    call_api,
    orchestration,
    outage,
    wait_until,
)
from tests.support.processes.http_traffic import probe

pytestmark = pytest.mark.root

DISK_MIB = 96  # Large enough not to count as nearly full at the start.
FREEZE = ("freeze", "add", "--to", "2099-01-01", "--reason", "any write")


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    """Put the data directory of node-1 on a disk of its own."""
    with small_disk(tmp_path / "node-1", DISK_MIB) as folder:
        yield folder


def wait_until_full(peer: PeerProcess) -> None:
    wait_until(lambda: peer.status()["quorum"]["diskFull"] == ["node-1"], 60, f"{peer.name} knows of the full disk")


def start_outage(shop: Shop, peer: PeerProcess) -> str:
    document = orchestration("parallel", [outage("one", 300)], {"names": ["node-1"]})
    task = shop.cluster.submit(document, peer)
    wait_until(lambda: probe(shop.ports["node-1"])[2] == 503, 60, "the fault has an effect")
    return task


def failures_since(shop: Shop, since: float) -> list[int | str]:
    outcomes = [outcome for started_at, _, outcome in shop.samplers["node-1"].samples if started_at > since]
    assert outcomes
    return [outcome for outcome in outcomes if outcome != 200]


def test_a_leader_with_a_full_disk_gives_way_reverts_relays_and_recovers(
    disk: Path, cluster: Cluster, shop: Shop
) -> None:
    shop.start(3)
    peer = cluster["node-1"]
    others = [cluster["node-2"], cluster["node-3"]]
    start_outage(shop, peer)
    filler = fill(disk)
    wait_until_full(others[0])
    cluster.leader(among=others)
    shop.wait_clean_of("node-1", seconds=30)
    reverted_at = time.monotonic()

    with pytest.raises(ApiError, match=r"503.*the disk is full"):
        peer.get("/readyz")
    assert "raftchaos_raft_disk_full 1" in peer.get("/metrics")
    assert "the disk of the data directory is full" in peer.output()
    assert "disk full" in others[0].cli("status").stdout
    refused = peer.cli(*FREEZE)
    assert refused.returncode == 3
    assert "the disk of node-1 is full" in refused.stderr
    assert "not reachable" not in refused.stderr
    halted = peer.cli("halt")
    assert halted.returncode == 0, halted.stdout + halted.stderr
    assert "Confirmed by node-1, node-2, node-3" in halted.stdout
    assert others[0].cli(*FREEZE).returncode == 0

    filler.unlink()
    cluster.wait_ready()
    assert peer in cluster.running()
    assert peer.status()["halted"]
    assert len(peer.get("/api/v1/freezes")["freezes"]) == 1
    assert failures_since(shop, reverted_at) == []
    others[0].kill()
    wait_until(lambda: peer.cli("resume").returncode == 0, 60, "node-1 completes a majority")


def test_the_only_peer_relays_and_recovers_although_it_is_restarted_on_the_full_disk(
    disk: Path, cluster: Cluster, shop: Shop
) -> None:
    shop.start(1)
    peer = cluster["node-1"]
    stored_port = free_port()
    assert (
        peer.cli("proxy", "add", "api", f"127.0.0.1:{stored_port}", f"127.0.0.1:{shop.upstream.port}").returncode == 0
    )
    start_outage(shop, peer)
    filler = fill(disk)
    wait_until_full(peer)
    shop.wait_clean(30)
    reverted_at = time.monotonic()
    halted = peer.cli("halt")
    assert halted.returncode == 0, halted.stdout + halted.stderr
    assert "The disk is full at node-1" in halted.stdout
    assert "could not be stored" not in halted.stdout
    fill(disk)  # The halt has released the rest of its reserve.
    refused = peer.cli("proxy", "remove", "api")
    assert "No space left" in refused.stderr
    assert probe(stored_port)[2] == 200

    peer.kill()
    fill(disk)
    peer.start()
    wait_until_full(peer)
    assert failures_since(shop, reverted_at) == []
    assert peer.status()["halted"]
    fill(disk)
    assert "could not be stored at node-1" in peer.cli("halt").stdout, "the first halt has used up the reserve"

    peer.end()  # No process survives, as in a reboot.
    fill(disk)
    peer.start()
    wait_until_full(peer)
    shop.wait_clean(30)
    started_at = time.monotonic()
    assert probe(stored_port)[2] == 200
    assert "the disk of node-1 is full" in peer.cli(*FREEZE).stderr

    filler.unlink()
    cluster.wait_ready()
    assert failures_since(shop, started_at) == []
    assert peer.stop() == 0
    peer.start()
    cluster.wait_ready()
    assert "will not vote" not in peer.output(), "the start on the full disk was mistaken for a restored backup"


def test_a_follower_is_degraded_first_and_loses_no_write_when_its_log_finds_no_space(
    tmp_path: Path, cluster: Cluster
) -> None:
    with small_disk(tmp_path / "node-2", DISK_MIB) as folder:
        cluster.start(3)
        peer = cluster["node-2"]
        other = cluster["node-3"]
        (folder / "filler").write_bytes(bytes(DISK_MIB // 2 * 2**20))
        wait_until(lambda: "free on the disk" in other.get("/api/v1/nodes/node-2")["reasons"][0], 30, "it is degraded")
        filler = fill(folder)
        document = orchestration("parallel", [outage("one", 1)], {"selector": {"no": "node"}, "onNoTargets": "skip"})
        tasks = {cluster.submit(document, other) for _ in range(30)}
        wait_until(lambda: other.status()["quorum"]["diskFull"] == ["node-2"], 30, "the disk is known to be full")

        filler.unlink()
        cluster.wait_ready()
        assert peer in cluster.running()
        assert tasks <= {task["id"] for task in peer.get("/api/v1/tasks?limit=200")["tasks"]}


def test_toxics_end_and_are_refused_on_a_full_disk(disk: Path, cluster: Cluster, shop: Shop) -> None:
    port = free_port()
    cluster.extra = ("--toxiproxy-listen", f"127.0.0.1:{port}")
    shop.start(1)
    toxic = {"type": "reset_peer", "attributes": {"timeout": 0}}
    call_api(port, "POST", "/proxies/web/toxics", toxic)
    assert not shop.clean("node-1")
    fill(disk)
    shop.wait_clean(30)
    with pytest.raises(ApiError, match="the disk of node-1 is full"):
        call_api(port, "POST", "/proxies/web/toxics", toxic)
    assert shop.clean("node-1")

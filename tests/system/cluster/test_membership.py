"""Tests of forming a cluster, and of peers that join, restart and leave."""

import json
import shutil

import pytest

from raftchaos.common.system.files import state_home
from tests.support.processes.cluster_driver import (
    ApiError,
    Cluster,
    PeerProcess,
    Shop,
    orchestration,
    outage,
    wait_until,
)


def node_statuses(peer: PeerProcess) -> dict[str, str]:
    return {node["name"]: node["status"] for node in peer.get("/api/v1/nodes")["nodes"]}


@pytest.mark.parametrize("count", [1, 3, 5])
def test_a_cluster_of_any_size_runs_an_experiment(cluster: Cluster, shop: Shop, count: int) -> None:
    shop.start(count)
    status = cluster.leader().status()
    assert len(status["quorum"]["voters"]) == min(count, 3)
    view = cluster.wait_task(cluster.submit(orchestration("parallel", [outage("one", 1)])), 30)
    assert view["verdict"] == "observed", view
    shop.wait_clean()


def test_joining_through_any_member(cluster: Cluster) -> None:
    cluster.start(2)
    follower = next(peer for peer in cluster.running() if peer is not cluster.leader())
    cluster.add("node-3", follower)
    cluster.wait_ready()
    cluster.add("node-4", cluster["node-3"])
    cluster.wait_ready()
    for peer in cluster.running():
        status = peer.status()
        assert (status["quorum"]["voters"], status["observers"]) == (["node-1", "node-2", "node-3"], ["node-4"])


def test_status_waits_until_a_new_peer_is_usable(cluster: Cluster) -> None:
    cluster.start(1)
    result = cluster.add("node-2", join=cluster["node-1"]).cli("status", "--wait", "-o", "json")
    assert result.returncode == 0, result.stderr
    statuses = {node["name"]: node["status"] for node in json.loads(result.stdout)["nodeList"]}
    assert statuses["node-2"] != "failed"


def test_restart_of_each_peer(cluster: Cluster, shop: Shop) -> None:
    shop.start(3)

    def incarnation(name: str) -> int:
        return next(node["incarnation"] for node in cluster[name].get("/api/v1/nodes")["nodes"] if node["name"] == name)

    for name in ("node-1", "node-2", "node-3"):
        peer = cluster[name]
        before = incarnation(name)
        assert peer.stop() == 0, peer.output()
        peer.start()
        wait_until(peer.ready, 20, f"{name} is ready")
        assert incarnation(name) > before, "a peer that is ready is registered anew, not about to fail"
        cluster.wait_ready()
    view = cluster.wait_task(cluster.submit(orchestration("parallel", [outage("one", 1)])), 30)
    assert view["verdict"] == "observed", view


@pytest.mark.parametrize("how", ["stop", pytest.param("kill", marks=pytest.mark.gate)])
def test_restart_of_all_peers_at_once(cluster: Cluster, shop: Shop, how: str) -> None:
    shop.start(3)
    finished_task = cluster.wait_task(cluster.submit(orchestration("parallel", [outage("one", 1)])), 30)["id"]
    for peer in cluster.running():
        if how == "kill":
            peer.kill()
    for peer in cluster.running():
        peer.stop()
    for peer in cluster.peers.values():
        peer.start()
    cluster.wait_ready()
    for peer in cluster.running():
        assert peer.get(f"/api/v1/tasks/{finished_task}")["verdict"] == "observed"
    view = cluster.wait_task(cluster.submit(orchestration("parallel", [outage("one", 1)])), 30)
    assert view["verdict"] == "observed", view


def test_a_peer_whose_data_directory_is_gone_is_a_new_member(cluster: Cluster) -> None:
    cluster.start(3)
    victim = cluster["node-3"]
    victim.end()
    victim.wait_childless()
    shutil.rmtree(victim.data)
    # The old member may have voted, so the peer gets its name only after that member has failed and been removed.
    victim.start(cluster["node-1"].api)
    cluster.wait_ready()
    wait_until(lambda: len(cluster["node-1"].status()["quorum"]["voters"]) == 3, 20, "the new member votes")
    changes = cluster["node-1"].get("/api/v1/autopilot")["changes"]
    actions = [change["action"] for change in changes if change["node"] == "node-3"]
    assert actions[-2:] == ["removed", "promoted"]


@pytest.mark.parametrize("options", [(), ("--insecure",)], ids=["tls", "insecure"])
def test_a_first_peer_whose_data_directory_is_gone_warns_of_its_old_cluster(
    cluster: Cluster, options: tuple[str, ...]
) -> None:
    cluster.extra = options
    cluster.start(3)
    founder = cluster["node-1"]
    assert "another cluster" not in founder.output()
    founder.end()
    founder.wait_childless()
    shutil.rmtree(founder.data)
    founder.start(extra=options)
    assert founder.wait_exit(60) != 0
    assert "would now create a second one" in " ".join(founder.output().split())

    # A host that has also lost its note of the members founds a cluster, and warns of the old one.
    shutil.rmtree(state_home() / "raftchaos-members")
    founder.start(extra=options)
    wait_until(lambda: "another cluster" in " ".join(founder.status()["unsafeReasons"]), 60, "the warning")
    assert "raftchaos node remove node-1" in " ".join(founder.status()["reasons"])
    assert "raftchaos node remove node-1" in founder.output()

    # The remedy in the warning works.
    founder.stop()
    founder.wait_childless()
    cluster.leader().delete("/api/v1/nodes/node-1", timeout=20)
    shutil.rmtree(founder.data)
    founder.start(cluster["node-2"].api, options)
    cluster.wait_ready()
    assert founder.status()["cluster"] == cluster["node-2"].status()["cluster"]
    assert "another cluster" not in " ".join(founder.status()["reasons"])


def test_drain_and_remove(cluster: Cluster, shop: Shop) -> None:
    shop.start(3)
    task = cluster.submit(orchestration("parallel", [outage("one", 30)]))
    wait_until(lambda: shop.samplers["node-3"].samples[-1][2] == 503, 15, "the fault is on")
    with pytest.raises(ApiError) as refused:
        cluster["node-1"].delete("/api/v1/nodes/node-3")
    assert refused.value.status == 409
    cluster["node-1"].post(f"/api/v1/tasks/{task}/cancel")
    assert cluster.wait_task(task, 20)["status"] == "cancelled"
    shop.wait_clean()
    cluster["node-2"].post("/api/v1/nodes/node-3/drain")
    before = len(shop.gaps("node-3"))
    view = cluster.wait_task(cluster.submit(orchestration("parallel", [outage("two", 1)])), 30)
    assert view["targets"] == ["node-1", "node-2"]
    assert len(shop.gaps("node-3")) == before
    cluster["node-2"].delete("/api/v1/nodes/node-3", timeout=10)
    wait_until(lambda: "node-3" not in node_statuses(cluster["node-1"]), 10, "node-3 is removed")
    # A node leaves the registry one log entry before it leaves the voters, and node-1 may be a follower.
    assert len(cluster["node-1"].get("/api/v1/status?consistency=strong")["quorum"]["voters"]) == 2
    # A removed peer learns of its removal, and exits with a clear message.
    assert cluster["node-3"].wait_exit(30) == 5, cluster["node-3"].output()[-2000:]
    assert "removed" in cluster["node-3"].output()
    # It does not rejoin by itself, whatever its command line says.
    cluster["node-3"].start(cluster["node-1"].api)
    assert cluster["node-3"].wait_exit(30) == 5, cluster["node-3"].output()[-2000:]
    cluster["node-3"].wait_childless()
    assert node_statuses(cluster["node-1"]).keys() == {"node-1", "node-2"}


def test_a_removal_that_would_stop_the_rest_changes_nothing(cluster: Cluster) -> None:
    cluster.start(3)
    leader = cluster.leader()
    dead, other = (peer for peer in cluster.running() if peer is not leader)
    dead.kill()
    wait_until(lambda: dead.name not in leader.status()["quorum"]["reachable"], 10, "the leader has lost it")
    with pytest.raises(ApiError) as refused:
        leader.delete(f"/api/v1/nodes/{other.name}", timeout=10)
    assert refused.value.status == 409
    assert other.name in node_statuses(leader)
    wait_until(lambda: node_statuses(leader)[dead.name] == "failed", 20, "the dead peer is failed")
    leader.delete(f"/api/v1/nodes/{dead.name}", timeout=10)
    assert leader.status()["quorum"]["voters"] == sorted([leader.name, other.name])


def test_a_peer_that_is_killed_while_joining_blocks_no_membership_change(cluster: Cluster) -> None:
    cluster.start(2)
    joiner = cluster.add("node-3", cluster["node-1"])
    wait_until(lambda: "node-3" in node_statuses(cluster["node-1"]), 20, "its name is in the registry", 0.005)
    joiner.kill()
    cluster["node-1"].delete("/api/v1/nodes/node-2", timeout=10)
    joiner.start(cluster["node-1"].api)
    cluster.wait_ready()
    assert cluster["node-1"].status()["observers"] == ["node-3"]


def test_the_leader_can_be_removed(cluster: Cluster) -> None:
    cluster.start(3)
    leader = cluster.leader()
    others = [peer for peer in cluster.running() if peer is not leader]
    others[0].post(f"/api/v1/nodes/{leader.name}/drain")
    others[0].delete(f"/api/v1/nodes/{leader.name}", timeout=10)
    assert leader.wait_exit(30) == 5
    assert cluster.leader(among=others) in others
    wait_until(lambda: leader.name not in node_statuses(others[1]), 10, "it left the registry")

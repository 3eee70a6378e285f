"""Tests of observers: they join, run experiments, serve users, follow any leader and can be promoted."""

import json
import shutil
from typing import Any

import pytest

from tests.support.processes.cluster_driver import (
    ApiError,
    Cluster,
    PeerProcess,
    Shop,
    free_port,
    orchestration,
    outage,
    wait_until,
)
from tests.support.processes.http_traffic import Sampler

OBSERVER = ("--observer",)


def start_observer(cluster: Cluster, name: str, proxies: list[dict[str, str]] | None = None) -> PeerProcess:
    """Start a peer that joins without a vote."""
    peer = cluster.peers[name] = PeerProcess(name, cluster.root, proxies)
    return peer.start(cluster["node-1"].api, OBSERVER)


def roles(peer: PeerProcess) -> dict[str, str]:
    return {node["name"]: node["role"] for node in peer.get("/api/v1/nodes")["nodes"]}


def entries_behind(leader: PeerProcess, name: str) -> int | None:
    """Return the number of log entries that this member lacks, according to the leader."""
    nodes: list[dict[str, Any]] = leader.get("/api/v1/nodes")["nodes"]
    entries: int | None = next(node["lagEntries"] for node in nodes if node["name"] == name)
    return entries


def test_an_observer_runs_experiments_and_follows_the_next_leader(cluster: Cluster, shop: Shop) -> None:
    shop.start(3)
    observer = start_observer(cluster, "node-4", shop.proxies("node-4"))
    cluster.wait_ready()
    shop.samplers["node-4"] = Sampler(shop.ports["node-4"], "/node-4")
    assert roles(observer) == {**dict.fromkeys(("node-1", "node-2", "node-3"), "voter"), "node-4": "observer"}
    status = observer.status()
    assert (status["role"], status["observers"]) == ("observer", ["node-4"])
    assert status["quorum"]["voters"] == ["node-1", "node-2", "node-3"]
    # The observer accepts a task and runs it. Meanwhile the leader dies.
    task = cluster.submit(orchestration("parallel", [outage("one", 4)], {"names": ["node-4"]}), observer)
    wait_until(observer.injected_faults, 15, "its fault is on")
    leader = cluster.leader()
    leader.kill()
    new_leader = cluster.leader(among=[peer for peer in cluster.running() if peer is not leader])
    assert new_leader is not observer
    view = cluster.wait_task(task, 30, observer)
    assert (view["status"], view["verdict"]) == ("completed", "observed"), view
    assert observer.get("/api/v1/status?consistency=strong")["leader"] == new_leader.name
    next_task = cluster.submit(orchestration("parallel", [outage("two", 1)], {"names": ["node-4"]}), observer)
    assert cluster.wait_task(next_task, 30, observer)["verdict"] == "observed"
    # An observer has no vote: with one of three voters left, nothing can be written.
    new_leader.kill()
    wait_until(lambda: not observer.status()["quorum"]["hasQuorum"], 15, "it knows that there is no majority")
    with pytest.raises(ApiError) as refused:
        cluster.submit(orchestration("parallel", [outage("three", 1)]), observer)
    assert refused.value.status == 503
    assert "2 more" in str(refused.value.body) or "1 peer is missing for a majority" in str(refused.value.body)
    wait_until(lambda: not observer.ready(), 10, "it is not ready without a leader")


def test_an_observer_is_promoted_restarted_and_removed(cluster: Cluster) -> None:
    cluster.start(2)
    assert cluster["node-1"].cli("node", "promote", "node-2").returncode == 0
    for name in ("node-3", "node-4"):
        start_observer(cluster, name)
    cluster.wait_ready()
    # An observer briefly lags by one entry after each write.
    wait_until(lambda: entries_behind(cluster.leader(), "node-3") == 0, 10, "node-3 has the whole log")
    assert cluster["node-4"].cli("node", "promote", "node-3").returncode == 0
    expected = {"node-1": "voter", "node-2": "voter", "node-3": "voter", "node-4": "observer"}
    wait_until(lambda: roles(cluster["node-4"]) == expected, 10, "node-3 votes")
    unknown = cluster["node-4"].cli("node", "promote", "node-9")
    assert unknown.returncode != 0
    assert "node-9" in unknown.stderr
    # After a restart, a peer takes its role from its data, whatever the command line says.
    for name in ("node-3", "node-4"):
        cluster[name].stop()
    cluster["node-3"].start(cluster["node-1"].api, OBSERVER)
    cluster["node-4"].start()
    cluster.wait_ready()
    assert roles(cluster["node-3"]) == expected
    # The promoted peer counts toward the majority.
    cluster["node-2"].kill()
    wait_until(lambda: cluster["node-1"].ready() and cluster["node-3"].ready(), 15, "two of three are enough")
    cluster["node-2"].start()
    cluster.wait_ready()
    # A removed observer exits. Without the autopilot, another data directory can use its name only after the removal.
    assert cluster["node-1"].cli("autopilot", "set", "--off").returncode == 0
    cluster["node-4"].end()
    cluster["node-4"].wait_childless()
    shutil.rmtree(cluster["node-4"].data)
    cluster["node-4"].start(cluster["node-1"].api, OBSERVER)
    assert cluster["node-4"].wait_exit() == 5, cluster["node-4"].output()[-2000:]
    cluster["node-1"].delete("/api/v1/nodes/node-4", timeout=10)
    cluster["node-4"].start(cluster["node-1"].api, OBSERVER)
    cluster.wait_ready()
    assert roles(cluster["node-1"]) == expected
    cluster["node-2"].delete("/api/v1/nodes/node-4", timeout=10)
    assert cluster["node-4"].wait_exit(30) == 5, cluster["node-4"].output()[-2000:]
    assert "removed" in cluster["node-4"].output()


def test_observers_may_be_many_and_are_shown(cluster: Cluster) -> None:
    cluster.start(1)
    for number in range(2, 6):
        start_observer(cluster, f"node-{number}")
    cluster.wait_ready()
    listing = cluster["node-3"].cli("node", "list", "-o", "json")
    nodes: list[dict[str, Any]] = json.loads(listing.stdout)["nodes"]
    assert [node["role"] for node in nodes] == ["voter", *["observer"] * 4]
    assert "observer" in cluster["node-3"].cli("status").stdout
    metrics = cluster["node-3"].get("/metrics")
    assert "raftchaos_raft_observers 4.0" in metrics
    assert "raftchaos_raft_voters 1.0" in metrics


def test_an_observer_founds_no_cluster(cluster: Cluster) -> None:
    peer = cluster.peers["node-1"] = PeerProcess("node-1", cluster.root)
    peer.start(None, OBSERVER)
    assert peer.wait_exit() == 2, peer.output()
    assert "--join" in peer.output()
    assert "Traceback" not in peer.output()
    peer.start(free_port(), OBSERVER)  # No peer listens there.
    assert peer.wait_exit() == 3, peer.output()


def test_a_resting_observer_starts_its_proxy_process_on_first_use_and_wakes_for_a_task(
    cluster: Cluster, shop: Shop
) -> None:
    shop.start(1)
    observer = start_observer(cluster, "node-2")
    cluster.wait_ready()

    def has_proxy_process() -> bool:
        return any("raftchaos.proxy" in child.cmdline() for child in observer.children())

    def is_resting() -> bool:
        return "raftchaos_lease_age_seconds NaN" in observer.get("/metrics")

    wait_until(is_resting, 15, "it rests")
    assert not has_proxy_process()
    (proxy,) = shop.proxies("node-2")
    observer.post("/api/v1/proxies", proxy, 30)
    assert has_proxy_process()
    wait_until(lambda: "web" in cluster["node-1"].get("/api/v1/nodes")["nodes"][1]["proxies"], 10, "it is registered")
    task = cluster.submit(orchestration("parallel", [outage("one", 2)], {"names": ["node-2"]}))
    shop.samplers["node-2"] = Sampler(shop.ports["node-2"], "/node-2")
    assert cluster.wait_task(task, 30)["verdict"] == "observed"
    assert "did not inject" not in observer.output()
    wait_until(is_resting, 15, "it rests again")


def test_a_resting_observer_without_a_proxy_sends_a_load_and_reports_its_health(cluster: Cluster, shop: Shop) -> None:
    shop.start(1)
    observer = start_observer(cluster, "node-2")
    cluster.wait_ready()
    wait_until(lambda: "raftchaos_lease_age_seconds NaN" in observer.get("/metrics"), 15, "it rests")
    source = {"names": ["node-2"]}
    load = {"name": "shoppers", "url": f"http://127.0.0.1:{shop.ports['node-1']}/", "requestsPerSecond": 20}
    document = orchestration(
        "parallel",
        [outage("one", 6)],
        {"names": ["node-1"]},
        load=[{**load, "from": source}],
        steadyState=[{"name": "host", "type": "health", "from": source, "expect": {"above": 0.1}}],
    )
    view = cluster.wait_task(cluster.submit(document), 90)
    assert "'host' on node-2: no request came through its proxies" in view["reason"]
    (shoppers,) = (probe for probe in view["service"]["probes"] if probe["name"] == "shoppers")
    assert shoppers["total"] > 0
    assert shoppers["notRun"] == 0

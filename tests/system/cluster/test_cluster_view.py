"""Tests that `status` on a real cluster shows the warnings of other nodes, and the nodes that have gone silent."""

import re
import signal
import time
from datetime import UTC, datetime
from typing import Any

import psutil

from raftchaos.analytics.recording import storage
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.common.system.clock import SystemClock
from tests.support.processes.cluster_driver import Cluster, PeerProcess, orchestration, wait_until


def unchecked_causes(peer: PeerProcess) -> dict[str, str]:
    """Return why the warnings of nodes are unknown to a peer, by node."""
    return {node["node"]: node["cause"] for node in peer.get("/api/v1/status").get("uncheckedNodes", ())}


def is_safe_apart_from_the_cpu(peer: PeerProcess) -> bool:
    """Return whether the only reason not to start, if any, is that other tests saturate this machine."""
    return all(reason.startswith("the CPU usage") for reason in peer.get("/api/v1/status")["unsafeReasons"])


def firing_of_schedule(peer: PeerProcess, name: str, target: str, **schedule: Any) -> dict[str, Any]:
    """Save a schedule that is due once, in a few seconds, and return its firing."""
    at = datetime.fromtimestamp(time.time() + 5, UTC).isoformat()
    step = {"name": "busy", "scenario": "cpu_load", "durationSeconds": 1, "parameters": {"percent": 1}}
    document = orchestration("parallel", [step], {"names": [target]}, schedule={"at": at, **schedule})
    document["metadata"]["name"] = name
    peer.post("/api/v1/schedules", {"document": document})
    firings: list[dict[str, Any]] = wait_until(
        lambda: peer.get(f"/api/v1/schedules/{name}")["firings"], 120, "it fires"
    )
    return firings[0]


def test_the_warning_of_one_node_is_shown_at_another_and_stops_its_schedules(cluster: Cluster) -> None:
    cluster.config = {"objective": {"latency_p95": 50}}
    well, sick = cluster.start(2).running()
    sick.stop()
    sick.wait_childless()
    recording = ChaosAnalytics(SystemClock())
    now = time.time()
    for second in range(1200):
        recording.record_event("request", at=now - 1200 + second, endpoint="GET /cart", latency_ms=100.0 + second % 7)
    storage.save(recording, sick.data)
    sick.start()
    cluster.wait_ready()
    warning = re.compile(r"^node-2 \(.* ago\) Act now: the p95 latency .* objective of 50 ms", re.M)
    wait_until(lambda: warning.search(well.cli("analytics", "insights", "--node", "node-2").stdout), 120, "it warns", 1)
    wait_until(lambda: well.get("/api/v1/status").get("warnings"), 20, "the analyst has reported it")
    status = well.cli("status").stdout
    assert warning.search(status)
    assert re.search(r"safe to start +no: there (is a warning|are warnings) at node-2", status)
    assert warning.search(well.cli("analytics", "insights").stdout)
    trend = well.cli("analytics", "trend", "latency_p95", "--node", "node-2")
    assert trend.returncode == 0, trend.stderr
    assert re.match(r'node-2 has a warning.*"Act now: ', firing_of_schedule(well, "careful", "node-2")["reason"])
    assert firing_of_schedule(well, "regardless", "node-2", runDespiteWarnings=True).get("task")

    (analyst,) = (
        child for child in psutil.Process(sick.pid).children() if "raftchaos.analytics.analyst" in child.cmdline()
    )
    analyst.kill()
    wait_until(lambda: unchecked_causes(well) == {"node-2": "analystDown"}, 20, "its warnings are unknown")
    wait_until(lambda: not unchecked_causes(well), 120, "the analyst is back", 0.5)


def test_a_frozen_or_killed_node_is_never_shown_as_active(cluster: Cluster) -> None:
    cluster.start(3)
    victim = cluster.leader()
    witness = next(peer for peer in cluster.running() if peer is not victim)
    for stop_signal in (signal.SIGSTOP, signal.SIGKILL):
        wait_until(lambda: is_safe_apart_from_the_cpu(witness), 60, "it is safe to start")
        victim.signal(stop_signal)
        try:
            status = witness.cli("status").stdout
        finally:
            victim.signal(signal.SIGCONT)
        assert re.search(rf"^ *{victim.name} +(unreachable|failed)", status, re.M), status
        assert f"The warnings of {victim.name} are unknown" in status
        assert re.search(r"safe to start +no: (the CPU usage[^;]*forecast\s+yet;\s+)?(?!the CPU usage)", status), status
    assert (
        f"the node {victim.name} does not respond" in witness.cli("analytics", "health", "--node", victim.name).stderr
    )


def test_a_new_leader_does_not_claim_that_a_silent_voter_lacks_the_whole_log(cluster: Cluster) -> None:
    cluster.start(3)
    former_leader = cluster.leader()
    index_before_kill = former_leader.get("/api/v1/nodes")["index"]
    former_leader.kill()

    def lags_only_by_later_entries() -> bool:
        response = cluster.leader().get("/api/v1/nodes")
        lag = next(node["lagEntries"] for node in response["nodes"] if node["name"] == former_leader.name)
        return lag is not None and 0 < lag <= response["index"] - index_before_kill

    wait_until(lags_only_by_later_entries, 20, "the lag counts only the entries since the kill")

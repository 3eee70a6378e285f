"""Tests that a real peer's analyst records, explains and persists proxy traffic without disturbing the peer."""

import json
import math
import re
import time
from typing import Any

import psutil
import pytest

from raftchaos.analytics.recording import storage
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.common.system.clock import SystemClock
from tests.support.processes.cluster_driver import (
    ApiError,
    Cluster,
    PeerProcess,
    Shop,
    command_line_of,
    orchestration,
    wait_until,
)
from tests.support.processes.peer_failures import end_all


def analysts(peer: PeerProcess) -> list[psutil.Process]:
    """Return the analyst processes of a peer."""
    return [child for child in peer.children() if "raftchaos.analytics.analyst" in command_line_of(child)]


def get_analytics(peer: PeerProcess, path: str) -> Any:
    return peer.get(f"/api/v1/analytics/{path}", timeout=25)


FIRST_ANALYSIS_SECONDS = 100
"""Anomalies are unknown until a whole minute of the clock has ended, and has been analyzed."""


def health_with(peer: PeerProcess, *components: str) -> Any:
    """Return the health of a peer, or None until all of these components are known."""
    health = get_analytics(peer, "health")["health"]
    known_components = {factor["component"] for factor in health["factors"]} if health else set()
    return health if known_components >= set(components) else None


def metric_value(peer: PeerProcess, name: str) -> float:
    """Return the value of a series in /metrics."""
    text = peer.get("/metrics")
    match = re.search(rf"^{re.escape(name)} (\S+)$", text, re.MULTILINE)
    assert match, f"{name} is not exported"
    return float(match[1])


@pytest.mark.timeout(300)
def test_a_peer_records_explains_and_persists_its_traffic(cluster: Cluster, shop: Shop) -> None:
    shop.start(1)
    peer = cluster["node-1"]
    (sampler,) = shop.samplers.values()
    wait_until(lambda: analysts(peer), 20, "the analyst has started")
    wait_until(
        lambda: any(name.startswith("requests{") for name in get_analytics(peer, "metrics")["metrics"]),
        60,
        "they are recorded",
    )
    health = wait_until(lambda: health_with(peer, "errors", "anomalies"), FIRST_ANALYSIS_SECONDS, "there is a health")
    assert health["score"] == pytest.approx(100 + sum(factor["impact"] for factor in health["factors"]))
    assert get_analytics(peer, "anomalies")["anomalies"] == []
    assert get_analytics(peer, "trends/total_events")["trend"]["metric"] == "total_events"
    assert get_analytics(peer, "insights")["insights"] == []
    wait_until(
        lambda: not math.isnan(metric_value(peer, 'raftchaos_health_score{component="total"}')), 10, "it is exported"
    )
    assert metric_value(peer, 'raftchaos_process_resident_memory_bytes{component="analyst"}') > 0
    (analyst,) = analysts(peer)
    assert analyst.nice() >= min(19, psutil.Process(peer.pid).nice() + 10)
    # A killed analyst is replaced. Meanwhile the peer keeps running, and only lacks the anomalies.
    term = peer.status()["term"]
    analyst.kill()
    wait_until(
        lambda: "anomalies" in health_with(peer, "errors", "availability")["unmeasuredComponents"],
        5,
        "main tells the rest",
    )
    wait_until(lambda: analysts(peer) and analysts(peer)[0].pid != analyst.pid, 20, "another analyst stands")
    wait_until(lambda: health_with(peer, "errors", "anomalies"), 20, "it reports again")
    assert peer.status()["term"] == term
    # The recording survives a restart.
    sampler.close()
    peer.stop()
    peer.wait_childless()
    assert (peer.data / "recording").exists()
    peer.start()
    cluster.wait_ready()
    names = wait_until(lambda: get_analytics(peer, "metrics")["metrics"], 20, "the analyst is asked")
    assert any(name.startswith("requests{endpoint=") for name in names)


def test_invalid_queries_are_refused_with_advice(cluster: Cluster) -> None:
    cluster.start(1)
    peer = cluster["node-1"]
    cluster.wait_ready()
    wait_until(lambda: get_analytics(peer, "metrics"), 120, "the analyst has started")
    refusals = {
        "trends/nonsense": (404, "expected one of total_events"),
        "trends/total_events?start=20&end=10": (400, "expected a start before its end"),
        "series/nonsense": (404, "expected one of total_events"),
        "series/total_events?stepSeconds=1&start=0": (400, "shorter time range or a longer step"),
        "trends/total_events?start=now": (400, "expected seconds since 1970-01-01"),
        "forecasts/total_events?horizon=0": (400, "horizon"),
        "decompositions/total_events": (400, "at least 10 are needed"),
        "decompositions/total_events?periodSeconds=60,nan": (400, "positive numbers"),
        "forecasts/total_events": (400, "a forecast needs at least 30"),
        "impact/nothing": (404, "no task 'nothing'"),
    }
    for path, (status, message) in refusals.items():
        with pytest.raises(ApiError) as refused:
            get_analytics(peer, path)
        assert refused.value.status == status, path
        assert message in str(refused.value.body), path


def test_the_command_line_shows_what_a_peer_found(cluster: Cluster, shop: Shop) -> None:
    shop.start(1)
    peer = cluster["node-1"]
    wait_until(lambda: get_analytics(peer, "metrics"), 120, "the analyst has started")
    wait_until(
        lambda: (get_analytics(peer, "health")["health"] or {}).get("score") is not None, 30, "there is a health"
    )
    for arguments, expected in (
        (("health",), "of 100"),
        (("insights",), "needs about six minutes"),
    ):
        process = peer.cli("analytics", *arguments)
        assert process.returncode == 0, process.stderr
        assert expected in process.stdout, arguments
    wait_until(lambda: "no anomalies" in peer.cli("analytics", "anomalies").stdout, 120, "a minute is analyzed", 5)


def test_the_impact_of_a_sampled_fault_is_measured_against_its_control_group(cluster: Cluster, shop: Shop) -> None:
    shop.start(1)
    peer = cluster["node-1"]
    sampled = {"proxy": "web", "latencyMs": 300, "sample": {"percent": 50, "by": "connection"}}
    step = {"name": "slow", "scenario": "latency", "durationSeconds": 15, "parameters": sampled}
    task = cluster.submit(orchestration("parallel", [step]))
    assert cluster.wait_task(task, 60)["status"] == "completed"
    wait_until(lambda: peer.cli("analytics", "impact", task).returncode == 0, 90, "the analyst has begun")
    impacts = wait_until(
        lambda: json.loads(peer.cli("analytics", "impact", task, "-o", "json").stdout)["impact"], 20, "it is told"
    )
    latency = next(impact for impact in impacts if impact["metric"] == "latency_p95")
    assert latency["method"] == "controlGroup"
    assert latency["effect"]["low"] > 100, latency
    assert " ms p95 (95 % " in peer.cli("analytics", "impact", task).stdout


def test_a_recording_yields_trends_forecasts_and_decompositions(cluster: Cluster) -> None:
    cluster.start(1)
    peer = cluster["node-1"]
    cluster.wait_ready()
    peer.stop()
    peer.wait_childless()
    recording = ChaosAnalytics(SystemClock())
    now = time.time()
    for minute in range(120):  # Latency rises by one millisecond per minute.
        for _ in range(5):
            recording.record_event("request", at=now - 60 * (120 - minute), endpoint="/", latency_ms=100.0 + minute)
    storage.save(recording, peer.data)
    peer.start()
    cluster.wait_ready()
    time_range = ("--since", str(now - 7200), "--until", str(now - 60))
    wait_until(
        lambda: peer.cli("analytics", "trend", "latency_p95", *time_range).returncode == 0, 90, "the analyst has begun"
    )
    rising = peer.cli("analytics", "trend", "latency_p95", *time_range)
    assert "increasing" in rising.stdout
    trend_summary = json.loads(peer.cli("analytics", "trend", "latency_p95", *time_range, "-o", "json").stdout)["trend"]
    assert 50 < trend_summary["ratePerHour"] < 70
    arguments = ("forecast", "latency_p95", "--horizon", "10", "-o", "json")
    wait_until(lambda: peer.cli("analytics", *arguments).returncode == 0, 90, "the fit is made")
    forecast = peer.cli("analytics", *arguments)
    expected = json.loads(forecast.stdout)["forecast"]["points"]
    assert len(expected) == 10
    assert expected[-1]["low95"] < 230 < expected[-1]["high95"] < 300
    decomposed = peer.cli("analytics", "decompose", "latency_p95", "-o", "json")
    trend = json.loads(decomposed.stdout)["decomposition"]["trend"]
    assert trend[-1] - trend[0] == pytest.approx(len(trend), abs=5)
    assert "season_10m" in peer.cli("analytics", "decompose", "latency_p95", "--period", "10m", "--step", "2m").stdout
    for arguments, code, message in (
        (("trend", "nonsense"), 2, "expected one of total_events"),
        (("trend", "latency_p95", "--since", "20", "--until", "10"), 2, "expected a start before its end"),
        (("trend", "latency_p95", "--since", str(now + 3600)), 2, "expected a start before its end"),
        (("decompose", "latency_p95", "--period", "24h"), 2, "at least 2881 are needed"),
        (("decompose", "nonsense"), 2, "expected one of total_events"),
        (("forecast", "nonsense"), 2, "expected one of total_events"),
    ):
        refused = peer.cli("analytics", *arguments)
        assert (refused.returncode, message in refused.stderr) == (code, True), (arguments, refused.stderr)


def test_warnings_appear_without_a_query_and_are_there_right_after_a_restart(cluster: Cluster) -> None:
    cluster.config = {"objective": {"latency_p95": 50}}
    peer = cluster.start(1)["node-1"]
    peer.stop()
    peer.wait_childless()
    recording = ChaosAnalytics(SystemClock())
    now = time.time()
    for second in range(1200):
        recording.record_event("request", at=now - 1200 + second, endpoint="GET /[red]", latency_ms=100.0 + second % 7)
    storage.save(recording, peer.data)
    peer.start()
    cluster.wait_ready()
    wait_until(lambda: peer.status().get("warnings"), 240, "the analyst has reported a warning", 0.5)
    for end_peer in (end_all, PeerProcess.stop):
        end_peer(peer)
        peer.wait_childless()
        peer.start()
        cluster.wait_ready()
        warnings = peer.status()["warnings"]
        statuses = {warning["metric"]: warning["status"] for warning in warnings}
        assert statuses["latency_p95"] == "breached"
        assert "error_ratio" not in statuses
        assert re.search(r"^node-1 \(.* ago\) Act now: .* objective of 50 ms", peer.cli("status").stdout, re.M)
        assert "GET /[red]" in peer.cli("analytics", "insights").stdout
        labels = 'metric="latency_p95",objective="",proxy="",series="latency_p95"'
        assert metric_value(peer, f'raftchaos_insight{{{labels},statistic="limit"}}') == 50
        assert metric_value(peer, f"raftchaos_limit_warning{{{labels}}}") == 2


def test_a_peer_without_traffic_analyzes_its_host(cluster: Cluster) -> None:
    peer = cluster.start(1)["node-1"]
    health = wait_until(lambda: health_with(peer, "saturation"), 60, "the host has a score")
    assert "anomalies" in health["unmeasuredComponents"], "the analyst of a new, idle peer has yet to run"
    assert 0 <= metric_value(peer, 'raftchaos_health_score{component="total"}') <= 100
    status = peer.cli("status").stdout
    assert re.search(r"^ *node-1 +active .* 0 +\d+ *$", status, re.M), status
    # Other tests may saturate this machine.
    assert re.search("safe to start +(yes|no: the CPU usage at node-1 is)", status)
    wait_until(
        lambda: any(name.startswith("disk_percent{") for name in get_analytics(peer, "metrics")["metrics"]),
        60,
        "the file systems are recorded",
    )

"""Analytics in a cluster: a peer passes questions on to another, and compares tasks that ran on several nodes."""

from __future__ import annotations

import json
from typing import Any
from urllib.parse import quote

import pytest

from tests.system.harness import ApiError, Cluster, PeerProcess, Shop, orchestration, wait_until

PATIENT = 60
TRIES = 4


def asked(peer: PeerProcess, what: str) -> Any:
    """The answer, asked for again while the analyst, which gives way to everything else, gets no time to answer."""
    for _ in range(TRIES):
        try:
            return peer.get(f"/api/v1/analytics/{what}", timeout=PATIENT)
        except ApiError as error:
            if error.body.get("code") != "analyst-unavailable":
                raise
    raise AssertionError(f"{what}: the analyst did not answer {TRIES} times")


def asked_of(peer: PeerProcess, what: str, nodes: list[str]) -> Any:
    """The answer of these nodes: of a busy one it may not come in time, and then it is asked for again."""

    def answered() -> Any:
        found = asked(peer, what)
        return found if found["nodes"] == nodes else None

    return wait_until(answered, PATIENT, f"{what} of {', '.join(nodes)}", 0.5)


def recorded(peer: PeerProcess, name: str) -> bool:
    """Whether the peer of this node has recorded requests."""
    return f'requests{{node="{name}"}}' in asked(peer, f"metrics?node={name}")["metrics"]


def delay(seconds: float, milliseconds: float) -> dict[str, Any]:
    parameters = {"proxy": "web", "latencyMs": milliseconds}
    return {"name": "slow", "scenario": "latency", "durationSeconds": seconds, "parameters": parameters}


def test_a_question_about_another_node_is_answered_from_its_own_recording(cluster: Cluster, shop: Shop) -> None:
    shop.start(3)
    peer = cluster["node-1"]
    wait_until(lambda: recorded(peer, "node-2"), 40, "requests at node-2 are recorded")
    assert 'requests{node="node-1"}' not in asked(peer, "metrics?node=node-2")["metrics"]
    health = wait_until(lambda: asked(peer, "health?node=node-2")["health"], 40, "node-2 has a health")
    assert health["target"] == "node-2"
    for question in ("anomalies", "insights", "trends/cpu_percent"):
        assert asked(peer, f"{question}?node=node-2")["node"] == "node-2"
    for metric in ('requests{node="node-2"}', 'requests{endpoint="GET /node-2"}'):
        assert asked(peer, f"trends/{quote(metric, safe='')}?node=node-2")["trend"]["metric"] == metric
    refusals = {
        "health?node=nowhere": (404, "nowhere"),
        "trends/nonsense?node=node-2": (404, "expected one of total_events"),
        "forecasts/requests?node=node-2": (400, "expected 30 or more"),
        "sums?keys=[]&start=0&end=1&step=1": (400, "no keys"),
    }
    for what, (status, words) in refusals.items():
        with pytest.raises(ApiError) as refused:
            asked(peer, what)
        assert refused.value.status == status, what
        assert words in json.dumps(refused.value.body), what


def test_a_slower_task_is_worse_and_the_same_one_is_not(cluster: Cluster, shop: Shop) -> None:
    shop.start(3)
    peer = cluster["node-1"]
    for name in cluster.peers:
        wait_until(lambda name=name: recorded(peer, name), 40, f"requests at {name} are recorded")
    ends: dict[str, dict[str, Any]] = {}
    for task, milliseconds in (("first", 100), ("again", 100), ("slower", 300)):
        cluster.submit(orchestration("parallel", [delay(14, milliseconds)]), id=task)
        ends[task] = cluster.wait_task(task, 60)
        assert ends[task]["verdict"] == "observed", ends[task]
    found = asked_of(peer, "comparison?first=first&second=slower", sorted(cluster.peers))
    assert found["unanswered"] == []
    by_measure = {one["measure"]: one for one in found["comparison"]["differences"]}
    for measure in ("latency_p50", "latency_p95"):
        change = by_measure[measure]["change"]
        assert by_measure[measure]["verdict"] == "worse"
        assert change["low"] > 200 / 3  # 200 ms, with a margin of three times on a busy machine
        assert change["value"] < 200 * 3
    assert by_measure["error_ratio"]["verdict"] == "same"
    assert by_measure["revert_seconds"]["first"] < 3
    same = asked(cluster["node-2"], "comparison?first=first&second=again")["comparison"]
    assert next(one for one in same["differences"] if one["measure"] == "latency_p50")["verdict"] != "worse"
    # the time of a task, named as a time, says the same of all peers
    span = "..".join(str(ends["first"][key] / 1000) for key in ("startedMs", "endedMs"))
    later = asked(peer, f"comparison?first={span}&second=slower")["comparison"]
    assert later["differences"][0]["verdict"] == "worse"
    _commands(peer)
    _refusals(cluster, peer)


def _commands(peer: PeerProcess) -> None:
    """Tables, data, and exit codes for CI."""
    told = peer.cli("compare", "first", "slower")
    assert told.returncode == 0, told.stderr
    assert "latency_p95" in told.stdout
    assert "worse" in told.stdout
    assert peer.cli("compare", "first", "slower", "--fail-on", "worse").returncode == 1
    assert peer.cli("compare", "slower", "first", "--fail-on", "worse").returncode == 0
    told = peer.cli("compare", "first", "slower", "-o", "json")
    assert json.loads(told.stdout)["comparison"]["worse"] is True


def _refusals(cluster: Cluster, peer: PeerProcess) -> None:
    cluster.submit(orchestration("parallel", [delay(60, 10)]), id="running")
    wait_until(lambda: peer.get("/api/v1/tasks/running")["status"] == "running", 20, "it runs")
    refusals = {
        "first=first&second=first": (400, "twice"),
        "first=first&second=nothing": (404, "no task 'nothing'"),
        "first=first&second=running": (409, "expected one that has ended"),
        "first=first": (400, "no two tasks"),
        "first=first&second=20..10": (400, "START before END"),
    }
    for what, (status, words) in refusals.items():
        with pytest.raises(ApiError) as refused:
            asked(peer, f"comparison?{what}")
        assert refused.value.status == status, what
        assert words in str(refused.value.body), what
    peer.post("/api/v1/tasks/running/cancel", {})
    # whose recordings are missing is told, and a program that wants certainty has none
    cluster["node-3"].kill()
    told = peer.cli("compare", "slower", "first", "--fail-on", "worse")
    assert told.returncode == 4, told.stdout + told.stderr
    assert "node-3 did not answer" in told.stdout

"""Tests that a peer forwards analytics queries about another node to that node."""

import json
from typing import Any
from urllib.parse import quote

import pytest

from tests.support.processes.cluster_driver import ApiError, Cluster, PeerProcess, Shop, wait_until

TIMEOUT_SECONDS = 60
MAX_ATTEMPTS = 4


def get_analytics(peer: PeerProcess, path: str) -> Any:
    """Query the analytics API. Retry while the analyst, which has the lowest priority, gets no CPU time."""
    for _ in range(MAX_ATTEMPTS):
        try:
            return peer.get(f"/api/v1/analytics/{path}", timeout=TIMEOUT_SECONDS)
        except ApiError as error:
            if error.body.get("code") != "analyst-unavailable":
                raise
    raise AssertionError(f"{path}: the analyst did not answer {MAX_ATTEMPTS} times")


def has_recorded_requests(peer: PeerProcess, name: str) -> bool:
    """Return whether the named node has recorded requests."""
    return f'requests{{node="{name}"}}' in get_analytics(peer, f"metrics?node={name}")["metrics"]


def test_a_query_about_another_node_is_answered_from_its_own_recording(cluster: Cluster, shop: Shop) -> None:
    shop.start(3)
    peer = cluster["node-1"]
    wait_until(lambda: has_recorded_requests(peer, "node-2"), 40, "requests at node-2 are recorded")
    assert 'requests{node="node-1"}' not in get_analytics(peer, "metrics?node=node-2")["metrics"]
    health = wait_until(lambda: get_analytics(peer, "health?node=node-2")["health"], 40, "node-2 has a health")
    assert health["target"] == "node-2"
    for endpoint in ("anomalies", "insights", "trends/cpu_percent"):
        assert get_analytics(peer, f"{endpoint}?node=node-2")["node"] == "node-2"
    for metric in ('requests{node="node-2"}', 'requests{endpoint="GET /node-2"}'):
        assert get_analytics(peer, f"trends/{quote(metric, safe='')}?node=node-2")["trend"]["metric"] == metric
    refusals = {
        "health?node=nowhere": (404, "nowhere"),
        "trends/nonsense?node=node-2": (404, "expected one of total_events"),
        "forecasts/requests?node=node-2": (400, "a forecast needs at least 30"),
    }
    for path, (status, message) in refusals.items():
        with pytest.raises(ApiError) as refused:
            get_analytics(peer, path)
        assert refused.value.status == status, path
        assert message in json.dumps(refused.value.body), path

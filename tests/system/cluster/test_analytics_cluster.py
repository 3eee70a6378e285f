"""Analytics in a cluster: a peer passes questions on to another."""

from __future__ import annotations

import json
from typing import Any
from urllib.parse import quote

import pytest

from tests.support.processes.cluster_driver import ApiError, Cluster, PeerProcess, Shop, wait_until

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


def recorded(peer: PeerProcess, name: str) -> bool:
    """Whether the peer of this node has recorded requests."""
    return f'requests{{node="{name}"}}' in asked(peer, f"metrics?node={name}")["metrics"]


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
        "forecasts/requests?node=node-2": (400, "a forecast needs at least 30"),
    }
    for what, (status, words) in refusals.items():
        with pytest.raises(ApiError) as refused:
            asked(peer, what)
        assert refused.value.status == status, what
        assert words in json.dumps(refused.value.body), what

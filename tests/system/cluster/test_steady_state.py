"""Tests of steady-state probes on real peers: a service passes only if it tolerates its fault."""

from typing import Any

import pytest

from tests.support.network_guard import LINK_LOCAL_ADDRESS
from tests.support.processes.cluster_driver import Cluster, Shop, orchestration


@pytest.mark.parametrize(
    ("status", "url", "verdict", "reason"),
    [
        (503, "", "passed", ""),  # The probe expects the status that the fault causes.
        pytest.param(200, "", "failed", "'the shop answers' was failing for", marks=pytest.mark.gate),
        pytest.param(
            200,
            f"http://{LINK_LOCAL_ADDRESS}/",
            "inconclusive",
            "to allow it, start the peer with --probe-link-local",
            marks=[pytest.mark.gate, pytest.mark.loopback_only],
        ),
    ],
)
def test_the_verdict_comes_from_probes_on_a_node_that_is_not_a_target(
    status: int, url: str, verdict: str, reason: str, cluster: Cluster, shop: Shop
) -> None:
    shop.start(2)
    probe: dict[str, Any] = {
        "name": "the shop answers",
        "type": "http",
        "parameters": {"url": url or f"http://127.0.0.1:{shop.ports['node-1']}/node-1"},
        "expect": {"status": status},
        "during": ["chaos"] if status == 503 else ["before", "chaos", "after"],
        "timeoutSeconds": 10,
    }
    step = {
        "name": "errors",
        "scenario": "http_error",
        "durationSeconds": 8 if status == 503 else 300,
        "parameters": {"proxy": "web", "statusCode": 503},
    }
    document = orchestration("parallel", [step], {"names": ["node-1"]}, steadyState=[probe])
    view = cluster.wait_task(cluster.submit(document), 90)
    assert (view["verdict"], reason in view["reason"]) == (verdict, True), view
    shop.wait_clean()

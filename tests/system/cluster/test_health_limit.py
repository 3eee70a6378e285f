"""Tests of `abortOnHealthBelow` on real peers.

An unhealthy service aborts the experiment, and a service of unknown health prevents it from starting.
"""

import re

from tests.support.processes.cluster_driver import Cluster, Shop, orchestration, wait_until
from tests.support.processes.http_traffic import Upstream


def slow_for(seconds: float, limit: float) -> dict[str, object]:
    """Return an experiment that slows the proxy `web` slightly and aborts when a target is unhealthy."""
    step = {
        "name": "slow",
        "scenario": "latency",
        "durationSeconds": seconds,
        "parameters": {"proxy": "web", "latencyMs": 20},
    }
    return orchestration("parallel", [step], safety={"abortOnHealthBelow": limit})


def test_a_service_that_becomes_unhealthy_aborts_the_experiment(
    cluster: Cluster, shop: Shop, upstream: Upstream
) -> None:
    shop.start(2)
    task = cluster.submit(slow_for(300, limit=80))
    wait_until(lambda: len(cluster["node-1"].injected_faults()) == 1, 30, "the fault is on")
    upstream.status = 500
    view = cluster.wait_task(task, 60)
    upstream.status = 200
    assert (view["status"], view["verdict"]) == ("aborted", "failed"), view
    assert re.search(
        r"'health' was failing for .* \(the health score is [\d.]+, expected at least 80 \(errors -", view["reason"]
    )
    runs = view["steps"][0]["runs"]
    assert {(run["status"], run["reason"]) for run in runs} == {("interrupted", "steadyState")}, runs
    for name in shop.ports:
        assert cluster[name].get("/api/v1/faults/active")["faults"] == []
    shop.wait_clean()


def test_no_fault_is_injected_while_the_health_is_unknown(cluster: Cluster, shop: Shop) -> None:
    cluster.start(1, shop.proxies)
    task = cluster.submit(slow_for(300, limit=80))
    view = cluster.wait_task(task, 60)
    assert (view["status"], view["verdict"]) == ("aborted", "inconclusive"), view
    assert view["reason"] == ("unknown: 'health' on node-1: no request came through its proxies, 3 times in a row")
    assert all(not step["runs"] for step in view["steps"])

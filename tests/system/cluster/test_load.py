"""Tests of loads that real peers send: their results decide the verdict, and they never outlive the node's lease."""

import re
import signal
import time
from typing import Any

import pytest

from raftchaos.common import limits
from tests.support.processes.cluster_driver import Cluster, Shop, orchestration, outage, wait_until
from tests.support.processes.http_traffic import Upstream


def load(port: int) -> list[dict[str, Any]]:
    return [{"name": "shoppers", "url": f"http://127.0.0.1:{port}/load", "requestsPerSecond": 50}]


def last_arrival(upstream: Upstream) -> float:
    """Return the arrival time of the load's last request."""
    return max((at for at, path in list(upstream.arrivals) if path == "/load"), default=0.0)


def test_the_load_of_a_task_decides_its_verdict(cluster: Cluster, shop: Shop) -> None:
    cluster.start(1, shop.proxies)
    served = {
        "name": "shoppers are served",
        "type": "traffic",
        "parameters": {"load": "shoppers"},
        "expect": {"maxErrorRate": 0.01},
    }
    document = orchestration(
        "parallel",
        [outage("errors", 300)],
        load=load(shop.ports["node-1"]),
        steadyState=[served],
        recoveryTimeoutSeconds=5,
    )
    view = cluster.wait_task(cluster.submit(document), 120)
    assert view["verdict"] == "failed", view
    assert re.search(
        r"\d+ of \d+ requests of 'shoppers are served' failed|'shoppers are served' was failing for", view["reason"]
    ), view
    assert last_arrival(shop.upstream), "it was well before"
    ended = time.monotonic()
    metric = 'requests{endpoint="load shoppers"}'
    wait_until(
        lambda: metric in cluster["node-1"].get("/api/v1/analytics/metrics", 30)["metrics"], 60, "it is recorded"
    )
    assert last_arrival(shop.upstream) < ended + 1.0


@pytest.mark.timing
def test_a_load_ends_when_the_main_process_is_frozen_or_dead(cluster: Cluster, shop: Shop) -> None:
    cluster.start(1, shop.proxies)
    peer = cluster["node-1"]
    upstream = shop.upstream
    document = orchestration("parallel", [outage("errors", 300)], load=load(upstream.port))
    for signal_number, max_seconds in ((signal.SIGSTOP, limits.LEASE_SECONDS), (signal.SIGKILL, 0.0)):
        wait_until(lambda: cluster.submit(document), 60, "the node has a lease")
        begin = time.monotonic()
        wait_until(lambda begin=begin: last_arrival(upstream) > begin, 60, "the load is sent")
        at = time.monotonic()
        peer.signal(signal_number)
        wait_until(lambda at=at: time.monotonic() > max(at, last_arrival(upstream)) + 3.0, 60, "the load has ended")
        assert last_arrival(upstream) < at + max_seconds + 1.0
        if signal_number is signal.SIGSTOP:
            peer.signal(signal.SIGCONT)

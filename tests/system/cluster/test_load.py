"""Loads that real peers send: what they see decides the verdict, and they never outlive their node's lease."""

from __future__ import annotations

import re
import signal
import time
from typing import Any

from raftchaos import limits
from tests.support.processes.cluster_driver import Cluster, Shop, orchestration, outage, wait_until
from tests.support.processes.http_traffic import Upstream


def load(port: int) -> list[dict[str, Any]]:
    return [{"name": "shoppers", "url": f"http://127.0.0.1:{port}/load", "requestsPerSecond": 50}]


def last(upstream: Upstream) -> float:
    """When the last request of the load came."""
    return max((at for at, path in list(upstream.arrivals) if path == "/load"), default=0.0)


def test_a_task_brings_the_clients_that_judge_its_service(cluster: Cluster, shop: Shop) -> None:
    cluster.start(1, shop.proxies)
    served = {
        "name": "shoppers are served",
        "type": "traffic",
        "parameters": {"load": "shoppers"},
        "expect": {"errorShareBelow": 0.01},
    }
    document = orchestration(
        "parallel",
        [outage("errors", 300)],
        load=load(shop.ports["node-1"]),
        steadyState=[served],
        recoverWithinSeconds=5,
    )
    view = cluster.wait_task(cluster.submit(document), 120)
    assert view["verdict"] == "failed", view
    assert re.search(
        r"\d+ of \d+ requests of 'shoppers are served' failed|'shoppers are served' was failing for", view["reason"]
    ), view
    assert last(shop.upstream), "it was well before"
    ended = time.monotonic()
    metric = 'requests{endpoint="load shoppers"}'
    wait_until(
        lambda: metric in cluster["node-1"].get("/api/v1/analytics/metrics", 30)["metrics"], 60, "it is recorded"
    )
    assert last(shop.upstream) < ended + 1.0


def test_a_load_ends_when_main_is_frozen_or_dead(cluster: Cluster, shop: Shop) -> None:
    cluster.start(1, shop.proxies)
    peer, upstream = cluster["node-1"], shop.upstream
    document = orchestration("parallel", [outage("errors", 300)], load=load(upstream.port))
    for number, most in ((signal.SIGSTOP, limits.LEASE_SECONDS), (signal.SIGKILL, 0.0)):
        wait_until(lambda: cluster.submit(document), 60, "the node has a lease")
        begin = time.monotonic()
        wait_until(lambda begin=begin: last(upstream) > begin, 60, "the load is sent")
        at = time.monotonic()
        peer.signal(number)
        wait_until(lambda at=at: time.monotonic() > max(at, last(upstream)) + 3.0, 60, "the load has ended")
        assert last(upstream) < at + most + 1.0
        if number is signal.SIGSTOP:
            peer.signal(signal.SIGCONT)

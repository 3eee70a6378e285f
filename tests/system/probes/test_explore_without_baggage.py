"""Tests an exploration with real peers, in a shop that does not propagate the baggage header."""

from __future__ import annotations

from raftchaos.subprocesses.local_peer import free_port
from tests.support.processes.cluster_driver import Cluster
from tests.support.services.baggage_service import baggage_service, get_with_baggage


def test_it_finds_two_proxies_on_two_nodes_that_are_each_others_fallback(cluster: Cluster) -> None:
    ports = {name: free_port() for name in ("shop", "prices", "catalogue")}

    def checkout(_: str) -> int:
        return 200 if any(get_with_baggage(ports[name], "") == 200 for name in ("prices", "catalogue")) else 503

    with baggage_service(lambda _: 200) as backend, baggage_service(checkout) as shop:
        proxies = [
            {
                "name": name,
                "listen": f"127.0.0.1:{port}",
                "upstream": f"127.0.0.1:{shop if name == 'shop' else backend}",
            }
            for name, port in ports.items()
        ]
        cluster.start(2, lambda name: proxies[:2] if name == "node-1" else proxies[2:])
        url = f"http://127.0.0.1:{ports['shop']}/"
        served = {"name": "served", "type": "traffic", "parameters": {"proxy": "shop"}, "hiccupSeconds": 3}
        spec = {
            "load": [{"name": "shoppers", "url": url, "requestsPerSecond": 30, "timeoutSeconds": 30}],
            "steadyState": [{**served, "expect": {"errorShareBelow": 0.2}}],
            "explore": {
                "entry": "shop",
                "proxies": ["prices", "catalogue"],
                "faults": [{"name": "down", "type": "http_error"}],
                "identity": "none",
                "durationSeconds": 11,  # This is longer than needed, because a busy machine may stall.
            },
        }
        header = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "weak-spots"}}
        view = cluster.wait_task(cluster.submit({**header, "spec": spec}), 300)
    assert (view["status"], view["verdict"]) == ("completed", "failed"), view
    assert ": prices down + catalogue down; " in view["reason"]
    assert [cell[:2] for cell in view["findings"]["cells"]] == [
        [[0], "held"],
        [[1], "neverTogether"],
        [[0, 1], "broken"],
    ]

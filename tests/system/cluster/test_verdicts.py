"""What a verdict says of a service under traffic: an outage never passes, whether somebody asked or not."""

from __future__ import annotations

import re
from typing import Any

from tests.support.processes.cluster_driver import Cluster, Shop, orchestration, outage

WORKS = [{"name": "requests work", "type": "traffic", "expect": {"errorShareBelow": 0.1}}]


def ended(cluster: Cluster, step: dict[str, Any], **spec: Any) -> dict[str, Any]:
    """The task of one step after its end."""
    return cluster.wait_task(cluster.submit(orchestration("parallel", [step], **spec)), 120)


def test_an_outage_is_observed_or_fails_and_a_slow_service_passes(cluster: Cluster, shop: Shop) -> None:
    shop.start(1)
    view = ended(cluster, outage("nobody asks", 8))
    assert (view["status"], view["verdict"]) == ("completed", "observed"), view
    told = re.fullmatch(r"in (\d+) of (\d+) s every request failed", view["reason"])
    assert told, view["reason"]
    assert 7 <= int(told[2]) <= 9, view["reason"]
    assert int(told[1]) >= int(told[2]) - 2, "in the first and the last second it may not have been active all the time"

    slow = {
        "name": "slow",
        "scenario": "latency",
        "durationSeconds": 10,  # half of it has to be seen, also if this machine stands still for a moment
        "parameters": {"proxy": "web", "latencyMs": 20},
    }
    view = ended(cluster, slow, steadyState=WORKS)
    assert (view["status"], view["verdict"]) == ("completed", "passed"), view
    assert re.match(r"while web was slowed for [\d.]+ s, none of ", view["reason"]), view
    assert view["service"]["clients"].startswith("none of "), view["service"]

    view = ended(cluster, outage("somebody asks", 300), steadyState=WORKS)
    assert (view["status"], view["verdict"]) == ("aborted", "failed"), view
    assert "'requests work'" in view["reason"], view["reason"]
    assert view["service"]["recoveredMs"] is not None, view["service"]
    shop.wait_clean()

"""Tests of verdicts on a service under traffic: an outage never passes, with or without a probe."""

import re
from typing import Any

import pytest

from tests.support.processes.cluster_driver import Cluster, Shop, orchestration, outage

pytestmark = pytest.mark.timing

STEADY_STATE = [{"name": "requests work", "type": "traffic", "expect": {"maxErrorRate": 0.1}}]


def run_step(cluster: Cluster, step: dict[str, Any], **spec: Any) -> dict[str, Any]:
    """Run a task of one step and return its final view."""
    return cluster.wait_task(cluster.submit(orchestration("parallel", [step], **spec)), 120)


def test_an_outage_is_observed_or_fails_and_a_slow_service_passes(cluster: Cluster, shop: Shop) -> None:
    shop.start(1)
    view = run_step(cluster, outage("nobody asks", 8))
    assert (view["status"], view["verdict"]) == ("completed", "observed"), view
    match = re.fullmatch(r"in (\d+) of (\d+) s every request failed", view["reason"])
    assert match, view["reason"]
    assert 7 <= int(match[2]) <= 9, view["reason"]
    assert int(match[1]) >= int(match[2]) - 2, (
        "in the first and the last second it may not have been active all the time"
    )

    slow = {
        "name": "slow",
        "scenario": "latency",
        "durationSeconds": 10,  # Half of the step must be observed, even if this machine stalls briefly.
        "parameters": {"proxy": "web", "latencyMs": 20},
    }
    view = run_step(cluster, slow, steadyState=STEADY_STATE)
    assert (view["status"], view["verdict"]) == ("completed", "passed"), view
    assert re.match(r"while web was slowed for [\d.]+ s, none of ", view["reason"]), view
    assert view["service"]["clientSummary"].startswith("none of "), view["service"]

    view = run_step(cluster, outage("somebody asks", 300), steadyState=STEADY_STATE)
    assert (view["status"], view["verdict"]) == ("aborted", "failed"), view
    assert "'requests work'" in view["reason"], view["reason"]
    assert view["service"]["timeToRecoveryMs"] is not None, view["service"]
    shop.wait_clean()

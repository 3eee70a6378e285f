"""The life of a redirect in a task, with three real peers and a shop whose pool is connected to PostgreSQL."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.host.running_system import RunningSystem, running_system
from tests.support.host.simulated_hosts import Host

pytestmark = [pytest.mark.root, pytest.mark.servers, pytest.mark.release, pytest.mark.timeout(600)]

SHOP_ON_B = "http://10.78.0.2:8000/cart"
CONSENTS = ["closeDatabaseConnections", "disableTls"]


@pytest.fixture
def system(tmp_path: Path) -> Iterator[RunningSystem]:
    with running_system(tmp_path) as system:
        yield system


def write_experiment(host: Host, fault: str, *, allow: list[str] = CONSENTS, **parameters: object) -> None:
    """Write `experiment.json`, with a fault between the shop on the host b and its database."""
    parameters = {"service": "shop", "dependency": "postgres", **parameters}
    spec = {
        "targetNodes": {"names": ["b"]},
        "safety": {"allow": allow, "maxNodes": 1},
        "recoveryTimeoutSeconds": 15,
        "steadyState": [{"name": "cart", "type": "http", "parameters": {"url": SHOP_ON_B}}],
        "steps": [{"name": "database", "scenario": fault, "durationSeconds": 10, "parameters": parameters}],
    }
    document = {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": "cart"},
        "spec": spec,
    }
    (host.folder / "experiment.json").write_text(json.dumps(document))


def output_of(host: Host, arguments: str) -> str:
    """Return what a command prints, whatever its exit code is, without its line breaks."""
    return " ".join(host.run(f"raftchaos {arguments} 2>&1 || true").split())


def wait_for(host: Host, condition: str) -> None:
    host.run(f"timeout 120 bash -c 'until {condition}; do sleep 1; done'")


def submit(host: Host) -> str:
    """Submit `experiment.json`, and return the ID of its task."""
    return str(re.findall(r"cart-\w+", host.run("raftchaos run experiment.json"))[0])


def result_of(host: Host, task: str) -> dict[str, Any]:
    host.run(f"raftchaos task watch {task} || true")
    host.run(f"raftchaos task show {task} -o json > task.json || true")
    result: dict[str, Any] = json.loads((host.folder / "task.json").read_text())
    return result


def outcome_of(host: Host, task: str) -> tuple[str, set[str]]:
    result = result_of(host, task)
    return result["verdict"], {reason["code"] for reason in result["reasons"]}


def test_a_pool_needs_consent_and_its_errors_at_the_switch_do_not_count(system: RunningSystem) -> None:
    write_experiment(system.a, "latency", allow=[], latencyMs=20)
    assert "safety: {allow: [closeDatabaseConnections]}" in output_of(system.a, "run experiment.json")

    write_experiment(system.a, "latency", latencyMs=20)
    assert "on b: redirect closes 3 open connections" in output_of(system.a, "run experiment.json --dry-run")
    result = result_of(system.a, submit(system.a))
    assert result["verdict"] == "passed"
    assert "3 errors at the start of the interception and 3 errors at the end" in result["reason"], (
        "one for each connection"
    )

    write_experiment(system.a, "postgresql_error")  # It affects only writes, and the shop makes none.
    assert outcome_of(system.a, submit(system.a)) == ("inconclusive", {"faultAffectedNothing", "redirectErrorsIgnored"})
    assert not system.b.run("nft list ruleset")


def test_the_calls_of_other_clients_do_not_count_for_a_probe(system: RunningSystem) -> None:
    system.start_client("b", SHOP_ON_B)
    write_experiment(system.a, "latency", latencyMs=300)
    file = system.a.folder / "experiment.json"
    file.write_text(file.read_text().replace("/cart", "/metrics"))
    verdict, codes = outcome_of(system.a, submit(system.a))
    assert (verdict, "dependencyNotUsed" in codes) == ("inconclusive", True), codes


def test_a_pool_that_never_reconnects_fails(system: RunningSystem) -> None:
    system.start_shops(is_repaired=False)
    write_experiment(system.a, "latency", latencyMs=20)
    assert outcome_of(system.a, submit(system.a)) == ("failed", {"notRecoveredFromRedirect"})


def test_a_redirect_is_tried_once_more_if_nft_was_too_slow(system: RunningSystem) -> None:
    slow_once = '[ "$1" = -f ] && mkdir /run/system/was-slow && exec sleep 60'
    (system.b.folder / "slow-nft").write_text(f'#!/bin/sh\n{slow_once}\nexec /usr/sbin/nft "$@"\n')
    write_experiment(system.a, "latency", latencyMs=20)
    system.a.run("raftchaos run experiment.json --dry-run")  # The node tries its features once, also with nft.
    system.b.run("install slow-nft /usr/local/bin/nft")
    result = result_of(system.a, submit(system.a))
    assert result["verdict"] == "passed"
    assert "the interception on b was not active in time at the first attempt" in result["reason"]
    wait_for(system.b, "! nft list ruleset | grep -q table")


def test_a_redirect_outlasts_the_leader(system: RunningSystem) -> None:
    # The leader is on the database's host, and only that peer can resolve the database's name.
    write_experiment(system.a, "latency", latencyMs=20, dependency="10.78.0.1:5432")
    task = submit(system.a)
    wait_for(system.a, "raftchaos fault list | grep -q redirect")
    assert "leader a in term" in output_of(system.a, "status")
    system.a.run("kill -KILL %?advertise")
    assert result_of(system.c, task)["verdict"] == "passed"


def test_a_database_that_is_said_to_be_http_keeps_its_connections(system: RunningSystem) -> None:
    write_experiment(system.a, "http_error", allow=[], speaksHttp=True)
    connections = "ss -Htn state established dport = :5432 | sort"
    before = system.b.run(connections)
    result = result_of(system.a, submit(system.a))
    assert (result["verdict"], "does not respond in HTTP" in result["reason"]) == ("inconclusive", True)
    assert system.b.run(connections) == before != ""

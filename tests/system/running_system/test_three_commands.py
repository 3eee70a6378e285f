"""Tests that follow the guide "Test a running system", and compare each cell with what curl saw."""

import json
from pathlib import Path
from typing import Any, Final

import pytest

from raftchaos.reports import fixes
from tests.support.doc_pages import read_page, shell_commands
from tests.support.host.running_system import PROMETHEUS_URL, SHOP_URL, Request, RunningSystem, running_system

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.servers, pytest.mark.timeout(2400)]

DISCOVER, INIT, RUN = shell_commands(read_page("guides/running-system"))[:3]
CONSENTS: Final = "--allow closeDatabaseConnections --allow disableTls"
PAGE: Final = f"--url {SHOP_URL}"
SHORTER_OUTAGE: Final = "--outage-seconds 15"
HOST_STATE: Final = "nft list ruleset; ip rule; ip -4 route show table all; ip -brief link; ps -o lstart= $SHOP"
SLOW_SECONDS: Final = 1.1
"""The latency limit that `init` gives a page that takes a few milliseconds."""
Cells = dict[tuple[str | None, str], dict[str, Any]]


def start_clients(system: RunningSystem) -> None:
    system.start_client("nginx")
    for host in "bc":
        system.start_client(host, f"http://{host}.example:8000/cart")


def run_experiments(system: RunningSystem, command: str, exit_code: int) -> Cells:
    """Run experiments, check their cells against curl, and return the cells by dependency and fault."""
    states_before = [host.run(HOST_STATE) for host in (system.b, system.c)]
    result = system.a.attempt(f"{command} --report report.json --report report.html", timeout=2100)
    assert result.exit_code == exit_code, result.output
    assert [host.run(HOST_STATE) for host in (system.b, system.c)] == states_before
    report = json.loads((system.a.folder / "report.json").read_text())
    tasks = {entry["task"]["id"]: entry["task"] for entry in report["reports"]}
    for cell in report["matrix"]:
        if cell["outcome"] in ("survived", "degradedAndRecovered") or cell["finding"] == "stayedBroken":
            (affected,) = cell["nodes"]
            (spared,) = {"b", "c"} - {affected}
            client = affected if cell["position"]["dependency"] else "nginx"
            assert outcome_seen_by(system.requests_of(client), tasks[cell["task"]]) == cell["outcome"], cell
            assert outcome_seen_by(system.requests_of(spared), tasks[cell["task"]]) == "survived", cell
    return {(cell["position"]["dependency"], cell["position"]["fault"]): cell for cell in report["matrix"]}


def assert_cell(cell: dict[str, Any], **expected: str) -> None:
    """Check fields of a cell, and show the reason for its verdict if one differs."""
    assert {field: cell[field] for field in expected} == expected, f"{cell['experiment']}: {cell['explanation']}"


def outcome_seen_by(requests: list[Request], task: dict[str, Any]) -> str:
    """Classify the requests from a task's first fault until shortly before its redirect, if any, has ended."""
    start = task["steps"][0]["runs"][0]["activeMs"] / 1000
    end = task["endedMs"] / 1000 - 3
    are_good = [
        request.status == 200 and request.seconds < SLOW_SECONDS
        for request in requests
        if start <= request.started_at <= end
    ]
    assert len(are_good) >= 10
    if all(are_good):
        return "survived"
    return "degradedAndRecovered" if all(are_good[-5:]) else "didNotRecover"


def test_a_call_without_a_timeout_fails_although_nginx_hides_it(tmp_path: Path) -> None:
    with running_system(tmp_path, is_repaired=False) as system:
        start_clients(system)
        system.a.run(f"{INIT} {CONSENTS} {PAGE} {SHORTER_OUTAGE}")
        cells = run_experiments(system, "raftchaos run chaos/experiments/*-redis-server-{slow,down}.yaml", exit_code=1)
        assert_cell(cells["redis-server", "slow"], verdict="passed")
        assert_cell(cells["redis-server", "down"], verdict="failed", advice=fixes.add_timeout("redis-server"))


def test_a_pool_that_never_reconnects_is_found_without_a_page(tmp_path: Path) -> None:
    with running_system(tmp_path, is_repaired=False) as system:
        start_clients(system)
        system.a.run(INIT)
        cells = run_experiments(system, RUN, exit_code=1)
        assert_cell(cells["postgres", "short-outage"], outcome="didNotRecover")
        assert [position for position, cell in cells.items() if cell["task"]][-1] == ("postgres", "short-outage")
        assert {request.status for request in system.requests_of("nginx")[-20:]} == {200}


def test_the_repaired_service_passes(tmp_path: Path) -> None:
    with running_system(tmp_path) as system:
        system.start_prometheus()
        start_clients(system)
        links = json.loads(system.a.run(f"{DISCOVER} -o json 2> /dev/null"))["links"]
        assert {(link["service"], link["dependency"]) for link in links} >= {
            ("nginx", "shop"),
            ("prometheus", "shop"),
            ("shop", "postgres"),
            ("shop", "redis-server"),
            ("shop", "rates"),
        }
        system.a.run(f"{INIT} {CONSENTS} {PAGE} {SHORTER_OUTAGE} --optional redis-server")
        assert json.loads(system.a.run("raftchaos task list -o json"))["tasks"] == []
        cells = run_experiments(system, RUN, exit_code=0)
        events = {fault for dependency, fault in cells if dependency == "postgres"}
        assert events >= {"slow", "errors", "short-outage", "down", "failover"}
        for cell in cells.values():
            assert cell["outcome"] not in ("notTested", "couldNotTell"), cell
        assert_cell(cells["postgres", "errors"], outcome="degradedAndRecovered")
        assert_cell(cells["redis-server", "down"], outcome="survived")


def test_an_objective_can_be_the_steady_state(tmp_path: Path) -> None:
    with running_system(tmp_path) as system:
        system.start_prometheus()
        start_clients(system)
        query = 'rate(shop_requests_total{status="503"}[20s])'
        options = f"--prometheus {PROMETHEUS_URL} --kind errors --below 0.05 --query '{query}'"
        system.a.repeat_until(f"promtool query instant {PROMETHEUS_URL} '{query}'", "=> 0")
        system.a.run(f"raftchaos objective add shop-errors {options}")
        system.a.run("raftchaos init --service shop --steady-state shop-errors")
        cells = run_experiments(
            system, "raftchaos run chaos/experiments/*-{redis-server-slow,postgres-down}.yaml", exit_code=0
        )
        assert [cell["outcome"] for cell in cells.values()] == ["survived", "degradedAndRecovered"], cells


def test_init_writes_the_suite_of_all_services(tmp_path: Path) -> None:
    with running_system(tmp_path) as system:
        start_clients(system)
        result = json.loads(system.a.run("raftchaos init --all -o json 2> /dev/null"))
        links = {(position["service"], position["dependency"]) for position in result["experiments"]}
        assert links >= {("shop", "postgres"), ("shop", "redis-server"), ("shop", "rates")}
        assert {service for service, _ in links} == {"shop", "nginx"}
        assert result["leftOut"]["raftchaos"] == ["raftchaos"]
        system.a.run("raftchaos validate chaos", "raftchaos suite save chaos")
        assert "Kept chaos/suite.yaml" in system.a.run("raftchaos init --all")
        system.a.run("echo '  never: [postgres]' >> chaos/suite.yaml")
        refusal = system.a.attempt("raftchaos init --all")
        assert (refusal.exit_code, "shop-postgres-slow" in refusal.output) == (5, True), refusal.output
        system.a.run("raftchaos suite save chaos --replace", "raftchaos init --all")

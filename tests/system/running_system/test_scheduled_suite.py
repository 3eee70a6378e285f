"""Tests that a cluster on three hosts completes a scheduled suite by itself, while it and the service change."""

import json
import re
from collections import Counter
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from raftchaos.suites.planning.suite_document import new_suite
from tests.support.host.running_system import (
    RunningSystem,
    kill_peer,
    restart_peer,
    running_system,
    start_shop,
    stop_shop,
    wait_for,
)
from tests.support.host.simulated_hosts import Host
from tests.support.processes.cluster_driver import orchestration, wait_until

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.servers, pytest.mark.timeout(1200)]

CELL_BEFORE_MOVE: Final = "shop-postgres-slow"
CELLS_AFTER_MOVE: Final = ("shop-redis-server-short-outage", "shop-redis-server-slow")
INTERLUDE: Final = "shop-q-interlude"
"""An experiment on nginx's host whose file sorts after that of the first cell. The shop moves while it runs."""
NETWORK_STATE: Final = "nft list ruleset; ip rule; ip -4 route show table all; ip -brief link; tc qdisc"


def query(host: Host, command: str) -> Any:
    return json.loads(host.run(f"raftchaos {command} -o json 2> /dev/null"))


def write_suite(host: Host) -> None:
    """Reduce what `init --service` writes to three short cells, and schedule them for a moment from now."""
    host.run("raftchaos init chaos/shop --service shop")
    folder = host.folder / "chaos"
    files = {file.stem.partition("-")[2]: file for file in (folder / "shop").rglob("?-shop-*.yaml")}
    for name in files.keys() - {CELL_BEFORE_MOVE, *CELLS_AFTER_MOVE}:
        files[name].unlink()
    parameters = {"interface": "wire", "ports": 8000, "delayMs": 5}
    delay = {"name": "delay", "scenario": "network_delay", "durationSeconds": 20}
    interlude = orchestration("parallel", [{**delay, "parameters": parameters}], {"names": ["a"]})
    interlude["metadata"]["name"] = INTERLUDE
    files[CELL_BEFORE_MOVE].with_stem(f"1-{INTERLUDE}").write_text(json.dumps(interlude))
    suite = new_suite("chaos", ())
    start = datetime.now(UTC) + timedelta(seconds=20)
    suite["spec"] = {"schedule": {"at": f"{start:%Y-%m-%dT%H:%M:%S}", "runDespiteWarnings": True}}
    (folder / "suite.yaml").write_text(yaml.safe_dump(suite))


def injected_runs(host: Host) -> list[str]:
    """Return the IDs of the runs that a host's peer has logged as injected, which calls no peer."""
    return re.findall(r" injected run=(\S+)", (host.folder / "peer.log").read_text())


def wait_for_fault(host: Host, experiment: str) -> None:
    wait_until(lambda: any(experiment in run for run in injected_runs(host)), 240, f"{experiment} is injected", 0.2)


def kill_leader(system: RunningSystem) -> None:
    """Kill the leader, and start it again once the others have replaced it."""
    name = wait_until(lambda: leader_seen_by(system.a), 60, "there is a leader", 1)
    leader: Host = getattr(system, name)
    kill_peer(leader)
    survivor = next(host for host in system if host is not leader)
    wait_until(lambda: leader_seen_by(survivor) not in (None, name), 60, "an election", 1)
    restart_peer(leader)


def leader_seen_by(host: Host) -> str | None:
    return next((node["name"] for node in query(host, "node list")["nodes"] if node["leader"]), None)


def test_a_scheduled_suite_outlives_two_leaders_and_follows_a_service(tmp_path: Path) -> None:
    with running_system(tmp_path) as system:
        stop_shop(system.c)
        system.start_client("nginx")
        wait_until(lambda: all(node["voter"] for node in query(system.a, "node list")["nodes"]), 120, "all vote", 2)
        networks_before = [host.run(NETWORK_STATE) for host in system]
        write_suite(system.a)
        system.a.run("raftchaos suite save chaos")

        wait_for_fault(system.b, CELL_BEFORE_MOVE)
        wait_for_fault(system.a, INTERLUDE)
        start_shop(system.c)
        wait_for(system.a, "curl -fsm 5 http://c.example:8000/cart")
        stop_shop(system.b)
        for cell in CELLS_AFTER_MOVE:
            wait_for_fault(system.c, cell)
            kill_leader(system)
        wait_until(lambda: query(system.a, "suite list")["runs"][0]["endedMs"], 400, "the run ends", 5)

        system.a.run("raftchaos suite show chaos --report report.json --report report.html", "raftchaos task list")
        report = json.loads((system.a.folder / "report.json").read_text())
        (run,) = query(system.a, "suite list")["runs"]
        assert (run["exitCode"], run["stopReason"], run["counts"]["passed"]) == (0, None, 3)
        assert [cell["nodes"] for cell in report["matrix"]] == [["b"], ["c"], ["c"]]
        assert {entry["task"]["name"] for entry in report["reports"]} == {
            CELL_BEFORE_MOVE,
            INTERLUDE,
            *CELLS_AFTER_MOVE,
        }
        injection_counts = Counter(run_id for host in system for run_id in injected_runs(host))
        assert set(injection_counts.values()) == {1}, injection_counts
        assert [host.run(NETWORK_STATE) for host in system] == networks_before
        assert {request.status for request in system.requests_of("nginx")[-3:]} == {200}

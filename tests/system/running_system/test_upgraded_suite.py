"""A suite from the previous release's `init --all` goes through the documented upgrade and rollback on three hosts.

The shop on a and the worker on b both call the cache on c. Only the worker claims to do without it, so its cell fails.
"""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from raftchaos._version import VERSION
from tests.support.host import web_program
from tests.support.host.named_programs import Program
from tests.support.host.running_system import wait_for
from tests.support.host.simulated_hosts import Host, simulated_hosts
from tests.support.processes.cluster_driver import wait_until
from tests.support.processes.release_wheels import PREVIOUS_VERSION, build_wheels, install_wheel
from tests.support.requirements import require_programs

pytestmark = [pytest.mark.root, pytest.mark.release, pytest.mark.timeout(2400)]

PEER: Final = (
    "raftchaos peer --advertise $(hostname).example --listen 0.0.0.0:7480 --raft-listen 0.0.0.0:7481 --data-dir data"
)
VERDICTS: Final = {"shop-cache-short-outage": "passed", "worker-cache-slow": "failed"}
RESULT_FIELDS: Final = ("position", "task", "verdict", "outcome", "finding", "requests", "endedMs")
RUN_TIMEOUT_SECONDS: Final = 600

type Results = dict[str, dict[str, Any]]


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[list[Host]]:
    require_programs("ip", "nft", "setpriv", "curl")
    with simulated_hosts(tmp_path, "abc") as (a, b, c):
        for host in (a, b, c):
            host.run(f"cd {host.folder}", f"export PATH={host.folder}/environment/bin:$PATH OPENBLAS_NUM_THREADS=1")
            host.run("export RAFTCHAOS_PEER=127.0.0.1:7480")
        Program(c, "cache", "cache 7001", uid=2001, script=web_program.__file__)
        for host, name in ((a, "shop"), (b, "worker")):
            Program(host, name, "shop 8080 10.78.0.3 7001", uid=2002, script=web_program.__file__)
            host.run("while sleep 0.3; do curl -so /dev/null -m 5 http://127.0.0.1:8080/; done &")
        yield [a, b, c]


def install(host: Host, wheel: Path) -> None:
    install_wheel(wheel, host.folder / "environment")


def start_peer(host: Host, options: str = "") -> None:
    host.run(f"{PEER} {options} &>> peer.log &", "PEER=$!")


def found_cluster(hosts: list[Host], wheel: Path) -> None:
    founder, *others = hosts
    for host in hosts:
        install(host, wheel)
    start_peer(founder)
    wait_for(founder, "raftchaos status --wait")
    (token,) = re.findall(r"RAFTCHAOS_JOIN_TOKEN=\S+", founder.run("raftchaos token create --join"))
    for host in others:
        host.run(f"export {token}")
        start_peer(host, "--join a.example:7480")
    wait_for_voters(hosts, PREVIOUS_VERSION)


def ask(host: Host, command: str) -> Any:
    return json.loads(host.run(f"raftchaos {command} --output json 2>> errors"))


def wait_for_voters(hosts: list[Host], version: str) -> None:
    for host in hosts:
        wait_for(host, "raftchaos status --wait | grep '3 of 3 voters'")
        assert ask(host, "status")["version"] == version


def results_of(host: Host, run_id: str) -> Results:
    """Return the parts of a run's results that no upgrade may change, by experiment."""
    cells = ask(host, f"suite show {run_id}")["matrix"]
    return {cell["experiment"]: {field: cell[field] for field in RESULT_FIELDS} for cell in cells if cell["task"]}


def run_suite(host: Host, options: str = "") -> tuple[str, Results]:
    """Run the saved suite, assert its verdicts, and return the run's ID and results."""
    run_id = ask(host, f"suite start chaos {options}")["suiteRun"]["id"]
    watched = host.attempt(f"raftchaos suite watch {run_id}", RUN_TIMEOUT_SECONDS)
    results = results_of(host, run_id)
    assert {name: result["verdict"] for name, result in results.items()} == VERDICTS, watched.output
    assert watched.exit_code == 1
    return run_id, results


def freeze_during_a_run(host: Host) -> tuple[str, str]:
    """Take the first step of an upgrade in the first cell of a run. Return the IDs of the run and of the freeze."""
    run_id = ask(host, "suite start chaos")["suiteRun"]["id"]
    wait_for(host, "raftchaos task list | grep running")
    (freeze,) = ask(host, "freeze add --to $(date -d '2 hours' +%FT%R) --reason upgrade")["freezes"]
    wait_until(lambda: results_of(host, run_id), RUN_TIMEOUT_SECONDS, "the running task has its result", 5)
    return run_id, freeze["id"]


def assert_kept(hosts: list[Host], runs: dict[str, Results]) -> None:
    """Assert that each host shows the results of these runs, and writes the first one's report."""
    for host in hosts:
        assert {run_id: results_of(host, run_id) for run_id in runs} == runs
        report = host.run(f"raftchaos suite show {next(iter(runs))} --report report.html", "cat report.html")
        assert "worker-cache-slow" in report


def test_a_saved_suite_keeps_its_results_and_runs_through_an_upgrade_and_a_rollback(
    hosts: list[Host], tmp_path: Path
) -> None:
    a = hosts[0]
    wheels = build_wheels(tmp_path)
    found_cluster(hosts, wheels.previous)
    a.run(
        "raftchaos init --all --optional worker=cache",
        "find chaos -path '*/experiments/*' ! -name '*shop-cache-short-outage*' ! -name '*worker-cache-slow*' -delete",
        "sed -i '/^spec:/a\\  schedule: {cron: 0 3 29 2 *}' chaos/suite.yaml",
        "raftchaos suite save chaos",
    )
    first_id, first_results = run_suite(a)
    frozen_id, freeze_id = freeze_during_a_run(a)
    earlier_runs = {first_id: first_results, frozen_id: results_of(a, frozen_id)}
    saved = ask(a, "suite show chaos")

    for host in hosts:
        install(host, wheels.current)
        host.run("raftchaos reload")
        assert_kept(hosts, earlier_runs)
    wait_for_voters(hosts, VERSION)
    a.run(f"raftchaos freeze remove {freeze_id}")

    # The saved suite continues the run that the freeze has stopped.
    resumed_id, resumed_results = run_suite(a, "--resume")
    assert earlier_runs[frozen_id].items() <= resumed_results.items()

    # The changelog's conversion keeps the deleted cells out, and the others keep their history.
    a.run("raftchaos init --all", "raftchaos suite save chaos --replace")
    converted_id, _ = run_suite(a)
    earlier_tasks = {cell["earlier"]["task"] for cell in ask(a, f"suite show {converted_id}")["matrix"]}
    assert earlier_tasks == {result["task"] for result in resumed_results.values()}
    assert_kept([a], earlier_runs | {resumed_id: resumed_results})

    for host in hosts:
        rollback = host.run("kill $PEER; wait $PEER", "raftchaos rollback --data-dir data")
        assert "change or delete the suite chaos" in rollback
        install(host, wheels.previous)
        start_peer(host)
    wait_for_voters(hosts, PREVIOUS_VERSION)
    assert_kept(hosts, earlier_runs)
    a.run(f"raftchaos freeze remove {freeze_id}", "raftchaos resume")
    assert ask(a, "suite show chaos")["suite"] == saved["suite"]
    run_suite(a, "--resume")
    for host in hosts:
        assert not re.search(" ERROR |Traceback", (host.folder / "peer.log").read_text())

"""A run finds the service that a cell has left broken, and proves that by restarting it and no other."""

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from tests.support.host.running_system import FILES, start_restartable, wait_for
from tests.support.host.simulated_hosts import Host, simulated_hosts
from tests.support.planned_suites import suite_file
from tests.support.requirements import require_programs
from tests.support.services import fragile_chain

pytestmark = [pytest.mark.root, pytest.mark.release, pytest.mark.timeout(900)]

VISIT: Final = f"curl -so /dev/null -m 10 -w '%{{http_code}}\\n' http://127.0.0.1:{fragile_chain.SHOP_PORT}/cart"
OTHER_EVENTS: Final = ("errors", "long outage", "failover", "start during outage")


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Host]:
    """A host with a peer and the store."""
    require_programs("curl", "ip", "nft", "setpriv", "ss")
    with simulated_hosts(tmp_path, "a") as (host,):
        host.run(
            f"cd {host.folder} && mkdir -m 755 {FILES}",
            f"export PATH={Path(sys.executable).parent}:$PATH OPENBLAS_NUM_THREADS=1 RAFTCHAOS_PEER=127.0.0.1:7480",
            f"raftchaos peer --plugins {FILES} &> peer.log &",
        )
        start(host, "store", port=fragile_chain.STORE_PORT)
        wait_for(host, "raftchaos status --wait")
        yield host


def start(host: Host, name: str, *, port: int | None = None) -> None:
    """Start a program of the chain, and give the peer a command that restarts it."""
    start_restartable(host, name, Path(fragile_chain.__file__).read_text())
    if port is not None:
        wait_for(host, f"ss -Hltn sport = {port} | grep -q .")


def restart_count(host: Host, name: str) -> int:
    return len((host.folder / f"{name}.starts").read_text().split()) - 1


def failed_cell(host: Host, dependencies: dict[str, str], skip: list[dict[str, str]]) -> dict[str, Any]:
    """Run a suite that may restart all of its services, and return the one cell that must fail."""
    services = {
        name: {"dependencies": [dependency], "restartCommands": {name: f"restart-{name}"}}
        for name, dependency in dependencies.items()
    }
    skipped = [*skip, *({"event": event} for event in OTHER_EVENTS)]
    (host.folder / "chaos").mkdir()
    (host.folder / "chaos/suite.yaml").write_text(
        json.dumps(suite_file(allow=["restartService"], services=services, skip=skipped))
    )
    result = host.attempt("raftchaos run chaos --report report.json 2>&1", timeout=800)
    assert result.exit_code == 1, result.output
    cells = json.loads((host.folder / "report.json").read_text())["matrix"]
    failed = [cell for cell in cells if cell["verdict"] == "failed"]
    assert len(failed) == 1, result.output
    return failed[0]


def test_a_caller_that_stays_broken_is_blamed_and_restarted(host: Host) -> None:
    start(host, "pool", port=fragile_chain.POOL_PORT)
    start(host, "reports")
    start(host, "shop", port=fragile_chain.SHOP_PORT)
    host.run(f"while sleep 0.25; do {VISIT}; done > statuses &")
    # A run restarts only services that it tests, so the shop keeps the one event that it survives.
    skip = [{"service": "shop", "event": "short outage"}, {"service": "pool", "event": "slow"}]

    cell = failed_cell(host, {"pool": "store", "shop": "pool"}, skip)

    assert cell["position"] == {"service": "pool", "dependency": "store", "fault": "short-outage"}
    assert (cell["outcome"], cell["blamedInstead"], cell["restartEffect"]) == ("didNotRecover", "shop", "cured")
    (failure,) = json.loads((host.folder / "report.json").read_text())["suiteRun"]["summary"]["failures"]
    assert failure["fix"].startswith("Fix in shop: Make the client for pool")
    assert (restart_count(host, "pool"), restart_count(host, "shop")) == (0, 1)
    statuses = (host.folder / "statuses").read_text().split()
    assert "503" in statuses
    assert set(statuses[-5:]) == {"204"}


def test_a_restart_that_brings_the_work_back_confirms_a_suspicion(host: Host) -> None:
    start(host, "worker")
    wait_for(host, "grep 'job done' worker.log")

    cell = failed_cell(host, {"worker": "store"}, [{"event": "slow"}])

    assert (cell["outcome"], cell["restartEffect"]) == ("didNotRecover", "workReturned")
    reports = json.loads((host.folder / "report.json").read_text())["reports"]
    verdicts = {entry["task"]["id"]: entry["task"]["verdict"] for entry in reports}
    assert verdicts[cell["task"]] == "inconclusive", "the traffic alone proves nothing"
    assert restart_count(host, "worker") == 1
    host.run(": > worker.log")
    wait_for(host, "grep 'job done' worker.log")

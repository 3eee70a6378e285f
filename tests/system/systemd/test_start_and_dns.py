"""The events "start during an outage" and "DNS fails" as `init` writes them, on weak and sound units of real systemd.

Each sound shop is a weak one that has followed its advice.
"""

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from raftchaos.reports import fixes
from tests.support.host.systemd_host import NODE, PLUGINS, REMOTE_ADDRESS, SystemdHost, systemd_host
from tests.support.processes.cluster_driver import wait_until
from tests.support.services import starting_shop
from tests.support.services.starting_shop import Habit

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.timeout(600)]

PROGRAM: Final = f"{Path(sys.executable).resolve()} -S /run/starting_shop.py"
"""Other users may be unable to enter the checkout, or the folders on the way from a virtual environment."""
SHOP_PORT: Final = 8080
INIT: Final = "raftchaos init --service shop --allow restartService --outage-seconds 10 --force"
RESTART: Final = f"raftchaos fault inject process_restart --node {NODE} --set service=shop --duration 60 --wait"
CONSENT: Final = "--allow restartService"


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SystemdHost]:
    """A host with a provider, and with a neighbor of the shop that exits if one of its lookups fails."""
    with systemd_host(tmp_path_factory.mktemp("host")) as host:
        host.run(f"install -m 644 {starting_shop.__file__} /run")
        host.start_remote_service("provider", "NameServer", "sound", REMOTE_ADDRESS)
        lookups = "while getent ahostsv4 provider.test > /dev/null; do sleep 0.5; done"
        host.start_unit("neighbor", f"/bin/sh -c '{lookups}'", "User=bin\nRestart=no")
        host.start_unit("customers", f"{PROGRAM} customers {SHOP_PORT}")
        yield host


def works(host: SystemdHost) -> bool:
    return host.attempt(f"curl -fsm 3 127.0.0.1:{SHOP_PORT}").exit_code == 0


def start_shop(host: SystemdHost, habit: Habit, settings: str = "User=daemon") -> None:
    host.attempt("systemctl reset-failed shop")
    host.start_unit("shop", f"{PROGRAM} shop {SHOP_PORT} {habit}", settings)
    wait_until(lambda: works(host), 30, "the shop works", 0.5)


def run_event(host: SystemdHost, fault: str) -> dict[str, Any]:
    """Let `init` write the experiments, run that of one event, and return its cell."""
    host.run("rm -rf chaos", f"{INIT} < /dev/null")
    file = f"chaos/experiments/*-{fault}.yaml"
    host.run(f"sed -i 's/recoveryTimeoutSeconds: .*/recoveryTimeoutSeconds: 25/' {file}")
    host.attempt(f"raftchaos run {file} --wait --report report.json", timeout=400)
    report = json.loads((host.folder / "report.json").read_text())
    assert not host.run("nft list ruleset")
    host.run("systemctl is-active neighbor")
    cell: dict[str, Any] = report["cell"]
    assert works(host) is (cell["verdict"] == "passed"), cell
    return cell


def test_a_shop_whose_supervisor_gives_up_fails_and_can_be_restarted(host: SystemdHost) -> None:
    start_shop(host, Habit.EXITS)
    cell = run_event(host, "start-during-outage")
    assert (cell["outcome"], cell["advice"]) == ("didNotRecover", fixes.keep_starting("provider"))
    host.run(f"{RESTART} {CONSENT}")
    wait_until(lambda: works(host), 10, "the shop works")


def test_a_shop_that_goes_on_without_its_setup_fails(host: SystemdHost) -> None:
    start_shop(host, Habit.GOES_ON)
    cell = run_event(host, "start-during-outage")
    assert (cell["outcome"], cell["advice"]) == ("didNotRecover", fixes.finish_start("provider"))


@pytest.mark.parametrize(("habit", "settings"), [(Habit.RETRIES, ""), (Habit.EXITS, "RestartSec=3")])
def test_a_shop_that_tries_again_passes_although_it_was_restarted(
    host: SystemdHost, habit: Habit, settings: str
) -> None:
    start_shop(host, habit, f"User=daemon\n{settings}")
    cell = run_event(host, "start-during-outage")
    assert (cell["verdict"], cell["outcome"], cell["finding"]) == ("passed", "degradedAndRecovered", None)


@pytest.mark.parametrize(
    ("habit", "verdict", "advice"),
    [(Habit.KEEPS_FAILED_LOOKUP, "failed", fixes.forget_failed_lookups()), (Habit.RETRIES, "passed", None)],
    ids=["weak", "sound"],
)
def test_only_a_shop_that_keeps_a_failed_lookup_fails_with_dns(
    host: SystemdHost, habit: Habit, verdict: str, advice: str | None
) -> None:
    start_shop(host, habit)
    cell = run_event(host, "dns-failure")
    assert (cell["verdict"], cell["advice"]) == (verdict, advice)


def test_a_silent_name_server_delays_only_the_service(host: SystemdHost) -> None:
    start_shop(host, Habit.RETRIES)
    task = json.loads(host.run("raftchaos fault inject dns_failure --set service=shop --duration 60 -o json"))["id"]
    curl_timed_out = 28
    wait_until(lambda: host.attempt(f"curl -sm 3 127.0.0.1:{SHOP_PORT}").exit_code == curl_timed_out, 30, "a wait")
    host.run("systemctl is-active neighbor")
    host.run(f"raftchaos task cancel {task}")
    host.attempt(f"raftchaos task watch {task}")
    wait_until(lambda: works(host), 30, "the shop works")


def test_a_start_that_the_outage_could_miss_is_left_out(host: SystemdHost) -> None:
    start_shop(host, Habit.RETRIES, "User=bin")
    assert "could not be told apart from neighbor" in host.run(f"COLUMNS=500 {INIT} < /dev/null 2>&1")
    assert not list(host.folder.glob("chaos/experiments/*-start-during-outage.yaml"))


def test_a_stopped_service_is_started_only_with_consent_and_by_a_command(host: SystemdHost) -> None:
    start_shop(host, Habit.RETRIES)
    host.write(f"{PLUGINS}/restart-shop", "#!/bin/sh\nsystemctl restart shop\n", 0o755)
    command = """--set 'command=["restart-shop"]'"""
    host.run("systemctl stop shop")
    assert "no unit that failed" in host.attempt(f"COLUMNS=500 {RESTART} {CONSENT} 2>&1").output
    assert "restartService" in host.attempt(f"COLUMNS=500 {RESTART} {command} 2>&1").output
    assert not works(host)
    host.run(f"{RESTART} {command} {CONSENT}")
    wait_until(lambda: works(host), 10, "the shop works")

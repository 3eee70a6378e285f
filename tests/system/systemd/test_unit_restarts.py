"""Restarts under real systemd: relations between units, instances of templates, and start limits."""

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec
import pytest

from raftchaos.faults.results.service_map import ServiceMap
from tests.support.host.systemd_host import NODE, REMOTE_ADDRESS, SystemdHost, systemd_host
from tests.support.processes.cluster_driver import wait_until
from tests.support.services import starting_shop
from tests.support.services.starting_shop import Habit

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.timeout(600)]

PYTHON: Final = f"{Path(sys.executable).resolve()} -S"
SLEEP: Final = "/bin/sleep 1000"
CRASH_LOOP: Final = "/bin/sh -c 'test ! -e /run/broken && exec sleep 1000'"
LIMIT: Final = "StartLimitIntervalSec=600\nStartLimitBurst=2"
SERVICE_CONSENT: Final = "--allow restartService"
BOTH_CONSENTS: Final = f"--allow restartDependency {SERVICE_CONSENT}"


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SystemdHost]:
    with systemd_host(tmp_path_factory.mktemp("host")) as host:
        yield host


def write_unit(host: SystemdHost, name: str, command: str, unit_settings: str = "", settings: str = "") -> None:
    text = f"[Unit]\n{unit_settings}\n[Service]\nExecStart={command}\nRestart=on-failure\n{settings}\n"
    host.write(f"/etc/systemd/system/{name}.service", text)
    host.run("systemctl daemon-reload")


def start(host: SystemdHost, name: str, command: str = SLEEP, unit_settings: str = "", settings: str = "") -> None:
    write_unit(host, name, command, unit_settings, settings)
    host.run(f"systemctl restart {name}")


def start_server(host: SystemdHost, name: str, port: int) -> None:
    start(host, name, f"{PYTHON} -m http.server --bind 127.0.0.1 {port}")
    host.run(f"curl -sI --retry 60 --retry-delay 1 --retry-connrefused 127.0.0.1:{port}")


def pid_of(host: SystemdHost, unit: str) -> int:
    return int(host.run(f"systemctl show -P MainPID {unit}"))


def restart(host: SystemdHost, options: str, *, is_refused: bool = False) -> str:
    result = host.attempt(
        f"COLUMNS=500 raftchaos fault inject process_restart --node {NODE} --duration 60 --wait {options}"
    )
    assert (result.exit_code != 0) is is_refused, result.output
    return result.output


def also(*services: str) -> str:
    return f"--set 'alsoRestarts={json.dumps(services)}'"


def break_units(host: SystemdHost, *units: str) -> None:
    """Let units with `CRASH_LOOP` fail until systemd gives up, and then remove the cause."""
    host.run("touch /run/broken", f"systemctl kill -s KILL {' '.join(units)}")
    for unit in units:
        wait_until(lambda unit=unit: host.attempt(f"systemctl is-failed {unit}").exit_code == 0, 30, f"{unit} fails")
    host.run("rm /run/broken")


def test_discovery_and_the_fault_agree_with_systemd_on_what_goes_down(host: SystemdHost) -> None:
    start_server(host, "db", 7001)
    relations = ("Requires", "Requisite", "BindsTo", "PartOf", "Wants", "StopPropagatedFrom")
    units = {relation.lower(): f"{relation}=db.service\nAfter=db.service" for relation in relations}
    units |= {"grouped": "PartOf=app.target", "spared": "PartOf=stopped.service"}
    if int(host.run("systemctl --version").split()[1]) >= 253:  # It would be left stopped, which is refused.
        del units["stoppropagatedfrom"]
    host.write("/etc/systemd/system/app.target", "[Unit]\nRequires=db.service\n")
    write_unit(host, "stopped", SLEEP, "Requires=db.service")
    host.run("systemctl start app.target")
    for name, settings in units.items():
        start(host, name, SLEEP, settings)
    before = {name: pid_of(host, name) for name in ("db", *units)}
    service_map = msgspec.json.decode(host.run("raftchaos discover --seconds 1 -o json"), type=ServiceMap)
    bound = service_map.services_named("db")[0].bound_services
    assert bound == ("bindsto", "grouped", "partof", "requires", "requisite")

    for options, cause in [
        (f"--set dependency=db {BOTH_CONSENTS}", "bindsto.service has BindsTo=db.service"),
        (f"--set unit=db.service {also(*bound[:-1])} {BOTH_CONSENTS}", "requisite.service has Requisite=db.service"),
        (f"--set dependency=db {also(*bound)} --allow restartDependency", "does not allow a restart of bindsto"),
        (f"--set dependency=db {also(*bound, 'wants')} {BOTH_CONSENTS}", "would not restart wants"),
    ]:
        assert cause in restart(host, options, is_refused=True)
    assert {name: pid_of(host, name) for name in before} == before

    restart(host, f"--set dependency=db {also(*bound)} {BOTH_CONSENTS}")
    assert {name for name, pid in before.items() if pid_of(host, name) != pid} == {"db", *bound}


def test_a_restart_never_takes_down_the_peer(host: SystemdHost) -> None:
    start(host, "network")
    host.run("mkdir /etc/systemd/system/raftchaos.service.d")
    host.write("/etc/systemd/system/raftchaos.service.d/network.conf", "[Unit]\nRequires=network.service\n")
    host.run("systemctl daemon-reload")
    options = f"--set service=network {also('raftchaos')} {SERVICE_CONSENT}"
    assert "take down this peer" in restart(host, options, is_refused=True)


def test_failed_instances_of_a_template_are_started_despite_their_limit(host: SystemdHost) -> None:
    write_unit(host, "web@", CRASH_LOOP, LIMIT)
    host.run("systemctl start web@1 web@2 web@admin")
    break_units(host, "web@1", "web@2", "web@admin")
    restart(host, f"--set service=web {SERVICE_CONSENT}")
    assert [bool(pid_of(host, unit)) for unit in ("web@1", "web@2", "web@admin")] == [True, True, False]
    break_units(host, "web@2")
    restart(host, f"--set service=web {SERVICE_CONSENT}")
    restart(host, f"--set service=web@admin {SERVICE_CONSENT}")
    assert all(pid_of(host, unit) for unit in ("web@1", "web@2", "web@admin"))


def test_restarts_use_up_no_start_limit_and_bring_back_what_fell_with_a_unit(host: SystemdHost) -> None:
    start(host, "queue", CRASH_LOOP, LIMIT)
    start(host, "consumer", SLEEP, f"{LIMIT}\nBindsTo=queue.service\nAfter=queue.service")
    start(host, "anchor", SLEEP, "After=consumer.service")  # It keeps the unit loaded, as `systemctl enable` would.
    options = f"--set service=queue {also('consumer')} {SERVICE_CONSENT}"
    for _ in range(2):
        restart(host, options)
    host.run("systemctl is-active queue", "systemctl is-active consumer")
    break_units(host, "queue")
    assert not pid_of(host, "consumer")
    restart(host, options)
    wait_until(lambda: pid_of(host, "queue") and pid_of(host, "consumer"), 10, "both run")


@pytest.mark.parametrize(("setting", "comes_back"), [("RestartSec=1", True), ("Restart=no", False)])
def test_a_follower_that_a_failed_start_has_left_down_comes_back_with_its_unit(
    host: SystemdHost, setting: str, comes_back: bool
) -> None:
    checked_start = f"ExecStartPre=/bin/sh -c '! rm /run/fail-once'\n{setting}"
    start(host, "store", SLEEP, "", checked_start)
    start(host, "indexer", SLEEP, "Requires=store.service\nAfter=store.service")
    host.run("touch /run/fail-once")
    options = f"--set service=store {also('indexer')} {SERVICE_CONSENT} --duration 5 --wait"
    host.attempt(f"raftchaos fault inject process_restart --node {NODE} {options}")
    wait_until(lambda: host.attempt("pgrep -f 'systemctl is-activ[e]'").exit_code == 1, 30, "the restart has ended")
    wait_until(lambda: bool(pid_of(host, "indexer")) is comes_back, 10, "the follower is as its unit")
    assert bool(pid_of(host, "store")) is comes_back


def test_a_socket_that_failed_with_its_service_listens_again(host: SystemdHost) -> None:
    host.write("/etc/systemd/system/lazy.socket", "[Socket]\nListenStream=127.0.0.1:7002\n")
    write_unit(host, "lazy", CRASH_LOOP, LIMIT)
    host.run("touch /run/broken", "systemctl start lazy.socket")
    host.attempt("curl -sm 3 127.0.0.1:7002")
    wait_until(lambda: host.attempt("systemctl is-failed lazy.socket").exit_code == 0, 30, "the socket fails")
    host.run("rm /run/broken")
    restart(host, f"--set service=lazy {SERVICE_CONSENT}")
    host.run("systemctl is-active lazy.socket", "systemctl is-active lazy")


def test_a_sound_shop_that_requires_its_dependency_passes_their_restart(host: SystemdHost) -> None:
    program = f"{PYTHON} /run/starting_shop.py"
    host.run(f"install -m 644 {starting_shop.__file__} /run")
    host.start_remote_service("provider", "NameServer", "sound", REMOTE_ADDRESS)
    relation = "Requires=provider.service\nAfter=provider.service"
    start(host, "shop", f"{program} shop 8080 {Habit.RETRIES}", relation, "User=daemon")
    start(host, "customers", f"{program} customers 8080")
    host.run("curl -fs --retry 60 --retry-delay 1 --retry-all-errors 127.0.0.1:8080")
    init = "COLUMNS=500 raftchaos init --service shop --force"
    assert "systemd would also restart shop" in host.run(f"{init} --allow restartDependency")
    assert not list(host.folder.glob("chaos/experiments/*-restart.yaml"))

    host.run(f"{init} {BOTH_CONSENTS}")
    before = pid_of(host, "shop")
    host.run("raftchaos run chaos/experiments/*-restart.yaml --wait --report report.json")
    cell = json.loads((host.folder / "report.json").read_text())["cell"]
    assert (cell["verdict"], cell["finding"]) == ("passed", None)
    assert pid_of(host, "shop") not in (0, before)

"""Tests that the user's project survives whatever happens to a scan."""

import json
import os
import shutil
import signal
import socket
import sys
import time

import pytest

from raftchaos.capture.compose.options import ComposeOptions
from raftchaos.capture.compose.project import Project
from raftchaos.capture.compose.session import running_originals
from raftchaos.common.errors import UsageError
from raftchaos.scan.model.cases import Gap
from tests.support.docker import pausing_scan
from tests.support.docker.images import PYTHON_IMAGE, REDIS_IMAGE
from tests.support.docker.projects import RAFTCHAOS, WAIT_SECONDS, Background, ComposeProject
from tests.support.docker.scripted_shop import ScriptedShop
from tests.support.processes.cluster_driver import wait_until
from tests.support.services import outbound_service

WATCHDOG = "raftchaos.capture.compose.watchdog"


def start_scan(shop: ScriptedShop) -> Background:
    """Start a scan that outlasts the test, and finds nothing unless it blames the shop for its own failure."""
    scan = shop.project.start(RAFTCHAOS, "scan", *shop.scan_options, "--timeout=300", "--report=report.json")
    scan.wait_for("Faults will be injected")
    return scan


def wait_until_restored(project: ComposeProject, state: set[str]) -> None:
    wait_until(lambda: not list(project.folder.rglob("undo.json")), WAIT_SECONDS, "the undo record is carried out")
    assert project.engine_state() == state


@pytest.mark.release
@pytest.mark.parametrize(
    ("victim", "number"),
    [
        *(
            (victim, number)
            for victim in ("sidecar", "--attach", "scan")
            for number in (signal.SIGKILL, signal.SIGSTOP)
        ),
        ("wait", signal.SIGKILL),
        (WATCHDOG, signal.SIGKILL),
    ],
)
def test_a_kill_or_freeze_leaves_nothing_and_is_no_finding(shop: ScriptedShop, victim: str, number: int) -> None:
    project = shop.project
    shop.up()
    before = project.engine_state()
    scan = start_scan(shop)
    if victim == "sidecar":
        name = scan.child("--attach").cmdline()[-1]
        os.kill(int(project.run("docker", "inspect", "--format={{.State.Pid}}", name)), number)
    else:
        (scan.process if victim == "scan" else scan.child(victim)).send_signal(number)

    wait_until_restored(project, before)
    shop.wait_for("ping()", "+PONG")
    scan.process.send_signal(signal.SIGCONT)
    exit_code = scan.process.wait(WAIT_SECONDS)
    if (victim, number) != ("scan", signal.SIGKILL):
        assert exit_code == 4, scan.log.read_text()
        result = project.report().result
        assert (result.stopped_by, result.findings) == (Gap.SIDECAR_FAILED, ())
    assert "Replay:" not in scan.log.read_text()
    assert "Traceback" not in scan.log.read_text()
    assert project.engine_state() == before
    wait_until(lambda: not project.processes(), 60, "all processes have ended")


@pytest.mark.release
def test_a_freeze_that_ends_within_the_lease_discards_the_trial(shop: ScriptedShop) -> None:
    scan = shop.project.start(
        RAFTCHAOS, "scan", *shop.scan_options, "--check=timeout", "--timeout=4", "--report=report.json"
    )
    sidecar = scan.child("--attach").cmdline()[-1]
    scan.wait_for("Faults will be injected")
    shop.project.run("sh", "-c", f"docker pause {sidecar}; sleep 3; docker unpause {sidecar}")
    assert scan.process.wait(WAIT_SECONDS) == 4, scan.log.read_text()
    result = shop.project.report().result
    assert (result.stopped_by, result.findings) == (Gap.SIDECAR_FAILED, ())


@pytest.mark.release
def test_a_pause_of_the_copy_ends_with_the_lease_of_a_frozen_scan(shop: ScriptedShop) -> None:
    project = shop.project
    shop.up()
    before = project.engine_state()
    scan = project.start(sys.executable, pausing_scan.__file__)
    scan.wait_for("paused ")
    copy = scan.log.read_text().partition("paused ")[2].split()[0]

    def status() -> str:
        return project.run("docker", "inspect", "--format={{.State.Status}}", copy).strip()

    assert status() == "paused"
    wait_until(lambda: status() != "paused", WAIT_SECONDS, "the pause has ended")
    assert status() == "running"  # At the end of the watchdog's own lease, the copy would be removed instead.
    scan.process.send_signal(signal.SIGCONT)
    assert scan.process.wait(WAIT_SECONDS) == 0, scan.log.read_text()
    assert "the scan has ended, because it was suspended" in scan.log.read_text()
    assert project.engine_state() == before


def test_the_lease_and_the_undo_record_outlast_the_watchdog(shop: ScriptedShop) -> None:
    project = shop.project
    shop.up()
    before = project.engine_state()
    capture = shop.capture()
    assert "another raftchaos command" in project.run(RAFTCHAOS, "exec", shop.peer, "--compose=shop", codes=(5,))
    watchdog = capture.child(WATCHDOG)
    sidecar = capture.child("--attach").cmdline()[-1]
    capture.process.send_signal(signal.SIGSTOP)
    os.killpg(watchdog.pid, signal.SIGSTOP)
    project.run("docker", "pause", sidecar)
    os.killpg(watchdog.pid, signal.SIGKILL)
    capture.process.kill()

    shop.wait_for("ping(timeout=1)", "+PONG")  # Only the kernel is left to end the capture.
    project.run(RAFTCHAOS, "scan", *shop.scan_options, "--dry-run")
    assert project.engine_state() == before


@pytest.mark.release
def test_a_kill_while_the_original_stops_starts_it_again(shop: ScriptedShop) -> None:
    shop.write(stop_signal="SIGWINCH", stop_grace_period="5s")
    shop.up()
    before = shop.project.engine_state()
    shop.evaluate("os.environ.update(FIRST_RUN='1')")
    scan = shop.project.start(RAFTCHAOS, "scan", *shop.scan_options)
    scan.child("stop")
    scan.process.kill()
    wait_until_restored(shop.project, before)
    shop.wait_for("'FIRST_RUN' in os.environ", False)


def test_the_service_keeps_its_address_and_survives_repeated_interrupts(shop: ScriptedShop) -> None:
    shop.services["migrate"] = {"image": REDIS_IMAGE}
    shop.services["cache"]["networks"] = ["default"]
    shop.write(networks=["default"], depends_on=["cache", "migrate"])
    shop.up()
    shop.project.compose("stop", "migrate")
    own_address = "socket.gethostbyname('shop')"
    address = shop.evaluate(own_address)
    before = shop.project.engine_state()
    capture = shop.capture()
    assert shop.evaluate(own_address) == address
    capture.process.terminate()
    while capture.process.poll() is None:
        capture.process.send_signal(signal.SIGINT)
        time.sleep(0.1)
    wait_until_restored(shop.project, before)
    shop.wait_for(own_address, address)


def test_only_what_the_scan_has_created_is_removed(shop: ScriptedShop) -> None:
    shop.sections["volumes"] = {"old": {}, "new": {}}
    shop.services["cache"]["volumes"] = ["old:/old", "/anonymous"]
    shop.write(volumes=[*shop.service["volumes"], "old:/old", "new:/new", "/anonymous"])
    shop.project.compose("up", "--detach", "--scale=cache=2", "cache")
    shop.project.compose("stop")
    shop.project.write({"orphan": shop.services["cache"]}, "old.yaml", **shop.sections)
    shop.project.compose("--file=old.yaml", "create")
    shop.project.environment["COMPOSE_REMOVE_ORPHANS"] = "true"
    before = shop.project.engine_state()
    start_scan(shop).process.kill()
    wait_until_restored(shop.project, before)


def test_problems_are_reported_before_anything_changes(shop: ScriptedShop) -> None:
    project = shop.project
    shop.services["outside"] = {"image": REDIS_IMAGE, "network_mode": "host", "profiles": ["other"]}
    shop.write(environment={"DATABASE": "${DATABASE:-test}"})
    shop.up()
    shop.evaluate("os.environ.update(FIRST_RUN='1')")
    before = project.engine_state()
    client = project.folder / "docker"  # The kernel refuses the rules of a sidecar without its capability.
    client.write_text(f'#!/bin/bash\nexec {shutil.which("docker")} "${{@/NET_ADMIN/CHOWN}}"')
    client.chmod(0o755)
    peer = project.start_peer()
    for variables, service, problem in [
        ([], "shpo", "has no service 'shpo'"),
        ([], "outside", "network_mode: host"),
        (["DOCKER_HOST=unix:///nowhere"], "shop", "no Docker engine responds"),
        (["DOCKER_HOST=tcp://192.0.2.1:2375"], "shop", "--docker-host tcp://192.0.2.1:2375"),
        (["DATABASE=production"], "shop", "other values of DATABASE"),
        ([f"RAFTCHAOS_SIDECAR_IMAGE={REDIS_IMAGE}"], "shop", "the sidecar cannot run"),
        ([f"PATH={project.folder}:{os.environ['PATH']}"], "shop", "cannot capture connections"),
    ]:
        for command in (["scan", f"--url={shop.url}"], ["doctor", peer, "--output=json"]):
            assert problem in project.run("env", *variables, RAFTCHAOS, *command, f"--compose={service}", codes=(2, 5))
    project.run(RAFTCHAOS, "doctor", peer, "--compose=shop")
    assert project.engine_state() == before
    assert shop.evaluate("'FIRST_RUN' in os.environ")


@pytest.mark.release
def test_a_scan_that_was_suspended_does_not_claim_what_the_user_has_created(shop: ScriptedShop) -> None:
    project = shop.project
    shop.sections["volumes"] = {"data": {}}
    shop.write(volumes=[*shop.service["volumes"], "data:/data"])
    empty = project.engine_state()
    client = project.folder / "docker"
    client.write_text(f'#!/bin/bash\n[[ "$*" = *--no-start* ]] && kill -STOP $PPID\nexec {shutil.which("docker")} "$@"')
    client.chmod(0o755)
    scan = project.start("env", f"PATH={project.folder}:{os.environ['PATH']}", RAFTCHAOS, "scan", *shop.scan_options)
    wait_until(lambda: list(project.folder.rglob("undo.json")), WAIT_SECONDS, "the undo record is written")
    wait_until_restored(project, empty)
    shop.up()
    before = project.engine_state()
    scan.process.send_signal(signal.SIGCONT)
    assert scan.process.wait(WAIT_SECONDS) != 0
    assert project.engine_state() == before
    assert "Traceback" not in scan.log.read_text()


@pytest.mark.release
def test_a_stopped_service_with_other_data_than_its_files_is_refused(shop: ScriptedShop) -> None:
    volumes = shop.service["volumes"]
    shop.sections["volumes"] = {"test": {}, "real": {}}
    shop.write(volumes=[*volumes, "test:/data"])
    shop.project.compose("create")
    shop.write(volumes=[*volumes, "real:/data"], command=["other"])
    assert "other values of `command`, `volumes`" in shop.project.run(RAFTCHAOS, "scan", *shop.scan_options, codes=(2,))


@pytest.mark.release
async def test_bind_mounts_are_compared_with_the_files(shop: ScriptedShop) -> None:
    options = ComposeOptions("shop", (f"--project-directory={shop.project.folder}",))
    (shop.project.folder / "test").mkdir()
    shop.sections |= {key: {"file": {"file": "shop.py"}} for key in ("secrets", "configs")}
    shop.write(volumes=["./test/:/data/", "/anonymous"], secrets=["file"], configs=["file"], tmpfs=["/tmp"])
    shop.project.compose("create")
    assert await running_originals(await Project.load(options)) == []
    for other_volumes in (["./real:/data"], []):
        shop.write(volumes=other_volumes)
        with pytest.raises(UsageError, match="other values of `volumes`"):
            await running_originals(await Project.load(options))


@pytest.mark.release
def test_during_a_build_the_project_is_locked_and_new_volumes_are_the_users(shop: ScriptedShop) -> None:
    project = shop.project
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(WAIT_SECONDS)
        step = ["python3", "-c", f"import socket; socket.create_connection({server.getsockname()}).recv(1)"]
        (project.folder / "Dockerfile").write_text(f"FROM {PYTHON_IMAGE}\nRUN {json.dumps(step)}\n")
        project.environment["DOCKER_BUILDKIT"] = "0"
        del shop.service["image"]
        shop.sections["volumes"] = {"data": {}}
        shop.services["cache"]["volumes"] = ["data:/data"]
        shop.write(build={"context": ".", "network": "host"})
        command = (RAFTCHAOS, "scan", *shop.scan_options, "--dry-run")
        scan = project.start(*command)
        with server.accept()[0]:
            project.compose("run", "--rm", "cache", "redis-cli", "--version")
            as_other_user = ("env", f"XDG_STATE_HOME={project.folder}/other")
            assert "another raftchaos command" in project.run(*as_other_user, *command, codes=(5,))
    assert scan.process.wait(WAIT_SECONDS) == 0, scan.log.read_text()
    assert f"{project.folder.name}_data" in project.engine_state()


@pytest.mark.release
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_the_copy_has_time_to_save_the_users_data(shop: ScriptedShop, number: int) -> None:
    saved = shop.project.folder / "saved"
    saved.touch()
    shop.write(volumes=[*shop.service["volumes"], "./saved:/saved"])
    saved.chmod(0o666)
    before = shop.project.engine_state()
    scan = start_scan(shop)
    save_slowly = "lambda: __import__('time').sleep(2) or Path('/saved').write_text('cart')"
    shop.evaluate(f"bool(__import__('atexit').register({save_slowly}))")
    scan.process.send_signal(number)
    wait_until_restored(shop.project, before)
    assert saved.read_text() == "cart"


@pytest.mark.release
def test_a_network_that_differs_from_the_files_is_not_replaced(shop: ScriptedShop) -> None:
    shop.project.compose("up", "--detach", "cache")
    before = shop.project.engine_state()
    shop.sections["networks"]["back"] = {}
    shop.write()
    assert "_back has other settings" in shop.project.run(RAFTCHAOS, "scan", *shop.scan_options, codes=(2,))
    assert shop.project.engine_state() == before
    shop.project.compose("up", "--detach", "--force-recreate")
    shop.wait_for("ping()", "+PONG")


def test_only_a_write_to_another_machine_needs_permission(shop: ScriptedShop) -> None:
    project = shop.project
    received = project.folder / "received"
    project.run("ip", "netns", "add", "other")
    project.callback(project.run, "ip", "netns", "delete", "other")
    for command in (
        "link add wire type veth peer name wire netns other",
        "address add 203.0.113.1/24 dev wire",
        "link set wire up",
        "-n other address add 203.0.113.7/24 dev wire",
        "-n other link set wire up",
    ):
        project.run("ip", *command.split())
    servers = (sys.executable, outbound_service.__file__, "servers", "")
    project.start("ip", "netns", "exec", "other", *servers, str(received)).wait_for("ready")
    project.start(*servers, os.devnull).wait_for("ready")
    shop.write(extra_hosts=["mail.example:203.0.113.7", "desk:host-gateway"], environment={"SMTP_HOST": "mail.example"})
    shop.up()
    mail = "__import__('smtplib').SMTP(host, 2525, 'shop').sendmail('a@b.c', 'd@e.f', '')"
    mails = f"[{mail} for host in ('desk', 'mail.example')]"
    read = "__import__('urllib.request').request.urlopen('http://mail.example:8080').status"
    options = ("--compose=shop", f"--url=POST {shop.url} ping(), {mails}, {read}")

    output = project.run(RAFTCHAOS, "scan", *options, codes=(4,))
    assert "times:\n  the service sends mail to mail.example:2525 (at 203.0.113.7:2525)\nhint:" in output
    assert not received.exists() or "mail" not in received.read_text()

    result = project.scan(*options, "--allow-traffic=mail.example:2525", "--max-duration=10s", codes=(0, 1, 4)).result
    traffic = {entry.address: entry.traffic for entry in result.untouched_destinations if entry.traffic}
    assert traffic == {"mail.example:2525": ("mail",), "mail.example:8080": ("read",)}
    assert received.read_text().count("mail") > 2

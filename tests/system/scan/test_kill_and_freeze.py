"""Tests that kill or freeze a process of a scan during a fault, and observe the result from outside.

The scanned request is sound, so any finding would be false.
"""

import contextlib
import json
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import psutil
import pytest

from raftchaos.common import limits
from raftchaos.common.subprocesses.ports import free_port
from tests.support.account_project import Project, project, proxy_option
from tests.support.live_scans import live_scan
from tests.support.processes.cluster_driver import command_line_of, wait_until
from tests.support.processes.http_traffic import probe
from tests.support.services import account_service
from tests.support.services.account_service import PROFILE_TIMEOUT_SECONDS

__all__ = ["project"]  # fixtures

pytestmark = pytest.mark.timing

PROMISED_SECONDS = 3.0
SCAN_TIMEOUT_SECONDS = PROFILE_TIMEOUT_SECONDS + 2
HELD_SECONDS = 1.0
"""A call that takes this long has met the fault."""
WAIT_SECONDS = 30


def open_calls(service: psutil.Process) -> set[int]:
    """Return the local ports of the connections that the service has opened, and on which it still waits."""
    try:
        connections = service.net_connections("tcp4")
    except psutil.NoSuchProcess:
        return set()
    listening = {each.laddr.port for each in connections if each.status == psutil.CONN_LISTEN}
    return {each.laddr.port for each in connections if each.status == psutil.CONN_ESTABLISHED} - listening


def wait_for_held_calls(service: psutil.Process) -> set[int]:
    """Return those of the `open_calls` that last for `HELD_SECONDS`, as soon as there are any."""
    first_seen_at: dict[int, float] = {}

    def held_calls() -> set[int]:
        now = time.monotonic()
        return {port for port in open_calls(service) if now - first_seen_at.setdefault(port, now) >= HELD_SECONDS}

    return wait_until(held_calls, WAIT_SECONDS, "a fault holds a call")


@dataclass(frozen=True)
class HangingScan:
    """A scan whose fault holds a call of the service."""

    project: Project
    process: subprocess.Popen[bytes]
    service: psutil.Process
    held_calls: set[int]
    own_processes: Sequence[psutil.Process]
    """The scan and all that it has started."""
    own_ports: Sequence[int]
    """The ports on which those listen."""

    @property
    def proxy_process(self) -> psutil.Process:
        (process,) = (each for each in self.own_processes if "raftchaos.scan.proxies.process" in command_line_of(each))
        return process

    def assert_fault_ends_in_time(self) -> None:
        wait_until(lambda: not self.held_calls & open_calls(self.service), PROMISED_SECONDS, "the held call ends", 0.01)

    def assert_inconclusive(self, reason: str) -> None:
        report = self.project.output_of(self.process, code=4)
        assert (report["verdict"], report["result"]["findings"]) == ("inconclusive", [])
        assert reason in self.project.errors.read_text()

    def assert_nothing_is_left(self) -> None:
        project = self.project
        users_pids = {process.pid for _, process in project.endless}
        wait_until(lambda: {each.pid for each in project.processes()} == users_pids, WAIT_SECONDS, "the processes end")
        assert {probe(port)[2] for port in self.own_ports} == {"ConnectionRefusedError"}
        assert [*project.runtime_folder.iterdir(), *project.temporary_folder.iterdir()] == []
        assert not list(project.folder.glob("state/*/*"))


@contextlib.contextmanager
def hanging_scan(project: Project, *, is_captured: bool = True) -> Iterator[HangingScan]:
    options = ["--check=timeout", f"--timeout={SCAN_TIMEOUT_SECONDS}", f"--url={project.origin}/profile"]
    if is_captured:
        options += ["--", *project.service]
    else:
        port = free_port()
        project.start_service(port)
        options.append(proxy_option("users", port, project.dependency_port))

    with project.start_scan(*options) as scan:
        wait_until(lambda: "Faults will be injected" in project.errors.read_text(), WAIT_SECONDS, "the trials begin")
        root = psutil.Process(scan.pid)
        processes = [root, *root.children(recursive=True)]
        sockets = [connection for process in processes for connection in process.net_connections("tcp4")]
        ports = [connection.laddr.port for connection in sockets if connection.status == psutil.CONN_LISTEN]
        (service,) = (each for each in project.processes() if command_line_of(each)[1:2] == [account_service.__file__])
        yield HangingScan(project, scan, service, wait_for_held_calls(service), processes, ports)


@pytest.mark.parametrize(
    ("is_captured", "kills_group"),
    [
        pytest.param(True, False, id="command"),
        pytest.param(True, True, id="command, process group", marks=pytest.mark.gate),
        pytest.param(False, False, id="running service"),
        pytest.param(False, True, id="running service, process group"),
    ],
)
def test_a_killed_scan_leaves_nothing(project: Project, is_captured: bool, kills_group: bool) -> None:
    with hanging_scan(project, is_captured=is_captured) as scan:
        (os.killpg if kills_group else os.kill)(scan.process.pid, signal.SIGKILL)
        scan.assert_fault_ends_in_time()
        scan.assert_nothing_is_left()


@pytest.mark.parametrize(
    ("is_captured", "further_seconds"),
    [
        pytest.param(True, 0, id="command", marks=pytest.mark.gate),
        pytest.param(False, 0, id="running service"),
        pytest.param(True, SCAN_TIMEOUT_SECONDS, id="beyond the timeout"),
    ],
)
def test_a_frozen_scan_loses_its_fault_and_is_inconclusive(
    project: Project, is_captured: bool, further_seconds: float
) -> None:
    with hanging_scan(project, is_captured=is_captured) as scan:
        os.killpg(scan.process.pid, signal.SIGSTOP)  # Ctrl-Z also stops the whole group.
        scan.assert_fault_ends_in_time()
        assert probe(project.port, "/profile", timeout=1)[2] == 200
        time.sleep(further_seconds)
        os.killpg(scan.process.pid, signal.SIGCONT)
        scan.assert_inconclusive("because it was suspended")
        scan.assert_nothing_is_left()


def test_a_killed_proxy_process_makes_the_scan_inconclusive(project: Project) -> None:
    with hanging_scan(project) as scan:
        scan.proxy_process.kill()
        scan.assert_fault_ends_in_time()
        scan.assert_inconclusive("because its proxy process has exited or does not respond")
        scan.assert_nothing_is_left()


@pytest.mark.parametrize("is_captured", [True, False], ids=["command", "running service"])
def test_a_frozen_proxy_process_is_killed_and_makes_the_scan_inconclusive(project: Project, is_captured: bool) -> None:
    with hanging_scan(project, is_captured=is_captured) as scan:
        proxy_process = scan.proxy_process
        proxy_process.suspend()
        # Its own timer cannot end the fault, so that lasts until the scan gives up on it.
        proxy_process.wait(limits.CONTROL_CALL_TIMEOUT + PROMISED_SECONDS)
        scan.assert_inconclusive("because its proxy process has exited or does not respond")
        scan.assert_nothing_is_left()


def test_the_next_scan_removes_the_files_of_one_that_was_killed_with_its_proxy_process(project: Project) -> None:
    with hanging_scan(project) as scan:
        proxy_process = scan.proxy_process
        proxy_process.suspend()
        scan.process.kill()
        proxy_process.kill()
        wait_until(lambda: not project.processes(), WAIT_SECONDS, "the processes end")
        assert os.listdir(project.temporary_folder)
        project.scan("--dry-run", f"--url={project.origin}/profile", "--", *project.service, code=0)
        scan.assert_nothing_is_left()


def test_a_scan_whose_terminal_is_closed_writes_its_report(project: Project) -> None:
    options = ["--check=timeout", "--report=scan.json", f"--url={project.origin}/profile", "--", *project.service]
    user, terminal = os.openpty()
    with (
        live_scan() as command,
        subprocess.Popen(
            ["setsid", "--ctty", *command, *options],
            cwd=project.folder,
            env=project.environment | {"TERM": "xterm"},
            stdin=terminal,
            stdout=terminal,
            stderr=terminal,
        ) as scan,
    ):
        os.close(terminal)
        with open(user, "rb") as screen:
            assert any(b"Faults will be injected" in line for line in screen)
        assert scan.wait(WAIT_SECONDS) == 128 + signal.SIGHUP
    assert json.loads((project.folder / "scan.json").read_text())["verdict"] == "inconclusive"


def run_halt(project: Project, *options: str) -> subprocess.CompletedProcess[str]:
    """Run `raftchaos halt` in a network namespace of its own, where no peer can answer at the default address."""
    halt = shlex.join([sys.executable, "-m", "raftchaos.cli.main", "halt", *options])
    command = ["unshare", "--net", "sh", "-c", f"ip link set lo up && exec {halt}"]
    return subprocess.run(
        command, cwd=project.folder, env=project.environment, capture_output=True, text=True, timeout=60, check=False
    )


@pytest.mark.root
def test_a_halt_ends_a_scan_and_confirms_its_reverts(project: Project) -> None:
    with hanging_scan(project) as scan:
        halt = run_halt(project, "--output=json")
        assert (halt.returncode, json.loads(halt.stdout)) == (0, {"haltedScans": 1}), halt.stderr
        assert not scan.held_calls & open_calls(scan.service)
        scan.assert_inconclusive("halted by `raftchaos halt`")
        scan.assert_nothing_is_left()
    assert run_halt(project).returncode == 3


@pytest.mark.root
def test_a_frozen_scan_confirms_no_halt_and_ends_when_it_runs_again(project: Project) -> None:
    with hanging_scan(project) as scan:
        scan.process.send_signal(signal.SIGSTOP)
        try:
            assert run_halt(project).returncode == 6
        finally:
            scan.process.send_signal(signal.SIGCONT)
        scan.assert_inconclusive("halted by `raftchaos halt`")

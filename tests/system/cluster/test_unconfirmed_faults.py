"""Tests every command against every failure that leaves a fault behind.

The fault is a file, so whether it is still active is seen from outside. Each failure has one cluster, on which the
whole table of commands is run at each stage.
"""

import contextlib
import json
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import psutil
import pytest

from tests.support.processes.cluster_driver import Cluster, run_raftchaos, wait_until
from tests.support.processes.stuck_plugin import write_stuck_plugin

NODE = "node-3"
REASSURANCE = re.compile(r"(is|are) reverted|no active (runs|faults)|safe to start +yes|≤")


class Row(NamedTuple):
    """A command, in which TASK stands for the ID of the task."""

    command: str
    exit_code: int
    """The code while the fault is left behind. Commands that merely display something exit with 0."""
    exit_code_afterward: int = 0
    """The code once the fault is reverted or dismissed."""
    needs_member: bool = False


TASK_OUTCOME = -1
"""Stands for the exit code that follows from the task's verdict."""
COMMANDS = (
    Row("status", 0),
    Row("task list", 0),
    Row("task show TASK", 0),
    Row("task watch TASK", 6, TASK_OUTCOME),
    Row("task cancel TASK", 6),
    Row("fault revert TASK", 6),
    Row("fault list", 6),
    Row("report TASK --format markdown", 0),
    Row("report TASK --format junit", 0),
    Row("report TASK --format html", 0),
    Row("node list", 0, needs_member=True),
    Row(f"node drain {NODE} --wait", 6, needs_member=True),
    Row(f"node show {NODE}", 0, needs_member=True),
    Row("halt", 6),
    Row("resume", 6),
)


class Scene:
    """A cluster of three, in which `raftchaos run --wait` has injected a fault on `NODE`."""

    def __init__(self, cluster: Cluster, folder: Path, waiting_command: subprocess.Popen[str]) -> None:
        self.peer = cluster["node-1"]
        self.node = cluster[NODE]
        self.effect = folder / "active"
        self.repair = (folder / "repaired").touch
        self._waiting_command = waiting_command
        wait_until(self.effect.exists, 120, "the fault is on")
        (self.task,) = (task["id"] for task in self.peer.get("/api/v1/tasks")["tasks"])
        self.run = f"{self.task}/1/0/{NODE}/1"
        wait_until(lambda: self._run_status() != "granted", 60, "the cluster knows that the fault is on")

    def _run_status(self) -> str:
        return str(self.peer.get(f"/api/v1/tasks/{self.task}")["steps"][0]["runs"][0]["status"])

    def signal_all_processes(self, number: int) -> None:
        for process in (psutil.Process(self.node.pid), *self.node.children()):
            with contextlib.suppress(psutil.NoSuchProcess):
                process.send_signal(number)

    def assert_admits_fault(self, command: str, exit_code: int, output: str, expected_code: int) -> None:
        assert self.effect.exists()
        assert (exit_code, self.run in output) == (expected_code, True), f"{command}\n{output}"
        assert not REASSURANCE.search(output), f"{command}\n{output}"

    def check_waiting_command(self) -> None:
        output, _ = self._waiting_command.communicate(timeout=180)
        self.assert_admits_fault("run --wait", self._waiting_command.returncode, output, 6)

    def results(self, *, is_member: bool) -> Iterator[tuple[Row, int, str]]:
        for row in COMMANDS:
            if is_member or not row.needs_member:
                result = self.peer.cli(*row.command.replace("TASK", self.task).split())
                yield row, result.returncode, result.stdout + result.stderr

    def code_afterward(self, row: Row) -> int:
        if row.exit_code_afterward != TASK_OUTCOME:
            return row.exit_code_afterward
        return {"failed": 1, "inconclusive": 4}[self.peer.get(f"/api/v1/tasks/{self.task}")["verdict"]]

    def metric(self) -> dict[str, float]:
        samples = re.findall(r'^raftchaos_unconfirmed_reverts\{status="(\w+)"\} (.+)', self.peer.get("/metrics"), re.M)
        return {status: float(value) for status, value in samples if float(value)}

    def check_left_behind(self, status: str, *, is_member: bool) -> None:
        for row, exit_code, output in self.results(is_member=is_member):
            self.assert_admits_fault(row.command, exit_code, output, row.exit_code)
        assert self.metric() == {status: 1}
        assert f"a revert is not confirmed at {NODE}" in self.peer.status()["unsafeReasons"]

    def check_removal_and_dismissal(self, status: str) -> None:
        removal = self.peer.cli("node", "remove", NODE)
        self.assert_admits_fault("node remove", removal.returncode, removal.stdout, 6)
        assert f"{NODE} (removed)" in removal.stdout
        self.check_left_behind(status, is_member=False)

        assert self.peer.cli("fault", "dismiss", self.task).returncode != 0, "a fault is dismissed by its own name"
        assert self.peer.cli("fault", "dismiss", self.run, "--reason", "rebuilt").returncode == 0
        for row, exit_code, output in self.results(is_member=False):
            output = re.sub("safe to start +yes", "", output)  # That is now the operator's decision.
            self.assert_admits_fault(row.command, exit_code, output, self.code_afterward(row))
            assert "dismissed by" in output
        assert self.metric() == {"dismissed": 1}
        audit_lines = self.peer.get("/api/v1/audit")["lines"]
        accepted = [line for line in audit_lines if line["kind"] == "dismissFault" and line["outcome"]["code"] == "ok"]
        assert [line["fields"] for line in accepted] == [{"run": self.run, "reason": "rebuilt"}]


@contextlib.contextmanager
def injected_fault(cluster: Cluster, folder: Path, seconds: float) -> Iterator[Scene]:
    file = folder / "stuck.yaml"
    file.write_text(json.dumps(write_stuck_plugin(folder, NODE, seconds)))
    cluster.config["plugins"] = str(folder / "plugins")
    cluster.start(3)
    wait_until(lambda: len(cluster["node-1"].status()["quorum"]["voters"]) == 3, 60, "all three vote")
    address = f"127.0.0.1:{cluster['node-1'].api}"
    command = [sys.executable, "-m", "raftchaos.cli.main", "run", str(file), "--wait", "--peer", address]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            yield Scene(cluster, folder, process)
        finally:
            process.kill()


@pytest.mark.timeout(600)
def test_a_revert_that_fails(cluster: Cluster, tmp_path: Path) -> None:
    with injected_fault(cluster, tmp_path, seconds=1) as scene:
        scene.check_waiting_command()
        scene.check_left_behind("revertFailed", is_member=True)
        scene.node.stop()
        scene.node.start()
        wait_until(lambda: scene.node.status()["activeFaults"], 60, "the restarted peer lists the fault")
        assert 'raftchaos_active_faults{fault="custom"} 1' in scene.node.get("/metrics")
        scene.check_removal_and_dismissal("revertFailed")


@pytest.mark.timeout(600)
def test_a_peer_whose_processes_are_all_killed(cluster: Cluster, tmp_path: Path) -> None:
    with injected_fault(cluster, tmp_path, seconds=300) as scene:
        scene.signal_all_processes(signal.SIGSTOP)  # Otherwise, the last process would revert the fault.
        scene.signal_all_processes(signal.SIGKILL)
        scene.repair()
        scene.check_waiting_command()
        scene.check_left_behind("nodeLost", is_member=True)
        scene.check_removal_and_dismissal("nodeLost")
        assert run_raftchaos("fault", "revert", "--all").returncode == 0
        assert not scene.effect.exists()


@pytest.mark.timeout(600)
def test_a_peer_whose_processes_are_all_frozen_for_a_while(cluster: Cluster, tmp_path: Path) -> None:
    with injected_fault(cluster, tmp_path, seconds=300) as scene:
        scene.signal_all_processes(signal.SIGSTOP)
        scene.repair()
        scene.check_waiting_command()
        scene.check_left_behind("nodeLost", is_member=True)
        scene.signal_all_processes(signal.SIGCONT)
        wait_until(lambda: not scene.metric(), 60, "the node has confirmed the revert")
        assert not scene.effect.exists()
        cluster.wait_ready()
        for row, exit_code, output in scene.results(is_member=True):
            assert (exit_code, "is confirmed" in output) == (scene.code_afterward(row), False), output


@pytest.mark.timeout(600)
def test_a_lost_peer_that_returns_and_cannot_revert(cluster: Cluster, tmp_path: Path) -> None:
    with injected_fault(cluster, tmp_path, seconds=300) as scene:
        scene.signal_all_processes(signal.SIGSTOP)
        scene.check_waiting_command()
        scene.signal_all_processes(signal.SIGCONT)
        wait_until(lambda: scene.metric() == {"revertFailed": 1}, 180, "the node has reported the failure")
        listing = scene.peer.cli("fault", "list")
        scene.assert_admits_fault("fault list", listing.returncode, listing.stdout, 6)
        assert "Remove the cause of the failure" in listing.stdout
        scene.repair()
        wait_until(lambda: not scene.metric(), 60, "the node has confirmed the revert")
        assert not scene.effect.exists()

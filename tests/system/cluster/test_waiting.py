"""Tests that an experiment does not outlive the `raftchaos run --wait` command that waits for it."""

import json
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import psutil
from junitparser import JUnitXml

from tests.support.processes.cluster_driver import Cluster, PeerProcess, Shop, orchestration, outage, wait_until

# A background job of a shell ignores Ctrl-C, and its children would inherit that.
RAFTCHAOS = ["env", "--default-signal=INT,HUP", sys.executable, "-P", "-m", "raftchaos.cli.main"]


def start_outage(folder: Path, port: int, *options: str) -> subprocess.Popen[str]:
    """Start a command that runs a long outage and waits for it."""
    file = folder / "outage.yaml"
    file.write_text(json.dumps(orchestration("parallel", [outage("long", 300)])))
    report = str(folder / "report.xml")
    command = [*RAFTCHAOS, "run", str(file), "--report", report, "--peer", f"127.0.0.1:{port}", *options]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def active_faults(peer: PeerProcess) -> list[dict[str, Any]]:
    """Return the faults that are active on this peer."""
    return list(peer.get("/api/v1/faults/active")["faults"])


def has_connected(pid: int) -> bool:
    """Return whether a command has a socket besides the pair of its event loop, which precedes its signal handlers."""
    return len(psutil.Process(pid).net_connections("all")) > 2


def test_faults_are_off_when_the_command_returns(cluster: Cluster, shop: Shop, tmp_path: Path) -> None:
    (peer,) = shop.start(1).ports  # one peer, with one proxy
    for signal_number, code in ((signal.SIGINT, 130), (signal.SIGTERM, 143), (None, 4)):
        process = start_outage(tmp_path, cluster[peer].api, *(["--timeout", "5"] if signal_number is None else []))
        try:
            wait_until(cluster[peer].injected_faults, 30, "the fault is on")
            if signal_number is not None:
                process.send_signal(signal_number)
            _, stderr = process.communicate(timeout=60)
        finally:
            process.kill()
            process.wait()
        assert not active_faults(cluster[peer]), stderr
        assert process.returncode == code, stderr
        assert "its faults are reverted" in stderr
        assert "cancelled" in (tmp_path / "report.xml").read_text(), "CI shows what there is"
        (tmp_path / "report.xml").unlink()


def test_a_task_that_is_being_submitted_is_cancelled_too(cluster: Cluster, shop: Shop, tmp_path: Path) -> None:
    (peer,) = shop.start(1).ports
    cluster[peer].signal(signal.SIGSTOP)  # The peer must not respond.
    process = start_outage(tmp_path, cluster[peer].api)
    try:
        wait_until(lambda: has_connected(process.pid), 30, "it asks")
        process.send_signal(signal.SIGTERM)
        cluster[peer].signal(signal.SIGCONT)
        _, stderr = process.communicate(timeout=60)
    finally:
        cluster[peer].signal(signal.SIGCONT)
        process.kill()
        process.wait()
    assert process.returncode == 143, stderr
    assert {task["status"] for task in cluster[peer].get("/api/v1/tasks")["tasks"]} <= {"cancelled"}


def test_without_wait_ctrl_c_cancels_a_task_whose_id_was_not_printed_yet(
    cluster: Cluster, shop: Shop, tmp_path: Path
) -> None:
    (peer,) = shop.start(1).ports
    file = tmp_path / "outage.yaml"
    file.write_text(json.dumps(orchestration("parallel", [outage("long", 300)])))
    command = [*RAFTCHAOS, "run", str(file), "--peer", f"127.0.0.1:{cluster[peer].api}"]
    cluster[peer].signal(signal.SIGSTOP)  # The peer must not respond.
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            wait_until(lambda: has_connected(process.pid), 30, "it asks")
            process.send_signal(signal.SIGINT)
        finally:
            cluster[peer].signal(signal.SIGCONT)
        _, stderr = process.communicate(timeout=60)
    assert process.returncode == 130, stderr
    assert f"its faults are reverted; to run it again: `raftchaos run {file} --peer " in stderr
    assert [task["status"] for task in cluster[peer].get("/api/v1/tasks")["tasks"]] == ["cancelled"]


def test_a_second_sigterm_does_not_keep_it_from_reverting(cluster: Cluster, shop: Shop, tmp_path: Path) -> None:
    """The `timeout` program sends one SIGTERM to the command and one to its process group."""
    (peer,) = shop.start(1).ports
    process = start_outage(tmp_path, cluster[peer].api)
    try:
        wait_until(cluster[peer].injected_faults, 30, "the fault is on")
        cluster[peer].signal(signal.SIGSTOP)  # This keeps the cancelled task from ending.
        process.send_signal(signal.SIGTERM)
        assert process.stderr is not None
        while "cancelling" not in (line := process.stderr.readline()):
            assert line
        process.send_signal(signal.SIGTERM)
        cluster[peer].signal(signal.SIGCONT)
        stderr = process.stderr.read()
        assert process.wait(60) == 143, stderr
    finally:
        cluster[peer].signal(signal.SIGCONT)
        process.kill()
        process.communicate()
    assert "its faults are reverted" in stderr
    assert not active_faults(cluster[peer]), stderr


def test_a_second_ctrl_c_exits_promptly_and_says_that_the_task_continues(
    cluster: Cluster, shop: Shop, tmp_path: Path
) -> None:
    (peer,) = shop.start(1).ports
    process = start_outage(tmp_path, cluster[peer].api)
    try:
        wait_until(cluster[peer].injected_faults, 30, "the fault is on")
        cluster[peer].signal(signal.SIGSTOP)  # This keeps the cancelled task from ending.
        process.send_signal(signal.SIGINT)
        assert process.stderr is not None
        while "cancelling" not in (line := process.stderr.readline()):
            assert line
        process.send_signal(signal.SIGINT)
        stderr = process.stderr.read()
        assert process.wait(30) == 130
        assert "had not ended yet; it continues: `raftchaos task watch " in stderr
    finally:
        cluster[peer].signal(signal.SIGCONT)
        process.kill()
        process.communicate()


def test_a_hangup_or_a_closed_pipe_leaves_no_fault_behind(cluster: Cluster, shop: Shop, tmp_path: Path) -> None:
    (peer,) = shop.start(1).ports
    with start_outage(tmp_path, cluster[peer].api) as process:
        try:
            wait_until(cluster[peer].injected_faults, 30, "the fault is on")
            process.send_signal(signal.SIGHUP)
            _, stderr = process.communicate(timeout=60)
            assert (process.returncode, active_faults(cluster[peer])) == (129, []), stderr
        finally:
            process.kill()
    with start_outage(tmp_path, cluster[peer].api) as process:
        try:
            assert process.stderr is not None
            process.stderr.close()  # as after `raftchaos run … 2>&1 | head -1`
            process.wait(60)
        finally:
            process.kill()
    assert not active_faults(cluster[peer])
    assert {task["status"] for task in cluster[peer].get("/api/v1/tasks")["tasks"]} == {"cancelled"}


def test_keep_running_leaves_the_task_running(cluster: Cluster, shop: Shop, tmp_path: Path) -> None:
    (peer,) = shop.start(1).ports
    process = start_outage(tmp_path, cluster[peer].api, "--keep-running", "--timeout", "5")
    _, stderr = process.communicate(timeout=60)
    assert process.returncode == 4, stderr
    assert "it continues" in stderr
    (suite,) = JUnitXml.fromfile(str(tmp_path / "report.xml"))
    assert (suite.tests, suite.errors) == (1, 1), "an experiment without a verdict is reported as an error"
    assert active_faults(cluster[peer])

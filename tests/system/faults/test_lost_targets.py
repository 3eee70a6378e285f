"""Tests of experiments whose target disappears during a fault, from the fault to the verdict and the reports."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.host.target_processes import TargetProcesses, process_state
from tests.support.processes.cluster_driver import Cluster, PeerProcess, orchestration, wait_until
from tests.support.processes.http_traffic import Upstream

Json = dict[str, Any]
STEP_SECONDS = 15


@pytest.fixture
def processes(tmp_path: Path) -> Iterator[TargetProcesses]:
    target_processes = TargetProcesses(tmp_path)
    yield target_processes
    target_processes.close()


def pause_experiment(processes: TargetProcesses, upstream: Upstream, **spec: Any) -> Json:
    """Return an experiment that pauses the processes, and probes a service that does not need them."""
    parameters = {"commandLine": processes.pattern}
    step = {"name": "pause", "scenario": "process_pause", "durationSeconds": STEP_SECONDS, "parameters": parameters}
    url = f"http://127.0.0.1:{upstream.port}/"
    probe = {"name": "up", "type": "http", "parameters": {"url": url}, "timeoutSeconds": 5}
    return orchestration("parallel", [step], steadyState=[probe], **spec)


def first_run(peer: PeerProcess, task: str) -> Json:
    """Return the first run of a task, or an empty dictionary before it is planned."""
    runs = peer.get(f"/api/v1/tasks/{task}")["steps"][0]["runs"]
    return runs[0] if runs else {}


def wait_active(peer: PeerProcess, task: str) -> None:
    wait_until(lambda: first_run(peer, task).get("status") == "active", 60, "the fault is on")


def test_the_verdict_and_the_reports_mention_a_process_that_exited(
    cluster: Cluster, upstream: Upstream, processes: TargetProcesses
) -> None:
    peer = cluster.start(1)["node-1"]
    target = processes.start()
    task = cluster.submit(pause_experiment(processes, upstream))
    wait_active(peer, task)
    target.kill()
    cause = f"the process {target.pid} has exited"
    wait_until(lambda: first_run(peer, task)["targetLossCause"] == cause, 30, "the loss is reported")
    assert first_run(peer, task)["status"] == "active"

    view = cluster.wait_task(task, 120)
    assert (view["status"], view["verdict"]) == ("completed", "inconclusive")
    (reason,) = view["reasons"]
    assert (reason["code"], reason["facts"]["cause"]) == ("targetLost", cause)
    run = first_run(peer, task)
    assert run["targetLostMs"] - run["activeMs"] == reason["facts"]["afterMs"] < 1000 * STEP_SECONDS
    assert cause in " ".join(peer.cli("task", "show", task).stdout.split())
    for report_format in ("markdown", "html", "junit", "json"):
        assert cause in peer.cli("report", task, "--format", report_format).stdout, report_format


def test_a_replacement_gets_the_time_that_remained_at_the_loss(
    cluster: Cluster, upstream: Upstream, processes: TargetProcesses
) -> None:
    peer = cluster.start(1)["node-1"]
    target = processes.start()
    task = cluster.submit(pause_experiment(processes, upstream, retarget="replacements"))
    wait_active(peer, task)
    target.kill()
    wait_until(lambda: first_run(peer, task)["targetLostMs"], 30, "the loss is reported")
    replacement = processes.begin()
    wait_until(lambda: process_state(replacement) == "T", 30, "the replacement is paused")

    view = cluster.wait_task(task, 120)
    assert (view["verdict"], view["reasons"][-1]["code"]) == ("passed", "targetLost"), view
    first, second = view["steps"][0]["runs"]
    active_ms = first["targetLostMs"] - first["activeMs"] + second["endedMs"] - second["activeMs"]
    assert view["reasons"][0]["facts"]["exposure"]["durationMs"] == active_ms
    assert first["targetLostMs"] < first["endedMs"]

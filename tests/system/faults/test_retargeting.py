"""Tests that a process restarted during a fault gets the fault again if the experiment asks for that."""

import subprocess
from pathlib import Path

import pytest

from tests.support.host.target_processes import TargetProcesses, process_state
from tests.support.processes.cluster_driver import Cluster, injection_counts, orchestration, wait_until


def assert_not_paused(process: subprocess.Popen[bytes]) -> None:
    """Assert that a process is not stopped, and that it goes to sleep once it has had the CPU."""
    assert process_state(process) != "T"
    wait_until(lambda: process_state(process) == "S", 20, "the process sleeps")


@pytest.mark.parametrize("retarget", ["replacements", "never"])
def test_a_restarted_process_is_paused_again(tmp_path: Path, retarget: str) -> None:
    processes = TargetProcesses(tmp_path)
    cluster = Cluster(tmp_path)
    try:
        peer = cluster.start(1)["node-1"]
        first = processes.start("first")
        pause = {"name": "pause", "scenario": "process_pause", "durationSeconds": 300}
        pause["parameters"] = {"commandLine": processes.pattern}
        task = cluster.submit(orchestration("parallel", [pause], retarget=retarget))
        wait_until(
            lambda: process_state(first) == "T" and injection_counts(cluster), 20, "the peer has paused the process"
        )
        first.kill()
        first.wait()
        second = processes.begin("second")
        if retarget == "never":
            assert second.stdout is not None
            assert second.stdout.readline() == b"up\n"
            peer.post(f"/api/v1/tasks/{task}/cancel", {})
            cluster.wait_task(task, 20)
            assert_not_paused(second)
            return
        wait_until(
            lambda: process_state(second) == "T" and len(injection_counts(cluster)) == 2,
            20,
            "the next process is paused too",
        )
        peer.post(f"/api/v1/tasks/{task}/cancel", {})
        view = cluster.wait_task(task, 20)
        assert_not_paused(second)
        assert view["steps"][0]["effects"][0]["affected"] == 2
    finally:
        cluster.end()
        processes.close()

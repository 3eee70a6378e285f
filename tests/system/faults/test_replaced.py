"""A process that is restarted amid a fault gets it again, if the experiment says so."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.host.target_processes import TargetProcesses, process_state
from tests.support.processes.cluster_driver import Cluster, injection_counts, orchestration, wait_until


@pytest.mark.parametrize("retarget", ["replacements", "never"])
def test_a_restarted_process_is_paused_again(tmp_path: Path, retarget: str) -> None:
    stage, cluster = TargetProcesses(tmp_path), Cluster(tmp_path)
    try:
        peer = cluster.start(1)["node-1"]
        first = stage.start("first")
        pause = {"name": "pause", "scenario": "process_pause", "durationSeconds": 300}
        pause["parameters"] = {"commandLine": stage.pattern}
        task = cluster.submit(orchestration("parallel", [pause], retarget=retarget))
        wait_until(
            lambda: process_state(first) == "T" and injection_counts(cluster), 20, "the peer has seen the process stand"
        )
        first.kill()
        first.wait()
        second = stage.begin("second")
        if retarget == "never":
            assert second.stdout is not None
            assert second.stdout.readline() == b"up\n"
            peer.post(f"/api/v1/tasks/{task}/cancel", {})
            cluster.wait_task(task, 20)
            assert process_state(second) == "S"
            return
        wait_until(
            lambda: process_state(second) == "T" and len(injection_counts(cluster)) == 2,
            20,
            "the next process stands, too",
        )
        peer.post(f"/api/v1/tasks/{task}/cancel", {})
        ended = cluster.wait_task(task, 20)
        assert process_state(second) == "S"
        assert ended["steps"][0]["effects"][0]["touched"] == 2
    finally:
        cluster.end()
        stage.close()

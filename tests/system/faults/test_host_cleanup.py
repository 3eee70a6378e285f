"""Tests that all continuous process and resource faults are cleaned up, whichever of a peer's processes is killed."""

import contextlib
import os
import resource
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import psutil
import pytest

from raftchaos.common import limits
from raftchaos.faults.requirements import capabilities
from tests.support.processes.cluster_driver import Cluster, PeerProcess, command_line_of, orchestration, wait_until
from tests.support.processes.peer_failures import (
    HELPER_MODULES,
    PEER_FAILURES,
    idle_proxy,
    kill_helper,
    start_fault_task,
    unreverted_runs,
)
from tests.support.requirements import require

REVERT_BOUND_SECONDS = limits.LEASE_SECONDS + limits.REVERT_BUDGET
MEBI = 1024 * 1024
SLEEPER_SCRIPT = "import time; print('up', flush=True); time.sleep(600)"


CLOCK_SCRIPT = '#!/bin/sh\nwhile :; do date +%s > "$1.new"; mv "$1.new" "$1"; sleep 0.1; done\n'
OFFSET_SECONDS = 86_400.0
MARGIN_SECONDS = 3.0
"""The time allowed on a busy machine for a recovery that should take one second."""


def helpers_of(peer: PeerProcess) -> list[psutil.Process]:
    """Return the peer's stressor processes."""
    return [child for child in peer.children() if "faults.stress.worker" in " ".join(command_line_of(child))]


def resident_bytes(process: psutil.Process) -> int:
    """Return the resident memory of a process, or 0 if it has exited."""
    try:
        return int(process.memory_info().rss)
    except psutil.NoSuchProcess:
        return 0


def has_stressor_token(process: psutil.Process) -> bool:
    """Return whether a process belongs to a stressor, or False if it has exited."""
    try:
        return "RAFTCHAOS_LOAD" in process.environ()
    except psutil.NoSuchProcess, psutil.AccessDenied:  # Only root may read the environment of an exiting process.
        return False


class Victims:
    """The targets of the faults: two processes, a folder, and a command that records the time."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder / "victim"
        self.folder.mkdir()
        self.marker = f"rc-{os.getpid()}-{folder.name}"
        self.plugins = folder / "plugins"
        self.time = folder / "time"
        self.plugins.mkdir()
        (self.plugins / "clock").write_text(CLOCK_SCRIPT)
        (self.plugins / "clock").chmod(0o755)
        self.paused = self._start("paused")
        self.limited = self._start("limited")
        self.soft = resource.prlimit(self.limited.pid, resource.RLIMIT_NOFILE)

    def _start(self, name: str) -> subprocess.Popen[bytes]:
        child = subprocess.Popen(
            [sys.executable, "-c", SLEEPER_SCRIPT, f"{self.marker}-{name}"], stdout=subprocess.PIPE
        )
        assert child.stdout is not None
        assert child.stdout.readline() == b"up\n"
        return child

    def faults(self) -> dict[str, dict[str, Any]]:
        """Return the parameters by fault. The stressors come last so that they do not delay the others."""
        return {
            "clock_offset": {"command": ["clock", str(self.time)], "offsetSeconds": OFFSET_SECONDS},
            "process_pause": {"commandLine": f"*{self.marker}-paused"},
            "file_descriptors": {"commandLine": f"*{self.marker}-limited"},
            "cpu_load": {"workers": 1, "percent": 20},
            "memory_pressure": {"bytes": 64 * MEBI},
            "disk_fill": {"path": str(self.folder), "bytes": 32 * MEBI},
            "disk_io_load": {"path": str(self.folder)},
        }

    def active_faults(self, peer: PeerProcess) -> set[str]:
        """Return the faults that are active according to /proc and the folder."""
        paused = psutil.Process(self.paused.pid).status() == psutil.STATUS_STOPPED
        limited = resource.prlimit(self.limited.pid, resource.RLIMIT_NOFILE) != self.soft
        names = os.listdir(self.folder)
        helpers = helpers_of(peer)
        memory_held = any(resident_bytes(helper) > 60 * MEBI for helper in helpers)
        observed = {
            "process_pause": paused,
            "file_descriptors": limited,
            "cpu_load": len(helpers) >= 5,
            "memory_pressure": memory_held,
            "disk_fill": any(name.startswith(".raftchaos-fill") for name in names),
            "disk_io_load": any(name.startswith(".raftchaos-io") for name in names),
            "clock_offset": self._is_clock_offset(),
        }
        return {name for name, active in observed.items() if active}

    def _is_clock_offset(self) -> bool:
        """Return whether the command has recorded an offset time within the last two seconds."""
        with contextlib.suppress(FileNotFoundError):
            fresh = time.time() - self.time.stat().st_mtime < 2
            return fresh and abs(int(self.time.read_text()) - time.time() - OFFSET_SECONDS) < 60
        return False

    def is_clean(self, peer: PeerProcess) -> bool:
        """Return whether no fault is active and nothing is left behind."""
        if self.active_faults(peer) or os.listdir(self.folder) or unreverted_runs(peer):
            return False
        return not any(has_stressor_token(child) for child in peer.children())

    def close(self) -> None:
        for child in (self.paused, self.limited):
            child.kill()
            child.communicate()


@pytest.fixture
def victims(tmp_path: Path, cluster: Cluster) -> Iterator[Victims]:
    """Two processes, a folder, and a command that the peers of the cluster may run."""
    require(bool(capabilities.faketime_library()), "libfaketime (install the package libfaketime)")
    targets = Victims(tmp_path)
    cluster.extra = ("--plugins", str(targets.plugins))
    yield targets
    targets.close()


def start_faults(cluster: Cluster, victims: Victims, seconds: float) -> list[str]:
    """Submit one task for each fault, and return their IDs once all are active."""
    peer = cluster["node-1"]
    tasks = [start_fault_task(cluster, name, parameters, seconds) for name, parameters in victims.faults().items()]
    wait_until(lambda: victims.active_faults(peer) == set(victims.faults()), 30, "every fault is on")
    return tasks


def test_a_stressor_killed_from_outside_fails_its_step(cluster: Cluster) -> None:
    cluster.start(1)
    step = {"name": "s", "scenario": "cpu_load", "durationSeconds": 60, "parameters": {"workers": 1, "percent": 5}}
    task = cluster.submit(orchestration("parallel", [step]))
    peer = cluster["node-1"]
    get_task = partial(peer.get, f"/api/v1/tasks/{task}")
    wait_until(lambda: [run["status"] for run in get_task()["steps"][0]["runs"]] == ["active"], 30, "the load is on")
    for helper in helpers_of(peer):
        with contextlib.suppress(psutil.NoSuchProcess):  # A fork dies with the helper that started it.
            helper.kill()
    view = cluster.wait_task(task, 30)
    assert view["status"] == "failed"
    assert "ended by itself during its run: the stressor process ended" in str(view)


@pytest.mark.parametrize("harm", PEER_FAILURES)
@pytest.mark.gate
def test_whatever_is_killed_the_host_is_as_before(
    harm: Callable[[PeerProcess], None], cluster: Cluster, victims: Victims
) -> None:
    cluster.start(1)
    peer = cluster["node-1"]
    start_faults(cluster, victims, 120)
    harm(peer)
    wait_until(lambda: victims.is_clean(peer), REVERT_BOUND_SECONDS * 3, "the host is as it was")


def test_faults_outlive_the_proxy_and_the_reaper_and_end_with_their_steps(cluster: Cluster, victims: Victims) -> None:
    cluster.start(1, idle_proxy)
    peer = cluster["node-1"]
    tasks = start_faults(cluster, victims, 45)
    for helper in HELPER_MODULES:
        kill_helper(peer, helper)
        wait_until(
            lambda: victims.active_faults(peer) == set(victims.faults()), MARGIN_SECONDS, "every fault is active again"
        )
    for task, name in zip(tasks, victims.faults(), strict=True):
        view = cluster.wait_task(task, 60)
        assert (view["status"], view["verdict"]) == ("completed", "observed"), (name, view)
    wait_until(lambda: victims.is_clean(peer), MARGIN_SECONDS, "the host is as it was")

"""Tests of CPU and memory stressors, measured from outside, and of their removal afterwards."""

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from raftchaos.common.errors import InjectionFailed, Refused
from raftchaos.faults.machine import cgroups
from raftchaos.faults.stress import progress_file, undo
from raftchaos.faults.stress.stressors.cpu import CpuStressor
from tests.support.host.fault_driver import INJECTION_KEY, FaultDriver
from tests.support.host.stressor_processes import MEBIBYTE, StressorFaultFactory, read_proc_file, stressor_process_tree
from tests.support.requirements import require
from tests.support.waiting import until


def workers(fault: FaultDriver) -> list[psutil.Process]:
    """Return the worker processes, without the helper above them, whose startup also costs CPU time."""
    return [
        process
        for helper in stressor_process_tree(fault)
        if helper.ppid() == os.getpid()
        for process in helper.children(recursive=True)
    ]


def cpu_seconds(processes: list[psutil.Process]) -> float:
    """Return the total CPU time of processes in seconds."""
    total = 0.0
    for process in processes:
        with contextlib.suppress(psutil.Error):
            total += sum(process.cpu_times()[:2])
    return total


def all_exited(processes: list[psutil.Process]) -> bool:
    """Return whether none of the processes is running."""
    return not any(process.is_running() and process.status() != psutil.STATUS_ZOMBIE for process in processes)


# ---- CPU


async def test_cpu_time_is_burnt_and_counted(make: StressorFaultFactory, by: str) -> None:
    fault = make("cpu_load", workers=2, percent=50)
    assert fault.resolve() == ("cpu",)
    await fault.inject()
    names = {process.name() for process in stressor_process_tree(fault)}
    assert any("stress-ng" in name for name in names) == (by == "stress-ng")
    await until(lambda: cpu_seconds(workers(fault)) > 1.0)
    processes = stressor_process_tree(fault)
    measured = cpu_seconds(workers(fault))
    assert await fault.seen() == ["cpu"]
    effect = await fault.revert()
    assert all_exited(processes)
    assert measured * 1000 * 0.7 < effect["reached"] < measured * 1000 * 1.5 + 500
    assert effect["affected"] >= 1
    assert await fault.seen() == []


@pytest.mark.root
def test_a_user_who_may_not_write_to_the_root_folder_can_burn_cpu_time(by: str) -> None:
    child = os.fork()
    if child == 0:
        code = 1
        with contextlib.suppress(BaseException):
            os.setgid(65534)
            os.setuid(65534)
            load = CpuStressor({"workers": 1, "percent": 10})
            load.start()
            time.sleep(1)
            load.work()  # This raises if the stressor has exited.
            load.stop()
            code = 0
        os._exit(code)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0


async def test_a_percentage_limits_the_cpu_share(make: StressorFaultFactory, by: str) -> None:
    for _ in range(5):  # Retry, because a busy machine may starve a stressor for some seconds.
        low, high = [await cpu_share(make("cpu_load", workers=1, percent=percent)) for percent in (20, 80)]
        assert low < 0.45
        if high > 1.5 * low:
            return
    pytest.fail(f"80 % burnt {high:.2f} of a CPU, and 20 % {low:.2f}")


async def cpu_share(fault: FaultDriver) -> float:
    """Return the fraction of a CPU that a stressor uses over two seconds."""
    await fault.inject()
    await until(lambda: cpu_seconds(workers(fault)) > 0.3)
    began = time.monotonic()
    used = cpu_seconds(workers(fault))
    await asyncio.sleep(2)
    fraction = (cpu_seconds(workers(fault)) - used) / (time.monotonic() - began)
    await fault.revert()
    return fraction


async def test_a_stressor_runs_until_the_end_of_its_renewed_lease(make: StressorFaultFactory, by: str) -> None:
    fault = make("cpu_load", workers=1)
    await fault.inject(lease=2.0)
    processes = stressor_process_tree(fault)
    await fault.fault.renew(time.clock_gettime(time.CLOCK_BOOTTIME) + 4.0)
    await asyncio.sleep(2.5)
    assert not all_exited(processes)
    assert not await fault.fault.ended_early()
    await until(lambda: all_exited(processes), 10)
    assert [target for _, target in await fault.fault.ended_early()] == list(fault.targets)
    assert fault.reap()["reached"] > 500


async def test_the_reaper_ends_a_stressor_by_its_plan_and_counts_the_same(make: StressorFaultFactory, by: str) -> None:
    fault = make("cpu_load", workers=2)
    await fault.inject()
    await until(lambda: cpu_seconds(workers(fault)) > 0.5)
    processes = stressor_process_tree(fault)
    for process in processes:
        process.suspend()
    measured = cpu_seconds(workers(fault))
    effect = fault.reap()
    assert all_exited(processes)
    assert abs(effect["reached"] / 1000 - measured) < 0.5 + measured / 2
    assert fault.reap()["affected"] == 0  # nothing is left to do


MAIN_SCRIPT = """
import asyncio, json, sys
from pathlib import Path
from tests.support.host.fault_driver import FaultDriver
async def main():
    fault = FaultDriver("cpu_load", {"workers": 2}, Path(sys.argv[1]))
    await fault.inject()
    print(json.dumps(fault.plan[0]), flush=True)
    await asyncio.sleep(60)
asyncio.run(main())
"""


@pytest.fixture
def main(tmp_path: Path) -> Iterator[subprocess.Popen[bytes]]:
    """A separate main process that runs a CPU stressor."""
    process = subprocess.Popen([sys.executable, "-c", MAIN_SCRIPT, str(tmp_path)], stdout=subprocess.PIPE)
    yield process
    process.kill()
    process.communicate()


async def test_a_stressor_ends_when_the_main_process_is_killed(
    tmp_path: Path, by: str, main: subprocess.Popen[bytes]
) -> None:
    assert main.stdout is not None
    step = json.loads(main.stdout.readline())
    main_process = psutil.Process(main.pid)
    await until(lambda: cpu_seconds(main_process.children(recursive=True)) > 0.5)
    processes = main_process.children(recursive=True)
    assert len(processes) >= 3
    main.kill()
    main.wait()
    await until(lambda: all_exited(processes), 5)
    assert "reached" in undo.stop_stressor(step)


async def test_a_stressor_that_cannot_start_reports_why(make: StressorFaultFactory, tmp_path: Path) -> None:
    fault = make("disk_io_load", path=str(tmp_path))
    fault.targets = fault.resolve()
    fault.plan = [step for target in fault.targets for step in fault.fault.undo_steps(INJECTION_KEY, target)]
    os.mkdir(fault.plan[0]["files"][0])
    with pytest.raises(InjectionFailed, match="File exists"):
        await fault.again()


# ---- memory


async def test_memory_is_held_and_given_back(make: StressorFaultFactory) -> None:
    fault = make("memory_pressure", bytes=210 * MEBIBYTE)
    assert fault.resolve() == ("memory",)
    await fault.inject()
    # Wait for the count too, because the resident size includes the interpreter and passes its mark a chunk early.
    progress_folder = Path(fault.plan[0]["folder"])
    await until(lambda: progress_file.read_progress(progress_folder).effect.get("reached") == 210 * MEBIBYTE)
    await until(lambda: max(process.memory_info().rss for process in stressor_process_tree(fault)) >= 220 * MEBIBYTE)
    (holder,) = [process for process in stressor_process_tree(fault) if process.memory_info().rss >= 210 * MEBIBYTE]
    assert holder.memory_info().rss < 270 * MEBIBYTE
    assert read_proc_file(holder.pid, "oom_score_adj") == "1000\n"
    effect = await fault.revert()
    assert effect == dict.fromkeys(("requested", "reached", "affected"), 210 * MEBIBYTE)
    assert all_exited([holder])


async def test_memory_pressure_leaves_a_reserve(make: StressorFaultFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    available = psutil.virtual_memory().available
    monkeypatch.setattr("raftchaos.faults.stress.headroom.MIN_FREE_MEMORY_BYTES", available - 300 * MEBIBYTE)
    fault = make("memory_pressure", percent=100)
    await fault.inject()
    await asyncio.sleep(1.5)
    assert 0 < (await fault.effects())["reached"] <= 800 * MEBIBYTE
    monkeypatch.setattr("raftchaos.faults.stress.headroom.MIN_FREE_MEMORY_BYTES", available * 2)
    with pytest.raises(Refused, match="nothing can be allocated"):
        fault.resolve()


# ---- control groups


@pytest.fixture
def stranger() -> Iterator[subprocess.Popen[bytes]]:
    """A process that belongs to no stressor."""
    require(bool(cgroups.stressor_cgroup_path("any")), "cgroup v2")
    process = subprocess.Popen(["sleep", "600"])
    yield process
    process.kill()
    process.wait()


@pytest.mark.parametrize(
    ("name", "parameters"),
    [
        pytest.param("cpu_load", {"workers": 1, "percent": 20}, id="cpu_load"),
        pytest.param("memory_pressure", {"bytes": 32 * MEBIBYTE}, id="memory_pressure"),
    ],
)
async def test_a_stressor_has_its_own_cgroup(
    make: StressorFaultFactory, stranger: subprocess.Popen[bytes], name: str, parameters: dict[str, int]
) -> None:
    fault = make(name, **parameters)
    await fault.inject()
    (step,) = fault.plan
    group = Path(step["cgroup"])
    await until(lambda: has_effect(fault, name))
    members = {int(pid) for pid in (group / "cgroup.procs").read_text().split()}
    assert members == {process.pid for process in stressor_process_tree(fault)}
    # This simulates a worker that has lost the stressor's token.
    (group / "cgroup.procs").write_text(str(stranger.pid))
    assert fault.reap()["affected"] > 0
    assert stranger.wait(5) == -signal.SIGKILL
    await until(lambda: not group.exists())


def has_effect(fault: FaultDriver, name: str) -> bool:
    """Return whether the stressor has a measurable effect."""
    if name == "cpu_load":
        return cpu_seconds(workers(fault)) > 0.1
    return max(process.memory_info().rss for process in stressor_process_tree(fault)) > 32 * MEBIBYTE

"""Loads on this machine, measured from outside: CPU time, memory; and gone afterwards."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import pytest

from raftchaos.errors import InjectionFailed, Refused
from raftchaos.faults.stress import cgroups, undo
from raftchaos.faults.stress.stressors.cpu import CpuStressor
from tests.support.host.fault_driver import INJECTION_KEY, FaultDriver
from tests.support.host.stressor_processes import MEBIBYTE, StressorFaultFactory, read_proc_file, stressor_process_tree
from tests.support.waiting import until


def workers(fault: FaultDriver) -> list[psutil.Process]:
    """Those below its helper, whose own start costs CPU time too."""
    return [
        each
        for one in stressor_process_tree(fault)
        if one.ppid() == os.getpid()
        for each in one.children(recursive=True)
    ]


def burnt(processes: list[psutil.Process]) -> float:
    """CPU seconds of processes."""
    found = 0.0
    for each in processes:
        with contextlib.suppress(psutil.Error):
            found += sum(each.cpu_times()[:2])
    return found


def gone(processes: list[psutil.Process]) -> bool:
    """Whether none of them runs."""
    return not any(each.is_running() and each.status() != psutil.STATUS_ZOMBIE for each in processes)


# ---- CPU


async def test_cpu_time_is_burnt_and_counted(make: StressorFaultFactory, by: str) -> None:
    fault = make("cpu_load", workers=2, percent=50)
    assert fault.resolve() == ("cpu",)
    await fault.inject()
    names = {each.name() for each in stressor_process_tree(fault)}
    assert any("stress-ng" in name for name in names) == (by == "stress-ng")
    await until(lambda: burnt(workers(fault)) > 1.0)
    running, seen = stressor_process_tree(fault), burnt(workers(fault))
    assert await fault.seen() == ["cpu"]
    effect = await fault.revert()
    assert gone(running)
    assert seen * 1000 * 0.7 < effect["reached"] < seen * 1000 * 1.5 + 500
    assert effect["touched"] >= 1
    assert await fault.seen() == []


@pytest.mark.skipif(os.getuid() != 0, reason="only root can become another user")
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
            load.work()  # raises if it has ended by itself
            load.stop()
            code = 0
        os._exit(code)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0


async def test_a_part_of_a_cpu_is_a_part(make: StressorFaultFactory, by: str) -> None:
    for _ in range(5):  # the rest of the machine may leave little to a load for some seconds
        few, many = [await share(make("cpu_load", workers=1, percent=percent)) for percent in (20, 80)]
        assert few < 0.45
        if many > 1.5 * few:
            return
    pytest.fail(f"80 % burnt {many:.2f} of a CPU, and 20 % {few:.2f}")


async def share(fault: FaultDriver) -> float:
    """How much of a CPU a load burns, over two seconds."""
    await fault.inject()
    await until(lambda: burnt(workers(fault)) > 0.3)
    began, used = time.monotonic(), burnt(workers(fault))
    await asyncio.sleep(2)
    found = (burnt(workers(fault)) - used) / (time.monotonic() - began)
    await fault.revert()
    return found


async def test_a_load_ends_with_its_lease_and_goes_on_with_a_later_one(make: StressorFaultFactory, by: str) -> None:
    fault = make("cpu_load", workers=1)
    await fault.inject(lease=2.0)
    running = stressor_process_tree(fault)
    await fault.fault.renew(time.clock_gettime(time.CLOCK_BOOTTIME) + 4.0)
    await asyncio.sleep(2.5)
    assert not gone(running)
    assert not await fault.fault.ended_early()
    await until(lambda: gone(running), 10)
    assert [target for _, target in await fault.fault.ended_early()] == list(fault.targets)
    assert fault.reap()["reached"] > 500


async def test_the_reaper_ends_a_load_by_its_plan_and_counts_the_same(make: StressorFaultFactory, by: str) -> None:
    fault = make("cpu_load", workers=2)
    await fault.inject()
    await until(lambda: burnt(workers(fault)) > 0.5)
    running = stressor_process_tree(fault)
    for each in running:
        each.suspend()
    seen = burnt(workers(fault))
    effect = fault.reap()
    assert gone(running)
    assert abs(effect["reached"] / 1000 - seen) < 0.5 + seen / 2
    assert fault.reap()["touched"] == 0  # nothing is left to do


MAIN = """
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
    """A main of its own that loads the CPU."""
    made = subprocess.Popen([sys.executable, "-c", MAIN, str(tmp_path)], stdout=subprocess.PIPE)
    yield made
    made.kill()
    made.communicate()


async def test_a_load_ends_when_main_is_killed(tmp_path: Path, by: str, main: subprocess.Popen[bytes]) -> None:
    assert main.stdout is not None
    step, started = json.loads(main.stdout.readline()), psutil.Process(main.pid)
    await until(lambda: burnt(started.children(recursive=True)) > 0.5)
    running = started.children(recursive=True)
    assert len(running) >= 3
    main.kill()
    main.wait()
    await until(lambda: gone(running), 5)
    assert "reached" in undo.stop_stressor(step)


async def test_loads_that_cannot_begin_say_why(make: StressorFaultFactory, tmp_path: Path) -> None:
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
    await until(lambda: max(each.memory_info().rss for each in stressor_process_tree(fault)) >= 220 * MEBIBYTE)
    (held,) = [each for each in stressor_process_tree(fault) if each.memory_info().rss >= 210 * MEBIBYTE]
    assert held.memory_info().rss < 270 * MEBIBYTE
    assert read_proc_file(held.pid, "oom_score_adj") == "1000\n"
    effect = await fault.revert()
    assert effect == dict.fromkeys(("asked", "reached", "touched"), 210 * MEBIBYTE)
    assert gone([held])


async def test_memory_leaves_a_floor(make: StressorFaultFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    room = psutil.virtual_memory().available
    monkeypatch.setattr("raftchaos.limits.MIN_FREE_MEMORY_BYTES", room - 300 * MEBIBYTE)
    fault = make("memory_pressure", percent=100)
    await fault.inject()
    await asyncio.sleep(1.5)
    assert 0 < (await fault.effects())["reached"] <= 800 * MEBIBYTE
    monkeypatch.setattr("raftchaos.limits.MIN_FREE_MEMORY_BYTES", room * 2)
    with pytest.raises(Refused, match="nothing can be allocated"):
        fault.resolve()


# ---- control groups


@pytest.fixture
def stranger(require: Callable[[bool, str], None]) -> Iterator[subprocess.Popen[bytes]]:
    """A process that is of no load."""
    require(bool(cgroups.stressor_cgroup_path("any")), "cgroup v2")
    made = subprocess.Popen(["sleep", "600"])
    yield made
    made.kill()
    made.wait()


@pytest.mark.parametrize(
    ("name", "parameters"),
    [
        pytest.param("cpu_load", {"workers": 1, "percent": 20}, id="cpu_load"),
        pytest.param("memory_pressure", {"bytes": 32 * MEBIBYTE}, id="memory_pressure"),
    ],
)
async def test_a_load_has_a_control_group_of_its_own(
    make: StressorFaultFactory, stranger: subprocess.Popen[bytes], name: str, parameters: dict[str, int]
) -> None:
    fault = make(name, **parameters)
    await fault.inject()
    (step,) = fault.plan
    group = Path(step["cgroup"])
    await until(lambda: felt(fault, name))
    inside = {int(pid) for pid in (group / "cgroup.procs").read_text().split()}
    assert inside == {each.pid for each in stressor_process_tree(fault)}
    (group / "cgroup.procs").write_text(str(stranger.pid))  # as what has lost our mark
    assert fault.reap()["touched"] > 0
    assert stranger.wait(5) == -signal.SIGKILL
    await until(lambda: not group.exists())


def felt(fault: FaultDriver, name: str) -> bool:
    """Whether it is felt."""
    if name == "cpu_load":
        return burnt(workers(fault)) > 0.1
    return max(each.memory_info().rss for each in stressor_process_tree(fault)) > 32 * MEBIBYTE

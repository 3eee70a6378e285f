"""Tests of runs that follow the replacements of their targets, which the executor monitors while runs start and end."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.common import limits
from raftchaos.common.schema.fault_type import Parameters
from raftchaos.faults import build_fault
from raftchaos.faults.base import Host
from raftchaos.faults.results import early_end_reasons
from raftchaos.faults.runtime import executor as executor_module
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.faults.runtime.injection import Injection
from raftchaos.faults.runtime.monitor import TrackedTargets, track_targets
from raftchaos.faults.spec.resolved import Pod, ResolvedFault, ResolvedStep
from tests.support.fakes.fake_clock import FakeClock
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.faults.executor_driver import SettableReaper
from tests.support.waiting import until

FIRST = "t/1/0/a/1"
SECOND = "t/1/1/a/1"


@pytest.fixture
def sleepers() -> Iterator[list[subprocess.Popen[bytes]]]:
    processes = [subprocess.Popen(["sleep", "600"]) for _ in range(3)]
    yield processes
    for process in processes:
        process.kill()
        process.wait()


def pause_step(folder: Path, name: str, process: subprocess.Popen[bytes]) -> ResolvedStep:
    """Write the process's PID to the file `name`, and return a step that pauses the process named in that file."""
    (folder / name).write_text(str(process.pid))
    return ResolvedStep(
        name, "pause", (ResolvedFault("process_pause", {"pidFile": f"{folder / name}"}),), 30.0, retarget=True
    )


def test_a_process_that_exits_before_injection_is_tracked_as_exited(
    tmp_path: Path, sleepers: list[subprocess.Popen[bytes]]
) -> None:
    step = pause_step(tmp_path, "one", sleepers[0])
    fault = build_fault(Host(FakeDataPlane(FakeClock()), tmp_path), "process_pause")
    injection = Injection(0, fault, f"process:{sleepers[0].pid}", Parameters(), f"{FIRST}#0", 7)
    before = track_targets(FIRST, step, [injection], ())
    assert before is not None
    assert not before.any_exited()
    sleepers[0].kill()
    sleepers[0].wait()
    after = track_targets(FIRST, step, [injection], ())
    assert after is not None
    assert before.any_exited()
    assert after.any_exited()


async def test_a_run_may_be_forgotten_while_another_one_is_checked(
    tmp_path: Path, sleepers: list[subprocess.Popen[bytes]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "FAULT_MONITOR_INTERVAL", 0.01)
    clock = FakeClock()
    host = Host(proxy=FakeDataPlane(clock), data_dir=tmp_path)
    faults = {"process_pause": build_fault(host, "process_pause")}
    executor = FaultExecutor(host, node="a", clock=clock, reaper=SettableReaper(), proxies=tuple, faults=faults)
    for run, process in ((FIRST, sleepers[0]), (SECOND, sleepers[1])):
        step = pause_step(tmp_path, run.replace("/", "-"), process)
        await executor.start(run, step, await executor.resolve(step), 7, lambda: 1003.0)
    resolve = executor.resolve

    async def forget_then_resolve(step: ResolvedStep) -> tuple[str, ...]:
        await executor.revert(SECOND)
        await executor.forget(SECOND)
        return await resolve(step)

    monkeypatch.setattr(executor, "resolve", forget_then_resolve)
    pause_step(tmp_path, FIRST.replace("/", "-"), sleepers[2])
    sleepers[0].kill()
    sleepers[0].wait()
    running = asyncio.create_task(executor.run())
    await until(lambda: running.done() or bool(executor.early_end_reasons()))
    assert running.cancel(), running.result()
    assert executor.early_end_reasons() == {FIRST: early_end_reasons.TARGET_REPLACED}
    await executor.revert(FIRST)
    executor.close()


async def test_a_fault_that_ended_with_its_pod_moves_to_the_replacement(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This holds even if the loss of the fault is noticed before the end of the pod."""
    monkeypatch.setattr(limits, "FAULT_MONITOR_INTERVAL", 0.01)

    async def find_ended_faults(_: object) -> dict[str, str]:
        return {FIRST: "its network is gone"}

    monkeypatch.setattr(executor_module, "find_ended_faults", find_ended_faults)
    clock = FakeClock()
    host = Host(proxy=FakeDataPlane(clock), data_dir=tmp_path)
    executor = FaultExecutor(host, node="a", clock=clock, reaper=SettableReaper(), proxies=tuple, faults={})
    step = ResolvedStep("cut", "partition", (ResolvedFault("partition", {}),), 30.0, retarget=True)
    executor._replacements.runs[FIRST] = TrackedTargets(
        step, frozenset(), [Pod("shop", "web", "gone", "web", "a")], [None]
    )
    executor._has_injections.set()
    running = asyncio.create_task(executor.run())
    await until(lambda: running.done() or bool(executor.early_end_reasons()))
    assert running.cancel(), running.result()
    assert executor.early_end_reasons() == {FIRST: early_end_reasons.TARGET_REPLACED}
    executor.close()

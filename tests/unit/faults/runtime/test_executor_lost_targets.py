"""Tests of runs whose targets disappear, and of runs that follow the replacements of their targets."""

import asyncio
import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest

from raftchaos.common import limits
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.results import early_end_reasons
from raftchaos.faults.results.target_loss import TargetLoss
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.faults.runtime.factory import build_fault
from raftchaos.faults.runtime.monitor import FaultMonitor
from raftchaos.faults.spec.resolved import Pod, ResolvedFault, ResolvedStep
from tests.support.fakes.fake_clock import FakeClock
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.faults.executor_driver import SettableReaper
from tests.support.waiting import until

FIRST = "t/1/0/a/1"
SECOND = "t/1/1/a/1"

Sleepers = list[subprocess.Popen[bytes]]


@pytest.fixture
def sleepers() -> Iterator[Sleepers]:
    processes = [subprocess.Popen(["sleep", "600"]) for _ in range(3)]
    yield processes
    for process in processes:
        end_process(process)


def end_process(process: subprocess.Popen[bytes]) -> None:
    process.kill()
    process.wait()


@pytest.fixture
def clock() -> FakeClock:
    return FakeClock()


@pytest.fixture
async def executor(tmp_path: Path, clock: FakeClock, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[FaultExecutor]:
    """Provide a running executor with the faults that act on processes."""
    monkeypatch.setattr(limits, "FAULT_MONITOR_INTERVAL", 0.01)
    host = Host(proxy=FakeDataPlane(clock), data_dir=tmp_path)
    faults = {name: build_fault(host, name) for name in ("process_pause", "file_descriptors")}
    executor = FaultExecutor(host, node="a", clock=clock, reaper=SettableReaper(), proxies=tuple, faults=faults)
    running = asyncio.create_task(executor.run())
    await asyncio.sleep(0)
    yield executor
    assert running.cancel(), running.result()
    for run in (FIRST, SECOND):
        await executor.revert(run)
    executor.close()


def fault_on(pid_file: Path, pid: int, fault_type: str = "process_pause", **parameters: Any) -> ResolvedFault:
    """Write a PID to a file, and return a fault on the process that is named in that file."""
    pid_file.write_text(str(pid))
    return ResolvedFault(fault_type, {"pidFile": str(pid_file), **parameters})


async def start(executor: FaultExecutor, run: str, *faults: ResolvedFault, retarget: bool = False) -> None:
    step = ResolvedStep("step", "step", faults, 30.0, retarget=retarget)
    await executor.start(run, step, await executor.resolve(step), 7, lambda: 2000.0)


@pytest.mark.parametrize(
    ("fault_type", "parameters"),
    [
        ("process_pause", {}),
        ("process_pause", {"pulse": {"initialDelaySeconds": 10, "activeSeconds": 1, "dormantSeconds": 1}}),
        ("file_descriptors", {}),
    ],
    ids=["paused", "before the first pulse", "limited"],
)
async def test_the_exit_of_a_process_is_a_loss_that_does_not_end_the_run(
    executor: FaultExecutor,
    clock: FakeClock,
    tmp_path: Path,
    sleepers: Sleepers,
    fault_type: str,
    parameters: dict[str, Any],
) -> None:
    await start(executor, FIRST, fault_on(tmp_path / "pid", sleepers[0].pid, fault_type, **parameters))
    clock.now += 2
    end_process(sleepers[0])
    await until(lambda: bool(executor.target_losses()))
    loss = TargetLoss(f"the process {sleepers[0].pid} has exited", 2000, 2000)
    assert (await executor.revert(FIRST)).ok
    assert executor.target_losses() == {FIRST: loss}
    assert not executor.early_end_reasons()
    await executor.forget(FIRST)
    assert not executor.target_losses()


async def test_the_other_targets_keep_their_faults(
    executor: FaultExecutor, clock: FakeClock, tmp_path: Path, sleepers: Sleepers
) -> None:
    await start(executor, FIRST, fault_on(tmp_path / "a", sleepers[0].pid), fault_on(tmp_path / "b", sleepers[1].pid))
    clock.now += 1
    end_process(sleepers[0])
    await until(lambda: bool(executor.target_losses()))
    assert executor.target_losses()[FIRST].last_after_ms is None
    assert psutil.Process(sleepers[1].pid).status() == psutil.STATUS_STOPPED
    clock.now += 1
    end_process(sleepers[1])
    await until(lambda: executor.target_losses()[FIRST].last_after_ms is not None)
    assert executor.target_losses()[FIRST] == TargetLoss(f"the process {sleepers[0].pid} has exited", 1000, 2000)


@pytest.fixture
def server(tmp_path: Path) -> Iterator[tuple[subprocess.Popen[bytes], int]]:
    """Provide a process and the PID of its child. The command lines of both end with the test's folder."""
    program = "import os, time; child = os.fork(); child and print(child, flush=True); time.sleep(600)"
    command = [sys.executable, "-c", program, str(tmp_path)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, process_group=0) as parent:
        assert parent.stdout is not None
        yield parent, int(parent.stdout.readline())
        with contextlib.suppress(ProcessLookupError):
            os.killpg(parent.pid, signal.SIGKILL)


async def test_a_worker_whose_parent_is_limited_too_may_exit(
    server: tuple[subprocess.Popen[bytes], int], executor: FaultExecutor, tmp_path: Path, sleepers: Sleepers
) -> None:
    """Its successor inherits the limit. The exit of another process shows that the monitor has looked."""
    parent, worker_pid = server
    await start(executor, FIRST, ResolvedFault("file_descriptors", {"commandLine": f"*os.fork* {tmp_path}"}))
    assert len(executor.injections(FIRST)) == 2
    await start(executor, SECOND, fault_on(tmp_path / "pid", sleepers[0].pid, "file_descriptors"))
    os.kill(worker_pid, signal.SIGKILL)
    await until(lambda: psutil.Process(worker_pid).status() == psutil.STATUS_ZOMBIE)
    end_process(sleepers[0])
    await until(lambda: bool(executor.target_losses()))
    assert list(executor.target_losses()) == [SECOND]
    end_process(parent)
    await until(lambda: FIRST in executor.target_losses())


async def test_the_time_until_a_replacement_appears_is_lost(
    executor: FaultExecutor, clock: FakeClock, tmp_path: Path, sleepers: Sleepers
) -> None:
    await start(executor, FIRST, fault_on(tmp_path / "pid", sleepers[0].pid), retarget=True)
    clock.now += 1
    end_process(sleepers[0])
    await until(lambda: bool(executor.target_losses()))
    clock.now += 1
    assert not executor.early_end_reasons()
    (tmp_path / "pid").write_text(str(sleepers[1].pid))
    await until(lambda: bool(executor.early_end_reasons()))
    assert executor.early_end_reasons() == {FIRST: early_end_reasons.TARGET_REPLACED}
    assert executor.target_losses()[FIRST].after_ms == 1000


async def test_only_the_search_for_a_replacement_is_a_poll(
    executor: FaultExecutor, tmp_path: Path, sleepers: Sleepers, monkeypatch: pytest.MonkeyPatch
) -> None:
    fault = executor.fault("process_pause")
    resolve = fault.resolve
    polls = []

    def record(parameters: Any, node: NodeContext) -> tuple[str, ...]:
        polls.append(node.is_poll)
        return resolve(parameters, node)

    monkeypatch.setattr(fault, "resolve", record)
    await start(executor, FIRST, fault_on(tmp_path / "pid", sleepers[0].pid), retarget=True)
    assert polls == [False, False]
    end_process(sleepers[0])
    await until(lambda: len(polls) > 2)
    assert all(polls[2:])


async def test_only_a_run_that_follows_its_targets_is_retargetable(
    executor: FaultExecutor, tmp_path: Path, sleepers: Sleepers
) -> None:
    await start(executor, FIRST, fault_on(tmp_path / "first", sleepers[0].pid), retarget=True)
    await start(executor, SECOND, fault_on(tmp_path / "second", sleepers[1].pid), retarget=False)
    assert executor.retargetable_runs() == {FIRST}


async def test_a_run_may_be_forgotten_while_another_one_is_checked(
    executor: FaultExecutor, tmp_path: Path, sleepers: Sleepers, monkeypatch: pytest.MonkeyPatch
) -> None:
    await start(executor, FIRST, fault_on(tmp_path / "first", sleepers[0].pid), retarget=True)
    await start(executor, SECOND, fault_on(tmp_path / "second", sleepers[1].pid), retarget=True)

    async def forget_then_resolve(step: ResolvedStep) -> tuple[str, ...]:
        await executor.revert(SECOND)
        await executor.forget(SECOND)
        return await executor.resolve(step)

    monkeypatch.setattr(executor._monitor, "_resolve", forget_then_resolve)
    (tmp_path / "first").write_text(str(sleepers[2].pid))
    end_process(sleepers[0])
    await until(lambda: bool(executor.early_end_reasons()))
    assert executor.early_end_reasons() == {FIRST: early_end_reasons.TARGET_REPLACED}


async def test_a_run_whose_pod_was_deleted_asks_for_another_pod(
    clock: FakeClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The node need not have a replacement, because the leader chooses it."""
    monkeypatch.setattr(limits, "FAULT_MONITOR_INTERVAL", 0.01)
    end_reasons: dict[str, str] = {}

    async def resolve(_: ResolvedStep) -> tuple[str, ...]:
        return ()

    monitor = FaultMonitor(clock, resolve=resolve, end_run=end_reasons.__setitem__, on_loss=lambda: None)
    pod = Pod("shop", "web", "uid", "web", "a")
    step = ResolvedStep("cut", "partition", (ResolvedFault("partition", {}),), 30.0, retarget=True)
    monitor.begin(FIRST, step, (), [pod])
    monitor.on_pod_deleted(FIRST, pod)
    has_injections = asyncio.Event()
    has_injections.set()
    watching = asyncio.create_task(monitor.watch_replacements(has_injections))
    await until(lambda: bool(end_reasons))
    watching.cancel()
    assert end_reasons == {FIRST: early_end_reasons.TARGET_REPLACED}
    assert monitor.losses == {FIRST: TargetLoss("the pod shop/web was deleted", 0, 0)}

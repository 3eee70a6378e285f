"""Tests of a task's progress estimate, which grows with time and with runs and ends at 1."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.admission.estimate import completed_fraction, current_step
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.experiments.resolved import ResolvedOrchestration, SafetyLimits
from raftchaos.experiments.statuses import CoordinationMode, TaskStatus
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep

NODES = ("a", "b")


def task(mode: CoordinationMode = CoordinationMode.PARALLEL, seconds: tuple[float, ...] = (10.0, 30.0)) -> Task:
    steps = tuple(
        ResolvedStep(f"step {number}", "latency", (ResolvedFault("latency", {}),), duration)
        for number, duration in enumerate(seconds)
    )
    orchestration = ResolvedOrchestration("t", mode, TargetRule(), steps, SafetyLimits(), 3600.0, 1)
    return Task("t", orchestration, NODES, 2, 0, 3_600_000, status=TaskStatus.RUNNING)


def run(step: int, node: str, status: RunStatus, *, attempt: int = 1, active_ms: int = 0, seconds: float = 10.0) -> Run:
    ended = 1000 + int(seconds * 1000) if status is RunStatus.SUCCEEDED else 0
    key = RunId("t", 1, step, node, attempt)
    return Run(key, status, node, active_ms=active_ms, ended_ms=ended, duration_seconds=seconds)


def test_progress_is_zero_before_any_run_is_planned() -> None:
    assert completed_fraction(task(), [], 0) == 0.0
    assert current_step(replace(task(), status=TaskStatus.PENDING), []) == 0


def test_longer_steps_weigh_more() -> None:
    runs = [run(0, node, RunStatus.SUCCEEDED) for node in NODES]
    assert completed_fraction(task(), runs, 0) == pytest.approx(0.25)
    runs += [run(1, node, RunStatus.ACTIVE, active_ms=1000, seconds=30.0) for node in NODES]
    assert completed_fraction(task(), runs, 16_000) == pytest.approx(0.25 + 0.75 / 2)
    assert completed_fraction(task(), runs, 10**9) == 1.0
    assert current_step(task(), runs) == 2


def test_a_new_attempt_continues_the_progress_of_a_paused_run() -> None:
    paused = replace(run(0, "a", RunStatus.INTERRUPTED, active_ms=1000), reason="paused", ended_ms=5000)
    resumed = run(0, "a", RunStatus.ACTIVE, attempt=2, active_ms=20_000, seconds=6.0)
    single_run_task = replace(task(seconds=(10.0,)), targets=("a",))
    assert completed_fraction(single_run_task, [paused], 60_000) == pytest.approx(0.4)
    assert completed_fraction(single_run_task, [paused, resumed], 23_000) == pytest.approx(0.7)


@pytest.mark.parametrize("mode", list(CoordinationMode))
def test_every_mode_ends_at_1(mode: CoordinationMode) -> None:
    finished_task = task(mode)
    nodes = NODES if mode in (CoordinationMode.PARALLEL, CoordinationMode.SEQUENTIAL) else NODES[:1]
    runs = [run(step, node, RunStatus.SUCCEEDED) for step in (0, 1) for node in nodes]
    assert completed_fraction(finished_task, runs, 0) == 1.0


def test_a_task_without_targets_is_complete() -> None:
    assert completed_fraction(replace(task(), targets=()), [], 0) == 1.0

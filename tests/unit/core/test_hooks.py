"""Hooks: nothing begins before those of the start have worked, and a task ends once those of the end were called."""

from __future__ import annotations

import pytest

from raftchaos.core.fsm.commands import CallHooks, CancelTask, Halt, HookCalled, PauseTask, ResumeTask
from raftchaos.model.reasons.execution import EndHookFailed, StartHookFailed
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.state.probe_failures import ResponseTimeout
from raftchaos.model.state.resolved import Condition, HookAt, ProbePhase, ResolvedHook
from raftchaos.model.state.runs import RunStatus
from raftchaos.model.state.statuses import ReasonCategory
from tests.support.core.assertions import assert_refused
from tests.support.core.state_machine_driver import PROBE_FAILED, StateMachineDriver, orchestration, probe, step
from tests.support.probe_results import STATUS_503

BOTH = (ResolvedHook((HookAt.START, HookAt.END), probe("mark")), ResolvedHook((HookAt.START,), probe("warm")))


def test_the_first_fault_waits_for_the_hooks_of_the_start_and_the_end_for_those_of_the_end() -> None:
    world = StateMachineDriver(1)
    world.accept("t", orchestration(hooks=BOTH))
    world.pass_time(30)
    assert (world.state.tasks["t"].hook_phase, world.state.runs) == ("start", {})
    assert_refused(world.do(HookCalled("t", 0, HookAt.END)), "refused", "no such hook")
    world.must(HookCalled("t", 1, HookAt.START))
    world.pass_time(5)
    assert not world.state.runs
    world.must(HookCalled("t", 0, HookAt.START))
    assert world.do(HookCalled("t", 0, HookAt.START, STATUS_503))["existing"], "only the first answer counts"
    world.pass_time(5)
    assert [run.status for run in world.state.runs.values()] == [RunStatus.ACTIVE]
    world.pass_time(30)
    assert world.state.tasks["t"].hook_phase == "end"
    world.must(HookCalled("t", 0, HookAt.END, STATUS_503))
    result = world.finish("t", 1)
    assert result.verdict == "observed"
    assert result.explanation.reasons == (EndHookFailed("mark", STATUS_503),)


def test_the_first_fault_waits_for_its_hooks_also_after_a_step_that_was_left_out() -> None:
    world = StateMachineDriver(1)
    steps = step("one", when=Condition(0, "false")), step("two")
    world.accept("t", orchestration("parallel", *steps, hooks=BOTH[1:]))
    world.pass_time(5)
    assert world.state.tasks["t"].hook_phase == "start"
    assert not world.timeline("active")
    world.must(HookCalled("t", 0, HookAt.START))
    assert world.finish("t").verdict == "observed"


@pytest.mark.parametrize(
    "during", [(ProbePhase.BEFORE, ProbePhase.CHAOS), (ProbePhase.BEFORE, ProbePhase.CHAOS, ProbePhase.AFTER)]
)
def test_what_a_hook_of_the_end_does_to_the_service_is_not_judged(during: tuple[ProbePhase, ...]) -> None:
    world = StateMachineDriver(1)
    hooks = (ResolvedHook((HookAt.END,), probe("take it down")),)
    world.accept("t", orchestration(hooks=hooks, steady_state=(probe(during=during),), deadline_seconds=100.0))
    while world.state.tasks["t"].hook_phase is None:
        world.pass_time(1)
    world.answers["answers"] = PROBE_FAILED
    world.pass_time(110)
    world.must(HookCalled("t", 0, HookAt.END))
    assert world.finish("t", 1).verdict == "passed"


def test_if_a_hook_of_the_start_fails_nothing_is_broken() -> None:
    world = StateMachineDriver(1)
    world.accept("t", orchestration(hooks=BOTH))
    world.pass_time(1)
    world.must(HookCalled("t", 1, HookAt.START, ResponseTimeout(10)))
    world.pass_time(1)
    assert world.state.tasks["t"].hook_phase == "end", "what the other one began must be ended"
    world.must(HookCalled("t", 0, HookAt.END))
    result = world.finish("t", 1)
    assert (result.status, result.verdict, result.runs) == ("aborted", "inconclusive", ())
    assert result.explanation == Explanation.of(ReasonCategory.HOOK, StartHookFailed("warm", ResponseTimeout(10)))


def test_a_task_is_not_paused_while_it_waits_for_its_last_hooks() -> None:
    """Nobody would look at its deadline any more."""
    world = StateMachineDriver(1)
    world.accept("t", orchestration(hooks=(ResolvedHook((HookAt.END,), probe("mark")),)))
    world.pass_time(5)
    world.must(PauseTask("t"))
    assert_refused(world.do(CallHooks(1, "t", HookAt.END)), "refused", "paused")
    world.must(ResumeTask("t"))
    world.pass_time(20)
    assert_refused(world.do(PauseTask("t")), "refused", "only waiting for its end hooks")
    world.must(HookCalled("t", 0, HookAt.END))
    assert world.finish("t", 1).verdict == "observed"


@pytest.mark.parametrize(("command", "seconds"), [(CancelTask("t"), 305), (Halt("h", "", "n1"), 5)])
def test_no_task_waits_for_ever_for_its_last_hooks(command: CancelTask | Halt, seconds: float) -> None:
    world = StateMachineDriver(1)
    world.accept("t", orchestration(hooks=BOTH[:1]))
    world.pass_time(1)
    world.must(HookCalled("t", 0, HookAt.START))
    world.pass_time(2)
    world.must(command)
    world.finish("t", seconds)
    assert not world.state.tasks

"""Tests of hooks. Faults wait for the start hooks to succeed, and a task ends after its end hooks were called."""

import pytest

from raftchaos.cluster.state_machine.commands import CallHooks, CancelTask, Halt, HookCalled, PauseTask, ResumeTask
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.reasons.execution import EndHookFailed, StartHookFailed
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.resolved import HookAt, ResolvedHook
from raftchaos.experiments.statuses import ReasonCategory
from raftchaos.faults.spec.resolved import Condition
from raftchaos.measurements.probe_failures import ResponseTimeout
from raftchaos.probes.spec.resolved import ProbePhase
from tests.support.core.assertions import assert_refused
from tests.support.core.state_machine_driver import PROBE_FAILED, StateMachineDriver, orchestration, probe, step
from tests.support.probe_results import STATUS_503

HOOKS = (ResolvedHook((HookAt.START, HookAt.END), probe("mark")), ResolvedHook((HookAt.START,), probe("warm")))


def test_faults_wait_for_start_hooks_and_the_task_waits_for_end_hooks() -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration(hooks=HOOKS))
    driver.pass_time(30)
    assert (driver.state.tasks["t"].hook_phase, driver.state.runs) == ("start", {})
    assert_refused(driver.do(HookCalled("t", 0, HookAt.END)), "refused", "no such hook")
    driver.must(HookCalled("t", 1, HookAt.START))
    driver.pass_time(5)
    assert not driver.state.runs
    driver.must(HookCalled("t", 0, HookAt.START))
    assert driver.do(HookCalled("t", 0, HookAt.START, STATUS_503))["existing"], "only the first answer counts"
    driver.pass_time(5)
    assert [run.status for run in driver.state.runs.values()] == [RunStatus.ACTIVE]
    driver.pass_time(30)
    assert driver.state.tasks["t"].hook_phase == "end"
    driver.must(HookCalled("t", 0, HookAt.END, STATUS_503))
    result = driver.finish("t", 1)
    assert result.verdict == "observed"
    assert result.explanation.reasons == (EndHookFailed("mark", STATUS_503),)


def test_the_first_fault_waits_for_its_hooks_also_after_a_step_that_was_left_out() -> None:
    driver = StateMachineDriver(1)
    steps = step("one", when=Condition(0, "false")), step("two")
    driver.accept("t", orchestration("parallel", *steps, hooks=HOOKS[1:]))
    driver.pass_time(5)
    assert driver.state.tasks["t"].hook_phase == "start"
    assert not driver.timeline("active")
    driver.must(HookCalled("t", 0, HookAt.START))
    assert driver.finish("t").verdict == "observed"


@pytest.mark.parametrize(
    "during", [(ProbePhase.BEFORE, ProbePhase.CHAOS), (ProbePhase.BEFORE, ProbePhase.CHAOS, ProbePhase.AFTER)]
)
def test_the_effect_of_an_end_hook_on_the_service_is_not_evaluated(during: tuple[ProbePhase, ...]) -> None:
    driver = StateMachineDriver(1)
    hooks = (ResolvedHook((HookAt.END,), probe("take it down")),)
    driver.accept("t", orchestration(hooks=hooks, steady_state=(probe(during=during),), deadline_seconds=100.0))
    while driver.state.tasks["t"].hook_phase is None:
        driver.pass_time(1)
    driver.answers["answers"] = PROBE_FAILED
    driver.pass_time(110)
    driver.must(HookCalled("t", 0, HookAt.END))
    assert driver.finish("t", 1).verdict == "passed"


def test_no_fault_is_injected_if_a_start_hook_fails() -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration(hooks=HOOKS))
    driver.pass_time(1)
    driver.must(HookCalled("t", 1, HookAt.START, ResponseTimeout(10)))
    driver.pass_time(1)
    assert driver.state.tasks["t"].hook_phase == "end", "what the other one began must be ended"
    driver.must(HookCalled("t", 0, HookAt.END))
    result = driver.finish("t", 1)
    assert (result.status, result.verdict, result.runs) == ("aborted", "inconclusive", ())
    assert result.explanation == Explanation.of(ReasonCategory.HOOK, StartHookFailed("warm", ResponseTimeout(10)))


def test_a_task_is_not_paused_while_it_waits_for_its_last_hooks() -> None:
    """The deadline of the task would no longer be checked during the pause."""
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration(hooks=(ResolvedHook((HookAt.END,), probe("mark")),)))
    driver.pass_time(5)
    driver.must(PauseTask("t"))
    assert_refused(driver.do(CallHooks(1, "t", HookAt.END)), "refused", "paused")
    driver.must(ResumeTask("t"))
    driver.pass_time(20)
    assert_refused(driver.do(PauseTask("t")), "refused", "only waiting for its end hooks")
    driver.must(HookCalled("t", 0, HookAt.END))
    assert driver.finish("t", 1).verdict == "observed"


@pytest.mark.parametrize(("command", "seconds"), [(CancelTask("t"), 305), (Halt("h", "", "n1"), 5)])
def test_no_task_waits_for_ever_for_its_last_hooks(command: CancelTask | Halt, seconds: float) -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration(hooks=HOOKS[:1]))
    driver.pass_time(1)
    driver.must(HookCalled("t", 0, HookAt.START))
    driver.pass_time(2)
    driver.must(command)
    driver.finish("t", seconds)
    assert not driver.state.tasks

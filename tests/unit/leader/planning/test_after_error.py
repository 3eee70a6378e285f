"""Tests that a bug in the evaluation ends its task without a pass, and leaves the other tasks alone."""

from functools import partial
from typing import Any, NoReturn

import pytest

from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state_machine import commands as c
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.runs import RunStatus
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.reasons.execution import EvaluationFailed, FaultNotReverted
from raftchaos.experiments.reasons.steady_state import DuringFaults, NotRecovered
from raftchaos.experiments.resolved import HookAt, ResolvedHook
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.leader.planning import ending
from raftchaos.leader.planning.planner import plan
from raftchaos.verdicts.evaluation import verdict
from raftchaos.verdicts.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.verdicts.evaluation.reach import ReachEvaluator
from tests.support.core.state_machine_driver import PROBE_FAILED, StateMachineDriver, orchestration, probe
from tests.support.reasons import reasons_of_type


def bug(*arguments: Any) -> NoReturn:
    raise ZeroDivisionError


def with_active_fault(**changes: Any) -> tuple[StateMachineDriver, set[str]]:
    """Return a cluster whose task "t" has an active fault, and the set that collects the tasks with errors."""
    driver = StateMachineDriver(2)
    tasks_with_errors: set[str] = set()
    driver.planner = partial(plan, on_error=lambda task, _: tasks_with_errors.add(task))
    driver.accept("t", orchestration(steady_state=(probe(),), targets=TargetRule(names=("n1",)), **changes))
    driver.until(lambda: bool(driver.activated_runs))
    return driver, tasks_with_errors


def test_faults_that_cannot_be_watched_are_reverted_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    driver, tasks_with_errors = with_active_fault()
    driver.accept("other", orchestration(targets=TargetRule(names=("n2",))))
    monkeypatch.setattr(driver.services, "window_outcome", bug)
    driver.plan()
    assert driver.run("t/1/0/n1/1").status is RunStatus.REVERTING
    assert driver.finish("t").explanation.reasons == (EvaluationFailed(),)
    assert driver.finish("other").verdict is Verdict.OBSERVED
    assert tasks_with_errors == {"t"}


@pytest.mark.parametrize("part", ["health", "evaluation", "invalid evaluation", "reach", "verdict"])
def test_a_task_ends_as_inconclusive_whichever_part_fails(part: str, monkeypatch: pytest.MonkeyPatch) -> None:
    driver, tasks_with_errors = with_active_fault()
    broken_parts = {
        "health": (driver.services, "assess_health", bug),
        "evaluation": (driver.services, "evaluate", bug),
        "invalid evaluation": (driver.services, "evaluate", lambda _: Evaluation(time_to_recovery_ms=-1)),
        "reach": (ReachEvaluator, "evaluate", bug),
        "verdict": (verdict, "_conclude", bug),
    }
    monkeypatch.setattr(*broken_parts[part])
    result = driver.finish("t")
    assert (result.status, result.verdict) == (TaskStatus.FAILED, Verdict.INCONCLUSIVE)
    assert result.explanation.reasons == (EvaluationFailed(),)
    assert tasks_with_errors == {"t"}


def test_a_task_does_not_pass_if_the_error_goes_away(monkeypatch: pytest.MonkeyPatch) -> None:
    driver, _ = with_active_fault()
    driver.until(lambda: driver.state.tasks["t"].status is TaskStatus.RECOVERING)
    with monkeypatch.context() as patch:
        patch.setattr(driver.services, "assess_health", bug)
        driver.plan()
    assert driver.finish("t").verdict is Verdict.INCONCLUSIVE


def test_a_breach_still_fails_the_task(monkeypatch: pytest.MonkeyPatch) -> None:
    driver, _ = with_active_fault()
    monkeypatch.setattr(driver.services, "evaluate", bug)
    driver.answers["answers"] = PROBE_FAILED
    result = driver.finish("t")
    assert (result.status, result.verdict) == (TaskStatus.ABORTED, Verdict.FAILED)
    assert list(map(type, result.explanation.reasons)) == [DuringFaults, EvaluationFailed]


def test_a_missing_recovery_still_fails_the_task(monkeypatch: pytest.MonkeyPatch) -> None:
    driver, _ = with_active_fault()
    monkeypatch.setattr(verdict, "_conclude", bug)
    driver.until(lambda: driver.state.tasks["t"].status is TaskStatus.RECOVERING)
    driver.answers["answers"] = PROBE_FAILED
    result = driver.finish("t")
    assert result.verdict is Verdict.FAILED
    assert reasons_of_type(result.explanation, NotRecovered)


def test_a_failed_revert_is_still_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    driver, _ = with_active_fault()
    monkeypatch.setattr(verdict, "_conclude", bug)
    driver.nodes["n1"].stuck = True
    result = driver.finish("t")
    assert (result.status, result.verdict) == (TaskStatus.REVERT_FAILED, Verdict.FAILED)
    assert list(map(type, result.explanation.reasons)) == [FaultNotReverted, EvaluationFailed]


def test_the_end_hooks_are_still_called_and_the_receivers_notified(monkeypatch: pytest.MonkeyPatch) -> None:
    driver, _ = with_active_fault(hooks=(ResolvedHook((HookAt.END,), probe()),))
    driver.must(driver.registration("n3", notifiers=["pager"]))
    monkeypatch.setattr(verdict, "_conclude", bug)
    monkeypatch.setattr(driver.services, "evaluate", bug)
    driver.until(lambda: driver.state.tasks["t"].hook_phase is HookAt.END)
    driver.must(c.HookCalled("t", 0, HookAt.END))
    driver.finish("t")
    (notice,) = driver.state.notices.values()
    assert (notice.verdict, notice.explanation.reasons) == ("inconclusive", (EvaluationFailed(),))


def test_lost_samples_do_not_change_a_verdict_that_only_waits_for_the_end_hooks() -> None:
    driver, _ = with_active_fault(hooks=(ResolvedHook((HookAt.END,), probe()),))
    driver.until(lambda: driver.state.tasks["t"].hook_phase is HookAt.END)
    driver.services = SteadyStateEvaluator(tasks_with_lost_samples={"t"})
    driver.plan()
    driver.must(c.HookCalled("t", 0, HookAt.END))
    assert driver.finish("t").verdict is Verdict.PASSED


def test_a_task_that_cannot_even_be_summarized_holds_up_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    driver, _ = with_active_fault()
    monkeypatch.setattr(ending, "full_summary", bug)
    driver.must(c.CancelTask("t"))
    driver.accept("u", orchestration(targets=TargetRule(names=("n2",))))
    driver.until(lambda: any(run.task == "u" for run in driver.activated_runs))
    assert all(run.ended for run in driver.state.runs_of("t"))

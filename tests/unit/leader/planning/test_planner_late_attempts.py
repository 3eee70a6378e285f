"""Tests of the second attempt of a step that was not active in time, with the real planner and evaluator."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.admission import admission
from raftchaos.cluster.state.run_reasons import FIRST_ATTEMPT_LATE, OTHER_NODE_LATE
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.cluster.state_machine import commands
from raftchaos.common import limits
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.reasons.execution import FaultAffectedNothing, StepFailed
from raftchaos.experiments.reasons.observations import TooManyErrors
from raftchaos.experiments.reasons.steady_state import FaultsSurvived
from raftchaos.experiments.resolved import AssertionKind, ResolvedAssertion
from raftchaos.faults.results.early_end_reasons import NOT_ACTIVE_IN_TIME
from raftchaos.faults.spec.resolved import ResolvedFault
from tests.support.core.state_machine_driver import (
    PROBE_FAILED,
    PROBE_PASSED,
    PROBE_UNAVAILABLE,
    StateMachineDriver,
    orchestration,
    probe,
    step,
)
from tests.support.core_tasks import pod_step
from tests.support.reasons import assert_reason, reasons_of_type

N1 = TargetRule(names=("n1",))
BOTH = TargetRule(names=("n1", "n2"))


@pytest.fixture
def driver() -> StateMachineDriver:
    return StateMachineDriver()


def submit(driver: StateMachineDriver, mode: str = "parallel", **changes: Any) -> None:
    driver.accept("t", orchestration(mode, **({"targets": N1, "steady_state": (probe(),)} | changes)))


def be_late(driver: StateMachineDriver, node: str = "n1", mode: str = "parallel", **changes: Any) -> None:
    """Submit the task "t", and advance until the node has reported that its first injection took too long."""
    driver.nodes[node].late_injections = 1
    submit(driver, mode, **changes)
    driver.until(lambda: not driver.nodes[node].late_injections)


def grant_both(driver: StateMachineDriver) -> None:
    """Submit the task "t" without probes, and grant its runs to two nodes that report nothing by themselves."""
    submit(driver, targets=BOTH, steady_state=())
    driver.plan()
    for node in BOTH.names:
        driver.start(f"t/1/0/{node}/1", node)


def report(driver: StateMachineDriver, node: str, status: str, reason: str = "") -> None:
    driver.must(commands.RunFinished(f"t/1/0/{node}/1", node, 1, status, reason, [{"affected": 1}]))


def answer_for(driver: StateMachineDriver, answer: tuple[int, int], seconds: float) -> None:
    driver.answers["answers"] = answer
    driver.pass_time(seconds)
    driver.answers["answers"] = PROBE_PASSED


def statuses(result: FinishedTask) -> list[str]:
    return [str(run.status) for run in result.runs]


@pytest.mark.parametrize("mode", ["parallel", "sequential", "leaderAssigned", "peerToPeer"])
def test_a_late_step_passes_at_its_second_attempt(driver: StateMachineDriver, mode: str) -> None:
    be_late(driver, mode=mode, steps=(step("one", retries=0),))
    result = driver.finish("t")
    late, second = result.runs
    assert (late.status, late.reason, second.status) == ("failed", FIRST_ATTEMPT_LATE, "succeeded")
    assert second.ended_ms - second.active_ms == 10_000
    assert (result.verdict, result.steps[0].status, result.nodes["n1"].outcome) == ("passed", "succeeded", "succeeded")


def test_there_is_no_third_attempt(driver: StateMachineDriver) -> None:
    be_late(driver)
    driver.nodes["n1"].late_injections = 1
    result = driver.finish("t")
    assert (result.verdict, statuses(result)) == ("inconclusive", ["failed", "failed"])
    assert_reason(result.explanation, StepFailed, run_reason=NOT_ACTIVE_IN_TIME)


@pytest.mark.parametrize("late_attempts", [1, 2])
def test_a_service_that_a_late_attempt_has_broken_fails(driver: StateMachineDriver, late_attempts: int) -> None:
    driver.nodes["n1"].late_injections = late_attempts
    submit(driver)
    driver.until(lambda: not driver.nodes["n1"].late_injections)
    driver.answers["answers"] = PROBE_FAILED
    assert driver.finish("t").verdict == "failed"


def test_each_node_of_a_sequential_task_has_its_own_second_attempt(driver: StateMachineDriver) -> None:
    driver.nodes["n2"].late_injections = 1
    be_late(driver, mode="sequential", targets=BOTH)
    result = driver.finish("t")
    assert (result.verdict, statuses(result)) == ("passed", ["failed", "succeeded"] * 2)


def test_the_second_attempt_uses_up_neither_a_retry_nor_its_backoff(driver: StateMachineDriver) -> None:
    driver.nodes["n1"].late_injections = 2
    submit(driver, steps=(step("one", retries=1, backoff_seconds=30.0),), steady_state=())
    first, second, third = driver.finish("t").runs
    assert (second.granted_ms - first.ended_ms, third.granted_ms - second.ended_ms) == (0, 30_000)


def test_the_effects_of_a_late_attempt_are_no_evidence(driver: StateMachineDriver) -> None:
    be_late(driver)
    driver.nodes["n1"].affected = 0
    result = driver.finish("t")
    assert [run.effects for run in result.runs] == [({"affected": 5},), ({"affected": 0},)]
    assert (result.verdict, result.steps[0].effects) == ("inconclusive", ({"affected": 0},))
    assert_reason(result.explanation, FaultAffectedNothing)


def test_a_service_can_fail_the_second_attempt(driver: StateMachineDriver) -> None:
    be_late(driver)
    driver.until(lambda: bool(driver.activated_runs))
    answer_for(driver, PROBE_FAILED, 10)
    assert driver.finish("t").verdict == "failed"


@pytest.mark.parametrize(("after_seconds", "for_seconds"), [(0, 0.5), (8, 0.5), (0, 20)])
@pytest.mark.parametrize("backoff_seconds", [None, 1.0])
def test_a_service_that_has_suffered_gets_no_second_attempt(
    driver: StateMachineDriver, after_seconds: float, for_seconds: float, backoff_seconds: float | None
) -> None:
    be_late(driver, steps=(step("one", backoff_seconds=backoff_seconds),))
    driver.pass_time(after_seconds)
    answer_for(driver, PROBE_FAILED, for_seconds)
    result = driver.finish("t")
    assert (result.verdict, statuses(result)) == ("inconclusive", ["failed"])
    assert [type(reason) for reason in result.explanation.reasons] == [StepFailed, TooManyErrors]


def test_errors_during_the_late_injection_count(driver: StateMachineDriver) -> None:
    driver.nodes["n1"].asks = False
    submit(driver)
    driver.until(lambda: bool(driver.state.runs))
    driver.start("t/1/0/n1/1", "n1")
    for answer in (PROBE_FAILED, PROBE_PASSED):
        driver.answers["answers"] = answer
        driver.now_ms += 1000
        driver.observe()
    report(driver, "n1", "failed", NOT_ACTIVE_IN_TIME)
    result = driver.finish("t")
    assert statuses(result) == ["failed"]
    assert_reason(result.explanation, TooManyErrors)


@pytest.mark.parametrize(("failed_of_1000", "run_count"), [(5, 2), (15, 1)])
def test_errors_that_the_baseline_explains_are_no_harm(
    driver: StateMachineDriver, failed_of_1000: int, run_count: int
) -> None:
    driver.answers["answers"] = (1000, 5)
    be_late(driver)
    answer_for(driver, (1000, failed_of_1000), 10)
    assert len(driver.finish("t").runs) == run_count


def test_a_late_step_does_not_move_to_a_new_pod_before_it_is_judged(driver: StateMachineDriver) -> None:
    old = replace(pod_step("one", "n1"), retarget=True)
    be_late(driver, steps=(old,))
    driver.must(commands.ReplacePods(driver.term, "t", [pod_step("one", "n2").pods], driver.now_ms))
    answer_for(driver, PROBE_FAILED, 1)
    assert statuses(driver.finish("t")) == ["failed"]


def test_a_service_that_cannot_be_observed_gets_no_second_attempt(driver: StateMachineDriver) -> None:
    be_late(driver)
    driver.answers["answers"] = PROBE_UNAVAILABLE
    result = driver.finish("t")
    assert (result.verdict, statuses(result)) == ("inconclusive", ["failed"])


def test_a_step_that_may_fail_lets_the_next_one_begin_after_harm(driver: StateMachineDriver) -> None:
    be_late(driver, steps=(step("one", continue_on_failure=True), step("two")))
    answer_for(driver, PROBE_FAILED, 1)
    result = driver.finish("t")
    assert (result.verdict, [step.status for step in result.steps]) == ("inconclusive", ["failed", "succeeded"])


def test_nothing_is_repeated_unless_the_revert_is_confirmed(driver: StateMachineDriver) -> None:
    driver.nodes["n1"].stuck = True
    be_late(driver)
    assert statuses(driver.finish("t")) == ["revertFailed"]


def test_a_step_with_a_one_shot_fault_is_not_repeated(driver: StateMachineDriver) -> None:
    faults = (ResolvedFault("latency", {}), ResolvedFault("reset_peer", {}, one_shot=True))
    be_late(driver, steps=(step("one", faults=faults),))
    assert statuses(driver.finish("t")) == ["failed"]


def test_a_step_that_must_overlap_with_another_is_not_repeated(driver: StateMachineDriver) -> None:
    errors = step("two", faults=(ResolvedFault("http_error", {}),))
    be_late(driver, steps=(step("one"), errors), steps_in_parallel=True)
    result = driver.finish("t")
    assert (result.verdict, len(result.runs)) == ("inconclusive", 2)


def test_a_halt_prevents_the_second_attempt(driver: StateMachineDriver) -> None:
    be_late(driver)
    driver.must(commands.Halt("h", "a user", "n1"))
    result = driver.finish("t")
    assert (result.status, statuses(result)) == ("halted", ["failed"])


def test_the_deadline_prevents_the_second_attempt(driver: StateMachineDriver) -> None:
    be_late(driver, deadline_seconds=12.0)
    result = driver.finish("t")
    assert (result.explanation.category, statuses(result)) == ("deadline", ["failed"])


@pytest.mark.parametrize("late_node", BOTH.names)
def test_all_nodes_of_a_step_begin_again_together(driver: StateMachineDriver, late_node: str) -> None:
    be_late(driver, late_node, targets=BOTH)
    result = driver.finish("t")
    assert {run.reason for run in result.runs if run.id.attempt == 1} == {FIRST_ATTEMPT_LATE, OTHER_NODE_LATE}
    first, second = ((run.active_ms, run.ended_ms) for run in result.runs if run.id.attempt == 2)
    assert (result.verdict, second) == ("passed", first)


def test_good_answers_before_the_second_attempt_do_not_count_for_it(driver: StateMachineDriver) -> None:
    undisturbed = StateMachineDriver()
    submit(undisturbed, targets=BOTH)
    driver.nodes["n2"].asks = False
    submit(driver, targets=BOTH)
    driver.until(lambda: bool(driver.activated_runs))
    driver.pass_time(3)
    driver.nodes["n2"].asks = True
    driver.nodes["n2"].late_injections = 1
    (actual,), (expected,) = (each.finish("t").evaluation.probes for each in (driver, undisturbed))
    assert actual.counts_during_faults == expected.counts_during_faults
    (survived,) = reasons_of_type(driver.result("t").explanation, FaultsSurvived)
    assert survived.exposure.duration_ms == 10_000


def test_errors_before_a_pause_are_not_lost_to_a_second_attempt(driver: StateMachineDriver) -> None:
    success_rate = ResolvedAssertion(AssertionKind.MIN_SUCCESS_RATE, 0.95, "answers")
    submit(driver, steps=(step("one", 40.0),), assertions=(success_rate,))
    driver.until(lambda: bool(driver.activated_runs))
    driver.pass_time(1)
    answer_for(driver, PROBE_FAILED, 2.5)
    driver.pass_time(1)
    driver.must(commands.PauseTask("t"))
    driver.pass_time(20)
    driver.nodes["n1"].late_injections = 1
    driver.must(commands.ResumeTask("t"))
    result = driver.finish("t")
    assert result.verdict != "passed"
    assert result.evaluation.probes[0].counts_during_faults.failed == 5


@pytest.mark.parametrize(
    ("kind", "subject", "run_count"),
    [
        (AssertionKind.MAX_DETECTION_SECONDS, "answers", 1),
        (AssertionKind.MAX_BREAKER_TRIP_SECONDS, "web", 1),
        (AssertionKind.MAX_RETRY_AMPLIFICATION, "web", 1),
        (AssertionKind.MAX_RECOVERY_SECONDS, "answers", 2),
    ],
)
def test_a_step_is_not_repeated_if_an_assertion_depends_on_when_the_faults_began(
    driver: StateMachineDriver, kind: AssertionKind, subject: str, run_count: int
) -> None:
    driver.arriving["web"] = (10, 1)
    be_late(driver, assertions=(ResolvedAssertion(kind, 5.0, subject),))
    assert len(driver.finish("t").runs) == run_count


@pytest.mark.parametrize("outcome", [("interrupted", ""), ("succeeded", ""), ("failed", NOT_ACTIVE_IN_TIME)])
def test_the_second_attempt_waits_for_every_revert(driver: StateMachineDriver, outcome: tuple[str, str]) -> None:
    grant_both(driver)
    report(driver, "n1", "failed", NOT_ACTIVE_IN_TIME)
    assert (driver.run("t/1/0/n2/1").status, driver.plan()) == (RunStatus.REVERTING, 0)
    report(driver, "n2", *outcome)
    assert statuses(driver.finish("t")) == ["failed", "succeeded", "interrupted", "succeeded"]


def test_a_step_that_is_over_on_another_node_is_not_repeated(driver: StateMachineDriver) -> None:
    grant_both(driver)
    report(driver, "n2", "succeeded")
    report(driver, "n1", "failed", NOT_ACTIVE_IN_TIME)
    assert statuses(driver.finish("t")) == ["failed", "succeeded"]


@pytest.mark.parametrize("has_space", [True, False])
def test_the_second_attempt_needs_space_in_the_state(
    driver: StateMachineDriver, monkeypatch: pytest.MonkeyPatch, has_space: bool
) -> None:
    grant_both(driver)
    needed_bytes = 2 * admission.max_run_bytes(driver.state.tasks["t"], 0)
    free_bytes = needed_bytes if has_space else needed_bytes - 1
    monkeypatch.setattr(limits, "MAX_ACTIVE_STATE_BYTES", admission.used_bytes(driver.state) + free_bytes)
    report(driver, "n1", "failed", NOT_ACTIVE_IN_TIME)
    assert admission.free_bytes(driver.state) == (0 if has_space else free_bytes)
    assert len(driver.finish("t").runs) == (4 if has_space else 2)

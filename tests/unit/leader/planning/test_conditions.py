"""Tests of conditional steps. The leader evaluates a condition once, when its step is due."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state_machine.commands import LeaderStarted
from raftchaos.experiments.reasons.execution import BreakingPoint, ConditionNotEvaluated, NoConditionHeld
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.statuses import ReasonCategory
from raftchaos.faults.spec.resolved import Condition, ResolvedStep, StepStage
from raftchaos.leader.planning.dry_run import dry_run
from raftchaos.verdicts.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.verdicts.evaluation.samples import ProbeSample, ProbeSource, TaskSample
from tests.support.core.state_machine_driver import (
    PROBE_FAILED,
    PROBE_PASSED,
    StateMachineDriver,
    orchestration,
    probe,
    step,
)

MODES = ["parallel", "sequential", "leaderAssigned", "peerToPeer"]


def if_else_steps(expression: str, *, step_index: int = 1) -> tuple[ResolvedStep, ResolvedStep]:
    """Return a step with the given condition, and a step with its negation."""
    condition = Condition(step_index, expression)
    return step("then", when=condition), step("else", when=Condition(step_index, expression, expected_value=False))


def executed_steps(driver: StateMachineDriver, experiment: ResolvedOrchestration) -> list[int]:
    """Run the experiment, and return the indexes of the executed steps in order."""
    driver.accept("t", experiment)
    driver.finish("t")
    return list(dict.fromkeys(run.step for run in driver.activated_runs))


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("zone == 'eu'", [0, 1, 3]),
        ("zone != 'eu'", [0, 2, 3]),
        ("steps.first.status == 'succeeded' and steps.first.affected >= 5", [0, 1, 3]),
        ("probes.answers.failed > 0", [0, 2, 3]),
    ],
)
def test_exactly_one_of_a_step_and_its_else_branch_runs(mode: str, expression: str, expected: list[int]) -> None:
    driver = StateMachineDriver()
    steps = (step("first"), *if_else_steps(expression), step("last"))
    experiment = orchestration(mode, *steps, variables={"zone": "eu"}, steady_state=(probe(),))
    assert executed_steps(driver, experiment) == expected
    result = driver.result("t")
    assert (result.status, result.verdict) == ("completed", "passed")
    skipped_index = ({1, 2} - set(expected)).pop()
    assert [step_view.status for step_view in result.steps if step_view.index == skipped_index] == ["skipped"]
    assert {node.outcome for node in result.nodes.values()} <= {"succeeded", "notReached"}


@pytest.mark.parametrize(("value", "expected"), [(7.0, [0]), (3.0, [1])])
def test_a_condition_uses_the_latest_value_of_a_probe(value: float, expected: list[int]) -> None:
    driver = StateMachineDriver(1)
    first, other = if_else_steps("probes.answers.lastValue > 5", step_index=0)
    driver.accept("t", orchestration("parallel", first, other, steady_state=(probe(),)))
    driver.services.update(driver.now_ms, driver.state)
    # The sample of n2 is older than those of n1.
    reports = [("n1", 4.0, 0), ("n1", value, 0), ("n1", None, 0), ("n2", 10.0 - value, 1)]
    for node, number, ago in reports:
        sample = ProbeSample(driver.now_ms - ago, (PROBE_PASSED,), value=number)
        driver.services.on_samples(driver.now_ms, driver.state, node, [TaskSample("t", ProbeSource(0), sample)])
    driver.finish("t")
    assert [run.step for run in driver.activated_runs] == expected


def test_a_failed_step_is_known_to_later_ones() -> None:
    driver = StateMachineDriver(1)
    driver.nodes["n1"].fails = {0}
    steps = (step("first", continue_on_failure=True), *if_else_steps("steps.first.status == 'failed'"))
    assert executed_steps(driver, orchestration("parallel", *steps)) == [1]


def test_a_new_leader_keeps_the_decision_of_the_previous_one() -> None:
    """The condition no longer holds when the second and third nodes reach the step."""
    driver = StateMachineDriver()
    steps = if_else_steps("probes.answers.total < 20", step_index=0)
    driver.accept("t", orchestration("sequential", *steps, steady_state=(probe(),)))
    driver.pass_time(20.0)
    driver.term += 1
    driver.services = SteadyStateEvaluator()
    driver.must(LeaderStarted(driver.term, "n2"))
    driver.finish("t")
    assert [(run.node, run.step) for run in driver.activated_runs] == [("n1", 0), ("n2", 0), ("n3", 0)]


@pytest.mark.parametrize(("wait", "expected"), [(60.0, [0]), (2.0, [1])])
def test_a_step_waits_until_its_condition_holds(wait: float, expected: list[int]) -> None:
    """The step is skipped if its condition does not hold within the waiting time."""
    driver = StateMachineDriver(1)
    when = Condition(0, "probes.answers.total > 20", wait_seconds=wait)
    steps = step("then", when=when), step("else", when=replace(when, expected_value=False))
    assert executed_steps(driver, orchestration("parallel", *steps, steady_state=(probe(),))) == expected


def test_each_iteration_decides_anew() -> None:
    driver = StateMachineDriver()
    steps = if_else_steps("probes.answers.total < 20", step_index=0)
    driver.accept("t", orchestration("parallel", *steps, iterations=3, steady_state=(probe(),)))
    driver.finish("t")
    assert [(run.iteration, run.step) for run in driver.activated_runs if run.node == "n1"] == [(1, 0), (2, 1), (3, 1)]


def test_parallel_steps_wait_until_their_condition_is_evaluated() -> None:
    driver = StateMachineDriver()
    experiment = orchestration(
        "parallel", *if_else_steps("zone == 1", step_index=0), step("last"), steps_in_parallel=True
    )
    assert sorted(executed_steps(driver, replace(experiment, variables={"zone": 2}))) == [1, 2]


@pytest.mark.parametrize(
    ("expression", "error_text"),
    [
        ("1 / zone == 1", "division by zero"),
        ("(1 if zone) > 0", "no else section"),
        ("zone['\\ud800']", "an invalid expression"),
    ],
)
def test_nothing_is_injected_if_a_condition_cannot_be_evaluated(expression: str, error_text: str) -> None:
    driver = StateMachineDriver()
    assert (
        executed_steps(
            driver, orchestration("parallel", *if_else_steps(expression, step_index=0), variables={"zone": 0})
        )
        == []
    )
    result = driver.result("t")
    assert (result.status, result.verdict) == ("failed", "inconclusive")
    (reason,) = result.explanation.reasons
    assert isinstance(reason, ConditionNotEvaluated)
    assert reason.step == "then"
    assert error_text in reason.error


def test_a_task_whose_steps_are_skipped_or_cannot_be_evaluated_is_inconclusive() -> None:
    driver = StateMachineDriver()
    steps = step("a", when=Condition(0, "false")), step("b", when=Condition(1, "1 / 0 == 1"))
    assert executed_steps(driver, orchestration("parallel", *steps)) == []
    assert (driver.result("t").status, driver.result("t").verdict) == ("failed", "inconclusive")


def test_if_no_condition_holds_nothing_is_proved() -> None:
    driver = StateMachineDriver()
    assert (
        executed_steps(
            driver, orchestration("parallel", step("a", when=Condition(0, "false")), steady_state=(probe(),))
        )
        == []
    )
    result = driver.result("t")
    assert (result.status, result.verdict) == ("completed", "inconclusive")
    assert result.explanation == Explanation.of(ReasonCategory.NO_EVIDENCE, NoConditionHeld())


def test_a_service_must_be_healthy_also_after_a_step_that_was_left_out() -> None:
    driver = StateMachineDriver()
    driver.answers["answers"] = PROBE_FAILED
    steps = (step("a", when=Condition(0, "false")), step("b"))
    assert executed_steps(driver, orchestration("parallel", *steps, steady_state=(probe(),))) == []
    assert driver.result("t").verdict == "inconclusive"


@pytest.mark.parametrize("expression", ["true", "false"])
def test_all_stages_of_a_bisection_share_its_condition(expression: str) -> None:
    driver = StateMachineDriver()
    when = Condition(0, expression)
    stages = [
        step(f"slow {value}", stage=StepStage("slow", "latencyMs", value), when=when) for value in (50.0, 60.0, 70.0)
    ]
    other = step("other", when=Condition(0, expression, expected_value=False))
    executed = executed_steps(driver, orchestration("parallel", *stages, other, steady_state=(probe(),)))
    assert executed == ([0, 2] if expression == "true" else [3])
    assert (BreakingPoint("slow", "latencyMs", survives=70) in driver.result("t").explanation.reasons) is (
        expression == "true"
    )


def test_a_dry_run_shows_both_branches_with_their_conditions() -> None:
    driver = StateMachineDriver()
    preview = dry_run(
        driver.state,
        orchestration("parallel", *if_else_steps("probes.answers.failed > 0", step_index=0)),
        driver.now_ms,
    )
    assert [(step_view.when, len(step_view.runs)) for step_view in preview.steps] == [
        ("probes.answers.failed > 0", 3),
        ("not (probes.answers.failed > 0)", 3),
    ]

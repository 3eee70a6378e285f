"""Steps with conditions: decided once, by whoever leads when they are due."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftchaos.core.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.core.evaluation.samples import ProbeSample, ProbeSource, TaskSample
from raftchaos.core.fsm.commands import LeaderStarted
from raftchaos.core.planning.dry_run import dry_run
from raftchaos.model.reasons.execution import BreakingPoint, ConditionNotEvaluated, NoConditionHeld
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.state.resolved import Condition, ResolvedOrchestration, ResolvedStep, StepStage
from raftchaos.model.state.statuses import ReasonCategory
from tests.support.core.state_machine_driver import (
    PROBE_FAILED,
    PROBE_PASSED,
    StateMachineDriver,
    orchestration,
    probe,
    step,
)

MODES = ["parallel", "sequential", "leaderAssigned", "peerToPeer"]


def either(expression: str, *, of: int = 1) -> tuple[ResolvedStep, ResolvedStep]:
    """A step with this condition, and the one that takes place otherwise."""
    condition = Condition(of, expression)
    return step("then", when=condition), step("else", when=Condition(of, expression, expected_value=False))


def taken(world: StateMachineDriver, wanted: ResolvedOrchestration) -> list[int]:
    """The steps that took place, in their order."""
    world.accept("t", wanted)
    world.finish("t")
    runs = [line.split()[1].split("/") for line in world.timeline("active")]
    return list(dict.fromkeys(int(run[1]) for run in runs))


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("zone == 'eu'", [0, 1, 3]),
        ("zone != 'eu'", [0, 2, 3]),
        ("steps.first.status == 'succeeded' and steps.first.touched >= 5", [0, 1, 3]),
        ("probes.answers.bad > 0", [0, 2, 3]),
    ],
)
def test_either_a_step_or_its_else_takes_place(mode: str, expression: str, expected: list[int]) -> None:
    world = StateMachineDriver()
    steps = (step("first"), *either(expression), step("last"))
    wanted = orchestration(mode, *steps, variables={"zone": "eu"}, steady_state=(probe(),))
    assert taken(world, wanted) == expected
    result = world.result("t")
    assert (result.status, result.verdict) == ("completed", "passed")
    left_out = ({1, 2} - set(expected)).pop()
    assert [one.status for one in result.steps if one.index == left_out] == ["skipped"]
    assert {node.outcome for node in result.nodes.values()} <= {"succeeded", "notReached"}


@pytest.mark.parametrize(("found", "expected"), [(7.0, [0]), (3.0, [1])])
def test_the_last_number_that_a_probe_has_found_decides(found: float, expected: list[int]) -> None:
    world = StateMachineDriver(1)
    first, other = either("probes.answers.found > 5", of=0)
    world.accept("t", orchestration("parallel", first, other, steady_state=(probe(),)))
    world.services.update(world.now_ms, world.state)
    told = [("n1", 4.0, 0), ("n1", found, 0), ("n1", None, 0), ("n2", 10.0 - found, 1)]  # n2 has asked before n1 did
    for node, number, ago in told:
        reading = ProbeSample(world.now_ms - ago, (PROBE_PASSED,), value=number)
        world.services.on_samples(world.now_ms, world.state, node, [TaskSample("t", ProbeSource(0), reading)])
    world.finish("t")
    assert [int(line.split()[1].split("/")[1]) for line in world.timeline("active")] == expected


def test_a_failed_step_is_known_to_later_ones() -> None:
    world = StateMachineDriver(1)
    world.nodes["n1"].fails = {0}
    steps = (step("first", continue_on_failure=True), *either("steps.first.status == 'failed'"))
    assert taken(world, orchestration("parallel", *steps)) == [1]


def test_what_one_leader_has_decided_the_next_one_keeps_to() -> None:
    """The second and third node come to the step when its condition holds no longer."""
    world = StateMachineDriver()
    steps = either("probes.answers.asked < 20", of=0)
    world.accept("t", orchestration("sequential", *steps, steady_state=(probe(),)))
    world.pass_time(20.0)
    world.term += 1
    world.services = SteadyStateEvaluator()
    world.must(LeaderStarted(world.term, "n2"))
    world.finish("t")
    assert [line.split()[1] for line in world.timeline("active")] == ["1/0/n1/1", "1/0/n2/1", "1/0/n3/1"]


@pytest.mark.parametrize(("wait", "expected"), [(60.0, [0]), (2.0, [1])])
def test_a_step_waits_until_its_condition_holds(wait: float, expected: list[int]) -> None:
    """Else it is left out, once its time is over."""
    world = StateMachineDriver(1)
    when = Condition(0, "probes.answers.asked > 20", wait_seconds=wait)
    steps = step("then", when=when), step("else", when=replace(when, expected_value=False))
    assert taken(world, orchestration("parallel", *steps, steady_state=(probe(),))) == expected


def test_each_iteration_decides_anew() -> None:
    world = StateMachineDriver()
    steps = either("probes.answers.asked < 20", of=0)
    world.accept("t", orchestration("parallel", *steps, iterations=3, steady_state=(probe(),)))
    world.finish("t")
    assert [line.split()[1] for line in world.timeline("active") if "n1" in line] == [
        "1/0/n1/1",
        "2/1/n1/1",
        "3/1/n1/1",
    ]


def test_steps_side_by_side_wait_for_the_decision_of_their_condition() -> None:
    world = StateMachineDriver()
    wanted = orchestration("parallel", *either("zone == 1", of=0), step("last"), steps_in_parallel=True)
    assert sorted(taken(world, replace(wanted, variables={"zone": 2}))) == [1, 2]


@pytest.mark.parametrize(
    ("expression", "found"),
    [
        ("1 / zone == 1", "division by zero"),
        ("(1 if zone) > 0", "no else section"),
        ("zone['\\ud800']", "an invalid expression"),
    ],
)
def test_without_a_decision_nothing_is_injected(expression: str, found: str) -> None:
    world = StateMachineDriver()
    assert taken(world, orchestration("parallel", *either(expression, of=0), variables={"zone": 0})) == []
    result = world.result("t")
    assert (result.status, result.verdict) == ("failed", "inconclusive")
    (reason,) = result.explanation.reasons
    assert isinstance(reason, ConditionNotEvaluated)
    assert reason.step == "then"
    assert found in reason.error


def test_a_task_that_has_left_out_all_steps_has_tried_nothing() -> None:
    world = StateMachineDriver()
    steps = step("a", when=Condition(0, "false")), step("b", when=Condition(1, "1 / 0 == 1"))
    assert taken(world, orchestration("parallel", *steps)) == []
    assert (world.result("t").status, world.result("t").verdict) == ("failed", "inconclusive")


def test_if_no_condition_holds_nothing_is_proved() -> None:
    world = StateMachineDriver()
    assert taken(world, orchestration("parallel", step("a", when=Condition(0, "false")), steady_state=(probe(),))) == []
    result = world.result("t")
    assert (result.status, result.verdict) == ("completed", "inconclusive")
    assert result.explanation == Explanation.of(ReasonCategory.NO_EVIDENCE, NoConditionHeld())


def test_a_service_must_be_healthy_also_after_a_step_that_was_left_out() -> None:
    world = StateMachineDriver()
    world.answers["answers"] = PROBE_FAILED
    steps = (step("a", when=Condition(0, "false")), step("b"))
    assert taken(world, orchestration("parallel", *steps, steady_state=(probe(),))) == []
    assert world.result("t").verdict == "inconclusive"


@pytest.mark.parametrize("expression", ["true", "false"])
def test_all_stages_of_a_search_share_its_condition(expression: str) -> None:
    world = StateMachineDriver()
    when = Condition(0, expression)
    stages = [
        step(f"slow {value}", stage=StepStage("slow", "latencyMs", value), when=when) for value in (50.0, 60.0, 70.0)
    ]
    other = step("other", when=Condition(0, expression, expected_value=False))
    found = taken(world, orchestration("parallel", *stages, other, steady_state=(probe(),)))
    assert found == ([0, 2] if expression == "true" else [3])
    assert (BreakingPoint("slow", "latencyMs", survives=70) in world.result("t").explanation.reasons) is (
        expression == "true"
    )


def test_a_preview_shows_both_and_their_conditions() -> None:
    world = StateMachineDriver()
    seen = dry_run(world.state, orchestration("parallel", *either("probes.answers.bad > 0", of=0)), world.now_ms)
    assert [(one.when, len(one.runs)) for one in seen.steps] == [
        ("probes.answers.bad > 0", 3),
        ("not (probes.answers.bad > 0)", 3),
    ]

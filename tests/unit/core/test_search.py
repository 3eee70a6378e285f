"""A search finds the breaking point in few stages, and reverts each of them as soon as it knows."""

from __future__ import annotations

import pytest

from raftchaos.core.evaluation.bisection import Bracket, bracket_of, max_stages_run, next_stage
from raftchaos.model.reasons.execution import BreakingPoint
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.reasons.steady_state import FaultsSurvived, MultiStepExposure
from raftchaos.model.state.resolved import StepStage
from raftchaos.model.state.runs import RunStatus, Survival
from tests.support.core.state_machine_driver import (
    PROBE_FAILED,
    PROBE_PASSED,
    PROBE_UNAVAILABLE,
    StateMachineDriver,
    orchestration,
    probe,
    step,
)

VALUES = [50.0, 60.0, 70.0, 80.0, 100.0, 120.0, 140.0]


def played(stages: int, breaks: int) -> tuple[list[int], Bracket]:
    """The stages that are run, in their order, if the one at `breaks` is the first that breaks the service."""
    held: list[Survival | None] = [None] * stages
    order = []
    while (place := next_stage(held)) is not None:
        assert held[place] is None, "no stage is run twice"
        held[place] = Survival.SURVIVED if place < breaks else Survival.BROKE
        order.append(place)
    return order, bracket_of(held)


@pytest.mark.parametrize("stages", [1, 2, 3, 7, 24])
def test_it_finds_every_breaking_point(stages: int) -> None:
    for breaks in range(stages + 1):
        order, seen = played(stages, breaks)
        assert seen == (breaks - 1, breaks, -1)
        assert order[0] == 0
        assert len(order) <= max_stages_run(stages) <= 2 * stages.bit_length()


def test_it_grows_fast_and_then_halves_what_is_left() -> None:
    assert played(24, 10)[0] == [0, 2, 6, 14, 10, 8, 9]


def stages(world: StateMachineDriver, breaks_at: float) -> list[str]:
    """Plays a search on a service that breaks from this value on; what was active, and for how long."""
    steps = [step(f"slow {value:g}", 10.0, stage=StepStage("slow", "latencyMs", value)) for value in VALUES]
    world.accept("t", orchestration("parallel", *steps, steady_state=(probe(),)))
    while "t" in world.state.tasks:
        active = [run.id.step for run in world.state.runs.values() if run.status is RunStatus.ACTIVE]
        world.answers["answers"] = PROBE_FAILED if any(VALUES[place] >= breaks_at for place in active) else PROBE_PASSED
        world.pass_time(0.5)
    return [line.split(None, 1)[1] for line in world.timeline("active") if line.endswith("n1")]


def test_a_breach_ends_the_stage_and_not_the_task() -> None:
    world = StateMachineDriver()
    assert stages(world, 100.0) == [f"1/{place}/n1/1 active n1" for place in (0, 2, 6, 4, 3)]
    result = world.result("t")
    assert (result.status, result.verdict) == ("completed", "passed")
    summary = FaultsSurvived(
        MultiStepExposure(5, pytest.approx(42_000, abs=500)),
        "answers",
        is_traffic=False,
        total=81,
        wrong=24,
        longest_outage_ms=pytest.approx(5800, abs=51),
        tolerated_outage_seconds=5,
    )
    assert result.explanation == Explanation.of(
        None, BreakingPoint("slow", "latencyMs", survives=80, breaks=100), summary
    )
    broke = [run for run in result.runs if run.reason == "broke"]
    assert {run.id.step for run in broke} == {4, 6}
    assert all(run.ended_ms - run.active_ms <= 6000 for run in broke)


def test_a_stage_that_has_broken_the_service_is_not_tried_again_where_its_fault_failed() -> None:
    world = StateMachineDriver(2)
    world.nodes["n2"].fails.add(0)
    more = {"retries": 3, "backoff_seconds": 60.0}
    steps = [step(f"slow {value:g}", 10.0, stage=StepStage("slow", "latencyMs", value), **more) for value in VALUES[:3]]
    world.accept("t", orchestration("parallel", *steps, steady_state=(probe(),)))
    while "t" in world.state.tasks:
        active = any(run.status is RunStatus.ACTIVE for run in world.state.runs.values())
        world.answers["answers"] = PROBE_FAILED if active else PROBE_PASSED
        world.pass_time(0.5)
    assert world.result("t").explanation.reasons[0] == BreakingPoint("slow", "latencyMs", breaks=50)
    assert [line.split()[1] for line in world.timeline("failed") if "n2" in line] == ["1/0/n2/1"]


@pytest.mark.parametrize("delay", [0.0, 5.0])
def test_a_stage_that_breaks_the_service_in_its_last_seconds_is_not_survived(delay: float) -> None:
    """It would take nine bad answers to end the stage, and six come."""
    world = StateMachineDriver()
    steps = [
        step(f"slow {value:g}", 10.0, delay_before_seconds=delay, stage=StepStage("slow", "latencyMs", value))
        for value in VALUES[:4]
    ]
    strict = probe(hiccup_seconds=1, failure_threshold=9)
    world.accept("t", orchestration("parallel", *steps, steady_state=(strict,)))
    well_ms = 0
    while "t" in world.state.tasks:
        late = [run for run in world.state.runs.values() if run.active_ms and world.now_ms - run.active_ms >= 7000]
        if any(run.status is RunStatus.ACTIVE and VALUES[run.id.step] >= 70 for run in late):
            well_ms = world.now_ms + 2000
        world.answers["answers"] = PROBE_FAILED if world.now_ms < well_ms else PROBE_PASSED
        world.pass_time(0.5)
    assert world.result("t").explanation.reasons[0] == BreakingPoint("slow", "latencyMs", survives=60, breaks=70)


def test_a_service_that_bears_nothing_has_failed() -> None:
    world = StateMachineDriver()
    stages(world, 10.0)
    result = world.result("t")
    assert (result.status, result.verdict) == ("completed", "failed")
    assert result.explanation.reasons[0] == BreakingPoint("slow", "latencyMs", breaks=50)


def test_a_service_that_bears_everything_passes() -> None:
    world = StateMachineDriver()
    stages(world, 1000.0)
    assert world.result("t").explanation.reasons[0] == BreakingPoint("slow", "latencyMs", survives=140)


def test_a_stage_in_which_nobody_can_ask_says_nothing_about_the_service() -> None:
    world = StateMachineDriver()
    steps = [step(f"slow {value:g}", 10.0, stage=StepStage("slow", "latencyMs", value)) for value in VALUES]
    world.accept("t", orchestration("parallel", *steps, steady_state=(probe(),)))
    world.until(lambda: bool(world.timeline("active")))
    world.answers["answers"] = PROBE_UNAVAILABLE
    result = world.finish("t")
    assert (result.status, result.verdict) == ("aborted", "inconclusive")


def test_a_step_after_a_search_is_judged_like_any_other() -> None:
    world = StateMachineDriver()
    steps = [step(f"slow {value:g}", 10.0, stage=StepStage("slow", "latencyMs", value)) for value in VALUES[:2]]
    world.accept("t", orchestration("parallel", *steps, step("last", 30.0), steady_state=(probe(),)))
    while "t" in world.state.tasks:
        active = [run.id.step for run in world.state.runs.values() if run.status is RunStatus.ACTIVE]
        world.answers["answers"] = PROBE_FAILED if max(active, default=0) > 0 else PROBE_PASSED
        world.pass_time(0.5)
    result = world.result("t")
    assert (result.status, result.verdict) == ("aborted", "failed")


def test_a_new_leader_goes_on_where_the_old_one_was() -> None:
    """All that a search knows is in its runs."""
    world = StateMachineDriver()
    steps = [step(f"slow {value:g}", 2.0, stage=StepStage("slow", "latencyMs", value)) for value in VALUES]
    world.accept("t", orchestration("parallel", *steps, steady_state=(probe(),)))
    world.until(lambda: len(world.timeline("active")) > 3)
    world.services = type(world.services)()
    world.finish("t")
    assert [line.split()[1] for line in world.timeline("active") if line.endswith("n1")] == [
        f"1/{place}/n1/1" for place in (0, 2, 6)
    ]


def test_a_stage_that_touched_nothing_does_not_matter_if_a_stronger_one_was_survived() -> None:
    world = StateMachineDriver()
    world.nodes["n1"].untouched.add(0)
    stages(world, 100.0)
    assert world.result("t").explanation.reasons[0] == BreakingPoint("slow", "latencyMs", survives=80, breaks=100)

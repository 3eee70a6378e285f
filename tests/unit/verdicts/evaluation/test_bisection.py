"""Tests of bisection, which finds the breaking point in few stages and reverts each once its result is known."""

import pytest

from raftchaos.cluster.state.runs import Survival
from raftchaos.common.runs import RunStatus
from raftchaos.common.schema.reason import NameSample
from raftchaos.experiments.reasons.execution import BreakingPoint, DependencyUseUnknown
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.steady_state import FaultsSurvived, MultiStepExposure
from raftchaos.faults.spec.resolved import StepStage
from raftchaos.verdicts.evaluation.bisection import Bracket, bracket_of, next_stage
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


def bisect(stages: int, breaks: int) -> tuple[list[int], Bracket]:
    """Return the order of the stages and the final bracket, if stage `breaks` is the first to break the service."""
    results: list[Survival | None] = [None] * stages
    order = []
    while (index := next_stage(results)) is not None:
        assert results[index] is None, "no stage is run twice"
        results[index] = Survival.SURVIVED if index < breaks else Survival.BROKE
        order.append(index)
    return order, bracket_of(results)


@pytest.mark.parametrize("stages", [1, 2, 3, 7, 24])
def test_it_finds_every_breaking_point(stages: int) -> None:
    for breaks in range(stages + 1):
        order, bracket = bisect(stages, breaks)
        assert bracket == (breaks - 1, breaks, -1)
        assert order[0] == 0
        assert len(order) <= 2 * stages.bit_length()


def test_it_gallops_and_then_bisects() -> None:
    assert bisect(24, 10)[0] == [0, 2, 6, 14, 10, 8, 9]


def run_bisection(driver: StateMachineDriver, breaks_at: float) -> list[str]:
    """Run a bisection on a service that breaks at `breaks_at` and above, and return the runs activated on n1."""
    steps = [step(f"slow {value:g}", 10.0, stage=StepStage("slow", "latencyMs", value)) for value in VALUES]
    driver.accept("t", orchestration("parallel", *steps, steady_state=(probe(),)))
    while "t" in driver.state.tasks:
        active = [run.id.step for run in driver.state.runs.values() if run.status is RunStatus.ACTIVE]
        driver.answers["answers"] = (
            PROBE_FAILED if any(VALUES[index] >= breaks_at for index in active) else PROBE_PASSED
        )
        driver.pass_time(0.5)
    return [line.split(None, 1)[1] for line in driver.timeline("active") if line.endswith("n1")]


def test_a_breach_ends_the_stage_and_not_the_task() -> None:
    driver = StateMachineDriver()
    assert run_bisection(driver, 100.0) == [f"1/{index}/n1/1 active n1" for index in (0, 2, 6, 4, 3)]
    result = driver.result("t")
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
    no_timings = DependencyUseUnknown(NameSample(("web",), 1), NameSample(("'answers'",), 1))
    assert result.explanation == Explanation.of(
        None, BreakingPoint("slow", "latencyMs", survives=80, breaks=100), summary, no_timings
    )
    broke = [run for run in result.runs if run.reason == "broke"]
    assert {run.id.step for run in broke} == {4, 6}
    assert all(run.ended_ms - run.active_ms <= 6000 for run in broke)


def test_a_stage_that_has_broken_the_service_is_not_tried_again_where_its_fault_failed() -> None:
    driver = StateMachineDriver(2)
    driver.nodes["n2"].fails.add(0)
    retry_options = {"retries": 3, "backoff_seconds": 60.0}
    steps = [
        step(f"slow {value:g}", 10.0, stage=StepStage("slow", "latencyMs", value), **retry_options)
        for value in VALUES[:3]
    ]
    driver.accept("t", orchestration("parallel", *steps, steady_state=(probe(),)))
    while "t" in driver.state.tasks:
        active = any(run.status is RunStatus.ACTIVE for run in driver.state.runs.values())
        driver.answers["answers"] = PROBE_FAILED if active else PROBE_PASSED
        driver.pass_time(0.5)
    assert driver.result("t").explanation.reasons[0] == BreakingPoint("slow", "latencyMs", breaks=50)
    assert [line.split()[1] for line in driver.timeline("failed") if "n2" in line] == ["1/0/n2/1"]


@pytest.mark.parametrize("delay", [0.0, 5.0])
def test_a_stage_that_breaks_the_service_in_its_last_seconds_is_not_survived(delay: float) -> None:
    """Ending the stage early takes nine failed probes, but only six fail."""
    driver = StateMachineDriver()
    steps = [
        step(f"slow {value:g}", 10.0, delay_before_seconds=delay, stage=StepStage("slow", "latencyMs", value))
        for value in VALUES[:4]
    ]
    strict = probe(max_outage_seconds=1, failure_threshold=9)
    driver.accept("t", orchestration("parallel", *steps, steady_state=(strict,)))
    recovers_at_ms = 0
    while "t" in driver.state.tasks:
        late = [run for run in driver.state.runs.values() if run.active_ms and driver.now_ms - run.active_ms >= 7000]
        if any(run.status is RunStatus.ACTIVE and VALUES[run.id.step] >= 70 for run in late):
            recovers_at_ms = driver.now_ms + 2000
        driver.answers["answers"] = PROBE_FAILED if driver.now_ms < recovers_at_ms else PROBE_PASSED
        driver.pass_time(0.5)
    assert driver.result("t").explanation.reasons[0] == BreakingPoint("slow", "latencyMs", survives=60, breaks=70)


def test_a_service_that_survives_no_stage_fails() -> None:
    driver = StateMachineDriver()
    run_bisection(driver, 10.0)
    result = driver.result("t")
    assert (result.status, result.verdict) == ("completed", "failed")
    assert result.explanation.reasons[0] == BreakingPoint("slow", "latencyMs", breaks=50)


def test_a_service_that_survives_every_stage_passes() -> None:
    driver = StateMachineDriver()
    run_bisection(driver, 1000.0)
    assert driver.result("t").explanation.reasons[0] == BreakingPoint("slow", "latencyMs", survives=140)


def test_a_stage_in_which_the_probe_cannot_run_is_inconclusive() -> None:
    driver = StateMachineDriver()
    steps = [step(f"slow {value:g}", 10.0, stage=StepStage("slow", "latencyMs", value)) for value in VALUES]
    driver.accept("t", orchestration("parallel", *steps, steady_state=(probe(),)))
    driver.until(lambda: bool(driver.timeline("active")))
    driver.answers["answers"] = PROBE_UNAVAILABLE
    result = driver.finish("t")
    assert (result.status, result.verdict) == ("aborted", "inconclusive")


def test_a_step_after_a_bisection_is_evaluated_like_any_other() -> None:
    driver = StateMachineDriver()
    steps = [step(f"slow {value:g}", 10.0, stage=StepStage("slow", "latencyMs", value)) for value in VALUES[:2]]
    driver.accept("t", orchestration("parallel", *steps, step("last", 30.0), steady_state=(probe(),)))
    while "t" in driver.state.tasks:
        active = [run.id.step for run in driver.state.runs.values() if run.status is RunStatus.ACTIVE]
        driver.answers["answers"] = PROBE_FAILED if max(active, default=0) > 0 else PROBE_PASSED
        driver.pass_time(0.5)
    result = driver.result("t")
    assert (result.status, result.verdict) == ("aborted", "failed")


def test_a_new_leader_continues_the_bisection() -> None:
    """The entire state of a bisection is stored in its runs."""
    driver = StateMachineDriver()
    steps = [step(f"slow {value:g}", 2.0, stage=StepStage("slow", "latencyMs", value)) for value in VALUES]
    driver.accept("t", orchestration("parallel", *steps, steady_state=(probe(),)))
    driver.until(lambda: len(driver.timeline("active")) > 3)
    driver.services = type(driver.services)()
    driver.finish("t")
    assert [line.split()[1] for line in driver.timeline("active") if line.endswith("n1")] == [
        f"1/{index}/n1/1" for index in (0, 2, 6)
    ]


def test_a_stage_that_touched_nothing_does_not_matter_if_a_stronger_one_was_survived() -> None:
    driver = StateMachineDriver()
    driver.nodes["n1"].untouched.add(0)
    run_bisection(driver, 100.0)
    assert driver.result("t").explanation.reasons[0] == BreakingPoint("slow", "latencyMs", survives=80, breaks=100)

"""Tests of verdicts on steps whose target disappears."""

from dataclasses import replace

import pytest

from raftchaos.experiments.reasons.steady_state import FaultsSurvived, ProxyFaultExposure, TargetLost
from tests.support.reasons import about_seconds, assert_reason, codes, reasons_of_type
from tests.verdicts.oracle import FAILED, INCONCLUSIVE, PASSED, expected_verdicts
from tests.verdicts.play import simulate
from tests.verdicts.services import DOWN, ERRORS, Service
from tests.verdicts.situations import HTTP, LOAD, PAUSED, Disruption, Probe, Situation, Step

VANISHES = Step(seconds=30, vanishes=2)


@pytest.mark.parametrize("during", [("before", "chaos", "after"), ("after",)])
def test_a_step_that_lost_its_target_does_not_pass(during: tuple[str, ...]) -> None:
    """This service would have failed after five seconds."""
    truth = simulate(Situation(Service(under=DOWN, begins=5), probes=(Probe(during=during),), steps=(VANISHES,)))
    assert (truth.verdict, codes(truth.explanation)) == (INCONCLUSIVE, ["targetLost"])
    assert expected_verdicts(truth).verdicts == {INCONCLUSIVE}
    assert_reason(truth.explanation, TargetLost, after_ms=2500, planned_ms=30_000)


@pytest.mark.parametrize("source", [HTTP, LOAD])
@pytest.mark.parametrize("replaced", [0, 20])
def test_an_outage_that_begins_with_the_loss_is_a_failure(source: str, replaced: float) -> None:
    """The fault may have killed its target."""
    service = Service(after=DOWN, after_lasts=15)
    truth = simulate(Situation(service, probes=(Probe(source),), steps=(replace(VANISHES, replaced=replaced),)))
    assert (truth.verdict, codes(truth.explanation)[-1]) == (FAILED, "targetLost")
    assert FAILED in expected_verdicts(truth).verdicts
    assert_reason(truth.explanation, ProxyFaultExposure, duration_ms=2500)


def test_an_outage_long_after_the_loss_is_not_blamed_on_the_fault() -> None:
    service = Service(after=DOWN, after_begins=25, after_lasts=15)
    assert simulate(Situation(service, steps=(replace(VANISHES, seconds=90),))).verdict == INCONCLUSIVE


def test_the_time_without_a_target_is_made_up_for_and_not_counted() -> None:
    truth = simulate(Situation(steps=(replace(VANISHES, replaced=20),)))
    assert truth.verdict == PASSED
    assert sum(truth.active_seconds.values()) >= 29
    (summary,) = reasons_of_type(truth.explanation, FaultsSurvived)
    assert summary.exposure.duration_ms == about_seconds(30)
    assert summary.total <= 33
    assert_reason(truth.explanation, TargetLost, after_ms=2500)


def test_good_responses_without_a_target_do_not_dilute_the_errors() -> None:
    step = Step(seconds=90, vanishes=2, replaced=85)
    situation = Situation(Service(under=ERRORS, share=0.45), probes=(Probe(LOAD, errors=0.3),), steps=(step,))
    assert simulate(situation).verdict == FAILED


def test_a_replacement_that_comes_too_late_does_not_help() -> None:
    assert simulate(Situation(steps=(replace(VANISHES, replaced=40),))).verdict == INCONCLUSIVE


def test_a_step_that_is_resumed_makes_up_for_the_time_since_its_loss() -> None:
    truth = simulate(Situation(steps=(VANISHES,), disruption=Disruption(PAUSED, "", seconds=20, back=4)))
    assert truth.verdict == PASSED
    assert sum(truth.active_seconds.values()) >= 29


def test_a_rollout_stops_at_the_stage_that_lost_a_target() -> None:
    truth = simulate(Situation(steps=(VANISHES,), nodes=3, rollout=(1, 2, 3)))
    assert truth.verdict == INCONCLUSIVE
    (stage_with_loss,) = (iteration for (iteration, _), _ in truth.target_lost_ms)
    assert max(iteration for (iteration, _), _ in truth.active_seconds) == stage_with_loss < 3

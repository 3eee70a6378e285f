"""Tests of verdicts for document features that the generated situations do not use."""

from dataclasses import dataclass, field, replace
from itertools import groupby
from typing import Any

import pytest

from raftchaos.common.errors import InvalidDocument
from raftchaos.experiments.reasons.assertions import RetryAmplification, WritesVerified
from raftchaos.experiments.reasons.steady_state import AfterOneShotFault, FaultsSurvived
from raftchaos.experiments.statuses import ReasonCategory
from tests.support.reasons import assert_reason
from tests.verdicts.known import HARMLESS, KILL
from tests.verdicts.oracle import FAILED, INCONCLUSIVE, PASSED
from tests.verdicts.play import simulate
from tests.verdicts.services import DOWN, ERRORS, HANGS, TICK_MS, Clients, Service
from tests.verdicts.situations import (
    BEFORE,
    CACHE,
    DB,
    LOAD,
    MONITORING,
    PAUSED,
    UNUSED,
    Disruption,
    Probe,
    Situation,
    Step,
)


@dataclass(frozen=True)
class CustomSituation(Situation):
    """A situation whose document has additional settings."""

    expect: dict[str, Any] | None = None
    """A replacement for the `expect` of the first probe."""
    assertions: list[dict[str, Any]] = field(default_factory=list)
    pulse: dict[str, float] = field(default_factory=dict)
    """Additional pulse settings for the last fault of the first step."""

    def document(self) -> dict[str, Any]:
        document = super().document()
        spec = document["spec"]
        if self.expect is not None:
            spec["steadyState"][0]["expect"] = self.expect
        if self.assertions:
            spec["assertions"] = self.assertions
        spec["steps"][0]["faults"][-1]["parameters"].get("pulse", {}).update(self.pulse)
        return document


def test_the_aftermath_of_a_kill_is_evaluated_even_without_a_recovery_probe() -> None:
    probe = Probe(during=("before", "chaos"))
    assert simulate(Situation(Service(after=DOWN, after_begins=6), probes=(probe,), steps=(KILL,))).verdict == FAILED


def test_a_pause_after_a_kill_is_no_outage() -> None:
    steps = (KILL, replace(HARMLESS, delay=30))
    pause = Disruption(PAUSED, "", seconds=10, back=10)
    assert simulate(Situation(probes=(Probe(LOAD),), steps=steps, disruption=pause)).verdict == PASSED


def test_a_bisection_requires_a_recovery_probe() -> None:
    search = Step(("latency",), search=(100, 60_000))
    with pytest.raises(InvalidDocument, match="at least one probe with `after` in its `during`"):
        simulate(Situation(probes=(Probe(during=("before", "chaos")),), steps=(search,)))


LONG = replace(HARMLESS, seconds=60)
LATER = replace(HARMLESS, seconds=10, delay=30, proxy=CACHE)


@pytest.mark.parametrize(
    "situation",
    [
        Situation(),
        Situation(probes=(Probe(), Probe(MONITORING, interval=10))),
        Situation(disruption=Disruption(PAUSED, "", BEFORE, 2, 5)),
        Situation(disruption=Disruption(PAUSED, "", seconds=10, back=60)),
        Situation(Service(under=DOWN, begins=8, lasts=3), steps=(Step(seconds=10),)),
        Situation(probes=(Probe(interval=10, hiccup=30),), steps=(KILL,)),
    ],
    ids=["plain", "slow to begin", "paused before", "paused for long", "a third ends ill", "a kill is judged late"],
)
def test_parallel_steps_overlap_as_their_delays_specify(situation: Situation) -> None:
    third = situation.steps if situation.steps != Situation().steps else ()
    truth = simulate(replace(situation, steps=(LONG, LATER, *third), together=True))
    overlaps = [(1, 1) in tick.active for tick in truth.ticks if (1, 0) in tick.active]
    seconds = [len(list(group)) * TICK_MS / 1000 for _, group in groupby(overlaps)]
    assert seconds == pytest.approx([30, 10, 20], abs=1)


def test_parallel_steps_keep_their_distance_after_a_pause() -> None:
    steps = replace(HARMLESS, seconds=10), LATER, Step(seconds=10, delay=50)
    truth = simulate(Situation(steps=steps, together=True, disruption=Disruption(PAUSED, "", seconds=15, back=60)))
    second, third = (next(tick.at for tick in truth.ticks if (1, step) in tick.active) for step in (1, 2))
    assert third - second == pytest.approx(20_000, abs=1000)


@pytest.mark.parametrize(("away", "delay", "verdict"), [(35, 43, FAILED), (15, 15, PASSED)])
def test_the_recovery_limit_applies_between_parallel_steps(away: int, delay: int, verdict: str) -> None:
    steps = Step(seconds=10), replace(LATER, seconds=30, delay=delay)
    assert simulate(Situation(Service(after=DOWN, after_lasts=away), steps=steps, together=True)).verdict == verdict


def test_a_step_follows_a_kill_in_time_on_each_node() -> None:
    steps = (KILL, replace(LATER, seconds=20, delay=2))
    slow = Probe(interval=10, hiccup=30)
    truth = simulate(Situation(probes=(slow,), steps=steps, together=True, mode="sequential", nodes=2))
    for node in ("n2", "n3"):
        kill, later = (
            next(tick.at for tick in truth.ticks if tick.sequential_node == node and (1, step) in tick.active)
            for step in (0, 1)
        )
        assert later - kill == pytest.approx(2000, abs=1000)


def test_an_answer_under_two_steps_is_counted_once() -> None:
    truth = simulate(Situation(steps=(LONG, LATER), together=True), has_jitter=False)
    assert_reason(truth.explanation, FaultsSurvived, is_traffic=False, total=60, wrong=0)


def test_an_outage_after_parallel_steps_is_not_attributed_to_the_kill_among_them() -> None:
    steps = Step(), replace(KILL, proxy=UNUSED, delay=22)
    truth = simulate(Situation(Service(after=DOWN, after_lasts=10), steps=steps, together=True))
    assert truth.verdict == INCONCLUSIVE
    assert_reason(truth.explanation, AfterOneShotFault, overlaps_later_step=True)


def test_a_throughput_expectation_detects_outages_and_counts_real_requests() -> None:
    healthy = CustomSituation(clients=Clients(rate=20), probes=(Probe(LOAD),), expect={"minRequestsPerSecond": 4})
    truth = simulate(healthy)
    assert_reason(truth.explanation, FaultsSurvived, is_traffic=True, total=581, wrong=0)
    assert simulate(replace(healthy, service=Service(under=DOWN, begins=10, lasts=8))).verdict == FAILED


def test_the_pulses_of_one_fault_are_not_diluted_by_those_of_another() -> None:
    step = Step(("http_error", "latency"), 180, pulse=(6, 54))
    situation = CustomSituation(Service(under=ERRORS, share=0.3), Clients(rate=20), (Probe(LOAD),), (step,))
    assert simulate(replace(situation, pulse={"initialDelaySeconds": 1})).verdict == FAILED


def test_retries_are_not_diluted_by_the_time_between_faults() -> None:
    assertions = [{"proxy": DB, "maxRetryAmplification": 2}]
    retrying = CustomSituation(Service(under=DOWN), Clients(retries=2), (), breaker=1, assertions=assertions)
    truth = simulate(replace(retrying, steps=(Step(seconds=10, delay=30),), iterations=4))
    assert truth.explanation.category is ReasonCategory.ASSERTION
    assert_reason(truth.explanation, RetryAmplification, factor=pytest.approx(3, abs=0.05))


@pytest.mark.parametrize(("expect", "verdict"), [({"status": 200}, PASSED), ({"maxErrorRate": 0.01}, FAILED)])
def test_an_assertion_does_not_override_an_explicit_limit(expect: dict[str, Any], verdict: str) -> None:
    situation = CustomSituation(Service(under=ERRORS, share=0.2), steps=(Step(seconds=120),), expect=expect)
    assert simulate(replace(situation, assertions=[{"probe": "probe 0", "minSuccessRate": 0.6}])).verdict == verdict


def test_errors_that_are_allowed_are_no_outage_though_they_are_most() -> None:
    probe = Probe(LOAD, errors=0.8)
    assert simulate(Situation(Service(under=ERRORS, share=0.6), Clients(rate=50), (probe,))).verdict == PASSED


def test_a_passed_ledger_reports_its_writes_if_no_probe_applies_during_the_faults() -> None:
    truth = simulate(Situation(probes=(Probe(during=("before", "after")),), writes=True, ledger=True))
    assert truth.verdict == PASSED
    assert_reason(truth.explanation, WritesVerified)


@pytest.mark.parametrize(
    ("probe", "step", "verdict"),
    [
        (Probe(interval=0.25, timeout=11, hiccup=0), Step(seconds=16), FAILED),
        (Probe(timeout=10), Step(seconds=15), FAILED),
        (Probe(timeout=30, below=2000), Step(seconds=15), FAILED),
        (Probe(timeout=30), Step(seconds=15), INCONCLUSIVE),  # No deadline was missed.
        (Probe(timeout=10, hiccup=12), Step(seconds=15), INCONCLUSIVE),
        (Probe(timeout=10, states_interval=True), Step(seconds=15, probability=0.5), INCONCLUSIVE),
    ],
)
def test_a_step_whose_only_check_hangs(probe: Probe, step: Step, verdict: str) -> None:
    assert simulate(Situation(Service(under=HANGS), probes=(probe,), steps=(step,))).verdict == verdict

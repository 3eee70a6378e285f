"""Tests of verdicts from Prometheus, at the usual scrape intervals and windows."""

from dataclasses import replace

import pytest

from raftchaos.common.schema.reason import BaseReason
from raftchaos.experiments.reasons.observations import (
    MetricsTooSparse,
    OutageTooLong,
    OutOfRangeNearFault,
    WindowOutOfRange,
    WindowTooLong,
)
from raftchaos.experiments.reasons.steady_state import ErrorsOutsideFaults, FaultsSurvived, NotRecovered, RecoveredLate
from tests.support.reasons import reasons_of_type
from tests.verdicts.oracle import FAILED, INCONCLUSIVE, PASSED
from tests.verdicts.play import simulate
from tests.verdicts.services import CRASHED, DOWN, Service
from tests.verdicts.situations import MONITORING, Probe, Situation, Step
from tests.verdicts.truth import Truth

MINUTE = Probe(MONITORING, errors=0.01, scrape=15, window=60)
FIVE_MINUTES = Probe(MONITORING, errors=0.01, scrape=60, window=300)
GAUGE = Probe(MONITORING, scrape=15)


def has_reason(truth: Truth, *types: type[BaseReason]) -> bool:
    return any(isinstance(reason, types) for reason in reasons_of_type(truth.explanation, BaseReason))


def test_a_sound_service_passes_and_a_repeated_sample_counts_once() -> None:
    truth = simulate(Situation(probes=(MINUTE,), steps=(Step(seconds=20),)))
    (survived,) = reasons_of_type(truth.explanation, FaultsSurvived)
    assert (truth.verdict, survived.total) == (PASSED, 2)


@pytest.mark.parametrize("delay", [0, 17, 22, 27])
def test_an_outage_of_20_seconds_fails_without_a_claim_about_its_length(delay: float) -> None:
    truth = simulate(Situation(Service(under=DOWN), probes=(MINUTE,), steps=(Step(seconds=20, delay=delay),)))
    assert truth.verdict == FAILED
    assert has_reason(truth, WindowOutOfRange)
    assert not has_reason(truth, OutageTooLong, NotRecovered, ErrorsOutsideFaults)


def test_an_outage_between_two_scrapes_does_not_pass() -> None:
    truth = simulate(Situation(Service(under=DOWN), probes=(FIVE_MINUTES,), steps=(Step(seconds=30),)))
    assert truth.verdict == INCONCLUSIVE
    assert has_reason(truth, OutOfRangeNearFault)
    assert simulate(replace(truth.situation, steps=(Step(seconds=90),))).verdict == FAILED


@pytest.mark.parametrize(("after_lasts", "verdict"), [(0, PASSED), (30, PASSED), (100, FAILED)])
def test_a_recovery_is_judged_by_the_start_of_the_window(after_lasts: float, verdict: str) -> None:
    service = Service(under=DOWN, after=DOWN, after_lasts=after_lasts)
    probe = replace(MINUTE, window=300, during=("before", "after"))
    truth = simulate(Situation(service, probes=(probe,), recover_within=60))
    assert truth.verdict == verdict, truth.reason
    assert has_reason(truth, NotRecovered, RecoveredLate) == (verdict == FAILED)


def test_a_crash_under_the_faults_of_another_experiment_is_no_failure_to_recover() -> None:
    service = Service(under=CRASHED, after=CRASHED)
    probe = replace(MINUTE, errors=0.3, window=120)
    truth = simulate(Situation(service, probes=(probe,), steps=(Step(seconds=90),), other=6), seed=20011089)
    assert truth.verdict == INCONCLUSIVE, truth.reason


def test_metrics_that_are_too_coarse_do_not_pass_until_the_advice_is_followed() -> None:
    assert has_reason(simulate(Situation(probes=(GAUGE,))), MetricsTooSparse)
    assert simulate(Situation(probes=(replace(GAUGE, hiccup=15),))).verdict == PASSED
    short_step = Situation(probes=(FIVE_MINUTES,), steps=(Step(seconds=20),))
    assert has_reason(simulate(short_step), WindowTooLong)
    assert simulate(replace(short_step, steps=(Step(seconds=30),))).verdict == PASSED

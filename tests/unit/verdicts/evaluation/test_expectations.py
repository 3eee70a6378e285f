"""Tests of when an expectation is breached, met or inconclusive."""

from collections.abc import Iterable
from typing import Any

import pytest

from raftchaos.experiments.reasons.observations import (
    ErrorCount,
    FailedChecks,
    FailedRequests,
    LowThroughput,
    NoResponseInTime,
    NoSuccessfulCheck,
    Observation,
    OutageMaybeTooLong,
    OutageTooLong,
    ResultsMissing,
    SeenTooBriefly,
    SlowRequests,
    TooManyErrors,
)
from raftchaos.measurements.probe_failures import ResponseTimeout
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.evaluation.expectations import Expectation, expectations_for
from raftchaos.verdicts.evaluation.sequential_test import ALPHA
from raftchaos.verdicts.evaluation.window_stats import Measurement
from raftchaos.verdicts.evaluation.windows import FaultWindow, StepScope
from tests.support.probe_results import STATUS_503
from tests.support.reasons import about_seconds

TRAFFIC = {"maxErrorRate": 0.01}


def wrong_answers(count: int, *, of: int) -> FailedChecks:
    """Return the counts of a probe that got so many wrong answers."""
    return FailedChecks("shop", of, count, STATUS_503)


def traffic_expectation(expect: dict[str, Any], seconds: Iterable[tuple[int, int]], hiccup: int = 5) -> Expectation:
    """Return a traffic expectation that has observed the given requests and failures of each second."""
    (expectation,) = expectations_for(
        ResolvedProbe("shop", "traffic", {}, expect, max_outage_seconds=hiccup), None, ALPHA
    )
    for index, (requests, bad) in enumerate(seconds):
        expectation.observe(
            Measurement(1000 * index, 1000 * index + 1000, requests, bad, failed=bad * (expect == TRAFFIC))
        )
    return expectation


def probe_expectation(answers: str, every_ms: int = 1000, **changes: Any) -> Expectation:
    """Return a probe's expectation after the given results: `+` passed, `-` failed, `?` could not run."""
    (expectation,) = expectations_for(
        ResolvedProbe("shop", "http", {}, {}, interval_seconds=every_ms / 1000, **changes), None, ALPHA
    )
    for index, answer in enumerate(answers):
        at_ms = 1000 + every_ms * index
        expectation.observe(Measurement(at_ms, at_ms + 10, answer != "?", answer == "-", STATUS_503))
    return expectation


@pytest.mark.parametrize(
    ("answers", "broken", "uncertainty"),
    [
        ("++++++++++++++++++++", None, None),
        ("++++----++++++++++++", None, None),  # one burst is tolerated
        ("+++-------++++++++++", OutageTooLong(wrong_answers(7, of=20), about_seconds(7)), None),
        ("+-+-+-+-+-+-+-+-+-+-", TooManyErrors(wrong_answers(10, of=20), 0.05), None),
        ("++++++-+++++-+++++++", None, TooManyErrors(wrong_answers(2, of=20), 0.05)),
        ("++-++++++-++++++-+++", None, TooManyErrors(wrong_answers(3, of=20), 0.05)),
        ("--------------------", OutageTooLong(wrong_answers(20, of=20), about_seconds(20)), None),
        ("----", None, NoSuccessfulCheck(wrong_answers(4, of=4))),
        ("+??????????????????+", None, SeenTooBriefly("shop", about_seconds(2), 20_000)),
        ("????????????????????", None, NoResponseInTime("shop")),
    ],
)
def test_probe_results_determine_the_breach_or_the_uncertainty(
    answers: str, broken: Observation | None, uncertainty: Observation | None
) -> None:
    expectation = probe_expectation(answers)
    until_ms = 1000 * (len(answers) + 1)
    assert expectation.breach(until_ms, has_ended=True) == broken
    assert broken or expectation.inconclusive_reason(until_ms, 1000 * len(answers), is_one_shot=False) == uncertainty


@pytest.mark.parametrize(("before", "broken"), [("+" * 9, True), ("+-+++-+-+", False)])
def test_a_breach_requires_a_significantly_better_baseline(before: str, broken: bool) -> None:
    expectation = probe_expectation("++-++--+-+++-+-++-+-+++-+++-+-")
    expectation.set_baseline([Measurement(0, 10, 1, answer == "-") for answer in before])
    assert bool(expectation.breach(31_000, has_ended=True)) is broken


def test_one_bad_answer_among_few_is_no_outage_unless_it_hangs() -> None:
    expectation = probe_expectation("++-+++", every_ms=10_000)
    assert (
        expectation.breach(61_000, has_ended=True),
        expectation.inconclusive_reason(61_000, 60_000, is_one_shot=False),
    ) == (
        None,
        None,
    )
    expectation.observe(Measurement(61_000, 69_000, 1, 1))
    assert expectation.inconclusive_reason(71_000, 70_000, is_one_shot=False)


@pytest.mark.parametrize(
    ("answers", "uncertainty"),
    [
        ("+-" + "+" * 20 + "-" + "+" * 22, None),
        (
            "+-" + "+" * 20 + "-" + "+" * 21,
            TooManyErrors(wrong_answers(2, of=44), 0.05, too_close_to_tell=True),
        ),
        ("+++++????+++++", None),
        ("+++-+????+++++", ResultsMissing("shop", about_seconds(5), wrong_answers(1, of=10))),
    ],
)
def test_a_pass_does_not_hinge_on_one_answer_nor_on_missing_ones(answers: str, uncertainty: Observation | None) -> None:
    assert (
        probe_expectation(answers).inconclusive_reason(
            1000 * len(answers) + 1000, 1000 * len(answers), is_one_shot=False
        )
        == uncertainty
    )


def test_requests_that_time_out_among_good_ones_were_an_outage_when_they_were_sent() -> None:
    expectation = traffic_expectation({"maxErrorRate": 0.3}, [], hiccup=1)
    expectation.set_baseline([Measurement(1000 * second, 1000 * second + 1000, 5) for second in range(10)])
    for second in range(10, 70):
        late = 5 * (20 <= second < 23)
        expectation.observe(
            Measurement(1000 * second, 1000 * second + 1000, 5 + late, late, failed=late, carried_over=late)
        )
    assert expectation.inconclusive_reason(70_000, 60_000, is_one_shot=False) == OutageMaybeTooLong(
        "shop", 0, about_seconds(3), 1000
    )


def test_a_step_ends_early_only_at_the_failure_threshold() -> None:
    assert not probe_expectation("+++" + "-" * 7, failure_threshold=8).breach(11_000, has_ended=False)
    assert probe_expectation("+++" + "-" * 8, failure_threshold=8).breach(12_000, has_ended=False)


def test_the_time_between_infrequent_probes_is_not_an_outage() -> None:
    """The probe runs every 20 s and succeeds each time."""
    expectation = probe_expectation("++++", every_ms=20_000)
    assert (
        expectation.breach(80_000, has_ended=True),
        expectation.inconclusive_reason(80_000, 80_000, is_one_shot=False),
    ) == (
        None,
        None,
    )


@pytest.mark.parametrize(("answers", "holds"), [("+" * 9, True), ("+" * 4, None), ("+-" * 9, False), ("-" * 9, False)])
def test_an_expectation_holds_only_after_enough_good_results(answers: str, holds: bool | None) -> None:
    assert probe_expectation(answers).status(1000 * len(answers) + 1000).holds is holds


@pytest.mark.parametrize(
    ("expect", "errors", "share"),
    [
        (TRAFFIC, FailedRequests("shop", 5600, failed=800), 0.01),
        (
            {"latency": {"maxLatencyMs": 400, "quantile": 0.95}},
            SlowRequests("shop", 5600, slow=800, limit_ms=400),
            0.05,
        ),
        (
            {"minRequestsPerSecond": 80},
            LowThroughput("shop", 48, promised_per_second=80),
            1 / 11,
        ),
    ],
)
def test_a_breach_carries_its_counts(expect: dict[str, Any], errors: ErrorCount, share: float) -> None:
    expectation = traffic_expectation(expect, [(56, 0)] * 60 + [(56, 20)] * 40)
    assert expectation.breach(100_000, has_ended=True) == TooManyErrors(errors, pytest.approx(share))


@pytest.mark.parametrize(("succeeded", "holds"), [(0, False), (10, False), (24, True)])
def test_a_throughput_expectation_requires_enough_successful_requests(succeeded: int, holds: bool) -> None:
    expectation = traffic_expectation({"minRequestsPerSecond": 20}, [(succeeded, 0)] * 60)
    assert expectation.status(60_000).holds is holds
    assert bool(expectation.breach(60_000, has_ended=True)) is not holds


@pytest.mark.parametrize("hiccup", [5, 30])
@pytest.mark.parametrize("error_share", [0.001, 0.05, 0.5])
def test_a_total_outage_breaches_every_expectation_once_it_is_clearly_longer_than_a_burst(
    hiccup: int, error_share: float
) -> None:
    for outage_seconds, broken in ((hiccup, False), (hiccup + 3, True)):
        expectation = traffic_expectation(
            {"maxErrorRate": error_share}, [(20, 0)] * 300 + [(20, 20)] * outage_seconds, hiccup
        )
        assert bool(expectation.breach(1000 * (300 + outage_seconds), has_ended=False)) is broken


@pytest.mark.parametrize(
    ("begin_ms", "baseline_errors", "has_good_check", "is_breach"),
    [
        (10_100, 0, False, True),
        (9_990, 0, False, True),  # The check began just before the fault was recorded as active.
        (22_000, 0, False, False),  # Most of its wait came after the fault.
        (10_100, 1, False, False),
        (10_100, 0, True, False),
    ],
)
def test_a_hanging_check_is_a_breach_unless_others_could_have_passed(
    begin_ms: int, baseline_errors: int, has_good_check: bool, is_breach: bool
) -> None:
    interval = (10_000, 25_000)
    window = FaultWindow(StepScope(0, 0, None), (), has_ended=True, is_one_shot=False, intervals=(interval,))
    expectation = probe_expectation("", timeout_seconds=10)
    baseline = [Measurement(1000, 1010, 1, baseline_errors), Measurement(2000, 2010)]
    hanging_check = Measurement(begin_ms, begin_ms + 10_000, 1, 1, ResponseTimeout(10))
    if begin_ms < interval[0]:
        expectation.set_baseline([*baseline, hanging_check])
        expectation.observe_partial(hanging_check)
    else:
        expectation.set_baseline(baseline)
        expectation.observe(hanging_check, interval)
    if has_good_check:
        expectation.observe(Measurement(21_000, 21_010), interval)
    assert isinstance(expectation.blocked_probe_breach(window), OutageTooLong) is is_breach

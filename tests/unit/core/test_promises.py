"""When a promise is broken, when it held, and when nobody can tell."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest

from raftchaos.core.evaluation.sequential_test import ALPHA
from raftchaos.core.evaluation.slo import Objective, objectives_for
from raftchaos.core.evaluation.window_stats import Measurement
from raftchaos.model.reasons.observations import (
    AnswersMissing,
    ErrorCount,
    FailedRequests,
    LowThroughput,
    NoAnswerInTime,
    NoGoodAnswer,
    Observation,
    OutageMaybeTooLong,
    OutageTooLong,
    SeenTooBriefly,
    SlowRequests,
    TooManyErrors,
    WrongAnswers,
)
from raftchaos.model.state.resolved import ResolvedProbe
from tests.support.probe_results import STATUS_503
from tests.support.reasons import about_seconds

TRAFFIC = {"errorShareBelow": 0.01}


def wrong(count: int, *, of: int) -> WrongAnswers:
    """Return the counts of a probe that got so many wrong answers."""
    return WrongAnswers("shop", of, count, STATUS_503)


def of_traffic(expect: dict[str, Any], seconds: Iterable[tuple[int, int]], hiccup: int = 5) -> Objective:
    """After these seconds of requests and bad ones."""
    (promise,) = objectives_for(ResolvedProbe("shop", "traffic", {}, expect, hiccup_seconds=hiccup), None, ALPHA)
    for place, (asked, bad) in enumerate(seconds):
        promise.observe(Measurement(1000 * place, 1000 * place + 1000, asked, bad, failed=bad * (expect == TRAFFIC)))
    return promise


def asked(answers: str, every_ms: int = 1000, **changes: Any) -> Objective:
    """After these answers: `+` is good, `-` is bad, `?` could not be asked."""
    (promise,) = objectives_for(
        ResolvedProbe("shop", "http", {}, {}, interval_seconds=every_ms / 1000, **changes), None, ALPHA
    )
    for place, answer in enumerate(answers):
        at_ms = 1000 + every_ms * place
        promise.observe(Measurement(at_ms, at_ms + 10, answer != "?", answer == "-", STATUS_503))
    return promise


@pytest.mark.parametrize(
    ("answers", "broken", "doubt"),
    [
        ("++++++++++++++++++++", None, None),
        ("++++----++++++++++++", None, None),  # one burst is tolerated
        ("+++-------++++++++++", OutageTooLong(wrong(7, of=20), about_seconds(7)), None),
        ("+-+-+-+-+-+-+-+-+-+-", TooManyErrors(wrong(10, of=20), 0.05), None),
        ("++++++-+++++-+++++++", None, TooManyErrors(wrong(2, of=20), 0.05)),
        ("++-++++++-++++++-+++", None, TooManyErrors(wrong(3, of=20), 0.05)),
        ("--------------------", OutageTooLong(wrong(20, of=20), about_seconds(20)), None),
        ("----", None, NoGoodAnswer(wrong(4, of=4))),
        ("+??????????????????+", None, SeenTooBriefly("shop", about_seconds(2), 20_000)),
        ("????????????????????", None, NoAnswerInTime("shop")),
    ],
)
def test_the_answers_of_a_step(answers: str, broken: Observation | None, doubt: Observation | None) -> None:
    promise = asked(answers)
    until_ms = 1000 * (len(answers) + 1)
    assert promise.breach(until_ms, has_ended=True) == broken
    assert broken or promise.inconclusive_reason(until_ms, 1000 * len(answers), is_one_shot=False) == doubt


@pytest.mark.parametrize(("before", "broken"), [("+" * 9, True), ("+-+++-+-+", False)])
def test_a_fault_breaks_only_what_was_certainly_better_before(before: str, broken: bool) -> None:
    promise = asked("++-++--+-+++-+-++-+-+++-+++-+-")
    promise.set_baseline([Measurement(0, 10, 1, answer == "-") for answer in before])
    assert bool(promise.breach(31_000, has_ended=True)) is broken


def test_one_bad_answer_among_few_is_no_outage_unless_it_hangs() -> None:
    promise = asked("++-+++", every_ms=10_000)
    assert (promise.breach(61_000, has_ended=True), promise.inconclusive_reason(61_000, 60_000, is_one_shot=False)) == (
        None,
        None,
    )
    promise.observe(Measurement(61_000, 69_000, 1, 1))
    assert promise.inconclusive_reason(71_000, 70_000, is_one_shot=False)


@pytest.mark.parametrize(
    ("answers", "doubt"),
    [
        ("+-" + "+" * 20 + "-" + "+" * 22, None),
        (
            "+-" + "+" * 20 + "-" + "+" * 21,
            TooManyErrors(wrong(2, of=44), 0.05, too_close_to_tell=True),
        ),
        ("+++++????+++++", None),
        ("+++-+????+++++", AnswersMissing("shop", about_seconds(5), wrong(1, of=10))),
    ],
)
def test_a_pass_does_not_hinge_on_one_answer_nor_on_missing_ones(answers: str, doubt: Observation | None) -> None:
    assert (
        asked(answers).inconclusive_reason(1000 * len(answers) + 1000, 1000 * len(answers), is_one_shot=False) == doubt
    )


def test_requests_that_time_out_among_good_ones_were_an_outage_when_they_were_sent() -> None:
    promise = of_traffic({"errorShareBelow": 0.3}, [], hiccup=1)
    promise.set_baseline([Measurement(1000 * second, 1000 * second + 1000, 5) for second in range(10)])
    for second in range(10, 70):
        late = 5 * (20 <= second < 23)
        promise.observe(
            Measurement(1000 * second, 1000 * second + 1000, 5 + late, late, failed=late, carried_over=late)
        )
    assert promise.inconclusive_reason(70_000, 60_000, is_one_shot=False) == OutageMaybeTooLong(
        "shop", 0, about_seconds(3), 1000
    )


def test_a_step_ends_early_only_after_so_many_bad_answers() -> None:
    assert not asked("+++" + "-" * 7, failure_threshold=8).breach(11_000, has_ended=False)
    assert asked("+++" + "-" * 8, failure_threshold=8).breach(12_000, has_ended=False)


def test_a_slow_worker_is_not_blamed_for_what_it_was_never_asked() -> None:
    """Asked every 20 s, it answers well each time."""
    promise = asked("++++", every_ms=20_000)
    assert (promise.breach(80_000, has_ended=True), promise.inconclusive_reason(80_000, 80_000, is_one_shot=False)) == (
        None,
        None,
    )


@pytest.mark.parametrize(("answers", "holds"), [("+" * 9, True), ("+" * 4, None), ("+-" * 9, False), ("-" * 9, False)])
def test_a_healthy_service_answers_well_for_a_while(answers: str, holds: bool | None) -> None:
    assert asked(answers).status(1000 * len(answers) + 1000).holds is holds


@pytest.mark.parametrize(
    ("expect", "errors", "share"),
    [
        (TRAFFIC, FailedRequests("shop", 5600, failed=800), 0.01),
        (
            {"latency": {"belowMs": 400, "forShare": 0.95}},
            SlowRequests("shop", 5600, slow=800, limit_ms=400),
            0.05,
        ),
        (
            {"requestsPerSecondAbove": 80},
            LowThroughput("shop", 48, promised_per_second=80),
            1 / 11,
        ),
    ],
)
def test_a_broken_promise_carries_its_counts(expect: dict[str, Any], errors: ErrorCount, share: float) -> None:
    promise = of_traffic(expect, [(56, 0)] * 60 + [(56, 20)] * 40)
    assert promise.breach(100_000, has_ended=True) == TooManyErrors(errors, pytest.approx(share))


@pytest.mark.parametrize(("succeeded", "holds"), [(0, False), (10, False), (24, True)])
def test_too_few_requests_are_found_and_enough_are_borne(succeeded: int, holds: bool) -> None:
    promise = of_traffic({"requestsPerSecondAbove": 20}, [(succeeded, 0)] * 60)
    assert promise.status(60_000).holds is holds
    assert bool(promise.breach(60_000, has_ended=True)) is not holds


@pytest.mark.parametrize("hiccup", [5, 30])
@pytest.mark.parametrize("promised", [0.001, 0.05, 0.5])
def test_a_total_outage_breaks_every_promise_once_it_is_clearly_longer_than_a_burst(
    hiccup: int, promised: float
) -> None:
    for lasts, broken in ((hiccup, False), (hiccup + 3, True)):
        promise = of_traffic({"errorShareBelow": promised}, [(20, 0)] * 300 + [(20, 20)] * lasts, hiccup)
        assert bool(promise.breach(1000 * (300 + lasts), has_ended=False)) is broken

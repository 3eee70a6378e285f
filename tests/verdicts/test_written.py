"""Verdicts on what a document can say, though no generated situation does."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from itertools import groupby
from typing import Any

import pytest

from raftchaos.errors import InvalidDocument
from raftchaos.model.reasons.assertions import RetryAmplification
from raftchaos.model.reasons.steady_state import AfterOneShotFault, FaultsSurvived
from raftchaos.model.state.statuses import ReasonCategory
from tests.support.reasons import assert_reason
from tests.verdicts.known import HARMLESS, KILL
from tests.verdicts.oracle import FAILED, INCONCLUSIVE, PASSED
from tests.verdicts.play import played
from tests.verdicts.services import AWAY, ERRORS, MOMENT, Clients, Service
from tests.verdicts.situations import (
    BEFORE,
    CACHE,
    DB,
    LOAD,
    MONITORING,
    PAUSED,
    UNUSED,
    Mishap,
    Probe,
    Situation,
    Step,
)


@dataclass(frozen=True)
class Written(Situation):
    """A situation whose document says more."""

    expect: dict[str, Any] | None = None
    """Of its first probe, in place of what that would say."""
    assertions: list[dict[str, Any]] = field(default_factory=list)
    pulse: dict[str, float] = field(default_factory=dict)
    """More about that of the last fault of the first step."""

    def document(self) -> dict[str, Any]:
        document = super().document()
        spec = document["spec"]
        if self.expect is not None:
            spec["steadyState"][0]["expect"] = self.expect
        if self.assertions:
            spec["assertions"] = self.assertions
        spec["steps"][0]["faults"][-1]["parameters"].get("pulse", {}).update(self.pulse)
        return document


def test_a_kill_is_watched_also_if_nothing_is_promised_for_afterwards() -> None:
    probe = Probe(during=("before", "chaos"))
    assert played(Situation(Service(after=AWAY, after_begins=6), probes=(probe,), steps=(KILL,))).verdict == FAILED


def test_a_pause_after_a_kill_is_no_outage() -> None:
    steps = (KILL, replace(HARMLESS, delay=30))
    pause = Mishap(PAUSED, "", seconds=10, back=10)
    assert played(Situation(probes=(Probe(LOAD),), steps=steps, mishap=pause)).verdict == PASSED


def test_a_search_has_to_know_when_the_service_has_recovered() -> None:
    search = Step(("latency",), search=(100, 60_000))
    with pytest.raises(InvalidDocument, match="at least one probe with `after` in its `during`"):
        played(Situation(probes=(Probe(during=("before", "chaos")),), steps=(search,)))


LONG = replace(HARMLESS, seconds=60)
LATER = replace(HARMLESS, seconds=10, delay=30, proxy=CACHE)


@pytest.mark.parametrize(
    "situation",
    [
        Situation(),
        Situation(probes=(Probe(), Probe(MONITORING, interval=10))),
        Situation(mishap=Mishap(PAUSED, "", BEFORE, 2, 5)),
        Situation(mishap=Mishap(PAUSED, "", seconds=10, back=60)),
        Situation(Service(under=AWAY, begins=8, lasts=3), steps=(Step(seconds=10),)),
        Situation(probes=(Probe(interval=10, hiccup=30),), steps=(KILL,)),
    ],
    ids=["plain", "slow to begin", "paused before", "paused for long", "a third ends ill", "a kill is judged late"],
)
def test_steps_side_by_side_meet_as_it_was_written(situation: Situation) -> None:
    third = situation.steps if situation.steps != Situation().steps else ()
    truth = played(replace(situation, steps=(LONG, LATER, *third), together=True))
    beside = [(1, 1) in one.active for one in truth.moments if (1, 0) in one.active]
    seconds = [len(list(same)) * MOMENT / 1000 for _, same in groupby(beside)]
    assert seconds == pytest.approx([30, 10, 20], abs=1)


def test_steps_side_by_side_that_are_apart_stay_so_after_a_pause() -> None:
    steps = replace(HARMLESS, seconds=10), LATER, Step(seconds=10, delay=50)
    truth = played(Situation(steps=steps, together=True, mishap=Mishap(PAUSED, "", seconds=15, back=60)))
    second, third = (next(one.at for one in truth.moments if (1, step) in one.active) for step in (1, 2))
    assert third - second == pytest.approx(20_000, abs=1000)


@pytest.mark.parametrize(("away", "delay", "verdict"), [(35, 43, FAILED), (15, 15, PASSED)])
def test_between_steps_side_by_side_a_service_recovers_as_after_any(away: int, delay: int, verdict: str) -> None:
    steps = Step(seconds=10), replace(LATER, seconds=30, delay=delay)
    assert played(Situation(Service(after=AWAY, after_lasts=away), steps=steps, together=True)).verdict == verdict


def test_a_step_follows_a_kill_in_time_on_each_node() -> None:
    steps = (KILL, replace(LATER, seconds=20, delay=2))
    slow = Probe(interval=10, hiccup=30)
    truth = played(Situation(probes=(slow,), steps=steps, together=True, mode="sequential", nodes=2))
    for node in ("n2", "n3"):
        kill, later = (
            next(one.at for one in truth.moments if one.turn == node and (1, step) in one.active) for step in (0, 1)
        )
        assert later - kill == pytest.approx(2000, abs=1000)


def test_an_answer_under_two_steps_is_counted_once() -> None:
    truth = played(Situation(steps=(LONG, LATER), together=True))
    assert_reason(truth.explanation, FaultsSurvived, is_traffic=False, total=60, wrong=0)


def test_an_outage_after_steps_side_by_side_is_not_put_down_to_the_kill_among_them() -> None:
    steps = Step(), replace(KILL, proxy=UNUSED, delay=22)
    truth = played(Situation(Service(after=AWAY, after_lasts=10), steps=steps, together=True))
    assert truth.verdict == INCONCLUSIVE
    assert_reason(truth.explanation, AfterOneShotFault, overlaps_later_step=True)


def test_a_promise_of_throughput_knows_outages_and_counts_real_requests() -> None:
    fine = Written(clients=Clients(rate=20), probes=(Probe(LOAD),), expect={"requestsPerSecondAbove": 4})
    assert_reason(played(fine).explanation, FaultsSurvived, is_traffic=True, total=580, wrong=0)
    assert played(replace(fine, service=Service(under=AWAY, begins=10, lasts=8))).verdict == FAILED


def test_the_pulses_of_one_fault_are_not_diluted_by_those_of_another() -> None:
    step = Step(("http_error", "latency"), 180, pulse=(6, 54))
    situation = Written(Service(under=ERRORS, share=0.3), Clients(rate=20), (Probe(LOAD),), (step,))
    assert played(replace(situation, pulse={"initialDelaySeconds": 1})).verdict == FAILED


def test_retries_are_not_diluted_by_the_time_between_faults() -> None:
    asserted = [{"proxy": DB, "retryAmplificationBelow": 2}]
    retrying = Written(Service(under=AWAY), Clients(retries=2), (), breaker=1, assertions=asserted)
    truth = played(replace(retrying, steps=(Step(seconds=10, delay=30),), iterations=4))
    assert truth.explanation.category is ReasonCategory.ASSERTION
    assert_reason(truth.explanation, RetryAmplification, factor=pytest.approx(3, abs=0.05))


@pytest.mark.parametrize(("expect", "verdict"), [({"status": 200}, PASSED), ({"errorShareBelow": 0.01}, FAILED)])
def test_an_assertion_takes_the_place_of_no_limit_that_was_written(expect: dict[str, Any], verdict: str) -> None:
    situation = Written(Service(under=ERRORS, share=0.2), steps=(Step(seconds=120),), expect=expect)
    assert played(replace(situation, assertions=[{"probe": "probe 0", "holdsForShare": 0.6}])).verdict == verdict


def test_errors_that_are_allowed_are_no_outage_though_they_are_most() -> None:
    probe = Probe(LOAD, errors=0.8)
    assert played(Situation(Service(under=ERRORS, share=0.6), Clients(rate=50), (probe,))).verdict == PASSED

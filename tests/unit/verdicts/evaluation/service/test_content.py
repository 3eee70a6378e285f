"""Responses that lose their content under a fault, and routes whose sizes change for reasons of their own."""

import random
from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest

from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.experiments.reasons.service import ServiceCause as Cause
from raftchaos.experiments.reasons.service import ServiceResult
from raftchaos.probes.results.service_activity import size_class
from raftchaos.verdicts.evaluation.service.judge import Judgment, judge_service
from raftchaos.verdicts.evaluation.service.records import (
    Body,
    Expectations,
    FaultPeriod,
    PeriodKind,
    Second,
    WatchedService,
)
from raftchaos.verdicts.evaluation.service.tallies import tally_seconds
from raftchaos.verdicts.wording.service_sentences import advise_on_finding, describe_finding
from tests.support.service_records import CALLS, activity, page

FULL = 1500
EMPTY = 13
START = 30
END = 40
"""The fault lasts from the second `START` to the second `END`."""
LIMIT = END + 93
FAULT = FaultPeriod("down", 1000 * START, 1000 * END)

Sizes = Callable[[int], int]
"""The size of a response that ends in a given second."""


def records(sizes: Sizes, until: int = LIMIT, rate: int = 6, **changes: Any) -> list[Second]:
    seconds = []
    for second in range(until):
        classes = Counter(size_class(sizes(second)) for _ in range(rate))
        route = page(good=rate, with_calls=rate, body_sizes=tuple(classes.items()), **changes)
        seconds.append(Second(1000 * (second + 1), activity(route, CALLS)))
    return seconds


def judge(seconds: list[Second], fault: FaultPeriod = FAULT, **expectations: Any) -> Judgment:
    fields = {"is_last_recovery": True, "tolerated_outage_ms": 5000, **expectations}
    return judge_service(seconds, [fault], Expectations("shop", "redis", **fields))


def empty_between(start: int, end: int, size: int = EMPTY) -> Sizes:
    return lambda second: size if start <= second < end else FULL


def cached_share(share: float, seed: int = 0) -> Sizes:
    chance = random.Random(seed)
    return lambda second: EMPTY if second >= START and (second < END or chance.random() < share) else FULL


def test_a_fallback_has_not_survived_but_does_not_fail() -> None:
    judgment = judge(records(empty_between(START, END)))
    finding = judgment.finding
    assert (finding.cause, finding.result, finding.is_failure) == (Cause.CONTENT_LOST, ServiceResult.DEGRADED, False)
    assert (finding.subject, finding.count) == ("GET /cart", 60)
    assert (judgment.requests.failed, judgment.objection, judgment.damage) == (60, None, ())


def test_the_timeline_shows_the_same_harm() -> None:
    tallies = list(tally_seconds(records(empty_between(START, END)), [FAULT], Expectations("shop", "redis")))
    assert sum(tally.requests.failed for tally in tallies) == 60
    assert sum(tally.is_bad for tally in tallies) == END - START


def test_pages_of_many_sizes_can_lose_their_content() -> None:
    chance = random.Random(0)
    judgment = judge(records(lambda second: chance.randrange(300, 900) if second < START else 2))
    assert judgment.finding.cause is Cause.CONTENT_STILL_LOST


def test_a_late_fallback_is_counted_once() -> None:
    seconds = records(empty_between(START, END))
    seconds[START:END] = records(empty_between(START, END), total_ms=12_000, slowest_ms=2000)[START:END]
    requests = judge(seconds, tolerated_outage_ms=None).requests
    assert requests == RequestCounts(requests.total, failed=60, late=0)


@pytest.mark.parametrize("sizes", [empty_between(START, LIMIT), cached_share(46 / 600)], ids=["all", "a share"])
def test_responses_that_stay_empty_have_not_recovered(sizes: Sizes) -> None:
    seconds = records(sizes)
    assert judge(seconds[: LIMIT - 10]).finding.cause is Cause.STILL_OBSERVING
    judgment = judge(seconds)
    finding = judgment.finding
    assert (finding.cause, finding.result) == (Cause.CONTENT_STILL_LOST, ServiceResult.NOT_RECOVERED)
    assert finding.is_failure
    assert f"{finding.count} of the last {finding.total} requests for GET /cart" in describe_finding(finding)
    assert "Do not cache" in (advise_on_finding(finding) or "")

    # The next task would otherwise take the empty lists for normal.
    def next_baseline(sizes: Sizes) -> Cause | None:
        expectations = Expectations("shop", "redis", earlier_damage=judgment.damage)
        objection = judge_service(records(sizes), [], expectations).objection
        return objection and objection.cause

    assert next_baseline(lambda second: sizes(second % 50 + END)) is Cause.STILL_BROKEN
    assert next_baseline(lambda _: FULL) is None


def test_a_few_normal_responses_after_the_limit_are_no_late_recovery() -> None:
    sizes = cached_share(0.2)
    seconds = records(lambda second: sizes(second) if second < LIMIT else FULL, LIMIT + 5)
    assert judge(seconds).finding.cause is Cause.CONTENT_STILL_LOST


def test_a_share_is_left_to_the_last_recovery() -> None:
    assert judge(records(cached_share(0.1), END + 6), is_last_recovery=False).objection is None


def test_a_fallback_is_no_recovery_from_a_failover() -> None:
    failover = FaultPeriod("failover", 1000 * START, kind=PeriodKind.OLD_CONNECTIONS_REFUSING)
    assert judge(records(empty_between(START, 200), START + 130), failover).finding.cause is Cause.CONTENT_STILL_LOST


def test_a_check_shows_the_content_that_the_records_lack() -> None:
    def judge_check(sizes: Sizes) -> Cause:
        bodies = [Body(1000 * second + 500, size_class(sizes(second))) for second in range(LIMIT)]
        finding = judge(records(lambda _: FULL), check_bodies={"check 1": bodies}).finding
        assert finding.subject == "check 1" or finding.cause is Cause.REQUESTS_WELL
        return finding.cause

    assert judge_check(empty_between(START, END, FULL // 2)) is Cause.REQUESTS_WELL
    assert judge_check(empty_between(START, END)) is Cause.CONTENT_LOST
    assert judge_check(empty_between(START, LIMIT)) is Cause.CONTENT_STILL_LOST


def test_a_caller_that_stays_empty_has_not_recovered() -> None:
    assert (
        judge(records(empty_between(START, LIMIT)), watcher=WatchedService("front", is_caller=True)).finding.cause
        is Cause.CONTENT_STILL_LOST
    )


UNHARMED: dict[str, Sizes] = {
    "a shorter list": empty_between(START, LIMIT, FULL // 2),
    "a short answer that loses a word": lambda second: 40 if second < START else 2,
    "a larger page": empty_between(START, LIMIT, 10 * FULL),
    "a list that was empty once": lambda second: EMPTY if second == 7 or second >= START else FULL,
    "a change before the fault": empty_between(START - 3, LIMIT),
    "a change after the fault": empty_between(END + 5, LIMIT),
    "a queue that drains": lambda second: 2 + 100 * max(0, START + 5 - second),
    "a queue that begins to drain": lambda second: 2 + 200 * max(0, min(8, START + 8 - second)),
}


@pytest.mark.parametrize("sizes", UNHARMED.values(), ids=UNHARMED)
def test_other_changes_of_size_are_no_harm(sizes: Sizes) -> None:
    seconds = records(sizes)
    assert judge(seconds[: END + 4]).objection is None
    assert judge(seconds).finding.cause is Cause.REQUESTS_WELL


def test_long_polls_and_unfinished_jobs_may_be_empty() -> None:
    sizes = empty_between(START, LIMIT)
    assert judge(records(sizes), read_back_prefixes=("GET /ca",)).finding.cause is Cause.REQUESTS_WELL
    assert judge(records(sizes, total_ms=60_000, slowest_ms=20_000)).finding.result is not ServiceResult.NOT_RECOVERED


@pytest.mark.parametrize("cached_seconds", [5, 60, 88])
def test_a_fallback_that_expires_in_time_has_recovered(cached_seconds: int) -> None:
    judgment = judge(records(empty_between(START, END + cached_seconds)))
    assert (judgment.finding.cause, judgment.objection) == (Cause.CONTENT_LOST, None)


def test_a_list_that_fills_again_has_recovered() -> None:
    judgment = judge(records(lambda second: FULL if second < START else EMPTY + 2 * (second - START)))
    assert (judgment.finding.cause, judgment.objection) == (Cause.CONTENT_LOST, None)


def test_a_list_that_empties_again_later_has_recovered() -> None:
    judgment = judge(records(lambda second: EMPTY if START <= second < END or second > END + 20 else FULL))
    assert (judgment.finding.cause, judgment.objection) == (Cause.CONTENT_LOST, None)


def sometimes_empty(chance: random.Random) -> Sizes:
    share = chance.choice([0.002, 0.01, 0.03, 0.1, 0.5])
    return lambda _: EMPTY if chance.random() < share else FULL


def search(chance: random.Random) -> Sizes:
    mean_hits = chance.choice([1, 5, 30, 200])
    return lambda _: 2 + 150 * int(chance.expovariate(1 / mean_hits))


def wandering_queue(chance: random.Random) -> Sizes:
    lengths = [chance.randrange(5, 40)]
    for _ in range(LIMIT):
        lengths.append(max(0, lengths[-1] + chance.choice([-2, -1, -1, 0, 1])))
    return lambda second: 2 + 100 * lengths[second]


@pytest.mark.parametrize("has_fallback", [False, True])
@pytest.mark.parametrize("route", [sometimes_empty, search, wandering_queue])
def test_no_route_fails_for_sizes_that_vary_anyway(route: Callable[[random.Random], Sizes], has_fallback: bool) -> None:
    for seed in range(60):
        chance = random.Random(seed)
        usual = route(chance)
        outage = range(START, END + chance.randrange(30) if has_fallback else START)
        seconds = records(
            lambda second, usual=usual, outage=outage: EMPTY if second in outage else usual(second),
            rate=chance.choice([1, 2, 6]),
        )
        assert not judge(seconds).finding.is_failure, seed

"""Services that hold more after each outage, and sound ones whose pools, threads and garbage grow too."""

import random
from collections.abc import Callable, Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.experiments.reasons.service import ServiceCause as Cause
from raftchaos.experiments.reasons.service import ServiceResult
from raftchaos.probes.results.service_activity import LinkRole, ServiceActivity
from raftchaos.verdicts.evaluation.service.judge import Judgment, judge_service
from raftchaos.verdicts.evaluation.service.records import Expectations, FaultPeriod, PeriodKind, Second
from raftchaos.verdicts.wording.service_sentences import advise_on_finding, describe_finding
from tests.support.service_records import CALLS, activity, link, page

STARTS = (30, 42, 54)
OUTAGES = [FaultPeriod(f"outage {start}", 1000 * start, 1000 * (start + 3)) for start in STARTS]
RECOVERED = 62
LIMIT = 57 + 90

Counts = Callable[[int], int]
"""How much the service holds in a given second."""
Holder = Callable[[int], ServiceActivity]
"""The record of a second in which the service holds this much."""


def connections(count: int) -> ServiceActivity:
    return activity(page(), replace(CALLS, open_connections=count), descriptors=5 + count, threads=2)


def other_connections(count: int) -> ServiceActivity:
    return activity(page(), CALLS, link(role=LinkRole.SERVER, port=6379, open_connections=count))


def threads(count: int) -> ServiceActivity:
    return activity(page(), CALLS, threads=count)


def descriptors(count: int) -> ServiceActivity:
    return activity(page(), CALLS, descriptors=count)


def levels(*counts: int) -> Counts:
    """Return the counts of a service that goes to its next level with each outage."""
    return lambda second: counts[sum(second > start for start in STARTS)]


def judge(
    counts: Counts,
    holder: Holder = connections,
    until: int = LIMIT,
    outages: Sequence[FaultPeriod] = OUTAGES,
    **expectations: Any,
) -> Judgment:
    seconds = [Second(1000 * (second + 1), holder(counts(second))) for second in range(until)]
    fields = {"is_last_recovery": True, **expectations}
    return judge_service(seconds, outages, Expectations("shop", "postgresql", **fields))


LEAK = levels(1, 7, 13, 19)


@pytest.mark.parametrize(
    ("holder", "cause", "resource"),
    [
        (connections, Cause.LEAKED_CONNECTIONS, "connections to postgresql"),
        (other_connections, Cause.LEAKED_CONNECTIONS, "connections to port 6379"),
        (threads, Cause.LEAKED_THREADS, "threads"),
        (descriptors, Cause.LEAKED_DESCRIPTORS, "open sockets and files"),
    ],
)
def test_growth_with_each_outage_fails_without_damage(holder: Holder, cause: Cause, resource: str) -> None:
    waiting = judge(LEAK, holder, LIMIT - 1)
    assert (waiting.finding.cause, waiting.objection) == (Cause.STILL_OBSERVING, waiting.finding)
    judgment = judge(LEAK, holder)
    finding = judgment.finding
    assert (finding.cause, finding.result, finding.is_failure) == (cause, ServiceResult.DEGRADED, True)
    assert (judgment.objection, judgment.damage) == (None, ())
    assert describe_finding(finding).endswith(f"1, then 7, 13 and 19 {resource}")
    assert advise_on_finding(finding)


def test_a_leak_is_found_on_top_of_earlier_ones_and_with_two_outages() -> None:
    assert judge(levels(300, 306, 312, 318)).finding.cause is Cause.LEAKED_CONNECTIONS
    long_and_short = [OUTAGES[1]._replace(end_ms=50_000), OUTAGES[2]]
    assert judge(levels(1, 1, 40, 55), outages=long_and_short).finding.cause is Cause.LEAKED_CONNECTIONS


def test_leaked_connections_count_after_the_next_outage_has_ended_them() -> None:
    def holder(sockets: int) -> ServiceActivity:
        return activity(page(), replace(CALLS, open_connections=min(sockets, 7)), descriptors=sockets)

    assert judge(LEAK, holder).finding.cause is Cause.LEAKED_DESCRIPTORS


def test_a_leak_does_not_delay_the_next_outage() -> None:
    assert judge(levels(1, 20, 40, 60), until=53, outages=OUTAGES[:2], is_last_recovery=False).objection is None


def with_clients(count: int) -> ServiceActivity:
    clients = link(role=LinkRole.CLIENTS, port=80, open_connections=count, is_http=True)
    return activity(page(), replace(CALLS, open_connections=count), clients, threads=count, descriptors=2 * count)


def with_workers(count: int) -> ServiceActivity:
    return activity(page(), replace(CALLS, open_connections=count), processes=count)


SOUND: dict[str, tuple[Counts, Holder]] = {
    "no growth": (levels(5, 5, 5, 5), connections),
    "a pool that grows once": (levels(1, 50, 51, 53), connections),
    "a pool that has reached its cap": (levels(1, 10, 20, 20), connections),
    "a pool that grows towards its cap": (levels(1, 4, 7, 10), connections),
    "psycopg_pool, whose clients wait": (levels(4, 13, 16, 20), connections),
    "an event loop for each new connection": (levels(30, 31, 32, 33), threads),
    "a thread and a connection for each client": (LEAK, with_clients),
    "further workers": (LEAK, with_workers),
    "a pool that fills with any request": (lambda second: min(second, 60), threads),
    "a restart": (levels(10, 20, 2, 12), connections),
}


@pytest.mark.parametrize(("counts", "holder"), SOUND.values(), ids=SOUND)
def test_sound_growth_is_not_even_waited_for(counts: Counts, holder: Holder) -> None:
    assert judge(counts, holder, RECOVERED).objection is None
    assert not judge(counts, holder).finding.is_failure


def test_a_pool_may_keep_a_connection_for_each_request_that_has_waited() -> None:
    def holder(count: int) -> ServiceActivity:
        return activity(page(pending=20), link(open_connections=0)) if count < 0 else connections(count)

    assert not judge(lambda second: -1 if second == STARTS[0] + 2 else LEAK(second), holder).finding.is_failure


@pytest.mark.parametrize(
    "counts",
    [
        lambda second: LEAK(second) if second < 120 else 1,
        lambda second: 1 if second == 100 else LEAK(second),
        lambda second: max(1, second - STARTS[0]),
    ],
    ids=["an idle timeout", "one collection of garbage", "growth that goes on without faults"],
)
def test_growth_has_time_to_show_another_cause(counts: Counts) -> None:
    assert judge(counts, until=RECOVERED).finding.cause is Cause.STILL_OBSERVING
    judgment = judge(counts, until=125)
    assert (judgment.objection, judgment.finding.is_failure) == (None, False)
    assert not judge(counts).finding.is_failure


def test_connections_that_failovers_leave_behind_are_no_leak() -> None:
    failovers = [outage._replace(kind=PeriodKind.OLD_CONNECTIONS_REFUSING) for outage in OUTAGES]
    assert not judge(LEAK, outages=failovers).finding.is_failure


def pool_of_peaks(chance: random.Random) -> list[int]:
    """Return the sizes of a pool that never shrinks, and that needs more while it catches up after an outage."""
    mean = chance.choice([0.5, 1, 2])
    sizes = [1]
    for second in range(LIMIT):
        is_catching_up = second - 3 in STARTS
        sizes.append(max(sizes[-1], round(chance.expovariate(1 / mean) * (3 if is_catching_up else 1))))
    return sizes


def wandering_load(chance: random.Random) -> list[int]:
    step = chance.choice([1, 3, 10])
    counts = [100]
    for _ in range(LIMIT):
        counts.append(max(0, counts[-1] + chance.randint(-step, step)))
    return counts


def garbage(chance: random.Random) -> list[int]:
    """Return counts that rise steadily, faster in an outage, and fall when the collector runs."""
    period = chance.randrange(20, 85)
    phase = chance.randrange(period)
    per_second = chance.choice([0, 1, 5])
    counts = [10]
    for second in range(LIMIT):
        counts.append(10 if second % period == phase else counts[-1] + per_second + 15 * (second in STARTS))
    return counts


@pytest.mark.parametrize("model", [pool_of_peaks, wandering_load, garbage])
def test_no_sound_service_leaks(model: Callable[[random.Random], list[int]]) -> None:
    for seed in range(100):
        assert not judge(model(random.Random(seed)).__getitem__).finding.is_failure, seed

"""Services whose behavior before, under and after a fault is described second by second, and their judgment."""

from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

import msgspec

from raftchaos.probes.results.service_activity import LinkRole, ServiceActivity
from raftchaos.verdicts.evaluation.service.judge import Judgment, judge_service
from raftchaos.verdicts.evaluation.service.records import (
    Expectations,
    FaultPeriod,
    PeriodKind,
    Second,
    WatchedService,
)
from tests.support.service_records import (
    CALLS,
    SHOP,
    activity,
    link,
    page,
)

BASELINE_SECONDS = 30
Phase = ServiceActivity | Callable[[int], ServiceActivity]
"""The record of every second of a phase, or a function of the seconds since the phase began."""


class Sample(NamedTuple):
    """The behavior of a service before, under and after one fault."""

    before: Phase
    during: Phase
    after: Phase
    fault_seconds: int = 3
    kind: PeriodKind = PeriodKind.TEMPORARY
    expectations: dict[str, Any] = {}  # noqa: RUF012 - it is never changed
    after_seconds: int = 100
    before_seconds: int = BASELINE_SECONDS


def records(*phases: tuple[Phase, int]) -> list[Second]:
    activities = [phase(age) if callable(phase) else phase for phase, seconds in phases for age in range(seconds)]
    return [Second(1000 * (index + 1), each) for index, each in enumerate(activities)]


def judge(sample: Sample) -> Judgment:
    seconds = records(
        (sample.before, sample.before_seconds),
        (sample.during, sample.fault_seconds),
        (sample.after, sample.after_seconds),
    )
    start_ms = 1000 * sample.before_seconds
    fault = FaultPeriod("down", start_ms, start_ms + 1000 * sample.fault_seconds, sample.kind)
    return judge_service(seconds, [fault], Expectations("shop", "redis", **sample.expectations))


def switch(first: ServiceActivity, at_second: int, then: ServiceActivity) -> Phase:
    return lambda age: first if age < at_second else then


def every(interval: int, rare: ServiceActivity, usual: ServiceActivity) -> Phase:
    return lambda age: rare if age % interval == interval - 1 else usual


OPTIONAL = {"tolerated_outage_ms": 5000}
OLD = {"oldest_connection_ms": 3_600_000}
DEAD = activity(processes=0)
PINGS = link((6,), (7,))
CONNECTED = activity(link())
STORE = {"role": LinkRole.SERVER, "port": 5432}
TLS_CLIENTS = {"role": LinkRole.CLIENTS, "port": 443}
TLS_SERVER = activity(CALLS, link((900,), (300,), **TLS_CLIENTS))
FAILOVER = PeriodKind.OLD_CONNECTIONS_DEAD
SHOP_WITH_JOBS = every(5, activity(page(), link((40, 700), (60, 400)), background_calls=1), SHOP)


def tls_front(**turns: int) -> ServiceActivity:
    return activity(CALLS, link((900,), (300,), turns=page("a call to port 443", **turns), **TLS_CLIENTS))


def hanging_tls_clients(pending: int) -> Phase:
    turns = partial(page, "a call to port 443", good=0, pending=pending)
    return lambda age: activity(link(), link((), (300,), turns=turns(oldest_pending_ms=1000 * age), **TLS_CLIENTS))


CALLER = {"watcher": WatchedService("shop", is_caller=True)}


def from_earlier_task(record: ServiceActivity) -> ServiceActivity:
    return msgspec.structs.replace(record, is_from_earlier_task=True)

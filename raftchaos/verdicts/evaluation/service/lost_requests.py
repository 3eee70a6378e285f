"""Decides whether the replacement of a service's pods has cost a request. The functions are pure.

An eviction or a rollout is routine, so no outage is tolerated: one failed request is a failure, unless such requests
failed before too. A pod that is ending cannot tell of the clients who no longer reach it, so the *witnesses* are mostly
outside of it:

- Each check, and the requests of each watched caller, count in any case. A check supports a pass only if it `reaches`
  the service.
- The calls of a direct caller count unless they are made for requests that can be read. Those show what the users got
  after any retry or fallback.
- The requests that the old pods cut off count unless such a caller may have repeated them. They never support a pass.

A loss may hide among failures that are usual. So a witness supports a pass only if none of its requests has failed.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

from raftchaos.experiments.reasons.service import ServiceCause
from raftchaos.probes.results.service_activity import RouteActivity
from raftchaos.verdicts.evaluation.sequential_test import binomial_tail_bound
from raftchaos.verdicts.evaluation.service.answers import is_health_check
from raftchaos.verdicts.evaluation.service.check_reach import Check, CheckSeries, reaches
from raftchaos.verdicts.evaluation.service.records import SECOND_MS, Evidence, Second, between, is_observed

_MIN_REQUESTS: Final = 5
"""The fewest answered requests that support a pass. The shortest replacement is watched for twice as many seconds."""
_FAILURE_P_VALUE: Final = 0.01
_DOUBT_P_VALUE: Final = 0.2
"""For requests that failed before too, a surplus between these two bounds leaves the result unknown."""
_OPEN_ENDED_MS: Final = 5000
"""A request that usually lasts this long is a stream or a long poll, which cannot outlast its pod."""
_GIVEN_UP_MS: Final = 2000
"""A client that leaves sooner than this has lost interest, rather than waited in vain."""


class WatchedCaller(NamedTuple):
    """A service on the way from the users to the replaced one."""

    name: str
    is_direct: bool
    seconds: Sequence[Second]
    """The records of all its instances, in order."""


class Observations(NamedTuple):
    """All that was seen of the requests around a replacement."""

    service: str
    own_seconds: Sequence[Second]
    """The records of the service's own pods, in order."""
    callers: Sequence[WatchedCaller]
    checks: Sequence[CheckSeries]
    last_job_done_ms: int = 0


class _Kind(Enum):
    CHECKS = auto()
    REQUESTS = auto()
    CALLS = auto()


class _Count(NamedTuple):
    """Some requests for one route at one time. Checks and calls have only one route."""

    at_ms: int
    route: str | None
    total: int
    failed: int


class _Testimony(NamedTuple):
    """What one witness has seen during the replacement."""

    kind: _Kind
    name: str
    total: int
    answered: int
    """The requests that have not failed. Only those show that the service has served during the replacement."""
    lost: int
    """The failures on routes where they are more than usual."""
    doubtful: int
    """The failures on routes where they may be."""
    duration_ms: int
    """The time from the first loss to the last."""

    @property
    def failed(self) -> int:
        """All failures, including the usual ones."""
        return self.total - self.answered


_CAUSES_OF_LOSS: Final = {
    _Kind.CHECKS: ServiceCause.CHECKS_LOST,
    _Kind.REQUESTS: ServiceCause.REQUESTS_LOST,
    _Kind.CALLS: ServiceCause.CALLS_LOST,
}


def judge_replacement(seen: Observations, start_ms: int, end_ms: int, until_ms: int) -> Evidence:
    """Return what a replacement from `start_ms` to `end_ms` has cost, counting the requests up to `until_ms`."""

    def hear(kind: _Kind, name: str, counts: Iterable[_Count]) -> _Testimony:
        return _hear(kind, name, counts, start_ms, until_ms)

    checks = [hear(_Kind.CHECKS, probe.name, _check_counts(results)) for probe, results in seen.checks]
    direct_callers = [caller for caller in seen.callers if caller.is_direct]
    calls = {caller.name: hear(_Kind.CALLS, caller.name, _call_counts(caller.seconds)) for caller in direct_callers}
    readable = {caller.name for caller in direct_callers if _calls_for_requests(between(caller.seconds, 0, start_ms))}
    requests = [hear(_Kind.REQUESTS, caller.name, _request_counts(caller.seconds, start_ms)) for caller in seen.callers]
    testimonies = [
        *requests,
        *checks,
        *(testimony for name, testimony in calls.items() if name not in readable),
    ]
    if not readable:
        cut_off = _request_counts(seen.own_seconds, start_ms, only_cut_off=True)
        testimonies.append(hear(_Kind.REQUESTS, seen.service, cut_off))

    worst = max(testimonies, key=lambda testimony: (testimony.lost, testimony.doubtful))
    if worst.lost:
        return Evidence(_CAUSES_OF_LOSS[worst.kind], worst.name, worst.lost, worst.total, worst.duration_ms)
    if worst.doubtful:
        return Evidence(ServiceCause.LOSSES_MAY_BE_USUAL, worst.name, worst.doubtful, worst.total)

    # A caller whose records have gaps may have lost a request in one of them.
    if not all(_was_watched(caller, start_ms, until_ms) for caller in direct_callers if calls[caller.name].total):
        return Evidence(ServiceCause.NOT_OBSERVED)
    own_requests = _request_counts(between(seen.own_seconds, 0, start_ms), start_ms)
    has_clients = any(count.total for count in own_requests)
    reaching = list(calls.values())
    for check, testimony in zip(seen.checks, checks, strict=True):
        if has_clients and reaches(check, seen.checks, seen.service, seen.own_seconds, start_ms):
            reaching.append(testimony)
    witnesses = [testimony for testimony in reaching if testimony.answered >= _MIN_REQUESTS]
    witnesses.sort(key=lambda testimony: testimony.answered, reverse=True)
    unharmed_callers = readable.intersection(testimony.name for testimony in requests if not testimony.failed)
    for witness in witnesses:
        if not witness.failed or (witness.kind is _Kind.CALLS and witness.name in unharmed_callers):
            return Evidence(ServiceCause.NO_REQUEST_LOST, witness.name, total=witness.total)
    if witnesses:
        return Evidence(ServiceCause.LOSSES_MAY_BE_USUAL, witnesses[0].name, witnesses[0].failed, witnesses[0].total)
    if not has_clients and seen.last_job_done_ms > end_ms:
        return Evidence(ServiceCause.WORK_RESUMED)
    return Evidence(ServiceCause.NO_WITNESS)


def _hear(kind: _Kind, name: str, counts: Iterable[_Count], start_ms: int, until_ms: int) -> _Testimony:
    """Compare the failures of each route during the replacement with those before it."""
    by_route: dict[str | None, list[_Count]] = defaultdict(list)
    for count in counts:
        if count.at_ms <= until_ms:
            by_route[count.route].append(count)
    total = 0
    failed = 0
    doubtful = 0
    losses: list[_Count] = []
    for route_counts in by_route.values():
        before = [count for count in route_counts if count.at_ms <= start_ms]
        during = [count for count in route_counts if count.at_ms > start_ms]
        total += sum(count.total for count in during)
        failed += sum(count.failed for count in during)
        p_value = _chance_of_usual_failures(before, during)
        if p_value < _FAILURE_P_VALUE:
            losses += [count for count in during if count.failed]
        elif p_value < _DOUBT_P_VALUE:
            doubtful += sum(count.failed for count in during)
    times_ms = [count.at_ms for count in losses]
    duration_ms = max(times_ms) - min(times_ms) + SECOND_MS if losses else 0
    lost = sum(count.failed for count in losses)
    return _Testimony(kind, name, total, answered=total - failed, lost=lost, doubtful=doubtful, duration_ms=duration_ms)


def _chance_of_usual_failures(before: Sequence[_Count], during: Sequence[_Count]) -> float:
    """Return how likely this many failures are without the replacement. It is 0 for a route that had none."""
    failed_before = sum(count.failed for count in before)
    failed = sum(count.failed for count in during)
    if not (failed and failed_before):
        return 0.0 if failed else 1.0
    # If nothing has changed, each failure is as likely to fall on any request, before the replacement or during it.
    share = sum(count.total for count in during) / sum(count.total for count in (*before, *during))
    return binomial_tail_bound(share, failed + failed_before, failed)


def _check_counts(checks: Iterable[Check]) -> Iterator[_Count]:
    return (_Count(check.at_ms, None, 1, int(check.has_failed)) for check in checks)


def _call_counts(seconds: Iterable[Second]) -> Iterator[_Count]:
    for second in seconds:
        link = second.link()
        yield _Count(second.end_ms, None, link.answered_calls + link.lost_calls, link.lost_calls)


def _request_counts(seconds: Sequence[Second], start_ms: int, *, only_cut_off: bool = False) -> Iterator[_Count]:
    """Yield the requests of a service's users. An ending pod may rightly give an error to the kubelet, on any path."""
    open_ended = {
        route.route
        for second in between(seconds, 0, start_ms)
        for route in _routes_of(second)
        if max(route.slowest_ms, route.oldest_pending_ms) >= _OPEN_ENDED_MS
    }
    for second in seconds:
        for route in _routes_of(second):
            failed = 0 if route.route in open_ended else route.cut_off
            if not only_cut_off:
                has_waited = route.slowest_ms >= _GIVEN_UP_MS and route.route not in open_ended
                failed += route.server_errors + (route.abandoned if has_waited else 0)
            yield _Count(second.end_ms, route.route, route.ended, failed)


def _routes_of(second: Second) -> list[RouteActivity]:
    """Return the routes of the users, including the exchanges of clients that cannot be read."""
    turns = (link.turns for link in second.activity.links if link.turns is not None)
    return [route for route in (*second.activity.routes, *turns) if not is_health_check(route.route)]


def _calls_for_requests(baseline: Sequence[Second]) -> bool:
    """Return whether a caller makes most of its calls while it serves requests that can be read."""
    routes = (route for second in baseline for route in second.activity.routes if not is_health_check(route.route))
    return sum(route.with_calls for route in routes) > sum(second.activity.background_calls for second in baseline)


def _was_watched(caller: WatchedCaller, start_ms: int, until_ms: int) -> bool:
    instances = {second.activity.instance for second in between(caller.seconds, start_ms, until_ms)}
    own_records = ([each for each in caller.seconds if each.activity.instance == name] for name in instances)
    return all(is_observed(seconds, start_ms, until_ms, completely=True) for seconds in own_records)

"""The rules for a service's answers to its HTTP clients. Each route is compared with its own baseline.

Only a route that worked before the faults can prove a failure, but bad requests of any route rule out that the service
has survived.

Some services hide the loss of a dependency behind a 401, a 404 or an HTTP redirect. Such *declined* requests count as
failed in a second in which they are the majority of a route that usually has few.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import dropwhile
from math import exp
from typing import Final, NamedTuple

from raftchaos.cluster.state.damage import MAX_ROUTE_LENGTH, FailingRoute, route_checksum
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.experiments.reasons.service import ServiceCause
from raftchaos.probes.results.service_activity import OTHER_ROUTES, PROMPT_CALL_MS, LinkRole, RouteActivity
from raftchaos.verdicts.evaluation.sequential_test import binomial_tail_bound
from raftchaos.verdicts.evaluation.service.records import (
    RECENT_MS,
    SECOND_MS,
    Evidence,
    Recovery,
    Second,
    between,
    is_observed,
)

HANG_MS: Final = 15_000
"""How long a request may wait for a silent dependency."""
LATE_MARGIN_MS: Final = 1500
_LATE_FACTOR: Final = 3
"""An answer is late after this multiple of the usual time plus the margin, which is below the delay of "slow"."""
_OPEN_ENDED_MS: Final = 5000
"""A route that usually takes this long, such as a long poll, is never late, and its clients may leave."""
_WAITING_MS: Final = 250
"""A route that usually takes this long without calling the dependency may be waiting for its events."""
_RARELY_DECLINED_SHARE: Final = 0.1
_FREQUENT_SECONDS: Final = 4
"""In how many seconds of the baseline a route needs requests for more of them to be expected."""
_ALLOWED_BAD_SHARE: Final = 0.05
"""The share of bad requests that proves nothing, since a short baseline may not show a service's usual errors."""
_NOISE_SHARE: Final = 0.02
"""The share of requests that may be bad without interrupting a recovery."""
_MIN_BAD_REQUESTS: Final = 3
_FAILURE_P_VALUE: Final = 0.001
_DEGRADED_P_VALUE: Final = 0.2
"""This is generous, because "survived" is the claim that needs proof."""
_MIN_CALLING_REQUESTS: Final = 3
_CALLING_P_VALUE: Final = 0.001
_MIN_IDLE_SHARE: Final = 0.1
"""With less time between the requests, the calls of background threads cannot be counted."""
_RECOVERY_STREAK: Final = 3
_STREAK_PER_RELAPSE: Final = 4
"""A pool with some broken connections gives good answers in between, so each relapse calls for a longer streak."""
_MAX_RECOVERY_STREAK: Final = 20
_ROUTE_WAIT_MS: Final = 15_000
"""How long to wait for the next request of a route that is not known to be broken."""
_CLEAN_REQUESTS: Final = 60
"""By the rule of three, this many good requests rule out that one in twenty still fails."""
_LASTING_P_VALUE: Final = 0.02
FLAWLESS_REQUESTS: Final = 200
"""By the rule of three, a route with this many good requests in a row usually fails less often than `_NOISE_SHARE`."""
_HEALTH_CHECK: Final = re.compile(r"/(health(z|check)?|read(y|yz|iness)|live(z|ness)?|status|ping|up|metrics)(/|$)")
"""A route that serves no user, and may report the state of a dependency on purpose, without calling it."""
_OVERLAP_P_VALUE: Final = 0.01
_MAX_OVERLAP_SHARE: Final = 0.4
"""A route with calls during more of its requests is never said to be unrelated, however busy the service is."""
_CACHE_MISS_FACTOR: Final = 2
"""A cache takes in nothing under a fault, so it may miss this many times as often as before."""


class RouteBaseline(NamedTuple):
    """The requests for one route before the first fault."""

    total: int = 0
    failed: int = 0
    with_calls: int = 0
    usual_ms: int = 0
    """The upper quartile of the longest times in each second."""
    is_frequent: bool = False
    is_rarely_declined: bool = False
    good_streak: int = 0
    """The number of requests since the latest failed one. It may reach back further than the other fields."""

    @property
    def worked(self) -> bool:
        """Whether most requests succeeded."""
        return 2 * self.failed < self.total

    @property
    def failed_share(self) -> float:
        """The share of failed requests, or 0 if there were no requests."""
        return self.failed / max(self.total, 1)

    @property
    def may_wait(self) -> bool:
        """Whether the route may be a long poll, which rightly waits for longer while the dependency has no events."""
        return self.usual_ms >= (_OPEN_ENDED_MS if self.with_calls else _WAITING_MS)


Baselines = Mapping[str, RouteBaseline]
_NEW_ROUTE: Final = RouteBaseline()
Shrunken = Mapping[tuple[str, int], int]
"""The number of responses without their usual content, by their route and the end of their second."""
_NONE_SHRUNKEN: Final[Shrunken] = frozendict()


class _Tally(NamedTuple):
    """The requests for one route in one second, compared with the route's baseline."""

    end_ms: int
    total: int
    failed: int
    declined: int
    """How many of the failed requests were merely declined."""
    late: int
    slowest_ms: int
    overdue_ms: int
    """The age of the oldest unanswered request if that is late already, and otherwise 0."""

    @property
    def bad(self) -> int:
        return min(self.total, self.failed + self.late)

    @property
    def errors(self) -> int:
        """The failed requests without the declined ones, whose share the clients decide."""
        return self.failed - self.declined

    def with_shrunken(self, count: int) -> _Tally:
        """Count responses without content as failed. A fallback often follows a timeout, so they are the late ones."""
        return self._replace(failed=min(self.total, self.failed + count), late=max(0, self.late - count))


def is_health_check(route: str) -> bool:
    """Return whether a route serves no user, going by its name."""
    return _HEALTH_CHECK.search(route) is not None


def learn_routes(baseline: Sequence[Second], earlier: Sequence[Second] = ()) -> dict[str, RouteBaseline]:
    """Return how each route behaved in these seconds. The `earlier` ones only lengthen a streak of good requests."""
    streaks: Counter[str] = Counter()
    for second in (*earlier, *baseline):
        for route in second.activity.routes:
            streaks[route.route] = 0 if route.server_errors or route.cut_off else streaks[route.route] + route.good
    activities: dict[str, list[RouteActivity]] = {}
    for second in baseline:
        for route in second.activity.routes:
            activities.setdefault(route.route, []).append(route)
        for port in _connections_as_routes(second):
            activities.setdefault(port.route, []).append(port)
    http_routes = {route.route for second in baseline for route in second.activity.routes}
    baselines = {}
    for name, routes in activities.items():
        longest_ms = sorted(max(route.slowest_ms, route.oldest_pending_ms) for route in routes)
        usual_ms = longest_ms[3 * (len(longest_ms) - 1) // 4]
        total = sum(route.ended for route in routes)
        is_frequent = name in http_routes and sum(route.ended > 0 for route in routes) >= _FREQUENT_SECONDS
        baselines[name] = RouteBaseline(
            total=total,
            failed=sum(_failed(route, usual_ms) for route in routes),
            with_calls=sum(route.with_calls for route in routes),
            usual_ms=usual_ms,
            is_frequent=is_frequent,
            is_rarely_declined=is_frequent and sum(route.declined for route in routes) < _RARELY_DECLINED_SHARE * total,
            good_streak=streaks[name],
        )
    return baselines


def _connections_as_routes(second: Second) -> Iterator[RouteActivity]:
    """Yield the new connections of each port as if they were requests. A refused client never names a route."""
    for link in second.activity.links:
        if link.role is LinkRole.CLIENTS and (link.attempts or link.refused):
            accepted = max(0, link.attempts - link.refused)
            yield RouteActivity(f"a connection to port {link.port}", good=accepted, cut_off=link.refused)


def _failed(route: RouteActivity, usual_ms: int) -> int:
    return route.server_errors + route.cut_off + (route.abandoned if usual_ms < _OPEN_ENDED_MS else 0)


def _tally_routes(seconds: Sequence[Second], baselines: Baselines) -> dict[str, list[_Tally]]:
    """Return the tallies of each route, except those that failed even without faults."""
    tallies: dict[str, list[_Tally]] = {}
    for second in seconds:
        for route in (*second.activity.routes, *_connections_as_routes(second)):
            usual = baselines.get(route.route, _NEW_ROUTE)
            if usual.worked or not usual.total:
                tallies.setdefault(route.route, []).append(_tally(second, route, usual))
    return tallies


def _tally(second: Second, route: RouteActivity, usual: RouteBaseline) -> _Tally:
    late = 0
    overdue_ms = 0
    if usual.usual_ms < _OPEN_ENDED_MS:
        limit_ms = LATE_MARGIN_MS + _LATE_FACTOR * usual.usual_ms
        if route.slowest_ms > limit_ms:
            late = route.ended if route.total_ms > limit_ms * route.ended else 1
        # If packets are missing, the answer may be among them.
        if route.oldest_pending_ms > limit_ms and not second.activity.is_incomplete:
            overdue_ms = route.oldest_pending_ms
    declined = route.declined if usual.is_rarely_declined and 2 * route.declined > route.good else 0
    failed = _failed(route, usual.usual_ms) + declined
    return _Tally(second.end_ms, route.ended, failed, declined, late, route.slowest_ms, overdue_ms)


def _is_worse_than_usual(tally: _Tally, usual: RouteBaseline) -> bool:
    return tally.overdue_ms > 0 or tally.bad > (2 * usual.failed_share + _NOISE_SHARE) * tally.total


def is_bad_second(second: Second, baselines: Baselines) -> bool:
    """Return whether a route or a port was worse than usual in one second, which would interrupt a recovery."""
    tallies = _tally_routes([second], baselines).items()
    return any(_is_worse_than_usual(each[0], baselines.get(name, _NEW_ROUTE)) for name, each in tallies)


def _proves_failure(tallies: Sequence[_Tally], usual: RouteBaseline) -> bool:
    """Return whether a route that worked has more bad requests than its usual errors and chance explain."""
    bad = sum(tally.bad for tally in tallies)
    total = sum(tally.total for tally in tallies)
    allowed_share = min(2 * usual.failed_share + _ALLOWED_BAD_SHARE, 1 - _ALLOWED_BAD_SHARE)
    if 2 * sum(tally.declined for tally in tallies) > bad:
        allowed_share = max(allowed_share, 0.5)  # The clients decide how many of their requests are declined.
    is_significant = binomial_tail_bound(allowed_share, total, bad) < _FAILURE_P_VALUE
    return usual.worked and bad >= _MIN_BAD_REQUESTS and is_significant


# ---- Before the faults


def find_failing_baseline(baseline: Sequence[Second]) -> Evidence | None:
    """Return the evidence that no route works without faults, or None. Slow answers are no such evidence."""
    routes = [route for second in baseline for route in second.activity.routes]
    failed = sum(route.server_errors + route.cut_off for route in routes)
    total = sum(route.ended for route in routes)
    baselines = learn_routes(baseline)
    if failed < max(_MIN_BAD_REQUESTS, total / 2) or any(baselines[route.route].worked for route in routes):
        return None
    return Evidence(ServiceCause.FAILING_BEFORE, count=failed, total=total)


def find_calling_routes(seconds: Sequence[Second]) -> set[str]:
    """Return the routes whose requests call the dependency.

    A request may merely overlap with a call of a background thread. The rate of calls between the requests gives the
    chance of that, and a route has to exceed it. If some request is nearly always unanswered, that rate is unknown, and
    most requests of a route have to overlap with calls.
    """
    sums: dict[str, tuple[int, int, int]] = {}
    for second in seconds:
        for route in second.activity.routes:
            total, with_calls, total_ms = sums.get(route.route, (0, 0, 0))
            sums[route.route] = (total + route.ended, with_calls + route.with_calls, total_ms + route.total_ms)
    span_ms = SECOND_MS * len(seconds)
    idle_ms = sum(map(_idle_ms, seconds))
    min_idle_ms = max(_MIN_IDLE_SHARE * span_ms, 1)
    calls_per_ms = sum(second.activity.background_calls for second in seconds) / max(idle_ms, min_idle_ms)
    calling_routes = set()
    for name, (total, with_calls, total_ms) in sums.items():
        if min(total, with_calls) < _MIN_CALLING_REQUESTS:
            continue
        # Durations are rounded down, and a thread that shares a lock with the requests overlaps more often.
        chance = 1 - exp(-2 * calls_per_ms * (total_ms / total + 1))
        may_be_overlap = idle_ms < min_idle_ms and (2 * with_calls < total or total_ms >= _OPEN_ENDED_MS * total)
        if not may_be_overlap and binomial_tail_bound(chance, total, min(total, with_calls)) < _CALLING_P_VALUE:
            calling_routes.add(name)
    return calling_routes


def _idle_ms(second: Second) -> int:
    """Return for at least how long no request was unanswered in a second."""
    return max(0, SECOND_MS - sum(route.total_ms + route.oldest_pending_ms for route in second.activity.routes))


def has_background_calls(seconds: Sequence[Second], at_least: float) -> bool | None:
    """Return whether other threads than those of requests make this many calls, or None if no time between shows it."""
    idle_share = sum(map(_idle_ms, seconds)) / (SECOND_MS * len(seconds))
    calls = sum(second.activity.background_calls for second in seconds)
    return calls >= at_least * idle_share if idle_share >= _MIN_IDLE_SHARE else None


def is_repaired(defect: FailingRoute, seconds: Sequence[Second]) -> bool:
    """Return whether a route that an earlier task has left failing has requests, and far fewer bad ones."""
    usual = RouteBaseline(total=1, usual_ms=defect.usual_ms)
    name = next((name for name in _tally_routes(seconds, {}) if route_checksum(name) == defect.checksum), None)
    if name is None:
        return False
    tallies = _tally_routes(seconds, {name: usual})[name]
    total = sum(tally.total for tally in tallies)
    return sum(tally.bad for tally in tallies) < defect.bad_share * total / 4


# ---- Under the faults


def count_requests(
    seconds: Sequence[Second], baseline: Sequence[Second], baselines: Baselines, shrunken: Shrunken = _NONE_SHRUNKEN
) -> RequestCounts:
    """Count the requests for all routes that worked before. A refusal on an HTTP port stands for one request."""
    return count_requests_at(find_http_ports((*baseline, *seconds)), seconds, baselines, shrunken)


def find_http_ports(seconds: Sequence[Second]) -> set[int]:
    """Return the ports whose requests could be read."""
    return {link.port for second in seconds for link in second.activity.links if link.is_http}


def count_requests_at(
    http_ports: set[int], seconds: Sequence[Second], baselines: Baselines, shrunken: Shrunken
) -> RequestCounts:
    """Return `count_requests` for a service whose HTTP ports are known."""
    http_routes = {route.route for second in seconds for route in second.activity.routes}
    refused = sum(second.link(LinkRole.CLIENTS, port).refused for second in seconds for port in http_ports)
    tallies_by_route = _tally_routes(seconds, baselines)
    tallies = [
        tally.with_shrunken(shrunken.get((name, tally.end_ms), 0))
        for name in http_routes
        for tally in tallies_by_route.get(name, ())
    ]
    failed = sum(tally.failed for tally in tallies)
    return RequestCounts(
        total=sum(tally.total for tally in tallies) + refused,
        failed=failed + refused,
        late=sum(tally.bad for tally in tallies) - failed,
    )


def longest_wait_ms(seconds: Sequence[Second], baselines: Baselines) -> int | None:
    """Return the longest time for which a request has waited, or None if there was none. Long polls are left out."""
    waits_ms = []
    for second in seconds:
        for route in second.activity.routes:
            usual = baselines.get(route.route, _NEW_ROUTE)
            if usual.worked and not usual.may_wait:
                # If packets are missing, the answer may be among them.
                waits_ms.append(max(route.slowest_ms, 0 if second.activity.is_incomplete else route.oldest_pending_ms))
    return max(waits_ms, default=None)


def find_bad_answers(seconds: Sequence[Second], baselines: Baselines) -> Evidence | None:
    """Return the route with the most bad requests among those that were worse than before, or None.

    A route's usual errors may explain some failed requests, but no late one.
    """
    candidates = []
    for name, tallies in _tally_routes(seconds, baselines).items():
        evidence = _summarize(name, tallies)
        usual_share = baselines.get(name, _NEW_ROUTE).failed_share
        if evidence is None:
            continue
        was_late = any(tally.late or tally.overdue_ms for tally in tallies)
        if was_late or binomial_tail_bound(usual_share, evidence.total, evidence.count) < _DEGRADED_P_VALUE:
            candidates.append(evidence)
    return max(candidates, key=lambda evidence: evidence.count, default=None)


def find_outage(seconds: Sequence[Second], baselines: Baselines, tolerated_ms: int) -> Evidence | None:
    """Return the evidence that a route was bad for longer than tolerated, or None."""
    for name, tallies in _tally_routes(seconds, baselines).items():
        if outage := _outage_of(name, tallies, baselines.get(name, _NEW_ROUTE), tolerated_ms):
            return outage
    return None


def _outage_of(name: str, tallies: Sequence[_Tally], usual: RouteBaseline, tolerated_ms: int) -> Evidence | None:
    bad_times_ms = [tally.end_ms for tally in tallies if tally.bad]
    is_long = bool(bad_times_ms) and bad_times_ms[-1] - bad_times_ms[0] > tolerated_ms
    return _summarize(name, tallies) if is_long and _proves_failure(tallies, usual) else None


def find_unrelated_outage(
    seconds: Sequence[Second], baseline: Sequence[Second], baselines: Baselines, tolerated_ms: int
) -> Evidence | None:
    """Return the evidence that a route which never calls the dependency was bad for too long, or None.

    A route behind a cache makes no call either, until the cache expires under the fault. Its bad requests then call
    the dependency as they arrive, unlike those that wait for a thread. On a busy service, the misses of a cache look
    like chance overlaps, so the bad requests must also be more than those misses could be.
    """
    has_thread = any(second.activity.background_calls for second in baseline)
    overlapping_routes = {name for name, usual in baselines.items() if usual.with_calls}
    for name, tallies in _tally_routes(seconds, baselines).items():
        usual = baselines.get(name, _NEW_ROUTE)
        has_made_all_calls = overlapping_routes == {name} and not has_thread
        if not usual.is_frequent or usual.may_wait or name == OTHER_ROUTES or has_made_all_calls:
            continue
        evidence = _outage_of(name, tallies, usual, tolerated_ms)
        if evidence is None or (evidence.cause is ServiceCause.ANSWERS_FAILED and is_health_check(name)):
            continue
        bad_times_ms = {tally.end_ms for tally in tallies if tally.bad}
        bad_seconds = _activities_of(name, (second for second in seconds if second.end_ms in bad_times_ms))
        prompt_calls = sum(route.with_prompt_calls for route in bad_seconds)
        prompt_ms = min(PROMPT_CALL_MS, sum(route.total_ms for route in bad_seconds) / evidence.count)
        usual_ms = sum(route.total_ms for route in _activities_of(name, baseline)) / usual.total
        if not _exceeds_share(tallies, _CACHE_MISS_FACTOR * usual.with_calls / usual.total):
            continue
        never_called = _is_chance_overlap(usual.with_calls, usual.total, usual_ms, baseline)
        if never_called and _is_chance_overlap(prompt_calls, evidence.count, prompt_ms, seconds):
            return replace(evidence, cause=ServiceCause.UNRELATED_ROUTE_SUFFERED)
    return None


def _exceeds_share(tallies: Sequence[_Tally], share: float) -> bool:
    """Return whether more than this share of the requests were bad, from the first bad second to the last."""
    bad_indexes = [index for index, tally in enumerate(tallies) if tally.bad]
    outage = tallies[bad_indexes[0] : bad_indexes[-1] + 1]
    return sum(tally.bad for tally in outage) > share * sum(tally.total for tally in outage)


def _activities_of(name: str, seconds: Iterable[Second]) -> list[RouteActivity]:
    return [route for second in seconds for route in second.activity.routes if route.route == name]


def _is_chance_overlap(with_calls: int, total: int, request_ms: float, seconds: Sequence[Second]) -> bool:
    """Return whether the service's rate of calls explains that some of these requests overlapped with one."""
    calls_per_ms = sum(second.link().calls for second in seconds) / (SECOND_MS * len(seconds))
    chance = min(_MAX_OVERLAP_SHARE, 1 - exp(-2 * calls_per_ms * (request_ms + 1)))
    is_minority = with_calls <= _MAX_OVERLAP_SHARE * total
    return is_minority and (not with_calls or binomial_tail_bound(chance, total, with_calls) >= _OVERLAP_P_VALUE)


def find_mostly_bad_route(seconds: Sequence[Second], baselines: Baselines) -> str | None:
    """Return a route most of whose requests were bad, however few they were, or None."""
    for name, tallies in _tally_routes(seconds, baselines).items():
        if 2 * sum(tally.bad for tally in tallies) > sum(tally.total for tally in tallies):
            return name
    return None


def has_hidden_statuses(seconds: Sequence[Second], baselines: Baselines) -> bool:
    """Return whether most answers of a route had an unknown status other than success, and yet count as good."""
    surplus: Counter[str] = Counter()
    for second in seconds:
        for route in second.activity.routes:
            usual = baselines.get(route.route, _NEW_ROUTE)
            if usual.is_frequent and not usual.is_rarely_declined:
                surplus[route.route] += 2 * min(route.declined, route.unverified) - route.ended
    return any(count > 0 for count in surplus.values())


def _summarize(route: str, tallies: Sequence[_Tally]) -> Evidence | None:
    """Return the bad requests of a route, named after the more frequent kind, or None if it had none."""
    first_ms = next((tally.end_ms for tally in tallies if tally.bad or tally.overdue_ms), None)
    if first_ms is None:
        return None
    failed = sum(tally.failed for tally in tallies)
    bad = max(1, sum(tally.bad for tally in tallies))  # The only one may still be unanswered.
    return Evidence(
        cause=ServiceCause.ANSWERS_FAILED if 2 * failed >= bad else ServiceCause.ANSWERS_LATE,
        subject=route,
        count=bad,
        total=max(bad, sum(tally.total for tally in tallies)),
        duration_ms=max(max(tally.slowest_ms, tally.overdue_ms) for tally in tallies),
        at_ms=first_ms,
    )


def find_hang(seconds: Sequence[Second], baselines: Baselines) -> Evidence | None:
    """Return the first request that waited for `HANG_MS` within these seconds, while the dependency sent nothing.

    A request that makes many slow calls is late, but it does not lack a timeout.
    """
    for second in seconds_of_long_silence(seconds):
        for route in second.activity.routes:
            usual = baselines.get(route.route, _NEW_ROUTE)
            if route.oldest_pending_ms < HANG_MS or not usual.worked or usual.may_wait:
                continue
            began_ms = second.end_ms - route.oldest_pending_ms
            if is_observed(seconds, began_ms, second.end_ms, completely=True):
                return Evidence(
                    ServiceCause.REQUESTS_HUNG, route.route, duration_ms=route.oldest_pending_ms, at_ms=second.end_ms
                )
    return None


def seconds_of_long_silence(seconds: Sequence[Second]) -> Iterator[Second]:
    """Yield the seconds at whose end the dependency had sent nothing for `HANG_MS`."""
    silent_seconds = 0
    for second in seconds:
        has_received = any(not messages.is_sent for messages in second.link().messages)
        silent_seconds = 0 if has_received else silent_seconds + 1
        if (silent_seconds + 1) * SECOND_MS >= HANG_MS:
            yield second


# ---- After the faults


def judge_recovery(
    seconds: Sequence[Second], baselines: Baselines, start_ms: int, since_ms: int, *, is_interim: bool
) -> Recovery:
    """Return whether each route is well again.

    Args:
        seconds: The records up to the time of the judgment.
        baselines: The routes before the first fault.
        start_ms: The start of the fault.
        since_ms: The time from which the service could recover.
        is_interim: Whether the routes will be judged again after a further fault. One good answer then shows that a
            route's outage is over, since a share of errors that remains will still be there.
    """
    now_ms = seconds[-1].end_ms
    tallies_by_route = _tally_routes(between(seconds, start_ms), baselines)
    frequent_routes = [name for name, usual in baselines.items() if usual.is_frequent and usual.worked]
    recoveries = [
        _route_recovery(
            name, tallies_by_route.get(name, []), baselines.get(name, _NEW_ROUTE), since_ms, now_ms, is_interim
        )
        for name in dict.fromkeys([*frequent_routes, *tallies_by_route])
    ]
    objections = [recovery.objection for recovery in recoveries if recovery.objection]
    objection = max(objections, key=lambda evidence: evidence.cause is ServiceCause.STILL_FAILING, default=None)
    damage = tuple(defect for recovery in recoveries for defect in recovery.damage)
    return Recovery(objection, max((recovery.well_since_ms for recovery in recoveries), default=0), damage)


def _route_recovery(
    name: str, tallies: Sequence[_Tally], usual: RouteBaseline, since_ms: int, now_ms: int, is_interim: bool
) -> Recovery:
    was_hit = False
    bad_seconds_ms: list[int] = []
    streak = 0
    relapses = 0
    for tally in tallies:
        is_bad = _is_worse_than_usual(tally, usual)
        was_hit = was_hit or is_bad
        if tally.end_ms - SECOND_MS < since_ms:
            continue
        if is_bad:
            bad_seconds_ms.append(tally.end_ms)
            relapses += streak > 0
            streak = 0
        else:
            streak += tally.total - tally.bad
    last_bad_ms = max(bad_seconds_ms, default=0)

    if usual.is_frequent:
        unusual_relapses = 0 if usual.failed else relapses
        needed_streak = min(_RECOVERY_STREAK + _STREAK_PER_RELAPSE * unusual_relapses, _MAX_RECOVERY_STREAK)
        if is_interim and not bad_seconds_ms:
            needed_streak = 1
        is_well = streak >= needed_streak or (not was_hit and now_ms - since_ms > _ROUTE_WAIT_MS)
    else:
        is_well = streak > 0 or (len(bad_seconds_ms) <= 1 and now_ms - last_bad_ms > _ROUTE_WAIT_MS)
    if is_well:
        return Recovery(well_since_ms=last_bad_ms)

    recent = [tally for tally in tallies if tally.end_ms > max(since_ms, now_ms - RECENT_MS)]
    is_stuck = usual.worked and bool(recent) and recent[-1].overdue_ms > RECENT_MS and not streak
    if is_stuck or ((relapses or not streak) and _proves_failure(recent, usual)):
        bad = sum(tally.bad for tally in recent) + is_stuck
        total = sum(tally.total for tally in recent) + is_stuck
        return _still_failing(name, usual, bad, total)
    return Recovery(Evidence(ServiceCause.TOO_FEW_REQUESTS, name))


def _still_failing(name: str, usual: RouteBaseline, bad: int, total: int) -> Recovery:
    is_kept = usual.is_frequent and len(name) <= MAX_ROUTE_LENGTH  # A later baseline may not show a rare route.
    damage = (FailingRoute(name, route_checksum(name), bad / total, usual.usual_ms),) if is_kept else ()
    return Recovery(Evidence(ServiceCause.STILL_FAILING, name, bad, total), damage=damage)


def judge_remaining_errors(
    seconds: Sequence[Second], baselines: Baselines, start_ms: int, since_ms: int, *, is_time_over: bool
) -> Recovery:
    """Return whether the routes that failed under a fault are free of errors again, and not just mostly good.

    A few good answers in a row show the end of an outage. They also occur while a cache keeps the errors of some keys.
    `start_ms` is the start of the fault, and `since_ms` its end.
    """
    for name, tallies in _tally_routes(between(seconds, start_ms), baselines).items():
        usual = baselines.get(name, _NEW_ROUTE)
        if not (usual.is_frequent and any(tally.errors for tally in tallies)):
            continue
        after_fault = [tally for tally in tallies if tally.end_ms - SECOND_MS >= since_ms]
        after_outage = list(dropwhile(lambda tally: tally.errors == tally.total, after_fault))
        recovery = _remaining_errors(name, after_outage, usual, seconds[-1].end_ms, is_time_over)
        if recovery.objection:
            return recovery
    return Recovery()


def _remaining_errors(
    name: str, tallies: Sequence[_Tally], usual: RouteBaseline, now_ms: int, is_time_over: bool
) -> Recovery:
    if not tallies:
        return Recovery()
    errors = sum(tally.errors for tally in tallies)
    total = sum(tally.total for tally in tallies)
    error_times_ms = [tally.end_ms for tally in tallies if tally.errors]
    last_error_ms = max(error_times_ms, default=tallies[0].end_ms - SECOND_MS)
    streak = sum(tally.total for tally in tallies if tally.end_ms > last_error_ms)
    # The share may shrink without ending, as a cache takes in new keys, so the streak has to rule out half of it.
    has_ended = not errors or (1 - errors / (total - streak) / 2) ** streak < _LASTING_P_VALUE
    # If nothing has changed, each error is as likely to fall on any request, before the faults or after them.
    p_value = binomial_tail_bound(total / (total + usual.total), errors + usual.failed, errors)
    is_usual = p_value >= _DEGRADED_P_VALUE
    if not is_time_over:
        is_clean = has_ended and (streak >= _CLEAN_REQUESTS or now_ms - last_error_ms >= RECENT_MS)
        is_watched = total >= _CLEAN_REQUESTS or now_ms - tallies[0].end_ms >= RECENT_MS
        is_well = is_clean or (usual.failed > 0 and is_usual and is_watched)
        return Recovery(None if is_well else Evidence(ServiceCause.STILL_OBSERVING))
    is_noise = len(error_times_ms) < _MIN_BAD_REQUESTS or errors <= _NOISE_SHARE * total
    if has_ended or is_usual or is_noise or now_ms - last_error_ms >= RECENT_MS:
        return Recovery()
    if p_value < _LASTING_P_VALUE or (usual.good_streak >= FLAWLESS_REQUESTS and not usual.failed):
        return _still_failing(name, usual, errors, total)
    return Recovery(Evidence(ServiceCause.TOO_FEW_REQUESTS, name))


def are_answered_well(routes: Iterable[str], seconds: Sequence[Second], baselines: Baselines) -> bool:
    """Return whether each of these routes has requests in these seconds, and is no worse than usual."""
    tallies_by_route = _tally_routes(seconds, baselines)
    for name in routes:
        usual = baselines.get(name, _NEW_ROUTE)
        tallies = tallies_by_route.get(name, [])
        if usual.is_frequent and usual.worked and (not tallies or _proves_failure(tallies, usual)):
            return False
    return True


def serves_requests(baselines: Baselines, seconds: Sequence[Second]) -> bool:
    """Return whether all routes worked before the faults, and more than health checks succeeded in these seconds."""
    routes = (route for second in seconds for route in second.activity.routes)
    has_served = any(route.good > route.declined and not is_health_check(route.route) for route in routes)
    return has_served and all(usual.worked or not usual.total for usual in baselines.values())


def has_lost_clients(name: str | None, seconds: Sequence[Second], baselines: Baselines) -> bool:
    """Return whether a route had steady requests before the faults, and has had none recently."""
    if name is None or not baselines.get(name, _NEW_ROUTE).is_frequent:
        return False
    return not _activities_of(name, between(seconds, seconds[-1].end_ms - RECENT_MS))

"""The requests of a service's clients, in any protocol: those that are pending, and the counts of those that ended."""

import functools
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from enum import IntEnum, auto
from typing import Final

from raftchaos.probes.results.service_activity import MAX_BODY_SIZES, PROMPT_CALL_MS, RouteActivity, size_class

HALF_CLOSE_SECONDS: Final = 0.1
"""A client that ends its stream this soon after its request may still be waiting for the answer."""
_PROMPT_CALL_SECONDS: Final = PROMPT_CALL_MS / 1000
_FIRST_REDIRECT: Final = b"300"
_NOT_MODIFIED: Final = b"304"
_FIRST_SERVER_ERROR: Final = b"500"
_SUCCESSES_WITHOUT_PAGE: Final = (b"204", b"205", b"206")

cached_size_class: Final = functools.lru_cache(maxsize=16_384)(size_class)


class Ending(IntEnum):
    """How a request has ended."""

    SUCCESS = auto()
    DECLINED = auto()
    SERVER_ERROR = auto()
    CUT_OFF = auto()
    ABANDONED = auto()


def ending_of_status(status: bytes) -> Ending:
    """Return what the three digits of a final HTTP status mean."""
    if status < _FIRST_REDIRECT or status == _NOT_MODIFIED:
        return Ending.SUCCESS
    return Ending.DECLINED if status < _FIRST_SERVER_ERROR else Ending.SERVER_ERROR


def has_whole_page(status: bytes) -> bool:
    """Return whether the body of a response with this status is all of the content that was asked for."""
    return status.startswith(b"2") and status not in _SUCCESSES_WITHOUT_PAGE


@dataclass(slots=True, eq=False)
class Request:
    """A request that has no answer yet."""

    route: str
    began_at: float
    calls_before: int
    """The number of calls to the dependency that the service had made when the request arrived."""
    has_prompt_call: bool = False


@dataclass(slots=True)
class RouteCounts:
    """The requests of a route that have ended since the last report."""

    endings: Counter[Ending] = field(default_factory=Counter)
    with_calls: int = 0
    with_prompt_calls: int = 0
    unverified: int = 0
    total_seconds: float = 0.0
    slowest_seconds: float = 0.0
    body_sizes: Counter[int] = field(default_factory=Counter)


class RequestLedger:
    """Counts requests by route between two reports. All times are seconds on one monotonic clock."""

    def __init__(self) -> None:
        self.pending: dict[Request, None] = {}
        """The unanswered requests, from the oldest to the newest."""
        self.routes: defaultdict[str, RouteCounts] = defaultdict(RouteCounts)
        self._call_count = 0

    def begin(self, route: str, now: float) -> Request:
        """Return a new request, which is pending until it is ended or forgotten."""
        request = Request(route, now, self._call_count)
        self.pending[request] = None
        return request

    def end(self, request: Request, ending: Ending, now: float) -> RouteCounts:
        """Count a request, and return the counts that now include it."""
        self.pending.pop(request, None)
        counts = self.routes[request.route]
        seconds = now - request.began_at
        counts.endings[ending] += 1
        counts.total_seconds += seconds
        counts.slowest_seconds = max(counts.slowest_seconds, seconds)
        if self._call_count != request.calls_before:
            counts.with_calls += 1
        if request.has_prompt_call:
            counts.with_prompt_calls += 1
        return counts

    def forget(self, request: Request) -> None:
        """Stop waiting for the answer to a request, without counting it."""
        self.pending.pop(request, None)

    def add_body(self, route: str, body_bytes: int) -> None:
        """Count the size of a successful response."""
        self.routes[route].body_sizes[cached_size_class(body_bytes)] += 1

    def add_call(self, now: float) -> None:
        """Record that the service has called its dependency, perhaps for any of the pending requests."""
        self._call_count += 1
        for request in reversed(self.pending):
            if request.has_prompt_call or now - request.began_at > _PROMPT_CALL_SECONDS:
                break
            request.has_prompt_call = True

    def take_routes(self, now: float) -> tuple[RouteActivity, ...]:
        """Return the activity of each route since the previous call."""
        ages_by_route = defaultdict(list)
        for request in self.pending:
            ages_by_route[request.route].append(now - request.began_at)
        activities = []
        for name in sorted(self.routes.keys() | ages_by_route.keys()):
            counts = self.routes[name]
            activities.append(
                RouteActivity(
                    route=name,
                    good=counts.endings[Ending.SUCCESS] + counts.endings[Ending.DECLINED],
                    server_errors=counts.endings[Ending.SERVER_ERROR],
                    cut_off=counts.endings[Ending.CUT_OFF],
                    abandoned=counts.endings[Ending.ABANDONED],
                    with_calls=counts.with_calls,
                    total_ms=round(1000 * counts.total_seconds),
                    slowest_ms=round(1000 * counts.slowest_seconds),
                    pending=len(ages_by_route[name]),
                    oldest_pending_ms=round(1000 * max(ages_by_route[name], default=0.0)),
                    declined=counts.endings[Ending.DECLINED],
                    with_prompt_calls=counts.with_prompt_calls,
                    unverified=counts.unverified,
                    body_sizes=_bounded_sizes(counts.body_sizes),
                )
            )
        self.routes.clear()
        return tuple(activities)


def _bounded_sizes(sizes: Counter[int]) -> tuple[tuple[int, int], ...]:
    """Return the most frequent size classes in their order. The smallest and the largest are always among them."""
    kept = {min(sizes), max(sizes)} if sizes else set()
    for class_number, _ in sizes.most_common():
        if len(kept) < MAX_BODY_SIZES:
            kept.add(class_number)
    return tuple((class_number, sizes[class_number]) for class_number in sorted(kept))

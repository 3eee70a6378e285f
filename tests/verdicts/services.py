"""A simulated service under faults, and its clients. This module knows nothing about verdicts."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from heapq import heappop, heappush
from math import ceil
from random import Random
from typing import NamedTuple

TICK_MS = 500
"""The time step of the simulation. The state of the service is constant within a tick."""
HEALTHY = "fine"
SLOW = "slow"
ERRORS = "errors"
DOWN = "away"
HANGS = "hangs"
CRASHED = "crashed"
"""The states of a service.

A HEALTHY service responds normally, a SLOW one responds late, and one with ERRORS fails a share of the requests. A
service that is DOWN fails every request, and one that HANGS responds only after it resumes. A CRASHED service has no
process, so it does not call its dependency either.
"""
FOREVER_SECONDS = 1e9
"""A duration that outlasts any experiment."""
USUAL_LATENCY_MS = 20
"""The response time of a healthy service."""
BUSY_TIME_VARIATION = (0.5, 1.5)
"""The lowest and the highest factor by which the CPU time of a request differs from the average."""


@dataclass(frozen=True)
class Service:
    """The reaction of a service to faults. By default it has none. Times are in seconds."""

    under: str = HEALTHY
    """The state under a harmful fault."""
    begins: float = 0
    """The time from the start of the fault until that state begins."""
    lasts: float = FOREVER_SECONDS
    """The duration of that state, even if the fault lasts longer."""
    gone: float = 0
    """If nonzero, the state is periodic, and this is the unhealthy part of each period."""
    back: float = 0
    """The healthy part of each period."""
    after: str = HEALTHY
    """The state after the fault has ended."""
    after_begins: float = 0
    after_lasts: float = FOREVER_SECONDS
    before: str = HEALTHY
    """Unless healthy, the state regardless of any fault. With `gone`, it applies at the end of each period."""
    share: float = 1.0
    """The share of requests that fail in the state ERRORS."""
    noise: float = 0
    """The share of requests that fail while the service is healthy."""
    slow_ms: float = 3000
    limit_ms: float = 1000
    """The service tolerates an added latency of its dependency below this limit."""
    limit_nodes: int = 1
    """The service tolerates any fault on fewer nodes than this."""
    breaker: float = 0
    """The duration of a fault after which the service stops calling its dependency, or 0 for never."""
    needs_dependency: bool = True
    """Whether its pages call the dependency."""
    polls_per_second: float = 0
    """The rate at which a background worker calls the dependency."""
    busy_ms: float = 0
    """The average time for which a request keeps a CPU busy. A busy machine stretches this time."""
    spins: float = 1
    """The factor by which the service itself slows its machine down under a harmful fault."""
    read_only: float = 0
    """If nonzero, the service refuses writes under a harmful fault, and for this long afterwards."""


class ServiceState:
    """The changing state of a service during an experiment."""

    def __init__(self, service: Service) -> None:
        self.service = service
        self.state = service.before
        self.hurt_for_ms = 0
        """The time for which the current fault has hurt the service."""
        self._off_for_ms = -1  # The time since the last harmful fault, or -1 if there was none.
        self._age_seconds = 0.0
        self.neighbor_slowdown = 1.0
        """The factor by which other programs slow the service's machine down."""
        self.calls = 0
        """The number of calls to the dependency in the current tick."""
        self.call_times: list[int] = []
        """The times at which the service called its dependency, until a proxy takes them."""

    def call_dependency(self, at: int) -> None:
        """Call the dependency, unless the service has crashed."""
        if self.state != CRASHED:
            self.calls += 1
            if not self.breaker_opened:
                self.call_times.append(at)

    def poll(self, now: int) -> None:
        """Make the background calls of the tick that ends at `now`."""
        rate = self.service.polls_per_second / 1000
        for number in range(ceil((now - TICK_MS) * rate), ceil(now * rate)):
            self.call_dependency(int(number / rate))

    def advance(self, hurts: bool) -> str:
        """Advance by one tick, in which a fault may hurt the service, and return the new state."""
        if not hurts and (self.hurt_for_ms or self._off_for_ms >= 0):
            self._off_for_ms += TICK_MS if self._off_for_ms >= 0 else 1
        self._off_for_ms = -1 if hurts else self._off_for_ms
        before = self.state
        self.state = self._next_state(hurts)
        self.hurt_for_ms = self.hurt_for_ms + TICK_MS if hurts else 0
        self.calls = int(self.state == CRASHED != before)  # A crash is caused by one last call.
        return self.state

    def _next_state(self, hurts: bool) -> str:
        service = self.service
        if service.before != HEALTHY:
            self._age_seconds += TICK_MS / 1000
            return (
                HEALTHY
                if service.gone and self._age_seconds % (service.gone + service.back) < service.back
                else service.before
            )
        if hurts:
            since = self.hurt_for_ms / 1000 - service.begins
            away = not service.gone or since % (service.gone + service.back) < service.gone
            return service.under if 0 <= since < service.lasts and away else HEALTHY
        since = self._off_for_ms / 1000 - service.after_begins
        return service.after if self._off_for_ms >= 0 and 0 <= since < service.after_lasts else HEALTHY

    @property
    def slowdown(self) -> float:
        """The factor by which the service's machine is slowed down."""
        return self.neighbor_slowdown * (self.service.spins if self.hurt_for_ms else 1)

    @property
    def refuses_writes(self) -> bool:
        """Whether it refuses writes, regardless of its state."""
        read_only_ms = 1000 * self.service.read_only
        return bool(read_only_ms) and (self.hurt_for_ms > 0 or 0 <= self._off_for_ms < read_only_ms)

    @property
    def breaker_opened(self) -> bool:
        """Whether its circuit breaker is open."""
        return 0 < 1000 * self.service.breaker <= self.hurt_for_ms


@dataclass(frozen=True)
class Clients:
    """The clients of a service."""

    rate: float = 10
    """The requests per second of an open workload, which are sent whether or not the service responds."""
    workers: int = 0
    """If nonzero, the number of closed-loop clients that replace the open workload.

    Each keeps its connection, and sends its next request one second after the previous one has ended.
    """
    timeout: float = 5
    """The seconds after which a client gives up on a request."""
    retries: int = 0
    polls: int = 0
    """The number of long-polling clients, whose requests normally take 20 s."""

    def callers(self) -> list[Caller]:
        """Return a caller for each client."""
        timeout = int(1000 * self.timeout)
        polls = [Caller(60_000, waits=True, latency_ms=20_000)] * self.polls
        if self.workers:
            return polls + [Caller(timeout, waits=True, pause=1000, retries=self.retries)] * self.workers
        return [*polls, Caller(timeout, every=int(1000 / self.rate), retries=self.retries)]


class Caller(NamedTuple):
    """A sender of consecutive requests. Times are in milliseconds."""

    timeout: int
    every: int = 0
    """The time from the start of one request to the start of the next."""
    waits: bool = False
    """Whether the next request waits until the previous one has ended."""
    pause: int = 0
    """The additional delay after the previous request has ended."""
    retries: int = 0
    """The number of times that a failed request is retried."""
    latency_ms: int = USUAL_LATENCY_MS
    writes: bool = False
    """Whether the requests are writes."""
    schedule: Callable[[Response], int] | None = None
    """A function that takes each response and returns the time of the next request, instead of `every` and `pause`."""
    starts: Iterator[int] | None = None
    """The times of the requests after the first, instead of `every`, for a caller that does not wait."""


class Response(NamedTuple):
    """The result of a request. Times are in milliseconds, and the status is 0 if there was no response."""

    begin: int
    end: int
    status: int
    by: str = ""
    """The node that observed the response."""


class Request(NamedTuple):
    """A request that has no response yet."""

    begin: int
    caller: int
    """The index of the caller."""
    retries: int
    """The number of retries that are left."""


class RequestStream:
    """The requests of one source: the clients, a load or a probe."""

    def __init__(self, service_state: ServiceState, callers: list[Caller], now: int, rng: Random) -> None:
        self._service_state = service_state
        self._callers = callers
        self._rng = rng
        self._due = [Request(now + 37 * index, index, caller.retries) for index, caller in enumerate(callers)]
        self._open: list[tuple[Request, Response | None]] = []

    def advance(self, now: int) -> list[Response]:
        """Simulate the tick that ends at `now`, and return the responses that arrived in it."""
        ended: list[Response] = []
        before = self._open
        self._open = []
        for request, response in before:
            self._complete_or_keep(request, response or self._respond(request, now), now, ended)
        while self._due and self._due[0].begin < now:
            request = heappop(self._due)
            caller = self._callers[request.caller]
            if self._service_state.service.needs_dependency:
                self._service_state.call_dependency(request.begin + 1)
            if not caller.waits and request.retries == caller.retries:
                next_begin = next(caller.starts) if caller.starts else request.begin + caller.every
                heappush(self._due, request._replace(begin=next_begin))
            self._complete_or_keep(request, self._respond(request, now), now, ended)
        return ended

    def _respond(self, request: Request, now: int) -> Response | None:
        """Return the response of the service in its current state, or None if it does not respond yet."""
        begin = request.begin
        service_state = self._service_state
        caller = self._callers[request.caller]
        at = max(begin, now - TICK_MS)
        deadline = begin + caller.timeout
        if service_state.state in (DOWN, CRASHED):
            return Response(begin, at + 2, 0)
        if caller.writes and service_state.refuses_writes:
            return Response(begin, at + 2, 503)
        share = {ERRORS: service_state.service.share, HEALTHY: service_state.service.noise}.get(service_state.state, 0)
        if share and self._rng.random() < share:
            return Response(begin, at + 2, 503)
        if service_state.state == HANGS:
            return Response(begin, deadline, 0) if deadline <= now else None
        end = at + max(caller.latency_ms, int(service_state.service.slow_ms) if service_state.state == SLOW else 0)
        if busy_ms := service_state.service.busy_ms:
            end += int(busy_ms * service_state.slowdown * self._rng.uniform(*BUSY_TIME_VARIATION))
        return Response(begin, end, 200) if end <= deadline else Response(begin, deadline, 0)

    def _complete_or_keep(self, request: Request, response: Response | None, now: int, ended: list[Response]) -> None:
        """Keep a request open until its response arrives, and then schedule the caller's next request."""
        if response is None or response.end > now:
            self._open.append((request, response))
            return
        ended.append(response)
        caller = self._callers[request.caller]
        if response.status != 200 and request.retries:
            heappush(self._due, Request(response.end + 100, request.caller, request.retries - 1))
        elif caller.schedule:
            heappush(self._due, Request(caller.schedule(response), request.caller, caller.retries))
        elif caller.waits:
            begin = max(response.begin + caller.every, response.end + caller.pause)
            heappush(self._due, Request(begin, request.caller, caller.retries))

    def waiting(self, now: int) -> list[float]:
        """Return the age of each pending request in seconds."""
        return [(now - request.begin) / 1000 for request, _ in self._open]

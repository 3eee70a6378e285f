"""A service under faults and its clients, in virtual time. Nothing here knows how verdicts are made."""

from __future__ import annotations

from dataclasses import dataclass
from heapq import heappop, heappush
from random import Random
from typing import NamedTuple

MOMENT = 500
"""Milliseconds in which nothing changes but requests."""
FINE = "fine"
SLOW = "slow"
ERRORS = "errors"
AWAY = "away"
HANGS = "hangs"
CRASHED = "crashed"
"""How a service is: it answers; late; a share of the requests with an error; none; only once it has woken up; its
process is gone, so it calls nobody either."""
EVER = 1e9
"""Seconds."""
USUAL = 20
"""Milliseconds that an answer takes."""


@dataclass(frozen=True)
class Service:
    """What faults do to a service. By default nothing. Times are in seconds."""

    under: str = FINE
    """How it is under a fault that hurts,"""
    begins: float = 0
    """from this long after its begin on,"""
    lasts: float = EVER
    """and for so long, though the fault goes on."""
    gone: float = 0
    """If given: each time for so long, and then"""
    back: float = 0
    """it is fine for so long."""
    after: str = FINE
    """How it is once the fault is off,"""
    after_begins: float = 0
    after_lasts: float = EVER
    before: str = FINE
    """How it is all the time, whatever happens, unless it is fine; with `gone`, at the end of each period."""
    share: float = 1.0
    """Of the requests that get an error."""
    noise: float = 0
    """The same while it is fine: no service is perfect."""
    slow_ms: float = 3000
    limit_ms: float = 1000
    """It survives a dependency that is slower by less than this,"""
    limit_nodes: int = 1
    """and any fault on fewer nodes."""
    breaker: float = 0
    """Seconds of a fault after which it stops to call its dependency; 0: never."""


class Life:
    """A service in an experiment."""

    def __init__(self, service: Service) -> None:
        self.service = service
        self.state = service.before
        self.hurt_for = 0
        """Milliseconds for which a fault has hurt it."""
        self._off_for = -1  # milliseconds since the last one that did; -1: none has
        self._age = 0.0  # seconds
        self.calls = 0
        """How often it has called its dependency in this moment."""

    def live(self, hurts: bool) -> str:
        """Another moment, in which a fault hurts it or not; returns how it is."""
        if not hurts and (self.hurt_for or self._off_for >= 0):
            self._off_for += MOMENT if self._off_for >= 0 else 1
        self._off_for = -1 if hurts else self._off_for
        before = self.state
        self.state = self._now(hurts)
        self.hurt_for = self.hurt_for + MOMENT if hurts else 0
        self.calls = int(self.state == CRASHED != before)  # it died of one
        return self.state

    def _now(self, hurts: bool) -> str:
        one = self.service
        if one.before != FINE:
            self._age += MOMENT / 1000
            return FINE if one.gone and self._age % (one.gone + one.back) < one.back else one.before
        if hurts:
            since = self.hurt_for / 1000 - one.begins
            away = not one.gone or since % (one.gone + one.back) < one.gone
            return one.under if 0 <= since < one.lasts and away else FINE
        since = self._off_for / 1000 - one.after_begins
        return one.after if self._off_for >= 0 and 0 <= since < one.after_lasts else FINE

    @property
    def opened(self) -> bool:
        """Whether its circuit breaker is open."""
        return 0 < 1000 * self.service.breaker <= self.hurt_for


@dataclass(frozen=True)
class Clients:
    """Who uses a service."""

    rate: float = 10
    """Requests a second, whether it answers or not;"""
    workers: int = 0
    """or so many clients with kept connections that send the next one a second after the last has ended."""
    patience: float = 5
    """Seconds until they give up."""
    retries: int = 0
    polls: int = 0
    """Clients whose every request has its answer only after 20 s, as it should be."""

    def callers(self) -> list[Caller]:
        """All of them."""
        patience = int(1000 * self.patience)
        polls = [Caller(60_000, waits=True, takes=20_000)] * self.polls
        if self.workers:
            return polls + [Caller(patience, waits=True, pause=1000, tries=self.retries)] * self.workers
        return [*polls, Caller(patience, every=int(1000 / self.rate), tries=self.retries)]


class Caller(NamedTuple):
    """Somebody who sends one request after another; times in ms."""

    patience: int
    every: int = 0
    """From the begin of one to that of the next."""
    waits: bool = False
    """Only if the last one has ended,"""
    pause: int = 0
    """and then so long."""
    tries: int = 0
    """How often more, if one fails."""
    takes: int = USUAL


class Answer(NamedTuple):
    """How a request went; times in ms, status 0 if there was no answer."""

    begin: int
    end: int
    status: int
    by: str = ""
    """Which node has seen it."""


class Request(NamedTuple):
    """One that has no answer yet."""

    begin: int
    caller: int
    """Its number."""
    tries: int
    """How often it will be tried again."""


class Calls:
    """All requests that come one way."""

    def __init__(self, life: Life, callers: list[Caller], now: int, chance: Random) -> None:
        self._life = life
        self._callers = callers
        self._chance = chance
        self._due = [Request(now + 37 * place, place, one.tries) for place, one in enumerate(callers)]
        self._open: list[tuple[Request, Answer | None]] = []

    def live(self, now: int) -> list[Answer]:
        """The moment that ends now; returns what has ended in it."""
        ended: list[Answer] = []
        before = self._open
        self._open = []
        for request, answer in before:
            self._go_on(request, answer or self._answer(request, now), now, ended)
        while self._due and self._due[0].begin < now:
            request = heappop(self._due)
            caller = self._callers[request.caller]
            self._life.calls += self._life.state != CRASHED
            if not caller.waits and request.tries == caller.tries:
                heappush(self._due, request._replace(begin=request.begin + caller.every))
            self._go_on(request, self._answer(request, now), now, ended)
        return ended

    def _answer(self, request: Request, now: int) -> Answer | None:
        """What the service says, as it is in this moment; None if it does not answer yet."""
        begin = request.begin
        life = self._life
        caller = self._callers[request.caller]
        at = max(begin, now - MOMENT)
        late = begin + caller.patience
        if life.state in (AWAY, CRASHED):
            return Answer(begin, at + 2, 0)
        share = {ERRORS: life.service.share, FINE: life.service.noise}.get(life.state, 0)
        if share and self._chance.random() < share:
            return Answer(begin, at + 2, 503)
        if life.state == HANGS:
            return Answer(begin, late, 0) if late <= now else None
        end = at + max(caller.takes, int(life.service.slow_ms) if life.state == SLOW else 0)
        return Answer(begin, end, 200) if end <= late else Answer(begin, late, 0)

    def _go_on(self, request: Request, answer: Answer | None, now: int, ended: list[Answer]) -> None:
        """If the answer has come, its caller may send something again."""
        if answer is None or answer.end > now:
            self._open.append((request, answer))
            return
        ended.append(answer)
        caller = self._callers[request.caller]
        if answer.status != 200 and request.tries:
            heappush(self._due, Request(answer.end + 100, request.caller, request.tries - 1))
        elif caller.waits:
            begin = max(answer.begin + caller.every, answer.end + caller.pause)
            heappush(self._due, Request(begin, request.caller, caller.tries))

    def waiting(self, now: int) -> list[float]:
        """For how many seconds each request has waited that has no answer."""
        return [(now - request.begin) / 1000 for request, _ in self._open]

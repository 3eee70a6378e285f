"""Which proxies the requests of an endpoint reach, and which faults it takes: a fallback is reached only with some."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import Final

from raftchaos.core.exploring.history import History
from raftchaos.core.exploring.sets import Field, parts, plus, within
from raftchaos.core.exploring.table import Dealt
from raftchaos.model.weak_spots import Faults

_ASKED: Final = 3  # times that a set is tried alone, to see whether it leads to a proxy


class Routes:
    """For each proxy the least sets with which it was reached: the empty one if it needs no fault."""

    def __init__(self, field: Field, known: dict[str, list[Faults]]) -> None:
        self._field = field
        self.to = known
        self.questions: list[Faults] = []
        """Sets that may lead somewhere."""
        self._asked: Counter[tuple[str, Faults]] = Counter()
        self._asking: set[Faults] = set()

    def lead(self, faults: Faults, fault: int) -> bool:
        """Whether a request with these faults can be touched by that one."""
        routes = self.to.get(self._field.proxy[fault], ())
        return () in routes or any(within(route, faults) for route in routes)

    def learn(self, dealt: Dealt, history: History) -> bool:
        """Note where a request came; returns whether there is a new route."""
        new, longest = False, self._field.exploration.at_once - 1
        for proxy in dealt.calls:
            routes = self.to.get(proxy, [])
            if () in routes or proxy not in self._field.at or any(within(one, dealt.touched) for one in routes):
                continue
            # by what it had drawn: the note of another proxy may have been lost
            route = tuple(fault for fault in dealt.faults if self._field.proxy[fault] != proxy)
            if len(route) <= longest and within(route, dealt.touched):
                self.to[proxy] = [*(one for one in routes if not within(route, one)), route]
                new = True
            else:
                self._ask(proxy, tuple(fault for fault in route if fault in dealt.touched), history)
        return new

    def _ask(self, proxy: str, touched: Faults, history: History) -> None:
        best, most = None, 0.2
        for part in ((), *parts(touched, self._field.exploration.at_once - 1)):
            requests = history.having(part)
            share = history.reaching(requests, [proxy]) / (requests.bit_count() + 1)
            if share > most and self._asked[proxy, part] < _ASKED:
                best, most = part, share
        if best is not None and best not in self.questions:
            self._asked[proxy, best] += 1
            self.questions.append(best)

    def ask(self, turn: int | None) -> Iterator[Faults]:
        """The questions of this turn that have no ticket. Each that is taken counts as having one."""
        self.questions = [one for one in self.questions if not self._field.broken.hit(one)]
        for faults in self.questions:
            if faults not in self._asking and self._field.turn_of(faults) == turn:
                self._asking.add(faults)
                yield faults

    def answered(self, dealt: Dealt) -> None:
        """The ticket of a question is closed."""
        self._asking.discard(dealt.faults)
        if dealt.ended is not None and dealt.faults in self.questions:
            self.questions.remove(dealt.faults)

    def sets(self) -> Iterator[Faults]:
        """All sets that can touch one request and contain no broken one, the smaller ones first."""
        field = self._field
        faults = [fault for proxy in self.to for fault in field.at[proxy]]
        level: dict[Faults, None] = {(): None}
        for _ in range(field.exploration.at_once):
            smaller, level = level, {}
            # those behind a fallback first: if there are too many to look at, they are the likeliest weak spots
            for some in sorted(smaller, key=lambda some: all(self.lead((), fault) for fault in some)):
                for fault in faults:
                    if (more := plus(some, fault)) in level or not field.fits(some, fault):
                        continue
                    if self.lead(some, fault) and not field.broken.completes(some, fault):
                        level[more] = None
                        yield more

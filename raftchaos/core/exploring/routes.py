"""Which proxies the requests of an endpoint reach, and which faults it takes: a fallback is reached only with some."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from typing import Final

from raftchaos.core.exploring.history import History
from raftchaos.core.exploring.sets import Field, minus, parts, plus, within
from raftchaos.core.exploring.table import Dealt
from raftchaos.model.weak_spots import Faults

_ASKED: Final = 12  # times that a set is tried alone, to see whether it leads to a proxy
_MISSED: Final = 100  # tries of a set that do not count, as it did not touch the request: a cache may answer most
_SELDOM: Final = 0.25  # of the requests


class Routes:
    """For each proxy the least sets with which it was reached: the empty one if it needs no fault."""

    def __init__(self, field: Field, known: dict[str, list[Faults]]) -> None:
        self._field = field
        self.to = known
        self.questions: list[Faults] = []
        """Sets that may lead somewhere."""
        self._asked: Counter[tuple[str, Faults]] = Counter()
        self._asking: set[Faults] = set()
        self._missed: Counter[Faults] = Counter()
        self._fallbacks: set[str] = set()
        self._latest: dict[str, Faults] = {}  # what touched the last request that reached a proxy by no known route

    def lead(self, faults: Faults, fault: int) -> bool:
        """Whether a request with these faults can be touched by that one."""
        routes = self.to.get(self._field.proxy[fault], ())
        return () in routes or any(within(route, faults) for route in routes)

    def possible(self, faults: Faults) -> bool:
        """Whether all of these can touch a request that has no others."""
        return all(self.lead(minus(faults, fault), fault) for fault in faults)

    def _before(self, proxy: str, faults: Iterable[int]) -> Faults:
        """Those that may lead to a proxy: not its own, nor those of its fallbacks."""
        field = self._field

        def behind(other: str) -> bool:
            routes = self.to.get(other) or [()]
            return other == proxy or all(any(field.proxy[one] == proxy for one in route) for route in routes)

        return tuple(fault for fault in faults if not behind(field.proxy[fault]))

    def learn(self, dealt: Dealt, history: History) -> bool:
        """Note where a request came; returns whether there is a new route."""
        new, longest = False, self._field.exploration.at_once - 1
        for proxy in dealt.calls:
            routes = self.to.get(proxy, [])
            if () in routes or proxy not in self._field.at or any(within(one, dealt.touched) for one in routes):
                continue
            # by what it had drawn: the note of another proxy may have been lost
            route = self._before(proxy, dealt.faults)
            if not route and proxy in self._fallbacks:
                continue
            self._latest[proxy] = dealt.touched
            if len(route) <= longest and within(route, dealt.touched):
                self.to[proxy] = [*(one for one in routes if not within(route, one)), route]
                new = True
            else:
                self._ask(proxy, tuple(fault for fault in route if fault in dealt.touched), history)
        return new

    def widen(self, history: History) -> bool:
        """Behind a cache a proxy is reached now and then, and the faults that such a request happened to have seem to
        lead there. If none of them often does, it needs no fault; returns whether there was such a proxy."""
        found = False
        for proxy, touched in self._latest.items():
            routes = self.to.get(proxy, [])
            if () in routes or proxy in self._fallbacks:
                continue
            others = self._before(proxy, touched)
            causes = map(history.having, (*routes, *parts(others, max(2, self._field.exploration.at_once))))
            if others and all(history.reaching(one, [proxy]) + 1 < _SELDOM * one.bit_count() for one in causes):
                self.to[proxy], found = [()], True
        return found

    def seldom(self, history: History) -> dict[str, float]:
        """The proxies that need no fault, and that few requests reach; and which share does."""
        requests, everybody = history.having(()), self._field.everybody
        told = (
            proxy for proxy, routes in self.to.items() if () in routes and self._field.at[proxy][0] not in everybody
        )
        reaching, count = {proxy: history.reaching(requests, [proxy]) for proxy in told}, requests.bit_count()
        return {proxy: some / count for proxy, some in reaching.items() if some < _SELDOM * count}

    def review(self, seldom: Collection[str], history: History) -> bool:
        """A fallback is reached now and then without any fault, when what it stands in for fails by itself. Takes such
        a proxy of `seldom` for a fallback again, or its sets would stay undecided; returns whether there was one."""
        found = False
        for proxy in seldom:
            rest, leading = history.having(()), []
            if self._field.exploration.at_once == 1:
                continue
            while (fault := self._likeliest(proxy, rest, history)) is not None:
                leading.append((fault,))
                rest &= ~history.having((fault,))
            if leading and rest.bit_count() >= 40 and history.reaching(rest, [proxy]) < 0.05 * rest.bit_count():
                self.to[proxy], found = [*leading], True
                self._fallbacks.add(proxy)
        return found

    def prune(self, history: History) -> bool:
        """If that happens to a request with some other fault, this seems to lead to the fallback. Forgets the routes
        that hardly ever do, beside one that mostly does; returns whether there was one."""
        found = False
        for proxy, routes in self.to.items():
            shares = {}
            for route in routes if routes[1:] else ():
                requests = history.having(route) & history.without(one for one in routes if one != route)
                if requests.bit_count() >= 40:
                    shares[route] = history.reaching(requests, [proxy]) / requests.bit_count()
            if shares and min(shares.values()) < 0.05 and max(shares.values()) > 0.4:
                self.to[proxy], found = [route for route in routes if shares.get(route, 1) >= 0.05], True
        return found

    def _likeliest(self, proxy: str, among: int, history: History) -> int | None:
        """The fault with which most of these requests reach a proxy, if many do."""
        best, most = None, 0.4
        for fault in self._before(proxy, (fault for other in self.to for fault in self._field.at[other])):
            requests = history.having((fault,)) & among
            if (share := history.reaching(requests, [proxy]) / (requests.bit_count() + 3)) > most:
                best, most = fault, share
        return best

    def _ask(self, proxy: str, touched: Faults, history: History) -> None:
        best, most = None, 0.2
        for part in ((), *parts(touched, self._field.exploration.at_once - 1)):
            requests = history.having(part)
            share = history.reaching(requests, [proxy]) / (requests.bit_count() + 1)
            if share > most and self._asked[proxy, part] < _ASKED and self.possible(part):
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
            self._missed[dealt.faults] += not dealt.touched
            if dealt.touched or not dealt.faults or self._missed[dealt.faults] > _MISSED:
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

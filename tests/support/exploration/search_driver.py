"""A search, its nodes and a simulated service, in simulated time: four reports and deals a second."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from heapq import heappop, heappush
from itertools import count
from random import Random
from typing import NamedTuple, Protocol

from raftchaos import limits
from raftchaos.core.exploring.search import Search
from raftchaos.core.tickets import AtEndpoint, AtProxy, Deal, Ended, Injected, Result, Seen, Ticket
from raftchaos.model.weak_spots import Exploration, Faults, Findings
from raftchaos.records.record import INTEGER, pack, unpack

TICK_MS = 250


class Answer(NamedTuple):
    """What a service does with one request."""

    result: Result
    took_ms: float
    calls: Mapping[str, int]
    form: int = 0


class Service(Protocol):
    rates: Mapping[str, float]
    """Requests a second of each endpoint."""

    def answer(self, endpoint: str, faults: Faults) -> Answer: ...

    def noise(self, endpoint: str, now_ms: int) -> float:
        """The share of requests that fail now without any fault."""


class Searching(Protocol):
    def hear(self, now_ms: float, node: str, seen: Seen) -> None: ...

    def deal(self, now_ms: float, node: str) -> Deal: ...


@dataclass
class _Node:
    entry: bool
    deal: Deal = field(default_factory=Deal)
    dealt_ms: int = 0
    hands: dict[str, tuple[float, list[Ticket]]] = field(default_factory=dict)
    ended: list[Ended] = field(default_factory=list)
    unused: list[int] = field(default_factory=list)
    others: dict[str, list[int]] = field(default_factory=lambda: defaultdict(lambda: [0, 0]))
    requests: Counter[str] = field(default_factory=Counter)
    tickets: dict[str, list[int]] = field(default_factory=lambda: defaultdict(list))
    met: Counter[int] = field(default_factory=Counter)

    def take(self, deal: Deal, now_ms: int) -> None:
        self.unused += [ticket.number for _, tickets in self.hands.values() for ticket in tickets]
        self.deal, self.dealt_ms = deal, now_ms
        self.hands = {hand.endpoint: (hand.share, list(reversed(hand.tickets))) for hand in deal.hands}


class Stage:
    """`entries` nodes have the entry. The other proxies are at the first of them, or, if `apart`, at one more node.
    A share of `loss` of the reports is lost, and of the deals. `passes`: the share of calls to a proxy with the header.
    """

    def __init__(
        self,
        exploration: Exploration,
        service: Service,
        seed: int = 0,
        *,
        entries: int = 1,
        apart: bool = False,
        loss: float = 0.0,
        passes: Mapping[str, float] | None = None,
        search: Searching | None = None,
    ) -> None:
        self.exploration, self.service, self._seed = exploration, service, seed
        self.search = search or Search(exploration, seed, 1, None)
        self.now_ms = self.harmed = self.participants = self.requests = 0
        self.dealt: Callable[[Faults], None] = lambda faults: None
        """Is called for each ticket with faults."""
        self.changes: Callable[[int, int], int] = lambda fault, requests: requests
        """How many of the requests that met a fault it has changed."""
        self.turn_ms: Counter[int] = Counter()
        self._term, self._loss, self._passes = 1, loss, passes or {}
        self._random = Random(seed)
        self._nodes = {f"n{place}": _Node(place < entries) for place in range(entries + apart)}
        self._behind = self._nodes[f"n{entries if apart else 0}"]
        self._entries = entries
        self._opaque = {one.proxy for one in exploration.candidates if one.everybody}
        self._ends: list[tuple[float, int, _Node, Ended]] = []
        self._order = count()

    def findings(self) -> Findings:
        assert isinstance(self.search, Search)
        return self.search.findings()

    def elect(self, known: Findings) -> None:
        """A new leader continues from what the log has."""
        self._term += 1
        self.search = Search(self.exploration, self._seed, self._term, unpack(pack(known), Findings))

    def finish(self, seconds: float, every: float = 2.0) -> Findings:
        """Run until the search ends, or for this long."""
        until_ms = self.now_ms + 1000 * seconds
        while self.now_ms < until_ms:
            self.run(every)
            if (found := self.findings()).ending:
                return found
        return self.findings()

    def run(self, seconds: float) -> None:
        for _ in range(round(1000 * seconds / TICK_MS)):
            for node in self._nodes.values():
                if self.now_ms - node.dealt_ms >= 1000 * limits.EXPLORE_TICKET_LIFE:
                    node.take(Deal(), self.now_ms)
            if self._behind.deal.turn is not None:
                self.turn_ms[self._behind.deal.turn] += TICK_MS
            for endpoint, rate in self.service.rates.items():
                noise = self.service.noise(endpoint, self.now_ms)
                for node in self._nodes.values():
                    if node.entry:
                        self._serve(node, endpoint, rate / self._entries * TICK_MS / 1000, noise)
            self.now_ms += TICK_MS
            while self._ends and self._ends[0][0] <= self.now_ms:
                _, _, node, ended = heappop(self._ends)
                node.ended.append(ended)
            for place, (name, node) in enumerate(self._nodes.items()):
                self._report(name, node, self.now_ms + 60 * place)

    def _some(self, expected: float) -> int:
        return int(expected + self._random.random())

    def _serve(self, node: _Node, endpoint: str, expected: float, noise: float) -> None:
        random, turn = self._random, self._behind.deal.turn
        everybody = () if turn is None else (turn,)
        share, tickets = node.hands.get(endpoint, (0.0, []))
        requests = self._some(expected * random.uniform(0.6, 1.4))
        chosen = min(len(tickets), sum(random.random() < share for _ in range(requests)))
        self.requests += requests
        self.participants += chosen
        for start in sorted(random.random() for _ in range(chosen)):
            ticket = tickets.pop()
            lost = {proxy for proxy, passed in self._passes.items() if random.random() >= passed}
            obeyed = (one for one in ticket.faults if self.exploration.candidates[one].proxy not in lost)
            faults = tuple(sorted((*obeyed, *everybody)))
            result, took_ms, calls, form = self.service.answer(endpoint, faults)
            self._behind.met.update(one for one in faults if self.exploration.candidates[one].proxy in calls)
            self.harmed += result in (Result.FAILED, Result.LATE)
            if result is Result.SERVED and random.random() < noise:
                result = Result.FAILED
            for proxy, times in calls.items():
                self._behind.requests[proxy] += times
                if proxy not in lost and proxy not in self._opaque:
                    self._behind.tickets[proxy] += [ticket.number] * times
            end_ms = self.now_ms + start * TICK_MS + took_ms
            heappush(self._ends, (end_ms, next(self._order), node, Ended(ticket.number, result, took_ms, form)))
        if others := requests - chosen:
            # one of them stands for all
            result, _, calls, _ = self.service.answer(endpoint, everybody)
            broken = result in (Result.FAILED, Result.LATE)
            self.harmed += others * broken
            node.others[endpoint][0] += others
            node.others[endpoint][1] += others if broken else min(others, self._some(others * noise))
            for proxy, times in calls.items():
                self._behind.requests[proxy] += times * others

    def _report(self, name: str, node: _Node, now_ms: int) -> None:
        proxies = tuple(
            AtProxy(proxy, 0, 0, times, ())
            if proxy in self._opaque
            else AtProxy(proxy, times, 0, 0, tuple(node.tickets.get(proxy, ())))
            for proxy, times in node.requests.items()
        )
        endpoints = tuple(AtEndpoint(endpoint, *counts) for endpoint, counts in node.others.items())
        injected = tuple(Injected(fault, self.changes(fault, times), times) for fault, times in node.met.items())
        open_from = min((ended.ticket for _, _, at, ended in self._ends if at is node), default=INTEGER)
        seen = Seen(tuple(node.ended), tuple(node.unused), endpoints, proxies, injected, node.deal.turn, open_from)
        for part in (node.ended, node.unused, node.others, node.requests, node.tickets, node.met):
            part.clear()
        if self._random.random() < self._loss:
            return
        self.search.hear(now_ms, name, seen)
        deal = self.search.deal(now_ms, name)
        for hand in deal.hands:
            for ticket in hand.tickets:
                if ticket.faults:
                    self.dealt(ticket.faults)
        if self._random.random() >= self._loss:
            node.take(deal, self.now_ms)

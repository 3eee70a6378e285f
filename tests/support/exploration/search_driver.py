"""Runs a search against simulated nodes and a simulated service, in simulated time.

Four times per second, each node sends a trial report and receives an assignment.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from heapq import heappop, heappush
from itertools import count
from random import Random
from typing import NamedTuple, Protocol

from raftchaos import limits
from raftchaos.core.explore.engine import SearchEngine
from raftchaos.core.explore.messages import (
    Assignment,
    InjectionCounts,
    NonParticipantCounts,
    ProxyObservation,
    ResponseClass,
    TrialOutcome,
    TrialReport,
    TrialToken,
)
from raftchaos.model.explore.findings import Exploration, FaultSet, Findings
from raftchaos.records.record import MAX_INT64, pack, unpack

TICK_MS = 250


class ServiceResponse(NamedTuple):
    """The outcome of one request to a service."""

    result: ResponseClass
    took_ms: float
    calls: Mapping[str, int]
    form: int = 0


class Service(Protocol):
    """A simulated service under test."""

    rates: Mapping[str, float]
    """The requests per second of each endpoint."""

    def answer(self, endpoint: str, faults: FaultSet) -> ServiceResponse: ...

    def noise(self, endpoint: str, now_ms: int) -> float:
        """Return the share of requests that fail at this time without any fault."""


class SearchStrategy(Protocol):
    """The leader's side of a search: it receives trial reports and returns assignments."""

    def on_report(self, now_ms: float, node: str, report: TrialReport) -> None: ...

    def next_assignment(self, now_ms: float, node: str) -> Assignment: ...


@dataclass
class _Node:
    """A node's current assignment, and its observations since the last trial report."""

    entry: bool
    assignment: Assignment = field(default_factory=Assignment)
    assigned_at_ms: int = 0
    trials_by_endpoint: dict[str, tuple[float, list[TrialToken]]] = field(default_factory=dict)
    ended: list[TrialOutcome] = field(default_factory=list)
    unused: list[int] = field(default_factory=list)
    non_participants: dict[str, list[int]] = field(default_factory=lambda: defaultdict(lambda: [0, 0]))
    requests: Counter[str] = field(default_factory=Counter)
    tokens_by_proxy: dict[str, list[int]] = field(default_factory=lambda: defaultdict(list))
    requests_by_fault: Counter[int] = field(default_factory=Counter)

    def accept(self, assignment: Assignment, now_ms: int) -> None:
        self.unused += [trial.number for _, trials in self.trials_by_endpoint.values() for trial in trials]
        self.assignment = assignment
        self.assigned_at_ms = now_ms
        self.trials_by_endpoint = {
            endpoint_assignment.endpoint: (endpoint_assignment.share, list(reversed(endpoint_assignment.tokens)))
            for endpoint_assignment in assignment.endpoints
        }


class SearchDriver:
    """A search with its nodes and the service under test.

    Args:
        entries: The number of nodes that have the entry proxy.
        separate_backend: Whether the other proxies are on an additional node instead of the first one.
        loss: The share of trial reports, and of assignments, that is lost.
        passes: For each proxy, the share of calls that carry the trial token.
    """

    def __init__(
        self,
        exploration: Exploration,
        service: Service,
        seed: int = 0,
        *,
        entries: int = 1,
        separate_backend: bool = False,
        loss: float = 0.0,
        passes: Mapping[str, float] | None = None,
        search: SearchStrategy | None = None,
    ) -> None:
        self.exploration = exploration
        self.service = service
        self._seed = seed
        self.search = search or SearchEngine(exploration, seed, 1, None)
        self.now_ms = 0
        self.harmed = 0
        self.participants = 0
        self.requests = 0
        self.dealt: Callable[[FaultSet], None] = lambda faults: None
        """A callback for each assigned trial that has faults."""
        self.changes: Callable[[int, int], int] = lambda fault, requests: requests
        """A function that returns how many of the requests that reached a fault were changed by it."""
        self.turn_ms: Counter[int] = Counter()
        self._term = 1
        self._loss = loss
        self._passes = passes or {}
        self._random = Random(seed)
        self._nodes = {f"n{index}": _Node(index < entries) for index in range(entries + separate_backend)}
        self._backend_node = self._nodes[f"n{entries if separate_backend else 0}"]
        self._entries = entries
        self._opaque_proxies = {candidate.proxy for candidate in exploration.candidates if candidate.everybody}
        self._pending_outcomes: list[tuple[float, int, _Node, TrialOutcome]] = []
        self._order = count()

    def findings(self) -> Findings:
        assert isinstance(self.search, SearchEngine)
        return self.search.findings()

    def elect(self, logged_findings: Findings) -> None:
        """Replace the leader with one that resumes from the findings in the log."""
        self._term += 1
        self.search = SearchEngine(self.exploration, self._seed, self._term, unpack(pack(logged_findings), Findings))

    def finish(self, seconds: float, every: float = 2.0) -> Findings:
        """Run until the search ends or `seconds` have passed, and return the findings."""
        until_ms = self.now_ms + 1000 * seconds
        while self.now_ms < until_ms:
            self.run(every)
            if (findings := self.findings()).ending:
                return findings
        return self.findings()

    def run(self, seconds: float) -> None:
        for _ in range(round(1000 * seconds / TICK_MS)):
            for node in self._nodes.values():
                if self.now_ms - node.assigned_at_ms >= 1000 * limits.TRIAL_LIFETIME:
                    node.accept(Assignment(), self.now_ms)
            if self._backend_node.assignment.global_fault is not None:
                self.turn_ms[self._backend_node.assignment.global_fault] += TICK_MS
            for endpoint, rate in self.service.rates.items():
                noise = self.service.noise(endpoint, self.now_ms)
                for node in self._nodes.values():
                    if node.entry:
                        self._serve(node, endpoint, rate / self._entries * TICK_MS / 1000, noise)
            self.now_ms += TICK_MS
            while self._pending_outcomes and self._pending_outcomes[0][0] <= self.now_ms:
                _, _, node, ended = heappop(self._pending_outcomes)
                node.ended.append(ended)
            for index, (name, node) in enumerate(self._nodes.items()):
                self._report(name, node, self.now_ms + 60 * index)

    def _round_randomly(self, expected: float) -> int:
        """Round a number up or down at random, so that its expected value is preserved."""
        return int(expected + self._random.random())

    def _serve(self, node: _Node, endpoint: str, expected: float, noise: float) -> None:
        random = self._random
        global_fault = self._backend_node.assignment.global_fault
        global_faults = () if global_fault is None else (global_fault,)
        share, trials = node.trials_by_endpoint.get(endpoint, (0.0, []))
        requests = self._round_randomly(expected * random.uniform(0.6, 1.4))
        participant_count = min(len(trials), sum(random.random() < share for _ in range(requests)))
        self.requests += requests
        self.participants += participant_count
        for start in sorted(random.random() for _ in range(participant_count)):
            trial = trials.pop()
            proxies_without_token = {
                proxy for proxy, pass_share in self._passes.items() if random.random() >= pass_share
            }
            applied_faults = (
                fault for fault in trial.faults if self.exploration.candidates[fault].proxy not in proxies_without_token
            )
            faults = tuple(sorted((*applied_faults, *global_faults)))
            result, took_ms, calls, form = self.service.answer(endpoint, faults)
            self._backend_node.requests_by_fault.update(
                fault for fault in faults if self.exploration.candidates[fault].proxy in calls
            )
            self.harmed += result in (ResponseClass.FAILED, ResponseClass.LATE)
            if result is ResponseClass.SERVED and random.random() < noise:
                result = ResponseClass.FAILED
            for proxy, call_count in calls.items():
                self._backend_node.requests[proxy] += call_count
                if proxy not in proxies_without_token and proxy not in self._opaque_proxies:
                    self._backend_node.tokens_by_proxy[proxy] += [trial.number] * call_count
            end_ms = self.now_ms + start * TICK_MS + took_ms
            heappush(
                self._pending_outcomes,
                (end_ms, next(self._order), node, TrialOutcome(trial.number, result, took_ms, form)),
            )
        if other_count := requests - participant_count:
            # One simulated request represents all requests that are not participants.
            result, _, calls, _ = self.service.answer(endpoint, global_faults)
            broken = result in (ResponseClass.FAILED, ResponseClass.LATE)
            self.harmed += other_count * broken
            node.non_participants[endpoint][0] += other_count
            node.non_participants[endpoint][1] += (
                other_count if broken else min(other_count, self._round_randomly(other_count * noise))
            )
            for proxy, call_count in calls.items():
                self._backend_node.requests[proxy] += call_count * other_count

    def _report(self, name: str, node: _Node, now_ms: int) -> None:
        proxies = tuple(
            ProxyObservation(proxy, 0, 0, call_count, ())
            if proxy in self._opaque_proxies
            else ProxyObservation(proxy, call_count, 0, 0, tuple(node.tokens_by_proxy.get(proxy, ())))
            for proxy, call_count in node.requests.items()
        )
        endpoints = tuple(NonParticipantCounts(endpoint, *counts) for endpoint, counts in node.non_participants.items())
        injected = tuple(
            InjectionCounts(fault, self.changes(fault, call_count), call_count)
            for fault, call_count in node.requests_by_fault.items()
        )
        open_from = min(
            (ended.trial_number for _, _, owner, ended in self._pending_outcomes if owner is node), default=MAX_INT64
        )
        report = TrialReport(
            tuple(node.ended), tuple(node.unused), endpoints, proxies, injected, node.assignment.global_fault, open_from
        )
        for collection in (
            node.ended,
            node.unused,
            node.non_participants,
            node.requests,
            node.tokens_by_proxy,
            node.requests_by_fault,
        ):
            collection.clear()
        if self._random.random() < self._loss:
            return
        self.search.on_report(now_ms, name, report)
        assignment = self.search.next_assignment(now_ms, name)
        for endpoint_assignment in assignment.endpoints:
            for trial in endpoint_assignment.tokens:
                if trial.faults:
                    self.dealt(trial.faults)
        if self._random.random() >= self._loss:
            node.accept(assignment, self.now_ms)

"""Tracks the trials in flight, and joins what the entry and the other proxies report about each.

The entry reports how a trial's request ended, and the other proxies report that it reached them. These reports may come
from different nodes, in any order, or not at all. A trial is *closed* when nothing more can be learned about it.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final

from raftchaos import limits
from raftchaos.core.tickets import Ended, Result, Seen, Ticket
from raftchaos.model.weak_spots import Faults

_LATELY_MS: Final = 5_000
"""Trials do not wait for the report of a node that has been silent for longer than this."""
_EXPIRED_MS: Final = 1000 * limits.EXPLORE_TICKET_LIFE + 1_500
"""The lifetime of a trial token, plus the transit times of the assignment and the report."""
_CROSSING_MS: Final = 50
"""A report that arrives within this time after another one may have been written before it."""
_BUSY_MS: Final = 500
"""The same margin for a busy machine. It protects a failure from being blamed on only the faults reported so far."""


class Purpose(Enum):
    """The reason for which a trial was issued."""

    DRAW = auto()
    """The trial examines open sets, or is a control. Only these trials count toward hold tests."""
    QUESTION = auto()
    """The trial shows what exactly one set does."""
    DUEL = auto()
    WATCH = auto()
    """The trial has no faults of its own, and shows the effect of a global fault."""


@dataclass(slots=True, eq=False)
class Dealt:
    """A request with a chosen set of faults, and everything that is known about it."""

    purpose: Purpose
    faults: Faults
    """The chosen faults, including the active global fault."""
    endpoint: str = ""
    node: str = ""
    dealt_ms: float = 0.0
    calls: dict[str, int] = field(default_factory=dict)
    """The number of times that the request arrived at each proxy."""
    ended: Ended | None = None
    ended_ms: float = 0.0
    unused: bool = False
    closed: bool = False
    """Whether the trial is final. A closed trial that has no outcome and is not `unused` was lost."""
    void: bool = False
    """Whether the request met an open circuit breaker, or it is uncertain which global fault it met."""
    ill: bool = False
    """Whether the endpoint was failing without faults when the trial was issued."""
    touched: Faults = ()
    """The faults whose proxies the request reached, and the global fault. This is set when the trial is closed."""
    bad: bool = False
    usual: float = 0.0
    """For a suspicious response, the share of control trials that get one too."""


class Table:
    """Numbers the trials, and closes each exactly once."""

    def __init__(self, last_number: int, request_timeout_ms: float) -> None:
        """Number trials after `last_number`. The entry reports an unfinished request after `request_timeout_ms`."""
        self.next = last_number
        self.out: dict[int, Dealt] = {}
        self.harmful = 0
        """The number of trials in flight that have faults."""
        self._patience_ms = request_timeout_ms + _EXPIRED_MS
        self._ended: list[int] = []
        self._heard_ms: dict[str, float] = {}

    def put(self, trial: Dealt, faults: Faults) -> Ticket:
        """Start tracking a trial, and return its token, which names `faults`."""
        self.next += 1
        self.out[self.next] = trial
        self.harmful += bool(trial.faults)
        return Ticket(self.next, faults)

    def hear(self, now_ms: float, node: str, report: Seen) -> list[Dealt]:
        """Apply a node's report, and return the trials that it closes."""
        self._heard_ms[node] = now_ms
        self._heard_ms = {
            name: report_ms for name, report_ms in self._heard_ms.items() if now_ms - report_ms <= _LATELY_MS
        }
        for observation in report.proxies:
            for number in observation.tickets:
                if (trial := self.out.get(number)) is not None:
                    trial.calls[observation.proxy] = trial.calls.get(observation.proxy, 0) + 1
        for outcome in report.ended:
            if (trial := self.out.get(outcome.ticket)) is not None and trial.ended is None:
                trial.ended = outcome
                trial.ended_ms = now_ms
                self._ended.append(outcome.ticket)
        closed = []
        for number in report.unused:
            if (trial := self.out.get(number)) is not None and trial.ended is None:
                trial.unused = True
                closed.append(self._close(number))
        joined = self._joined()
        lost = self._lost(now_ms, node, report.open_from or 0)
        return [*closed, *map(self._close, joined + lost)]

    def _joined(self) -> list[int]:
        """Remove and return the finished trials about which every other node has had time to report."""
        # Two nodes suffice, because at most one of them is the trial's own.
        slowest_nodes = sorted(self._heard_ms.items(), key=lambda item: item[1])[:2]
        joined: list[int] = []
        waiting: list[int] = []
        for number in self._ended:
            trial = self.out[number]
            served = trial.ended is not None and trial.ended.result is Result.SERVED
            until_ms = trial.ended_ms + (_CROSSING_MS if served and trial.calls else _BUSY_MS)
            if all(node == trial.node or report_ms >= until_ms for node, report_ms in slowest_nodes):
                joined.append(number)
            else:
                waiting.append(number)
        self._ended = waiting
        return joined

    def _lost(self, now_ms: float, node: str, oldest_open_trial: int) -> list[int]:
        """Return the expired trials that this node no longer has, and those of any node whose report is overdue."""
        lost = []
        for number, trial in self.out.items():
            age_ms = now_ms - trial.dealt_ms
            if age_ms <= _EXPIRED_MS:
                break
            if trial.ended is None and (
                age_ms > self._patience_ms or (trial.node == node and number < oldest_open_trial)
            ):
                lost.append(number)
        return lost

    def _close(self, number: int) -> Dealt:
        trial = self.out.pop(number)
        trial.closed = True
        self.harmful -= bool(trial.faults)
        return trial

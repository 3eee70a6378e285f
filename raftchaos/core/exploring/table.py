"""The tickets that are out: joins what the entry and the other proxies report of each."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final

from raftchaos import limits
from raftchaos.core.tickets import Ended, Result, Seen, Ticket
from raftchaos.model.weak_spots import Faults

_LATELY_MS: Final = 5_000  # nobody waits for a node that has been silent for longer
_EXPIRED_MS: Final = 1000 * limits.EXPLORE_TICKET_LIFE + 1_500  # with the ways of a deal and a report
_CROSSING_MS: Final = 50  # a report that arrives sooner after another may have been written before it
_BUSY_MS: Final = 500  # the same on a busy machine; a failure would be blamed on the faults whose notes have come


class Purpose(Enum):
    """Why a ticket was dealt."""

    DRAW = auto()
    """To examine open sets. Only these count towards what holds."""
    QUESTION = auto()
    """To see what exactly this set does."""
    DUEL = auto()
    WATCH = auto()
    """It has no faults, and shows what a turn does."""


@dataclass(slots=True, eq=False)
class Dealt:
    """A ticket, and what is known of its request."""

    purpose: Purpose
    faults: Faults
    """Including the one that everybody has."""
    endpoint: str = ""
    node: str = ""
    dealt_ms: float = 0.0
    calls: dict[str, int] = field(default_factory=dict)
    """How often its request came to each proxy."""
    ended: Ended | None = None
    ended_ms: float = 0.0
    unused: bool = False
    closed: bool = False
    """Nothing more will be learned of it. Without `ended` and `unused`, it was lost."""
    void: bool = False
    """It is not certain which turn its request met, or it met an open circuit breaker."""
    ill: bool = False
    """Many requests without a ticket failed when it was dealt."""
    touched: Faults = ()
    bad: bool = False
    usual: float = 0.0
    """If it only looks wrong: the share of requests without faults that do."""


class Table:
    """Numbers the tickets, and closes each exactly once."""

    def __init__(self, first: int, open_ms: float) -> None:
        """`open_ms`: after how long the entry reports a request that has not ended."""
        self.next = first
        self.out: dict[int, Dealt] = {}
        self.harmful = 0
        """How many of those that are out have faults."""
        self._patience_ms = open_ms + _EXPIRED_MS
        self._ended: list[int] = []
        self._heard_ms: dict[str, float] = {}

    def put(self, dealt: Dealt, faults: Faults) -> Ticket:
        """A new ticket with these faults."""
        self.next += 1
        self.out[self.next] = dealt
        self.harmful += bool(dealt.faults)
        return Ticket(self.next, faults)

    def hear(self, now_ms: float, node: str, seen: Seen) -> list[Dealt]:
        """The tickets that this report closes."""
        self._heard_ms[node] = now_ms
        self._heard_ms = {one: at for one, at in self._heard_ms.items() if now_ms - at <= _LATELY_MS}
        for at in seen.proxies:
            for number in at.tickets:
                if (dealt := self.out.get(number)) is not None:
                    dealt.calls[at.proxy] = dealt.calls.get(at.proxy, 0) + 1
        for ended in seen.ended:
            if (dealt := self.out.get(ended.ticket)) is not None and dealt.ended is None:
                dealt.ended, dealt.ended_ms = ended, now_ms
                self._ended.append(ended.ticket)
        closed = []
        for number in seen.unused:
            if (dealt := self.out.get(number)) is not None and dealt.ended is None:
                dealt.unused = True
                closed.append(self._close(number))
        return [*closed, *map(self._close, [*self._joined(), *self._lost(now_ms, node, seen.open_from or 0)])]

    def _joined(self) -> list[int]:
        """Those whose requests ended before the latest report of every other node."""
        slowest = sorted(self._heard_ms.items(), key=lambda heard: heard[1])[:2]
        joined: list[int] = []
        waiting: list[int] = []
        for number in self._ended:
            dealt = self.out[number]
            served = dealt.ended is not None and dealt.ended.result is Result.SERVED
            until_ms = dealt.ended_ms + (_CROSSING_MS if served and dealt.calls else _BUSY_MS)
            known = all(node == dealt.node or at >= until_ms for node, at in slowest)
            (joined if known else waiting).append(number)
        self._ended = waiting
        return joined

    def _lost(self, now_ms: float, node: str, open_from: int) -> list[int]:
        """Those that this node no longer has, and those of any node that would have been reported by now."""
        lost = []
        for number, dealt in self.out.items():
            age_ms = now_ms - dealt.dealt_ms
            if age_ms <= _EXPIRED_MS:
                break
            if dealt.ended is None and (age_ms > self._patience_ms or (dealt.node == node and number < open_from)):
                lost.append(number)
        return lost

    def _close(self, number: int) -> Dealt:
        dealt = self.out.pop(number)
        dealt.closed = True
        self.harmful -= bool(dealt.faults)
        return dealt

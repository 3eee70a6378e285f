"""The book of a load that writes numbered records, and how it is compared with what a store has. Pure."""

from __future__ import annotations

import math
from array import array
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Annotated, Final

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.load import LoadParameters
from raftchaos.model.probe_failures import ProbeFailure
from raftchaos.records.record import Count, Finite, Record

_RANGES: Final = 2  # of numbers that are named


class Kept(Record, frozen=True):
    """A ledger that a node is to keep."""

    sends: LoadParameters
    senders: Count
    """How many nodes share its load."""
    due: bool
    """The faults are over."""
    patience: Finite
    """For how many seconds it tries to read the store."""


class Writes(Record, frozen=True, array_like=True):
    """Some of the writes of a book."""

    count: Count = 0
    numbers: Annotated[tuple[tuple[Count, Count], ...], Meta(max_length=_RANGES)] = ()
    """The first ranges of their numbers, each with both ends."""
    first_ms: Count = 0
    """When the first of them was sent, after the book was opened."""
    last_ms: Count = 0


class Findings(Record, frozen=True, array_like=True):
    """What a store has of the writes of a book."""

    lost: Writes
    """Confirmed, and not there."""
    doubled: Writes
    """There more than once."""
    out_of_order: Writes
    """Behind a write that was sent only after they had been confirmed."""
    unconfirmed: Writes
    """Failed, and there."""


class Tally(Record, frozen=True, array_like=True):
    """The state of a ledger, sent at the first confirmed write, when its failure changes, and when it is closed."""

    book: Annotated[str, Meta(max_length=limits.NAME)]
    """Its name, with which those of its records begin. A process that begins anew has another one."""
    age_ms: Count
    """How long ago it was opened."""
    senders: Count
    """How many nodes have shared the load, at most."""
    confirmed: Count = 0
    failed: Count = 0
    closed: bool = False
    """Nothing more will be told of it."""
    findings: Findings | None = None
    failure: ProbeFailure | None = None
    """Why no write is confirmed yet; once it is closed, why the findings are missing or not all."""


class Book:
    """When each write was sent, and confirmed. Times are seconds since it was opened; numbers count from 1."""

    def __init__(self) -> None:
        self._sent, self._confirmed = array("d"), array("d")
        self._open: set[int] = set()
        self.last = 0
        """The number of the last write. Only the first `limits.LEDGER_WRITES` are noted."""

    def begin(self, now: float) -> int:
        """A write is sent; returns its number."""
        self.last += 1
        if self.last <= limits.LEDGER_WRITES:
            self._sent.append(now)
            self._confirmed.append(math.inf)
            self._open.add(self.last)
        return self.last

    def end(self, number: int, now: float, *, confirmed: bool) -> None:
        """It was confirmed, or has failed."""
        self._open.discard(number)
        if confirmed and number <= len(self._confirmed):
            self._confirmed[number - 1] = now

    def ended(self, last: int) -> bool:
        """Whether all writes up to this one have ended."""
        return all(number > last for number in self._open)

    def confirmed(self, last: int) -> int:
        """How many of the writes up to this one were confirmed."""
        some = self._confirmed[:last]
        return len(some) - some.count(math.inf)

    def compared(self, found: Iterable[int], last: int, *, ordered: bool) -> Findings:
        """The writes up to `last`, which have ended, beside the numbers that a store has, each as often as it is there.
        `ordered`: they come in the order in which the store has written them. Writes that were under way at the same
        time may have any order, and a failed one may be written at any time."""
        last = min(last, len(self._sent))
        copies = Counter(number for number in found if 0 < number <= last)
        late, newest = [], -math.inf
        for number in copies if ordered else ():  # each at its first place
            if self._confirmed[number - 1] < newest:
                late.append(number)
            newest = max(newest, self._sent[number - 1])
        confirmed = (number for number, at in enumerate(self._confirmed[:last], 1) if at < math.inf)
        return Findings(
            self._writes([number for number in confirmed if number not in copies]),
            self._writes(sorted(number for number, count in copies.items() if count > 1)),
            self._writes(sorted(late)),
            self._writes(sorted(number for number in copies if self._confirmed[number - 1] == math.inf)),
        )

    def _writes(self, numbers: Sequence[int]) -> Writes:
        if not numbers:
            return Writes()
        ranges = [(numbers[0], numbers[0])]
        for number in numbers[1:]:
            if number == ranges[-1][1] + 1:
                ranges[-1] = ranges[-1][0], number
            elif len(ranges) < _RANGES:
                ranges.append((number, number))
            else:
                break
        first_ms, last_ms = (int(1000 * self._sent[number - 1]) for number in (numbers[0], numbers[-1]))
        return Writes(len(numbers), tuple(ranges), first_ms, last_ms)

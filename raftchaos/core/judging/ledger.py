"""Whether the writes that a service confirmed to a load are still there.

Each node that sends the load keeps a book in the memory of a process, compares it with the store after the faults, and
tells the leader (`core.measures.ledger`). A defect in any book fails the experiment. It holds only if every book that
the leader has heard of was compared, and as many of them were open before the first fault as nodes shared the load. So
a node or process that is lost with its book makes the outcome unknown, also for a leader that has never heard of it.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from raftchaos.core.measures.ledger import Tally
from raftchaos.model.ledger import Defect
from raftchaos.model.reasons.assertions import (
    DefectiveWrites,
    LedgerComparisonFailed,
    LedgerDoubt,
    LedgerLost,
    LedgerNotCompared,
    WritesVerified,
)
from raftchaos.model.reasons.observations import NoWriteConfirmed
from raftchaos.model.resolved import ResolvedOrchestration

_READING: Final = 60.0  # seconds that the reading of a store may take at least
_TOLD: Final = 5.0  # seconds until the leader knows what a node has found
_FIRST_WRITE: Final = 10_000  # ms of failures, after which a load that was never confirmed is given up
_FIELDS: Final[dict[Defect, str]] = {"lost": "lost", "doubled": "doubled", "outOfOrder": "out_of_order"}


def patience(wanted: ResolvedOrchestration) -> float:
    """For how many seconds a node tries to read a store."""
    return max(_READING, wanted.recover_within_seconds)


class _Heard(NamedTuple):
    node: str
    opened_ms: int
    tally: Tally


class LedgerWatch:
    """What the leader has heard of the ledger of one load."""

    def __init__(self, wanted: ResolvedOrchestration, load: str) -> None:
        sends = next(one.sends for one in wanted.load if one.name == load)
        assert sends.ledger is not None  # else nobody asserts it
        self._load = load
        self._allowed = sends.ledger.allow or ()
        settling = sends.ledger.settle_seconds * (2 if sends.ledger.read else 1)  # the last write gets its time, too
        self._longest_ms = 1000 * (settling + sends.timeout_seconds + patience(wanted) + _TOLD)
        self._books: dict[str, _Heard] = {}

    def hear(self, node: str, at_ms: int, tally: Tally) -> None:
        """What a node told at this time; its tallies come in their order."""
        known = self._books.get(tally.book)
        self._books[tally.book] = _Heard(node, known.opened_ms if known else at_ms - tally.age_ms, tally)

    def unready(self, now_ms: int) -> tuple[NoWriteConfirmed | None, bool]:
        """Why no fault may begin yet, None if one may; and whether waiting is of no use."""
        books = list(self._books.values())
        if books and sum(one.tally.confirmed > 0 for one in books) >= max(one.tally.senders for one in books):
            return None, False
        failing = next((one for one in books if not one.tally.confirmed), None)
        if failing is None:
            return NoWriteConfirmed(self._load), False
        give_up = now_ms - failing.opened_ms > _FIRST_WRITE
        return NoWriteConfirmed(self._load, failing.node, failing.tally.failure), give_up

    def waits(self, now_ms: int, off_ms: int, nodes: Collection[str]) -> bool:
        """Whether one of these nodes will still compare a book; the last fault was reverted at `off_ms`."""
        newest = {one.node: one.tally for one in self._books.values() if one.node in nodes}
        return now_ms - off_ms < self._longest_ms and (not self._books or not all(t.closed for t in newest.values()))

    def judged(self, on_ms: int) -> tuple[WritesVerified | LedgerDoubt, bool | None]:
        """Return the result of the comparison, and whether the ledger holds (None if that is unknown).

        Args:
            on_ms: The time at which the first fault began.
        """
        compared = [book for book in self._books.values() if book.tally.findings is not None]
        doubt = self._doubt(on_ms)
        defects = {defect: _defective_writes(compared, field, on_ms) for defect, field in _FIELDS.items()}
        broken = any(writes for defect, writes in defects.items() if defect not in self._allowed)
        if doubt and not broken:
            return doubt, None
        tallies = [book.tally for book in compared]
        result = WritesVerified(
            self._load,
            confirmed=sum(tally.confirmed for tally in tallies),
            failed=sum(tally.failed for tally in tallies),
            failed_but_stored=sum(tally.findings.unconfirmed.count for tally in tallies if tally.findings),
            complete=doubt is None,
            lost=defects["lost"],
            doubled=defects["doubled"],
            out_of_order=defects["outOfOrder"],
        )
        return result, not broken

    def _doubt(self, on_ms: int) -> LedgerDoubt | None:
        """Why the books do not tell everything; None if they do."""
        books = self._books.values()
        for node, _, tally in books:
            if not tally.closed:
                return LedgerNotCompared(self._load, node)
            if tally.failure is not None:
                return LedgerComparisonFailed(self._load, node, tally.failure)
        whole = sum(one.opened_ms <= on_ms and one.tally.confirmed > 0 for one in books)
        if whole < max((one.tally.senders for one in books), default=1):
            return LedgerLost(self._load)
        return None


def _defective_writes(books: Sequence[_Heard], field: str, on_ms: int) -> DefectiveWrites | None:
    """Combine the writes in one field of the books' findings, timed from `on_ms`. Return None if there are none."""
    affected = [(book, writes) for book in books if (writes := getattr(book.tally.findings, field)).count]
    if not affected:
        return None
    sent_ms = [
        book.opened_ms - on_ms + offset_ms
        for book, writes in affected
        for offset_ms in (writes.first_ms, writes.last_ms)
    ]
    _, first_writes = affected[0]
    count = sum(writes.count for _, writes in affected)
    return DefectiveWrites(count, first_writes.numbers, min(sent_ms), max(sent_ms))

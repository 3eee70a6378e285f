"""Whether the writes that a service confirmed to a load are still there.

Each node that sends the load keeps a book in the memory of a process, compares it with the store after the faults, and
tells the leader (`core.measures.ledger`). A defect in any book fails the experiment. It holds only if every book that
the leader has heard of was compared, and as many of them were open before the first fault as nodes shared the load. So
a node or process that is lost with its book makes the outcome unknown, also for a leader that has never heard of it.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple

from raftchaos.core.answers import quoted
from raftchaos.core.measures.ledger import Tally
from raftchaos.core.wording.ledger import Affected, compared
from raftchaos.model.ledger import Defect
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
        self._load, self._name, self._allowed = load, quoted(load), sends.ledger.allow or ()
        settling = sends.ledger.settle_seconds * (2 if sends.ledger.read else 1)  # the last write gets its time, too
        self._longest_ms = 1000 * (settling + sends.timeout_seconds + patience(wanted) + _TOLD)
        self._books: dict[str, _Heard] = {}

    def hear(self, node: str, at_ms: int, tally: Tally) -> None:
        """What a node told at this time; its tallies come in their order."""
        known = self._books.get(tally.book)
        self._books[tally.book] = _Heard(node, known.opened_ms if known else at_ms - tally.age_ms, tally)

    def unready(self, now_ms: int) -> tuple[str, bool]:
        """Why no fault may begin yet, "" if one may; and whether waiting is of no use."""
        books = list(self._books.values())
        if books and sum(one.tally.confirmed > 0 for one in books) >= max(one.tally.senders for one in books):
            return "", False
        failing = next((one for one in books if not one.tally.confirmed), None)
        why = f" on {failing.node}: {failing.tally.trouble}" if failing else " yet"
        return f"no write of {self._name} is confirmed{why}", bool(
            failing and now_ms - failing.opened_ms > _FIRST_WRITE
        )

    def waits(self, now_ms: int, off_ms: int, nodes: Collection[str]) -> bool:
        """Whether one of these nodes will still compare a book; the last fault was reverted at `off_ms`."""
        newest = {one.node: one.tally for one in self._books.values() if one.node in nodes}
        return now_ms - off_ms < self._longest_ms and (not self._books or not all(t.closed for t in newest.values()))

    def judged(self, on_ms: int) -> tuple[str, bool | None]:
        """What was found, as a sentence, and whether the ledger holds; None: nobody can tell. The first fault began at
        `on_ms`."""
        read = [one for one in self._books.values() if one.tally.findings is not None]
        doubt = self._doubt(on_ms)
        defects = {
            defect: [
                Affected(its, one.opened_ms - on_ms) for one in read if (its := getattr(one.tally.findings, name)).count
            ]
            for defect, name in _FIELDS.items()
        }
        broken = any(some for defect, some in defects.items() if defect not in self._allowed)
        if doubt and not broken:
            return f"nobody can tell whether the confirmed writes of {self._name} are there: {doubt}", None
        return compared(self._load, [one.tally for one in read], defects, whole=not doubt), not broken

    def _doubt(self, on_ms: int) -> str:
        """Why the books do not tell everything; "" if they do."""
        books = self._books.values()
        for node, _, tally in books:
            if not tally.closed:
                return f"the book of {node} was not compared: the task ended before, or the book was lost"
            if tally.trouble:
                return f"{tally.trouble} ({node})"
        whole = sum(one.opened_ms <= on_ms and one.tally.confirmed > 0 for one in books)
        if whole < max((one.tally.senders for one in books), default=1):
            return "a node that sent them was lost with its book"
        return ""

"""What became of the writes that a service confirmed to a load, in words."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from raftchaos.core.answers import quoted
from raftchaos.core.measures.ledger import Tally, Writes
from raftchaos.model.ledger import Defect

_WORDS: Final[dict[Defect, str]] = {"lost": "lost", "doubled": "doubled", "outOfOrder": "out of order"}


class Affected(NamedTuple):
    """The writes of one book that have a defect."""

    writes: Writes
    opened_ms: int
    """When the book was opened, counted from the first fault."""


def compared(load: str, books: Sequence[Tally], defects: Mapping[Defect, Sequence[Affected]], *, whole: bool) -> str:
    """What these books have found in the store. `whole`: no book is missing."""
    writes = f"{sum(one.confirmed for one in books)} confirmed writes of {quoted(load)}"
    found = ", ".join(_defect(defect, some) for defect, some in defects.items() if some)
    told = f"of {writes}, {'' if whole else 'at least '}{found}" if found else f"all {writes} are there"
    if failed := sum(one.failed for one in books):
        there = sum(one.findings.unconfirmed.count for one in books if one.findings)
        told += f"; of {failed} that failed, {there or 'none'} written all the same"
    return told


def _defect(defect: Defect, some: Sequence[Affected]) -> str:
    """How many, their first numbers, and when they were sent: `4 lost (#7-9, #12 at +0.3 to +1.2 s)`."""
    count, ranges = sum(one.writes.count for one in some), some[0].writes.numbers
    numbers = [f"#{first}" if first == last else f"#{first}-{last}" for first, last in ranges]
    more = ["…"] if sum(last + 1 - first for first, last in ranges) < count else []
    times = [(opened_ms + ms) / 1000 for writes, opened_ms in some for ms in (writes.first_ms, writes.last_ms)]
    moments = dict.fromkeys(f"{at:+.1f}" for at in (min(times), max(times)))
    return f"{count} {_WORDS[defect]} ({', '.join(numbers + more)} at {' to '.join(moments)} s)"

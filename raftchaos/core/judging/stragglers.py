"""Requests that were sent under a fault and end after it. Nobody follows single requests: a second of traffic only says
how many are open, and for how long the oldest has been."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from statistics import median_low
from typing import Final, NamedTuple

from raftchaos.core.judging.parts import Part, Place
from raftchaos.core.judging.readings import Reading
from raftchaos.core.measures.cells import Waiting

_POLL: Final = 10.0  # seconds; a service whose requests wait so long without a fault has long polls


class _Owed(NamedTuple):
    usual: int
    """How many requests were open before the part."""
    polls: bool
    more: int = 0
    """How many more were open at the end of its last window, and still may be."""
    off_ms: int = 0


class Stragglers:
    """Takes in the seconds of one probe of traffic, in their order."""

    def __init__(self) -> None:
        self._last = deque([Waiting()], maxlen=5)
        self._owed: dict[Place, _Owed] = {}
        self._oldest_ms = 0

    @property
    def waiting(self) -> Waiting:
        """What was open at the end of the last second."""
        return self._last[-1]

    def see(self, at_ms: int, one: Reading, parts: Iterable[Part]) -> list[tuple[Part, int, int]]:
        """The second that ends at `at_ms`. Returns the parts that it is not in, though requests of theirs ended in it:
        how many did, and at most how many of those that went wrong. A request that goes wrong is taken for one of
        them while any is open."""
        found, known, self._owed = [], self._owed, {}
        self._oldest_ms = int(at_ms - 1000 * one.waiting.oldest)
        for part in parts:
            window, owed = part.window(at_ms - 1000, 0, good=False), known.get(part.place)
            if owed is None and window is None:
                continue
            usual = median_low(before.requests for before in self._last)
            owed = owed or _Owed(usual, max(before.oldest for before in self._last) >= _POLL)
            more = max(0, one.waiting.requests - owed.usual)
            if window is None:
                wrong = min(owed.more, max(bad for _, bad in one.counts))
                more = min(more, owed.more - wrong) * (self._oldest_ms < owed.off_ms)
                found += [(part, min(owed.more - more, one.counts[0][0]), wrong)] * (more < owed.more)
            self._owed[part.place] = owed._replace(more=more, off_ms=window[1] if window else owed.off_ms)
        self._last.append(one.waiting)
        return found

    def wait(self, part: Part) -> bool:
        """Whether some of a part that is over are still open."""
        return part.place in self._owed and self._owed[part.place].more > 0 and self._oldest_ms < part.off_ms

    def give_up(self, part: Part) -> int:
        """Waits no more for them. Returns how many have failed by that: none, if they may be long polls."""
        owed = self._owed.pop(part.place) if self.wait(part) else None
        return owed.more if owed and not owed.polls else 0

"""`StragglerTracker` estimates the *stragglers*: requests that were sent under a fault and end after it.

Individual requests are not traced. A sample says only how many requests are pending, and how old the oldest one is.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from statistics import median_low
from typing import Final, NamedTuple

from raftchaos.core.judging.parts import Part, Place
from raftchaos.core.judging.readings import Reading
from raftchaos.core.measures.cells import Waiting

_POLL: Final = 10.0
"""A service whose requests wait this long without any fault is assumed to use long polling."""
_BACKLOG_BASELINE_SECONDS: Final = 5
"""The number of seconds before a window from which the usual number of pending requests is taken."""


class _Owed(NamedTuple):
    """The pending requests that are attributed to one fault window."""

    usual: int
    """The usual number of pending requests before the window."""
    polls: bool
    more: int = 0
    """The number of additional requests that were pending at the end of the last interval, and may still be."""
    off_ms: int = 0


class Stragglers:
    """Tracks the stragglers of each fault window for one traffic probe."""

    def __init__(self) -> None:
        self._last = deque([Waiting()], maxlen=_BACKLOG_BASELINE_SECONDS)
        self._owed: dict[Place, _Owed] = {}
        self._oldest_ms = 0

    @property
    def waiting(self) -> Waiting:
        """The requests that were pending at the end of the last second."""
        return self._last[-1]

    def see(self, at_ms: int, sample: Reading, windows: Iterable[Part]) -> list[tuple[Part, int, int]]:
        """Record the next second, which ends at `at_ms`, and return the stragglers that ended in it.

        While a window has stragglers, every bad request is assumed to be one of them.

        Returns:
            For each affected window: the window, the number of its stragglers that ended, and an upper bound on how
            many of those were bad.
        """
        ended_by_window = []
        previous_backlogs = self._owed
        self._owed = {}
        self._oldest_ms = int(at_ms - 1000 * sample.waiting.oldest)
        for window in windows:
            interval = window.window(at_ms - 1000, 0, good=False)
            backlog = previous_backlogs.get(window.place)
            if backlog is None:
                if interval is None:
                    continue
                backlog = self._new_backlog()
            excess = max(0, sample.waiting.requests - backlog.usual)
            if interval is not None:
                self._owed[window.place] = backlog._replace(more=excess, off_ms=interval[1])
                continue
            max_bad = min(backlog.more, max(bad for _, bad in sample.counts))
            # No straggler remains if even the oldest pending request was sent after the fault.
            remaining = min(excess, backlog.more - max_bad) if self._oldest_ms < backlog.off_ms else 0
            if remaining < backlog.more:
                completed, _ = sample.counts[0]
                ended_by_window.append((window, min(backlog.more - remaining, completed), max_bad))
            self._owed[window.place] = backlog._replace(more=remaining)
        self._last.append(sample.waiting)
        return ended_by_window

    def _new_backlog(self) -> _Owed:
        return _Owed(
            usual=median_low(pending.requests for pending in self._last),
            polls=max(pending.oldest for pending in self._last) >= _POLL,
        )

    def wait(self, window: Part) -> bool:
        """Return whether requests of a window that has ended are still pending."""
        backlog = self._owed.get(window.place)
        return backlog is not None and backlog.more > 0 and self._oldest_ms < window.off_ms

    def give_up(self, window: Part) -> int:
        """Stop waiting for a window's stragglers, and return how many count as failed. Long polls do not."""
        if not self.wait(window):
            return 0
        backlog = self._owed.pop(window.place)
        return 0 if backlog.polls else backlog.more

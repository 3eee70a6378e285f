"""`StragglerTracker` estimates the *stragglers*: requests that were sent under a fault and end after it.

Individual requests are not traced. A sample says only how many requests are pending, and how old the oldest one is.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from statistics import median_low
from typing import Final, NamedTuple

from raftchaos.core.judging.parts import FaultWindow, WindowKey
from raftchaos.core.judging.readings import ProbeSample
from raftchaos.core.measures.cells import PendingRequests

_LONG_POLL_SECONDS: Final = 10.0
"""A service whose requests wait this long without any fault is assumed to use long polling."""
_BACKLOG_BASELINE_SECONDS: Final = 5
"""The number of seconds before a window from which the usual number of pending requests is taken."""


class _Backlog(NamedTuple):
    """The pending requests that are attributed to one fault window."""

    baseline: int
    """The usual number of pending requests before the window."""
    has_long_polls: bool
    excess: int = 0
    """The number of additional requests that were pending at the end of the last interval, and may still be."""
    interval_end_ms: int = 0


class StragglerTracker:
    """Tracks the stragglers of each fault window for one traffic probe."""

    def __init__(self) -> None:
        self._recent_pending = deque([PendingRequests()], maxlen=_BACKLOG_BASELINE_SECONDS)
        self._backlogs: dict[WindowKey, _Backlog] = {}
        self._oldest_sent_ms = 0

    @property
    def pending(self) -> PendingRequests:
        """The requests that were pending at the end of the last second."""
        return self._recent_pending[-1]

    def observe(
        self, at_ms: int, sample: ProbeSample, windows: Iterable[FaultWindow]
    ) -> list[tuple[FaultWindow, int, int]]:
        """Record the next second, which ends at `at_ms`, and return the stragglers that ended in it.

        While a window has stragglers, every bad request is assumed to be one of them.

        Returns:
            For each affected window: the window, the number of its stragglers that ended, and an upper bound on how
            many of those were bad.
        """
        ended_by_window = []
        previous_backlogs = self._backlogs
        self._backlogs = {}
        self._oldest_sent_ms = int(at_ms - 1000 * sample.waiting.oldest)
        for window in windows:
            interval = window.interval_for(at_ms - 1000, 0, good=False)
            backlog = previous_backlogs.get(window.key)
            if backlog is None:
                if interval is None:
                    continue
                backlog = self._new_backlog()
            excess = max(0, sample.waiting.requests - backlog.baseline)
            if interval is not None:
                self._backlogs[window.key] = backlog._replace(excess=excess, interval_end_ms=interval[1])
                continue
            max_bad = min(backlog.excess, max(bad for _, bad in sample.counts))
            # No straggler remains if even the oldest pending request was sent after the fault.
            remaining = min(excess, backlog.excess - max_bad) if self._oldest_sent_ms < backlog.interval_end_ms else 0
            if remaining < backlog.excess:
                completed, _ = sample.counts[0]
                ended_by_window.append((window, min(backlog.excess - remaining, completed), max_bad))
            self._backlogs[window.key] = backlog._replace(excess=remaining)
        self._recent_pending.append(sample.waiting)
        return ended_by_window

    def _new_backlog(self) -> _Backlog:
        return _Backlog(
            baseline=median_low(pending.requests for pending in self._recent_pending),
            has_long_polls=max(pending.oldest for pending in self._recent_pending) >= _LONG_POLL_SECONDS,
        )

    def has_stragglers(self, window: FaultWindow) -> bool:
        """Return whether requests of a window that has ended are still pending."""
        backlog = self._backlogs.get(window.key)
        return backlog is not None and backlog.excess > 0 and self._oldest_sent_ms < window.end_ms

    def give_up(self, window: FaultWindow) -> int:
        """Stop waiting for a window's stragglers, and return how many count as failed. Long polls do not."""
        if not self.has_stragglers(window):
            return 0
        backlog = self._backlogs.pop(window.key)
        return 0 if backlog.has_long_polls else backlog.excess

"""Fairness between connections: a budget of processing time for each socket and iteration of the event loop.

All proxies share one event loop, and the size of a read says little about its cost: 256 KiB may be a part of one value,
or ten thousand commands. A large read is therefore processed in *slices*, and the clock is read after each one. When
the budget is used up, the rest waits for the next iteration (cooperative scheduling with time slices).

To a parser, a slice looks like any other read, so the budget applies to every protocol and every fault.

A budget of messages would need support in every parser, and would miss the work of faults. The budget does not cover
TLS, the rewriting of a cluster's addresses, or the release of the data that a fault has held back.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

PROXY_WORK_BUDGET_SECONDS: Final = 0.001
"""After the data of one socket has taken this long to process, all other connections get a turn."""
MIN_SLICE_BYTES: Final = 4 * 1024
"""Reads up to this size are never divided. Even as 150 short commands, they take only about a millisecond."""
MAX_SLICE_BYTES: Final = 32 * 1024
"""Slices of cheap data grow to this size, at which their overhead is small compared with that of the sockets."""
_CHEAP_SLICE_SECONDS: Final = PROXY_WORK_BUDGET_SECONDS / 8

SocketEvent = bytes | Callable[[], None]
"""Received data, or the function that handles another event of the socket, such as the end of the stream."""


class WorkBudget:
    """Processes the events of one socket in order, and stops whenever they have used up the budget."""

    __slots__ = ("_now", "_offset", "_on_data", "_skippable_bytes", "_slice_bytes", "_spent_seconds", "backlog")

    def __init__(
        self, on_data: Callable[[bytes, float], None], skippable_bytes: Callable[[], int], now: Callable[[], float]
    ) -> None:
        """Create a budget with an empty backlog.

        Args:
            on_data: Processes a slice, given the current time.
            skippable_bytes: Returns how many of the next bytes need no inspection. They are added to the slice.
            now: Returns the current time in seconds.
        """
        self._on_data = on_data
        self._skippable_bytes = skippable_bytes
        self._now = now
        self._offset = 0  # The number of bytes of the oldest event that have been processed.
        self._slice_bytes = MIN_SLICE_BYTES
        # The time spent since the last stop. It adds up over reads, because one iteration may deliver several.
        self._spent_seconds = 0.0
        self.backlog: deque[SocketEvent] = deque()
        """The events that have not been processed completely, oldest first. The caller appends to it."""

    def process(self) -> bool:
        """Process events, and return whether budget is left. If so, the backlog is empty.

        Otherwise, the caller must stop reading, and call this method again in the next iteration of the event loop.
        """
        now = self._now()
        while self.backlog:
            event = self._take_next()
            if not isinstance(event, bytes):
                event()
                continue
            self._on_data(event, now)
            started_at = now
            now = self._now()
            is_cheap = now - started_at < _CHEAP_SLICE_SECONDS
            self._slice_bytes = min(2 * self._slice_bytes, MAX_SLICE_BYTES) if is_cheap else MIN_SLICE_BYTES
            self._spent_seconds += now - started_at
            if self._spent_seconds >= PROXY_WORK_BUDGET_SECONDS:
                self._spent_seconds = 0.0
                return False
        return True

    def _take_next(self) -> SocketEvent:
        """Remove the next slice of data, or the next other event, from the backlog."""
        event = self.backlog[0]
        if not isinstance(event, bytes):
            return self.backlog.popleft()
        start = self._offset
        end = self._offset = start + self._slice_bytes + max(0, self._skippable_bytes())
        if end >= len(event):
            self.backlog.popleft()
            self._offset = 0
        return event[start:end]

    def put_back(self, events: list[SocketEvent]) -> None:
        """Return events to the front of the backlog, because they could not be handled when they were processed."""
        if self._offset:
            partly_processed_data = self.backlog[0]
            assert isinstance(partly_processed_data, bytes)
            self.backlog[0] = partly_processed_data[self._offset :]
            self._offset = 0
        self.backlog.extendleft(reversed(events))

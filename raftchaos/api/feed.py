"""The stream of cluster events.

`EventFeed` lets any number of readers follow the peer's event log, each at its own pace. The log is bounded, so a
reader that falls behind receives a *gap*, which gives the range of events that it has missed.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator

from raftchaos.core.fsm.events import EventLog
from raftchaos.core.ports.api_backend import EventGap, EventId
from raftchaos.model.state.events import Event


class EventFeed:
    """A source of event streams that all read from one `EventLog`.

    There is no buffer per reader, so a slow reader costs no memory. Use the feed only from the event loop's thread.
    """

    def __init__(self, log: EventLog) -> None:
        self._log = log
        self._changed = asyncio.Event()
        self._closed = False
        self._unsubscribe = log.subscribe(self._wake_readers)

    def close(self) -> None:
        """End all streams."""
        self._closed = True
        self._unsubscribe()
        self._wake_readers()

    async def stream(self, after: EventId | None) -> AsyncGenerator[Event | EventGap, None]:
        """Yield events until the feed is closed, and a `EventGap` for each range that the log no longer has.

        Args:
            after: The position after which to start, or None for new events only. This peer need not have reached it
                yet.
        """
        position = EventId(*self._log.last_position) if after is None else after
        while not self._closed:
            changed = self._changed
            floor = EventId(*self._log.last_dropped_position)
            if position < floor:
                yield EventGap(position, floor)
                position = floor
            for event in self._log.after(position.index, position.number):
                yield event
                position = EventId(event.index, event.number)
                if self._closed or position < EventId(*self._log.last_dropped_position):
                    break  # If the log has dropped the next events, the outer loop reports the gap.
            else:
                if changed is self._changed:
                    await changed.wait()

    def _wake_readers(self, event: Event | None = None) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

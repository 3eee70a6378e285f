"""A buffer of recent events, which feeds event streams, metrics and the peer's log output.

An event's *position* is a pair: the log index of the command that caused the event, and the event's number among the
events of that command.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

from raftchaos.model.state.events import Event

_MAX_EVENTS: Final = 10_000
"""The number of buffered events, which limits how far back an event stream can be resumed."""
_LAST_EVENT_NUMBER: Final = 2**31 - 1

Subscriber = Callable[[Event], None]


class EventLog:
    """A ring buffer of events with subscribers. It is not part of the replicated state."""

    def __init__(self, capacity: int = _MAX_EVENTS) -> None:
        self._events: deque[Event] = deque(maxlen=capacity)
        self._subscribers: list[Subscriber] = []
        self._last_dropped_position = (0, 0)

    @property
    def last_dropped_position(self) -> tuple[int, int]:
        """The position of the newest event that is no longer buffered, or (0, 0) if none is missing."""
        return self._last_dropped_position

    @property
    def last_position(self) -> tuple[int, int]:
        """The position of the newest event, or `last_dropped_position` if the buffer is empty."""
        return (self._events[-1].index, self._events[-1].number) if self._events else self._last_dropped_position

    def after(self, index: int, number: int) -> list[Event]:
        """Return the buffered events after this position, oldest first.

        Some events are missing if the position precedes `last_dropped_position`.
        """
        newer_events: list[Event] = []
        for event in reversed(self._events):
            if (event.index, event.number) <= (index, number):
                break
            newer_events.append(event)
        newer_events.reverse()
        return newer_events

    def subscribe(self, subscriber: Subscriber) -> Callable[[], None]:
        """Call `subscriber` with each new event, and return a function that cancels the subscription.

        The subscriber is called on the thread that applies commands, so it must not block or raise.
        """
        self._subscribers.append(subscriber)

        def cancel() -> None:
            if subscriber in self._subscribers:
                self._subscribers.remove(subscriber)

        return cancel

    def add(self, events: Iterable[Event]) -> list[str]:
        """Buffer and publish new events. Remove any subscribers that raise, and return their error messages."""
        errors: list[str] = []
        for event in events:
            if len(self._events) == self._events.maxlen:
                self._last_dropped_position = (self._events[0].index, self._events[0].number)
            self._events.append(event)
            for subscriber in tuple(self._subscribers):
                try:
                    subscriber(event)
                except Exception as error:  # noqa: BLE001 - a subscriber must never stop the state machine
                    self._subscribers.remove(subscriber)
                    errors.append(f"{subscriber!r} raised {type(error).__name__}: {error}")
        return errors

    def reset(self, index: int) -> None:
        """Clear the buffer after restoring a snapshot at `index`. All events up to that index count as dropped."""
        self._events.clear()
        self._last_dropped_position = (index, _LAST_EVENT_NUMBER)

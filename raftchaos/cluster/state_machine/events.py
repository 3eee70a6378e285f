"""A buffer of recent events, which supplies the event streams, the metrics and the log messages of a node.

The replicated state machine produces events when it applies a command. An event's *position* is a pair: the Raft log
index of that command, and the event's number among the events of that command.
"""

from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

from raftchaos.common.events import Event

_MAX_EVENTS: Final = 10_000
"""The maximum number of buffered events, which limits how far back a client can resume an event stream."""
_LAST_EVENT_NUMBER: Final = 2**31 - 1
"""An event number higher than any real one. A position with this number follows all events of its command."""

Subscriber = Callable[[Event], None]


class EventLog:
    """A ring buffer of events with subscribers. It is not part of the replicated state."""

    def __init__(self, capacity: int = _MAX_EVENTS) -> None:
        self._events: deque[Event] = deque(maxlen=capacity)
        self._subscribers: list[Subscriber] = []
        self._last_dropped_position = (0, 0)

    @property
    def last_dropped_position(self) -> tuple[int, int]:
        """The position of the newest event that was dropped from the buffer, or (0, 0) if none has been dropped."""
        return self._last_dropped_position

    @property
    def last_position(self) -> tuple[int, int]:
        """The position of the newest event, or `last_dropped_position` if the buffer is empty."""
        return (self._events[-1].index, self._events[-1].number) if self._events else self._last_dropped_position

    def after(self, index: int, number: int) -> list[Event]:
        """Return the buffered events after the position (`index`, `number`), oldest first.

        If that position precedes `last_dropped_position`, the result is incomplete, because later events have been
        dropped.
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
        return lambda: self._unsubscribe(subscriber)

    def _unsubscribe(self, subscriber: Subscriber) -> None:
        if subscriber in self._subscribers:
            self._subscribers.remove(subscriber)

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
                    self._unsubscribe(subscriber)
                    errors.append(f"{subscriber!r} raised {type(error).__name__}: {error}")
        return errors

    def reset(self, index: int) -> None:
        """Clear the buffer after a snapshot was restored. All events up to its log `index` count as dropped."""
        self._events.clear()
        self._last_dropped_position = (index, _LAST_EVENT_NUMBER)

"""Event boundaries in server-sent events (https://html.spec.whatwg.org/multipage/server-sent-events.html)."""

from __future__ import annotations

import re
from typing import Final

_EVENT_SEPARATOR: Final = re.compile(rb"\r\n\r\n|\n\n|\r\r")
_MAX_SEPARATOR_BYTES: Final = 4


class EventCountdown:
    """Finds where the first `count` events end in a stream that arrives in pieces."""

    __slots__ = ("_remaining", "_tail")

    def __init__(self, count: int) -> None:
        self._remaining = count
        self._tail = b""  # The last bytes of the previous piece, in which a separator may have begun.

    @property
    def done(self) -> bool:
        """Whether all `count` events have ended."""
        return not self._remaining

    def consume(self, data: bytes) -> int:
        """Return how many leading bytes of `data` belong to the first `count` events."""
        text = self._tail + data
        position = 0
        while self._remaining:
            separator = _EVENT_SEPARATOR.search(text, position)
            if separator is None:
                self._tail = text[position:][1 - _MAX_SEPARATOR_BYTES :]
                return len(data)
            self._remaining -= 1
            position = separator.end()
        tail_length = len(self._tail)
        self._tail = b""
        return max(0, position - tail_length)

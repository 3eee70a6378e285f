"""Event boundaries in server-sent events (https://html.spec.whatwg.org/multipage/server-sent-events.html)."""

from __future__ import annotations

import re
from typing import Final

_EMPTY_LINE: Final = re.compile(rb"\r\n\r\n|\n\n|\r\r")
_LONGEST: Final = 4


class Events:
    """Finds the end of the first `count` events in a stream that arrives incrementally."""

    __slots__ = ("_before", "_left")

    def __init__(self, count: int) -> None:
        self._left = count
        self._before = b""  # The end of the previous data, where a separator may have begun.

    @property
    def over(self) -> bool:
        """Whether all `count` events have ended."""
        return not self._left

    def take(self, data: bytes) -> int:
        """Return how many leading bytes of `data` belong to the first `count` events."""
        text = self._before + data
        position = 0
        while self._left:
            separator = _EMPTY_LINE.search(text, position)
            if separator is None:
                self._before = text[position:][1 - _LONGEST :]
                return len(data)
            self._left -= 1
            position = separator.end()
        tail_length = len(self._before)
        self._before = b""
        return max(0, position - tail_length)

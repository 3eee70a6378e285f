"""Finds the ends of server-sent events (https://html.spec.whatwg.org/multipage/server-sent-events.html). Pure."""

from __future__ import annotations

import re
from typing import Final

_EMPTY_LINE: Final = re.compile(rb"\r\n\r\n|\n\n|\r\r")
_LONGEST: Final = 4


class Events:
    """The first events of a stream, which comes in pieces."""

    __slots__ = ("_before", "_left")

    def __init__(self, count: int) -> None:
        self._left = count
        self._before = b""  # the end of the last piece, where an empty line may have begun

    @property
    def over(self) -> bool:
        """Whether all of them have ended."""
        return not self._left

    def take(self, data: bytes) -> int:
        """How many bytes of the next piece belong to these events."""
        text = self._before + data
        at = 0
        while self._left:
            end = _EMPTY_LINE.search(text, at)
            if end is None:
                self._before = text[at:][1 - _LONGEST :]
                return len(data)
            self._left -= 1
            at = end.end()
        known = len(self._before)
        self._before = b""
        return max(0, at - known)

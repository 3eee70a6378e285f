"""Tells whether a good response has lost content, as when a failed query becomes an empty list."""

from __future__ import annotations

import math
from typing import Final

from raftchaos.scan.history.content import WHOLE_BODY, Content

_MIN_LENGTH_SHARE: Final = 0.8
"""The share of its usual length that a body other than JSON must have. Tokens and times vary by less."""


class UsualContent:
    """The content that all responses to a request have in common."""

    def __init__(self) -> None:
        self.sample_count = 0
        self._fields: set[str] = set()
        self._length = math.inf

    def add(self, content: Content, length: int) -> None:
        """Take a response without faults into account."""
        self._fields = self._fields & set(content.hashes) if self.sample_count else set(content.hashes)
        self._length = min(self._length, length)
        self.sample_count += 1

    def is_missing_from(self, content: Content, length: int) -> bool:
        """Return whether a usual JSON field is absent or empty or, without such fields, the body is much shorter."""
        if self._fields - {WHOLE_BODY} or WHOLE_BODY in content.number_paths:
            return not self._fields <= set(content.hashes)
        return length < _MIN_LENGTH_SHARE * self._length

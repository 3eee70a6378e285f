"""Tells whether a good response has lost content, as when a failed query becomes an empty list."""

from __future__ import annotations

import json
import math
from typing import Final

_MIN_LENGTH_SHARE: Final = 0.8
"""The share of its usual length that a body other than JSON must have. Tokens and times vary by less."""


class UsualContent:
    """The content that all responses to a request have in common."""

    def __init__(self) -> None:
        self.sample_count = 0
        self._fields: set[tuple[str, ...]] = set()
        self._length = math.inf

    def add(self, body: str) -> None:
        """Take a response without faults into account."""
        self._fields = self._fields & _filled_fields(body) if self.sample_count else _filled_fields(body)
        self._length = min(self._length, len(body))
        self.sample_count += 1

    def is_missing_from(self, body: str) -> bool:
        """Return whether a usual JSON field is absent or empty or, without such fields, the body is much shorter."""
        if self._fields:
            return not self._fields <= _filled_fields(body)
        return len(body) < _MIN_LENGTH_SHARE * self._length


def _filled_fields(body: str) -> set[tuple[str, ...]]:
    """Return the paths of the JSON values that are neither null nor empty. All items of a list share a path."""
    try:
        pending: list[tuple[tuple[str, ...], object]] = [((), json.loads(body))]
    except (ValueError, RecursionError):
        return set()
    fields = set()
    while pending:
        path, value = pending.pop()
        if isinstance(value, dict):
            pending += [((*path, key), member) for key, member in value.items()]
        elif isinstance(value, list):
            pending += [(path, item) for item in value]
        elif value not in (None, ""):
            fields.add(path)
    return fields

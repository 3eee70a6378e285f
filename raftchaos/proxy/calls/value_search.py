"""Searches the content of a call for the values that a scan has sent to the service.

The values are held in memory until the scan's next exchange with the proxy process. They are not found if they are
compressed or in Base64. Logins are not searched.
"""

import json
from collections.abc import Collection
from urllib.parse import quote, quote_plus


def spellings(values: Collection[str]) -> frozenset[bytes]:
    """Return the values as they are, and as they appear in a URL, a form, JSON and the literals of SQL."""
    texts: set[str] = set()
    for value in values:
        texts |= {value, quote(value), quote(value, safe=""), quote_plus(value)}
        texts |= {json.dumps(value)[1:-1], json.dumps(value, ensure_ascii=False)[1:-1]}
        texts |= {value.replace("'", "''"), value.replace("'", "\\'")}
    return frozenset(text.encode() for text in texts)


class ValueSearch:
    """A search for any of several byte strings in a stream that arrives in pieces."""

    __slots__ = ("_overlap_bytes", "_patterns", "_tail", "has_found")

    def __init__(self, patterns: Collection[bytes]) -> None:
        """Start a search for at least one pattern."""
        self._patterns = patterns
        self._overlap_bytes = max(map(len, patterns))
        self._tail = b""
        self.has_found = False

    def feed(self, data: bytes) -> None:
        """Search the next piece, including its border with the previous ones."""
        if not self.has_found:
            window = self._tail + data
            self.has_found = any(pattern in window for pattern in self._patterns)
            self._tail = window[-self._overlap_bytes :]

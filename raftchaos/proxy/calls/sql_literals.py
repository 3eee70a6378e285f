"""Removes the values from an SQL statement, so that a report can show it."""

from __future__ import annotations

import functools
import re
from typing import Final

_MAX_LENGTH: Final = 300
_CACHED_STATEMENTS: Final = 256
"""A call is reported several times, and most statements recur."""
_TOKEN: Final = re.compile(
    rb"""(?P<name>[a-z_\x80-\xff][\w$\x80-\xff]*+|\$\d++|`[^`]*+`)
    |(?P<quoted>"[^"\\]*+")
    |(?P<literal>(?:'[^'\\]*+')+|\d[\w.]*+)
    |(?P<comment>--\s[^\n'"]*+(?:\n|\Z)|/\*(?:(?!/\*).)*?\*/)
    |(?P<doubtful>(?:['"`$\#]|/\*|--).*)""",
    re.DOTALL | re.IGNORECASE | re.VERBOSE,
)
"""Where a backslash, a dollar quote or a nested comment ends depends on the server, so all that follows is doubtful."""
_LONG_COLUMN_LIST: Final = re.compile(r"^(select) (?:(?! from ).){60,}", re.IGNORECASE)


@functools.lru_cache(_CACHED_STATEMENTS)
def without_literals(sql: bytes, *, mysql: bool) -> str:
    """Return a statement on one line, with `?` for each literal and without comments. A long one is shortened."""

    def replacement(token: re.Match[bytes]) -> bytes:
        if token.lastgroup == "name" or (token.lastgroup == "quoted" and not mysql):
            return token[0]
        return {"comment": b" ", "doubtful": b"..."}.get(str(token.lastgroup), b"?")

    text = " ".join(_TOKEN.sub(replacement, sql).decode(errors="replace").split())
    return _LONG_COLUMN_LIST.sub(r"\1 ...", text)[:_MAX_LENGTH]

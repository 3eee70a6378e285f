"""Removes the values from an SQL statement, so that a report can show it."""

import functools
import re
from typing import Final

_MAX_LENGTH: Final = 300
_CACHED_STATEMENTS: Final = 512
"""A call is reported several times, and most statements recur."""
_TOKENS: Final = rb"""
    (?P<code>(?:%(quoted_name)s | [\s,.()=]++ | [a-z_\x80-\xff][\w$\x80-\xff]*+ | \$\d++)+)
    |(?P<literal>"[^"\\]*+" | (?:'[^'\\]*+')+ | \d[\w.]*+)
    |(?P<comment>--\s[^\n'"]*+(?:\n|\Z)|/\*(?:(?!/\*).)*?\*/)
    |(?P<doubtful>(?:['"`$\#]|/\*|--).*)"""
"""Where a backslash, a dollar quote or a nested comment ends depends on the server, so all that follows is doubtful."""
_QUOTED_NAME: Final = {False: rb'"[^"\\]*+" | `[^`]*+`', True: rb"`[^`]*+`"}
"""The key is True for MySQL, where double quotes enclose a literal."""
_TOKEN: Final = {
    mysql: re.compile(_TOKENS % {b"quoted_name": quoted_name}, re.DOTALL | re.IGNORECASE | re.VERBOSE)
    for mysql, quoted_name in _QUOTED_NAME.items()
}
_REPLACEMENTS: Final = {"literal": b"?", "comment": b" ", "doubtful": b"..."}
_SELECT: Final = "select "
_FROM: Final = re.compile(" from ", re.IGNORECASE)
_LONG_COLUMN_LIST_LENGTH: Final = 60


@functools.lru_cache(_CACHED_STATEMENTS)
def without_literals(sql: bytes, *, mysql: bool) -> str:
    """Return a statement on one line, with `?` for each literal and without comments. A long one is shortened."""
    text = " ".join(_TOKEN[mysql].sub(_replace_token, sql).decode(errors="replace").split())
    return _without_long_column_list(text)[:_MAX_LENGTH]


def _without_long_column_list(text: str) -> str:
    start = len(_SELECT)
    if text[:start].lower() != _SELECT:
        return text
    from_keyword = _FROM.search(text, start)
    end = len(text) if from_keyword is None else from_keyword.start()
    return text if end - start < _LONG_COLUMN_LIST_LENGTH else f"{text[:start]}...{text[end:]}"


def _replace_token(token: re.Match[bytes]) -> bytes:
    return _REPLACEMENTS.get(str(token.lastgroup), token[0])

"""Short names for SQL statements, made of the verb and the table, such as `update orders`.

Everything from the first literal onward is ignored, and so is everything from a comment whose end is uncertain, such as
a nested one. A name therefore never contains a value or a word of a comment, regardless of the server's quoting rules.
Only in a `WITH` statement, whose verb comes late, are literals skipped, as far as all rules agree on where they end.

A `SELECT` may thus lack its table in the name, though not among the tables that it reads.
"""

import re
from functools import lru_cache
from typing import Final

from raftchaos.measurements.operations import OTHER_OPERATIONS

_KEYWORD_BEFORE_TABLE: Final = {
    b"select": b"from",
    b"delete": b"from",
    b"insert": b"into",
    b"replace": b"into",
    b"merge": b"into",
    **dict.fromkeys((b"update", b"copy", b"call", b"truncate", b"lock"), b""),
}
"""The verbs that act on a table, each with the keyword that precedes the table's name, if any."""
_VERBS_WITHOUT_TABLE: Final = frozenset(
    b"abort alter analyze begin checkpoint close commit create deallocate declare describe discard do drop end execute"
    b" explain fetch flush grant kill listen load move notify prepare refresh reindex release reset revoke rollback"
    b" savepoint set show start table unlisten unlock use vacuum values xa".split()
)
_MODIFIERS: Final = frozenset((b"only", b"table", b"tables", b"ignore", b"low_priority", b"lateral"))
"""The keywords that are skipped where a table's name is expected."""
_WITH_STATEMENT: Final = re.compile(rb"(?:\s++|/\*.*?\*/|--[^\n]*+)*+with\b", re.DOTALL | re.IGNORECASE)
_QUOTED_NAME_OR_COMMENT: Final = {
    False: rb"""(?P<identifier>"[^"'$/-]*+") | /\*(?:(?!/\*).)*?\*/ | --[^\r\n]*+""",
    True: rb"""(?P<identifier>`[^`'"\#/-]*+`) | /\*(?!M?!).*?\*/ | /\*[^'"`]*?\*/ | (?:--\s|\#)(?<!\n)[^\n]*+""",
}
"""Patterns for the quoted names and comments whose end is certain. In all tables here, True stands for MySQL."""
_LITERAL: Final = {
    False: rb"""'(?:[^'\\]|\\[^'])*+' | (?<![\w\x80-\xff])(?P<tag>\$(?!\d)\w*+\$).*?(?P=tag)""",
    True: rb"""'(?:[^'\\]|\\[^'])*+' | "(?:[^"\\]|\\[^"])*+" """,
}
"""Patterns for the literals whose end is certain, which excludes those with a quote after a backslash."""
_REST: Final = {False: rb"""(?:['"]|/\*|\$(?!\d)).*""", True: rb"""(?:['"`$]|/\*|--).*"""}
"""Patterns for everything from the start of any other quoted text or comment onward."""
_START_OF_IGNORED_TEXT: Final = rb"""(?=['"`$\#/-])"""
"""One test of the first character spares a search all of the alternatives at most positions."""
_IGNORED_TEXT: Final = {
    mysql: re.compile(b"|".join((_QUOTED_NAME_OR_COMMENT[mysql], _REST[mysql])), re.DOTALL | re.VERBOSE)
    for mysql in (False, True)
}
_IGNORED_TEXT_IN_WITH: Final = {
    mysql: re.compile(
        _START_OF_IGNORED_TEXT + b"(?:%s)" % b"|".join((_QUOTED_NAME_OR_COMMENT[mysql], _LITERAL[mysql], _REST[mysql])),
        re.DOTALL | re.VERBOSE,
    )
    for mysql in (False, True)
}
_TOKEN_SEPARATOR: Final = re.compile(rb"[^\w.\"`]")
_NON_NAME_BYTE: Final = b"\xff"
"""A byte that continues a token, but is not accepted in a table's name."""
_TOKEN: Final = re.compile(rb"[\w.@\"`\x80-\xff]+|[();]")
_TABLE_NAME: Final = re.compile(rb"[a-z_][\w.]{0,62}")
_LONG_NUMBER: Final = re.compile(rb"\d{3,}")
"""Long numbers in a table's name usually identify a partition or a tenant, so they are replaced by `N`."""
_MAX_SHORT_BYTES: Final = 4096
"""Filters pass longer statements only while a fault needs calls. Fewer of those are cached."""


def statement_name(statement: bytes, *, mysql: bool = False) -> str:
    """Return a statement's short name, or `OTHER_OPERATIONS` if its verb is unknown.

    Args:
        statement: The SQL text, or its start.
        mysql: Whether to use MySQL's syntax for comments and literals.
    """
    # Start with the text before the first "=", so that statements that differ only in the compared values share one
    # cache entry. If that text does not name a table, parse the whole statement.
    parse = _parse_short_name if len(statement) <= _MAX_SHORT_BYTES else _parse_long_name
    name = parse(statement.partition(b"=")[0], mysql)
    has_table = " " in name
    if has_table:
        return name
    if _WITH_STATEMENT.match(statement):
        remove_ignored_text = _remove_from_short_with if len(statement) <= _MAX_SHORT_BYTES else _remove_from_with
        statement = remove_ignored_text(statement, mysql)
    return parse(statement, mysql)


def _remove_from_with(statement: bytes, mysql: bool) -> bytes:
    """Return a WITH statement without its comments and literals."""
    return _IGNORED_TEXT_IN_WITH[mysql].sub(_keep_quoted_name, statement)


def _keep_quoted_name(match: re.Match[bytes]) -> bytes:
    """Return a quoted name as a single token, so that no word in it counts as a keyword, or else a space."""
    identifier = match["identifier"]
    return _TOKEN_SEPARATOR.sub(_NON_NAME_BYTE, identifier) if identifier else b" "


def _parse_name(statement: bytes, mysql: bool) -> str:
    verb = b""
    parenthesis_depth = 0
    awaited_keyword = b""
    for index, token in enumerate(_TOKEN.finditer(_IGNORED_TEXT[mysql].sub(_keep_quoted_name, statement))):
        word = token[0].lower()
        if verb and not parenthesis_depth and not awaited_keyword and word not in _MODIFIERS:
            # This word is in the position of the table's name.
            table = word.translate(None, b'"`')
            if not _TABLE_NAME.fullmatch(table):
                return verb.decode()
            return (verb + b" " + _LONG_NUMBER.sub(b"N", table)).decode()
        if word in (b"(", b")"):
            parenthesis_depth += 1 if word == b"(" else -1
        elif word == b";" and verb:
            break
        elif parenthesis_depth:
            continue
        elif verb:
            awaited_keyword = b"" if word == awaited_keyword else awaited_keyword
        elif word in _KEYWORD_BEFORE_TABLE:
            verb = word
            awaited_keyword = _KEYWORD_BEFORE_TABLE[word]
        elif not index and word != b"with":
            return word.decode() if word in _VERBS_WITHOUT_TABLE else OTHER_OPERATIONS
    return verb.decode() or OTHER_OPERATIONS


_parse_short_name: Final = lru_cache(maxsize=512)(_parse_name)
_parse_long_name: Final = lru_cache(maxsize=64)(_parse_name)
_remove_from_short_with: Final = lru_cache(maxsize=256)(_remove_from_with)

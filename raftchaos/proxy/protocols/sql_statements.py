"""Splits SQL text into statements, and tells from its keywords whether a statement writes.

Keywords do not show what a function or procedure does. A fault that imitates a replica therefore also makes the
transaction read-only, so that the server decides. `tests/system/databases` compares the keywords with real servers.
"""

import re
from typing import Final, NamedTuple

from raftchaos.proxy.protocols.sql_names import statement_name
from raftchaos.proxy.results.calls import CallKind

MAX_CACHED_SQL_BYTES: Final = 8 * 1024
"""The results for a longer text are not cached, which bounds the memory of the caches."""

_TOKENS: Final = {
    False: re.compile(
        rb"""
        (?=[;'"$/eE-]) (?:
        (?P<end>;) | (?P<comment>--[^\r\n]*+) | (?P<nested>/\*) | (?P<name>"[^"]*+"?)
        | (?<![\w\x80-\xff])[eE]'(?:[^'\\]++|\\.|'')*+'? | '[^']*+'?
        | (?<![\w$\x80-\xff])(?P<tag>\$(?!\d)[\w\x80-\xff]*+\$).*?(?:(?P=tag)|\Z) )
        """,
        re.DOTALL | re.VERBOSE,
    ),
    True: re.compile(
        rb"""
        (?P<end>;) | (?P<name>`[^`]*+`?)
        | (?P<comment>/\*M?!\d*+ | /\*.*?(?:\*/|\Z) | \*/(?!\*) | (?:--(?=\s)|\#)[^\n]*+)
        | '(?:[^'\\]++|\\.)*+'? | "(?:[^"\\]++|\\.)*+"?
        """,
        re.DOTALL | re.VERBOSE,
    ),
}
"""Patterns for semicolons, comments, quoted names and literals. The key is True for MySQL's syntax.

MySQL executes the content of a comment that begins with `/*!`, so only its delimiters count as a comment.
"""
_COMMENT_DELIMITER: Final = re.compile(rb"/\*|\*/")
_WRITE: Final = re.compile(
    r"[( ]*+(?:explain (?:analy[sz]e (?:verbose )?|\((?=[^()]*analy[sz]e(?! (?:false|off|0)))[^()]*+\) ?))?"
    r"(?:(?P<command>insert|update|delete|merge|replace|truncate|grant|revoke|rename|comment|load (?:data|xml)"
    r"|refresh materialized view|(?:create|alter|drop)(?! temporary| prepare)(?: \w+)?)\b"
    r"|(?P<copy>copy) [^ (]++(?: ?\([^()]*+\))? from\b"
    r"|with\b.*?(?:(?:\bas|materialized) ?\(|\)) ?(?P<subcommand>insert|update|delete|merge)\b"
    r"|(?:select|with)\b.*?\b(?:(?P<lock>for (?:no key )?(?:update|(?:key )?share))\b|(?P<into>into) (?!@|\w+file )))"
)
_KIND_BY_VERB: Final = {
    **dict.fromkeys(("select", "table", "values", "fetch", "explain", "describe"), CallKind.READ),
    **dict.fromkeys(("insert", "update", "delete", "replace", "merge", "truncate", "load"), CallKind.WRITE),
    **dict.fromkeys(("create", "alter", "drop", "grant", "revoke"), CallKind.WRITE),
    **dict.fromkeys(("begin", "start"), CallKind.BEGIN),
    **dict.fromkeys(("commit", "end"), CallKind.COMMIT),
    **dict.fromkeys(("rollback", "abort"), CallKind.ROLLBACK),
    **dict.fromkeys(("set", "show", "reset", "discard", "use", "prepare", "deallocate", "close"), CallKind.CONTROL),
    **dict.fromkeys(("savepoint", "release", "listen", "unlisten", "lock", "unlock"), CallKind.CONTROL),
}
_COMMENT: Final = re.compile(rb"/\*(?!M?!).*?(?:\*/|\Z)|--[^\n]*", re.DOTALL)
_SESSION_CONTROL: Final = re.compile(
    rb"[\s;]*+\Z"  # Pools check a connection with an empty statement,
    rb"|\s*+select\s++1[\s;]*+\Z"  # or with a constant.
    rb"|\s*+select\s++pg_advisory_unlock_all\(\)[\s;]*+\Z"  # asyncpg's pool resets a connection with this.
    rb"|\s*+rollback\s++(?:(?:work|transaction)\s++)?to\b",  # This does not end the transaction.
    re.IGNORECASE,
)
_MAX_OUTLINED_STATEMENTS: Final = 200  # The rest of a longer query counts as one statement that is cut off.


class Statement(NamedTuple):
    """A statement of a query."""

    text: str
    """The text in lowercase, without comments, with single spaces, and with empty literals and quoted names."""
    start: int
    """The offset in the query's bytes after the previous semicolon."""
    end: int
    """The offset after the last byte that is neither whitespace nor a comment."""


def split_statements(sql: bytes, *, mysql: bool = False) -> list[Statement]:
    """Return the statements of a query that are not empty. The query may be cut off anywhere."""
    statements = []
    pieces: list[bytes] = []
    start = end = offset = 0
    while True:
        token = _TOKENS[mysql].search(sql, offset)
        code = sql[offset : token.start() if token else len(sql)]
        pieces.append(code)
        if stripped_code := code.rstrip():
            end = offset + len(stripped_code)
        if token is None or token.lastgroup == "end":
            if end > start:
                text = b" ".join(b"".join(pieces).lower().split()).decode(errors="replace")
                statements.append(Statement(text, start, end))
            if token is None:
                return statements
            pieces = []
            start = offset = token.end()
        elif token.lastgroup in ("comment", "nested"):
            pieces.append(b" ")
            offset = _end_of_nested_comment(sql, token.start()) if token.lastgroup == "nested" else token.end()
        else:
            pieces.append(b'""' if token.lastgroup == "name" else b"''")
            end = offset = token.end()


class OutlinedStatement(NamedTuple):
    """A statement, and what its first keywords say."""

    sql: bytes
    is_complete: bool
    verb: str
    """The verb in lowercase, or `OTHER_OPERATIONS`."""
    table: str
    """The first table, or "" if it has none."""
    kind: CallKind


def outline_statements(sql: bytes, *, mysql: bool, is_complete: bool) -> list[OutlinedStatement]:
    """Return the statements of a query, and at least one. `is_complete` says whether `sql` is the whole text."""
    texts = [sql]
    if b";" in sql.rstrip(b"; \t\r\n"):
        texts = [sql[each.start : each.end] for each in split_statements(sql, mysql=mysql)] or texts
    is_complete = is_complete and len(texts) <= _MAX_OUTLINED_STATEMENTS
    *others, last = texts[:_MAX_OUTLINED_STATEMENTS]
    outlines = [_outline(text, mysql=mysql, is_complete=True) for text in others]
    return [*outlines, _outline(last, mysql=mysql, is_complete=is_complete)]


def _outline(sql: bytes, *, mysql: bool, is_complete: bool) -> OutlinedStatement:
    # The last word of a text that is cut off may be only the start of a table's name.
    named_text = sql if is_complete else b"".join(sql.rsplit(maxsplit=1)[:1])
    verb, _, table = statement_name(named_text, mysql=mysql).partition(" ")
    is_control = is_complete and not table and _SESSION_CONTROL.match(_COMMENT.sub(b" ", sql))
    kind = CallKind.CONTROL if is_control else _KIND_BY_VERB.get(verb, CallKind.UNKNOWN)
    return OutlinedStatement(sql, is_complete, verb, table, kind)


def _end_of_nested_comment(sql: bytes, start: int) -> int:
    depth = 0
    for delimiter in _COMMENT_DELIMITER.finditer(sql, start):
        depth += 1 if delimiter[0] == b"/*" else -1
        if not depth:
            return delimiter.end()
    return len(sql)


def write_command(text: str, *, mysql: bool = False) -> str | None:
    """Return the command, such as "UPDATE", if the keywords of a `Statement.text` say that it writes or locks rows."""
    match = _WRITE.match(text)
    if match is None or (mysql and match["lock"] == "for share"):  # A replica of MySQL grants shared locks.
        return None
    if match["copy"]:
        return "COPY FROM"
    return (match["command"] or match["subcommand"] or f"select {match['lock'] or match['into']}").upper()

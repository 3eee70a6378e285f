"""Splits an SQL statement into tokens, and nests them by their parentheses.

It assumes the servers' default quoting rules: a backslash escapes in MySQL, and in PostgreSQL only within `E'...'`.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from raftchaos.proxy.calls.writes import FALSE, NULL, TRUE, Value, opaque_value, text_value

_MAX_TOKENS: Final = 5_000  # They take about 60 ms on a busy core, for which other connections wait.
_MAX_DEPTH: Final = 32  # This bounds the recursion of the functions that read tokens.
_WORD: Final = rb"[a-z_\x80-\xff][\w$\x80-\xff]*+"
_NAME_PART: Final = re.compile(rb'"([^"]++)"|`([^`]++)`|([^."`]++)')
_COMMON_TOKENS: Final = rb"""
    | (?P<binary>0x[\da-f]++|[xb]'[\da-f]*+') | (?P<number>(?:\d++\.?\d*+|\.\d++)(?:e[-+]?\d++)?)
    | (?P<name>%(part)s(?:\.%(part)s){0,2}) | (?P<doubtful>['"`$]|/\*) | (?P<symbol>::|\S)"""
_POSTGRESQL_TOKENS: Final = rb"""
    (?P<comment>--[^\r\n]*+|/\*(?:(?!/\*).)*?\*/) | \$(?P<parameter>\d{1,5})
    | e'(?P<escaped>(?:[^'\\]++|\\.|'')*)' | '(?P<string>(?:[^']++|'')*)'
    | (?P<tag>\$\w{0,63}+\$)(?P<verbatim>.*?)(?P=tag)"""
_MYSQL_TOKENS: Final = rb"""
    (?P<comment>(?:--(?=\s)|\#)[^\n]*+|/\*(?!M?!).*?\*/|_(?:binary|utf8mb4)(?=\s?x?')) | (?P<placeholder>\?)
    | (?P<quote>['"])(?P<escaped>(?:[^'"\\]++|\\.|(?P=quote){2}|(?!(?P=quote))['"])*)(?P=quote)"""
_TOKEN: Final = {
    mysql: re.compile(
        rb"(?=\S)(?:%s)" % (own_tokens + _COMMON_TOKENS % {b"part": b"(?:%s|%s)" % (_WORD, quoted_name)}),
        re.DOTALL | re.IGNORECASE | re.VERBOSE,
    )
    for mysql, own_tokens, quoted_name in (
        (False, _POSTGRESQL_TOKENS, rb'"[^"]++"'),
        (True, _MYSQL_TOKENS, b"`[^`]++`"),
    )
}
_ESCAPE: Final = re.compile(rb"\\(.)|'(')", re.DOTALL)
_ESCAPED_BYTES: Final = {b"0": b"\0", b"b": b"\b", b"n": b"\n", b"r": b"\r", b"t": b"\t", b"Z": b"\x1a"}
_CONSTANTS: Final = {"null": NULL, "true": TRUE, "false": FALSE}


class Token(NamedTuple):
    """A word, a symbol, a name, a literal, a parameter, or a group of tokens in parentheses or brackets."""

    word: str = ""
    """An unquoted word in lowercase, a symbol, or the opening symbol of a group."""
    name: tuple[str, ...] = ()
    """The parts of what may be a name, in lowercase."""
    value: Value | None = None
    parameter: int | None = None
    """The position of a parameter, from 0."""
    children: Sequence[Token] = ()


def tokenize(sql: bytes, *, mysql: bool) -> tuple[list[Token], bool]:
    """Return the tokens of a statement as far as they are certain, and whether those are all."""
    groups: list[list[Token]] = [[]]
    placeholders = itertools.count()
    for index, match in enumerate(_TOKEN[mysql].finditer(sql)):
        kind = str(match.lastgroup)
        if kind == "doubtful" or index >= _MAX_TOKENS or len(groups) > _MAX_DEPTH:
            return groups[0], False
        if match[0] in (b"(", b"["):
            groups.append([])
            groups[-2].append(Token(match[0].decode(), children=groups[-1]))
        elif match[0] in (b")", b"]") and len(groups) > 1:
            groups.pop()
        elif kind in ("parameter", "placeholder"):
            groups[-1].append(Token(parameter=next(placeholders) if mysql else int(match[kind]) - 1))
        elif kind != "comment":
            groups[-1].append(_token(kind, match[kind]))
    return groups[0], len(groups) == 1


def _token(kind: str, text: bytes) -> Token:
    if kind == "symbol":
        return Token(text.decode())
    if kind == "name":
        name = tuple(b"".join(part).decode(errors="replace") for part in _NAME_PART.findall(text.lower()))
        word = name[0] if len(name) == 1 and text[0] not in b'"`' else ""
        return Token(value=_CONSTANTS[word]) if word in _CONSTANTS else Token(word, name)
    if kind == "escaped":
        text = _ESCAPE.sub(lambda escape: escape[2] or _ESCAPED_BYTES.get(escape[1], escape[1]), text)
    elif kind == "string":
        text = text.replace(b"''", b"'")
    return Token(value=opaque_value(text) if kind == "binary" else text_value(text))


def flatten(tokens: Sequence[Token]) -> Iterator[Token]:
    """Yield the tokens in the order of the text, with a closing parenthesis at the end of each group."""
    for token in tokens:
        yield token
        if token.children:
            yield from flatten(token.children)
            yield Token(")")


def find(tokens: Sequence[Token], *words: str) -> int:
    """Return the position of the first of some words outside of any group, or else the number of tokens."""
    return next((index for index, token in enumerate(tokens) if token.word in words), len(tokens))


def split(tokens: Sequence[Token], separator: str = ",") -> list[list[Token]]:
    """Return the parts between the separators outside of any group. Empty parts are left out."""
    parts = itertools.groupby(tokens, lambda token: token.word == separator)
    return [list(part) for is_separator, part in parts if not is_separator]

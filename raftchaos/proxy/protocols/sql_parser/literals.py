"""Replaces the literals and parameters of a statement by numbered *slots*.

sqlglot's tokenizer would take longer for this than all else together, on every call of a driver that puts the values
into the text. The servers' default quoting rules are assumed: a backslash escapes in MySQL, and in PostgreSQL only
within `E'...'`.
"""

import itertools
import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from raftchaos.proxy.calls.writes import COMPUTED, Value, opaque_value, text_value

FIRST_SLOT: Final = 1000
"""The number of the first slot. It tells slots from the small numbers that sqlglot adds as default arguments."""
_MAX_SLOTS: Final = 20_000

_WORD: Final = rb"[a-z_\x80-\xff][\w$\x80-\xff]*+"
_PLAIN_PUNCTUATION: Final = rb"[\s,()=]++"
"""Characters that can begin no other token. Taking them, and qualified names, at once speeds up lists of columns."""
_COMMON_TOKENS: Final = rb"""
    | (?P<binary>0x[\da-f]++|[xb]'[\da-f]*+') | (?P<number>(?:\d++\.?\d*+|\.\d++)(?:e[-+]?\d++)?)"""
_POSTGRESQL_TOKENS: Final = rb"""
    (?P<comment>--[^\r\n]*+|/\*(?:(?!/\*).)*?\*/) | \$(?P<parameter>\d{1,5})
    | e'(?P<escaped>(?:[^'\\]++|\\.|'')*)' | n?'(?P<string>(?:[^']++|'')*)'
    | (?P<tag>\$\w{0,63}+\$)(?P<verbatim>.*?)(?P=tag) %(common)s
    | (?P<code>(?:"[^"]*+"(?:\."[^"]*+")? | %(plain)s | (?![ebnx]')%(word)s
        | (?!--|/\*|\.\d)[^\w'"$\x80-\xff])++)"""
_MYSQL_TOKENS: Final = rb"""
    (?P<comment>(?:--(?=\s)|\#)[^\n]*+|/\*M?!\d*+|/\*.*?\*/|\*/(?!\*)|%(charset)s) | (?P<placeholder>\?)
    | (?P<name>(?!0[xb]|\d++e[-+]?\d)\d++%(word)s)
    | n?(?P<quote>['"])(?P<escaped>(?:[^'"\\]++|\\.|(?P=quote){2}|(?!(?P=quote))['"])*)(?P=quote) %(common)s
    | (?P<code>(?:`[^`]*+`(?:\.`[^`]*+`)? | %(plain)s | (?![bnx]'|%(charset)s)%(word)s
        | (?!--\s|/\*|\*/(?!\*)|\.\d)[^\w'"`?\#\x80-\xff])++)"""
"""MySQL executes the content of a comment that begins with `/*!`, so only its delimiters count as a comment."""
_PARTS: Final = {
    b"word": _WORD,
    b"plain": _PLAIN_PUNCTUATION,
    b"common": _COMMON_TOKENS,
    b"charset": rb"_(?:binary|utf8\w*+)(?=\s?x?')",
}
_TOKEN: Final = {
    mysql: re.compile(tokens % _PARTS, re.DOTALL | re.IGNORECASE | re.VERBOSE)
    for mysql, tokens in ((False, _POSTGRESQL_TOKENS), (True, _MYSQL_TOKENS))
}
_TEXT_POSITION: Final = re.compile(rb"\b(?:escape|against\s?\()\Z", re.IGNORECASE)
"""The code after which sqlglot accepts a text, but no number."""
_ROW: Final = r"\((?:[^()]|\([\s\d,]*+\))*\)"
_FURTHER_ROWS: Final = re.compile(
    rf"insert\s[^()]*?(?:\([^()]*+\)\s*+)?\bvalues\s*+{_ROW}\s*+,\s*+{_ROW}"
    rf"(?P<rest>(?:\s*+,\s*+{_ROW})+)\s*+(?:returning\b|\Z)",
    re.IGNORECASE,
)
"""The rows of a plain INSERT after its second, if they have no subquery. Of them, only the number matters."""
_FURTHER_VALUES: Final = re.compile(
    r"(\bin\s*+\((?:\s*+'?\d++'?[\w: ]*+,){15}\s*+'?\d++'?[\w: ]*+)(?:,\s*+'?\d++'?[\w: ]*+)+(?=\))", re.IGNORECASE
)
"""A list of values after IN. Those after the 16th, which follow the group, change no fact of a SELECT."""
_KEPT_LIST_VALUES: Final = 16
_ESCAPE: Final = re.compile(rb"\\(.)|'(')", re.DOTALL)
_ESCAPED_BYTES: Final = {b"0": b"\0", b"b": b"\b", b"n": b"\n", b"r": b"\r", b"t": b"\t", b"Z": b"\x1a"}


class SeparatedStatement(NamedTuple):
    """A statement whose values are apart from its text."""

    shape: str
    """The text without comments, in which each value is a literal that holds the number of its slot."""
    slots: Sequence[re.Match[bytes] | int]
    """For each slot, the literal, or the position of the parameter from 0."""
    omitted_rows: int = 0
    """The number of rows of an INSERT that the shape leaves out."""

    @property
    def parameter_count(self) -> int:
        """The number of parameters that a client must supply."""
        return 1 + max((slot for slot in self.slots if isinstance(slot, int)), default=-1)

    def value(self, parameters: Sequence[Value], slot_number: int) -> Value:
        """Return the value in a slot, or `COMPUTED` if it is unknown. `parameters` may lack the last ones."""
        if not 0 <= slot_number - FIRST_SLOT < len(self.slots):
            return COMPUTED
        slot = self.slots[slot_number - FIRST_SLOT]
        if isinstance(slot, int):
            return parameters[slot] if 0 <= slot < len(parameters) else COMPUTED
        kind = str(slot.lastgroup)
        text = slot[kind]
        if kind == "escaped":
            text = _ESCAPE.sub(lambda escape: escape[2] or _ESCAPED_BYTES.get(escape[1], escape[1]), text)
        elif kind == "string":
            text = text.replace(b"''", b"'")
        return opaque_value(text) if kind == "binary" else text_value(text)


def separate_values(sql: bytes, *, mysql: bool) -> SeparatedStatement | None:
    """Return the shape and the values of a statement, or None if it has too many, or if one's end is uncertain."""
    pieces = []
    slots: list[re.Match[bytes] | int] = []
    placeholders = itertools.count()
    offset = 0
    while offset < len(sql):
        token = _TOKEN[mysql].match(sql, offset)
        if token is None or len(slots) > _MAX_SLOTS:
            return None
        offset = token.end()
        kind = token.lastgroup
        if kind in ("code", "name", "comment"):
            pieces.append(b" " if kind == "comment" else token[0])
            continue
        is_text = kind in ("escaped", "string", "verbatim")
        if kind in ("parameter", "placeholder") and pieces:
            is_text = _TEXT_POSITION.search(pieces[-1].rstrip()[-len(b" against (") :]) is not None
        pieces.append((b" '%d' " if is_text else b" %d ") % (FIRST_SLOT + len(slots)))
        if kind == "parameter":
            slots.append(int(token[kind]) - 1)
        else:
            slots.append(next(placeholders) if kind == "placeholder" else token)
    shape = b"".join(pieces).decode(errors="replace").strip("; \t\r\n")
    if shape[: len("select")].lower() == "select":
        may_have_long_list = len(slots) > _KEPT_LIST_VALUES
        return SeparatedStatement(_FURTHER_VALUES.sub(r"\1", shape) if may_have_long_list else shape, slots)
    if (rows := _FURTHER_ROWS.match(shape)) is None:
        return SeparatedStatement(shape, slots)
    short_shape = shape[: rows.start("rest")] + shape[rows.end("rest") :]
    return SeparatedStatement(short_shape, slots, omitted_rows=len(re.findall(_ROW, rows["rest"])))

"""Turns the values of rows into cells, which a report or a recording may contain.

Only three things are kept as they are: flags, short words in columns of states, and the amounts by which quantities
change. None of them is kept if the name of the column suggests a secret or personal data, and no flag or state if that
of its table does.
"""

import functools
import hashlib
import math
import re
import secrets
from decimal import Decimal, InvalidOperation
from enum import Enum, auto
from typing import Final, NamedTuple

from raftchaos.proxy.calls.writes import number_value, text_value
from raftchaos.proxy.results.calls import ValueKind
from raftchaos.scan.history.classifier import names_state, words_of
from raftchaos.scan.model.rows import Cell, CellChange, CellKind

_HASH_KEY: Final = secrets.token_bytes()
"""The key of the digests. It is never stored, so nobody can test a guessed value against a digest."""
_HASH_BYTES: Final = 8
_STATE: Final = re.compile(r"[a-z]{1,12}([ _-][a-z]{1,12}){0,2}|[A-Z]{1,12}([ _-][A-Z]{1,12}){0,2}")
"""Up to three words in one case, which excludes names, addresses and tokens."""
_PRIVATE_WORDS: Final = re.compile(
    r"passw|passph|passc|passp|pwd|secret|token|credential|birth|phone|mobile|salary|income|gender|religio|ethnic"
    r"|marital|medic|patient|health|diagnos|address"
    r"|\b(pass|key|pin|[ht]?otp|ssn|tax id|iban|cvv|cvc|zip|postal|postcode|tel|fax|age|dob|sex|lat|latitude|lng|lon"
    r"|longitude|ip|home|billing state|shipping state)\b"
    r"|\b(code|number|num|no|card)$"
)
_COUNTABLE_KINDS: Final = (CellKind.NUMBER, CellKind.EMPTY)
"""The kinds of old value from which a difference is computed. Many counters begin as NULL, which counts as 0."""
_FLAG_TEXTS: Final = {"t": "true", "true": "true", "1": "true", "f": "false", "false": "false", "0": "false"}


class ColumnType(Enum):
    """The kind of values that a column is declared to have."""

    NUMBER = auto()
    REFERENCE = auto()
    """A part of a primary or a foreign key, or a number that a sequence hands out."""
    TIME = auto()
    FLAG = auto()
    OTHER = auto()


class Column(NamedTuple):
    """A column of a table."""

    name: str
    type: ColumnType


def new_cell(table: str, column: Column, value: object) -> CellChange:
    """Return the value that a column has in a new row."""
    return CellChange(column.name, before=None, after=_cell(table, column, value))


def updated_cell(table: str, column: Column, old_value: object, new_value: object) -> CellChange:
    """Return the values that a column has in two versions of a row."""
    before = _cell(table, column, old_value)
    after = before if old_value == new_value else _cell(table, column, new_value)
    difference = None
    if after.kind is CellKind.NUMBER and before.kind in _COUNTABLE_KINDS and not is_private(column.name):
        old_number = _number_in(old_value or 0)
        new_number = _number_in(new_value)
        if old_number is not None and new_number is not None:
            difference = float(new_number - old_number)
    return CellChange(column.name, before, after, is_changed=old_value != new_value, difference=difference)


def _cell(table: str, column: Column, value: object) -> Cell:
    if value is None or value in ("", b""):
        return Cell(CellKind.EMPTY)
    text = value.hex() if isinstance(value, bytes) else str(value)
    number = _number_in(value) if column.type is ColumnType.NUMBER else None
    content = text.encode(errors="surrogatepass")
    parsed = text_value(content) if number is None else number_value(number)
    digest = hashlib.blake2b(parsed.fingerprint, key=_HASH_KEY, digest_size=_HASH_BYTES).hexdigest()
    if column.type is ColumnType.REFERENCE or _names_reference(column.name):
        return Cell(CellKind.REFERENCE, digest)
    if column.type is ColumnType.TIME or parsed.kind is ValueKind.TIME:
        return Cell(CellKind.TIME)
    if column.type is ColumnType.NUMBER:
        return Cell(CellKind.NUMBER, digest)
    if parsed.kind is ValueKind.DOCUMENT:
        return Cell(CellKind.DOCUMENT, digest)
    if is_private(column.name) or is_private(table):
        return Cell(CellKind.OTHER, digest)
    if column.type is ColumnType.FLAG and text.lower() in _FLAG_TEXTS:
        return Cell(CellKind.FLAG, digest, _FLAG_TEXTS[text.lower()])
    if names_state(column.name) and _STATE.fullmatch(text):
        return Cell(CellKind.STATE, digest, text)
    return Cell(CellKind.OTHER, digest)


def _number_in(value: object) -> Decimal | None:
    """Return a value as a finite number, or None if it is not one, such as an amount with a currency sign."""
    try:
        number = Decimal(str(value))
    except InvalidOperation:
        return None
    return number if number.is_finite() and math.isfinite(2 * float(number)) else None


@functools.lru_cache(maxsize=4096)
def _names_reference(column: str) -> bool:
    """Return whether a column is named like a key. Many schemas declare no foreign keys."""
    return words_of(column)[-1:] == ["id"]


@functools.lru_cache(maxsize=4096)
def is_private(name: str) -> bool:
    """Return whether the name of a column, a table or a field suggests a secret or personal data."""
    return _PRIVATE_WORDS.search(" ".join(words_of(name))) is not None

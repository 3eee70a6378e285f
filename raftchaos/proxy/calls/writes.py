"""The content of a write as a protocol filter reads it. The recorder turns it into a `Change` with keyed digests.

Numbers and texts are normalized first, so that their digests do not depend on the driver.
"""

import functools
import hashlib
import re
import time
from collections.abc import Iterable
from decimal import Decimal
from typing import Final, NamedTuple

from raftchaos.proxy.results.calls import ConditionKind, ValueKind, WriteOperation

MAX_ASSIGNMENTS: Final = 64
"""The number of columns that are listed for one write. It bounds the size of a trace."""
MAX_CONDITIONS: Final = 24
MAX_TABLES: Final = 32
"""The numbers of conditions, of tables that are read, and of tables that are written, that are listed for one call."""
HIDDEN_NAME: Final = "*"
"""The replacement for a name that may be data."""

_HASH_BYTES: Final = 16
_MAX_SCALAR_BYTES: Final = 64  # A longer text is neither a number nor a time.
_CACHED_SCALARS: Final = 1024  # The queries of one request repeat a few IDs and flags.
_UNITS_PER_SECOND: Final = (1, 10**3, 10**6, 10**9)
_CURRENT_TIME_SECONDS: Final = 400 * 86400  # This includes the expiry of something that lasts a year.
_NUMBER: Final = re.compile(rb"[-+]?(?:(?:0|[1-9]\d{0,19})(?:\.\d*)?|\.\d+)(?:[eE](?:[-+]\d{1,3}|0))?")
"""An exponent needs a sign unless it is 0, because 12e45 may be a hexadecimal token."""
_NUMBERED_LABEL: Final = re.compile(
    rb"(?:[A-Za-z]{1,12}[-_/#]){1,2}(?:\d{1,8}[-/]){0,2}\d{1,9}"  # INV-2026-42
    rb"|(?![A-F]+\d+\Z)[A-Z#]{1,5}(?:\d{1,8}[-/])?\d{3,9}"  # INV0042, unless it is hexadecimal
    rb"|\d{2,8}[-/]\d{3,9}|0\d{1,9}"  # 2026-0042 and 0042
)
_TIME: Final = re.compile(
    rb"\d{4}-\d\d-\d\d(?:[ T]\d\d:\d\d.*)?|-?\d{1,3}:\d\d:\d\d(?:[-+.Z][-+:\dZ]*)?"
    rb"|(?:-?[\d.]++ (?:year|mon|month|week|day|hour|minute|second)s?,? ?)+[\d:.]*"
)
_MAX_COUNTED_BYTES: Final = 64 * 1024  # This bounds the time for counting the items of a document.
_ITEM_OR_KEY: Final = re.compile(rb'(?:"(?:[^"\\]|\\.)*+"?|[^\s,:\[\]{}"]++)(\s*+:)?')
"""A value in JSON or in an array of PostgreSQL. The group has the colon that follows a key."""
_UUID: Final = re.compile(rb"[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}")
_WORDS: Final = re.compile(r"(?![a-f]{8,}\Z)_{0,2}[A-Za-z][a-z]{0,19}+(?:[-_A-Z][a-z]{1,19}+){0,5}(?:ID|URL)?")


class Value(NamedTuple):
    """A value that a write assigns. Equal values have equal fingerprints, however the client has encoded them."""

    kind: ValueKind
    fingerprint: bytes
    """A hash without a key, which must not leave the proxy. It is empty if the value is unknown."""
    number: Decimal | None = None
    item_count: int | None = None
    """The number of plain values in a document, if it is known."""


class Write(NamedTuple):
    """The counterpart of `raftchaos.proxy.results.calls.Change` within the proxy."""

    operation: WriteOperation
    table: str
    row_fingerprint: bytes = b""
    assignments: tuple[tuple[str, Value], ...] = ()
    ttl_seconds: float | None = None
    item_count: int | None = None
    """The number of rows or items that the write changes if its reply shows success but has no count."""
    has_uncounted_updates: bool = False
    """Whether it may change something although its reply counts nothing, as ZADD does with the score of a member."""
    rows_changed: int | None = None
    returns_result: bool = False
    is_conditional: bool = False


class ColumnTest(NamedTuple):
    """The counterpart of `raftchaos.proxy.results.calls.RowCondition` within the proxy."""

    table: str
    column: str
    kind: ConditionKind
    fingerprint: bytes = b""


class Access(NamedTuple):
    """The tables or collections that a call uses, and the conditions by which it selects their rows."""

    tables_read: tuple[str, ...] = ()
    tables_written: tuple[str, ...] = ()
    conditions: tuple[ColumnTest, ...] = ()


def fingerprint(parts: Iterable[bytes]) -> bytes:
    """Return a hash of a sequence of byte strings."""
    return hashlib.blake2b(b"".join(len(part).to_bytes(4) + part for part in parts), digest_size=_HASH_BYTES).digest()


def opaque_value(content: bytes, kind: ValueKind = ValueKind.CONSTANT) -> Value:
    """Return a value of a known kind, without interpreting its content."""
    return Value(kind, fingerprint([content]))


def document_value(content: bytes, item_count: int | None) -> Value:
    """Return the value of an array or an object that has a number of plain values at any depth."""
    return Value(ValueKind.DOCUMENT, fingerprint([content]), item_count=item_count)


COMPUTED: Final = Value(ValueKind.COMPUTED, b"")
NULL: Final = Value(ValueKind.CONSTANT, fingerprint([]))
TRUE: Final = opaque_value(b"true")
FALSE: Final = opaque_value(b"false")


def is_current_time(unix_seconds: float) -> bool:
    """Return whether a number is close enough to the current Unix time to be taken for a time."""
    return abs(unix_seconds - time.time()) < _CURRENT_TIME_SECONDS


def number_value(number: Decimal | float) -> Value:
    """Return the value of a number, which is the same for 1, 1.0 and 1.00."""
    exact = Decimal(str(number))
    if not exact.is_finite():
        return opaque_value(str(exact).encode())
    is_time = any(is_current_time(float(exact) / units) for units in _UNITS_PER_SECOND)
    content = str(exact.normalize() or 0).encode()
    return Value(ValueKind.TIME if is_time else ValueKind.NUMBER, fingerprint([b"number", content]), exact)


def text_value(text: bytes) -> Value:
    """Return the value of a text, whose form decides its kind. Many clients send all values as text."""
    if text[:1] + text[-1:] in (b"{}", b"[]"):
        item_count = _ITEM_OR_KEY.findall(text).count(b"") if len(text) <= _MAX_COUNTED_BYTES else None
        return document_value(text, item_count)
    if len(text) > _MAX_SCALAR_BYTES:
        return opaque_value(text)
    return _scalar_value(text)


@functools.lru_cache(_CACHED_SCALARS)
def _scalar_value(text: bytes) -> Value:
    if _UUID.fullmatch(text):  # Some drivers leave out the hyphens.
        return opaque_value(text.replace(b"-", b""))
    if _NUMBER.fullmatch(text):
        return number_value(Decimal(text.decode()))
    if _TIME.fullmatch(text):
        return opaque_value(text, ValueKind.TIME)
    return opaque_value(text, ValueKind.NUMBER if _NUMBERED_LABEL.fullmatch(text) else ValueKind.CONSTANT)


def increment(amount: Value, sign: int = 1) -> Value:
    """Return the assignment that adds an amount, or subtracts it if `sign` is -1."""
    if not amount.number:
        return COMPUTED
    kind = ValueKind.INCREMENT if amount.number * sign > 0 else ValueKind.DECREMENT
    return Value(kind, number_value(abs(amount.number)).fingerprint)


STEP_OF_ONE: Final = increment(number_value(1))


def public_name(name: str) -> str:
    """Return the name of a field or a key if it consists of words, and otherwise `HIDDEN_NAME`."""
    return name if len(name) <= _MAX_SCALAR_BYTES and _WORDS.fullmatch(name) else HIDDEN_NAME

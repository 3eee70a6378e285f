"""Decides which primary keys a report may show: integers that only identify a row, and the start of a UUID.

A key may also be an email address, a phone number, or a token with which anyone can log in. So the value, the name of
its column and that of its table must all look harmless.
"""

import re
from collections.abc import Sequence
from typing import Final

from raftchaos.scan.databases.cells import Column, ColumnType
from raftchaos.scan.databases.snapshots import RowVersions
from raftchaos.scan.history.classifier import words_of

_INTEGER: Final = re.compile(r"-?\d{1,19}")
_UUID: Final = re.compile(r"(?i)[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}")
_SHOWN_UUID_LENGTH: Final = 8
"""The number of a UUID's characters that are shown: enough to find the row. The whole value may be a secret token."""
_IDENTIFIER_WORDS: Final = ("id", "uuid", "guid", "pk")
_PRIVATE_WORDS: Final = re.compile(
    r"session|token|secret|credential|passw|nonce|invit|verif|confirm|reset|recover|magic|cache|passport|national"
    r"|phone|\b(api)?keys?\b|\b(otps?|codes?|links?|grants?|tax|ssn)\b"
)


def has_primary_key(row: RowVersions) -> bool:
    """Return whether a row has a key of its own. Without one, a change looks like a deletion and an insertion."""
    return not any(isinstance(part, tuple) for part in _parts_of(row))


def public_key(table: str, columns: Sequence[Column], row: RowVersions) -> str | None:
    """Return the primary key of a row as a text, such as "7" or "7/12", or None if a report must not show it."""
    if not has_primary_key(row) or _is_private(table):
        return None
    values = row.before or row.after or ()
    texts = []
    for part in _parts_of(row):
        text = str(part)
        # A snapshot does not say which columns form the key, so each candidate must have a harmless name.
        names = [
            column.name
            for column, value in zip(columns, values, strict=True)
            if column.type is ColumnType.REFERENCE and value == part
        ]
        if not (_INTEGER.fullmatch(text) or _UUID.fullmatch(text)) or not names or not all(map(_is_identifier, names)):
            return None
        # A single key with another name than that of its table is likely a person's ID in another system.
        if len(_parts_of(row)) == 1 and not any(_names_own_row(name, table) for name in names):
            return None
        texts.append(text if _INTEGER.fullmatch(text) else f"{text[:_SHOWN_UUID_LENGTH]}…")
    return "/".join(texts)


def _parts_of(row: RowVersions) -> tuple[object, ...]:
    return row.key if isinstance(row.key, tuple) else (row.key,)


def _is_identifier(column: str) -> bool:
    return any(word in _IDENTIFIER_WORDS for word in words_of(column)[-1:]) and not _is_private(column)


def _names_own_row(column: str, table: str) -> bool:
    """Return whether a column is named like `id`, or like `order_id` in the table `orders`."""
    return "".join(words_of(column)[:-1]).removesuffix("y") in "".join(words_of(table))


def _is_private(name: str) -> bool:
    return _PRIVATE_WORDS.search(" ".join(words_of(name))) is not None

"""Hides known secret values in text and in records.

`raftchaos.common.schema.secrets` hides whole fields, whatever they contain. This module hides given values, wherever
they occur.
"""

import contextlib
import dataclasses
import html
import json
import re
from collections.abc import Container, Iterable, Mapping
from functools import cache
from typing import Any, Final, Literal, get_args, get_origin
from urllib.parse import quote, quote_plus, unquote, urlsplit

from msgspec import Struct, structs

MASK: Final = "***"
MIN_SECRET_LENGTH: Final = 4
"""Shorter text, such as the ID 7, protects nothing, and occurs by chance in almost every excerpt."""
_ELLIPSIS: Final = "…"


def spellings(value: str) -> set[str]:
    """Return the forms in which a response or an excerpt may repeat a value."""
    forms: set[str] = set()
    # A service may repeat a credential without its scheme, such as "Bearer".
    for text in (value, value.partition(" ")[2]):
        forms |= {text, quote(text), quote(text, safe=""), quote_plus(text), html.escape(text)}
        forms |= {json.dumps(text)[1:-1], json.dumps(text, ensure_ascii=False)[1:-1], " ".join(text.split())}
    return forms - {""}


def _with_url_parts(value: str) -> list[str]:
    """Return a value and, if it is a URL, the parts that a request sends separately."""
    with contextlib.suppress(ValueError):
        url = urlsplit(value)
        if url.netloc:
            return [value, url.path, unquote(url.path), url.query, url.password or ""]
    return [value]


class Concealer:
    """Replaces some values, in all their spellings, by placeholders."""

    def __init__(self, placeholders: Mapping[str, str], names: Container[str] = ()) -> None:
        """Create a concealer.

        Args:
            placeholders: The text that stands for each value.
            names: Strings that identify something, and stay as they are even if they contain one of the values.
        """
        self._names = names
        self._placeholders = {
            spelling: placeholder
            for value, placeholder in placeholders.items()
            for filtered in (value, value.strip(), value.upper(), value.lower())  # The filters of expressions.
            for spelling in spellings(filtered)
            if len(spelling) >= MIN_SECRET_LENGTH
        }
        # Where one value contains another, the longer one has to match.
        longest_first = sorted(self._placeholders, key=len, reverse=True)
        self._pattern = re.compile("|".join(map(re.escape, longest_first))) if longest_first else None

    @classmethod
    def masking(cls, values: Iterable[str], names: Container[str] = ()) -> Concealer:
        """Return a concealer for what others say about the values. It uses `MASK`, so no text outgrows its limit."""
        return cls({part: MASK for value in values for part in _with_url_parts(value)}, names)

    def conceal[T](self, value: T) -> T:
        """Return a copy of a text, a record or plain data without the values. Keys and choices stay as they are."""
        concealed: T = value if self._pattern is None else self._walk(value)
        return concealed

    def _walk(self, value: Any) -> Any:
        if type(value) is str:  # Members of enumerations are strings too.
            return value if value in self._names else self._conceal_text(value)
        if isinstance(value, Struct):
            fields = {name: self._walk(getattr(value, name)) for name in _free_fields(type(value))}
            return structs.replace(value, **fields)
        if dataclasses.is_dataclass(value) and not isinstance(value, type):
            return dataclasses.replace(value, **self._walk(vars(value)))
        if isinstance(value, dict):
            return {key: self._walk(child) for key, child in value.items()}
        if isinstance(value, list | tuple):
            children = map(self._walk, value)
            return type(value)(*children) if hasattr(value, "_fields") else type(value)(children)
        return value

    def _conceal_text(self, text: str) -> str:
        assert self._pattern is not None
        pieces = self._pattern.sub(lambda match: self._placeholders[match[0]], text).split(_ELLIPSIS)
        for index in range(len(pieces) - 1):
            pieces[index] = self._mask_cut_value(pieces[index], 1)
            pieces[index + 1] = self._mask_cut_value(pieces[index + 1], -1)
        return _ELLIPSIS.join(pieces)

    def _mask_cut_value(self, text: str, direction: Literal[1, -1]) -> str:
        """Mask what is left of a value where a text was cut off: at its end (direction 1) or its beginning (-1)."""
        oriented_text = text[::direction]
        oriented_spellings = [spelling[::direction] for spelling in self._placeholders]
        first_start = max(0, len(text) - max(map(len, oriented_spellings)))
        for start in range(first_start, len(text) - MIN_SECRET_LENGTH + 1):
            if any(spelling.startswith(oriented_text[start:]) for spelling in oriented_spellings):
                return (oriented_text[:start] + MASK)[::direction]
        return text


@cache
def _free_fields(record_type: type[Struct]) -> tuple[str, ...]:
    """Return the names of the fields that are not restricted to a choice of words."""
    return tuple(field.name for field in structs.fields(record_type) if not _is_choice(field.type))


def _is_choice(hint: Any) -> bool:
    return get_origin(hint) is Literal or any(map(_is_choice, get_args(hint)))

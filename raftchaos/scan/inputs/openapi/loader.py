"""Turns the text of an OpenAPI document, in JSON or YAML 1.2, into plain data.

Unlike raftchaos' own files, such a document may have aliases and merge keys (`<<`), since generators write them. A few
nested aliases can stand for gigabytes, so their size is added up before anything is expanded.

The values of a schema of the type `string` are the text that was typed, even if it looks like a number.
"""

import json
import re
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import yaml

from raftchaos.common.schema.errors import quote_name
from raftchaos.common.schema.syntax import TextSyntaxError, parse_events, resolve_scalar

MAX_DEPTH: Final = 100
MAX_ALIASED_CHARACTERS: Final = 4 * 1024 * 1024
"""The amount of text that all aliases together may stand for."""
_VALUE_FIELDS: Final = frozenset({"const", "default", "enum", "example", "examples", "x-example"})
"""The fields of a schema or a parameter that hold values of its type."""
_LEADING_ZERO: Final = re.compile(r"0[0-9]+")
"""A postal code or an ID. No number is written like that in JSON, which the service receives."""
_STRING_TAG: Final = "tag:yaml.org,2002:str"


class _Unquoted(str):
    """A scalar whose type is not yet decided."""

    __slots__ = ()


class _Entry(NamedTuple):
    value: Any
    line: int
    """The line of its key."""


class _Node(NamedTuple):
    value: Any
    size: int
    """The approximate number of characters, with all aliases written out."""
    height: int


def decode(content: bytes) -> str:
    """Return the text of a file in UTF-8, UTF-16 or UTF-32."""
    return content.decode(json.detect_encoding(content), errors="replace")


def load(text: str, file: str) -> Any:
    """Return the first document in a text, or None. Raises `TextSyntaxError`, also if a limit is exceeded."""
    events = parse_events(text, file)
    for event in events:
        if isinstance(event, yaml.DocumentStartEvent):
            return _resolve(_Composer(events).compose(next(events), 0).value, None)
    return None


class _Composer:
    """Builds a tree from events, in which an alias shares the value of its anchor."""

    def __init__(self, events: Iterator[Any]) -> None:
        self._events = events
        self._anchors: dict[str, _Node] = {}
        self._aliased_size = 0

    def compose(self, event: Any, depth: int) -> _Node:
        """Return the value that begins with `event`, inside `depth` lists and mappings."""
        if isinstance(event, yaml.AliasEvent):
            return self._follow(event, depth)
        if isinstance(event, yaml.ScalarEvent):
            is_text = event.style or event.tag == _STRING_TAG
            node = _Node(event.value if is_text else _Unquoted(event.value), len(event.value) + 2, 0)
        else:
            _check_depth(event, depth + 1)
            children = []
            lines = []
            while not isinstance(child_event := next(self._events), yaml.CollectionEndEvent):
                children.append(self.compose(child_event, depth + 1))
                lines.append(child_event.start_mark.line + 1)
            values = [child.value for child in children]
            node = _Node(
                values if isinstance(event, yaml.SequenceStartEvent) else _mapping(values, lines, event),
                size=2 + sum(child.size for child in children),
                height=1 + max((child.height for child in children), default=0),
            )
        if event.anchor is not None:
            self._anchors[event.anchor] = node
        return node

    def _follow(self, alias: Any, depth: int) -> _Node:
        line = alias.start_mark.line + 1
        node = self._anchors.get(alias.anchor)
        if node is None:
            raise TextSyntaxError(line, "an alias of no earlier value", "a complete value with that anchor, or $ref")
        self._aliased_size += node.size
        if self._aliased_size > MAX_ALIASED_CHARACTERS:
            found = f"aliases that stand for more than {MAX_ALIASED_CHARACTERS:,} characters"
            raise TextSyntaxError(line, found, "fewer aliases; use $ref")
        _check_depth(alias, depth + node.height)
        return node


def _check_depth(event: Any, depth: int) -> None:
    if depth > MAX_DEPTH:
        raise TextSyntaxError(
            event.start_mark.line + 1, f"more than {MAX_DEPTH} levels", "a less deeply nested document"
        )


def _mapping(keys_and_values: list[Any], lines: list[int], start: Any) -> dict[str, Any]:
    """Return a mapping whose own keys override the merged ones. `lines` has the line of each key and value."""
    merged: dict[str, _Entry] = {}
    own: dict[str, _Entry] = {}
    for key, value, line in zip(keys_and_values[::2], keys_and_values[1::2], lines[::2], strict=True):
        if not isinstance(key, str):
            found = "a mapping with a list or a mapping as a key"
            raise TextSyntaxError(start.start_mark.line + 1, found, "text; a value that begins with { needs quotes")
        if key == "<<" and isinstance(key, _Unquoted):
            inherited: dict[str, Any] = {}
            for source in reversed(value if isinstance(value, list) else [value]):
                inherited.update(source if isinstance(source, dict) else {})
            for name, inherited_value in inherited.items():
                _add_entry(merged, name, _Entry(inherited_value, line))
        else:
            _add_entry(own, str(key), _Entry(value, line))
    return {key: entry.value for key, entry in (merged | own).items()}


def _add_entry(entries: dict[str, _Entry], key: str, entry: _Entry) -> None:
    """Add an entry, or refuse it if it would replace another value. An exact repetition loses nothing."""
    first = entries.setdefault(key, entry)
    if first is not entry and first.value != entry.value:
        found = f"the key {quote_name(key)} again (as in line {first.line})"
        raise TextSyntaxError(entry.line, found, "each key once; join the two definitions")


def _resolve(value: Any, declared_type: str | None) -> Any:
    """Return a value with the types of its scalars decided. `declared_type` is that of a schema which it belongs to."""
    if isinstance(value, list):
        return [_resolve(item, declared_type) for item in value]
    if isinstance(value, dict):
        own_type = _scalar_type(value) or _scalar_type(value.get("schema"))
        return {
            key: _resolve(child, declared_type or (own_type if key in _VALUE_FIELDS else None))
            for key, child in value.items()
        }
    if not isinstance(value, _Unquoted):
        return value
    text = str(value)
    try:
        resolved = resolve_scalar(text)
    except OverflowError:  # Generators write the largest float in full, as the maximum of a number.
        resolved = float(text) if text[1] not in "ox" else text
    if resolved is not None and (declared_type == "string" or (not declared_type and _LEADING_ZERO.fullmatch(text))):
        return text
    return resolved


def _scalar_type(schema: object) -> str | None:
    """Return the only type of scalar that a schema allows, apart from null, or None if it has no such type."""
    declared = schema.get("type") if isinstance(schema, dict) else None
    types = [name for name in (declared if isinstance(declared, list) else [declared]) if name != "null"]
    return str(types[0]) if len(types) == 1 and types[0] in ("string", "integer", "number") else None

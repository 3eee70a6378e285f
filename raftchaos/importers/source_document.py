"""Parsing of other tools' YAML and JSON documents, with tracking of which fields a translator has consumed.

A *translator* converts such a *source document* into raftchaos documents. It reads the source document through
`SourceNode`, which *consumes* (removes) each field as it is read. Every field that remains at the end is reported as
*lost* (not carried over), with its line number. Thus no field is dropped silently, even if raftchaos does not know it.
A report about a field is called a *remark*. See DESIGN.md.
"""

from __future__ import annotations

import datetime
import json
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar

import yaml

from raftchaos import limits
from raftchaos.importers.ignored_fields import ALL_REMAINING, IgnoredField
from raftchaos.importers.units import parse_number, parse_percentage, parse_seconds, parse_size
from raftchaos.model.schema.errors import (
    ROOT_PATH_TEXT,
    Path,
    Problem,
    format_path,
    format_value,
    invalid_document_error,
)
from raftchaos.model.schema.violations import InvalidSyntax

_MAX_VALUES: Final = 50_000
"""The maximum number of values in one file, after YAML aliases are expanded.

A few lines of aliases can expand to billions of values.
"""
_MAX_CHARACTERS: Final = 16 * limits.MAX_DOCUMENT_BYTES
"""The maximum total length of the strings in one file, after YAML aliases are expanded."""

_BOOLEANS: Final = {"true": True, "false": False}
T = TypeVar("T")

_YAML_LOADER: Final[Any] = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


@dataclass(frozen=True, slots=True)
class Remark:
    """A note about how a field of a source document was translated, with the field's location."""

    file: str
    line: int
    path: str
    text: str

    def __str__(self) -> str:
        return f"{self.file}:{self.line}: {self.path}: {self.text}"


@dataclass(slots=True)
class Remarks:
    """The remarks of an import by category. Each dictionary serves as an ordered set."""

    lost: dict[Remark, None] = field(default_factory=dict)
    """Fields that could not be carried over."""
    approximated: dict[Remark, None] = field(default_factory=dict)
    """Fields that were approximated, and that the user should check."""
    ignored: dict[Remark, None] = field(default_factory=dict)
    """Fields that do not affect the experiment."""


@dataclass(frozen=True, slots=True)
class DocumentContext:
    """The YAML tree of a source document, with methods that locate fields by path and record remarks about them."""

    file: str
    node: yaml.Node
    remarks: Remarks
    _children_cache: dict[yaml.Node, dict[str | int, yaml.Node]] = field(default_factory=dict)
    """The children of each visited node.

    Without the cache, each remark about an item of a long list would traverse the whole list.
    """

    def report_lost(self, path: Path, text: str) -> None:
        """Record that the value at `path` could not be carried over."""
        self.remarks.lost.setdefault(self._make_remark(path, text))

    def find_by_name(self, name: str) -> Path:
        """Return the path of the first mapping whose `name` field matches, or the root path if there is none."""
        stack: list[tuple[Path, yaml.Node]] = [((), self.node)]
        while stack:
            path, node = stack.pop()
            if path[-1:] == ("name",) and node.value == name:
                return path[:-1]
            stack += reversed([((*path, key), child) for key, child in _child_nodes(node)])
        return ()

    def report_approximated(self, path: Path, text: str) -> None:
        """Record that the value at `path` was approximated, so that the user can check the result."""
        self.remarks.approximated.setdefault(self._make_remark(path, text))

    def report_ignored(self, path: Path, text: str) -> None:
        """Record that the value at `path` does not affect the experiment."""
        self.remarks.ignored.setdefault(self._make_remark(path, text))

    def node_at(self, path: Path) -> yaml.Node:
        """Return the YAML node at `path`, or the deepest node along the path that exists."""
        node = self.node
        for key in path:
            if node not in self._children_cache:
                self._children_cache[node] = dict(_child_nodes(node))
            node = self._children_cache[node].get(key, node)
        return node

    def _make_remark(self, path: Path, text: str) -> Remark:
        return Remark(self.file, self.node_at(path).start_mark.line + 1, format_path(path), text)


class SourceNode:
    """A mapping in a source document. Its fields are consumed as a translator reads them.

    The typed readers (`text`, `number`, `seconds` and so on) accept several alternative field names, and consume the
    first field that has a value. If the value has the wrong type, they report the field as lost and treat it as absent.
    `finish` reports the fields that were never consumed.
    """

    def __init__(self, data: object, path: Path, context: DocumentContext) -> None:
        self.path = path
        self._context = context
        self._original_fields = dict(data) if isinstance(data, Mapping) else {}
        self._remaining_fields = dict(self._original_fields)
        self._children: list[SourceNode] = []

    def __contains__(self, name: str) -> bool:
        """Return whether a field has a non-empty value and has not been consumed."""
        return self._remaining_fields.get(name) not in (None, "", [], {})

    @property
    def remaining_names(self) -> list[str]:
        """The names of the fields that have not been consumed."""
        return list(self._remaining_fields)

    def peek(self, name: str) -> Any:
        """Return the value of a field without consuming it."""
        return self._remaining_fields.get(name)

    def take(self, *names: str) -> Any:
        """Consume the first non-empty field among `names` and return its value, or return None if there is none.

        The other fields in `names` are consumed too if they are empty or have the same value. Those with a different
        value remain.
        """
        value = next((self._remaining_fields[name] for name in names if name in self), None)
        for name in [name for name in names if name not in self or self._remaining_fields[name] == value]:
            self._remaining_fields.pop(name, None)
        return value

    def _take_parsed(self, names: tuple[str, ...], parse: Callable[[Any], T | None], expected: str) -> T | None:
        """Consume a field and parse it. If `parse` returns None, report the field as lost."""
        name = next((name for name in names if name in self), "")
        value = self.take(*names)
        parsed = None if value is None else parse(value)
        if parsed is None and value is not None:
            self._context.report_lost((*self.path, name), f"found {format_value(value)}, expected {expected}")
        return parsed

    def text(self, *names: str, default: str = "") -> str:
        """Consume a field as text. Numbers and booleans are converted, because authors often omit the quotes."""
        return self._take_parsed(names, _as_text, "text") or default

    def texts(self, *names: str) -> list[str]:
        """Consume a field as a list of strings. A single value or a comma-separated string is accepted too."""
        return self._take_parsed(names, _as_text_list, "a list of strings") or []

    def number(self, *names: str) -> float | None:
        """Consume a field as a number, which may be quoted or have a percent sign."""
        return self._take_parsed(names, parse_percentage, "a number")

    def seconds(self, *names: str) -> float | None:
        """Consume a duration such as `90`, `1m30s` or `500ms`, and return it in seconds."""
        return self._take_parsed(names, parse_seconds, "a time such as 30s")

    def size(self, *names: str) -> int | None:
        """Consume a size and return it in bytes. As in dd(1), `1KB` is 1000 bytes, and `1K` and `1KiB` are 1024."""
        return self._take_parsed(
            names, lambda value: parse_size(value, binary=not str(value).lower().endswith("b")), "a size such as 256MB"
        )

    def flag(self, *names: str, default: bool = False) -> bool:
        """Consume a field as a boolean, which may be quoted."""
        parsed = self._take_parsed(names, lambda value: _BOOLEANS.get(str(value).lower()), "true or false")
        return default if parsed is None else parsed

    def choice(self, name: str, options: Collection[str], default: str = "") -> str:
        """Consume a field that must be one of `options`, ignoring case. Return that option, or else `default`."""
        by_lowercase = {option.lower(): option for option in options}
        return (
            self._take_parsed((name,), lambda value: by_lowercase.get(str(value).lower()), " or ".join(options))
            or default
        )

    def expect_value(self, name: str, *values: object, otherwise: str) -> None:
        """Consume the field `name`, and report it as lost unless its value is one of `values`.

        Args:
            values: The values that match raftchaos's own behavior, and so need no translation.
            otherwise: The text of the remark for any other value.
        """
        if _comparison_key(self.peek(name)) in map(_comparison_key, values):
            self.take(name)
        self.report_lost(otherwise, name)

    def mapping(self, *names: str) -> dict[str, Any]:
        """Consume a mapping that is carried over as a whole, such as HTTP headers."""
        return (
            self._take_parsed(names, lambda value: dict(value) if isinstance(value, Mapping) else None, "a mapping")
            or {}
        )

    def child(self, name: str) -> SourceNode:
        """Consume a field and return its mapping as a child node, which is empty if the field is absent."""
        return self._add_child(self.take(name), (*self.path, name))

    def children(self, *names: str) -> list[SourceNode]:
        """Consume a list of mappings and return a child node for each."""
        name = next((name for name in names if name in self), "")
        items = self._take_parsed(names, lambda value: value if isinstance(value, list) else None, "a list") or []
        path = (*self.path, name) if name else self.path
        return [self._add_child(item, (*path, index)) for index, item in enumerate(items)]

    def map_strings(self, transform: Callable[[str], str]) -> None:
        """Replace every string in the remaining fields with the result of `transform`."""
        self._remaining_fields = _map_strings(self._remaining_fields, transform)

    def _add_child(self, data: object, path: Path) -> SourceNode:
        child = SourceNode(data, path, self._context)
        if not isinstance(data, Mapping) and data is not None:
            child.report_lost(f"found {format_value(data)}, expected a mapping")
        self._children.append(child)
        return child

    def fresh_copy(self) -> SourceNode:
        """Return a copy with all original fields, for a mapping that is translated more than once.

        This node's own fields are marked as consumed. Each copy reports the fields that remain unconsumed in that copy.
        """
        self._remaining_fields.clear()
        return self._add_child(self._original_fields, self.path)

    def put(self, name: str, value: object) -> None:
        """Add or replace a field, so that a translator can read a derived value as if the document contained it."""
        self._remaining_fields[name] = value

    def report_lost(self, text: str, *names: str) -> None:
        """Consume the non-empty fields among `names`, and report them as lost.

        If no names are given, consume all fields and report the whole node as lost.
        """
        self._consume_and_report(self._context.report_lost, text, names)

    def report_approximated(self, text: str, *names: str) -> None:
        """Consume fields as `report_lost` does, but report them as approximated, for the user to check.

        This is for fields that have a close equivalent, or that have no effect in the other tool either.
        """
        self._consume_and_report(self._context.report_approximated, text, names)

    def _consume_and_report(self, report: Callable[[Path, str], None], text: str, names: tuple[str, ...]) -> None:
        for name in [name for name in names if name in self]:
            del self._remaining_fields[name]
            report((*self.path, name), text)
        if not names:
            self._remaining_fields.clear()
            self._children.clear()
            report(self.path, text)

    def note_omission(self, text: str, about: str = "") -> None:
        """Report that some aspect of this node could not be carried over, without consuming a field.

        Args:
            about: A value to search for in the document's `name` fields. If a mapping has this name, the remark points
                to that mapping instead of this node.
        """
        named_path = self._context.find_by_name(about) if about else ()
        self._context.report_lost(named_path or self.path, text)

    def note_approximation(self, text: str, *names: str) -> None:
        """Report an approximation for the user to check, without consuming a field.

        The remark points to the first field in `names`, or to this node if no names are given.
        """
        self._context.report_approximated((*self.path, *names[:1]), text)

    def ignore(self, *rules: IgnoredField) -> None:
        """Consume the fields that `rules` name, and record them as ignored."""
        for rule in rules:
            if names := tuple(self.remaining_names if ALL_REMAINING in rule.names else rule.names):
                self._consume_and_report(self._context.report_ignored, rule.reason, names)

    def finish(self) -> None:
        """Report every unconsumed field of this node and its descendants as lost."""
        for name in self.remaining_names:
            self.report_lost("raftchaos has no equivalent", name)
        for child in self._children:
            child.finish()
        self._children.clear()


def parse_source_documents(text: str, file: str, remarks: Remarks) -> list[SourceNode]:
    """Parse JSON or YAML text and return the root node of each document.

    Raises:
        InvalidDocument: The text is malformed, too deeply nested or too large.
    """
    if text.lstrip()[:1] in ("{", "["):
        # JSON allows indentation with tabs, but the YAML parser rejects it. Replacing tabs is safe, because JSON
        # strings cannot contain literal tabs.
        text = text.replace("\t", " ")
    documents: list[SourceNode] = []
    budget = _ExpansionBudget(file)
    try:
        budget.check_depth(text)
        loader = _YAML_LOADER(text)
        try:
            while loader.check_node():
                node = loader.get_node()
                data = budget.expand(loader.construct_document(node))
                if data is not None:
                    documents += _split_documents(data, DocumentContext(file, node, remarks))
        finally:
            loader.dispose()
    except yaml.YAMLError as error:
        mark = getattr(error, "problem_mark", None)
        line = mark.line + 1 if mark is not None else 1
        reason = getattr(error, "problem", None) or str(error).splitlines()[0]
        raise invalid_document_error(
            [Problem(file, ROOT_PATH_TEXT, line, f"neither YAML nor JSON ({reason})", InvalidSyntax("an experiment"))]
        ) from None
    except ValueError as error:  # For example, the date 2026-13-45, or a number with thousands of digits.
        raise invalid_document_error(
            [Problem(file, ROOT_PATH_TEXT, 1, str(error)[:200], InvalidSyntax("an experiment"))]
        ) from None
    return documents


def _split_documents(data: object, context: DocumentContext) -> Iterator[SourceNode]:
    """Yield the root node of a document. For a Kubernetes `List`, yield a node for each item instead.

    `kubectl get -o yaml` writes such lists. If the document is a YAML sequence, it is wrapped in a mapping whose only
    key is the empty string.
    """
    if isinstance(data, Mapping) and data.get("kind") == "List" and isinstance(data.get("items"), list):
        yield from (SourceNode(item, ("items", index), context) for index, item in enumerate(data["items"]))
    elif isinstance(data, list):
        yield SourceNode({"": data}, (), context)
    else:
        yield SourceNode(data, (), context)


@dataclass(slots=True)
class _ExpansionBudget:
    """A limit on nesting and alias expansion, which defends against "billion laughs" documents."""

    file: str
    value_count: int = 0
    character_count: int = 0

    def check_depth(self, text: str) -> None:
        depth = 0
        for event in yaml.parse(text, Loader=_YAML_LOADER):
            if isinstance(event, yaml.CollectionStartEvent):
                depth += 1
            elif isinstance(event, yaml.CollectionEndEvent):
                depth -= 1
            if depth > limits.MAX_DOCUMENT_DEPTH:
                self._reject(f"more than {limits.MAX_DOCUMENT_DEPTH} levels", 1)

    def expand(self, value: object, depth: int = 0) -> Any:
        """Return a copy of `value` with aliases expanded and with keys, dates and bytes converted to strings."""
        self.value_count += 1
        if self.value_count > _MAX_VALUES or depth > limits.MAX_DOCUMENT_DEPTH:
            self._reject(
                f"more than {_MAX_VALUES:,} values, or {limits.MAX_DOCUMENT_DEPTH} levels, after expanding aliases", 1
            )
        self.character_count += len(value) if isinstance(value, str | bytes) else 0
        if self.character_count > _MAX_CHARACTERS:
            self._reject(f"more than {_MAX_CHARACTERS:,} characters after expanding aliases", 1)
        if isinstance(value, Mapping):
            return {self.expand(_key_as_text(key)): self.expand(child, depth + 1) for key, child in value.items()}
        if isinstance(value, list | tuple | set):
            return [self.expand(child, depth + 1) for child in value]
        if isinstance(value, datetime.date):
            return value.isoformat()
        return value.decode(errors="replace") if isinstance(value, bytes) else value

    def _reject(self, description: str, line: int) -> None:
        raise invalid_document_error(
            [Problem(self.file, ROOT_PATH_TEXT, line, description, InvalidSyntax("an experiment"))]
        )


def _as_text(value: object) -> str | None:
    if isinstance(value, bool):
        return str(value).lower()
    return str(value) if isinstance(value, str | int | float) else None


def _as_text_list(value: object) -> list[str] | None:
    if isinstance(value, str):
        return [word.strip() for word in value.split(",") if word.strip()]
    strings = [_as_text(item) for item in (value if isinstance(value, list) else [value])]
    return None if None in strings else [text for text in strings if text]


def _comparison_key(value: object) -> str:
    """Return a normalized form of `value`, in which `"0"` equals `0` and `"True"` equals `true`."""
    return str(value if parse_number(value) is None else parse_number(value)).lower()


def _map_strings(value: Any, transform: Callable[[str], str]) -> Any:
    if isinstance(value, Mapping):
        return {name: _map_strings(child, transform) for name, child in value.items()}
    if isinstance(value, list):
        return [_map_strings(child, transform) for child in value]
    return transform(value) if isinstance(value, str) else value


def _key_as_text(key: object) -> str:
    return key if isinstance(key, str) else json.dumps(key, default=str)


def _child_nodes(node: yaml.Node) -> list[tuple[str | int, yaml.Node]]:
    """Return the children of a YAML node, each with its key or index."""
    if isinstance(node, yaml.SequenceNode):
        return list(enumerate(node.value))
    pairs = node.value if isinstance(node, yaml.MappingNode) else []
    return [(str(key.value), value) for key, value in pairs]

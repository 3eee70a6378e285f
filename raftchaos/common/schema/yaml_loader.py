"""A strict YAML loader that produces plain data and records the line of every value.

The loader is safe for untrusted input, because it builds the values itself from the parser's events. It never expands
aliases or interprets tags, it limits nesting, and it detects duplicate keys. Unquoted scalars follow YAML 1.2, so only
`true` and `false` are booleans, while `on`, `no` and `1:30` are strings.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from typing import Any, Final

import yaml
from msgspec import Struct, field

from raftchaos.common import limits
from raftchaos.common.schema.errors import Origin, Path, Problems, format_value
from raftchaos.common.schema.violations import DuplicateName, InvalidSyntax, SizeLimitExceeded, Violation

_MAX_NUMBER_CHARS: Final = 40

_INTEGER = re.compile(r"[-+]?[0-9]+")
_OCTAL = re.compile(r"0o[0-7]+")
_HEXADECIMAL = re.compile(r"0x[0-9a-fA-F]+")
_FLOAT = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")
_INFINITY = re.compile(r"[-+]?\.(?:inf|Inf|INF)")
_KEYWORD_VALUES: Final[dict[str, object]] = {
    "": None,
    "~": None,
    "null": None,
    "Null": None,
    "NULL": None,
    "true": True,
    "True": True,
    "TRUE": True,
    "false": False,
    "False": False,
    "FALSE": False,
    ".nan": float("nan"),
    ".NaN": float("nan"),
    ".NAN": float("nan"),
}

# The C parser is available if PyYAML was built with libyaml.
_LOADER: Final[Any] = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


class _NestingTooDeepError(Exception):
    """The text exceeds the maximum nesting depth, so the rest of it is not parsed."""


class RawDocument(Struct, frozen=True):
    """A YAML document as JSON-like plain data. `origin` holds its file name and the line of each value."""

    data: Any
    origin: Origin


def read_yaml(
    text: str, file: str, problems: Problems, known_fields: Collection[str] | None = None
) -> list[RawDocument]:
    """Return the non-empty YAML documents in `text` that can be parsed. Errors are added to `problems`.

    Args:
        known_fields: The top-level fields of the expected kind of file. If the text has none of them, errors quote
            nothing from it, because a link may have led to an unrelated file that holds a secret.
    """
    unprintable_match = yaml.reader.Reader.NON_PRINTABLE.search(text)
    if unprintable_match is not None:
        line = text.count("\n", 0, unprintable_match.start()) + 1
        actual = f"the control character U+{ord(unprintable_match.group()):04X}"
        problems.add(Origin(file, {(): line}), (), actual, InvalidSyntax("text in YAML"))
        return []
    builder = _DocumentBuilder(file, Problems())
    syntax_problems = Problems()
    try:
        for event in (events := iter(yaml.parse(text, Loader=_LOADER))):
            if isinstance(event, yaml.DocumentStartEvent):
                builder.read_document(events)
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        line = mark.line + 1 if mark is not None else 1
        actual = f"invalid YAML ({error.problem or error.context})"
        expected = "a YAML document: check the indentation"
        if "cannot start any token" in actual and text.split("\n")[line - 1].lstrip(" ").startswith("\t"):
            actual = "a tab"
            expected = "spaces: YAML does not allow tabs at the beginning of a line"
        violation: Violation = InvalidSyntax(expected)
        if "maximum nesting depth" in actual:  # The scanner looks ahead, so it can reach its own limit first.
            actual = f"more than {limits.MAX_DOCUMENT_DEPTH} levels"
            violation = SizeLimitExceeded("a less deeply nested document")
        syntax_problems.add(Origin(file, {(): line}), (), actual, violation)
        # Drop the documents that are not mappings. A scalar or list that was parsed before the syntax error is probably
        # just the beginning of the broken document.
        builder.documents = [document for document in builder.documents if isinstance(document.data, dict)]
    except yaml.YAMLError as error:
        syntax_problems.add(
            Origin(file, {(): 1}), (), f"invalid YAML ({str(error).splitlines()[0]})", InvalidSyntax("a YAML document")
        )
    except _NestingTooDeepError:
        pass
    content_problems = builder.problems.recorded
    if content_problems and known_fields is not None and builder.top_level_fields.isdisjoint(known_fields):
        violation = InvalidSyntax(f"a YAML document with fields such as {next(iter(known_fields))}")
        problems.add(Origin(file, {(): 1}), (), "another kind of file", violation)
        return []
    for problem in (*content_problems, *syntax_problems.recorded):
        problems.record(problem)
    return [document for document in builder.documents if document.data is not None]


class _DocumentBuilder(Struct):
    """A builder that turns the parser's events into the documents of one YAML file."""

    file: str
    problems: Problems
    documents: list[RawDocument] = field(default_factory=list)
    top_level_fields: set[str] = field(default_factory=set)
    _lines: dict[Path, int] = field(default_factory=dict)
    _unreadable_paths: set[Path] = field(default_factory=set)
    _origin: Origin = field(default_factory=lambda: Origin(""))

    def read_document(self, events: Iterator[Any]) -> None:
        self._lines = {}
        self._unreadable_paths = set()
        self._origin = Origin(self.file, self._lines, self._unreadable_paths)
        event = next(events)
        self._lines[()] = event.start_mark.line + 1
        data = self._read_value(event, events, ())
        self.documents.append(RawDocument(data, self._origin))

    def _read_value(self, event: Any, events: Iterator[Any], path: Path) -> Any:
        self._lines.setdefault(path, event.start_mark.line + 1)
        if isinstance(event, yaml.AliasEvent):
            self._report_unreadable(
                path,
                f"the alias *{str(event.anchor)[:20]}",
                InvalidSyntax("the value itself, written out (aliases are not supported)"),
            )
            return None
        if event.anchor is not None:
            self._report(
                path,
                f"the anchor &{str(event.anchor)[:20]}",
                InvalidSyntax("the value alone (anchors and aliases are not supported)"),
            )
        if event.tag is not None:
            self._report(
                path, f"the tag {str(event.tag)[:40]}", InvalidSyntax("the value alone (tags are not supported)")
            )
        if isinstance(event, yaml.ScalarEvent):
            return event.value if event.style else self._resolve_scalar(event.value, path)
        if len(path) >= limits.MAX_DOCUMENT_DEPTH:
            self._report(
                path[:4],
                f"more than {limits.MAX_DOCUMENT_DEPTH} levels",
                SizeLimitExceeded("a less deeply nested document"),
            )
            raise _NestingTooDeepError
        if isinstance(event, yaml.SequenceStartEvent):
            return self._read_sequence(events, path)
        return self._read_mapping(events, path)

    def _read_sequence(self, events: Iterator[Any], path: Path) -> list[Any]:
        items: list[Any] = []
        while not isinstance(event := next(events), yaml.SequenceEndEvent):
            items.append(self._read_value(event, events, (*path, len(items))))
        return items

    def _read_mapping(self, events: Iterator[Any], path: Path) -> dict[str, Any]:
        mapping: dict[str, Any] = {}
        while not isinstance(event := next(events), yaml.MappingEndEvent):
            line = event.start_mark.line + 1
            key = self._read_key(event, events, path, line)
            if key is None or key in mapping:
                if key is not None:
                    self._report_duplicate_key((*path, key), line)
                # Read and discard the value. A unique path keeps it from overwriting the line numbers of other values.
                self._read_value(next(events), events, (*path, f"{key} (line {line})"))
                continue
            if not path:
                self.top_level_fields.add(key)
            self._lines[(*path, key)] = line
            mapping[key] = self._read_value(next(events), events, (*path, key))
        return mapping

    def _read_key(self, event: Any, events: Iterator[Any], path: Path, line: int) -> str | None:
        """Read a mapping key. Report it and return None if it is not a string."""
        if isinstance(event, yaml.ScalarEvent) and event.tag is None and event.anchor is None:
            scalar = event.value if event.style else self._resolve_scalar(event.value, (*path, event.value))
            if isinstance(scalar, str):
                return scalar
            self._report_at_line(
                line,
                path,
                f"{format_value(scalar)} as the name of a field",
                InvalidSyntax(f'text, in quotes: "{event.value}"'),
            )
            return None
        key_path = (*path, f"(line {line})")
        value = self._read_value(event, events, key_path)
        if not isinstance(event, yaml.ScalarEvent | yaml.AliasEvent):
            self._report_at_line(
                line,
                path,
                f"{format_value(value)} as the name of a field",
                InvalidSyntax("text (a template {{ … }} must be in quotes)"),
            )
            self._unreadable_paths.add(path)
        return None

    def _resolve_scalar(self, text: str, path: Path) -> Any:
        """Return the value of an unquoted scalar according to YAML 1.2."""
        if text in _KEYWORD_VALUES:
            return _KEYWORD_VALUES[text]
        if len(text) > _MAX_NUMBER_CHARS:
            if _FLOAT.fullmatch(text) or _HEXADECIMAL.fullmatch(text) or _OCTAL.fullmatch(text):
                self._report_unreadable(
                    path,
                    f"a number of {len(text)} digits",
                    SizeLimitExceeded(f"a number of at most {_MAX_NUMBER_CHARS} digits"),
                )
                return None
            return text
        if _INTEGER.fullmatch(text):
            return int(text)
        if _OCTAL.fullmatch(text) or _HEXADECIMAL.fullmatch(text):
            return int(text, 0)
        if _FLOAT.fullmatch(text):
            return float(text)
        if _INFINITY.fullmatch(text):
            return float(text.replace(".", ""))
        return text

    def _report_duplicate_key(self, path: Path, line: int) -> None:
        first_line = self._lines.get(path, 0)
        self._report_at_line(
            line, path, f"this field again (as in line {first_line})", DuplicateName("each field once")
        )

    def _report_at_line(self, line: int, path: Path, actual: str, violation: Violation) -> None:
        self.problems.add(Origin(self.file, {path: line}), path, actual, violation)

    def _report(self, path: Path, actual: str, violation: Violation) -> None:
        self.problems.add(self._origin, path, actual, violation)

    def _report_unreadable(self, path: Path, actual: str, violation: Violation) -> None:
        """Report a value that cannot be read, and suppress further problems inside it."""
        self._report(path, actual, violation)
        self._unreadable_paths.add(path)

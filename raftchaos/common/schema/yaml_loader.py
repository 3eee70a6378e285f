"""A strict loader for YAML and JSON that produces plain data and records the line of every value.

The loader is safe for untrusted input, because it builds the values itself from the parser's events. It never expands
aliases or interprets tags, it limits nesting, and it detects duplicate keys.

An unquoted `1.10` or `true` is a number or a boolean, unless its field holds text. Then it is the text that was typed,
and so is every key. Only validation knows the type of a field; see `validate_with_typed_text`.
"""

from collections.abc import Callable, Collection, Iterator
from typing import Any, Final

import yaml
from msgspec import Struct, field

from raftchaos.common import limits
from raftchaos.common.schema.errors import Origin, Path, Problems, Spelling, format_value
from raftchaos.common.schema.syntax import MAX_NUMBER_CHARS, TextSyntaxError, TooDeepError, parse_events, resolve_scalar
from raftchaos.common.schema.violations import DuplicateName, InvalidSyntax, SizeLimitExceeded, Violation

_MAX_VALIDATIONS: Final = 5
"""A problem can hide those of a later stage: in an application, the structure, a scenario, and a step's parameters."""


class _NestingTooDeepError(Exception):
    """The text exceeds the maximum nesting depth, so the rest of it is not parsed."""


class RawDocument(Struct, frozen=True):
    """A YAML document as JSON-like plain data. `origin` holds its file name and the line of each value."""

    data: Any
    origin: Origin

    def as_typed(self, is_text: Callable[[Path], bool]) -> Any:
        """Return the data with the text that was typed in place of the numbers and booleans at the chosen paths."""

        def convert(value: Any, path: Path) -> Any:
            if isinstance(value, dict):
                return {key: convert(child, (*path, key)) for key, child in value.items()}
            if isinstance(value, list):
                return [convert(child, (*path, index)) for index, child in enumerate(value)]
            spelling = self.origin.spellings.get(path)
            return spelling.text if spelling is not None and is_text(path) else value

        return convert(self.data, ())


def validate_with_typed_text[T](read_and_validate: Callable[[Problems], T]) -> tuple[T, Problems]:
    """Return the result and the problems of a function that calls `read_yaml` and validates its documents.

    If it finds numbers in fields for text, it is called again, and `read_yaml` then returns those as they were typed.
    The data thus stays plain, and a peer that receives it as JSON sees the same text.
    """
    text_scalars: set[Spelling] = set()
    for _ in range(_MAX_VALIDATIONS):
        known_count = len(text_scalars)
        problems = Problems(text_scalars=text_scalars)
        result = read_and_validate(problems)
        if len(text_scalars) == known_count:
            break
    return result, problems


def read_yaml(
    text: str, file: str, problems: Problems, known_fields: Collection[str] | None = None
) -> list[RawDocument]:
    """Return the non-empty documents in YAML or JSON that can be parsed. Errors are added to `problems`.

    Args:
        known_fields: The top-level fields of the expected kind of file. If the text has none of them, errors quote
            nothing from it, because a link may have led to an unrelated file that holds a secret.
    """
    builder = _DocumentBuilder(file, Problems(text_scalars=problems.text_scalars))
    syntax_problems = Problems()
    try:
        for event in (events := parse_events(text, file)):
            if isinstance(event, yaml.DocumentStartEvent):
                builder.read_document(events)
    except TooDeepError as error:
        actual = f"more than {limits.MAX_DOCUMENT_DEPTH} levels"
        syntax_problems.add(Origin(file, {(): error.line}), (), actual, SizeLimitExceeded(error.expected))
    except TextSyntaxError as error:
        syntax_problems.add(Origin(file, {(): error.line}), (), error.found, InvalidSyntax(error.expected))
        # Drop the documents that are not mappings. A scalar or list that was parsed before the syntax error is probably
        # just the beginning of the broken document.
        builder.documents = [document for document in builder.documents if isinstance(document.data, dict)]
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
    _spellings: dict[Path, Spelling] = field(default_factory=dict)
    _origin: Origin = field(default_factory=lambda: Origin(""))

    def read_document(self, events: Iterator[Any]) -> None:
        self._lines = {}
        self._unreadable_paths = set()
        self._spellings = {}
        self._origin = Origin(self.file, self._lines, self._unreadable_paths, spellings=self._spellings)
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
            return event.value if event.style else self._resolve_scalar(event, path)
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
        """Read a mapping key. Report it and return None if it is not a plain or quoted scalar."""
        if isinstance(event, yaml.ScalarEvent) and event.tag is None and event.anchor is None:
            return str(event.value)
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

    def _resolve_scalar(self, event: Any, path: Path) -> Any:
        """Return the value of an unquoted scalar."""
        spelling = Spelling(self.file, event.start_mark.index, event.value)
        if spelling in self.problems.text_scalars:
            return spelling.text
        try:
            value = resolve_scalar(spelling.text)
        except OverflowError:
            self._report_unreadable(
                path,
                f"a number of {len(spelling.text)} digits",
                SizeLimitExceeded(f"a number of at most {MAX_NUMBER_CHARS} digits, or a text in quotes"),
            )
            return None
        if isinstance(value, int | float):
            self._spellings[path] = spelling
        return value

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

"""Classes that locate and collect validation problems, and functions that describe values in error messages.

A `Problem` says where a document is invalid, what was found there, which rule the value breaks, and what the author
probably meant. The class `Problems` collects problems and raises them together as one `InvalidDocument`.
"""

import json
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from typing import Any, Final, NamedTuple
lazy import difflib

from msgspec import Struct, field, to_builtins

from raftchaos.common import limits
from raftchaos.common.errors import InvalidDocument
from raftchaos.common.hints import DidYouMean, RunCommand, ValidChoices
from raftchaos.common.schema.error_text import format_expectation, format_problem
from raftchaos.common.schema.violations import ChoiceViolation, MissingField, UnsupportedFormat, Violation, WrongType

MAX_PROBLEMS_SHOWN: Final = 50
"""An error message lists at most this many problems of a document, followed by the number of remaining ones."""

Path = tuple[str | int, ...]
"""The field names and list indexes that lead from the root of a document to a value."""

ROOT_PATH_TEXT: Final = "(document)"
"""The text that stands for the empty path in messages."""

MISSING_VALUE: Final = MissingField("a value; remove this line to use the default")
"""The violation that is reported for a key without a value.

Such a key is not treated as omitted, because that would be dangerous. For example, omitting `names` selects every node,
so an accidentally empty `names:` would do the same.
"""

NEEDS_TEXT: Final = WrongType("text (in quotes)")
"""The violation of a number or a boolean in a field that would accept text."""

_MAX_VALUE_CHARS = 60  # Messages truncate longer values.
_MAX_REPORTED_CHOICES = 100  # A document can define thousands of names, and each problem would repeat them.
_MAX_SPELLING_CANDIDATES = 100  # Comparing a typo with one candidate takes up to 0.25 ms.


class Problem(Struct, frozen=True):
    """A violation and its location. `line` starts at 1, and is None for data that was not parsed from text."""

    file: str
    path: str
    line: int | None
    found: str
    """A short description of the invalid value."""
    violation: Violation
    suggestion: str | None = None

    @property
    def message(self) -> str:
        """The problem as a sentence, without its location."""
        return format_problem(self.found, self.violation, self.suggestion)

    def to_dict(self) -> dict[str, Any]:
        """Return the problem as plain data: the code and fields of its violation, its location, and its message."""
        violation_fields: dict[str, Any] = to_builtins(self.violation)
        violation_fields.pop("requirement", None)  # The key "expected" below already includes the requirement.
        if isinstance(self.violation, ChoiceViolation):
            violation_fields["choices"] = [
                _escape_unprintable(choice) for choice in self.violation.choices[:_MAX_REPORTED_CHOICES]
            ]
        return {
            **violation_fields,
            "file": self.file,
            "path": self.path,
            "line": self.line,
            "found": self.found,
            "expected": format_expectation(self.violation),
            "suggestion": self.suggestion,
            "message": self.message,
        }

    def __str__(self) -> str:
        location = self.file if self.line is None else f"{self.file}:{self.line}"
        return f"{location}: {self.path}: {self.message}"


class ExpressionError(Exception):
    """An error in the evaluation of an expression.

    `found` describes what is invalid, and `violation` is the rule that it breaks. `word` is a possibly misspelled word
    for which a correction can be suggested, or "" if there is none.
    """

    def __init__(self, actual: str, violation: Violation, *, word: str = "") -> None:
        super().__init__(format_problem(actual, violation))
        self.found = actual
        self.violation = violation
        self.misspelled_word = word


class Spelling(NamedTuple):
    """An unquoted number or boolean as it was typed, and its position in its file."""

    file: str
    offset: int
    text: str


class Origin(Struct, frozen=True):
    """The source of a document, which is needed to report the location of a problem."""

    file: str
    lines: Mapping[Path, int] | None = None
    """The line on which each value starts, or None if the document was not parsed from text."""
    unreadable_paths: Set[Path] = frozenset()
    """The paths of the values that could not be read, such as YAML aliases and expressions that failed.

    One problem has already been reported for each of these values. Further problems inside them are suppressed.
    """
    sources: Mapping[Path, Location] = {}
    """The places at which the user wrote the values that were moved or copied into the document, by their new paths."""
    spellings: Mapping[Path, Spelling] = {}

    def locate(self, path: Path) -> Location:
        """Return the place at which the user wrote a value, which may be in another file."""
        for end in range(len(path), 0, -1):
            if source := self.sources.get(path[:end]):
                return Location(source.origin, (*source.path, *path[end:]))
        return Location(self, path)

    def line(self, path: Path) -> int | None:
        """Return the line of a value or of its nearest ancestor, or None if the document was not parsed from text."""
        if self.lines is None:
            return None
        for end in range(len(path), -1, -1):
            if path[:end] in self.lines:
                return self.lines[path[:end]]
        return 1

    def is_unreadable(self, path: Path) -> bool:
        """Return whether the value or one of its ancestors could not be read."""
        return bool(self.unreadable_paths) and any(path[:end] in self.unreadable_paths for end in range(len(path) + 1))


class Location(NamedTuple):
    """The place of a value: its document, and its path in that document."""

    origin: Origin
    path: Path


class Problems(Struct):
    """A collection of problems, without duplicates and in the order of their discovery."""

    recorded: list[Problem] = field(default_factory=list)
    text_scalars: set[Spelling] = field(default_factory=set)
    """The numbers and booleans that were found in fields for text."""
    _recorded_set: set[Problem] = field(default_factory=set)

    def add(self, origin: Origin, path: Path, actual: str, violation: Violation, *, word: str = "") -> None:
        """Record a problem, unless it is already recorded or lies in a value that could not be read.

        Args:
            origin: The document.
            path: The location of the invalid value.
            actual: A short description of the value.
            violation: The rule that the value breaks.
            word: A possibly misspelled word. The most similar of the violation's choices is suggested in its place.
        """
        if origin.is_unreadable(path):
            return
        origin, path = origin.locate(path)
        # A shorthand may have wrapped the value in a list or a mapping.
        if violation == NEEDS_TEXT and (spelling := origin.spellings.get(path) or origin.spellings.get(path[:-1])):
            self.text_scalars.add(spelling)
        # Finding a suggestion is slow, so it is skipped once far more problems are recorded than can be shown.
        worth_suggesting = word and len(self.recorded) < 4 * MAX_PROBLEMS_SHOWN
        suggestion = _suggest_correction(word, violation) if worth_suggesting else None
        problem = Problem(
            file=_escape_unprintable(origin.file),
            path=_escape_unprintable(format_path(path)),
            line=origin.line(path),
            found=_escape_unprintable(actual),
            violation=violation,
            suggestion=suggestion,
        )
        self.record(problem)

    def record(self, problem: Problem) -> None:
        """Record a problem, unless it is already recorded."""
        if problem not in self._recorded_set:  # Two faults may both reject a parameter that they share.
            self._recorded_set.add(problem)
            self.recorded.append(problem)

    def raise_if_any(self) -> None:
        """Raise `InvalidDocument` if any problem has been recorded."""
        if self.recorded:
            raise invalid_document_error(self.recorded)


def invalid_document_error(problems: Sequence[Problem]) -> InvalidDocument:
    """Return an error that lists the problems by file and line.

    The error's `details["problems"]` holds the listed problems as dicts.
    """
    files = list(dict.fromkeys(problem.file for problem in problems))
    sorted_problems = sorted(problems, key=lambda problem: (files.index(problem.file), problem.line or 0))
    lines = [f"  {problem}" for problem in sorted_problems[:MAX_PROBLEMS_SHOWN]]
    if len(sorted_problems) > len(lines):
        lines.append(f"  … and {len(sorted_problems) - len(lines)} more")
    heading = f"{len(sorted_problems)} problems in {', '.join(files)}"
    message = str(sorted_problems[0]) if len(sorted_problems) == 1 else "\n".join([heading, *lines])
    # Without a hint of its own, the error advises correcting the file, which cannot help if it is for another tool.
    is_for_another_tool = all(isinstance(problem.violation, UnsupportedFormat) for problem in problems)
    return InvalidDocument(
        message,
        hint=RunCommand("to write an experiment instead", "raftchaos init") if is_for_another_tool else None,
        details={
            "problems": [problem.to_dict() for problem in sorted_problems[:MAX_PROBLEMS_SHOWN]],
            "count": len(sorted_problems),
        },
    )


def format_path(path: Path) -> str:
    """Format a path as in `spec.steps[1].durationSeconds`."""
    text = ""
    for segment in path:
        if isinstance(segment, int):
            text += f"[{segment}]"
        # Short names of letters, digits, "_" and "-" need no quotes.
        elif segment.replace("_", "a").replace("-", "a").isalnum() and len(segment) <= _MAX_VALUE_CHARS:
            text += f".{segment}" if text else segment
        else:
            text += f"[{_truncate(json.dumps(segment, ensure_ascii=False))}]"
    return text or ROOT_PATH_TEXT


def format_value(value: object) -> str:
    """Describe a value in a few words, for an error message."""
    if value is None:
        return "nothing (null)"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, str):
        return f"the text {quote_name(value)}" if value else "an empty text"
    if isinstance(value, float) and not math.isfinite(value):
        return "a non-finite number (" + ("nan" if math.isnan(value) else "infinity") + ")"
    if isinstance(value, int | float):
        return _format_number(value)
    if isinstance(value, Mapping):
        return "a mapping" if value else "an empty mapping"
    if isinstance(value, Sequence):
        return f"a list of {len(value)}" if value else "an empty list"
    return f"a {type(value).__name__}"


def quote_name(name: object) -> str:
    """Return a name in quotes, shortened for a message. Other values are described by `format_value`."""
    if isinstance(name, str) and name:
        return _truncate(json.dumps(name, ensure_ascii=False))
    return format_value(name)


def find_null_paths(value: object, path: Path) -> Iterator[Path]:
    """Yield the path of every null within a value, which is itself located at `path`."""
    if value is None:
        yield path
    elif isinstance(value, Mapping | list):
        children = value.items() if isinstance(value, Mapping) else enumerate(value)
        for key, child in children:
            yield from find_null_paths(child, (*path, key))


def closest_match(word: str, candidates: Iterable[str]) -> str | None:
    """Return the candidate that the author probably meant by the misspelled `word`, or None.

    Case, hyphens and underscores are ignored. If no candidate matches exactly, only the first
    `_MAX_SPELLING_CANDIDATES` candidates are searched for a similar spelling.
    """
    if len(word) > 2 * limits.MAX_NAME_LENGTH:
        return None
    candidates = list(candidates)
    by_normalized_spelling = {_normalize_word(candidate): candidate for candidate in candidates}
    if _normalize_word(word) in by_normalized_spelling:
        return by_normalized_spelling[_normalize_word(word)]
    matches = difflib.get_close_matches(
        _normalize_word(word), list(by_normalized_spelling)[:_MAX_SPELLING_CANDIDATES], n=1, cutoff=0.6
    )
    return by_normalized_spelling[matches[0]] if matches else None


def spelling_hint(word: str, valid_words: Iterable[str]) -> DidYouMean | ValidChoices:
    """Return the hint for an unknown word: the valid word that resembles it, or else all valid words."""
    candidates = tuple(valid_words)
    suggestion = closest_match(word, candidates)
    return DidYouMean(word, (suggestion,)) if suggestion else ValidChoices(candidates)


def _suggest_correction(word: str, violation: Violation) -> str | None:
    if not isinstance(violation, ChoiceViolation):
        return None
    if len(violation.choices) == 1 and not violation.requirement:
        return None  # The message already names the only choice.
    return closest_match(word, violation.choices)


def _normalize_word(word: str) -> str:
    return word.lower().replace("_", "").replace("-", "")


def _format_number(value: float) -> str:
    if isinstance(value, int) and value.bit_length() > 126:
        return "a number of more than 37 digits"  # 2**126 has 38 digits.
    return repr(value)


def _escape_unprintable(text: str) -> str:
    """Escape all characters that could disturb a terminal or cannot be encoded as UTF-8."""
    return "".join(
        char if char.isprintable() else char.encode("unicode_escape", "surrogatepass").decode() for char in text
    )


def _truncate(text: str) -> str:
    return text if len(text) <= _MAX_VALUE_CHARS else text[: _MAX_VALUE_CHARS - 1] + "…"

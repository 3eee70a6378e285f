"""What is wrong with a document: where it is, what was found, what was expected, and what was probably meant."""

from __future__ import annotations

import json
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from typing import Any, Final

from msgspec import Struct, field, to_builtins

from raftchaos import limits
from raftchaos.errors import InvalidDocument
from raftchaos.hints import DidYouMean, ValidChoices
from raftchaos.model.problem_text import format_expectation, format_problem
from raftchaos.model.violations import ChoiceViolation, MissingField, Violation

Path = tuple[str | int, ...]
"""Field names and indexes that lead from the document to a value."""

WHOLE: Final = "(document)"
"""How the path of the document itself is written."""

A_VALUE: Final = MissingField("a value; without this line the default counts")
"""What stands behind a name that has nothing after it: an empty `names:` would else mean every node."""

_SHOWN = 60  # characters of a value that a message shows
_MAX_REPORTED_CHOICES = 100  # A document can define thousands of names, and each problem would repeat them.
_COMPARED = 100  # words that a typo is compared with, which takes up to a quarter of a millisecond each


class Problem(Struct, frozen=True):
    """A violation and its place in a document. `line` starts at 1, and is None for data that did not come as text."""

    file: str
    path: str
    line: int | None
    found: str
    """A short description of the invalid value."""
    violation: Violation
    suggestion: str | None = None

    @property
    def message(self) -> str:
        """The problem as a sentence, without its place."""
        return format_problem(self.found, self.violation, self.suggestion)

    def to_dict(self) -> dict[str, Any]:
        """Return the problem as plain data: the code and facts of its violation, its place, and its words."""
        facts: dict[str, Any] = to_builtins(self.violation)
        facts.pop("requirement", None)  # It is part of `expected`.
        if isinstance(self.violation, ChoiceViolation):
            facts["choices"] = [_printable(choice) for choice in self.violation.choices[:_MAX_REPORTED_CHOICES]]
        return {
            **facts,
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


class Origin(Struct, frozen=True):
    """Where a document came from: a file's name, and the line on which each value starts, if it was text.

    `spoiled` are paths that could not be read: their problem is told once, and nothing else at or below them.
    """

    file: str
    lines: Mapping[Path, int] | None = None
    spoiled: Set[Path] = frozenset()

    def line(self, path: Path) -> int | None:
        """The line of a value, or of the nearest thing around it; None for data that was no text."""
        if self.lines is None:
            return None
        for end in range(len(path), -1, -1):
            if path[:end] in self.lines:
                return self.lines[path[:end]]
        return 1

    def is_spoiled(self, path: Path) -> bool:
        """Whether the value, or something around it, could not be read."""
        return bool(self.spoiled) and any(path[:end] in self.spoiled for end in range(len(path) + 1))


class Problems(Struct):
    """Problems as they are found."""

    found: list[Problem] = field(default_factory=list)
    _seen: set[Problem] = field(default_factory=set)

    def add(self, origin: Origin, path: Path, actual: str, violation: Violation, *, word: str = "") -> None:
        """Record a problem, unless it is already recorded or lies in a value that could not be read.

        Args:
            origin: The document.
            path: The place of the invalid value.
            actual: A short description of that value.
            violation: The rule that it breaks.
            word: The word as written, for which the most similar of the violation's choices is suggested.
        """
        if origin.is_spoiled(path):
            return
        # A file of nothing but typos must not take seconds to refuse, and only its first problems are reported.
        worth_suggesting = word and len(self.found) < 4 * limits.PROBLEMS_SHOWN
        suggestion = _suggestion(word, violation) if worth_suggesting else None
        problem = Problem(
            _printable(origin.file),
            _printable(path_text(path)),
            origin.line(path),
            _printable(actual),
            violation,
            suggestion,
        )
        if problem not in self._seen:  # two faults of a scenario may both refuse the same parameter
            self._seen.add(problem)
            self.found.append(problem)

    def raise_if_any(self) -> None:
        """Raises InvalidDocument with all problems, in the order of the files and lines."""
        if self.found:
            raise invalid(self.found)


def invalid(problems: Sequence[Problem]) -> InvalidDocument:
    """The error that tells all these problems; `details["problems"]` has them as dicts, in the same order."""
    files = list(dict.fromkeys(problem.file for problem in problems))
    ordered = sorted(problems, key=lambda p: (files.index(p.file), p.line or 0))
    shown = [f"  {problem}" for problem in ordered[: limits.PROBLEMS_SHOWN]]
    if len(ordered) > len(shown):
        shown.append(f"  … and {len(ordered) - len(shown)} more")
    return InvalidDocument(
        str(ordered[0]) if len(ordered) == 1 else "\n".join([f"{len(ordered)} problems in {', '.join(files)}", *shown]),
        details={"problems": [p.to_dict() for p in ordered[: limits.PROBLEMS_SHOWN]], "count": len(ordered)},
    )


def path_text(path: Path) -> str:
    """A path as people write it: spec.steps[1].durationSeconds."""
    text = ""
    for part in path:
        if isinstance(part, int):
            text += f"[{part}]"
        elif part.replace("_", "a").replace("-", "a").isalnum() and len(part) <= _SHOWN:
            text += f".{part}" if text else part
        else:
            text += f"[{_short(json.dumps(part, ensure_ascii=False))}]"
    return text or WHOLE


def shown(value: object) -> str:
    """What a value is, in a few words."""
    if value is None:
        return "nothing (null)"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, str):
        return f"the text {quote_name(value)}" if value else "an empty text"
    if isinstance(value, float) and not math.isfinite(value):
        return "no finite number (" + ("nan" if math.isnan(value) else "infinity") + ")"
    if isinstance(value, int | float):
        return _number(value)
    if isinstance(value, Mapping):
        return "a mapping" if value else "an empty mapping"
    if isinstance(value, Sequence):
        return f"a list of {len(value)}" if value else "an empty list"
    return f"a {type(value).__name__}"


def quote_name(name: object) -> str:
    """Return a name in quotes, shortened for a message. Anything but a name is described as by `shown`."""
    if isinstance(name, str) and name:
        return _short(json.dumps(name, ensure_ascii=False))
    return shown(name)


def nulls(value: object, path: Path) -> Iterator[Path]:
    """Where a value of a document has nothing in it, `path` being that of the value."""
    if value is None:
        yield path
    elif isinstance(value, Mapping | list):
        for key, inner in value.items() if isinstance(value, Mapping) else enumerate(value):
            yield from nulls(inner, (*path, key))


def nearest(word: str, known: Iterable[str]) -> str | None:
    """The known word that this one is probably a typo of; of many, the first ones are compared."""
    if len(word) > 2 * limits.NAME:
        return None
    known = list(known)
    folded = {_fold(candidate): candidate for candidate in known}
    if _fold(word) in folded:
        return folded[_fold(word)]
    import difflib  # late: commands start faster without it

    close = difflib.get_close_matches(_fold(word), list(folded)[:_COMPARED], n=1, cutoff=0.6)
    return folded[close[0]] if close else None


def spelling_hint(word: str, valid_words: Iterable[str]) -> DidYouMean | ValidChoices:
    """Return the hint for an unknown word: the valid word that resembles it, or else all valid words."""
    candidates = tuple(valid_words)
    suggestion = nearest(word, candidates)
    return DidYouMean(word, (suggestion,)) if suggestion else ValidChoices(candidates)


def _suggestion(word: str, violation: Violation) -> str | None:
    if not isinstance(violation, ChoiceViolation):
        return None
    if len(violation.choices) == 1 and not violation.requirement:
        return None  # The expectation is that one word already.
    return nearest(word, violation.choices)


def _fold(word: str) -> str:
    return word.lower().replace("_", "").replace("-", "")


def _number(value: float) -> str:
    if isinstance(value, int) and value.bit_length() > 126:
        return f"a number of more than {37} digits"
    return repr(value)


def _printable(text: str) -> str:
    """The text with everything escaped that could disturb a terminal or has no place in UTF-8."""
    return "".join(c if c.isprintable() else c.encode("unicode_escape", "surrogatepass").decode() for c in text)


def _short(text: str) -> str:
    return text if len(text) <= _SHOWN else text[: _SHOWN - 1] + "…"

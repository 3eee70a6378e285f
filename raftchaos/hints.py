"""Hints: what a user can do about an error.

Fixed advice is a plain string. A hint whose parts a program needs, such as a command to run or a probable spelling, is
a value with a stable code and its facts. `str(hint)` gives the words of either kind; no code reads those words back.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any, ClassVar, Final, TypeAlias

HINT_KEYS: Final = ("hint", "hintDetails")
"""The keys under which a hint travels in problem+json and in the results of commands."""


@dataclass(frozen=True)
class RunCommand:
    """A command that corrects the problem, with the words that introduce it."""

    code: ClassVar[str] = "run-command"
    purpose: str
    command: str

    def __str__(self) -> str:
        return f"{self.purpose}: `{self.command}`"


@dataclass(frozen=True)
class InspectWith:
    """A command that changes nothing and shows `subject`, optionally preceded by other advice."""

    code: ClassVar[str] = "inspect"
    command: str
    subject: str
    advice: str = ""

    def __str__(self) -> str:
        pointer = f"to see {self.subject}: `{self.command}`"
        return f"{self.advice}; {pointer}" if self.advice else pointer


@dataclass(frozen=True)
class DidYouMean:
    """The known words of which `word` is probably a misspelling."""

    code: ClassVar[str] = "did-you-mean"
    word: str
    suggestions: tuple[str, ...]
    command: str = ""
    """The user's command line with the word corrected. Only the command line interface can fill this in."""

    def __str__(self) -> str:
        if self.command:
            return f"you may mean `{self.command}`"
        return f"did you mean {' or '.join(map(repr, self.suggestions))}?"


@dataclass(frozen=True)
class ValidChoices:
    """All words that would have been accepted."""

    code: ClassVar[str] = "valid-choices"
    choices: tuple[str, ...]

    def __str__(self) -> str:
        return f"expected one of {', '.join(self.choices)}" if self.choices else "there are none"


Hint: TypeAlias = str | RunCommand | InspectWith | DidYouMean | ValidChoices

HINT_CLASSES: Final[Mapping[str, type[RunCommand | InspectWith | DidYouMean | ValidChoices]]] = {
    hint_class.code: hint_class for hint_class in (RunCommand, InspectWith, DidYouMean, ValidChoices)
}


def encode_hint(hint: Hint) -> dict[str, Any]:
    """Return a hint as plain data: its words under `hint`, and its code and facts, if any, under `hintDetails`."""
    if isinstance(hint, str):
        return {"hint": hint}
    facts = {name: list(fact) if isinstance(fact, tuple) else fact for name, fact in asdict(hint).items()}
    return {"hint": str(hint), "hintDetails": {"code": hint.code, **facts}}


def decode_hint(document: Mapping[str, Any]) -> Hint | None:
    """Return the hint that `encode_hint` put into a document, or None if the document has none.

    A hint from another release, whose code or facts are unknown here, is returned as its words.
    """
    words: str | None = document.get("hint")
    details = document.get("hintDetails")
    if not isinstance(details, Mapping):
        return words
    facts: dict[str, Any] = {
        name: tuple(map(str, fact)) if isinstance(fact, list | tuple) else str(fact) for name, fact in details.items()
    }
    try:
        hint_class = HINT_CLASSES[facts.pop("code")]
        return hint_class(**facts)
    except (KeyError, TypeError):
        return words

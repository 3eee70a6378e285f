"""Hints, which tell a user what to do about an error.

A hint that is only meant to be read is a plain string. If a program needs parts of a hint, such as a command to run or
a suggested spelling, the hint is a dataclass whose `code` attribute is a stable identifier. `str(hint)` gives the text
of either kind. That text is for people, and is never parsed.
"""

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any, ClassVar, Final

HINT_KEYS: Final = ("hint", "hintDetails")
"""The keys that hold a hint in an encoded error, such as a problem+json response."""


@dataclass(frozen=True)
class RunCommand:
    """A hint to run a `command` that corrects the problem. `purpose` is the text that is shown before the command."""

    code: ClassVar[str] = "run-command"
    purpose: str
    command: str

    def __str__(self) -> str:
        return f"{self.purpose}: `{self.command}`"


@dataclass(frozen=True)
class InspectWith:
    """A hint to run a read-only `command` that displays `subject`. Any `advice` is shown before the command."""

    code: ClassVar[str] = "inspect"
    command: str
    subject: str
    advice: str = ""

    def __str__(self) -> str:
        pointer = f"to see {self.subject}: `{self.command}`"
        return f"{self.advice}; {pointer}" if self.advice else pointer


@dataclass(frozen=True)
class DidYouMean:
    """Spelling suggestions for a `word` that was not recognized."""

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
    """A hint that lists all values that would have been accepted."""

    code: ClassVar[str] = "valid-choices"
    choices: tuple[str, ...]

    def __str__(self) -> str:
        return f"expected one of {', '.join(self.choices)}" if self.choices else "there are none"


type Hint = str | RunCommand | InspectWith | DidYouMean | ValidChoices

HINT_CLASSES: Final[Mapping[str, type[RunCommand | InspectWith | DidYouMean | ValidChoices]]] = {
    hint_class.code: hint_class for hint_class in (RunCommand, InspectWith, DidYouMean, ValidChoices)
}


def encode_hint(hint: Hint) -> dict[str, Any]:
    """Return a hint as plain data: its text under `hint`, and its code and fields, if any, under `hintDetails`."""
    if isinstance(hint, str):
        return {"hint": hint}
    fields = {name: list(value) if isinstance(value, tuple) else value for name, value in asdict(hint).items()}
    return {"hint": str(hint), "hintDetails": {"code": hint.code, **fields}}


def decode_hint(document: Mapping[str, Any]) -> Hint | None:
    """Return the hint that `encode_hint` put into a document, or None if the document has none.

    Another version of raftchaos may send a hint with an unknown `code` or unknown fields. Such a hint is returned as
    plain text.
    """
    text: str | None = document.get("hint")
    details = document.get("hintDetails")
    if not isinstance(details, Mapping):
        return text
    fields: dict[str, Any] = {
        name: tuple(map(str, value)) if isinstance(value, list | tuple) else str(value)
        for name, value in details.items()
    }
    try:
        hint_class = HINT_CLASSES[fields.pop("code")]
        return hint_class(**fields)
    except KeyError, TypeError:
        return text

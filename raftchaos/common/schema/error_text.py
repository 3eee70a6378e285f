"""The messages for validation problems, which have the form "found X, expected Y"."""

from collections.abc import Iterable
from typing import Final

from raftchaos.common.schema.violations import (
    ChoiceViolation,
    ExclusiveFields,
    NoMatchingForm,
    NotAChoice,
    OutOfRange,
    RuleViolation,
    Violation,
    WrongLength,
)

_MAX_LISTED_CHOICES: Final = 12  # A longer list would make the message hard to read.
_COMPARISONS: Final = {"above": "above", "atLeast": "of at least", "below": "below", "atMost": "of at most"}


def format_problem(actual: str, violation: Violation, suggestion: str | None = None) -> str:
    """Return the sentence for a problem, without its location.

    Args:
        actual: A short description of the invalid value.
        violation: The rule that the value breaks.
        suggestion: The word that the author probably meant. For an unknown field or reference, the suggestion replaces
            the list of valid names.
    """
    expectation = format_expectation(violation)
    if suggestion is None:
        return f"found {actual}, expected {expectation}"
    if isinstance(violation, ChoiceViolation) and not isinstance(violation, NotAChoice):
        expectation = violation.requirement
    expected_clause = f", expected {expectation}" if expectation else ""
    return f"found {actual}{expected_clause} (did you mean {suggestion}?)"


def format_expectation(violation: Violation) -> str:
    """Return a noun phrase for what would have been valid."""
    match violation:
        case RuleViolation(requirement=requirement):
            return requirement
        case ExclusiveFields(fields=(first, second)):
            return f"{first} or {second}, not both"
        case OutOfRange(comparison=comparison, limit=limit):
            return f"a number {_COMPARISONS[comparison]} {int(limit) if limit == int(limit) else limit}"
        case WrongLength(comparison="atLeast", limit=1, unit=unit):
            return "some text" if unit == "characters" else "at least one entry"
        case WrongLength(comparison=comparison, limit=limit, unit=unit):
            return f"{'at least' if comparison == 'atLeast' else 'at most'} {limit} {unit}"
        case NoMatchingForm(alternatives=alternatives):
            return " or ".join(map(format_expectation, alternatives))
        case NotAChoice(choices=(*others, last), requirement=""):
            return f"{', '.join(others)} or {last}" if others else last
        case ChoiceViolation(choices=choices, requirement=""):
            return format_choices(choices)
        case ChoiceViolation(choices=choices, requirement=requirement):
            return f"{requirement}: {format_choices(choices)}" if choices else requirement
    raise TypeError(f"there is no wording for {violation!r}")


def format_choices(words: Iterable[str]) -> str:
    """Return a phrase such as "one of a, b, c". A long list is cut short."""
    choices = list(words)
    if not choices:
        return "none, because none exist yet"
    if len(choices) == 1:
        return choices[0]
    phrase = f"one of {', '.join(choices[:_MAX_LISTED_CHOICES])}"
    omitted_count = len(choices) - _MAX_LISTED_CHOICES
    return f"{phrase}, … ({omitted_count} more)" if omitted_count > 0 else phrase

"""Tests of the wording of validation problems. Other tests assert codes and facts."""

import pytest

from raftchaos.common.schema.error_text import format_expectation, format_problem
from raftchaos.common.schema.violations import (
    ExclusiveFields,
    FieldConflict,
    NoMatchingForm,
    NotAChoice,
    OutOfRange,
    UnknownField,
    UnknownReference,
    Violation,
    WrongLength,
    WrongType,
)


@pytest.mark.parametrize(
    ("violation", "expectation"),
    [
        (FieldConflict("retries with backoffSeconds"), "retries with backoffSeconds"),
        (ExclusiveFields(("count", "percent")), "count or percent, not both"),
        (OutOfRange("above", 0.0), "a number above 0"),
        (OutOfRange("atLeast", 0.5), "a number of at least 0.5"),
        (OutOfRange("below", 1), "a number below 1"),
        (OutOfRange("atMost", 10), "a number of at most 10"),
        (WrongLength("atLeast", 1, "characters"), "some text"),
        (WrongLength("atLeast", 1, "entries"), "at least one entry"),
        (WrongLength("atLeast", 2, "entries"), "at least 2 entries"),
        (WrongLength("atMost", 63, "characters"), "at most 63 characters"),
        (NoMatchingForm((WrongType("a list"), NotAChoice(("all",)))), "a list or all"),
        (NotAChoice(("a", "b", "c")), "a, b or c"),
        (UnknownField(("a", "b")), "one of a, b"),
        (UnknownField(tuple("abcdefghijklmn")), "one of a, b, c, d, e, f, g, h, i, j, k, l, … (2 more)"),
        (UnknownReference(("a",)), "a"),
        (UnknownReference(()), "none, because none exist yet"),
        (UnknownReference((), "a steadyState"), "a steadyState"),
        (UnknownReference(("a", "b"), "a proxy"), "a proxy: one of a, b"),
    ],
)
def test_expectation(violation: Violation, expectation: str) -> None:
    assert format_expectation(violation) == expectation


@pytest.mark.parametrize(
    ("violation", "suggestion", "sentence"),
    [
        (UnknownField(("name", "size")), None, "found x, expected one of name, size"),
        (UnknownField(("name", "size")), "name", "found x (did you mean name?)"),
        (UnknownReference(("shop", "bank"), "a proxy"), "shop", "found x, expected a proxy (did you mean shop?)"),
        (NotAChoice(("up", "down")), "up", "found x, expected up or down (did you mean up?)"),
    ],
)
def test_sentence(violation: Violation, suggestion: str | None, sentence: str) -> None:
    assert format_problem("x", violation, suggestion) == sentence

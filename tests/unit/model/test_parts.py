"""The language of documents itself: what a part says of its fields is what the checker and the schema know."""

from __future__ import annotations

from typing import Annotated, Any

import pytest
from msgspec import Meta, field

from raftchaos.errors import InvalidDocument
from raftchaos.model.schema.base import INTERNAL, ONE_OR_MORE, Constraint, ErrorMessage, SpecModel, document_fields
from raftchaos.model.schema.json_schema import schema_of
from raftchaos.model.schema.validator import parse_model_or_raise

Even = Annotated[int, Meta(ge=0, le=10), Constraint(lambda number: number % 2 == 0, "an even number")]


class Inner(SpecModel):
    """A part of a part."""

    size: Annotated[Even, "How large."]


class Outer(SpecModel):
    """A part."""

    names: Annotated[list[str], Meta(max_length=2), ONE_OR_MORE, "Names."] = field(default_factory=list)
    inner: Annotated[Inner | None, "More."] = None
    either: Annotated[int | Inner, ErrorMessage("a number or {size}"), "Two forms."] = 0
    order: Annotated[int, INTERNAL] = 7


@pytest.mark.parametrize(
    ("fields", "path", "facts"),
    [
        ({"names": 5}, "names[0]", {"code": "wrong-type", "found": "5", "expected": "text (in quotes)"}),
        (
            {"names": ["a", "b", "c"]},
            "names",
            {"code": "wrong-length", "comparison": "atMost", "limit": 2, "unit": "entries"},
        ),
        ({"inner": {}}, "inner.size", {"code": "missing-field", "expected": "this field (How large)"}),
        ({"inner": {"size": 3}}, "inner.size", {"code": "invalid-value", "expected": "an even number"}),
        ({"inner": {"size": 12}}, "inner.size", {"code": "out-of-range", "comparison": "atMost", "limit": 10}),
        (
            {"inner": {"size": True}},
            "inner.size",
            {"code": "wrong-type", "found": "true", "expected": "a whole number"},
        ),
        (
            {"either": {"size": 3}},
            "either",
            {"code": "invalid-value", "found": "size: 3", "expected": "a number or {size}"},
        ),
        ({"order": 1}, "order", {"code": "unknown-field", "choices": ["names", "inner", "either"]}),
        ({"nmaes": 1}, "nmaes", {"code": "unknown-field", "suggestion": "names"}),
    ],
)
def test_a_problem_has_its_path_code_and_facts(fields: dict[str, Any], path: str, facts: dict[str, Any]) -> None:
    with pytest.raises(InvalidDocument) as caught:
        parse_model_or_raise(Outer, fields)
    (problem,) = caught.value.details["problems"]
    assert problem["path"] == path
    assert {name: problem[name] for name in facts} == facts


def test_all_problems_are_told_at_once() -> None:
    with pytest.raises(InvalidDocument) as caught:
        parse_model_or_raise(Outer, {"names": [1, 2], "inner": {"size": -1, "sizes": 1}})
    paths = {problem["path"] for problem in caught.value.details["problems"]}
    assert paths == {"names[0]", "names[1]", "inner.size", "inner.sizes"}


def test_what_fits_is_complete_and_fits_again() -> None:
    whole = parse_model_or_raise(Outer, {"names": "a", "either": {"size": 2}}).to_document()
    assert whole == {"names": ["a"], "either": {"size": 2}}
    assert parse_model_or_raise(Outer, whole).to_document() == whole


def test_the_schema_says_the_same() -> None:
    schema = schema_of(Outer)
    assert list(schema["properties"]) == ["names", "inner", "either"]
    assert schema["properties"]["inner"]["properties"]["size"] == {
        "type": "integer",
        "minimum": 0,
        "maximum": 10,
        "description": "How large.",
    }


def test_a_field_without_a_text_is_refused_at_once() -> None:
    class Silent(SpecModel):
        name: str

    with pytest.raises(TypeError, match=r"Silent\.name needs a description"):
        document_fields(Silent)

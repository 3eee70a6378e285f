"""Tests of `SpecModel`: the validator and the JSON schema both follow the annotations of its fields."""

from typing import Annotated, Any

import pytest
from msgspec import Meta, field

from raftchaos.common.errors import InvalidDocument
from raftchaos.common.schema.base import INTERNAL, ONE_OR_MORE, Constraint, ErrorMessage, SpecModel, document_fields
from raftchaos.common.schema.json_schema import schema_of
from raftchaos.common.schema.validator import parse_model_or_raise

Even = Annotated[int, Meta(ge=0, le=10), Constraint(lambda number: number % 2 == 0, "an even number")]


class Inner(SpecModel):
    """A nested model."""

    size: Annotated[Even, "How large."]


class Outer(SpecModel):
    """A top-level model."""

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


def test_all_problems_are_reported_at_once() -> None:
    with pytest.raises(InvalidDocument) as caught:
        parse_model_or_raise(Outer, {"names": [1, 2], "inner": {"size": -1, "sizes": 1}})
    paths = {problem["path"] for problem in caught.value.details["problems"]}
    assert paths == {"names[0]", "names[1]", "inner.size", "inner.sizes"}


def test_a_valid_model_survives_a_round_trip_through_its_document() -> None:
    document = parse_model_or_raise(Outer, {"names": "a", "either": {"size": 2}}).to_document()
    assert document == {"names": ["a"], "either": {"size": 2}}
    assert parse_model_or_raise(Outer, document).to_document() == document


def test_the_json_schema_follows_the_annotations() -> None:
    schema = schema_of(Outer)
    assert list(schema["properties"]) == ["names", "inner", "either"]
    assert schema["properties"]["inner"]["properties"]["size"] == {
        "type": "integer",
        "minimum": 0,
        "maximum": 10,
        "description": "How large.",
    }


def test_a_field_without_a_description_is_refused() -> None:
    class Undescribed(SpecModel):
        name: str

    with pytest.raises(TypeError, match=r"Undescribed\.name needs a description"):
        document_fields(Undescribed)

"""Converts a JSON Schema to the structural schema that a Kubernetes CustomResourceDefinition requires."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from raftchaos.model.schemas import Json

Rules = Mapping[str, Mapping[str, str]]
"""CEL validation rules by the name of their model class. Each rule maps an error message to its condition."""

_KEPT: Final = (
    *("description", "type", "format", "enum", "default", "pattern", "minimum", "maximum"),
    *("minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties", "required"),
)
_FREE: Final = "x-kubernetes-preserve-unknown-fields"


def structural(schema: Json, rules: Rules) -> Json:
    """Convert a schema recursively, and attach the CEL rules of each class.

    A value that can have several types is accepted without validation; the peers check it later.
    """
    converted: dict[str, Any] = {key: schema[key] for key in _KEPT if key in schema}
    if "type" not in schema:
        return {"description": schema["description"], _FREE: True}
    for exclusive_keyword, inclusive_keyword in (("exclusiveMinimum", "minimum"), ("exclusiveMaximum", "maximum")):
        if exclusive_keyword in schema:
            converted |= {inclusive_keyword: schema[exclusive_keyword], exclusive_keyword: True}
    if schema.get("uniqueItems"):
        converted["x-kubernetes-list-type"] = "set"
    if "items" in schema:
        converted["items"] = structural(schema["items"], rules)
    if "properties" in schema:
        converted["properties"] = {
            name: structural(property_schema, rules) for name, property_schema in schema["properties"].items()
        }
    elif schema["type"] == "object":
        value_schema = schema.get("additionalProperties", True)
        converted |= (
            {_FREE: True} if value_schema is True else {"additionalProperties": structural(value_schema, rules)}
        )
    if class_rules := rules.get(schema.get("title", "")):
        converted["x-kubernetes-validations"] = [
            {"rule": rule, "message": message} for message, rule in class_rules.items()
        ]
    return converted

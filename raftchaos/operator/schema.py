"""Converts a JSON Schema to the structural schema that a Kubernetes CustomResourceDefinition requires."""

from collections.abc import Mapping
from typing import Any, Final

from raftchaos.common.schema.json_schema import Json

CelRules = Mapping[str, Mapping[str, str]]
"""Validation rules in CEL (Common Expression Language), keyed by the name of the model class that they apply to.

Each inner mapping maps an error message to the condition that must hold.
"""

_COPIED_KEYWORDS: Final = (
    *("description", "type", "format", "enum", "default", "pattern", "minimum", "maximum"),
    *("minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties", "required"),
)
_PRESERVE_UNKNOWN_FIELDS: Final = "x-kubernetes-preserve-unknown-fields"


def to_structural_schema(schema: Json, rules: CelRules) -> Json:
    """Convert a schema recursively. Each subschema gets the CEL rules of the model class that its `title` names.

    Kubernetes does not validate a field that can have several types. The raftchaos peers check such a field when the
    experiment is submitted.
    """
    converted: dict[str, Any] = {key: schema[key] for key in _COPIED_KEYWORDS if key in schema}
    if "type" not in schema:
        description = {"description": schema["description"]} if "description" in schema else {}
        return {**description, _PRESERVE_UNKNOWN_FIELDS: True}
    for exclusive_keyword, inclusive_keyword in (("exclusiveMinimum", "minimum"), ("exclusiveMaximum", "maximum")):
        if exclusive_keyword in schema:
            converted |= {inclusive_keyword: schema[exclusive_keyword], exclusive_keyword: True}
    if schema.get("uniqueItems"):
        converted["x-kubernetes-list-type"] = "set"
    if "items" in schema:
        converted["items"] = to_structural_schema(schema["items"], rules)
    if "properties" in schema:
        converted["properties"] = {
            name: to_structural_schema(property_schema, rules) for name, property_schema in schema["properties"].items()
        }
    elif schema["type"] == "object":
        value_schema = schema.get("additionalProperties", True)
        converted |= (
            {_PRESERVE_UNKNOWN_FIELDS: True}
            if value_schema is True
            else {"additionalProperties": to_structural_schema(value_schema, rules)}
        )
    if class_rules := rules.get(schema.get("title", "")):
        converted["x-kubernetes-validations"] = [
            {"rule": rule, "message": message} for message, rule in class_rules.items()
        ]
    return converted

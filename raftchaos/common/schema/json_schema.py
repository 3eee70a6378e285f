"""Generation of JSON schemas from `SpecModel` classes.

The schemas contain no `$ref`. They never allow null, because a document must omit a field that has no value.
"""

from collections.abc import Iterable
from enum import Enum
from inspect import cleandoc
from types import UnionType
from typing import Annotated, Any, Final, Literal, Union, get_args, get_origin

from msgspec import Meta

from raftchaos.common.schema.base import ONE_OR_MORE, UNIQUE_ITEMS, SchemaOverride, SpecModel, document_fields

Json = dict[str, Any]

_SCALAR_TYPES: Final = {str: "string", bool: "boolean", int: "integer", float: "number"}
_BOUND_KEYWORDS: Final = {"gt": "exclusiveMinimum", "ge": "minimum", "lt": "exclusiveMaximum", "le": "maximum"}
_SIZE_KEYWORD_SUFFIXES: Final = {"string": "Length", "array": "Items", "object": "Properties"}


def schema_of(hint: Any) -> Json:
    """Return the JSON schema of a model, or of any other type that a field can have."""
    origin = get_origin(hint)
    arguments = get_args(hint)
    if origin is Annotated:
        return _annotated_schema(arguments[0], arguments[1:])
    if origin in (Union, UnionType):
        alternatives = [schema_of(member) for member in arguments if member is not type(None)]
        return alternatives[0] if len(alternatives) == 1 else {"anyOf": alternatives}
    if origin is Literal:
        return {"type": "string", "enum": [*arguments]}
    if origin is list:
        return {"type": "array", "items": schema_of(arguments[0])}
    if origin is dict:
        return {"type": "object", "additionalProperties": schema_of(arguments[1]) or True}
    if isinstance(hint, type) and issubclass(hint, Enum):
        return {"type": "string", "enum": [str(member) for member in hint]}
    if isinstance(hint, type) and issubclass(hint, SpecModel):
        return _model_schema(hint)
    return {"type": _SCALAR_TYPES[hint]} if hint in _SCALAR_TYPES else {}


def _model_schema(model: type[SpecModel]) -> Json:
    properties = {}
    for field in document_fields(model):
        properties[field.key] = schema_of(field.type)
        if field.default not in (None, [], {}) and not isinstance(field.default, SpecModel):
            properties[field.key]["default"] = field.default
    required = [field.key for field in document_fields(model) if field.required]
    return {
        "title": model.__name__,
        "description": cleandoc(model.__doc__ or ""),
        "type": "object",
        "properties": properties,
        **({"required": required} if required else {}),
        "additionalProperties": False,
    }


def _annotated_schema(hint: Any, markers: Iterable[Any]) -> Json:
    override = next((dict(marker.schema) for marker in markers if isinstance(marker, SchemaOverride)), None)
    schema = override or schema_of(hint)
    constrained = schema  # A constraint on a list also belongs to the list if it comes after ONE_OR_MORE.
    for marker in markers:
        if isinstance(marker, str):
            schema["description"] = marker
        elif isinstance(marker, Meta):
            constrained |= _constraint_keywords(marker, constrained.get("type", ""))
        elif marker is UNIQUE_ITEMS:
            constrained["uniqueItems"] = True
        elif marker is ONE_OR_MORE:
            schema = {"anyOf": [schema["items"], schema]}
    return schema


def _constraint_keywords(meta: Meta, json_type: str) -> Json:
    keywords = {
        keyword: bound
        for attribute, keyword in _BOUND_KEYWORDS.items()
        if (bound := getattr(meta, attribute)) is not None
    }
    for prefix in ("min", "max"):
        if (size := getattr(meta, f"{prefix}_length")) is not None:
            keywords[prefix + _SIZE_KEYWORD_SUFFIXES[json_type]] = size
    return keywords if meta.pattern is None else {**keywords, "pattern": meta.pattern}

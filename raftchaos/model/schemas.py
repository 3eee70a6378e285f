"""Generation of JSON schemas from `SpecModel` classes.

The schemas contain no `$ref` and never allow null: a field without a value is omitted.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum
from inspect import cleandoc
from types import UnionType
from typing import Annotated, Any, Final, Literal, Union, get_args, get_origin

from msgspec import Meta

from raftchaos.model.part import ONCE, ONE_OR_MORE, Part, Schema, fields_of

Json = dict[str, Any]

_SIMPLE: Final = {str: "string", bool: "boolean", int: "integer", float: "number"}
_BOUNDS: Final = {"gt": "exclusiveMinimum", "ge": "minimum", "lt": "exclusiveMaximum", "le": "maximum"}
_SIZES: Final = {"string": "Length", "array": "Items", "object": "Properties"}


def schema_of(hint: Any) -> Json:
    """Return the JSON schema of a model, or of any other type that a field can have."""
    origin = get_origin(hint)
    arguments = get_args(hint)
    if origin is Annotated:
        return _marked(arguments[0], arguments[1:])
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
    if isinstance(hint, type) and issubclass(hint, Part):
        return _part(hint)
    return {"type": _SIMPLE[hint]} if hint in _SIMPLE else {}


def _part(model: type[Part]) -> Json:
    properties = {}
    for field in fields_of(model):
        properties[field.word] = schema_of(field.type)
        if field.default not in (None, [], {}) and not isinstance(field.default, Part):
            properties[field.word]["default"] = field.default
    required = [field.word for field in fields_of(model) if field.required]
    return {
        "title": model.__name__,
        "description": cleandoc(model.__doc__ or ""),
        "type": "object",
        "properties": properties,
        **({"required": required} if required else {}),
        "additionalProperties": False,
    }


def _marked(hint: Any, markers: Iterable[Any]) -> Json:
    schema = next((dict(marker.said) for marker in markers if isinstance(marker, Schema)), None) or schema_of(hint)
    for marker in markers:
        if isinstance(marker, str):
            schema["description"] = marker
        elif isinstance(marker, Meta):
            schema |= _range(marker, schema.get("type", ""))
        elif marker is ONCE:
            schema["uniqueItems"] = True
        elif marker is ONE_OR_MORE:
            schema = {"anyOf": [schema["items"], schema]}
    return schema


def _range(meta: Meta, json_type: str) -> Json:
    keywords = {keyword: bound for name, keyword in _BOUNDS.items() if (bound := getattr(meta, name)) is not None}
    for name in ("min", "max"):
        if (size := getattr(meta, f"{name}_length")) is not None:
            keywords[name + _SIZES[json_type]] = size
    return keywords if meta.pattern is None else {**keywords, "pattern": meta.pattern}

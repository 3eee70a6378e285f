"""JSON schemas of the parts of documents. They have no references, and no null: a field without a value is absent."""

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


def schema_of(kind: Any) -> Json:
    """The schema of a part, or of any other type of a field."""
    form = get_origin(kind)
    inner = get_args(kind)
    if form is Annotated:
        return _marked(inner[0], inner[1:])
    if form in (Union, UnionType):
        forms = [schema_of(one) for one in inner if one is not type(None)]
        return forms[0] if len(forms) == 1 else {"anyOf": forms}
    if form is Literal:
        return {"type": "string", "enum": [*inner]}
    if form is list:
        return {"type": "array", "items": schema_of(inner[0])}
    if form is dict:
        return {"type": "object", "additionalProperties": schema_of(inner[1]) or True}
    if isinstance(kind, type) and issubclass(kind, Enum):
        return {"type": "string", "enum": [str(one) for one in kind]}
    if isinstance(kind, type) and issubclass(kind, Part):
        return _part(kind)
    return {"type": _SIMPLE[kind]} if kind in _SIMPLE else {}


def _part(kind: type[Part]) -> Json:
    properties = {}
    for field in fields_of(kind):
        properties[field.word] = schema_of(field.type)
        if field.default not in (None, [], {}) and not isinstance(field.default, Part):
            properties[field.word]["default"] = field.default
    required = [field.word for field in fields_of(kind) if field.required]
    return {
        "title": kind.__name__,
        "description": cleandoc(kind.__doc__ or ""),
        "type": "object",
        "properties": properties,
        **({"required": required} if required else {}),
        "additionalProperties": False,
    }


def _marked(kind: Any, marks: Iterable[Any]) -> Json:
    said = next((dict(mark.said) for mark in marks if isinstance(mark, Schema)), None) or schema_of(kind)
    for mark in marks:
        if isinstance(mark, str):
            said["description"] = mark
        elif isinstance(mark, Meta):
            said |= _range(mark, said.get("type", ""))
        elif mark is ONCE:
            said["uniqueItems"] = True
        elif mark is ONE_OR_MORE:
            said = {"anyOf": [said["items"], said]}
    return said


def _range(meta: Meta, kind: str) -> Json:
    found = {word: bound for name, word in _BOUNDS.items() if (bound := getattr(meta, name)) is not None}
    for name in ("min", "max"):
        if (size := getattr(meta, f"{name}_length")) is not None:
            found[name + _SIZES[kind]] = size
    return found if meta.pattern is None else {**found, "pattern": meta.pattern}

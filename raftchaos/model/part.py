"""What all parts of a document have in common, and the marks by which the type of a field says what it takes."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from functools import cache
from typing import Any, Final, NamedTuple, dataclass_transform, get_args

from msgspec import NODEFAULT, Struct, StructMeta, field, structs

from raftchaos.model.violations import Violation

INTERNAL: Final = object()
"""The mark of a field that documents do not have."""


class Rule(NamedTuple):
    """What a value must fulfil beside its type and range."""

    holds: Callable[[Any], object]
    expected: str
    """What would be right, for the message."""


class Checked(NamedTuple):
    """What a value must fulfil beside its type and range, if the message has to say what is wrong with this one."""

    validate: Callable[[Any], Violation | None]
    """Returns None if the value is valid."""


class Expected(NamedTuple):
    """Whatever is wrong with a value is one problem, told in these words."""

    text: str


class Written(NamedTuple):
    """A value that may be written in another way, too."""

    meant: Callable[[Any], Any]
    """What a written value stands for. It gets anything, and returns what it does not know. Raises ValueError with what
    would be right."""


class Schema(Struct, frozen=True, eq=False):
    """What JSON schemas say of a value, if its type does not tell it."""

    said: Mapping[str, Any]


def _as_list(value: Any) -> Any:
    return value if value is None or isinstance(value, list | dict) else [value]


ONE_OR_MORE: Final = Written(_as_list)
"""A list that may be written as its only value."""
OR_DATA: Final = Written(
    lambda value: json.dumps(value, ensure_ascii=False) if isinstance(value, dict | list) else value
)
"""A text that may be written as data: it is that data in JSON then."""
ONCE: Final = Rule(lambda names: len(set(names)) == len(names), "each name once")
"""The mark of a list in which no name stands twice."""


class _ByName(StructMeta):
    """Fields are given by name, so that required ones can come after others, as in the classes that add some."""

    def __new__(mcs, *args: Any, **options: Any) -> _ByName:
        return super().__new__(mcs, *args, **{"kw_only": True, **options})


@dataclass_transform(field_specifiers=(field,), kw_only_default=True, frozen_default=True)
class Part(Struct, metaclass=_ByName, frozen=True, rename="camel"):
    """A mapping of a document. The text in the type of a field is its documentation; one that documents do not have is
    marked `INTERNAL` instead."""

    @classmethod
    def written(cls, said: Mapping[str, Any]) -> Mapping[str, Any]:
        """What a document says, with what follows from it, before it is checked."""
        return said

    def validate(self) -> Violation | None:
        """Check that the fields, each of which is valid, go together. Return None if they do."""
        return None

    def complete(self) -> dict[str, Any]:
        """All fields with their defaults, as plain data; what is absent has no value at all."""
        values = ((field.word, getattr(self, field.name)) for field in fields_of(type(self)))
        return {word: _plain(value) for word, value in values if value is not None}


class Field(NamedTuple):
    """A field that documents have."""

    name: str
    word: str
    """Its name in documents."""
    type: Any
    text: str
    """Its documentation."""
    required: bool
    default: Any
    """None if it is required."""


@cache
def fields_of(part: type[Part]) -> tuple[Field, ...]:
    """The fields that documents have. Raises TypeError for one that says neither what it means nor that it is none."""
    found = []
    for one in structs.fields(part):
        marks = get_args(one.type)[1:]
        if INTERNAL in marks:
            continue
        text = next((mark for mark in marks if isinstance(mark, str)), None)
        if text is None:
            raise TypeError(f'{part.__name__}.{one.name} says nothing: Annotated[TYPE, "What it means."], or INTERNAL')
        default = None if one.default is NODEFAULT else one.default
        if one.default_factory is not NODEFAULT:
            default = one.default_factory()
        found.append(Field(one.name, one.encode_name, one.type, text, one.required, default))
    return tuple(found)


@cache
def words_of(part: type[Part]) -> tuple[str, ...]:
    """The names of these fields in documents."""
    return tuple(field.word for field in fields_of(part))


def part_in(hint: Any) -> type[Part] | None:
    """The part in a type such as list[Step] or TargetNodes | None."""
    if isinstance(hint, type) and issubclass(hint, Part):
        return hint
    return next(filter(None, map(part_in, get_args(hint))), None)


def _plain(value: Any) -> Any:
    if isinstance(value, Part):
        return value.complete()
    if isinstance(value, dict):
        return {key: _plain(one) for key, one in value.items()}
    return [*map(_plain, value)] if isinstance(value, list) else value

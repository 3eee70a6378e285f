"""The base class of reasons, and the values that reasons of all kinds use."""

from collections.abc import Iterator, Sequence
from typing import Any, Self

import msgspec
from msgspec.structs import astuple

from raftchaos.common.records.record import Record, to_plain


def _code_for_class(class_name: str) -> str:
    return class_name[0].lower() + class_name[1:]


class NameSample(Record, frozen=True, array_like=True):
    """The first names of a list that may be too long to store, and the length of the whole list."""

    first: tuple[str, ...]
    total: int

    @classmethod
    def from_names(cls, names: Sequence[str], limit: int = 2) -> Self:
        """Return a sample with at most `limit` names."""
        return cls(tuple(names[:limit]), len(names))


class BaseReason(Record, frozen=True, array_like=True, tag=_code_for_class):
    """Base class of all reasons. A subclass's fields are its *facts*. A field named `probe` holds a probe's name."""

    @property
    def code(self) -> str:
        """The stable identifier of this kind of reason: its class name in camel case."""
        return code_of(type(self))

    def facts(self) -> dict[str, Any]:
        """Return the fields as JSON data. A nested reason becomes an object with its `code` and its own facts."""
        return _fields_as_json(self)

    def probe_names(self) -> tuple[str, ...]:
        """Return the names of all probes mentioned in this reason and in its nested reasons."""
        return tuple(dict.fromkeys(_probe_names(self)))


def code_of(reason_type: type[BaseReason]) -> str:
    """Return the `code` that all reasons of a type have."""
    return _code_for_class(reason_type.__name__)


class Abridged(BaseReason, frozen=True):
    """A stand-in for a reason that is too large to store in the cluster's replicated state."""

    original_code: str
    """The `code` of the replaced reason."""
    probes: tuple[str, ...] = ()
    """The name of the first probe that the replaced reason mentions, or an empty tuple if it mentions none."""


def _fields_as_json(struct: msgspec.Struct) -> dict[str, Any]:
    fields = zip(struct.__struct_encode_fields__, astuple(struct), strict=True)
    return {name: _as_json(value) for name, value in fields}


def _as_json(value: object) -> Any:
    if isinstance(value, BaseReason):
        return {"code": value.code, **value.facts()}
    if isinstance(value, NameSample):
        return _fields_as_json(value)
    if isinstance(value, tuple):
        return [_as_json(element) for element in value]
    return to_plain(value)


def _probe_names(value: object) -> Iterator[str]:
    if isinstance(value, Abridged):
        yield from value.probes
    elif isinstance(value, BaseReason):
        if probe := getattr(value, "probe", ""):
            yield probe
        yield from _probe_names(astuple(value))
    elif isinstance(value, tuple):
        for element in value:
            yield from _probe_names(element)

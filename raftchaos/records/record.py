"""What crosses a process or a disk: records, each one class that says the types and the ranges of its fields.

`unpack` gives a record that is what its class says, or raises; so nothing after it parses or checks anything again.
"""

from __future__ import annotations

import math
from typing import Annotated, Any, Final, TypeVar

import msgspec
from msgspec import Meta

INTEGER: Final = 2**63 - 1
"""The largest integer that readers of JSON with 64 bits and databases keep."""
_FLOAT: Final = 1.7976931348623157e308  # the largest one

Integer = Annotated[int, Meta(ge=-INTEGER - 1, le=INTEGER)]
Count = Annotated[int, Meta(ge=0, le=INTEGER)]
Finite = Annotated[float, Meta(ge=-_FLOAT, le=_FLOAT)]

T = TypeVar("T")


class Record(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """Base of all records. Their fields have camelCase names outside. Dicts within them are never changed by anybody;
    `msgspec.structs.replace` gives a changed copy."""


Text = Annotated[str, Meta(max_length=4 * 1024)]
Texts = Annotated[tuple[Text, ...], Meta(max_length=1_000)]


class Message(msgspec.Struct, frozen=True, rename="camel", tag=True):
    """Base of what the agents of peers say to each other. Fields that another release adds are ignored."""


_encode: Final = msgspec.msgpack.Encoder(order="deterministic").encode


def pack(value: Any) -> bytes:
    """A record, or anything that is made of records and plain data, as msgpack: equal values give equal bytes.

    Raises ValueError, TypeError or OverflowError for what cannot be written.
    """
    return _encode(value)


def unpack(data: bytes | msgspec.Raw, kind: type[T]) -> T:
    """The value of this type that `pack` wrote. Raises ValueError, with what was found and where, for anything else."""
    try:
        return msgspec.msgpack.decode(data, type=kind)
    except RecursionError:
        raise ValueError("it is nested too deeply") from None


def to_plain(value: Any) -> Any:
    """A record as dicts, lists, texts and numbers, for JSON."""
    return msgspec.to_builtins(value)


def from_plain(value: Any, kind: type[T]) -> T:
    """The reverse of `to_plain`. Raises ValueError, with what was found and where, for anything else."""
    return msgspec.convert(value, kind)


def is_plain(value: Any, depth: int) -> bool:
    """Whether a free-form value is made of None, booleans, integers of 64 bits, finite floats, texts, lists and dicts
    with texts as keys only, at most `depth` levels deep."""
    if value is None or isinstance(value, bool | str):
        return True
    if isinstance(value, int):
        return -INTEGER - 1 <= value <= INTEGER
    if isinstance(value, float):
        return math.isfinite(value)
    if depth <= 0:
        return False
    if isinstance(value, list | tuple):
        return all(is_plain(item, depth - 1) for item in value)
    if isinstance(value, dict):
        return all(isinstance(key, str) and is_plain(item, depth - 1) for key, item in value.items())
    return False

"""Records: immutable, typed structs for data that is sent between processes or stored on disk.

A record's class declares the type and range of each field. `unpack` either returns a record with valid fields or raises
an error, so later code never parses or validates the data again.
"""

import math
from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta

MAX_INT64: Final = 2**63 - 1
"""The largest signed 64-bit integer. Databases and JSON parsers may not support larger integers."""
_MAX_FLOAT: Final = 1.7976931348623157e308

Integer = Annotated[int, Meta(ge=-MAX_INT64 - 1, le=MAX_INT64)]
Count = Annotated[int, Meta(ge=0, le=MAX_INT64)]
Finite = Annotated[float, Meta(ge=-_MAX_FLOAT, le=_MAX_FLOAT)]


Text = Annotated[str, Meta(max_length=4 * 1024)]
Texts = Annotated[tuple[Text, ...], Meta(max_length=1_000)]
_encode: Final = msgspec.msgpack.Encoder(order="deterministic").encode


class Record(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """The base class of all records. Field names are serialized in camelCase.

    Dicts inside a record must not be mutated. Use `msgspec.structs.replace` to get a modified copy.
    """


class PeerMessage(msgspec.Struct, frozen=True, rename="camel", tag=True):
    """The base class of messages between peers.

    Unknown fields are ignored, because the sender may run a different release.
    """


def pack(value: Any) -> bytes:
    """Encode records and plain data as MessagePack. Equal values give equal bytes.

    Raises ValueError, TypeError or OverflowError if the value cannot be encoded.
    """
    return _encode(value)


def unpack[T](data: bytes | msgspec.Raw, value_type: type[T]) -> T:
    """Decode and validate the output of `pack`. Raises `ValueError`, which says what is invalid and where."""
    try:
        return msgspec.msgpack.decode(data, type=value_type)
    except RecursionError:
        raise ValueError("it is nested too deeply") from None


def to_plain(value: Any) -> Any:
    """Convert a record to dicts, lists, strings and numbers, for JSON."""
    return msgspec.to_builtins(value)


def from_plain[T](value: Any, value_type: type[T]) -> T:
    """Convert the output of `to_plain` back to a record. Raises `ValueError`, which says what is invalid and where."""
    return msgspec.convert(value, value_type)


def is_plain(value: Any, depth: int) -> bool:
    """Return whether a value is JSON-compatible data that is nested at most `depth` levels deep.

    Such data consists of None, booleans, 64-bit integers, finite floats, strings, lists, and dicts with string keys.
    """
    if value is None or isinstance(value, bool | str):
        return True
    if isinstance(value, int):
        return -MAX_INT64 - 1 <= value <= MAX_INT64
    if isinstance(value, float):
        return math.isfinite(value)
    if depth <= 0:
        return False
    if isinstance(value, list | tuple):
        return all(is_plain(item, depth - 1) for item in value)
    if isinstance(value, dict):
        return all(isinstance(key, str) and is_plain(item, depth - 1) for key, item in value.items())
    return False

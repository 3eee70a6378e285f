"""Reads the parameters of a COM_STMT_EXECUTE, which are in MySQL's binary format."""

import struct
from typing import Final

from raftchaos.proxy.calls.writes import NULL, Value, number_value, opaque_value, text_value
from raftchaos.proxy.protocols.mysql.codec import CLIENT_QUERY_ATTRIBUTES, VALUE_BYTES_BY_TYPE, read_integer
from raftchaos.proxy.results.calls import ValueKind

_COM_STMT_EXECUTE: Final = b"\x17"
_FIXED_BYTES: Final = 10  # The command, the statement's ID, the flags and the number of iterations
_UNSIGNED_FLAG: Final = 0x80
_FLOAT_FORMATS: Final = {4: "<f", 5: "<d"}
_TIME_TYPES: Final = (7, 10, 11, 12)  # TIMESTAMP, DATE, TIME and DATETIME


def _null_bitmap(payload: bytes, capabilities: int, count: int) -> slice:
    """Return the position of the bitmap of null parameters. The byte after it says whether types follow."""
    start = read_integer(payload, _FIXED_BYTES)[1] if capabilities & CLIENT_QUERY_ATTRIBUTES else _FIXED_BYTES
    return slice(start, start + (count + 7) // 8)


def has_types(payload: bytes, capabilities: int, count: int) -> bool:
    """Return whether a command executes a statement with `count` parameters, and includes their types."""
    return payload[:1] == _COM_STMT_EXECUTE and payload.startswith(
        b"\1", _null_bitmap(payload, capabilities, count).stop
    )


def read_parameters(payload: bytes, earlier_payload: bytes, capabilities: int, count: int) -> list[Value]:
    """Return the `count` parameters of an execution, or none unless they fill the packet exactly.

    They do not if the client has sent one of them separately, or has added query attributes.

    Args:
        earlier_payload: The start of an earlier execution, whose types apply if this one has none.
    """
    has_own_types = has_types(payload, capabilities, count)
    typed_payload = payload if has_own_types else earlier_payload
    bitmap = _null_bitmap(payload, capabilities, count)
    type_size = 3 if capabilities & CLIENT_QUERY_ATTRIBUTES else 2  # The type, its flags, and perhaps an empty name
    offset = bitmap.stop + 1
    types = typed_payload[offset : offset + count * type_size]
    is_typed = has_types(typed_payload, capabilities, count) and len(types) == count * type_size
    if payload[:1] != _COM_STMT_EXECUTE or not is_typed:
        return []
    if has_own_types:
        offset += len(types)
    nulls = int.from_bytes(payload[bitmap], "little")
    values = []
    for index, (value_type, flags) in enumerate(zip(types[::type_size], types[1::type_size], strict=True)):
        size = VALUE_BYTES_BY_TYPE.get(value_type)
        if nulls >> index & 1 or size == 0:
            values.append(NULL)
            continue
        if size is None:
            size, offset = read_integer(payload, offset)
        if offset + size > len(payload):
            return []
        values.append(_value(payload[offset : offset + size], value_type, flags))
        offset += size
    return values if offset == len(payload) else []


def _value(data: bytes, value_type: int, flags: int) -> Value:
    if value_type in _FLOAT_FORMATS:
        return number_value(struct.unpack(_FLOAT_FORMATS[value_type], data)[0])
    if value_type in VALUE_BYTES_BY_TYPE:
        return number_value(int.from_bytes(data, "little", signed=not flags & _UNSIGNED_FLAG))
    return opaque_value(data, ValueKind.TIME) if value_type in _TIME_TYPES else text_value(data)

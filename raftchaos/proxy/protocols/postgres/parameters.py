"""Reads the parameters of a Bind message, in the text format and in the binary format."""

import contextlib
import io
import re
import struct
from decimal import Decimal
from typing import Final

from raftchaos.proxy.calls import writes
from raftchaos.proxy.calls.writes import Value, number_value, opaque_value, text_value
from raftchaos.proxy.results.calls import ValueKind

# The object IDs of types, from the catalog pg_type
_UNSPECIFIED: Final = 0
_BOOLEAN: Final = 16
_TEXT: Final = 25
_BIGINT: Final = 20
_TIMESTAMP: Final = 1114
_NUMERIC: Final = 1700
_UUID: Final = 2950
_JSONB: Final = 3802
_INTEGERS: Final = (_BIGINT, 21, 23)
_FLOAT_FORMATS: Final = {700: "!f", 701: "!d"}
_TEXTS: Final = (_TEXT, 114, 1042, 1043)  # text, json, char and varchar
_TIMES: Final = (1082, 1083, _TIMESTAMP, 1184, 1186, 1266)  # dates, times and intervals
_ARRAYS: Final = (199, 1000, 1005, 1007, 1009, 1015, 1016, 1021, 1022, 1231, 2951, 3807)  # only the common ones
_ARRAY_LENGTH: Final = slice(12, 16)
"""The length of the first dimension in a binary array. An empty array ends before it."""

_EPOCH_UNIX_SECONDS: Final = 946_684_800  # Binary dates and timestamps count from the year 2000.
_SECONDS_PER_UNIT_BY_SIZE: Final = {4: 86400, 8: 1e-6}  # A date counts days, and a timestamp microseconds.
_MAX_GUESSED_INTEGER: Final = 2**24  # Larger values may well be floats or times of day.
_PRINTABLE: Final = re.compile(rb"[\t\r\n -~]*+")
_NUMERIC_HEADER: Final = struct.Struct("!HhHH")  # The number of digits, the weight of the first, sign and scale
_NUMERIC_SIGNS: Final = {0: "", 0x4000: "-"}  # The other values stand for NaN and infinity.
_MAX_NUMBER_BYTES: Final = 64


def read_parameters(bind: bytes, encoded_types: bytes, max_count: int) -> list[Value]:
    """Return the leading parameters of a Bind, as far as they are complete and well-formed.

    Args:
        bind: The part of the message that follows the two names.
        encoded_types: The number of types and their IDs, as in Parse and ParameterDescription.
    """
    values = []
    stream = io.BytesIO(bind)
    with contextlib.suppress(struct.error):
        format_count = int.from_bytes(stream.read(2))
        formats = struct.unpack(f"!{format_count}H", stream.read(2 * format_count)) or (0,)
        for index in range(min(int.from_bytes(stream.read(2)), max_count)):
            (size,) = struct.unpack("!i", stream.read(4))
            data = stream.read(max(size, 0))
            if len(data) < size:
                break
            type_id = int.from_bytes(encoded_types[2 + 4 * index : 6 + 4 * index])
            is_binary = bool(formats[min(index, len(formats) - 1)])
            values.append(writes.NULL if size < 0 else _value(data, type_id, is_binary=is_binary))
    return values


def _value(data: bytes, type_id: int, *, is_binary: bool) -> Value:
    if is_binary and type_id == _UNSPECIFIED:
        type_id = _guess_type(data)
    if type_id in _TIMES:
        return opaque_value(data, ValueKind.TIME)
    if type_id in _ARRAYS and is_binary:
        return writes.document_value(data, int.from_bytes(data[_ARRAY_LENGTH]))
    if type_id == _BOOLEAN:
        return writes.TRUE if data.lower().startswith((b"\1", b"1", b"t", b"y", b"on")) else writes.FALSE
    if not is_binary or type_id in _TEXTS:
        return text_value(data)
    if type_id == _JSONB:
        return text_value(data[1:])  # The first byte is a version.
    if type_id == _UUID:
        return opaque_value(data.hex().encode())
    number = _binary_number(data, type_id) if len(data) <= _MAX_NUMBER_BYTES else None
    return opaque_value(data) if number is None else number_value(number)


def _binary_number(data: bytes, type_id: int) -> Decimal | float | None:
    if type_id in _INTEGERS:
        return int.from_bytes(data, signed=True)
    if type_id in _FLOAT_FORMATS:
        return float(struct.unpack(_FLOAT_FORMATS[type_id], data)[0])
    if type_id != _NUMERIC:
        return None
    count, weight, sign, _ = _NUMERIC_HEADER.unpack_from(data)
    # Each digit has the base 10,000.
    digits = "".join(f"{digit:04}" for digit in struct.unpack(f"!{count}H", data[_NUMERIC_HEADER.size :]))
    return Decimal(f"{_NUMERIC_SIGNS[sign]}0{digits}e{4 * (weight + 1 - count)}") if sign in _NUMERIC_SIGNS else None


def _guess_type(data: bytes) -> int:
    """Return a type that reads a binary value correctly, or `_UNSPECIFIED` if its bytes are ambiguous."""
    if _PRINTABLE.fullmatch(data):
        return _TEXT
    if data in (b"\0", b"\1"):
        return _BOOLEAN
    if len(data) not in _SECONDS_PER_UNIT_BY_SIZE:
        return _JSONB if data[:2] + data[-1:] in (b"\1{}", b"\1[]") else _UNSPECIFIED
    number = int.from_bytes(data, signed=True)
    if writes.is_current_time(_EPOCH_UNIX_SECONDS + number * _SECONDS_PER_UNIT_BY_SIZE[len(data)]):
        return _TIMESTAMP
    return _BIGINT if abs(number) < _MAX_GUESSED_INTEGER else _UNSPECIFIED

"""Framing and schema-driven encoding for Kafka's wire protocol (https://kafka.apache.org/protocol).

A *frame* is a request or response with its four-byte size prefix. A *schema* lists the fields of a message, and says in
which protocol versions each field exists. *Flexible* versions use compact lengths and tagged fields (KIP-482).

Decoding and then encoding reproduces the original bytes, including unknown tagged fields. A schema is allowed to stop
before the end of a message, so that the rest of the message does not have to be buffered.
"""

from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple

from raftchaos.proxy.protocols.request_response import ProtocolError

_MAX_FRAME_BYTES: Final = 1 << 28
"""The maximum size of a frame. It is well above the 100 MiB that brokers accept by default.

The limit also detects TLS: when read as a size prefix, the first four bytes of a TLS record exceed it.
"""
_MAX_ELEMENTS: Final = 50_000
"""The limit on array elements and tagged fields per message. Decoding that many takes 0.3 s and 20 MiB."""
_SIZE_BYTES: Final = 4
_PEEK_BYTES: Final = 8
"""The length of a frame's size prefix and the four bytes after it.

Those four bytes are a request's API key and version, or a response's correlation ID.
"""

# The types of fields other than integers, for `SchemaField.kind`
STRING: Final = "string"
BYTES: Final = "bytes"
INT32_ARRAY: Final = "numbers"
"""An array of 32-bit integers, which is kept as raw bytes."""
ARRAY_LENGTH: Final = "count"
"""The length of an array, without its elements."""
TAGGED_FIELDS: Final = "tags"
"""Tagged fields, which are kept as raw bytes.

In flexible versions, every array element that has a schema ends with tagged fields. Schemas do not list those.
"""

FieldValues = dict[str, Any]


class SchemaField(NamedTuple):
    """The definition of one field in a schema."""

    name: str
    kind: int | str | tuple[SchemaField, ...]
    """The size of an integer in bytes, one of the type constants above, or the schema of an array's elements."""
    since: int = 0
    """The first version that has the field."""
    until: int = 99
    """The last version that has the field. The default, 99, means that all later versions have it."""
    default: Any = 0
    """The value to encode if none is given. For a string or an array, 0 means empty and None means null."""


MessageSchema = tuple[SchemaField, ...]


class FieldDecoder:
    """Decodes fields from a position in a message. Its methods raise `ProtocolError` for malformed data."""

    __slots__ = ("_element_count", "data", "flexible", "offset", "version")

    def __init__(self, data: bytes, offset: int, version: int, flexible: bool) -> None:
        self.data = data
        self.offset = offset
        self.version = version
        self.flexible = flexible
        self._element_count = 0

    def read(self, schema: MessageSchema) -> FieldValues:
        """Decode the fields of `schema` that this version has. Strings are returned as bytes."""
        values: FieldValues = {}
        for name, kind, since, until, _ in schema:
            if not since <= self.version <= until:
                continue
            if isinstance(kind, int):
                values[name] = int.from_bytes(self._read_bytes(kind), signed=True)
            elif kind == TAGGED_FIELDS:
                values[name] = self.read_tagged_fields()
            elif (length := self._read_length(2 if kind == STRING else 4)) < 0:
                values[name] = None
            elif isinstance(kind, tuple):
                values[name] = [
                    {**self.read(kind), TAGGED_FIELDS: self.read_tagged_fields()} for _ in self._bounded_range(length)
                ]
            elif kind == ARRAY_LENGTH:
                values[name] = length
            else:
                values[name] = self._read_bytes(length * 4 if kind == INT32_ARRAY else length)
        return values

    def read_tagged_fields(self) -> bytes:
        """Return the next tagged fields as raw bytes, or b"" if the version is not flexible."""
        start = self.offset
        if self.flexible:
            for _ in self._bounded_range(self._read_varint()):
                self._read_varint()  # Skip the tag.
                self._read_bytes(self._read_varint())
        return self.data[start : self.offset]

    def _bounded_range(self, count: int) -> range:
        """Return `range(count)`, or raise `ProtocolError` if the message would then exceed `_MAX_ELEMENTS`."""
        self._element_count += count
        if self._element_count > _MAX_ELEMENTS:
            raise ProtocolError
        return range(count)

    def _read_bytes(self, count: int) -> bytes:
        self.offset += count
        if self.offset > len(self.data):
            raise ProtocolError
        return self.data[self.offset - count : self.offset]

    def _read_length(self, size: int) -> int:
        """Return the next length, or -1 for null. In versions that are not flexible, a length occupies `size` bytes."""
        length = self._read_varint() - 1 if self.flexible else int.from_bytes(self._read_bytes(size), signed=True)
        if length < -1:
            raise ProtocolError
        return length

    def _read_varint(self) -> int:
        value = 0
        for shift in range(0, 35, 7):
            byte = self._read_bytes(1)[0]
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                return value
        raise ProtocolError


def encode_fields(schema: MessageSchema, fields: FieldValues, version: int, flexible: bool) -> bytes:
    """Encode `fields` according to `schema`, using the defaults for missing values."""
    parts = []
    for name, kind, since, until, default in schema:
        if not since <= version <= until:
            continue
        value = fields.get(name, default)
        if isinstance(kind, int):
            parts.append(value.to_bytes(kind, signed=True))
        elif kind == TAGGED_FIELDS:
            no_tagged_fields = b"\0" if flexible else b""
            parts.append(value or no_tagged_fields)
        else:
            if value is None:
                count = -1
            elif isinstance(value, int):
                count = value
            else:
                count = len(value)
            if kind == INT32_ARRAY:
                count //= 4
            length_bytes = 2 if kind == STRING else 4
            parts.append(encode_varint(count + 1) if flexible else count.to_bytes(length_bytes, signed=True))
            if isinstance(kind, tuple):
                parts += (
                    encode_fields((*kind, SchemaField(TAGGED_FIELDS, TAGGED_FIELDS)), element, version, flexible)
                    for element in value or ()
                )
            elif kind != ARRAY_LENGTH:
                parts.append(value or b"")
    return b"".join(parts)


def encode_varint(number: int) -> bytes:
    """Encode an unsigned varint, which has seven bits per byte, least significant first."""
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + encode_varint(number >> 7)


def splice_frame(frame: bytes, start: int, end: int, replacement: bytes) -> bytes:
    """Replace `frame[start:end]` and adjust the size prefix. `frame` may be just the first part of a frame."""
    size = int.from_bytes(frame[:_SIZE_BYTES]) + len(replacement) - (end - start)
    return b"".join((size.to_bytes(_SIZE_BYTES), frame[_SIZE_BYTES:start], replacement, frame[end:]))


class FrameSplitter:
    """Splits a byte stream into frame fragments."""

    __slots__ = ("_first_fragment_size", "buffer", "remaining_bytes")

    def __init__(self, first_fragment_size: Callable[[bytes, int], int]) -> None:
        """Create a splitter.

        Args:
            first_fragment_size: Takes the first eight bytes of a frame and its total size, and returns how many bytes
                to buffer before yielding the frame's first fragment.
        """
        self._first_fragment_size = first_fragment_size
        self.buffer = b""
        """The start of a frame, held back until it is long enough to be yielded as the first fragment."""
        self.remaining_bytes = 0
        """The number of bytes of the current frame that have not been yielded yet."""

    def is_single_frame(self, data: bytes) -> bool:
        """Return whether `data` is exactly one whole frame and no earlier frame is incomplete.

        If so, the caller can use `data` directly instead of calling `feed`.
        """
        return (
            not (self.remaining_bytes or self.buffer) and int.from_bytes(data[:_SIZE_BYTES]) == len(data) - _SIZE_BYTES
        )

    def feed(self, data: bytes) -> Iterator[tuple[bytes, bool]]:
        """Yield each fragment and whether it starts a frame. `remaining_bytes` is 0 at a frame's last fragment.

        Raises:
            ProtocolError: A frame is too large.
        """
        data = self.buffer + data
        self.buffer = b""
        offset = 0
        while offset < len(data):
            is_first = not self.remaining_bytes
            if is_first:
                available_bytes = len(data) - offset
                size = _SIZE_BYTES
                if available_bytes >= _SIZE_BYTES:
                    size += int.from_bytes(data[offset : offset + _SIZE_BYTES])
                if size > _MAX_FRAME_BYTES:
                    raise ProtocolError
                if available_bytes < size and (
                    available_bytes < _PEEK_BYTES
                    or available_bytes < self._first_fragment_size(data[offset : offset + _PEEK_BYTES], size)
                ):
                    self.buffer = data[offset:]
                    return
                self.remaining_bytes = size
            fragment = data[offset : offset + self.remaining_bytes]
            self.remaining_bytes -= len(fragment)
            offset += len(fragment)
            yield fragment, is_first

"""Splits an AMQP 0-9-1 stream into frames, and decodes methods.

A frame consists of its type (1 byte), its channel (2), the size of its payload (4), the payload, and the byte 0xCE.
pamqp decodes only complete frames, so the framing is done here, where large frames can be passed on in fragments.

A *table* is a map of arguments or properties. The proxy needs only a few entries of the client's properties, so tables
stay encoded. Whether their other entries are valid is for the broker to decide.
"""

import functools
import struct
from collections.abc import Iterator
from typing import Any, Final, NamedTuple, cast

from pamqp import commands, constants, decode
from pamqp.base import Frame as Method

from raftchaos.proxy.protocols.request_response import ProtocolError

PROTOCOL_HEADER: Final = b"AMQP\0\0\x09\x01"
"""The first bytes that a client sends."""
PROTOCOL_HEADER_TYPE: Final = PROTOCOL_HEADER[0]
"""The frame type under which the reader yields the protocol header."""
MAX_METHOD_BYTES: Final = 16 * 1024
"""The size of the largest method frame that is buffered and decoded. Even a login with a token is much smaller."""

_FRAME_HEADER: Final = struct.Struct(">BHI")
_FRAME_OVERHEAD: Final = _FRAME_HEADER.size + 1
_METHOD_INDEX: Final = slice(7, 11)
_BODY_SIZE: Final = slice(11, 19)
"""The position of the size of a message's body in a content header frame."""
_MIN_FRAME_BYTES: Final = {
    constants.FRAME_METHOD: _METHOD_INDEX.stop + 1,
    constants.FRAME_HEADER: _BODY_SIZE.stop + 1,
    constants.FRAME_BODY: _FRAME_OVERHEAD,
    constants.FRAME_HEARTBEAT: _FRAME_OVERHEAD,
}
_LENGTH_BYTES: Final = 4
_TYPES_WITH_LENGTH: Final = (b"A", b"F", b"S", b"x")
"""The types of the values in a table that begin with their length: array, table, string and bytes."""
_TRUE: Final = b"t\1"
_DECODING_ERRORS: Final = (ValueError, struct.error, ArithmeticError, LookupError, OSError)


class Fragment(NamedTuple):
    """Consecutive bytes of one frame. A method frame of up to `MAX_METHOD_BYTES` is always a single fragment."""

    frame_type: int
    channel: int
    payload_size: int
    data: bytes
    is_first: bool
    is_last: bool
    relayed_bytes: int = 0
    """The number of bytes at the start of `data` that were relayed earlier. Such a frame cannot be changed anymore."""

    @property
    def method_class(self) -> type[Method] | None:
        """The class of the method in the first fragment of a method frame, or None if pamqp does not know it."""
        return commands.INDEX_MAPPING.get(int.from_bytes(self.data[_METHOD_INDEX]))

    @property
    def body_size(self) -> int:
        """The size of the body that the first fragment of a content header frame announces."""
        return int.from_bytes(self.data[_BODY_SIZE])

    @property
    def arguments(self) -> bytes:
        """The encoded arguments of the method in this fragment. Raises ProtocolError if the method is too large."""
        if not self.is_last:
            raise ProtocolError
        return self.data[_METHOD_INDEX.stop : -1]

    def decode[MethodT: Method](self, method_class: type[MethodT]) -> MethodT:
        """Return the method in this fragment, whose class the caller has taken from `method_class`.

        An argument that is a table is not decoded, and must not be used.

        Raises:
            ProtocolError: The method is malformed or too large.
        """
        decoding_class: type[MethodT] = _with_encoded_tables(cast(Any, method_class))
        # The constructors of pamqp warn about deprecated methods, which are not the proxy's business.
        method = decoding_class.__new__(decoding_class)
        try:
            method.unmarshal(self.arguments)
        except _DECODING_ERRORS as error:
            raise ProtocolError from error
        return method


@functools.cache
def _with_encoded_tables(method_class: Any) -> Any:
    """Return a class that decodes the method's tables as long strings, which have the same form on the wire."""
    types = {name: method_class.amqp_type(name) for name in method_class.attributes()}
    if "table" not in types.values():
        return method_class
    types = {name: "longstr" if amqp_type == "table" else amqp_type for name, amqp_type in types.items()}
    return type(method_class.__name__, (method_class,), {"amqp_type": staticmethod(types.__getitem__)})


def _read_table(data: bytes) -> dict[bytes, bytes]:
    """Return the entries of the table at the start of `data`. Each value is still encoded, and begins with its type.

    Raises:
        ProtocolError: The table is malformed.
    """
    entries = {}
    rest = _content_of(data)
    try:
        while rest:
            value_start = 1 + rest[0]
            key = rest[1:value_start]
            value = rest[value_start:]
            if value.startswith(_TYPES_WITH_LENGTH):
                value_bytes = 1 + _LENGTH_BYTES + int.from_bytes(value[1 : 1 + _LENGTH_BYTES])
            else:
                value_bytes, _ = decode.embedded_value(value)
            entries[key] = value[:value_bytes]
            rest = value[value_bytes:]
    except _DECODING_ERRORS as error:
        raise ProtocolError from error
    return entries


def _content_of(data: bytes) -> bytes:
    """Return the content of the string or table at the start of `data`, without the length that precedes it."""
    return data[_LENGTH_BYTES : _LENGTH_BYTES + int.from_bytes(data[:_LENGTH_BYTES])]


class ClientProperties(NamedTuple):
    """The properties that a client announces in `connection.start-ok`."""

    library: bytes
    """The name and version of the client library, or b"" if the client gives none."""
    capabilities: frozenset[bytes]
    """The extensions of the protocol that the client supports."""

    @classmethod
    def from_login(cls, fragment: Fragment) -> ClientProperties:
        """Read the properties from a `connection.start-ok`. Raises ProtocolError."""
        properties = _read_table(fragment.arguments)
        values = [properties.get(key, b"") for key in (b"product", b"version")]
        library = b" ".join(_content_of(value[1:]) for value in values if value.startswith(b"S"))
        table = properties.get(b"capabilities", b"")
        capabilities = _read_table(table[1:]) if table.startswith(b"F") else {}
        return cls(library, frozenset(name for name, value in capabilities.items() if value == _TRUE))


class FrameReader:
    """Splits one direction of a connection into fragments. It buffers at most `MAX_METHOD_BYTES`."""

    __slots__ = ("_buffer", "_expects_protocol_header", "_frame", "relayed_bytes", "remaining_bytes")

    def __init__(self, *, expects_protocol_header: bool) -> None:
        self._expects_protocol_header = expects_protocol_header
        self._buffer = b""
        self._frame = (0, 0, 0)  # The type, channel and payload size of the current frame.
        self.relayed_bytes = 0
        """The number of buffered bytes that `take_unsent` has returned."""
        self.remaining_bytes = 0
        """The number of bytes that are missing from a frame whose first fragment has been yielded."""

    @property
    def unsent(self) -> bytes:
        """The buffered start of a frame, as far as it has not been relayed."""
        return self._buffer[self.relayed_bytes :]

    def take_unsent(self) -> bytes:
        """Return `unsent`, and record that it has been relayed."""
        data = self.unsent
        self.relayed_bytes = len(self._buffer)
        return data

    def feed(self, data: bytes) -> Iterator[Fragment]:
        """Yield the fragments that `data` completes.

        Raises:
            ProtocolError: The stream is not AMQP 0-9-1.
        """
        data = self._buffer + data
        offset = 0
        while offset < len(data):
            is_first = not self.remaining_bytes
            if is_first and not self._start_frame(data, offset):
                break
            piece = data[offset : offset + self.remaining_bytes]
            offset += len(piece)
            self.remaining_bytes -= len(piece)
            is_last = not self.remaining_bytes
            if is_last and piece[-1] != constants.FRAME_END and self._frame[0] != PROTOCOL_HEADER_TYPE:
                raise ProtocolError
            relayed_bytes = self.relayed_bytes
            self.relayed_bytes = 0
            frame_type, channel, payload_size = self._frame
            yield Fragment(
                frame_type=frame_type,
                channel=channel,
                payload_size=payload_size,
                data=piece,
                is_first=is_first,
                is_last=is_last,
                relayed_bytes=relayed_bytes,
            )
        self._buffer = data[offset:]

    def _start_frame(self, data: bytes, offset: int) -> bool:
        """Start the frame at `offset` and return True, or return False if too little of it has arrived."""
        available_bytes = len(data) - offset
        if available_bytes < _FRAME_OVERHEAD:
            return False
        if self._expects_protocol_header:
            if not data.startswith(PROTOCOL_HEADER):
                raise ProtocolError
            self._expects_protocol_header = False
            self._frame = (PROTOCOL_HEADER_TYPE, 0, 0)
            self.remaining_bytes = len(PROTOCOL_HEADER)
            return True
        frame_type, channel, payload_size = _FRAME_HEADER.unpack_from(data, offset)
        frame_bytes = payload_size + _FRAME_OVERHEAD
        needed_bytes = _MIN_FRAME_BYTES.get(frame_type)
        if needed_bytes is None or frame_bytes < needed_bytes:
            raise ProtocolError
        if frame_type == constants.FRAME_METHOD:
            needed_bytes = min(frame_bytes, MAX_METHOD_BYTES)
        if available_bytes < needed_bytes:
            return False
        self._frame = (frame_type, channel, payload_size)
        self.remaining_bytes = frame_bytes
        return True

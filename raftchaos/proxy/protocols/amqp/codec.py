"""Splits an AMQP 0-9-1 stream into frames, and decodes methods.

A frame consists of its type (1 byte), its channel (2), the size of its payload (4), the payload, and the byte 0xCE.
pamqp decodes only complete frames, so the framing is done here, where large frames can be passed on in *fragments*.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import Final, NamedTuple, TypeVar

from pamqp import commands, constants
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

MethodT = TypeVar("MethodT", bound=Method)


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

    def decode(self, method_class: type[MethodT]) -> MethodT:
        """Return the method in this fragment, whose class the caller has taken from `method_class`.

        Raises:
            ProtocolError: The method is malformed or too large.
        """
        if not self.is_last:
            raise ProtocolError
        # The constructors of pamqp warn about deprecated methods, which are not the proxy's business.
        method = method_class.__new__(method_class)
        try:
            method.unmarshal(self.data[_METHOD_INDEX.stop : -1])
        except (ValueError, struct.error, ArithmeticError, LookupError, OSError, RecursionError) as error:
            raise ProtocolError from error
        return method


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
            yield Fragment(*self._frame, piece, is_first, is_last, relayed_bytes)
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

"""A parser for WebSocket frames (RFC 6455, 5), and an encoder for Close frames.

The parser reads only frame headers, to find the boundaries of frames and messages. It never unmasks a payload, which
makes it cheap enough to run on every connection from the first byte.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

CLOSE: Final = 8
_FIN: Final = 0x80
_COMPRESSED: Final = 0x40  # RSV1, which permessage-deflate (RFC 7692) sets on the first frame of a message.
_MASKED: Final = 0x80
_CONTROL: Final = 8
_OPCODE_BITS: Final = 0x0F
_LENGTH_BITS: Final = 0x7F
_BASE_HEADER_BYTES: Final = 2
_MASKING_KEY_BYTES: Final = 4
# These values of the length field mean that an extended payload length follows.
_SHORT = 126
_LONG = 127


class FramePiece(NamedTuple):
    """Consecutive bytes of one frame. The first slice of a frame contains its entire header."""

    data: bytes
    head: int
    """The number of leading bytes of `data` that are the frame's header."""
    message: int
    """The position of the message in its direction, starting at 0, or -1 for a control frame."""
    opens: bool
    """Whether a message starts with this slice."""
    closes: bool
    """Whether the message ends with this slice."""
    compressed: bool
    """Whether the message is compressed, and may therefore depend on earlier messages."""


class FrameReader:
    """Splits one direction into frame slices. An incomplete header stays in `buffer`."""

    __slots__ = ("_compressed", "_count", "_final", "_left", "_message", "part")

    def __init__(self) -> None:
        self.part = b""
        self._left = 0  # The missing bytes of the current frame.
        self._count = 0
        self._message = -1
        self._final = False
        self._compressed = False

    @property
    def between(self) -> bool:
        """Whether the last frame has ended and the next one has not started."""
        return not self.part and self._left == 0

    def feed(self, data: bytes) -> Iterator[FramePiece]:
        """Yield the slices of `data` in order."""
        if self.part:
            data = self.part + data
            self.part = b""
        position = 0
        while position < len(data):
            if self._left:
                end = min(len(data), position + self._left)
                self._left -= end - position
                yield self._piece(data[position:end], 0, starts_message=False)
                position = end
                continue
            header_size = _head_size(data, position)
            if header_size is None or len(data) - position < header_size:
                self.part = data[position:]
                return
            starts_message = self._begin(data, position)
            end = min(len(data), position + header_size + self._left)
            self._left -= end - position - header_size
            yield self._piece(data[position:end], header_size, starts_message=starts_message)
            position = end

    def _piece(self, data: bytes, header_size: int, *, starts_message: bool) -> FramePiece:
        ends_message = self._final and self._left == 0 and self._message >= 0
        return FramePiece(data, header_size, self._message, starts_message, ends_message, self._compressed)

    def _begin(self, data: bytes, position: int) -> bool:
        """Parse a complete frame header, and return whether the frame starts a message."""
        first_byte = data[position]
        opcode = first_byte & _OPCODE_BITS
        starts_message = False
        self._final = bool(first_byte & _FIN)
        if opcode >= _CONTROL:
            self._message = -1
        else:
            starts_message = opcode != 0  # Opcode 0 marks a continuation frame.
            if starts_message:
                self._count += 1
                self._compressed = bool(first_byte & _COMPRESSED)
            self._message = self._count - 1
        length = data[position + 1] & _LENGTH_BITS
        if length == _SHORT:
            (length,) = struct.unpack_from(">H", data, position + 2)
        elif length == _LONG:
            (length,) = struct.unpack_from(">Q", data, position + 2)
        self._left = length
        return starts_message


def _head_size(data: bytes, position: int) -> int | None:
    """Return the size of the frame header at `position`, or None if too little of it has arrived."""
    if len(data) - position < _BASE_HEADER_BYTES:
        return None
    second_byte = data[position + 1]
    length = second_byte & _LENGTH_BITS
    size = _BASE_HEADER_BYTES
    if length == _SHORT:
        size += 2
    elif length == _LONG:
        size += 8
    if second_byte & _MASKED:
        size += _MASKING_KEY_BYTES
    return size


def close_frame(code: int, mask: bytes = b"") -> bytes:
    """Return a Close frame with this status code. A frame sent as the client needs a four-byte `mask`."""
    payload = struct.pack(">H", code)
    if not mask:
        return bytes([_FIN | CLOSE, len(payload)]) + payload
    masked = bytes(byte ^ key for byte, key in zip(payload, mask, strict=False))
    return bytes([_FIN | CLOSE, _MASKED | len(payload)]) + mask + masked

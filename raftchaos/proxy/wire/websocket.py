"""A parser for WebSocket frames (RFC 6455, 5), and an encoder for Close frames.

The parser reads only frame headers, to find the boundaries of frames and messages. It never unmasks a payload, which
makes it cheap enough to run on every connection from the first byte.
"""

import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

CLOSE: Final = 8
_FIN: Final = 0x80
_COMPRESSED: Final = 0x40  # RSV1, which permessage-deflate (RFC 7692) sets on the first frame of a message.
_MASKED: Final = 0x80
_FIRST_CONTROL_OPCODE: Final = 8
_OPCODE_BITS: Final = 0x0F
_LENGTH_BITS: Final = 0x7F
_BASE_HEADER_BYTES: Final = 2
_MASKING_KEY_BYTES: Final = 4
# These values of the length field mean that an extended payload length follows.
_LENGTH_16_BIT = 126
_LENGTH_64_BIT = 127


class FrameSlice(NamedTuple):
    """Consecutive bytes of one frame. The first slice of a frame contains its entire header."""

    data: bytes
    header_size: int
    """The length of the frame header at the start of `data`, or 0 if this is not the frame's first slice."""
    message_index: int
    """The position of the message among those sent in the same direction, starting at 0. Control frames have -1."""
    starts_message: bool
    """Whether a message starts with this slice."""
    ends_message: bool
    """Whether the message ends with this slice."""
    compressed: bool
    """Whether the message is compressed, and may therefore depend on earlier messages."""


class FrameReader:
    """Splits the bytes of one direction of a connection into frame slices. An incomplete header stays in `buffer`."""

    __slots__ = ("_compressed", "_is_final_frame", "_message_count", "_message_index", "_remaining_bytes", "buffer")

    def __init__(self) -> None:
        self.buffer = b""
        # The number of payload bytes of the current frame that are not yet yielded.
        self._remaining_bytes = 0
        self._message_count = 0
        self._message_index = -1
        self._is_final_frame = False
        self._compressed = False

    @property
    def at_frame_boundary(self) -> bool:
        """Whether the last frame has ended and the next one has not started."""
        return not self.buffer and self._remaining_bytes == 0

    def feed(self, data: bytes) -> Iterator[FrameSlice]:
        """Yield the slices of `data` in order."""
        if self.buffer:
            data = self.buffer + data
            self.buffer = b""
        position = 0
        while position < len(data):
            if self._remaining_bytes:
                end = min(len(data), position + self._remaining_bytes)
                self._remaining_bytes -= end - position
                yield self._make_slice(data[position:end], 0, starts_message=False)
                position = end
                continue
            header_size = _header_size(data, position)
            if header_size is None or len(data) - position < header_size:
                self.buffer = data[position:]
                return
            starts_message = self._parse_header(data, position)
            end = min(len(data), position + header_size + self._remaining_bytes)
            self._remaining_bytes -= end - position - header_size
            yield self._make_slice(data[position:end], header_size, starts_message=starts_message)
            position = end

    def _make_slice(self, data: bytes, header_size: int, *, starts_message: bool) -> FrameSlice:
        ends_message = self._is_final_frame and self._remaining_bytes == 0 and self._message_index >= 0
        return FrameSlice(
            data=data,
            header_size=header_size,
            message_index=self._message_index,
            starts_message=starts_message,
            ends_message=ends_message,
            compressed=self._compressed,
        )

    def _parse_header(self, data: bytes, position: int) -> bool:
        """Parse a complete frame header, and return whether the frame starts a message."""
        first_byte = data[position]
        opcode = first_byte & _OPCODE_BITS
        starts_message = False
        self._is_final_frame = bool(first_byte & _FIN)
        if opcode >= _FIRST_CONTROL_OPCODE:
            self._message_index = -1
        else:
            starts_message = opcode != 0  # Opcode 0 marks a continuation frame.
            if starts_message:
                self._message_count += 1
                self._compressed = bool(first_byte & _COMPRESSED)
            self._message_index = self._message_count - 1
        length = data[position + 1] & _LENGTH_BITS
        if length == _LENGTH_16_BIT:
            (length,) = struct.unpack_from(">H", data, position + 2)
        elif length == _LENGTH_64_BIT:
            (length,) = struct.unpack_from(">Q", data, position + 2)
        self._remaining_bytes = length
        return starts_message


def _header_size(data: bytes, position: int) -> int | None:
    """Return the size of the frame header at `position`, or None if too little of it has arrived."""
    if len(data) - position < _BASE_HEADER_BYTES:
        return None
    second_byte = data[position + 1]
    length = second_byte & _LENGTH_BITS
    size = _BASE_HEADER_BYTES
    if length == _LENGTH_16_BIT:
        size += 2
    elif length == _LENGTH_64_BIT:
        size += 8
    if second_byte & _MASKED:
        size += _MASKING_KEY_BYTES
    return size


def close_frame(code: int, mask: bytes = b"") -> bytes:
    """Return a Close frame with this status code. A frame to the server needs a four-byte `mask`."""
    payload = struct.pack(">H", code)
    if not mask:
        return bytes([_FIN | CLOSE, len(payload)]) + payload
    masked_payload = bytes(byte ^ key for byte, key in zip(payload, mask, strict=False))
    return bytes([_FIN | CLOSE, _MASKED | len(payload)]) + mask + masked_payload

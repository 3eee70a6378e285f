"""Finds the frames of HTTP/2 (RFC 9113, 4 and 6) in one direction of a connection, of which parts may be missing.

The proxy's parser needs every byte from the start. This one joins at any time: senders write whole frames, so it waits
for a segment that is a chain of valid ones. From then on, each frame's length leads to the next.
"""

import re
import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

from raftchaos.proxy.wire.http2 import DATA, GOAWAY, HEADERS, PREFACE, PUSH_PROMISE, RST_STREAM

_HEADER: Final = struct.Struct("!IBI")
"""The length together with the type, the flags, and the stream."""
_CONTINUATION: Final = 9
_END_HEADERS: Final = 0x4
_PADDED: Final = 0x8
_PRIORITY: Final = 0x20
_PRIORITY_BYTES: Final = 5
_PROMISED_STREAM_BYTES: Final = 4
_BLOCK_KINDS: Final = (HEADERS, PUSH_PROMISE, _CONTINUATION)
_REPORTED_KINDS: Final = (DATA, RST_STREAM, GOAWAY)
_KEPT_BYTES: Final = 8
"""Enough of a payload for an error code, and for the prefix of a gRPC message."""
_MAX_BLOCK_BYTES: Final = 32 * 1024

_CLIENT_STREAM: Final = rb"[\x00-\x7f]..[%b]" % re.escape(bytes(range(1, 256, 2)))
_CONTROL_OR_HEADERS: Final = rb"|".join(
    (
        rb"\x00..\x01[\x04\x05\x0c\x0d\x24\x25\x2c\x2d]" + _CLIENT_STREAM,  # HEADERS with a whole block
        rb"\x00\x00\x04\x03\x00" + _CLIENT_STREAM,  # RST_STREAM
        rb"\x00\x00(?:[\x00\x06\x0c\x12\x18\x1e\x24\x2a\x30]\x04\x00|\x00\x04\x01)\x00{4}",  # SETTINGS
        rb"\x00\x00\x08\x06[\x00\x01]\x00{4}",  # PING
        rb"\x00\x00\x04\x08\x00[\x00-\x7f]...",  # WINDOW_UPDATE
    )
)
TELLING_START: Final = re.compile(_CONTROL_OR_HEADERS + rb"|PRI \* HTT", re.DOTALL)
"""The first nine bytes of a segment that is unlikely to be anything but HTTP/2."""
_VALID_HEADER: Final = re.compile(
    rb"...\x00[\x00\x01\x08\x09](?!\x00{4})[\x00-\x7f]...|%b|\x00..[\x01\x02\x04\x05\x07\x09-\x10].[\x00-\x7f]..."
    % _CONTROL_OR_HEADERS,
    re.DOTALL,
)


class Frame(NamedTuple):
    """A frame of the type DATA, RST_STREAM or GOAWAY, or a header block with all its CONTINUATION frames."""

    kind: int
    flags: int
    stream: int
    length: int
    """The length of the payload, without padding."""
    payload: bytes
    """A whole header block, or the first bytes of another payload."""


def begins_with_frames(size: int, data: bytes) -> bool:
    """Return whether a segment of `size` bytes, which begins with `data`, certainly begins at a frame or a preface."""
    if data.startswith(PREFACE):
        return True
    offset = 0
    frames = 0
    while offset + _HEADER.size <= len(data):
        if not _VALID_HEADER.match(data, offset):
            return False
        offset += _HEADER.size + int.from_bytes(data[offset : offset + 3])
        frames += 1
    if offset == size:
        return True
    # The chain cannot be followed to the end of the segment.
    return (frames > 1 or len(data) < size) and TELLING_START.match(data) is not None


class FrameFinder:
    """Splits one direction of a connection into frames."""

    __slots__ = ("_block", "_buffer", "_is_in_step", "_skipped_bytes")

    def __init__(self) -> None:
        self._is_in_step = False
        self._buffer = b""
        """The beginning of a frame, of which more is needed."""
        self._skipped_bytes = 0
        """The number of bytes still to come of a frame that has been read."""
        self._block: Frame | None = None
        """The header block that a CONTINUATION frame will go on with."""

    def feed(self, new_bytes: int, size: int, data: bytes) -> Iterator[Frame | None]:
        """Yield the frames of a segment, and None wherever frames may have been missed. See `Reader.on_data`."""
        if new_bytes < size:  # The segment repeats earlier data.
            data = data[size - new_bytes :]
            size = new_bytes
        if self._is_in_step and not self._skip(new_bytes - size):
            yield None
        if not self._is_in_step:
            if not begins_with_frames(size, data):
                yield None
                return
            self._is_in_step = True
            self._skipped_bytes = len(PREFACE) if data.startswith(PREFACE) else 0
        try:
            yield from self._read(data)
        except ValueError:
            self._lose_step()
        if not (self._is_in_step and self._skip(size - len(data))):
            yield None

    def _skip(self, unseen_bytes: int) -> bool:
        """Pass over bytes that were not copied, and return whether none of them was needed."""
        self._skipped_bytes -= unseen_bytes
        if self._skipped_bytes < 0:
            self._lose_step()
        return self._is_in_step

    def _lose_step(self) -> None:
        self._is_in_step = False
        self._buffer = b""
        self._block = None

    def _read(self, data: bytes) -> Iterator[Frame]:
        data = self._buffer + data
        offset = self._skipped_bytes
        while (start := offset + _HEADER.size) <= len(data):
            length_and_kind, flags, stream = _HEADER.unpack_from(data, offset)
            length = length_and_kind >> 8
            kind = length_and_kind & 0xFF
            is_block = kind in _BLOCK_KINDS
            if not _VALID_HEADER.match(data, offset) or (kind == _CONTINUATION) != (self._block is not None):
                raise ValueError("not a frame")
            if is_block and length + (len(self._block.payload) if self._block else 0) > _MAX_BLOCK_BYTES:
                raise ValueError("the header block is too long")
            end = start + (length if is_block else min(length, _KEPT_BYTES))
            if end > len(data):
                break
            offset = start + length
            frame = Frame(kind, flags, stream, length, data[start:end])
            if flags & (_PADDED | _PRIORITY) or kind == PUSH_PROMISE:
                frame = _without_framing(frame)
            if self._block is not None:
                frame = self._block._replace(payload=self._block.payload + frame.payload)
                self._block = None
            if is_block and not flags & _END_HEADERS:
                self._block = frame
            elif is_block or kind in _REPORTED_KINDS:
                yield frame
        self._buffer = data[offset:]
        self._skipped_bytes = max(0, offset - len(data))


def _without_framing(frame: Frame) -> Frame:
    """Remove the padding of a frame, and the fields that precede a header block."""
    start = 0
    padding = 0
    if frame.flags & _PADDED:
        start = 1
        padding = int.from_bytes(frame.payload[:1])
    if frame.kind == HEADERS and frame.flags & _PRIORITY:
        start += _PRIORITY_BYTES
    elif frame.kind == PUSH_PROMISE:
        start += _PROMISED_STREAM_BYTES
    length = frame.length - start - padding
    if length < 0:
        raise ValueError("the padding is longer than the frame")
    return frame._replace(length=length, payload=frame.payload[start : start + length])

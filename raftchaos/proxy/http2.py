"""A parser and encoder for HTTP/2 frames (RFC 9113, 4 and 6) and HPACK header blocks (RFC 7541).

The parser reads only what is needed to track a connection: frame headers, control frames and complete header blocks. It
yields the payload of a DATA frame as it arrives, so that a large frame is never buffered.
"""

from __future__ import annotations

import logging
import struct
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

import hpack

from raftchaos import limits

_HTTP2_CONTINUATIONS: Final = 64
"""The limit on the frames of one header block. Only an attacker sends more."""
_HTTP2_TABLE: Final = 64 * 1024
"""The limit on the size of HPACK's dynamic table."""

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
# Frame types (RFC 9113, 6)
DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS, PUSH_PROMISE, PING, GOAWAY, WINDOW_UPDATE, _CONTINUATION = range(10)

# Error codes (RFC 9113, 7)
INTERNAL_ERROR = 2
REFUSED_STREAM = 7
CANCEL = 8

# Frame flags
END_STREAM: Final = 0x1
_END_HEADERS: Final = 0x4
_PADDED: Final = 0x8
_PRIORITIZED: Final = 0x20

_HEAD: Final = 9
_PRIORITY_FIELDS_BYTES: Final = 5
_STREAM_ID_MASK: Final = 0x7FFFFFFF
_SETTING_BYTES: Final = 6
_TABLE_SIZE: Final = 1
_SMALLEST_LIMIT: Final = 16_384
"""The payload size that every receiver must accept (RFC 9113, 4.2)."""

# At lower levels, hpack logs every header with its value.
logging.getLogger("hpack").setLevel(logging.WARNING)

Fields = list[tuple[bytes, bytes]]
"""Header fields in their original order, with lowercase names."""


class NotHttp2(ValueError):
    """The bytes are not HTTP/2, or use a feature that the parser does not support."""


class Frame(NamedTuple):
    """A complete frame, a header block with all its CONTINUATION frames, or a received part of a DATA frame."""

    kind: int
    flags: int
    stream: int
    payload: bytes
    """The payload without padding. For a header block, the concatenated fragments."""
    raw: bytes
    """The bytes as they were received."""
    window: int = 0
    """The number of bytes that count against the flow-control windows."""
    first: bool = True
    last: bool = True

    @property
    def ends(self) -> bool:
        """Whether the sender closes its side of the stream with this frame."""
        return self.last and self.kind in (DATA, HEADERS) and bool(self.flags & END_STREAM)


class _DataFrame:
    """A DATA frame that has not been received completely."""

    __slots__ = ("flags", "left", "padding", "stream")

    def __init__(self, flags: int, stream_id: int, remaining: int, padding: int) -> None:
        self.flags = flags
        self.stream = stream_id
        self.left = remaining
        self.padding = padding


class FrameReader:
    """Splits one direction of a connection into frames."""

    __slots__ = ("_at", "_buffer", "_data", "_preface")

    def __init__(self, preface: bytes = b"") -> None:
        """Create a reader that expects `preface` before the first frame (RFC 9113, 3.4)."""
        self._preface = preface
        self._data: _DataFrame | None = None
        self._buffer = b""
        self._at = 0

    @property
    def part(self) -> bytes:
        """The bytes of an incomplete frame other than DATA or, after an error, all unparsed bytes."""
        return self._buffer[self._at :]

    @property
    def amid_data(self) -> bool:
        """Whether the reader is in the middle of a DATA frame."""
        return self._data is not None

    def feed(self, data: bytes) -> Iterator[Frame]:
        """Yield the frames that `data` completes or, in the case of DATA, continues.

        Raises:
            Http2ParseError: The stream is malformed, exceeds a limit or uses server push.
        """
        self._buffer = self.part + data
        self._at = 0
        while self._at < len(self._buffer) and (frame := self._next()) is not None:
            self._at += len(frame.raw)
            yield frame

    def _next(self) -> Frame | None:
        if self._data is not None:
            return self._more(self._data, 0)
        if self._preface:
            return self._begin()
        data = self._buffer
        offset = self._at
        if len(data) - offset < _HEAD:
            return None
        size = int.from_bytes(data[offset : offset + 3], "big")
        kind = data[offset + 3]
        flags = data[offset + 4]
        stream_id = struct.unpack_from(">I", data, offset + 5)[0] & _STREAM_ID_MASK
        if kind == DATA:
            return self._data_begins(size, flags, stream_id)
        if size > limits.HTTP_HEAD or kind in (PUSH_PROMISE, _CONTINUATION):
            raise NotHttp2("a frame that is too large, or where it may not be, or an unsupported server push")
        end = offset + _HEAD + size
        if len(data) < end:
            return None
        if kind == HEADERS:
            return self._headers(flags, stream_id, end)
        return Frame(kind, flags, stream_id, data[offset + _HEAD : end], data[offset:end])

    def _begin(self) -> Frame | None:
        """Return the connection preface disguised as a frame of stream 0, which callers relay unchanged."""
        received = self.part[: len(self._preface)]
        if not self._preface.startswith(received):
            raise NotHttp2("no preface")
        if len(received) < len(self._preface):
            return None
        self._preface = b""
        return Frame(PRIORITY, 0, 0, b"", received)

    def _data_begins(self, size: int, flags: int, stream_id: int) -> Frame | None:
        header_size = _HEAD
        padding = 0
        if flags & _PADDED:
            if len(self._buffer) - self._at <= _HEAD:
                return None
            header_size = _HEAD + 1
            padding = self._buffer[self._at + _HEAD]
            if padding >= size:
                raise NotHttp2("more padding than frame")
        self._data = _DataFrame(flags, stream_id, size + _HEAD - header_size, padding)
        return self._more(self._data, header_size)

    def _more(self, data_frame: _DataFrame, header_size: int) -> Frame:
        """Return the available part of a DATA frame. `header_size` is 0 for all parts but the first."""
        raw = self._buffer[self._at : self._at + header_size + data_frame.left]
        received = len(raw) - header_size
        payload_size = max(0, min(received, data_frame.left - data_frame.padding))
        data_frame.left -= received
        last = data_frame.left == 0
        if last:
            self._data = None
        # The Pad Length field is flow-controlled, too.
        pad_length_size = header_size - _HEAD if header_size else 0
        payload = raw[header_size : header_size + payload_size]
        return Frame(
            DATA, data_frame.flags, data_frame.stream, payload, raw, received + pad_length_size, bool(header_size), last
        )

    def _headers(self, flags: int, stream_id: int, end: int) -> Frame | None:
        """Return the header block whose HEADERS frame ends at `end`, or None if CONTINUATION frames are missing."""
        data = self._buffer
        start = self._at
        block = _fragment(data[start + _HEAD : end], flags)
        is_complete = bool(flags & _END_HEADERS)
        for _ in range(_HTTP2_CONTINUATIONS):
            if is_complete:
                return Frame(HEADERS, flags, stream_id, block, data[start:end])
            if len(data) - end < _HEAD:
                return None
            size = int.from_bytes(data[end : end + 3], "big")
            same_stream = struct.unpack_from(">I", data, end + 5)[0] & _STREAM_ID_MASK == stream_id
            if data[end + 3] != _CONTINUATION or not same_stream or len(block) + size > limits.HTTP_HEAD:
                raise NotHttp2("a header block without its end")
            if len(data) < end + _HEAD + size:
                return None
            block += data[end + _HEAD : end + _HEAD + size]
            is_complete = bool(data[end + 4] & _END_HEADERS)
            end += _HEAD + size
        raise NotHttp2("a header block in too many frames")


def _fragment(payload: bytes, flags: int) -> bytes:
    """Return the payload of a HEADERS frame without its padding and priority fields (RFC 9113, 6.2)."""
    start = padding = 0
    if flags & _PADDED:
        start = 1
        padding = payload[0] if payload else 0
    if flags & _PRIORITIZED:
        start += _PRIORITY_FIELDS_BYTES
    if start + padding > len(payload):
        raise NotHttp2("more padding than frame")
    return payload[start : len(payload) - padding]


class BlockReader:
    """The HPACK decoder of one direction. It must see every block, since blocks refer to earlier ones."""

    __slots__ = ("_decoder",)

    def __init__(self) -> None:
        self._decoder = hpack.Decoder(max_header_list_size=limits.HTTP_HEAD)

    def fields(self, block: bytes) -> Fields:
        """Return the fields of the next header block.

        Raises:
            Http2ParseError: The block is invalid or too large.
        """
        try:
            return list(self._decoder.decode(block, raw=True))
        except hpack.HPACKError as error:
            raise NotHttp2(str(error)) from None

    def settings(self, payload: bytes) -> None:
        """Apply a SETTINGS frame from this direction's receiver. The largest table size so far stays allowed."""
        for position in range(0, len(payload) - _SETTING_BYTES + 1, _SETTING_BYTES):
            identifier, value = struct.unpack_from(">HI", payload, position)
            if identifier == _TABLE_SIZE:
                table_size = min(value, _HTTP2_TABLE)
                self._decoder.max_allowed_table_size = max(self._decoder.max_allowed_table_size, table_size)


class Way:
    """The parsers and the output queue of one direction of a connection."""

    __slots__ = ("blocks", "later", "out", "raw", "reader", "released", "rewriting")

    def __init__(self, preface: bytes) -> None:
        self.reader = FrameReader(preface)
        self.blocks = BlockReader()
        self.released = 0  # The length of the prefix of the reader's buffer that was already relayed.
        self.raw = False  # Whether part of a DATA frame has been relayed unchanged.
        self.rewriting = False  # Whether the receiver's HPACK table no longer matches the sender's.
        self.out: list[bytes] = []  # The bytes to send for the current event.
        self.later: list[bytes] = []  # Frames that wait for the end of a partially relayed frame.

    @property
    def busy(self) -> bool:
        """Whether a frame has been relayed in part, so that no other frame may be inserted."""
        return self.raw or self.released > 0

    def put(self, data: bytes) -> None:
        """Queue complete frames for sending at the next frame boundary."""
        (self.later if self.busy else self.out).append(data)

    def taken(self) -> bytes:
        """Remove and return the bytes that can be sent now."""
        if not self.busy:
            self.out += self.later
            self.later = []
        data = b"".join(self.out)
        self.out = []
        return data


def frame(kind: int, flags: int, stream_id: int, payload: bytes) -> bytes:
    """Return a frame with its header."""
    return struct.pack(">I", len(payload))[1:] + struct.pack(">BBI", kind, flags, stream_id) + payload


def data_frame(stream_id: int, payload: bytes, *, end: bool = False) -> bytes:
    """Return `payload` as unpadded DATA frames of a size that every receiver accepts. `end` sets END_STREAM."""
    offsets = range(0, max(1, len(payload)), _SMALLEST_LIMIT)
    parts = [payload[offset : offset + _SMALLEST_LIMIT] for offset in offsets]
    flags = [0] * (len(parts) - 1) + [END_STREAM if end else 0]
    return b"".join(frame(DATA, flag, stream_id, part) for flag, part in zip(flags, parts, strict=True))


def headers_frame(stream_id: int, fields: Iterable[tuple[bytes, bytes]], *, end: bool = False) -> bytes:
    """Return a self-contained header block, so that blocks can be dropped, inserted and reordered.

    The block first sets the size of the receiver's dynamic table to 0 (RFC 7541, 6.3). It therefore neither depends on
    the table's contents nor exceeds the receiver's limit. `end` sets END_STREAM.
    """
    encoder = hpack.Encoder()
    encoder.header_table_size = 0
    block = encoder.encode(fields, huffman=False)
    flags = END_STREAM if end else 0
    fragment = block[:_SMALLEST_LIMIT]
    remainder = block[_SMALLEST_LIMIT:]
    frames = frame(HEADERS, flags | (0 if remainder else _END_HEADERS), stream_id, fragment)
    while remainder:
        fragment = remainder[:_SMALLEST_LIMIT]
        remainder = remainder[_SMALLEST_LIMIT:]
        frames += frame(_CONTINUATION, 0 if remainder else _END_HEADERS, stream_id, fragment)
    return frames


def reset_frame(stream_id: int, code: int) -> bytes:
    """Return an RST_STREAM frame with this error code."""
    return frame(RST_STREAM, 0, stream_id, struct.pack(">I", code))


def window_frame(stream_id: int, increment: int) -> bytes:
    """Return a WINDOW_UPDATE frame. Stream 0 stands for the connection."""
    return frame(WINDOW_UPDATE, 0, stream_id, struct.pack(">I", increment))


def window_of(frames: bytes) -> int:
    """Return how many bytes of these complete frames count against the flow-control windows."""
    total = position = 0
    while position < len(frames):
        size = int.from_bytes(frames[position : position + 3], "big")
        total += size if frames[position + 3] == DATA else 0
        position += _HEAD + size
    return total


def speaks_http2(data: bytes) -> bool:
    """Return whether a server's first bytes could be the start of the SETTINGS frame that opens HTTP/2."""
    return data[:1] == b"\0" and data[3:_HEAD] == b"\x04\0\0\0\0\0"[: max(0, len(data) - 3)]

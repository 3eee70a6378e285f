"""A parser and encoder for HTTP/2 frames (RFC 9113, 4 and 6) and HPACK header blocks (RFC 7541).

The parser reads only what is needed to track a connection: frame headers, control frames and complete header blocks. It
yields the payload of a DATA frame as it arrives, so that a large frame is never buffered.
"""

import logging
import struct
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

import hpack

from raftchaos.common import limits

_MAX_FRAMES_PER_HEADER_BLOCK: Final = 64
"""The maximum number of frames in one header block. Only an attacker sends more."""
_MAX_DYNAMIC_TABLE_BYTES: Final = 64 * 1024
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
_PRIORITY_FLAG: Final = 0x20

_FRAME_HEADER_BYTES: Final = 9
_PRIORITY_FIELDS_BYTES: Final = 5
_STREAM_ID_MASK: Final = 0x7FFFFFFF
_SETTING_BYTES: Final = 6
_SETTINGS_HEADER_TABLE_SIZE: Final = 1
_DEFAULT_MAX_FRAME_BYTES: Final = 16_384
"""The initial maximum size of a frame's payload. Every receiver must accept this size (RFC 9113, 4.2)."""

# At log levels below WARNING, hpack would log the name and value of every header field.
logging.getLogger("hpack").setLevel(logging.WARNING)

HeaderList = list[tuple[bytes, bytes]]
"""Header fields in their original order, with lowercase names."""


class Http2ParseError(ValueError):
    """The bytes are not HTTP/2, or use a feature that the parser does not support."""


class Frame(NamedTuple):
    """A complete frame, a header block with all its CONTINUATION frames, or one part of a DATA frame.

    A DATA frame can arrive in several parts. `is_first_part` and `is_last_part` are always true for other frames.
    """

    kind: int
    flags: int
    stream_id: int
    payload: bytes
    """The payload without padding. For a header block, the concatenated fragments."""
    raw: bytes
    """The bytes as they were received."""
    window_bytes: int = 0
    """The number of bytes that count against the flow-control windows."""
    is_first_part: bool = True
    is_last_part: bool = True

    @property
    def ends_stream(self) -> bool:
        """Whether the sender closes its side of the stream with this frame."""
        return self.is_last_part and self.kind in (DATA, HEADERS) and bool(self.flags & END_STREAM)


class _PartialDataFrame:
    """A DATA frame that has not been received completely."""

    __slots__ = ("flags", "padding_bytes", "remaining_bytes", "stream_id")

    def __init__(self, flags: int, stream_id: int, remaining: int, padding: int) -> None:
        self.flags = flags
        self.stream_id = stream_id
        self.remaining_bytes = remaining
        self.padding_bytes = padding


class FrameReader:
    """Splits one direction of a connection into frames."""

    __slots__ = ("_buffer", "_data_frame", "_offset", "_preface")

    def __init__(self, preface: bytes = b"") -> None:
        """Create a reader that expects `preface` before the first frame (RFC 9113, 3.4)."""
        self._preface = preface
        self._data_frame: _PartialDataFrame | None = None
        self._buffer = b""
        self._offset = 0

    @property
    def buffer(self) -> bytes:
        """The bytes that were received but not yet yielded.

        They are normally the start of an incomplete frame. After a parse error, they are all the unparsed bytes.
        """
        return self._buffer[self._offset :]

    @property
    def in_data_frame(self) -> bool:
        """Whether the reader is in the middle of a DATA frame."""
        return self._data_frame is not None

    def feed(self, data: bytes) -> Iterator[Frame]:
        """Yield each frame that `data` completes. Yield a DATA frame in parts, as its bytes arrive.

        Raises:
            Http2ParseError: The bytes are malformed, exceed a limit or use server push.
        """
        self._buffer = self.buffer + data
        self._offset = 0
        while self._offset < len(self._buffer) and (frame := self._read_frame()) is not None:
            self._offset += len(frame.raw)
            yield frame

    def _read_frame(self) -> Frame | None:
        if self._data_frame is not None:
            return self._read_data(self._data_frame, 0)
        if self._preface:
            return self._read_preface()
        data = self._buffer
        offset = self._offset
        if len(data) - offset < _FRAME_HEADER_BYTES:
            return None
        size = int.from_bytes(data[offset : offset + 3], "big")
        kind = data[offset + 3]
        flags = data[offset + 4]
        stream_id = struct.unpack_from(">I", data, offset + 5)[0] & _STREAM_ID_MASK
        if kind == DATA:
            return self._start_data_frame(size, flags, stream_id)
        if size > limits.MAX_HTTP_HEAD_BYTES or kind in (PUSH_PROMISE, _CONTINUATION):
            raise Http2ParseError("oversized frame, unexpected CONTINUATION frame, or unsupported server push")
        end = offset + _FRAME_HEADER_BYTES + size
        if len(data) < end:
            return None
        if kind == HEADERS:
            return self._read_header_block(flags, stream_id, end)
        return Frame(
            kind=kind,
            flags=flags,
            stream_id=stream_id,
            payload=data[offset + _FRAME_HEADER_BYTES : end],
            raw=data[offset:end],
        )

    def _read_preface(self) -> Frame | None:
        """Return the connection preface as a dummy PRIORITY frame of stream 0, which callers relay unchanged."""
        received_preface = self.buffer[: len(self._preface)]
        if not self._preface.startswith(received_preface):
            raise Http2ParseError("invalid connection preface")
        if len(received_preface) < len(self._preface):
            return None
        self._preface = b""
        return Frame(kind=PRIORITY, flags=0, stream_id=0, payload=b"", raw=received_preface)

    def _start_data_frame(self, size: int, flags: int, stream_id: int) -> Frame | None:
        header_size = _FRAME_HEADER_BYTES
        padding = 0
        if flags & _PADDED:
            if len(self._buffer) - self._offset <= _FRAME_HEADER_BYTES:
                return None
            header_size = _FRAME_HEADER_BYTES + 1
            padding = self._buffer[self._offset + _FRAME_HEADER_BYTES]
            if padding >= size:
                raise Http2ParseError("the padding is longer than the frame")
        self._data_frame = _PartialDataFrame(flags, stream_id, size + _FRAME_HEADER_BYTES - header_size, padding)
        return self._read_data(self._data_frame, header_size)

    def _read_data(self, data_frame: _PartialDataFrame, header_size: int) -> Frame:
        """Return the available part of a DATA frame. `header_size` is 0 for all parts but the first."""
        raw = self._buffer[self._offset : self._offset + header_size + data_frame.remaining_bytes]
        received_bytes = len(raw) - header_size
        payload_size = max(0, min(received_bytes, data_frame.remaining_bytes - data_frame.padding_bytes))
        data_frame.remaining_bytes -= received_bytes
        is_last_part = data_frame.remaining_bytes == 0
        if is_last_part:
            self._data_frame = None
        # The Pad Length field is flow-controlled, too.
        pad_length_size = header_size - _FRAME_HEADER_BYTES if header_size else 0
        payload = raw[header_size : header_size + payload_size]
        return Frame(
            kind=DATA,
            flags=data_frame.flags,
            stream_id=data_frame.stream_id,
            payload=payload,
            raw=raw,
            window_bytes=received_bytes + pad_length_size,
            is_first_part=bool(header_size),
            is_last_part=is_last_part,
        )

    def _read_header_block(self, flags: int, stream_id: int, end: int) -> Frame | None:
        """Return the header block whose HEADERS frame ends at `end`, or None if the block is still incomplete."""
        data = self._buffer
        start = self._offset
        block = _header_block_fragment(data[start + _FRAME_HEADER_BYTES : end], flags)
        is_complete = bool(flags & _END_HEADERS)
        for _ in range(_MAX_FRAMES_PER_HEADER_BLOCK):
            if is_complete:
                return Frame(kind=HEADERS, flags=flags, stream_id=stream_id, payload=block, raw=data[start:end])
            if len(data) - end < _FRAME_HEADER_BYTES:
                return None
            size = int.from_bytes(data[end : end + 3], "big")
            is_same_stream = struct.unpack_from(">I", data, end + 5)[0] & _STREAM_ID_MASK == stream_id
            if data[end + 3] != _CONTINUATION or not is_same_stream or len(block) + size > limits.MAX_HTTP_HEAD_BYTES:
                raise Http2ParseError("a header block is interrupted or too large")
            if len(data) < end + _FRAME_HEADER_BYTES + size:
                return None
            block += data[end + _FRAME_HEADER_BYTES : end + _FRAME_HEADER_BYTES + size]
            is_complete = bool(data[end + 4] & _END_HEADERS)
            end += _FRAME_HEADER_BYTES + size
        raise Http2ParseError("a header block is split into too many frames")


def _header_block_fragment(payload: bytes, flags: int) -> bytes:
    """Return the payload of a HEADERS frame without its padding and priority fields (RFC 9113, 6.2)."""
    start = padding = 0
    if flags & _PADDED:
        start = 1
        padding = payload[0] if payload else 0
    if flags & _PRIORITY_FLAG:
        start += _PRIORITY_FIELDS_BYTES
    if start + padding > len(payload):
        raise Http2ParseError("the padding is longer than the frame")
    return payload[start : len(payload) - padding]


class HeaderBlockDecoder:
    """The HPACK decoder of one direction. It must see every block, since blocks refer to earlier ones."""

    __slots__ = ("_decoder",)

    def __init__(self) -> None:
        self._decoder = hpack.Decoder(max_header_list_size=limits.MAX_HTTP_HEAD_BYTES)

    def decode(self, block: bytes) -> HeaderList:
        """Return the fields of the next header block.

        Raises:
            Http2ParseError: The block is invalid or too large.
        """
        try:
            return list(self._decoder.decode(block, raw=True))
        except hpack.HPACKError as error:
            raise Http2ParseError(str(error)) from None

    def apply_settings(self, payload: bytes) -> None:
        """Increase the limit on the dynamic table size if a SETTINGS frame asks for it. Never decrease the limit.

        The receiver of the header blocks sets this limit. Its SETTINGS frame therefore travels in the direction
        opposite to the blocks that this object decodes.

        Args:
            payload: The payload of that SETTINGS frame.
        """
        for position in range(0, len(payload) - _SETTING_BYTES + 1, _SETTING_BYTES):
            identifier, value = struct.unpack_from(">HI", payload, position)
            if identifier == _SETTINGS_HEADER_TABLE_SIZE:
                table_size = min(value, _MAX_DYNAMIC_TABLE_BYTES)
                self._decoder.max_allowed_table_size = max(self._decoder.max_allowed_table_size, table_size)


class DirectionState:
    """The parsers and the output queue of one direction of a connection."""

    __slots__ = (
        "decoder",
        "deferred_frames",
        "flushed_bytes",
        "is_relaying_data_frame",
        "output",
        "reader",
        "reencodes_headers",
    )

    def __init__(self, preface: bytes) -> None:
        self.reader = FrameReader(preface)
        self.decoder = HeaderBlockDecoder()
        # The number of bytes at the start of `reader.buffer` that were already relayed.
        self.flushed_bytes = 0
        self.is_relaying_data_frame = False  # Whether part of a DATA frame has been relayed unchanged.
        # Whether header blocks must be re-encoded instead of relayed unchanged. This becomes necessary once the proxy
        # changes, drops, delays or inserts a block, because the receiver's HPACK table then differs from the sender's.
        self.reencodes_headers = False
        self.output: list[bytes] = []  # The bytes that are ready to be sent.
        self.deferred_frames: list[bytes] = []  # Frames that wait for the end of a partially relayed frame.

    @property
    def is_mid_frame(self) -> bool:
        """Whether only part of the current frame has been relayed. No other frame may be inserted until it ends."""
        return self.is_relaying_data_frame or self.flushed_bytes > 0

    def enqueue(self, data: bytes) -> None:
        """Queue complete frames for sending at the next frame boundary."""
        (self.deferred_frames if self.is_mid_frame else self.output).append(data)

    def release_deferred_frames(self) -> None:
        """Move the deferred frames to the output if that has reached a frame boundary."""
        if self.deferred_frames and not self.is_mid_frame:
            self.output += self.deferred_frames
            self.deferred_frames = []

    def take_output(self) -> bytes:
        """Remove and return the bytes that can be sent now."""
        self.release_deferred_frames()
        data = b"".join(self.output)
        self.output = []
        return data


def encode_frame(kind: int, flags: int, stream_id: int, payload: bytes) -> bytes:
    """Return a frame with its header."""
    return struct.pack(">I", len(payload))[1:] + struct.pack(">BBI", kind, flags, stream_id) + payload


def encode_data_frames(stream_id: int, payload: bytes, *, end: bool = False) -> bytes:
    """Return `payload` as unpadded DATA frames of a size that every receiver accepts. `end` sets END_STREAM."""
    offsets = range(0, max(1, len(payload)), _DEFAULT_MAX_FRAME_BYTES)
    parts = [payload[offset : offset + _DEFAULT_MAX_FRAME_BYTES] for offset in offsets]
    flags = [0] * (len(parts) - 1) + [END_STREAM if end else 0]
    return b"".join(encode_frame(DATA, flag, stream_id, part) for flag, part in zip(flags, parts, strict=True))


def encode_header_block(stream_id: int, fields: Iterable[tuple[bytes, bytes]], *, end: bool = False) -> bytes:
    """Return the frames of a header block that does not refer to earlier blocks.

    Such a block stays valid when other blocks are dropped, inserted or reordered. It first sets the size of the
    receiver's dynamic table to 0 (RFC 7541, 6.3), so it neither depends on the table's contents nor exceeds the
    receiver's limit on the table size. `end` sets END_STREAM.
    """
    encoder = hpack.Encoder()
    encoder.header_table_size = 0
    block = encoder.encode(fields, huffman=False)
    flags = END_STREAM if end else 0
    fragment = block[:_DEFAULT_MAX_FRAME_BYTES]
    remainder = block[_DEFAULT_MAX_FRAME_BYTES:]
    frames = encode_frame(HEADERS, flags | (0 if remainder else _END_HEADERS), stream_id, fragment)
    while remainder:
        fragment = remainder[:_DEFAULT_MAX_FRAME_BYTES]
        remainder = remainder[_DEFAULT_MAX_FRAME_BYTES:]
        frames += encode_frame(_CONTINUATION, 0 if remainder else _END_HEADERS, stream_id, fragment)
    return frames


def rst_stream_frame(stream_id: int, code: int) -> bytes:
    """Return an RST_STREAM frame with this error code."""
    return encode_frame(RST_STREAM, 0, stream_id, struct.pack(">I", code))


def window_update_frame(stream_id: int, increment: int) -> bytes:
    """Return a WINDOW_UPDATE frame. Stream 0 stands for the connection."""
    return encode_frame(WINDOW_UPDATE, 0, stream_id, struct.pack(">I", increment))


def flow_controlled_bytes(frames: bytes) -> int:
    """Return how many bytes of these complete frames count against the flow-control windows."""
    total = position = 0
    while position < len(frames):
        size = int.from_bytes(frames[position : position + 3], "big")
        total += size if frames[position + 3] == DATA else 0
        position += _FRAME_HEADER_BYTES + size
    return total


def may_be_server_preface(data: bytes) -> bool:
    """Return whether a server's first bytes could be the start of the SETTINGS frame that opens HTTP/2."""
    # Bytes 0 to 2 are the frame's length. They are followed by the type SETTINGS, no flags, and the stream ID 0.
    expected_header_rest = b"\x04\0\0\0\0\0"[: max(0, len(data) - 3)]
    return data[:1] == b"\0" and data[3:_FRAME_HEADER_BYTES] == expected_header_rest

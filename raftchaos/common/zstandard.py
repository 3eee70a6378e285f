"""Decompresses Zstandard (RFC 8878) in bounded pieces, because a few bytes of it can expand to gigabytes.

Python can be built without `compression.zstd`. Callers therefore ask `is_available` first.
"""

import functools
from collections.abc import Iterator
from typing import Final
lazy from compression import zstd

MAX_FIRST_BLOCK_BYTES: Final = 18 + 3 + 128 * 1024
"""The largest headers of a frame and of a block, and the largest block. Part of a block may yield no content."""
HTTP_WINDOW_LOG: Final = 23
"""HTTP allows a window of 8 MiB (RFC 9659)."""
_DEFAULT_WINDOW_LOG: Final = 27  # That of the library: 128 MiB.
_PIECE_BYTES: Final = 64 * 1024
_INPUT_BYTES: Final = 4 * 1024
"""The input of one call. The end of each frame copies the rest of it, which is quadratic for many small frames."""
_FRAME_FIRST_BYTES: Final = frozenset({0x28, *range(0x50, 0x60)})  # Of a frame with content, and of a skippable one.


class ZstandardError(Exception):
    """The data is not valid Zstandard, or needs too large a window."""


@functools.cache
def is_available() -> bool:
    """Return whether this Python can decompress Zstandard."""
    try:
        return hasattr(zstd, "ZstdDecompressor")
    except ImportError:
        return False


class ZstandardStream:
    """Decompresses consecutive frames that arrive in parts. It ignores any other bytes that follow a frame."""

    __slots__ = ("_frame", "_has_ended", "_options")

    def __init__(self, max_window_log: int = _DEFAULT_WINDOW_LOG) -> None:
        """Create a stream that keeps at most `2 ** max_window_log` bytes of earlier content."""
        self._options: dict[int, int] = {zstd.DecompressionParameter.window_log_max: max_window_log}
        self._frame: zstd.ZstdDecompressor | None = None
        self._has_ended = False

    @property
    def is_within_frame(self) -> bool:
        """Whether a frame has begun and has not ended. If no more data follows, the stream is truncated."""
        return self._frame is not None and not self._frame.eof

    def decompress(self, data: bytes) -> Iterator[bytes]:
        """Yield the content of the next part in pieces. A caller who stops early must not pass a further part.

        Raises:
            ZstandardError: The data is invalid.
        """
        position = 0
        while position < len(data) and not self._has_ended:
            if self._frame is not None and self._frame.eof and data[position] not in _FRAME_FIRST_BYTES:
                self._has_ended = True
                break
            if self._frame is None or self._frame.eof:
                self._frame = zstd.ZstdDecompressor(options=self._options)
            part = data[position : position + _INPUT_BYTES]
            yield from _drain(self._frame, part)
            position += len(part) - len(self._frame.unused_data)

    def decompress_start(self, data: bytes, max_bytes: int) -> bytes:
        """Return at most `max_bytes` of the content of the only part. Raises ZstandardError."""
        content = bytearray()
        for piece in self.decompress(data):
            content += piece
            if len(content) > max_bytes:
                break
        return bytes(content[:max_bytes])


def _drain(frame: zstd.ZstdDecompressor, data: bytes) -> Iterator[bytes]:
    """Yield all content that further data of a frame completes."""
    try:
        yield frame.decompress(data, _PIECE_BYTES)
        while not frame.eof and not frame.needs_input:
            yield frame.decompress(b"", _PIECE_BYTES)
    except zstd.ZstdError as error:
        raise ZstandardError(str(error)) from error

"""Content codings (RFC 9110, 8.4.1): the decompression of bodies, and the negotiation of codings that allow it.

The proxy decodes gzip, deflate and zstd. It keeps servers from choosing any other coding, such as Brotli, by removing
that coding from the request's Accept-Encoding.
"""

import zlib
from collections.abc import Iterable, Iterator
from typing import Final

from raftchaos.common import zstandard

MAX_DECODED_BYTES: Final = 8 * 1024 * 1024
"""The most content to which one read of compressed HTTP bodies may expand. This is 32 times PROXY_BUFFER_BYTES."""
_IDENTITY: Final = b"identity"
_DEFLATE: Final = b"deflate"
_ZSTD: Final = b"zstd"
_ZLIB_CODINGS: Final = frozenset({b"gzip", b"x-gzip", _DEFLATE})
_GZIP_WINDOW_BITS: Final = 16 + zlib.MAX_WBITS
_GZIP_FIRST_BYTE: Final = 0x1F  # The start of each member of a gzip body (RFC 1952, 2.3.1).
_ZLIB_METHOD_MASK: Final = 0x0F  # The compression method in the first byte of a zlib stream (RFC 1950, 2.2).
_PIECE_BYTES: Final = 64 * 1024


class DecodingError(Exception):
    """A body is not valid in its content coding, or expands too much."""


def decodable_codings() -> frozenset[bytes]:
    """Return the codings that this Python can decode."""
    return _ZLIB_CODINGS | {_ZSTD} if zstandard.is_available() else _ZLIB_CODINGS


def parse_codings(field_values: Iterable[bytes]) -> list[bytes]:
    """Return the codings in the values of Content-Encoding, in lowercase and without `identity`."""
    codings = (coding.strip().lower() for value in field_values for coding in value.split(b","))
    return [coding for coding in codings if coding not in (b"", _IDENTITY)]


def restrict_accept_encoding(field_values: Iterable[bytes], allowed_codings: frozenset[bytes]) -> bytes | None:
    """Return a value for Accept-Encoding that offers only the allowed codings, or None if no other is offered."""
    offers = [offer.strip() for value in field_values for offer in value.split(b",") if offer.strip()]
    kept_offers = [
        offer for offer in offers if offer.partition(b";")[0].strip().lower() in (_IDENTITY, *allowed_codings)
    ]
    if kept_offers == offers:
        return None
    return b", ".join(kept_offers) or _IDENTITY


class DecodingBudget:
    """Limits the content to which one read from a socket expands, however many pipelined messages it holds."""

    __slots__ = ("spent_bytes",)

    def __init__(self) -> None:
        self.spent_bytes = 0
        """The content decoded from the current read. The owner of the budget resets this before each read."""

    def spend(self, byte_count: int) -> None:
        """Count decoded content. Raises DecodingError beyond `MAX_DECODED_BYTES`."""
        self.spent_bytes += byte_count
        if self.spent_bytes > MAX_DECODED_BYTES:
            raise DecodingError("the body expands too much")


class ContentDecoder:
    """Decompresses a body that arrives in parts. Its coding must be one of `decodable_codings`.

    Like most clients, it ignores any bytes that follow the compressed data.
    """

    __slots__ = ("_budget", "_stream")

    def __init__(self, coding: bytes, budget: DecodingBudget) -> None:
        self._budget = budget
        self._stream = zstandard.ZstandardStream(zstandard.HTTP_WINDOW_LOG) if coding == _ZSTD else _ZlibStream(coding)

    def decode(self, data: bytes, *, is_last: bool) -> Iterator[bytes]:
        """Yield the content of the next part in small pieces, so that a caller who needs only some of it can stop.

        Raises:
            DecodingError: The body is invalid or incomplete, or the budget is exhausted.
        """
        try:
            for piece in self._stream.decompress(data):
                self._budget.spend(len(piece))
                yield piece
        except (zlib.error, zstandard.ZstandardError) as error:
            raise DecodingError(str(error)) from error
        if is_last and self._stream.is_within_frame:
            raise DecodingError("the compressed body is incomplete")


class _ZlibStream:
    """Decompresses gzip or deflate, with the interface of `ZstandardStream`."""

    __slots__ = ("_coding", "_decompressor", "_has_ended")

    def __init__(self, coding: bytes) -> None:
        self._coding = coding
        self._has_ended = False
        self._decompressor: zlib._Decompress | None = None

    @property
    def is_within_frame(self) -> bool:
        """Whether a member of gzip, or the data of deflate, has begun and has not ended."""
        return self._decompressor is not None and not self._decompressor.eof

    def decompress(self, data: bytes) -> Iterator[bytes]:
        """Yield the content of the next part in pieces. Raises `zlib.error`."""
        may_have_output = False
        while (data or may_have_output) and not self._has_ended:
            if self._decompressor is not None and self._decompressor.eof and not self._begins_member(data):
                self._has_ended = True
                break
            if self._decompressor is None or self._decompressor.eof:
                self._decompressor = zlib.decompressobj(self._window_bits(data[0]))
            decompressor = self._decompressor
            piece = decompressor.decompress(data, _PIECE_BYTES)
            data = decompressor.unused_data if decompressor.eof else decompressor.unconsumed_tail
            may_have_output = len(piece) == _PIECE_BYTES and not decompressor.eof
            yield piece

    def _begins_member(self, data: bytes) -> bool:
        """Return whether the data continues a gzip body, which may consist of several members."""
        return self._coding != _DEFLATE and data[0] == _GZIP_FIRST_BYTE

    def _window_bits(self, first_byte: int) -> int:
        """Return the value by which zlib selects the format."""
        if self._coding != _DEFLATE:
            return _GZIP_WINDOW_BITS
        # Some servers omit the zlib wrapper that the standard requires, and clients accept that.
        has_wrapper = first_byte & _ZLIB_METHOD_MASK == zlib.DEFLATED
        return zlib.MAX_WBITS if has_wrapper else -zlib.MAX_WBITS

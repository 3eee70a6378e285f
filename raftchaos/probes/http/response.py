"""Reads an HTTP response into text of limited size."""

import codecs
import contextlib
import re
import time
import zlib
from email.utils import parsedate_to_datetime
from typing import Final, NamedTuple

import aiohttp
from aiohttp.helpers import parse_mimetype
from multidict import CIMultiDict

from raftchaos.common import limits, zstandard

_WBITS_GZIP_OR_ZLIB: Final = 32 + zlib.MAX_WBITS
"""The `wbits` value with which zlib accepts both the gzip and the zlib format."""
_ZLIB_ENCODINGS: Final = ("gzip", "x-gzip", "deflate")
_CHARSETS: Final = {
    name: codecs.lookup(name) for name in ("utf-8", "us-ascii", "iso-8859-1", "iso-8859-15", "windows-1252", "utf-16")
}
"""The supported codecs. They are looked up at import time because the sandboxed process cannot load codecs later.

Other codecs are excluded on purpose: some, such as punycode, take minutes to decode a mebibyte.
"""


class HttpResponse(NamedTuple):
    """An HTTP response with a decoded and possibly truncated body."""

    status: int
    headers: CIMultiDict[str]
    """The headers. A name can occur several times, as Set-Cookie does."""
    text: str
    """The beginning of the body, decoded. It has at most `limits.MAX_PROBE_BODY_BYTES` bytes."""
    is_complete: bool
    """Whether `text` is the entire body."""
    is_compression_unfinished: bool = False
    """Whether the entire body is a compressed stream that lacks its end."""


async def read_response(response: aiohttp.ClientResponse, max_bytes: int = limits.MAX_PROBE_BODY_BYTES) -> HttpResponse:
    """Read the beginning of a response. Any aiohttp error propagates to the caller."""
    body = bytearray()
    while len(body) < max_bytes and (chunk := await response.content.read(max_bytes - len(body))):
        body += chunk
    return decode_response(response.status, CIMultiDict(response.headers), bytes(body), response.content.at_eof())


async def drain_response(response: aiohttp.ClientResponse) -> HttpResponse:
    """Receive a whole response, but keep nothing of its body."""
    async for _ in response.content.iter_any():
        pass
    return HttpResponse(response.status, CIMultiDict(response.headers), "", is_complete=False)


async def read_and_drain_response(response: aiohttp.ClientResponse, max_bytes: int) -> HttpResponse:
    """Receive a whole response, and keep the beginning of its body."""
    beginning = await read_response(response, max_bytes)
    await drain_response(response)
    return beginning


def retry_after_seconds(response: HttpResponse | None) -> float | None:
    """Return the pause that `Retry-After` asks for, as seconds or as a date (RFC 9110, section 10.2.3), if any."""
    text = "" if response is None else response.headers.get("Retry-After", "").strip()
    if re.fullmatch(r"[0-9]{1,9}(\.[0-9]+)?", text):
        return float(text)
    with contextlib.suppress(ValueError, OverflowError):
        return max(0.0, parsedate_to_datetime(text).timestamp() - time.time())
    return None


def decode_response(status: int, headers: CIMultiDict[str], body: bytes, is_complete: bool) -> HttpResponse:
    """Return a response with its body as text. `is_complete` says whether `body` is all that the service sent.

    Some servers compress a body even if the request asks for no compression. Such a body can expand to a thousand times
    its size, so only its beginning is decompressed.
    """
    is_unfinished = False
    if body and (content := _decompress(body, headers.get("Content-Encoding", "").lower(), is_complete)):
        body, has_end = content
        # A stream that the service itself cut short is the entire body, and must be checked as such.
        is_complete = has_end or (is_complete and len(body) < limits.MAX_PROBE_BODY_BYTES)
        is_unfinished = is_complete and not has_end
    charset = parse_mimetype(headers.get("Content-Type", "")).parameters.get("charset", "")
    text, _ = _CHARSETS.get(charset.lower(), _CHARSETS["utf-8"]).decode(body, "replace")
    return HttpResponse(status, headers, text.removeprefix("\ufeff"), is_complete, is_unfinished)


def _decompress(body: bytes, coding: str, is_complete: bool) -> tuple[bytes, bool] | None:
    """Return the beginning of a body's content and whether that is all, or None if the body cannot be decompressed."""
    with contextlib.suppress(zlib.error, zstandard.ZstandardError):
        if coding in _ZLIB_ENCODINGS:
            decompressor = zlib.decompressobj(_WBITS_GZIP_OR_ZLIB)
            return decompressor.decompress(body, limits.MAX_PROBE_BODY_BYTES), decompressor.eof
        if coding == "zstd" and zstandard.is_available():
            stream = zstandard.ZstandardStream(zstandard.HTTP_WINDOW_LOG)
            content = stream.decompress_start(body, limits.MAX_PROBE_BODY_BYTES + 1)
            # If only a part of the body was read, further frames may follow the last complete one.
            has_end = is_complete and len(content) <= limits.MAX_PROBE_BODY_BYTES and not stream.is_within_frame
            return content[: limits.MAX_PROBE_BODY_BYTES], has_end
    return None

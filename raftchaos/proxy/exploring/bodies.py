"""What the beginning of a response says of it, beyond its status."""

from __future__ import annotations

import re
import zlib
from collections.abc import Sequence
from typing import Final

from raftchaos.core.tickets import Result
from raftchaos.proxy.counts import endpoint_of
from raftchaos.proxy.heads import HEAD_END, Unclear
from raftchaos.proxy.http1 import ChunkedBody

BEGINNING: Final = 4 * 1024  # bytes of a body that are looked at

_NOT_MODIFIED: Final = 304
_LOCATION: Final = re.compile(rb"\nlocation:[ \t]*([^\r\n]*)", re.I).search
_GZIP: Final = b"\x1f\x8b"
_TROUBLE: Final = rb"(?:internal server error|internal error|service unavailable|bad gateway|something went wrong)"
_LOOKS_WRONG: Final = re.compile(
    rb"\s*+(?:"
    # JSON, but only its outermost object: a list of jobs may well have some that failed
    rb'\{\s*(?:"[^"]*+"\s*:\s*(?:"[^"]*+"|[\w.+-]++)\s*,\s*){0,8}?"(?:'
    rb'errors?"\s*:\s*+(?:true|"[^"]|\{\s*"|\[\s*+[^\]])'
    rb'|(?:ok|success)"\s*:\s*false'
    rb'|status"\s*:\s*"(?:error|fail|failure)")'
    rb"|(?:error|exception|fatal error)(?::|\s*\Z)|traceback \(most recent|%b"
    rb"|<(?s:.{0,512}?)<(?:title|h1)>\s*(?:5[0-9][0-9] )?(?:error\s*<|%b)"
    rb")" % (_TROUBLE, _TROUBLE),
    re.I,
).match


def body_says(response: bytes, *, status: int, chunked: bool, error_texts: Sequence[bytes]) -> Result:
    """FAILED, LOOKS_WRONG or SERVED for a response that begins with these bytes, its head included."""
    head = HEAD_END.search(response)  # of a call of gRPC nothing is heard
    body = response[head.end() : head.end() + BEGINNING] if head else b""
    if chunked:
        body = _unchunked(body)
    if error_texts:
        plain = _location(response, status) + (_unzipped(body) if body.startswith(_GZIP) else body)
        if any(text in plain for text in error_texts):
            return Result.FAILED
    # a redirect or a status of 4xx may be right; the search finds out whether it comes with a fault, and only then
    wrong = status != _NOT_MODIFIED and (status >= 300 or _LOOKS_WRONG(body))
    return Result.LOOKS_WRONG if wrong else Result.SERVED


def form_of(response: bytes, status: int) -> int:
    """`Ended.form`: a checksum of the status, and of a redirect's path without identifiers and its first parameter."""
    path, _, query = _location(response, status).decode("latin-1").partition("?")
    return zlib.crc32(f"{endpoint_of(str(status), path)}?{query.partition('=')[0]}".encode())


def _location(response: bytes, status: int) -> bytes:
    found = _LOCATION(response.partition(b"\r\n\r\n")[0]) if 300 <= status < 400 else None
    return found[1] if found else b""


def _unchunked(data: bytes) -> bytes:
    reader = ChunkedBody()
    reader.spans = []
    try:
        reader.take(data, 0)
    except Unclear:  # the request has failed then
        return b""
    return b"".join(data[begin:end] for begin, end in reader.spans)


def _unzipped(data: bytes) -> bytes:
    try:
        return zlib.decompressobj(16 + zlib.MAX_WBITS).decompress(data, BEGINNING)
    except zlib.error:  # it only began like gzip
        return data

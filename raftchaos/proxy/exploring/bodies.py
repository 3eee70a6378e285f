"""What the beginning of a response says of it, beyond its status."""

from __future__ import annotations

import re
import zlib
from collections.abc import Sequence
from typing import Final

from raftchaos.core.tickets import Result
from raftchaos.proxy.heads import HEAD_END, Unclear
from raftchaos.proxy.http1 import ChunkedBody

BEGINNING: Final = 4 * 1024  # bytes of a body that are looked at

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
    head = HEAD_END.search(response)
    if head is None:
        return Result.SERVED
    body = response[head.end() : head.end() + BEGINNING]
    if chunked:
        body = _unchunked(body)
    if error_texts:
        plain = _unzipped(body) if body.startswith(_GZIP) else body
        if any(text in plain for text in error_texts):
            return Result.FAILED
    # a status of 4xx blames the client; the search finds out whether it comes with a fault, and only then
    return Result.LOOKS_WRONG if status >= 400 or (status < 300 and _LOOKS_WRONG(body)) else Result.SERVED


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

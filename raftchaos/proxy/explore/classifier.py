"""Classifies a response as served (successful), failed or suspicious, from its status and the start of its body.

A response is *suspicious* if it looks like an error, but does not meet the user's definition of a failure. The
*exploration* is the automatic search for faults that break a service. It judges a suspicious response by comparing it
with the responses to fault-free requests.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Sequence
from typing import Final

from raftchaos.core.explore.messages import ResponseClass
from raftchaos.proxy.protocols.http1.parser import HEAD_END, AmbiguousLengthError, ChunkedBody
from raftchaos.proxy.stats.counters import endpoint_of

INSPECTED_BODY_BYTES: Final = 4 * 1024

_NOT_MODIFIED: Final = 304
_FIND_LOCATION_HEADER: Final = re.compile(rb"\nlocation:[ \t]*([^\r\n]*)", re.I).search
_GZIP_MAGIC: Final = b"\x1f\x8b"
_ERROR_PHRASES: Final = (
    rb"(?:internal server error|internal error|service unavailable|bad gateway|something went wrong)"
)
# Matches a body that starts like an error in JSON, plain text or HTML.
_MATCH_ERROR_BODY: Final = re.compile(
    rb"\s*+(?:"
    # In JSON, only the keys of the outermost object count, because a successful response may list failed jobs.
    rb'\{\s*(?:"[^"]*+"\s*:\s*(?:"[^"]*+"|[\w.+-]++)\s*,\s*){0,8}?"(?:'
    rb'errors?"\s*:\s*+(?:true|"[^"]|\{\s*"|\[\s*+[^\]])'
    rb'|(?:ok|success)"\s*:\s*false'
    rb'|status"\s*:\s*"(?:error|fail|failure)")'
    rb"|(?:error|exception|fatal error)(?::|\s*\Z)|traceback \(most recent|%b"
    rb"|<(?s:.{0,512}?)<(?:title|h1)>\s*(?:5[0-9][0-9] )?(?:error\s*<|%b)"
    rb")" % (_ERROR_PHRASES, _ERROR_PHRASES),
    re.I,
).match


def classify_response(response: bytes, *, status: int, chunked: bool, error_texts: Sequence[bytes]) -> ResponseClass:
    """Return `FAILED`, `LOOKS_WRONG` (suspicious) or `SERVED` for a response.

    Args:
        response: The first bytes of the response, including its head. This is empty for a gRPC call.
        status: The HTTP status.
        chunked: Whether the body has chunked transfer encoding.
        error_texts: The texts that mark a failure if they occur in the body or in a redirect's target.
    """
    head_end = HEAD_END.search(response)
    body = response[head_end.end() : head_end.end() + INSPECTED_BODY_BYTES] if head_end else b""
    if chunked:
        body = _dechunk(body)
    if error_texts:
        searched_text = _redirect_target(response, status) + (_gunzip(body) if body.startswith(_GZIP_MAGIC) else body)
        if any(text in searched_text for text in error_texts):
            return ResponseClass.FAILED
    # A redirect or a 4xx status may be correct. The exploration checks whether it occurs only with a fault.
    is_suspicious = status != _NOT_MODIFIED and (status >= 300 or _MATCH_ERROR_BODY(body))
    return ResponseClass.LOOKS_WRONG if is_suspicious else ResponseClass.SERVED


def response_fingerprint(response: bytes, status: int) -> int:
    """Return a checksum that is the same for similar responses.

    The checksum covers the status. For a redirect, it also covers the target's path, with IDs replaced by a
    placeholder, and the name of the target's first query parameter.
    """
    path, _, query = _redirect_target(response, status).decode("latin-1").partition("?")
    return zlib.crc32(f"{endpoint_of(str(status), path)}?{query.partition('=')[0]}".encode())


def _redirect_target(response: bytes, status: int) -> bytes:
    match = _FIND_LOCATION_HEADER(response.partition(b"\r\n\r\n")[0]) if 300 <= status < 400 else None
    return match[1] if match else b""


def _dechunk(data: bytes) -> bytes:
    reader = ChunkedBody()
    reader.data_spans = []
    try:
        reader.consume(data, 0)
    except AmbiguousLengthError:  # The chunks are malformed, so the request has failed anyway.
        return b""
    return b"".join(data[begin:end] for begin, end in reader.data_spans)


def _gunzip(data: bytes) -> bytes:
    try:
        return zlib.decompressobj(16 + zlib.MAX_WBITS).decompress(data, INSPECTED_BODY_BYTES)
    except zlib.error:  # The body starts with gzip's magic number, but is not valid gzip.
        return data

"""Reads the bodies of requests, for who has said who calls."""

from __future__ import annotations

import asyncio

from aiohttp import web

from raftchaos import limits
from raftchaos.errors import TooLarge, UsageError


async def data_of(request: web.Request, most: int = limits.HTTP_BODY) -> bytes:
    """The body. Raises UsageError for a compressed one, TooLarge for one of more than `most` bytes, and aiohttp's 408
    for one that does not arrive in time."""
    if "Content-Encoding" in request.headers:
        raise UsageError("found a compressed body, expected a plain one", hint="send it without Content-Encoding")
    content = request.content
    data = content.read_nowait() if content.is_eof() else b""  # it came with the head: no need to wait
    try:
        if not content.at_eof():
            async with asyncio.timeout(limits.HTTP_BODY_TIME):
                while len(data) <= most and (piece := await content.readany()):
                    data += piece
    except TimeoutError:
        raise web.HTTPRequestTimeout from None
    if len(data) > most:
        raise TooLarge(f"found a body of more than {most:,} bytes")
    return data

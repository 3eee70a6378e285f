"""Read HTTP request bodies within limits on size and time.

The server reads a body only after it has authenticated the client.
"""

import asyncio
from typing import Final

from aiohttp import web

from raftchaos.common import limits
from raftchaos.common.errors import TooLarge, UsageError

HTTP_BODY_TIMEOUT: Final = 20.0
"""The body of a request must arrive within this time."""


async def read_body(request: web.Request, max_bytes: int = limits.MAX_HTTP_BODY_BYTES) -> bytes:
    """Read the body of a request.

    Raises:
        UsageError: The body is compressed.
        TooLarge: The body exceeds `max_bytes`.
        web.HTTPRequestTimeout: The body did not arrive in time.
    """
    if "Content-Encoding" in request.headers:
        raise UsageError("compressed request bodies are not supported", hint="send the body without Content-Encoding")
    content = request.content
    # If the whole body has already arrived, read it at once, without setting up a timeout.
    data = content.read_nowait() if content.is_eof() else b""
    try:
        if not content.at_eof():
            async with asyncio.timeout(HTTP_BODY_TIMEOUT):
                while len(data) <= max_bytes and (chunk := await content.readany()):
                    data += chunk
    except TimeoutError:
        raise web.HTTPRequestTimeout from None
    if len(data) > max_bytes:
        raise TooLarge(f"the request body is too large (more than {max_bytes:,} bytes)")
    return data

"""The handler that exports the replicated state as a backup file."""

from __future__ import annotations

import asyncio
from typing import Final

from aiohttp import web

from raftchaos import limits
from raftchaos.api.context import Context, look
from raftchaos.errors import Busy

_BACKUPS: Final = 2  # Each backup in progress holds a whole snapshot in memory.

PIECE: Final = 256 * 1024


async def backup(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the replicated state as a file for `raftchaos restore`.

    The file is sent in chunks. A client that stops reading for `limits.EVENT_STREAM_WRITE` seconds is disconnected.
    """
    await look(context, request)
    if context.backups >= _BACKUPS:
        raise Busy(f"this peer is already sending {context.backups} backups, which is the maximum")
    context.backups += 1
    try:
        return await _send(request, context.services.backup())
    finally:
        context.backups -= 1


async def _send(request: web.Request, data: bytes) -> web.StreamResponse:
    response = web.StreamResponse(headers={"Content-Type": "application/octet-stream", "Cache-Control": "no-store"})
    response.content_length = len(data)
    try:
        await response.prepare(request)
        for offset in range(0, len(data), PIECE):
            async with asyncio.timeout(limits.EVENT_STREAM_WRITE):
                await response.write(data[offset : offset + PIECE])
        await response.write_eof()
    except (ConnectionError, TimeoutError):
        response.force_close()
        if request.transport is not None:
            request.transport.abort()
    return response

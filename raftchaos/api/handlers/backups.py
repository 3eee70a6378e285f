"""The handler that exports the replicated state as a backup file."""

import asyncio
from typing import Final

from aiohttp import web

from raftchaos.api.context import Context, read_state
from raftchaos.common import limits
from raftchaos.common.errors import Busy

_MAX_CONCURRENT_BACKUPS: Final = 2  # Each backup in progress holds a whole snapshot in memory.

CHUNK_BYTES: Final = 256 * 1024


async def backup(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the replicated state as a file for `raftchaos restore`.

    The file is sent in chunks. A client that stops reading for `limits.SSE_WRITE_TIMEOUT` seconds is disconnected.
    """
    await read_state(context, request)  # Wait until the state meets the consistency level of the request.
    if context.backups_in_progress >= _MAX_CONCURRENT_BACKUPS:
        raise Busy(f"this peer is already sending {context.backups_in_progress} backups, which is the maximum")
    context.backups_in_progress += 1
    try:
        return await _send_in_chunks(request, context.services.backup())
    finally:
        context.backups_in_progress -= 1


async def _send_in_chunks(request: web.Request, data: bytes) -> web.StreamResponse:
    """Send `data` as the response. The write timeout is the same as for server-sent events (SSE)."""
    response = web.StreamResponse(headers={"Content-Type": "application/octet-stream", "Cache-Control": "no-store"})
    response.content_length = len(data)
    try:
        await response.prepare(request)
        for offset in range(0, len(data), CHUNK_BYTES):
            async with asyncio.timeout(limits.SSE_WRITE_TIMEOUT):
                await response.write(data[offset : offset + CHUNK_BYTES])
        await response.write_eof()
    except ConnectionError, TimeoutError:
        response.force_close()
        if request.transport is not None:
            request.transport.abort()
    return response

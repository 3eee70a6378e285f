"""An HTTP service that answers every request with 200, and a minimal client for it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from aiohttp import web

from raftchaos.common.network.address import parse_address


@asynccontextmanager
async def ok_service() -> AsyncIterator[str]:
    """Run the service on a free loopback port, and provide its address."""

    async def respond(request: web.BaseRequest) -> web.Response:
        return web.Response(text="ok")

    runner = web.ServerRunner(web.Server(respond))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    try:
        yield f"127.0.0.1:{runner.addresses[0][1]}"
    finally:
        await runner.cleanup()


async def get_status(address: str, path: str = "/cart") -> int:
    """Send a GET request on a new connection, and return the status of the response."""
    reader, writer = await asyncio.open_connection(*parse_address(address))
    try:
        writer.write(f"GET {path} HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n".encode())
        response = await reader.read()
    finally:
        writer.close()
    return int(response.split()[1])

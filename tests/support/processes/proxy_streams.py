"""What is done to a stream through a proxy, and what of it is measured."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

from tests.support.proxy.engine_driver import complete
from tests.support.proxy.process_driver import World, read_response, request

DATA = random.Random(5).randbytes(400_000)
SLACK = 0.5  # seconds that a busy machine may add to what is measured
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def inject(world: World, kind: str, proxy: str = "echo", **parameters: object) -> str:
    """As a peer does it: with all parameters."""
    return await world.inject(kind, proxy, **complete(kind, parameters))


async def echoed(world: World, data: bytes = b"\x00ping") -> float:
    """Seconds of one round trip on a connection of its own."""
    reader, writer = await world.connect("echo")
    begin = time.monotonic()
    writer.write(data)
    assert await reader.readexactly(len(data)) == data
    return time.monotonic() - begin


async def ended(reader: asyncio.StreamReader) -> str:
    """How the connection ends, within ten seconds."""
    try:
        async with asyncio.timeout(10):
            while await reader.read(65536):
                pass
    except ConnectionResetError:
        return "reset"
    return "closed"


def listening() -> set[int]:
    """Ports at which something listens, as the kernel says."""
    lines = Path("/proc/net/tcp").read_text().splitlines()[1:]
    return {int(fields[1].split(":")[1], 16) for fields in map(str.split, lines) if fields[3] == "0A"}


async def eventually(attempt: Callable[[], Awaitable[object]]) -> None:
    """Until it succeeds, for five seconds."""
    end = time.monotonic() + 5
    while True:
        try:
            await attempt()
        except (ConnectionError, asyncio.IncompleteReadError):
            assert time.monotonic() < end
            await asyncio.sleep(0.02)
        else:
            return


async def get(streams: Streams, target: str = "/", **headers: str) -> int:
    streams[1].write(request("GET", target, **headers))
    return (await read_response(streams[0]))[0]

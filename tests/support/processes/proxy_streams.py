"""Inject faults into streams through a real proxy, and measure the effects."""

import asyncio
import random
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

from tests.support.proxy.engine_driver import complete_parameters
from tests.support.proxy.process_driver import ProxyProcessDriver, read_response, request

DATA = random.Random(5).randbytes(400_000)
SLACK_SECONDS = 0.5  # The delay that a busy machine may add to a measurement.
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def inject(driver: ProxyProcessDriver, kind: str, proxy: str = "echo", **parameters: object) -> str:
    """Inject a fault with its default parameters filled in, as a peer does."""
    return await driver.inject(kind, proxy, **complete_parameters(kind, parameters))


async def echo_seconds(driver: ProxyProcessDriver, data: bytes = b"\x00ping") -> float:
    """Return the duration in seconds of one round trip on a new connection."""
    reader, writer = await driver.connect("echo")
    started_at = time.monotonic()
    writer.write(data)
    assert await reader.readexactly(len(data)) == data
    return time.monotonic() - started_at


async def wait_for_close(reader: asyncio.StreamReader) -> str:
    """Wait up to ten seconds for the connection to end, and return "reset" or "closed"."""
    try:
        async with asyncio.timeout(10):
            while await reader.read(65536):
                pass
    except ConnectionResetError:
        return "reset"
    return "closed"


def listening_ports() -> set[int]:
    """Return the listening IPv4 TCP ports, according to the kernel."""
    lines = Path("/proc/net/tcp").read_text().splitlines()[1:]
    return {int(fields[1].split(":")[1], 16) for fields in map(str.split, lines) if fields[3] == "0A"}


async def eventually(attempt: Callable[[], Awaitable[object]]) -> None:
    """Retry `attempt` after connection errors for up to five seconds."""
    deadline = time.monotonic() + 5
    while True:
        try:
            await attempt()
        except ConnectionError, asyncio.IncompleteReadError:
            assert time.monotonic() < deadline
            await asyncio.sleep(0.02)
        else:
            return


async def get(streams: Streams, target: str = "/", **headers: str) -> int:
    """Send a GET request on an open connection and return the response's status."""
    streams[1].write(request("GET", target, **headers))
    return (await read_response(streams[0]))[0]

"""Finds out whether a target accepts connections at its origins, or a dependency at its address."""

import asyncio
import time
from collections.abc import Iterable
from typing import Final

from yarl import URL

from raftchaos.common.network.address import format_address, parse_service

_CONNECT_INTERVAL_SECONDS: Final = 0.02
_CONNECT_TIMEOUT_SECONDS: Final = 2.0


async def wait_until_listening(origins: Iterable[str], deadline: float) -> str | None:
    """Wait until all origins accept connections. Return one that does not by the deadline (monotonic), or None."""
    for origin in origins:
        try:
            async with asyncio.timeout(deadline - time.monotonic()):
                while not await _accepts_connection(URL(origin)):  # noqa: ASYNC110 - A port gives no notice.
                    await asyncio.sleep(_CONNECT_INTERVAL_SECONDS)
        except TimeoutError:
            return origin
    return None


async def is_listening(origins: Iterable[str]) -> bool:
    """Return whether all origins accept connections."""
    try:
        async with asyncio.timeout(_CONNECT_TIMEOUT_SECONDS):
            return all([await _accepts_connection(URL(origin)) for origin in origins])
    except TimeoutError:
        return False


async def is_reachable(upstream: str) -> bool:
    """Return whether a dependency at `HOST:PORT` or `https://HOST[:PORT]` accepts connections."""
    host, port, _ = parse_service(upstream)
    return await is_listening([f"tcp://{format_address(host, port)}"])


async def _accepts_connection(origin: URL) -> bool:
    assert origin.host is not None, "an origin has a host"
    assert origin.port is not None, "HTTP and HTTPS have default ports"
    try:
        transport, _ = await asyncio.get_running_loop().create_connection(asyncio.Protocol, origin.host, origin.port)
    except OSError:
        return False
    transport.close()
    return True

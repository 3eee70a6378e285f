"""Gives the connections of a redirect a short time to become idle, before its revert closes the rest."""

from __future__ import annotations

import asyncio
from typing import Final

from raftchaos.proxy.control.interface import ProxyControl
from raftchaos.proxy.spec.redirects import DrainRequest

_POLL_SECONDS: Final = 0.03
_POLL_SECONDS_PER_CONNECTION: Final = 0.0002
"""This lengthens the interval, so that polling thousands of busy connections takes a small share of the CPU."""


async def drain_connections(proxy: ProxyControl, key: str, timeout: float) -> None:
    """Switch a fault off, and close each connection of its redirect once it is idle. Raises `RaftchaosError`.

    This returns when no connection is left, or after `timeout` seconds. In the first half of that time, only a longer
    pause counts as idle.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + timeout
    while (remaining_seconds := deadline - loop.time()) > 0:
        count = await proxy.drain_redirect(DrainRequest(key, needs_long_pause=remaining_seconds > timeout / 2))
        if not count:
            return
        await asyncio.sleep(min(remaining_seconds, _POLL_SECONDS + count * _POLL_SECONDS_PER_CONNECTION))

"""Gives the connections of a redirect a short time to become idle, before its revert closes the rest."""

import asyncio
from typing import Final

from raftchaos.proxy.control.interface import ProxyControl
from raftchaos.proxy.spec.redirects import DrainRequest

_LAST_SHARE: Final = 0.25
"""The last part of the wait, in which any pause between two calls will do."""
_POLL_SECONDS: Final = 0.03
_POLL_SECONDS_PER_CONNECTION: Final = 0.0002
"""This lengthens the interval, so that polling thousands of busy connections takes a small share of the CPU."""


def needs_long_pause(remaining_seconds: float, timeout: float) -> bool:
    """Return whether only a long pause counts as idle at this point of a wait.

    A short one may be a gap in a stream, or follow the session tickets of TLS, which look like a response.
    """
    return remaining_seconds > _LAST_SHARE * timeout


async def drain_connections(proxy: ProxyControl, key: str, timeout: float) -> None:
    """Switch a fault off, and close each connection of its redirect once it is idle. Raises `RaftchaosError`.

    This returns when no connection is left, or after `timeout` seconds.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + timeout
    while (remaining_seconds := deadline - loop.time()) > 0:
        count = await proxy.drain_redirect(DrainRequest(key, needs_long_pause(remaining_seconds, timeout)))
        if not count:
            return
        await asyncio.sleep(min(remaining_seconds, _POLL_SECONDS + count * _POLL_SECONDS_PER_CONNECTION))

"""Watches the proxy process while it relays redirected connections, and kills it if it is frozen.

The clients of a redirect did not choose to use a proxy, so a frozen one may stall them no longer than a lease lasts.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from raftchaos.common.errors import ProxyUnavailable
from raftchaos.proxy.control.client import ProxyClient
from raftchaos.proxy.control.process_handle import ProxyProcessHandle

_POLL_SECONDS: Final = 0.25
_MAX_POLLS_WITHOUT_PROGRESS: Final = 6
"""Polls are counted rather than timed, so that a pause of this process is not blamed on the proxy process."""

log = logging.getLogger("raftchaos.proxy")


class RedirectWatchdog:
    """Polls the proxy process for as long as it has a redirect."""

    def __init__(self, current: Callable[[], tuple[ProxyProcessHandle | None, ProxyClient | None]]) -> None:
        """Create a watchdog. `current` returns the process and the connection to it, either of which may be missing."""
        self._current = current
        self._has_work = asyncio.Event()

    def wake(self) -> None:
        """Begin to poll, because the process has just got a redirect."""
        self._has_work.set()

    async def run(self) -> None:
        """Poll whenever there is a redirect, until cancelled."""
        while await self._has_work.wait():
            self._has_work.clear()
            await asyncio.sleep(_POLL_SECONDS)
            process, client = self._current()
            # Without a connection, the supervisor is replacing the process, which ends its redirects.
            if process is not None and client is not None and await _has_redirects(process, client):
                self._has_work.set()


async def _has_redirects(process: ProxyProcessHandle, client: ProxyClient) -> bool:
    killer = asyncio.create_task(_kill_when_frozen(process))
    try:
        return bool(await client.redirects())
    except ProxyUnavailable as error:
        log.debug("the proxy process %d did not list its interceptions: %s", process.pid, error)
        return process.is_alive
    finally:
        killer.cancel()


async def _kill_when_frozen(process: ProxyProcessHandle) -> None:
    polls_without_progress = 0
    while polls_without_progress < _MAX_POLLS_WITHOUT_PROGRESS:
        cpu_ticks = process.cpu_ticks()
        await asyncio.sleep(_POLL_SECONDS)
        is_working = process.is_runnable or process.cpu_ticks() > cpu_ticks
        polls_without_progress = 0 if is_working else polls_without_progress + 1
    log.warning("killing the proxy process %d, which is frozen and stalls intercepted connections", process.pid)
    process.kill()

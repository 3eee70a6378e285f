"""Watches the proxy processes that relay redirected connections, and kills one that is frozen.

The clients of a redirect did not choose to use a proxy, so a frozen one may stall them no longer than a lease lasts.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine, Mapping
from typing import Any, Final

from raftchaos.common.errors import ProxyUnavailable, Refused
from raftchaos.proxy.control.process_handle import ProxyProcessHandle
from raftchaos.proxy.spec.redirects import RedirectStatus

_POLL_SECONDS: Final = 0.25
_MAX_POLLS_WITHOUT_PROGRESS: Final = 6
"""Polls are counted rather than timed, so that a pause of this process is not blamed on the proxy process."""

StatusQuery = Callable[[], Coroutine[Any, Any, list[RedirectStatus] | None]]
"""Asks one process for its redirects. The result is None if the process has exited."""

log = logging.getLogger("raftchaos.proxy")


class RedirectWatchdog:
    """Polls the proxy processes for as long as one of them has a redirect."""

    def __init__(self, processes: Callable[[], Mapping[ProxyProcessHandle, StatusQuery]]) -> None:
        self._processes = processes
        self._statuses: dict[ProxyProcessHandle, list[RedirectStatus]] = {}
        self._has_work = asyncio.Event()

    @property
    def statuses(self) -> list[RedirectStatus]:
        """The redirects of the running processes, as of the last poll."""
        statuses_by_process = dict(self._statuses)  # Faults read this in the threads that resolve their targets.
        return [status for process, statuses in statuses_by_process.items() if process.is_alive for status in statuses]

    async def run(self) -> None:
        """Poll whenever `refresh` has found a redirect, until cancelled."""
        while await self._has_work.wait():
            self._has_work.clear()
            await asyncio.sleep(_POLL_SECONDS)
            await self.refresh()

    async def refresh(self) -> None:
        """Ask all processes for their redirects now."""
        await asyncio.gather(*(self._poll(process, query) for process, query in self._processes().items()))
        self._statuses = {process: statuses for process, statuses in self._statuses.items() if process.is_alive}
        if self.statuses:
            self._has_work.set()

    async def _poll(self, process: ProxyProcessHandle, query: StatusQuery) -> None:
        killer = asyncio.create_task(self._kill_when_frozen(process))
        try:
            self._statuses[process] = await query() or []
        except (ProxyUnavailable, Refused) as error:  # A process of an earlier release refuses the request.
            log.debug("the proxy process %d did not list its redirects: %s", process.pid, error)
        finally:
            killer.cancel()

    async def _kill_when_frozen(self, process: ProxyProcessHandle) -> None:
        if not self._statuses.get(process):
            return
        polls_without_progress = 0
        while polls_without_progress < _MAX_POLLS_WITHOUT_PROGRESS:
            cpu_ticks = process.cpu_ticks()
            await asyncio.sleep(_POLL_SECONDS)
            is_working = process.is_runnable or process.cpu_ticks() > cpu_ticks
            polls_without_progress = 0 if is_working else polls_without_progress + 1
        log.warning("killing the proxy process %d, which is frozen and stalls redirected connections", process.pid)
        process.kill()

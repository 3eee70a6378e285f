"""Run the discovery of this node's services for API callers, in threads that nothing else needs."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from raftchaos.common.errors import Busy
from raftchaos.faults.discovery.containers import ContainerReader
from raftchaos.faults.discovery.watch import watch_node
from raftchaos.faults.results.inventory import NodeInventory

MAX_WATCHES: Final = 3
"""The maximum number of watches at a time. Each may use a tenth of a processor."""


class Discovery:
    """Watches the connections of this node on request, and keeps nothing afterwards."""

    def __init__(self, containers: ContainerReader | None = None) -> None:
        self._containers = containers or ContainerReader()
        self._slots = asyncio.Semaphore(MAX_WATCHES)

    async def watch(self, seconds: int) -> NodeInventory:
        """Return this node's inventory with the connections of the next seconds. Cancelling ends the watch.

        Raises:
            Busy: `MAX_WATCHES` watches are running.
            HostEnvironmentError: This is not Linux.
        """
        if self._slots.locked():
            raise Busy(f"{MAX_WATCHES} discoveries are running on this node", hint="try again when one has finished")
        stop = threading.Event()
        thread = ThreadPoolExecutor(1, "discovery")
        async with self._slots:
            try:
                return await asyncio.wrap_future(thread.submit(watch_node, seconds, self._containers, stop))
            finally:
                stop.set()
                thread.shutdown(wait=False)

"""Run the discovery of this node's services for API callers, in threads that nothing else needs."""

import asyncio
import contextlib
import threading
from collections.abc import Awaitable, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from msgspec.structs import replace

from raftchaos.common.errors import Busy, UsageError
from raftchaos.common.network.address import parse_address
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.discovery.containers import ContainerReader
from raftchaos.faults.discovery.watch import watch_node
from raftchaos.faults.results.inventory import LocalProxy, NodeInventory
from raftchaos.node.proxies.proxy_config import ProxyRecord

MAX_WATCHES: Final = 3
"""The maximum number of watches at a time. Each may use a tenth of a processor."""


class Discovery:
    """Watches the connections of this node on request, and keeps nothing afterwards."""

    def __init__(
        self,
        containers: ContainerReader | None = None,
        proxies: Callable[[], Awaitable[Sequence[ProxyRecord]]] | None = None,
        *,
        is_alone_in_pod: bool = False,
    ) -> None:
        """Create the discovery. A peer that `is_alone_in_pod`, as a voter in Kubernetes is, cannot miss a service."""
        self._is_alone_in_pod = is_alone_in_pod
        self._proxies = proxies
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
                inventory = await asyncio.wrap_future(thread.submit(watch_node, seconds, self._containers, stop))
            finally:
                stop.set()
                thread.shutdown(wait=False)
        records = () if self._proxies is None else await self._proxies()
        gaps = () if self._is_alone_in_pod else inventory.gaps
        return replace(inventory, proxies=tuple(_describe_proxies(records)), gaps=gaps)


def _describe_proxies(records: Sequence[ProxyRecord]) -> Iterator[LocalProxy]:
    for record in records:
        with contextlib.suppress(UsageError):  # The proxy of a clustered upstream may not have a server yet.
            listen = TcpAddress(*parse_address(record.listen))
            yield LocalProxy(name=record.name, listen=listen, upstream=TcpAddress(*parse_address(record.upstream)))

"""Asynchronous measurements of the link between two network namespaces."""

import asyncio
from collections.abc import Callable
from typing import Any

from tests.support.host.fault_driver import FaultDriver
from tests.support.host.network_namespaces import PORT, TwoHosts

FaultFactory = Callable[..., FaultDriver]
SERVER_IPV4, SERVER_IPV6 = TwoHosts.THERE


async def measure_network(hosts: TwoHosts, command: str, **arguments: Any) -> Any:
    """Run a `network_meter` command without blocking the event loop."""
    return await asyncio.to_thread(hosts.measure, command, **arguments)


async def connects(hosts: TwoHosts, host: str = SERVER_IPV4, port: int = PORT, where: str | None = None) -> bool:
    """Return whether a TCP echo succeeds."""
    measurement = await measure_network(hosts, "connect", host=host, port=port, where=where)
    return bool(measurement["outcome"] == "hello")

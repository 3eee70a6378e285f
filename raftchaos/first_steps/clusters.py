"""Which dependencies tell their clients the addresses of other servers, and so would lead them past a single proxy."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Iterable
from typing import Final

from raftchaos.address import parse_service
from raftchaos.first_steps.dependencies import service_at

_PATIENCE: Final = 3.0  # seconds
_INFO: Final = b"*2\r\n$4\r\nINFO\r\n$6\r\nserver\r\n"
_MODES: Final = {b"cluster": "Redis Cluster", b"sentinel": "Redis Sentinel"}
_OF_KAFKA: Final = (19092, 29092)
"""Of further listeners, as usual Compose files have them."""
_USUAL: Final = {9092: "Kafka", 26379: "Redis Sentinel"}
"""By their ports, without a question: servers may say nothing without a password."""


async def clusters_among(addresses: Iterable[str]) -> dict[str, str]:
    """What is there, such as Redis Cluster, for those of the addresses that belong to a cluster."""
    addresses = list(addresses)
    kinds = await asyncio.gather(*map(_kind, addresses))
    return {address: kind for address, kind in zip(addresses, kinds, strict=True) if kind}


async def _kind(address: str) -> str:
    """Only what seems to be Redis is asked: other servers would log an error."""
    host, port, https = parse_service(address)
    if https or port in _USUAL:
        return _USUAL.get(port, "")
    service = await asyncio.to_thread(service_at, host, port)
    if service == "Kafka" or "kafka" in host or (not service and port in _OF_KAFKA):
        return "Kafka"
    if service == "Redis" or (not service and (6379 <= port < 6400 or 7000 <= port < 7010)):
        with contextlib.suppress(OSError, TimeoutError):
            async with asyncio.timeout(_PATIENCE):
                reader, writer = await asyncio.open_connection(host, port)
                with contextlib.closing(writer):
                    writer.write(_INFO)
                    found = re.search(rb"_mode:(\w+)", await reader.read(4096))
                    return _MODES.get(found[1], "") if found else ""
    return ""

"""Detection of clustered servers among the dependencies of the user's service, such as Kafka or Redis Cluster.

These servers announce the addresses of other servers to their clients. The clients then connect to those addresses
directly, and so would bypass a single proxy in front of the first server.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Iterable
from typing import Final

from raftchaos.cli.onboarding.ports import service_at
from raftchaos.common.network.address import parse_service

_TIMEOUT_SECONDS: Final = 3.0
_COMMON_REDIS_PORTS: Final = (*range(6379, 6400), *range(7000, 7010))
_REDIS_INFO_COMMAND: Final = b"*2\r\n$4\r\nINFO\r\n$6\r\nserver\r\n"
_REDIS_CLUSTER_MODES: Final = {b"cluster": "Redis Cluster", b"sentinel": "Redis Sentinel"}
_MONGODB_HELLO: Final = (
    b"\x34\0\0\0\1\0\0\0\0\0\0\0\xdd\7\0\0\0\0\0\0\0\x1f\0\0\0\x10hello\0\1\0\0\0\2$db\0\6\0\0\0admin\0\0"
)
"""An OP_MSG with the command `{hello: 1, $db: "admin"}`, which needs no password."""
_EXTRA_KAFKA_PORTS: Final = (19092, 29092)
"""The ports that typical Docker Compose files use for additional Kafka listeners."""
_CLUSTER_KINDS_BY_PORT: Final = {9092: "Kafka", 26379: "Redis Sentinel"}
"""The kinds of cluster that are recognized by port alone, because querying the server might require a password."""


async def detect_clusters(addresses: Iterable[str]) -> dict[str, str]:
    """Return the kind of cluster, such as "Redis Cluster", for each address that belongs to one."""
    addresses = list(addresses)
    kinds = await asyncio.gather(*map(_detect_cluster_kind, addresses))
    return {address: kind for address, kind in zip(addresses, kinds, strict=True) if kind}


async def _detect_cluster_kind(address: str) -> str | None:
    """Return the kind of cluster at `address`, or None if there is none.

    The Redis command `INFO` is sent only to servers that appear to be Redis, because other servers would log an error.
    """
    host, port, is_https = parse_service(address)
    if is_https or port in _CLUSTER_KINDS_BY_PORT:
        return _CLUSTER_KINDS_BY_PORT.get(port)
    server_kind = await asyncio.to_thread(service_at, host, port)
    if server_kind == "Kafka" or "kafka" in host or (not server_kind and port in _EXTRA_KAFKA_PORTS):
        return "Kafka"
    if server_kind == "MongoDB":
        is_replica_set = b"\x02setName\0" in await _ask(host, port, _MONGODB_HELLO)
        return "MongoDB replica set" if is_replica_set else None
    if server_kind == "Redis" or (not server_kind and port in _COMMON_REDIS_PORTS):
        mode_match = re.search(rb"_mode:(\w+)", await _ask(host, port, _REDIS_INFO_COMMAND))
        return _REDIS_CLUSTER_MODES.get(mode_match[1]) if mode_match else None
    return None


async def _ask(host: str, port: int, request: bytes) -> bytes:
    """Return the start of a server's reply, or b"" if there is none."""
    with contextlib.suppress(OSError, TimeoutError):
        async with asyncio.timeout(_TIMEOUT_SECONDS):
            reader, writer = await asyncio.open_connection(host, port)
            with contextlib.closing(writer):
                writer.write(request)
                return await reader.read(4096)
    return b""

"""Reads the entries of a Redis that may be jobs, so that a job which waits or has failed is not taken for a lost one.

Job queues keep their jobs in lists, sets, sorted sets and streams. No library's layout is known here: whatever appears
in those counts, and only the names of the keys tell failed jobs from waiting ones. The entries stay in memory.
"""

import asyncio
import logging
import re
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

lazy from redis import exceptions
lazy from redis.asyncio import Redis

from raftchaos.common.network.address import parse_service, unix_socket_name
from raftchaos.scan.history.later_state import NewEntries

log = logging.getLogger(__name__)

_TIMEOUT_SECONDS: Final = 3.0
"""The timeout for reading all keys of a server. A server that takes longer counts as unread."""
_KEYS_PER_SCAN: Final = 1000
_MAX_MEMBERS: Final = 10_000
"""The size above which a collection's members are only counted, and not read."""
_SIZE_COMMANDS: Final = {b"list": "LLEN", b"set": "SCARD", b"zset": "ZCARD", b"stream": "XLEN", b"hash": "HLEN"}
_FAILED: Final = re.compile(rb"(?<![a-z])(failed|failures?|dead|deadletters?|dlq|xq)(?![a-z])", re.IGNORECASE)
_REGISTRY: Final = re.compile(rb"(^|[:.])_*(workers|binding|heartbeats|processes|completed|finished)_*($|[:.])")
"""The keys of the sets that hold no waiting jobs: the registries of workers, and the lists of finished jobs."""
_ID: Final = re.compile(rb"[\da-f-]{8,}|\d+")

BrokerEntries = Mapping[bytes, frozenset[object]]
"""The members of each collection, by its database and its key."""


class BrokerRefused(Exception):
    """The server has refused the login or a command, so further attempts are useless."""


@dataclass(frozen=True)
class RedisLogin:
    """The credentials for a Redis. The default is for one that needs none."""

    user: str | None = None
    password: str | None = field(default=None, repr=False)


async def read_entries(address: str, login: RedisLogin) -> BrokerEntries | None:
    """Return the entries of all databases of a server, or None if it does not answer in time.

    Raises:
        BrokerRefused: The server needs another login, or is part of a cluster.
    """
    entries: dict[bytes, frozenset[object]] = {}
    try:
        async with asyncio.timeout(_TIMEOUT_SECONDS):
            async with _client(address, login, database=0) as client:
                names = await client.info("keyspace")
            for name in names:
                async with _client(address, login, database=int(name.removeprefix("db"))) as client:
                    collections = await _read_database(client)
                entries.update((name.encode() + b" " + key, members) for key, members in collections.items())
    except (exceptions.AuthenticationError, exceptions.ResponseError) as error:
        raise BrokerRefused(str(error)) from error
    except (exceptions.RedisError, OSError) as error:  # The trial then says that the broker was not read.
        log.debug("the entries of the Redis at %s were not read: %r", address, error)
        return None
    return entries


def _client(address: str, login: RedisLogin, database: int) -> Redis:
    options: dict[str, Any] = {"db": database, "username": login.user, "password": login.password, "protocol": 2}
    options["retry"] = None  # A refused login must not be repeated.
    if (path := unix_socket_name(address)) is not None:
        return Redis(unix_socket_path=path, **options)
    host, port, _ = parse_service(address)
    return Redis(host=host, port=port, **options)


async def _read_database(client: Redis) -> dict[bytes, frozenset[object]]:
    keys = [key async for key in client.scan_iter(count=_KEYS_PER_SCAN)]
    pipeline = client.pipeline(transaction=False)
    for key in keys:
        pipeline.type(key)
    collections = {}
    for key, kind in zip(keys, await pipeline.execute(), strict=True):
        if _may_hold_jobs(key, kind):
            collections[key] = await _members(client, key, kind)
    return collections


def _may_hold_jobs(key: bytes, kind: bytes) -> bool:
    """Return whether the members of a key may be jobs. Most hashes hold a single record instead."""
    if kind not in _SIZE_COMMANDS:
        return False
    return kind == b"list" or bool(_FAILED.search(key)) or not (kind == b"hash" or _REGISTRY.search(key))


async def _members(client: Any, key: bytes, kind: bytes) -> frozenset[object]:
    """Return the members of a collection. For a stream or a large collection, return a range of numbers instead."""
    size = await client.execute_command(_SIZE_COMMANDS[kind], key)
    if kind == b"stream" and size and not _FAILED.search(key):  # Without a group, a stream is a log of events.
        size = sum(group["pending"] + (group.get("lag") or 0) for group in await client.xinfo_groups(key))
    if kind == b"stream" or size > _MAX_MEMBERS:
        return frozenset(range(max(0, size - _MAX_MEMBERS), size))
    if kind == b"hash":
        return frozenset(await client.hkeys(key))
    if kind == b"set":
        return frozenset(await client.smembers(key))
    if kind == b"zset":
        return frozenset(await client.zrange(key, 0, -1))
    # Jobs without an ID can be equal, so each copy in a list gets a number.
    copies = Counter(await client.lrange(key, 0, -1))
    return frozenset((entry, number) for entry, count in copies.items() for number in range(count))


def count_new_entries(before: BrokerEntries, after: BrokerEntries) -> Counter[bytes]:
    """Count the new members of each collection. Keys that differ only in their IDs are counted together."""
    counts: Counter[bytes] = Counter()
    for key, members in after.items():
        counts[_ID.sub(b"*", key)] += len(members - before.get(key, frozenset()))
    return counts


def classify_entries(counts: Mapping[bytes, int]) -> NewEntries:
    """Return how many of some new entries are in a collection of failed jobs, and how many in any other."""
    failed = sum(count for key, count in counts.items() if _FAILED.search(key))
    return NewEntries(waiting=sum(counts.values()) - failed, failed=failed)

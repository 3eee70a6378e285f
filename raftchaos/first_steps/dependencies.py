"""What a service depends on, as far as the open connections of this machine tell."""

from __future__ import annotations

import contextlib
import functools
import re
from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import psutil

from raftchaos.address import format_address, is_loopback, is_wildcard

KNOWN: Final = {
    389: "LDAP",
    1433: "SQL Server",
    1521: "Oracle",
    2181: "ZooKeeper",
    2379: "etcd",
    3306: "MySQL",
    4222: "NATS",
    5432: "PostgreSQL",
    5672: "RabbitMQ",
    6379: "Redis",
    8123: "ClickHouse",
    9042: "Cassandra",
    9092: "Kafka",
    9200: "Elasticsearch",
    11211: "Memcached",
    26379: "Redis Sentinel",
    27017: "MongoDB",
}
"""Services by the port that they usually have."""
MOST: Final = 9
"""This many are offered; nobody reads more."""
_EPHEMERAL: Final = 32_768
"""From here on the kernel chooses the ports of clients."""

Place = tuple[str, int]


class Socket(NamedTuple):
    """A TCP socket of this machine."""

    local: Place
    remote: Place | None
    """None: it listens."""
    pid: int | None
    """One of its processes; None if this user may not see it, or it has ended."""


@dataclass(frozen=True, slots=True)
class Dependency:
    """Something that a service may depend on."""

    address: str
    """HOST:PORT."""
    service: str = ""
    """What it is, such as Redis, by its port or its program; empty: nothing known."""
    used_by: str = ""
    """Name of a process that is connected to it; empty: nobody, or nobody that this user may see."""
    own: bool = False
    """Whether it is the service itself that is connected to it."""


def sockets() -> list[Socket]:
    """The TCP sockets in the network namespace of this process; none where the kernel shows none."""
    found: dict[Socket, None] = {}
    with contextlib.suppress(OSError, psutil.Error):
        for one in psutil.net_connections("tcp"):
            if one.laddr and (one.raddr or one.status == psutil.CONN_LISTEN):
                remote = _place(one.raddr) if one.raddr else None
                found[Socket(_place(one.laddr), remote, one.pid)] = None
    return list(found)


def _place(address: tuple[str, int]) -> Place:
    """IPv4 addresses of an IPv6 socket are written as what they are."""
    return re.sub(r"^::ffff:(?=\d+\.)", "", address[0], flags=re.IGNORECASE), address[1]


def service_of(program: str) -> str:
    """What a program serves: Redis for redis-server, MySQL for mysqld; empty: unknown, as for python."""
    word = program.lower()
    same = (one for one in KNOWN.values() if word.startswith(one.lower()) or one.lower().startswith(word))
    return next(same, "") if len(word) > 3 else ""


def service_at(host: str, port: int) -> str:
    """What usually has this port, else what the program that listens there on this machine serves; empty: unknown."""
    if port in KNOWN or not _is_here(host):
        return KNOWN.get(port, "")
    listening = [one for one in sockets() if one.remote is None and one.local[1] == port]
    return next(filter(None, map(service_of, processes(listening, 0).names.values())), "")


def dependencies(
    found: Iterable[Socket], service: int, processes: Set[int], names: Mapping[int, str], ours: Set[int]
) -> list[Dependency]:
    """What a service may depend on, the likeliest first.

    `service` is its port on this machine, or 0, `processes` are its processes. `names` has the names of processes, and
    `ours` are those of raftchaos: a client of a proxy depends on what is behind it.

    First comes what the service itself is connected to, then databases and the like that others use or that listen here
    (a pool may be empty just now), then connections of processes that this user may not see.
    """
    found = list(found)
    listening = {one.local[1]: one for one in found if one.remote is None}
    ranked: dict[Place, tuple[int, Dependency]] = {}

    def known(where: Place) -> str:
        here = listening.get(where[1]) if _is_here(where[0]) else None
        return KNOWN.get(where[1]) or service_of(names.get(here.pid or 0, "") if here is not None else "")

    def offer(where: Place, rank: int, user: int | None = None) -> None:
        place = ("", where[1]) if _is_here(where[0]) else where
        if place not in ranked or rank < ranked[place][0]:
            address = format_address("127.0.0.1" if is_wildcard(where[0]) else where[0], where[1])
            name = names.get(user, "") if user is not None else ""
            ranked[place] = rank, Dependency(address, known(where), name, rank == 0)

    for one in found:
        server = one.remote or one.local
        here = listening.get(server[1]) if _is_here(server[0]) else None
        if (here is not None and here.pid in ours) or (_is_here(server[0]) and server[1] == service):
            continue  # a proxy, or the service itself
        if one.remote is None:
            if known(server):
                offer(server, 2)
        elif one.local[1] in listening or server[0].lower().startswith("fe80:"):
            continue  # somebody's client, or an address that is none without its interface
        elif one.pid in processes:
            offer(server, 0, one.pid)
        elif known(server):
            offer(server, 1, one.pid)
        elif one.pid is None and server[1] < _EPHEMERAL and (here is not None or not _is_here(server[0])):
            offer(server, 3)
    order = sorted(ranked.values(), key=lambda each: (each[0], not each[1].service, each[1].address))
    return [dependency for _, dependency in order][:MOST]


@functools.lru_cache(1024)  # thousands of connections may have ended just now
def _is_here(host: str) -> bool:
    return is_loopback(host) or is_wildcard(host)


class Processes(NamedTuple):
    """The processes behind some sockets."""

    names: dict[int, str]
    ours: set[int]
    """Those of raftchaos."""
    service: set[int]
    """Those of the service."""


def processes(found: Iterable[Socket], service: int) -> Processes:
    """The processes of these sockets, as far as this user may see them; `service` is the service's port, or 0."""
    told = Processes({}, set(), set())
    found = list(found)
    for pid in {one.pid for one in found if one.pid is not None}:
        with contextlib.suppress(psutil.Error):
            process = psutil.Process(pid)
            told.names[pid] = process.name()
            if any(Path(word).name.partition(".")[0] == "raftchaos" for word in process.cmdline()[:6]):
                told.ours.add(pid)
    for pid in {one.pid for one in found if one.remote is None and one.local[1] == service and one.pid is not None}:
        with contextlib.suppress(psutil.Error):  # the first process has the port, its workers have the connections
            told.service.update({pid, *(child.pid for child in psutil.Process(pid).children(recursive=True))})
    return told

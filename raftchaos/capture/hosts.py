"""Destinations that the table of listening sockets says nothing about: their names, and whether they accept."""

import asyncio
import errno
import logging
import math
import os
import socket
import time
from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final, NamedTuple

from raftchaos.capture.addresses import canonical_host, family_of, split_address
from raftchaos.common.network.address import (
    HTTPS_PREFIX,
    UNIX_PREFIX,
    is_host,
    is_wildcard_domain,
    parse_address,
    parse_service,
)

_SMTP_PREFIX: Final = "smtp://"
RESOLVE_TIMEOUT_SECONDS: Final = 2.0
_RESOLVE_INTERVAL_SECONDS: Final = 1.0
"""Names are resolved again for an unknown address, because large services change theirs, but at most this often."""
_MAX_ADDRESSES_PER_NAME: Final = 1024
_PROBE_TIMEOUT_SECONDS: Final = 10.0
_FIRST_WAIT_SECONDS: Final = 0.5
"""The time for which a `connect()` waits for a probe. It exceeds the round-trip time between continents."""
_REPEATED_WAIT_SECONDS: Final = 0.001
"""The same for a destination that has accepted, or has been silent, before. Only nearby servers answer this fast."""
_MAX_PROBED_DESTINATIONS: Final = 1024

log = logging.getLogger(__name__)


class HostPattern(NamedTuple):
    """A host or a wildcard domain with one port or all of them, or a Unix socket."""

    host: str
    port: int | None = None
    is_https: bool = False
    """Whether the user has said that the port serves HTTPS."""
    is_smtp: bool = False
    """Whether the user has said that the port serves SMTP, and so has agreed to having its STARTTLS terminated."""

    @classmethod
    def parse(cls, text: str) -> HostPattern:
        """Parse `HOST`, `HOST:PORT`, `https://HOST[:PORT]`, `smtp://HOST:PORT` or `unix:PATH`, or raise UsageError.

        A wildcard domain always means HTTPS, because only a TLS handshake tells which of its hosts a client wants.
        """
        if text.startswith(UNIX_PREFIX):
            return cls(UNIX_PREFIX + os.path.realpath(text.removeprefix(UNIX_PREFIX)))
        if text.startswith(_SMTP_PREFIX):
            return cls(*parse_address(text.lower().removeprefix(_SMTP_PREFIX)), is_smtp=True)
        if is_host(text):
            return cls(text.lower())
        if text.startswith("*"):
            text = HTTPS_PREFIX + text
        return cls(*parse_service(text.lower(), what="a host"))


class HostResolver:
    """Matches destinations with host names. A `connect()` has only an IP address, so the names are resolved."""

    def __init__(self) -> None:
        self._addresses_by_name: dict[str, list[str]] = {}
        self._refresh: asyncio.Task[None] | None = None
        self._refreshed_at = -math.inf

    async def add(self, patterns: Iterable[HostPattern]) -> None:
        """Resolve the names of these patterns, so that they can be matched."""
        names = {pattern.host for pattern in patterns if not pattern.host.startswith(UNIX_PREFIX)}
        names = {name for name in names if not is_wildcard_domain(name)}
        await asyncio.gather(*map(self._resolve, names - self._addresses_by_name.keys()))

    def matches(self, pattern: HostPattern, destination: str) -> bool:
        """Return whether the pattern's name has ever resolved to the destination."""
        if destination.startswith(UNIX_PREFIX):
            return pattern.host == destination
        host, port = split_address(destination)
        return pattern.port in (None, port) and host in self._addresses_by_name.get(pattern.host, ())

    async def refresh(self) -> None:
        """Resolve all names again, unless that has just been done."""
        is_due = time.monotonic() - self._refreshed_at > _RESOLVE_INTERVAL_SECONDS
        if self._refresh is None or (self._refresh.done() and is_due):
            self._refresh = asyncio.create_task(self._resolve_all())
        await asyncio.shield(self._refresh)

    async def close(self) -> None:
        """Cancel a refresh that is in progress."""
        if self._refresh is not None:
            self._refresh.cancel()
            await asyncio.wait([self._refresh])

    async def _resolve_all(self) -> None:
        await asyncio.gather(*map(self._resolve, list(self._addresses_by_name)))
        self._refreshed_at = time.monotonic()

    async def _resolve(self, name: str) -> None:
        addresses = self._addresses_by_name.setdefault(name, [])
        resolved = await look_up(name)
        addresses.extend(resolved.difference(addresses))
        del addresses[:-_MAX_ADDRESSES_PER_NAME]


async def look_up(name: str) -> set[str]:
    """Return the IP addresses of a name. There are none if it cannot be resolved in time."""
    try:
        async with asyncio.timeout(RESOLVE_TIMEOUT_SECONDS):
            results = await asyncio.get_running_loop().getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        log.debug("cannot resolve %s: %r", name, error)
        return set()
    return {canonical_host(str(address[0])) for *_, address in results}


class Reachability(Enum):
    """How a destination responds to a connection."""

    ACCEPTS = auto()
    FAILS = auto()
    SILENT = auto()


@dataclass(slots=True)
class _Probe:
    """A test connection, and the result that stands in for it until it has ended."""

    task: asyncio.Task[Reachability]
    previous: Reachability
    wait_until: float
    is_first: bool


class Prober:
    """Finds out with test connections whether destinations accept, because a proxy would accept in any case."""

    def __init__(self) -> None:
        self._probes: dict[str, _Probe] = {}

    async def check(self, destination: str) -> Reachability:
        """Return how a destination responds now, or how it last responded if the answer is slow."""
        probe = self._probes.get(destination)
        if probe is None or probe.task.done():
            probe = self._start(destination, None if probe is None else probe.task.result())
        await asyncio.wait([probe.task], timeout=max(0.0, probe.wait_until - time.monotonic()))
        return probe.task.result() if probe.task.done() and not probe.task.cancelled() else probe.previous

    def has_result(self, destination: str) -> bool:
        """Return whether any test connection to a destination has ended. Until then, it may only be slow."""
        probe = self._probes.get(destination)
        return probe is not None and (probe.task.done() or not probe.is_first)

    async def close(self) -> None:
        """End all test connections."""
        tasks = [probe.task for probe in self._probes.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _start(self, destination: str, previous: Reachability | None) -> _Probe:
        self._probes.pop(destination, None)
        if len(self._probes) >= _MAX_PROBED_DESTINATIONS:
            self._probes.pop(next(iter(self._probes))).task.cancel()
        wait = _FIRST_WAIT_SECONDS if previous in (None, Reachability.FAILS) else _REPEATED_WAIT_SECONDS
        task = asyncio.create_task(_try_connecting(destination))
        probe = _Probe(task, previous or Reachability.SILENT, time.monotonic() + wait, is_first=previous is None)
        self._probes[destination] = probe
        return probe


async def _try_connecting(destination: str) -> Reachability:
    host, port = split_address(destination)
    try:
        with socket.socket(family_of(host)) as probe:
            probe.setblocking(False)
            probe.connect_ex((host, port))
            async with asyncio.timeout(_PROBE_TIMEOUT_SECONDS):
                # On this machine the handshake is already over, and a second call returns its result without a wait.
                await asyncio.get_running_loop().sock_connect(probe, (host, port))
    except TimeoutError:
        return Reachability.SILENT
    except OSError as error:  # It has refused, or the machine lacks the address family.
        return Reachability.ACCEPTS if error.errno == errno.EISCONN else Reachability.FAILS
    return Reachability.ACCEPTS

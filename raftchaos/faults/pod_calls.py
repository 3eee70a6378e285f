"""Redirects the connections that a pod opens to a remote host to a proxy inside the pod.

The redirect uses NAT, which has two consequences. Connections that predate the rules never reach the proxy, and
redirected connections break when the rules are deleted. Both kinds are therefore closed, if possible while they are
idle, so that the client's connection pool simply opens a new one.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Collection
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

from raftchaos.errors import InjectionFailed
from raftchaos.faults.network import connections, places
from raftchaos.faults.network.connections import OF_PROXY, Connection
from raftchaos.faults.network.parts import Parts, base
from raftchaos.faults.network.places import CommandFailed, Place, PlaceGone
from raftchaos.faults.network.rules import Network
from raftchaos.faults.threads import blocking
from raftchaos.model.resolved import Pod

PODS = Path("/var/lib/kubelet/pods")
"""The directory in which a node's peer finds the volumes of the pods."""
_VOLUME: Final = "volumes/kubernetes.io~empty-dir/raftchaos"
_BEFORE_MESH = -150
_AFTER_MESH = -50
"""The chain priorities on either side of a service mesh's NAT rules.

The sidecar receives a call first, so that its policies apply. The proxy's own connections must bypass the sidecar.
"""
_PATIENCE: Final = 1.0
"""How long to wait for busy connections to become idle."""
_EAGER: Final = 0.25
"""The final part of that wait, in which a connection is closed at any moment after a response.

Before it, a longer silence is required, so that a short pause in a stream does not count as idleness.
"""
_LOOK: Final = 0.02

log = logging.getLogger(__name__)


@dataclass(slots=True)
class Calls:
    """The state of the redirect for one pod's calls to one host."""

    host: str
    addresses: Collection[Network]
    """The addresses of the host, as the peer resolves them."""
    files: dict[str, bytes] = field(repr=False)
    """The keys and certificates that the pod trusts for the host. Without any, TLS is passed through."""
    closing: asyncio.Task[None] | None = None
    """The task that closes the connections which predate the redirect."""
    counts: dict[str, int] = field(default_factory=dict)
    """The numbers of those connections that were closed, and that escaped the fault."""


def volume_of(pod: Pod) -> Path:
    """Return the directory in which the pod's init container, if it has one, stores its certificates."""
    return PODS / pod.uid / _VOLUME


def add_rules(parts: Parts, port: int, proxy_port: int) -> None:
    """Add rules that redirect new connections for `port` of any remote host to the local `proxy_port`."""
    bypass_mesh = [f"meta mark {OF_PROXY} dnat {family} to {family} daddr" for family in ("ip", "ip6")]
    parts.chain("pass", bypass_mesh, base("nat", "output", _BEFORE_MESH))
    # Match only SYN packets. If connection tracking was off until now, the kernel considers existing connections new.
    new_connection = f'oifname != "lo" tcp dport {port} tcp flags & (syn | ack) == syn'
    redirect = f"meta nfproto @{parts.name('live')} {new_connection} redirect to :{proxy_port}"
    parts.chain("turn", [redirect], base("nat", "output", _AFTER_MESH))


async def older(netns: Place, port: int) -> list[Connection]:
    """Return a pod's established connections to a port of remote hosts. Raises `InjectionFailed`."""
    try:
        return await blocking(places.inside, netns, partial(_open_to, port))
    except (CommandFailed, PlaceGone) as error:
        raise InjectionFailed(f"it is unknown which connections of {netns.pod} would escape: {error}") from None


def _open_to(port: int) -> list[Connection]:
    remote = (connection for connection in connections.established() if connection.remote[0] != connection.local[0])
    return [connection for connection in remote if connection.remote[1] == port and not connection.of_proxy]


async def close_older(netns: Place, port: int, calls: Calls, existing: Collection[Connection]) -> None:
    """Close the existing connections to the host's known addresses.

    The others are counted as `escaped`, because the host name for which they were opened is unknown.
    """
    to_host = [
        connection for connection in existing if any(connection.remote[0] in network for network in calls.addresses)
    ]
    calls.counts["escaped"] = len(existing) - len(to_host)
    still_open = await _close_idle(netns, to_host, port)
    calls.counts = {
        "escaped": calls.counts["escaped"] + len(still_open),
        "closed_before": len(to_host) - len(still_open),
    }


async def close_turned(netns: Place, port: int) -> dict[str, int]:
    """Close all redirected connections to a port. Those that never become idle are counted as `cut_at_end`."""
    with contextlib.suppress(CommandFailed, PlaceGone):  # Deleting the rules afterward matters more.
        redirected = await blocking(places.inside, netns, partial(connections.through_proxy, port))
        busy = await _close_idle(netns, redirected, port)
        if cut_count := await blocking(places.inside, netns, partial(connections.close, busy)):
            return {"cut_at_end": cut_count}
    return {}


async def _close_idle(netns: Place, pending: Collection[Connection], port: int) -> Collection[Connection]:
    """Close each connection once it is idle, and return those that are still open at the timeout."""
    deadline = time.monotonic() + _PATIENCE
    handles = {connection.handle for connection in pending}

    def close_idle(min_idle_seconds: float) -> list[Connection]:
        connections.close(
            connection
            for connection in _open_to(port)
            if connection.handle in handles and connection.idle >= min_idle_seconds
        )
        return [connection for connection in _open_to(port) if connection.handle in handles]

    try:
        while pending and (remaining := deadline - time.monotonic()) > 0:
            if pending := await blocking(places.inside, netns, partial(close_idle, max(0.0, remaining - _EAGER))):
                await asyncio.sleep(_LOOK)
    except (CommandFailed, PlaceGone) as error:
        log.debug("the connections of %s cannot be closed: %s", netns.pod, error)
    return pending

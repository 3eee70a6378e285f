"""What differs if a proxy in a pod is for the calls that the pod makes to a host, not for those that it gets.

The kernel turns them by NAT, so a connection lasts only as long as the rules, and those that are older never reach the
proxy. Both kinds are closed, each when it is idle if possible: then a client's pool just opens another.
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
"""Where the peer of a node sees the volumes of its pods."""
_VOLUME: Final = "volumes/kubernetes.io~empty-dir/raftchaos"
_BEFORE_MESH, _AFTER_MESH = -150, -50
"""Priorities around the NAT of a service mesh. Its sidecar gets a call first, so its policies hold; what the proxy
passes on must not go there again."""
_PATIENCE: Final = 1.0
"""Seconds for which connections may be busy."""
_EAGER: Final = 0.25
"""In the last seconds of these, any moment after an answer will do. Before, a stream is told by its short pauses."""
_LOOK: Final = 0.02

log = logging.getLogger(__name__)


@dataclass(slots=True)
class Calls:
    """The calls of one pod to one host."""

    host: str
    addresses: Collection[Network]
    """Those of the host, as far as the peer knows."""
    files: dict[str, bytes] = field(repr=False)
    """Keys and certificates that the pod trusts for the host; none: TLS is relayed unread."""
    closing: asyncio.Task[None] | None = None
    """Closes the connections that were open before."""
    counts: dict[str, int] = field(default_factory=dict)
    """What became of them."""


def volume_of(pod: Pod) -> Path:
    """Where the init container of a pod has put its certificates, if it has one."""
    return PODS / pod.uid / _VOLUME


def add_rules(parts: Parts, port: int, to: int) -> None:
    """Turn new connections to `port` of other machines to the port `to` of this one."""
    unchanged = [f"meta mark {OF_PROXY} dnat {family} to {family} daddr" for family in ("ip", "ip6")]
    parts.chain("pass", unchanged, base("nat", "output", _BEFORE_MESH))
    # Only a first packet: the kernel takes an older connection for a new one if it has not tracked any so far.
    new = f'oifname != "lo" tcp dport {port} tcp flags & (syn | ack) == syn'
    turn = f"meta nfproto @{parts.name('live')} {new} redirect to :{to}"
    parts.chain("turn", [turn], base("nat", "output", _AFTER_MESH))


async def older(place: Place, port: int) -> list[Connection]:
    """The connections that a pod has to a port of other machines. Raises `InjectionFailed`."""
    try:
        return await blocking(places.inside, place, partial(_open_to, port))
    except (CommandFailed, PlaceGone) as error:
        raise InjectionFailed(f"it is unknown which connections of {place.pod} would escape: {error}") from None


def _open_to(port: int) -> list[Connection]:
    outside = (one for one in connections.established() if one.remote[0] != one.local[0])
    return [one for one in outside if one.remote[1] == port and not one.of_proxy]


async def close_older(place: Place, port: int, calls: Calls, older: Collection[Connection]) -> None:
    """Close those of these connections that lead to the host, and count the others as `escaped`: nobody knows for which
    name they were opened."""
    theirs = [one for one in older if any(one.remote[0] in network for network in calls.addresses)]
    calls.counts["escaped"] = len(older) - len(theirs)
    left = await _close_idle(place, theirs, port)
    calls.counts = {"escaped": calls.counts["escaped"] + len(left), "closed_before": len(theirs) - len(left)}


async def close_turned(place: Place, port: int) -> dict[str, int]:
    """Close all connections to a port that go through a proxy; counts those that stay busy as `cut_at_end`."""
    with contextlib.suppress(CommandFailed, PlaceGone):  # deleting the rules matters more
        turned = await blocking(places.inside, place, partial(connections.through_proxy, port))
        left = await _close_idle(place, turned, port)
        if cut := await blocking(places.inside, place, partial(connections.close, left)):
            return {"cut_at_end": cut}
    return {}


async def _close_idle(place: Place, some: Collection[Connection], port: int) -> Collection[Connection]:
    """Close each of some connections when it is idle. Returns those that are still open after `_PATIENCE`."""
    end, handles = time.monotonic() + _PATIENCE, {one.handle for one in some}

    def once(quiet: float) -> list[Connection]:
        connections.close(one for one in _open_to(port) if one.handle in handles and one.idle >= quiet)
        return [one for one in _open_to(port) if one.handle in handles]

    try:
        while some and (left := end - time.monotonic()) > 0:
            if some := await blocking(places.inside, place, partial(once, max(0.0, left - _EAGER))):
                await asyncio.sleep(_LOOK)
    except (CommandFailed, PlaceGone) as error:
        log.debug("the connections of %s cannot be closed: %s", place.pod, error)
    return some

"""Redirects a pod's outbound connections to a proxy inside the pod.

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

from raftchaos.common.errors import InjectionFailed
from raftchaos.common.network.redirect import REDIRECT_PRIORITY, new_connections, own_connections, redirect_to, to_port
from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.network import netns as network_netns
from raftchaos.faults.network import sock_diag
from raftchaos.faults.network.netns import CommandError, NamespaceGoneError, NetNamespace
from raftchaos.faults.network.rule_names import NftScriptBuilder, base_chain_spec
from raftchaos.faults.network.ruleset import Network
from raftchaos.faults.network.sock_diag import TcpSocket
from raftchaos.faults.spec.resolved import Pod
from raftchaos.proxy.results.coverage import MissCause

KUBELET_PODS_DIRECTORY = Path("/var/lib/kubelet/pods")
"""The directory in which the kubelet keeps the volumes of the node's pods."""
_CERTIFICATE_VOLUME: Final = "volumes/kubernetes.io~empty-dir/raftchaos"
_PRIORITY_BEFORE_MESH = -150
"""The priority of the chain that runs before a service mesh's NAT rules.

This chain makes the proxy's own connections bypass the mesh's sidecar.
"""
_DRAIN_TIMEOUT_SECONDS: Final = 1.0
"""How long to wait for busy connections to become idle."""
_EAGER_CLOSE_SECONDS: Final = 0.25
"""The length of the final part of the wait for idle connections (`_DRAIN_TIMEOUT_SECONDS`).

In this part, a connection is closed as soon as it has received a response. Before it, a connection is closed only after
a period of silence, so that a short pause in a stream is not mistaken for idleness.
"""
_POLL_SECONDS: Final = 0.02
_ESCAPED_COUNTER: Final = MissCause.OUTBOUND_NOT_REDIRECTED.value

log = logging.getLogger(__name__)


@dataclass(slots=True)
class OutboundCalls:
    """The state of the redirect for one pod's *calls* (outbound connections) to one host."""

    host: str
    addresses: Collection[Network]
    """The addresses of the host, as resolved on the node."""
    certificates: dict[str, bytes] = field(repr=False)
    """The certificate and key files with which the proxy terminates TLS for the host, by file name.

    The pod trusts these certificates. If there are none, the proxy relays TLS without decrypting it.
    """
    closing_task: asyncio.Task[None] | None = None
    """The task that closes the connections which predate the redirect."""
    counters: dict[str, int] = field(default_factory=dict)
    """How many earlier connections were closed (`closed_before`) or stayed open (`not_redirected`)."""


def certificate_volume(pod: Pod) -> Path:
    """Return the directory in which the pod's init container, if it has one, stores its certificates."""
    return KUBELET_PODS_DIRECTORY / pod.uid / _CERTIFICATE_VOLUME


def add_rules(builder: NftScriptBuilder, port: int, proxy_port: int) -> None:
    """Add rules that redirect new connections for `port` of any remote host to the local `proxy_port`."""
    # The chain `pass` translates the proxy's own connections to their unchanged destination, so that the mesh's NAT
    # rules skip them. The chain `turn` redirects the pod's connections until the set `live` expires.
    bypass_mesh = [f"{own_connections().text} dnat {family} to {family} daddr" for family in ("ip", "ip6")]
    builder.add_chain("pass", bypass_mesh, base_chain_spec("nat", "output", _PRIORITY_BEFORE_MESH))
    redirect = new_connections(builder.qualified_name("live")) + to_port(port) + redirect_to(proxy_port)
    builder.add_chain("turn", [redirect.text], base_chain_spec("nat", "output", REDIRECT_PRIORITY))


async def existing_connections(netns: NetNamespace, port: int) -> list[TcpSocket]:
    """Return a pod's established connections to `port` on any remote host. Raises `InjectionFailed`."""
    try:
        return await run_blocking(network_netns.call_in, netns, partial(_outbound_connections, port))
    except (CommandError, NamespaceGoneError) as error:
        raise InjectionFailed(f"cannot list the existing connections of {netns.pod}: {error}") from None


def _outbound_connections(port: int) -> list[TcpSocket]:
    remote_connections = (
        connection
        for connection in sock_diag.list_established()
        if connection.remote.address != connection.local.address
    )
    return [
        connection
        for connection in remote_connections
        if connection.remote.port == port and not connection.is_proxy_socket
    ]


async def close_existing(netns: NetNamespace, port: int, calls: OutboundCalls, existing: Collection[TcpSocket]) -> None:
    """Close the connections in `existing` that go to a known address of `calls.host`.

    Connections to other addresses stay open and are counted as `not_redirected`, because the host name for which they
    were opened is unknown.
    """
    connections_to_host = [
        connection
        for connection in existing
        if any(connection.remote.address in network for network in calls.addresses)
    ]
    calls.counters[_ESCAPED_COUNTER] = len(existing) - len(connections_to_host)
    still_open = await _close_when_idle(netns, connections_to_host, port)
    calls.counters = {
        _ESCAPED_COUNTER: calls.counters[_ESCAPED_COUNTER] + len(still_open),
        "closed_before": len(connections_to_host) - len(still_open),
    }


async def close_redirected(netns: NetNamespace, port: int) -> dict[str, int]:
    """Close all redirected connections to a port, and return the counters.

    Connections that do not become idle in time are reset anyway, and are counted as `cut_at_end`.
    """
    # Ignore errors, so that the caller still deletes the rules.
    with contextlib.suppress(CommandError, NamespaceGoneError):
        redirected = await run_blocking(network_netns.call_in, netns, partial(sock_diag.list_proxied, port))
        busy = await _close_when_idle(netns, redirected, port)
        if cut_count := await run_blocking(network_netns.call_in, netns, partial(sock_diag.close, busy)):
            return {"cut_at_end": cut_count}
    return {}


async def _close_when_idle(netns: NetNamespace, pending: Collection[TcpSocket], port: int) -> Collection[TcpSocket]:
    """Close each connection once it is idle, and return those that are still open at the timeout."""
    deadline = time.monotonic() + _DRAIN_TIMEOUT_SECONDS
    handles = {connection.handle for connection in pending}

    def close_idle(min_idle_seconds: float) -> list[TcpSocket]:
        sock_diag.close(
            connection
            for connection in _outbound_connections(port)
            if connection.handle in handles and connection.idle_seconds >= min_idle_seconds
        )
        return [connection for connection in _outbound_connections(port) if connection.handle in handles]

    try:
        while pending and (remaining := deadline - time.monotonic()) > 0:
            if pending := await run_blocking(
                network_netns.call_in, netns, partial(close_idle, max(0.0, remaining - _EAGER_CLOSE_SECONDS))
            ):
                await asyncio.sleep(_POLL_SECONDS)
    except (CommandError, NamespaceGoneError) as error:
        log.debug("the connections of %s cannot be closed: %s", netns.pod, error)
    return pending

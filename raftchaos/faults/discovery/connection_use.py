"""Tells how the open connections of a network namespace are used: whether they last, and whether they carry data."""

import contextlib
from collections.abc import Iterable
from typing import Final

from raftchaos.faults.netstack import netns, sock_diag

LASTING_SECONDS: Final = 3.0
"""A connection that stays open this long is taken to outlast its requests, as those of a pool do."""
MIN_IDLE_SECONDS: Final = 30.0
"""A connection is idle only after this long without data, so that a short watch does not miss a client that polls."""


def list_connections(namespaces: Iterable[netns.NetNamespace]) -> dict[int, list[sock_diag.TcpSocket]]:
    """Return the established connections by their namespace's inode, without the namespaces that cannot be entered."""
    connections = {}
    for namespace in namespaces:
        with contextlib.suppress(netns.NamespaceGoneError, netns.CommandError, OSError):
            connections[namespace.inode] = netns.call_in(namespace, sock_diag.list_established)
    return connections


def is_quiet(connection: sock_diag.TcpSocket, watched_seconds: float) -> bool:
    """Return whether a connection has carried no data during a watch."""
    return 0 < watched_seconds <= connection.idle_seconds


def is_idle(connection: sock_diag.TcpSocket, watched_seconds: float) -> bool:
    """Return whether a connection has carried no data lately. One that waits for an answer is not idle."""
    return connection.idle_seconds >= max(watched_seconds, MIN_IDLE_SECONDS)

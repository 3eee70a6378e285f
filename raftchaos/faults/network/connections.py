"""List and close the TCP connections of a network namespace through sock_diag(7), as `ss --kill` does.

The functions block, work in the namespace of the calling thread, and raise `CommandError` with the kernel's error. The
reaper imports this module, so it may use only the standard library.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address
from typing import Final, NamedTuple

from raftchaos.faults.network.netlink import fields, messages
from raftchaos.faults.network.places import TIMEOUT, CommandFailed

OF_PROXY: Final = 0x72616670
"""The socket mark of the proxy that handles a pod's outgoing connections."""

# From linux/netlink.h and linux/sock_diag.h.
_DIAG: Final = 4
_LIST = 20
_DESTROY = 21
_REQUEST = 0x1
_ACKNOWLEDGE = 0x4
_DUMP = 0x300
_ERROR = 2
_DONE = 3
_ANSWER: Final = 64 * 1024
_ESTABLISHED: Final = 1 << 1
# Attribute types from linux/inet_diag.h.
_INFO = 2
_MARK = 15
_FOUND: Final = struct.Struct("=B3x48s4xII8x")  # family, socket ID, unread bytes, unacknowledged bytes
_AGES: Final = struct.Struct("=44xI4xI")  # milliseconds since data was last sent and last received

End = tuple[IPv4Address | IPv6Address, int]


class Connection(NamedTuple):
    """The local end of a TCP connection."""

    handle: tuple[int, bytes]
    """The address family and the kernel's socket ID. A later connection between the same ports has a different ID."""
    local: End
    remote: End
    of_proxy: bool
    idle: float
    """The time since the last response arrived, or a negative number if an exchange seems to be in progress."""


def established() -> list[Connection]:
    """Return all established TCP connections."""
    connections = []
    for family in (socket.AF_INET, socket.AF_INET6):
        for body in _ask(_LIST, _DUMP, family, bytes(48))[1]:
            _, socket_id, unread, unacknowledged = _FOUND.unpack_from(body)
            attributes = fields(body[_FOUND.size :])
            sent_ms_ago, received_ms_ago = _AGES.unpack_from(attributes[_INFO])
            idle_seconds = -1.0 if unread or unacknowledged or sent_ms_ago < received_ms_ago else received_ms_ago / 1000
            endpoints = _end(family, socket_id[4:20], socket_id[:2]), _end(family, socket_id[20:36], socket_id[2:4])
            connections.append(
                Connection(
                    (family, socket_id), *endpoints, attributes.get(_MARK) == struct.pack("=I", OF_PROXY), idle_seconds
                )
            )
    return connections


def through_proxy(port: int) -> list[Connection]:
    """Return the client sockets of the connections to `port` that were redirected to a proxy."""
    connections = established()
    proxy_clients = {connection.remote for connection in connections if connection.of_proxy}
    return [
        connection for connection in connections if connection.remote[1] == port and connection.local in proxy_clients
    ]


def close(connections: Iterable[Connection]) -> int:
    """Reset the connections, so that their owners get ECONNABORTED, and return how many were reset.

    Connections that are already gone do not count. The result is 0 if the kernel lacks CONFIG_INET_DIAG_DESTROY.
    """
    return sum(not _ask(_DESTROY, _ACKNOWLEDGE, *connection.handle)[0] for connection in connections)


def _end(family: int, address: bytes, port: bytes) -> End:
    if family == socket.AF_INET:
        return IPv4Address(address[:4]), int.from_bytes(port)
    return IPv6Address(address).ipv4_mapped or IPv6Address(address), int.from_bytes(port)


def _ask(message_type: int, flags: int, family: int, socket_id: bytes) -> tuple[int, list[bytes]]:
    """Send a sock_diag request, and return the kernel's error number and replies."""
    body = struct.pack("=BBBxI", family, socket.IPPROTO_TCP, 1 << _INFO - 1, _ESTABLISHED) + socket_id
    replies: list[bytes] = []
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _DIAG) as sock:
            sock.settimeout(TIMEOUT)
            sock.send(struct.pack("=IHHII", 16 + len(body), message_type, flags | _REQUEST, 1, 0) + body)
            while True:
                for reply_type, _, _, reply in messages(sock.recv(_ANSWER)):
                    if reply_type in (_ERROR, _DONE):
                        return -struct.unpack_from("=i", reply)[0], replies
                    replies.append(reply)
    except OSError as error:
        raise CommandFailed(f"the kernel does not list the open connections: {error}") from None

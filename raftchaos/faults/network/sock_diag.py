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

from raftchaos.faults.network.netlink import parse_attributes, parse_messages
from raftchaos.faults.network.netns import COMMAND_TIMEOUT_SECONDS, CommandError

PROXY_SOCKET_MARK: Final = 0x72616670
"""The socket mark of the proxy that handles a pod's outgoing connections."""

# From linux/netlink.h and linux/sock_diag.h.
_NETLINK_SOCK_DIAG: Final = 4
_SOCK_DIAG_BY_FAMILY = 20
_SOCK_DESTROY = 21
_NLM_F_REQUEST = 0x1
_NLM_F_ACK = 0x4
_NLM_F_DUMP = 0x300
_NLMSG_ERROR = 2
_NLMSG_DONE = 3
_MAX_DATAGRAM_BYTES: Final = 64 * 1024
_ESTABLISHED: Final = 1 << 1
# Attribute types from linux/inet_diag.h.
_INET_DIAG_INFO = 2
_INET_DIAG_MARK = 15
_INET_DIAG_MSG: Final = struct.Struct("=B3x48s4xII8x")  # family, socket ID, unread bytes, unacknowledged bytes
_TCP_INFO_AGES: Final = struct.Struct("=44xI4xI")  # milliseconds since data was last sent and last received

Endpoint = tuple[IPv4Address | IPv6Address, int]


class TcpSocket(NamedTuple):
    """The local end of a TCP connection."""

    handle: tuple[int, bytes]
    """The address family and the kernel's socket ID. A later connection between the same ports has a different ID."""
    local: Endpoint
    remote: Endpoint
    is_proxy_socket: bool
    idle_seconds: float
    """The time since the last response arrived, or a negative number if an exchange seems to be in progress."""


def list_established() -> list[TcpSocket]:
    """Return all established TCP connections."""
    connections = []
    for family in (socket.AF_INET, socket.AF_INET6):
        for body in _request(_SOCK_DIAG_BY_FAMILY, _NLM_F_DUMP, family, bytes(48))[1]:
            _, socket_id, unread, unacknowledged = _INET_DIAG_MSG.unpack_from(body)
            attributes = parse_attributes(body[_INET_DIAG_MSG.size :])
            sent_ms_ago, received_ms_ago = _TCP_INFO_AGES.unpack_from(attributes[_INET_DIAG_INFO])
            idle_seconds = -1.0 if unread or unacknowledged or sent_ms_ago < received_ms_ago else received_ms_ago / 1000
            endpoints = (
                _parse_endpoint(family, socket_id[4:20], socket_id[:2]),
                _parse_endpoint(family, socket_id[20:36], socket_id[2:4]),
            )
            connections.append(
                TcpSocket(
                    (family, socket_id),
                    *endpoints,
                    attributes.get(_INET_DIAG_MARK) == struct.pack("=I", PROXY_SOCKET_MARK),
                    idle_seconds,
                )
            )
    return connections


def list_proxied(port: int) -> list[TcpSocket]:
    """Return the client sockets of the connections to `port` that were redirected to a proxy."""
    connections = list_established()
    proxy_clients = {connection.remote for connection in connections if connection.is_proxy_socket}
    return [
        connection for connection in connections if connection.remote[1] == port and connection.local in proxy_clients
    ]


def close(connections: Iterable[TcpSocket]) -> int:
    """Reset the connections, so that their owners get ECONNABORTED, and return how many were reset.

    Connections that are already gone do not count. The result is 0 if the kernel lacks CONFIG_INET_DIAG_DESTROY.
    """
    return sum(not _request(_SOCK_DESTROY, _NLM_F_ACK, *connection.handle)[0] for connection in connections)


def _parse_endpoint(family: int, address: bytes, port: bytes) -> Endpoint:
    if family == socket.AF_INET:
        return IPv4Address(address[:4]), int.from_bytes(port)
    return IPv6Address(address).ipv4_mapped or IPv6Address(address), int.from_bytes(port)


def _request(message_type: int, flags: int, family: int, socket_id: bytes) -> tuple[int, list[bytes]]:
    """Send a sock_diag request, and return the kernel's error number and replies."""
    body = struct.pack("=BBBxI", family, socket.IPPROTO_TCP, 1 << _INET_DIAG_INFO - 1, _ESTABLISHED) + socket_id
    replies: list[bytes] = []
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as sock:
            sock.settimeout(COMMAND_TIMEOUT_SECONDS)
            sock.send(struct.pack("=IHHII", 16 + len(body), message_type, flags | _NLM_F_REQUEST, 1, 0) + body)
            while True:
                for reply_type, _, _, reply in parse_messages(sock.recv(_MAX_DATAGRAM_BYTES)):
                    if reply_type in (_NLMSG_ERROR, _NLMSG_DONE):
                        return -struct.unpack_from("=i", reply)[0], replies
                    replies.append(reply)
    except OSError as error:
        raise CommandError(f"the sock_diag request failed: {error}") from None

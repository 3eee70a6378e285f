"""List and close the TCP connections of a network namespace through sock_diag(7), as `ss --kill` does.

All functions are blocking and use the network namespace of the calling thread. They raise `CommandError` if a request
cannot be completed. The reaper, a watchdog process that reverts faults, imports this module, so the module must not use
third-party libraries.
"""

import socket
import struct
import sys
import time
from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address
from typing import Final, NamedTuple

from raftchaos.common.network.nat import PROXY_SOCKET_MARK
from raftchaos.common.network.netlink_codec import parse_attributes, parse_messages
from raftchaos.faults.netstack.netns import COMMAND_TIMEOUT_SECONDS, CommandError

_IN_FLIGHT_SECONDS: Final = 0.25
"""Data that arrives this soon after a point in time may have been on its way already, so it does not show later use."""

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
# The bit masks that select the states TCP_ESTABLISHED and TCP_FIN_WAIT1.
_ESTABLISHED: Final = 1 << 1
_FIN_WAIT_1: Final = 1 << 4
# Attribute types from linux/inet_diag.h.
_INET_DIAG_INFO = 2
_INET_DIAG_MARK = 15
_INET_DIAG_CGROUP_ID = 21
_INET_DIAG_MSG: Final = struct.Struct("=B3x48s4xIIII")  # family, socket ID, unread and unacknowledged bytes, UID, inode
_SOCKET_ID: Final = struct.Struct("=2s2s16s16s12x")  # local port, remote port, local address, remote address
_TCP_INFO: Final = struct.Struct("=44xI4xI64xQ24xII")
"""The milliseconds since data was last sent and received, the acknowledged bytes, and the data segments in and out."""


class Endpoint(NamedTuple):
    """The address and port of one end of a TCP connection."""

    address: IPv4Address | IPv6Address
    port: int


class Connection(NamedTuple):
    """The two ends of a TCP connection, as a socket of this namespace sees them."""

    local: Endpoint
    remote: Endpoint


class TcpSocket(NamedTuple):
    """The local end of a TCP connection."""

    handle: tuple[int, bytes]
    """The address family and the kernel's socket ID. A later connection between the same ports has a different ID."""
    local: Endpoint
    remote: Endpoint
    mark: int
    """The firewall mark that the socket's program has set, or 0."""
    idle_seconds: float
    """The seconds since data was last received, or a negative number if a request seems to be in progress.

    A request seems to be in progress if data is unread or unacknowledged, or if the socket has sent data since it last
    received any.
    """
    received_seconds_ago: float
    """The seconds since data was last received, or since the connection was opened if none was."""
    inode: int
    """The number by which /proc/PID/fd refers to the socket."""
    unacknowledged_bytes: int = 0
    """The data that the program has written and that the other end has not acknowledged."""
    acknowledged_bytes: int = 0
    uid: int = 0
    """The user who opened the socket."""
    cgroup_id: int = 0
    """The inode of the cgroup v2 in which the socket was opened, or 0 before Linux 5.9."""

    @property
    def ends(self) -> Connection:
        """The addresses and ports of both ends."""
        return Connection(self.local, self.remote)

    @property
    def is_proxy_socket(self) -> bool:
        """Whether the socket belongs to the proxy of a redirect."""
        return self.mark == PROXY_SOCKET_MARK


def list_established(remote_port: int | None = None) -> list[TcpSocket]:
    """Return all established TCP connections, or only those to a remote port, which the kernel then selects."""
    return _list_in_states(_ESTABLISHED, remote_port)


def list_sending() -> list[TcpSocket]:
    """Return the established connections, and those that their program has closed but that may have unsent data."""
    return _list_in_states(_ESTABLISHED | _FIN_WAIT_1)


def _list_in_states(states: int, port: int | None = None) -> list[TcpSocket]:
    pattern = _SOCKET_ID.pack(b"", (port or 0).to_bytes(2), b"", b"")  # In a dump, the port 0 matches any.
    connections = []
    for family in (socket.AF_INET, socket.AF_INET6):
        _, replies = _request(_SOCK_DIAG_BY_FAMILY, _NLM_F_DUMP, family, pattern, states)
        for body in replies:
            _, socket_id, unread_bytes, unacknowledged_bytes, uid, inode = _INET_DIAG_MSG.unpack_from(body)
            local_port, remote_port, local_address, remote_address = _SOCKET_ID.unpack(socket_id)
            attributes = parse_attributes(body[_INET_DIAG_MSG.size :])
            sent_ms_ago, received_ms_ago, acknowledged_bytes, received_count, sent_count = _TCP_INFO.unpack_from(
                attributes[_INET_DIAG_INFO]
            )
            # The handshake counts as received, and the clock is too coarse to tell it from the first request.
            has_spoken_last = sent_ms_ago < received_ms_ago or (sent_count and not received_count)
            is_busy = unread_bytes or unacknowledged_bytes or has_spoken_last
            connections.append(
                TcpSocket(
                    handle=(family, socket_id),
                    local=_parse_endpoint(family, local_address, local_port),
                    remote=_parse_endpoint(family, remote_address, remote_port),
                    mark=int.from_bytes(attributes.get(_INET_DIAG_MARK, b""), sys.byteorder),
                    idle_seconds=-1.0 if is_busy else received_ms_ago / 1000,
                    received_seconds_ago=received_ms_ago / 1000,
                    inode=inode,
                    unacknowledged_bytes=unacknowledged_bytes,
                    acknowledged_bytes=acknowledged_bytes,
                    uid=uid,
                    cgroup_id=int.from_bytes(attributes.get(_INET_DIAG_CGROUP_ID, b""), sys.byteorder),
                )
            )
    return connections


def list_used_since(started_at: float, remote_port: int | None = None) -> list[TcpSocket]:
    """Return the established connections that have received data after a time, given in `time.monotonic` seconds."""
    max_age_seconds = time.monotonic() - started_at - _IN_FLIGHT_SECONDS
    if max_age_seconds <= 0:
        return []
    connections = list_established(remote_port)
    return [connection for connection in connections if connection.received_seconds_ago < max_age_seconds]


def list_proxied(port: int) -> list[TcpSocket]:
    """Return the client sockets that connected to the remote port `port` but were redirected to the proxy."""
    connections = list_established()
    proxy_clients = {connection.remote for connection in connections if connection.is_proxy_socket}
    return [
        connection for connection in connections if connection.remote.port == port and connection.local in proxy_clients
    ]


def close(connections: Iterable[TcpSocket]) -> int:
    """Reset the connections, and return how many were reset. The processes that own them get ECONNABORTED.

    Connections that are already gone are not counted. The result is 0 if the kernel lacks CONFIG_INET_DIAG_DESTROY.
    """
    reset_count = 0
    for connection in connections:
        error_number, _ = _request(_SOCK_DESTROY, _NLM_F_ACK, *connection.handle)
        if not error_number:
            reset_count += 1
    return reset_count


def dump(request: bytes) -> list[bytes]:
    """Return the kernel's description of each socket that matches a request for any address family."""
    _, replies = _exchange(_SOCK_DIAG_BY_FAMILY, _NLM_F_DUMP, request)
    return replies


def _parse_endpoint(family: int, address: bytes, port: bytes) -> Endpoint:
    if family == socket.AF_INET:
        return Endpoint(IPv4Address(address[:4]), int.from_bytes(port))
    return Endpoint(IPv6Address(address).ipv4_mapped or IPv6Address(address), int.from_bytes(port))


def _request(
    message_type: int, flags: int, family: int, socket_id: bytes, states: int = _ESTABLISHED
) -> tuple[int, list[bytes]]:
    """Send a request about TCP connections, and return the kernel's error number and replies."""
    body = struct.pack("=BBBxI", family, socket.IPPROTO_TCP, 1 << (_INET_DIAG_INFO - 1), states) + socket_id
    return _exchange(message_type, flags, body)


def _exchange(message_type: int, flags: int, body: bytes) -> tuple[int, list[bytes]]:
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

"""The open TCP connections of a network namespace, and closing them from outside (sock_diag(7), as `ss --kill` does).

Blocking, the standard library only: the reaper imports it. Works in the namespace of the calling thread. Raises
`CommandFailed` with the kernel's error.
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
"""Mark of the sockets of a proxy through which a pod's own connections go."""

_DIAG: Final = 4  # NETLINK_SOCK_DIAG
_LIST, _DESTROY = 20, 21  # of linux/sock_diag.h
_REQUEST, _ACKNOWLEDGE, _DUMP = 0x1, 0x4, 0x300
_ERROR, _DONE = 2, 3
_ANSWER: Final = 64 * 1024  # bytes of one datagram
_ESTABLISHED: Final = 1 << 1
_INFO, _MARK = 2, 15  # attributes, of linux/inet_diag.h
_FOUND: Final = struct.Struct("=B3x48s4xII8x")  # inet_diag_msg: family, which socket, bytes unread and unconfirmed
_AGES: Final = struct.Struct("=44xI4xI")  # tcp_info: milliseconds since data was sent, and received

End = tuple[IPv4Address | IPv6Address, int]


class Connection(NamedTuple):
    """One end of a connection."""

    handle: tuple[int, bytes]
    """By what the kernel knows it; a later one between the same ports has another."""
    local: End
    remote: End
    of_proxy: bool
    idle: float
    """Seconds since it got an answer that it has read; below 0 while it seems to wait for one."""


def established() -> list[Connection]:
    """All of them."""
    found = []
    for family in (socket.AF_INET, socket.AF_INET6):
        for body in _ask(_LIST, _DUMP, family, bytes(48))[1]:
            _, which, unread, unconfirmed = _FOUND.unpack_from(body)
            more = fields(body[_FOUND.size :])
            sent, received = _AGES.unpack_from(more[_INFO])
            idle = -1.0 if unread or unconfirmed or sent < received else received / 1000
            ends = _end(family, which[4:20], which[:2]), _end(family, which[20:36], which[2:4])
            found.append(Connection((family, which), *ends, more.get(_MARK) == struct.pack("=I", OF_PROXY), idle))
    return found


def through_proxy(port: int) -> list[Connection]:
    """The clients' ends of the connections to this port that were turned to a proxy."""
    found = established()
    served = {one.remote for one in found if one.of_proxy}
    return [one for one in found if one.remote[1] == port and one.local in served]


def close(connections: Iterable[Connection]) -> int:
    """Reset them; their owners get ECONNABORTED. Returns how many were: not those that are gone, and none if the kernel
    lacks CONFIG_INET_DIAG_DESTROY."""
    return sum(not _ask(_DESTROY, _ACKNOWLEDGE, *one.handle)[0] for one in connections)


def _end(family: int, address: bytes, port: bytes) -> End:
    if family == socket.AF_INET:
        return IPv4Address(address[:4]), int.from_bytes(port)
    return IPv6Address(address).ipv4_mapped or IPv6Address(address), int.from_bytes(port)


def _ask(kind: int, flags: int, family: int, which: bytes) -> tuple[int, list[bytes]]:
    """The kernel's error number, and its answers."""
    body = struct.pack("=BBBxI", family, socket.IPPROTO_TCP, 1 << _INFO - 1, _ESTABLISHED) + which
    found: list[bytes] = []
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _DIAG) as sock:
            sock.settimeout(TIMEOUT)
            sock.send(struct.pack("=IHHII", 16 + len(body), kind, flags | _REQUEST, 1, 0) + body)
            while True:
                for what, _, _, answer in messages(sock.recv(_ANSWER)):
                    if what in (_ERROR, _DONE):
                        return -struct.unpack_from("=i", answer)[0], found
                    found.append(answer)
    except OSError as error:
        raise CommandFailed(f"the kernel does not list the open connections: {error}") from None

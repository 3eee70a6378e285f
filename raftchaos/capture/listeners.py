"""Looking up the socket that listens at an address, without making a connection that its server would see."""

import contextlib
import errno
import os
import re
import socket
import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

from raftchaos.capture.addresses import decode_proc_address, family_of, split_address
from raftchaos.common.network.address import unix_socket_name

# From linux/netlink.h, linux/sock_diag.h and linux/inet_diag.h.
_NETLINK_SOCK_DIAG: Final = 4
_SOCK_DIAG_BY_FAMILY: Final = 20
_NLM_F_REQUEST: Final = 1
_TCP_LISTEN: Final = 10
_NO_COOKIE: Final = b"\xff" * 8
_REQUEST: Final = struct.Struct("=IHH8x BB2xI 2s2x16s16x4x8s")
"""A `struct nlmsghdr`, followed by a `struct inet_diag_req_v2` in which only the local address is set."""
_RESPONSE: Final = struct.Struct("=4xH10x 64xII")
"""The type of a message, and the UID and inode of its `struct inet_diag_msg`."""
_MAX_RESPONSE_BYTES: Final = 4096
_LOOKUP_TIMEOUT_SECONDS: Final = 1.0
"""The kernel answers before the request returns, so this never expires on Linux itself."""
_UNIX_LISTENER_LINE: Final = re.compile(r"\S+ \S+ \S+ 00010000 \S+ \S+ +(?P<inode>\d+) (?P<name>.+)")
"""A line of /proc/net/unix whose flags are `__SO_ACCEPTCON`."""
_UNKNOWN_UID: Final = -1


class Listener(NamedTuple):
    """A listening socket."""

    inode: int
    """The inode of the socket's file if it has one, and otherwise that of the socket."""
    uid: int
    created_ns: int = 0
    """The change time of a Unix socket's file. File systems reuse inodes, so the inode alone does not identify it."""


class ListenerTable:
    """The listening sockets of this network namespace. A lookup uses sock_diag(7), or /proc where that is missing."""

    def __init__(self) -> None:
        self._netlink: socket.socket | None = None
        # The kernel reports a missing module like a missing socket, so look up a socket that is known to exist.
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", 0)) as known_listener:
            self._netlink = socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG)
            self._netlink.settimeout(_LOOKUP_TIMEOUT_SECONDS)
            if _ask_kernel(self._netlink, *known_listener.getsockname()) is not None:
                return
        self.close()

    def close(self) -> None:
        """Release the netlink socket. Later lookups read /proc."""
        if self._netlink is not None:
            self._netlink.close()
            self._netlink = None

    def find(self, address: str) -> Listener | None:
        """Return the socket that would accept a connection to an address of this machine, or None if there is none."""
        if (path := unix_socket_name(address)) is not None:
            return _find_unix_listener(path)
        host, port = split_address(address)
        if self._netlink is None:
            return _search_proc(host, port)
        return _ask_kernel(self._netlink, host, port)


def _ask_kernel(netlink: socket.socket, host: str, port: int) -> Listener | None:
    """Have the kernel do the lookup that it does for an incoming connection, which covers wildcard addresses."""
    family = family_of(host)
    header = (_REQUEST.size, _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST)
    socket_id = (port.to_bytes(2, "big"), socket.inet_pton(family, host), _NO_COOKIE)
    netlink.send(_REQUEST.pack(*header, family, socket.IPPROTO_TCP, 1 << _TCP_LISTEN, *socket_id))
    message_type, uid, inode = _RESPONSE.unpack_from(netlink.recv(_MAX_RESPONSE_BYTES).ljust(_RESPONSE.size))
    return Listener(inode, uid) if message_type == _SOCK_DIAG_BY_FAMILY else None


def _search_proc(host: str, port: int) -> Listener | None:
    """Search the kernel's tables, which do not say whether a socket at `::` also accepts IPv4. It is assumed to."""
    listeners = {
        bound_host: listener
        for path in ("/proc/net/tcp", "/proc/net/tcp6")
        for bound_host, bound_port, listener in _read_tcp_table(path)
        if bound_port == port
    }
    matching_hosts = (host, "0.0.0.0", "::") if family_of(host) == socket.AF_INET else (host, "::")
    return next((listeners[bound_host] for bound_host in matching_hosts if bound_host in listeners), None)


def _read_tcp_table(path: str) -> Iterator[tuple[str, int, Listener]]:
    with contextlib.suppress(FileNotFoundError), open(path) as table:  # A machine may have no IPv6.
        next(table)
        for line in table:
            _, local_address, _, state, _, _, _, uid, _, inode, *_ = line.split()
            if int(state, 16) != _TCP_LISTEN:
                return  # The listening sockets come first.
            yield *decode_proc_address(local_address), Listener(int(inode), int(uid))


def list_unix_listeners() -> Iterator[tuple[str, int]]:
    """Yield the name and inode of each listening Unix socket. An abstract name has `@` in place of each NUL."""
    with open("/proc/net/unix", errors="replace") as table:
        for match in filter(None, map(_UNIX_LISTENER_LINE.match, table)):
            yield match["name"], int(match["inode"])


def _find_unix_listener(path: str) -> Listener | None:
    if path.startswith("\0"):
        inodes = (inode for name, inode in list_unix_listeners() if name == f"@{path[1:]}")
        return next((Listener(inode, _UNKNOWN_UID) for inode in inodes), None)
    # A datagram socket cannot connect to a stream socket, but the error tells a live one from an abandoned file.
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as probe:
        try:
            if probe.connect_ex(path) != errno.EPROTOTYPE:
                return None
            status = os.stat(path)
        except OSError, ValueError:  # The path is too long, or has just been removed.
            return None
    return Listener(status.st_ino, status.st_uid, status.st_ctime_ns)


def refuses_at_once(address: str) -> bool:
    """Return whether a TCP connection is refused without any delay, as at a closed port of this machine."""
    host, port = split_address(address)
    with socket.socket(family_of(host), socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as probe:
        probe.connect_ex((host, port))
        return probe.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == errno.ECONNREFUSED


def is_local_host(host: str) -> bool:
    """Return whether an IP address belongs to this machine. No packet is sent."""
    return host.startswith("127.") or host == "::1" or source_host(host) == host


def source_host(host: str) -> str | None:
    """Return the address from which this machine would reach an IP address, or None if it cannot."""
    try:
        with socket.socket(family_of(host), socket.SOCK_DGRAM) as probe:
            probe.connect((host, 1))
            return str(probe.getsockname()[0])
    except OSError:  # There is no route to it.
        return None

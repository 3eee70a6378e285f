"""Read the TCP sockets and the IP addresses of a network namespace from /proc/PID/net, and find a socket's process.

Unlike sock_diag(7), these files need no permission to enter the namespace. All functions are blocking.
"""

import contextlib
import fcntl
import ipaddress
import os
import re
import struct
from collections.abc import Iterable
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from raftchaos.common.network.tcp_address import TcpAddress

# From include/net/tcp_states.h.
_TCP_ESTABLISHED: Final = "01"
_TCP_LISTEN: Final = "0A"
_INODE_COLUMN: Final = 9
_PORT_DIGITS: Final = 4
_LOCAL_ROUTE: Final = re.compile(r"-- ([\d.]+)\n(?: +/.*\n)*? +/32 host LOCAL")
"""An address with its routes, of which one delivers to the namespace itself."""
_MAX_CACHED_ADDRESSES: Final = 1024
# From include/uapi/linux/nsfs.h.
_NS_GET_USERNS: Final = 0xB701
_NS_GET_OWNER_UID: Final = 0xB704
_USER_ID: Final = struct.Struct("=I")


class ClientSocket(NamedTuple):
    """The end of a connection that has dialed."""

    source: str
    """The local address in the kernel's notation."""
    destination: TcpAddress
    inode: int
    """The number by which /proc/PID/fd refers to the socket. The kernel shows 0 once the process has closed it."""
    is_open: bool

    @property
    def source_port(self) -> int:
        """The local port."""
        return int(self.source[-_PORT_DIGITS:], 16)


@dataclass(frozen=True, slots=True)
class SocketTable:
    """The TCP sockets of a network namespace, without the connections that it has accepted."""

    listeners: dict[int, TcpAddress]
    """The listening addresses, by inode."""
    clients: list[ClientSocket]


def read_socket_table(pid: int, *, with_clients: bool) -> SocketTable:
    """Return the sockets in the network namespace of a process. Raises OSError if the process is gone."""
    listeners = {}
    connections = []
    file_names = ("tcp", "tcp6") if os.path.exists("/proc/net/tcp6") else ("tcp",)
    for file_name in file_names:
        with open(f"/proc/{pid}/net/{file_name}") as file:
            file.readline()  # The header.
            for line in file:
                fields = line.split(None, _INODE_COLUMN + 1)
                local, remote, state = fields[1:4]
                if state == _TCP_LISTEN:
                    listeners[int(fields[_INODE_COLUMN])] = _parse_address(local)
                elif with_clients:
                    connections.append((local, remote, state, fields[_INODE_COLUMN]))
                else:
                    break  # The kernel lists all listeners first.
    listening_ports = {address.port for address in listeners.values()}
    ephemeral_ports = _ephemeral_ports()
    clients = []
    for local, remote, state, inode in connections:
        local_port = int(local[-_PORT_DIGITS:], 16)
        if local_port in listening_ports:
            continue
        destination = _parse_address(remote)
        if local_port not in ephemeral_ports and destination.port in ephemeral_ports:
            continue  # It was accepted by a listener that has been closed since.
        clients.append(ClientSocket(local, destination, int(inode), state == _TCP_ESTABLISHED))
    return SocketTable(listeners, clients)


def read_addresses(pid: int) -> tuple[str, ...]:
    """Return the addresses of the network namespace of a process, without loopback. Raises OSError."""
    routes = Path(f"/proc/{pid}/net/fib_trie").read_text()
    addresses = {ipaddress.ip_address(text) for text in _LOCAL_ROUTE.findall(routes)}
    with contextlib.suppress(FileNotFoundError):  # The kernel lacks IPv6.
        for line in Path(f"/proc/{pid}/net/if_inet6").read_text(errors="replace").splitlines():
            addresses.add(ipaddress.ip_address(bytes.fromhex(line.split()[0])))
    ordered = sorted(addresses, key=lambda address: (address.version, address.packed))
    return tuple(str(address) for address in ordered if not address.is_loopback)


def is_in_namespace_of_ordinary_user(pid: int) -> bool:
    """Return whether a user other than root and the caller administers a process's network namespace. Raises OSError.

    That is the creator of the user namespace that owns it, as described in ioctl_ns(2).
    """
    if os.path.samefile(f"/proc/{pid}/ns/net", "/proc/self/ns/net"):
        return False
    with open(f"/proc/{pid}/ns/net", "rb", buffering=0) as network_namespace:
        try:
            user_namespace = fcntl.ioctl(network_namespace, _NS_GET_USERNS)
        except PermissionError:  # It belongs to the machine around the caller's container.
            return False
    try:
        is_own = os.path.samestat(os.fstat(user_namespace), os.stat("/proc/self/ns/user"))
        (creator,) = _USER_ID.unpack(fcntl.ioctl(user_namespace, _NS_GET_OWNER_UID, bytes(_USER_ID.size)))
    finally:
        os.close(user_namespace)
    return not is_own and creator not in (0, os.geteuid())


def find_owners(inodes: Iterable[int], pids: Iterable[int]) -> dict[int, int]:
    """Return the first of the processes that holds each socket, by inode. Sockets without one are left out."""
    unmatched_inodes = {f"socket:[{inode}]": inode for inode in inodes}
    owners = {}
    for pid in pids:
        if not unmatched_inodes:
            break
        with contextlib.suppress(OSError), contextlib.ExitStack() as cleanup:  # The process is gone or hidden.
            folder = os.open(f"/proc/{pid}/fd", os.O_RDONLY | os.O_DIRECTORY)
            cleanup.callback(os.close, folder)
            for name in os.listdir(folder):
                try:
                    target = os.readlink(name, dir_fd=folder)
                except FileNotFoundError:
                    continue
                if target in unmatched_inodes:
                    owners[unmatched_inodes.pop(target)] = pid
                    if not unmatched_inodes:
                        break
    return owners


@lru_cache(_MAX_CACHED_ADDRESSES)
def unpack_address(packed_host: bytes, port: int) -> TcpAddress:
    """Return the address for 4 or 16 bytes in network byte order."""
    host = ipaddress.ip_address(packed_host)
    return TcpAddress(str(getattr(host, "ipv4_mapped", None) or host), port)


@lru_cache(_MAX_CACHED_ADDRESSES)
def _parse_address(text: str) -> TcpAddress:
    """Parse an address such as 0100007F:0050, whose host consists of 32-bit words in the machine's byte order."""
    host, _, port = text.partition(":")
    words = [word for (word,) in struct.iter_unpack(">I", bytes.fromhex(host))]
    return unpack_address(struct.pack(f"={len(words)}I", *words), int(port, 16))


def _ephemeral_ports() -> range:
    lowest, highest = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
    return range(lowest, highest + 1)

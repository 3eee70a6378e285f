"""Conversions between `struct sockaddr`, the addresses of the `socket` module, and text.

As text, a destination is `IP:PORT`, `unix:PATH`, or `unix:@NAME` for an abstract socket. An IPv4-mapped IPv6 address is
written as IPv4, and a wildcard address as the loopback address that it reaches, so each destination has one spelling.
"""

import socket
import struct
from typing import Final

from raftchaos.common.network.address import UNIX_PREFIX, format_address, unix_socket_name

MAX_SOCKADDR_BYTES: Final = 128
"""The size of `struct sockaddr_storage`."""
_FAMILY: Final = struct.Struct("H")
_SOCKADDR_IN: Final = struct.Struct("!2xH4s8x")
_SOCKADDR_IN6: Final = struct.Struct("!2xH4x16s")  # The scope ID that follows is optional.
_MAPPED_PREFIX: Final = "::ffff:"
_LOOPBACK_BY_WILDCARD: Final = {"0.0.0.0": "127.0.0.1", "::": "::1"}

SocketAddress = tuple[str, int] | str


def canonical_host(host: str) -> str:
    """Return the usual spelling of an IP address to which a client connects."""
    if "." in host:
        host = host.removeprefix(_MAPPED_PREFIX)
    return _LOOPBACK_BY_WILDCARD.get(host, host)


def split_address(address: str) -> tuple[str, int]:
    """Split a valid `HOST:PORT`. Unlike `parse_address`, this does not spend time on validation."""
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port)


def family_of(host: str) -> socket.AddressFamily:
    """Return the address family of an IP address."""
    return socket.AF_INET6 if ":" in host else socket.AF_INET


def decode_sockaddr(sockaddr: bytes) -> tuple[int, str] | None:
    """Return the address family and the destination, or None if the address is malformed or of another family."""
    if len(sockaddr) <= _FAMILY.size:
        return None
    (family,) = _FAMILY.unpack_from(sockaddr)
    if family == socket.AF_UNIX:
        name = sockaddr[_FAMILY.size :]
        is_abstract = name.startswith(b"\0")
        path = name.replace(b"\0", b"@") if is_abstract else name.partition(b"\0")[0]
        return family, UNIX_PREFIX + path.decode(errors="replace")
    layout = _SOCKADDR_IN6 if family == socket.AF_INET6 else _SOCKADDR_IN
    if family not in (socket.AF_INET, socket.AF_INET6) or len(sockaddr) < layout.size:
        return None
    port, packed_host = layout.unpack_from(sockaddr)
    return family, format_address(canonical_host(socket.inet_ntop(family, packed_host)), port)


def decode_proc_address(text: str) -> tuple[str, int]:
    """Return the IP address and the port in a column of /proc/net/tcp or tcp6, which has 32-bit words in host order."""
    hex_host, _, hex_port = text.partition(":")
    packed = b"".join(struct.pack("=I", *word) for word in struct.iter_unpack("!I", bytes.fromhex(hex_host)))
    host = socket.inet_ntop(socket.AF_INET if len(packed) == 4 else socket.AF_INET6, packed)
    return host if host in _LOOPBACK_BY_WILDCARD else canonical_host(host), int(hex_port, 16)


def socket_address(family: int, address: str) -> SocketAddress:
    """Return an address in the form that a socket of this family connects to."""
    if (path := unix_socket_name(address)) is not None:
        return path
    host, port = split_address(address)
    if family == socket.AF_INET6 and family_of(host) == socket.AF_INET:
        host = _MAPPED_PREFIX + host
    return host, port


def encode_sockaddr(family: int, address: str) -> bytes:
    """Return the `struct sockaddr` for a socket of this family. Raise OSError if the address is of another family."""
    target = socket_address(family, address)
    if isinstance(target, str):
        terminator = b"" if target.startswith("\0") else b"\0"
        return _FAMILY.pack(family) + target.encode() + terminator
    host, port = target
    layout = _SOCKADDR_IN6 if family == socket.AF_INET6 else _SOCKADDR_IN
    return _FAMILY.pack(family) + layout.pack(port, socket.inet_pton(family, host))[_FAMILY.size :]

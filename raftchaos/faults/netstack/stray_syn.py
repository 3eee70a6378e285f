"""Make one end of an idle TCP connection send a packet, so that a reset can answer it.

A reset is accepted only with the connection's current sequence number, which the kernel does not reveal. But an open
socket answers a *stray SYN*, one that has its addresses and ports, with an ACK that carries that number (RFC 9293,
section 3.5.1, and RFC 5961, section 4). The SYN itself changes nothing. The connection ends only if a rule rejects the
ACK, or if no socket is left to receive it.

The functions block and use the network namespace of the calling thread. They need CAP_NET_RAW, and do nothing without
it. The reaper imports this module, so it must use no third-party libraries.
"""

import contextlib
import socket
import struct
from collections.abc import Iterable
from typing import Final

from raftchaos.faults.netstack.sock_diag import Connection, Endpoint

_TO_LOCAL_END_SEQUENCE: Final = 0x7261_6601
_TO_REMOTE_END_SEQUENCE: Final = 0x7261_6602
"""Rules recognize the SYNs by these sequence numbers. A packet mark could mean something to the host's own rules."""

_TO_LOCAL_END: Final = f"tcp flags == syn tcp sequence {_TO_LOCAL_END_SEQUENCE}"
_TO_REMOTE_END: Final = f"tcp flags == syn tcp sequence {_TO_REMOTE_END_SEQUENCE}"

CONDITIONS: Final = (_TO_LOCAL_END, _TO_REMOTE_END)
"""The nftables conditions of which a stray SYN meets one."""
PASSING_RULES: Final = (
    # This SYN has a remote source but crosses loopback, so it must not reach connection tracking and NAT.
    f"{_TO_LOCAL_END} notrack accept",
    f"{_TO_REMOTE_END} accept",
)
"""The nftables rules that let stray SYNs leave a fault's chain."""

_SYN_FLAG: Final = 0x02
_TCP_HEADER: Final = struct.Struct("!HHI4xBBHH2x")  # ports, sequence number, length, flags, window, checksum
_TCP_HEADER_LENGTH_FIELD: Final = _TCP_HEADER.size // 4 << 4
_WINDOW_BYTES: Final = 1024
_IPV4_HEADER: Final = struct.Struct("!B7xBB2x8s")  # The kernel fills in the length, the ID and the checksum.
_IPV4_VERSION_AND_LENGTH: Final = 0x45
_IPV6_HEADER: Final = struct.Struct("!B3xHBB32s")
_IPV6_VERSION: Final = 0x60
_HOP_LIMIT: Final = 64
_FAMILY_BY_IP_VERSION: Final = {4: socket.AF_INET, 6: socket.AF_INET6}
_SEND_TIMEOUT_SECONDS: Final = 0.05


def send_to_local_ends(connections: Iterable[Connection]) -> None:
    """Make the sockets of this namespace send an ACK to their remote ends."""
    _send([(remote, local) for local, remote in connections], _TO_LOCAL_END_SEQUENCE)


def send_to_remote_ends(connections: Iterable[Connection]) -> None:
    """Make the remote sockets send an ACK to this namespace."""
    _send([(local, remote) for local, remote in connections], _TO_REMOTE_END_SEQUENCE)


def _send(sources_and_destinations: list[tuple[Endpoint, Endpoint]], sequence: int) -> None:
    for version, family in _FAMILY_BY_IP_VERSION.items():
        pairs = [pair for pair in sources_and_destinations if pair[0].address.version == version]
        if not pairs:
            continue
        with (
            contextlib.suppress(PermissionError, TimeoutError),
            socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_RAW) as raw_socket,
        ):
            raw_socket.settimeout(_SEND_TIMEOUT_SECONDS)
            for source, destination in pairs:
                try:
                    raw_socket.sendto(_encode_syn(source, destination, sequence), (str(destination.address), 0))
                except TimeoutError:
                    raise  # The interface is congested, and each further packet would wait as long.
                except OSError:
                    continue  # There is no route to this address, or a firewall has dropped the packet.


def _encode_syn(source: Endpoint, destination: Endpoint, sequence: int) -> bytes:
    """Return an IP packet with a SYN that has neither options nor data."""
    addresses = source.address.packed + destination.address.packed
    fields = (source.port, destination.port, sequence, _TCP_HEADER_LENGTH_FIELD, _SYN_FLAG, _WINDOW_BYTES)
    pseudo_header = addresses + struct.pack("!HH", socket.IPPROTO_TCP, _TCP_HEADER.size)
    segment = _TCP_HEADER.pack(*fields, _internet_checksum(pseudo_header + _TCP_HEADER.pack(*fields, 0)))
    if source.address.version == 4:
        return _IPV4_HEADER.pack(_IPV4_VERSION_AND_LENGTH, _HOP_LIMIT, socket.IPPROTO_TCP, addresses) + segment
    return _IPV6_HEADER.pack(_IPV6_VERSION, len(segment), socket.IPPROTO_TCP, _HOP_LIMIT, addresses) + segment


def _internet_checksum(data: bytes) -> int:
    """Return the checksum of RFC 1071 for an even number of bytes."""
    total: int = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total > 0xFFFF:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF

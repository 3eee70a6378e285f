"""The NAT rules that divert outbound TCP connections to a local port, for redirects and for the Compose sidecar.

Each part of a rule has two forms. The peer passes the text to the program `nft`. The sidecar's image lacks that
program, so it sends the kernel's expressions (linux/netfilter/nf_tables.h). It can import only the standard library.
"""

from __future__ import annotations  # noqa: TID251 - this file also runs in Python 3.11

import ipaddress
import socket
import struct
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

PROXY_SOCKET_MARK: Final = 0x72616670
"""The firewall mark of the connections that raftchaos itself opens, which are not diverted."""
NAT_PRIORITY: Final = -50
"""The priority of the rules' chain. It follows the NAT rules of a service mesh, whose policies thus still apply."""
NFPROTO_BY_IP_VERSION: Final = {4: b"\x02", 6: b"\x0a"}
ADDRESS_BYTES_BY_IP_VERSION: Final = {4: 4, 6: 16}
PORTS: Final = struct.Struct("!H2xH2x")
"""The start of an element that `record_in` adds: the source port and the destination port. The address follows."""

_SO_ORIGINAL_DST: Final = 80
"""The socket option for the destination before NAT (linux/netfilter_ipv4.h). IPv6 uses the same number."""
_SOCKADDR_IN_BYTES: Final = 16
_SOCKADDR_IN6_BYTES: Final = 28
_REGISTER: Final = 8  # NFT_REG32_00. Longer values continue in the next registers.
_META_KEYS: Final = {"mark": 3, "oifname": 7, "nfproto": 15, "l4proto": 16}
_NETWORK_HEADER: Final = 1
_TRANSPORT_HEADER: Final = 2
_DESTINATION_OFFSETS: Final = {4: 16, 6: 24}
_KEYWORDS_BY_IP_VERSION: Final = {4: "ip", 6: "ip6"}
_TCP_FLAGS_OFFSET: Final = 13
_SYN: Final = 0x02
_ACK: Final = 0x10
_INTERFACE_NAME_BYTES: Final = 16
_NF_ACCEPT: Final = 1
_NFT_LOOKUP_F_INV: Final = 1
_ATTRIBUTE_NAMES: Final = {
    "bitwise": ("sreg", "dreg", "len", "mask", "xor"),
    "cmp": ("sreg", "op", "data"),
    "dynset": ("set_name", "set_id", "op", "sreg_key"),
    "immediate": ("dreg", "data"),
    "lookup": ("set", "sreg", "dreg", "set_id", "flags"),
    "meta": ("dreg", "key"),
    "payload": ("dreg", "base", "offset", "len"),
    "redir": ("reg_proto_min",),
}
"""The netlink attributes of each expression, in the order of their numbers, which start at 1."""

Attributes = Mapping[int, object]
"""Netlink attributes by their numbers. A list stands for nested attributes that all have the number 1."""


@dataclass(frozen=True)
class Rule:
    """A rule of nftables, or a part of one. Parts are joined with `+`."""

    text: str
    expressions: tuple[Attributes, ...]

    def __add__(self, other: Rule) -> Rule:
        return Rule(f"{self.text} {other.text}", self.expressions + other.expressions)


def accept_unless_in(meta_key: str, set_name: str) -> Rule:
    """Return a whole rule that skips the later ones, unless a packet's "nfproto" or "l4proto" is in a set.

    Such a lookup must have a rule to itself. After it, nft 1.1.2 and later take the protocol for unknown, and refuse
    any field of IP or TCP. A mask would hide the lookup from them, but a saved ruleset would not load, because
    `nft list` omits the mask.
    """
    is_missing = _expression("lookup", set=set_name, sreg=_REGISTER, flags=_NFT_LOOKUP_F_INV)
    return Rule(f"meta {meta_key} != @{set_name}", (_meta(meta_key), is_missing)) + accept()


def lease_guard(live_set: str) -> Rule:
    """Return the rule that skips the later ones once the elements of the set that holds the lease have expired."""
    return accept_unless_in("nfproto", live_set)


def new_connections() -> Rule:
    """Match new TCP connections to other hosts.

    Only SYN packets match. If connection tracking was off until now, the kernel would take older connections for new.
    """
    is_outbound = (_meta("oifname"), _equals(b"lo".ljust(_INTERFACE_NAME_BYTES, b"\0"), is_negated=True))
    is_tcp = (_meta("l4proto"), _equals(bytes([socket.IPPROTO_TCP])))
    is_syn = (_payload(_TRANSPORT_HEADER, _TCP_FLAGS_OFFSET, 1), _mask(bytes([_SYN | _ACK])), _equals(bytes([_SYN])))
    return Rule('oifname != "lo" tcp flags & (syn | ack) == syn', (*is_outbound, *is_tcp, *is_syn))


def own_connections() -> Rule:
    """Match the packets of sockets with `PROXY_SOCKET_MARK`."""
    return Rule(f"meta mark {PROXY_SOCKET_MARK}", (_meta("mark"), _equals(struct.pack("=I", PROXY_SOCKET_MARK))))


def to_port(port: int) -> Rule:
    """Match the destination port of a packet that is known to be TCP."""
    return Rule(f"tcp dport {port}", (_payload(_TRANSPORT_HEADER, 2, 2), _equals(port.to_bytes(2))))


def to_network(cidr: str) -> Rule:
    """Match a destination address or network."""
    network = ipaddress.ip_network(cidr, strict=False)
    comparison = (_mask(network.netmask.packed), _equals(network.network_address.packed))
    text = f"{_KEYWORDS_BY_IP_VERSION[network.version]} daddr {network}"
    return Rule(text, (*_has_version(network.version), _destination(network.version), *comparison))


def divert_to(port: int) -> Rule:
    """Send the connection to a port on loopback."""
    load_port = _expression("immediate", dreg=_REGISTER, data=[port.to_bytes(2)])
    return Rule(f"redirect to :{port}", (load_port, _expression("redir", reg_proto_min=_REGISTER)))


def accept() -> Rule:
    """Leave the connection as it is, and skip the later rules."""
    verdict = {2: [_NF_ACCEPT]}  # NFTA_DATA_VERDICT
    return Rule("accept", (_expression("immediate", dreg=0, data=verdict),))


def record_in(set_name: str, ip_version: int) -> Rule:
    """Add the ports and the destination address of a TCP packet to a set."""
    return Rule(
        f"add @{set_name} {{ tcp sport . tcp dport . {_KEYWORDS_BY_IP_VERSION[ip_version]} daddr }}",
        (
            *_has_version(ip_version),
            _payload(_TRANSPORT_HEADER, 0, 2),
            _payload(_TRANSPORT_HEADER, 2, 2, _REGISTER + 1),
            _destination(ip_version, _REGISTER + 2),
            _expression("dynset", set_name=set_name, op=0, sreg_key=_REGISTER),
        ),
    )


def destination_before_nat(client: socket.socket) -> tuple[str, int]:
    """Return the address to which a client connected before NAT, in the family of its socket. Raises OSError."""
    # NAT diverts IPv4 clients to 127.x.x.x, which a dual-stack socket reports with the prefix "::ffff:".
    mapped_prefix, ipv4_loopback, _ = client.getsockname()[0].partition("127.")
    if not ipv4_loopback:
        sockaddr = client.getsockopt(socket.IPPROTO_IPV6, _SO_ORIGINAL_DST, _SOCKADDR_IN6_BYTES)
        return socket.inet_ntop(socket.AF_INET6, sockaddr[8:24]), int.from_bytes(sockaddr[2:4])
    sockaddr = client.getsockopt(socket.IPPROTO_IP, _SO_ORIGINAL_DST, _SOCKADDR_IN_BYTES)
    return mapped_prefix + socket.inet_ntoa(sockaddr[4:8]), int.from_bytes(sockaddr[2:4])


def _expression(name: str, **values: object) -> Attributes:
    return {1: name, 2: {_ATTRIBUTE_NAMES[name].index(key) + 1: value for key, value in values.items()}}


def _meta(key: str) -> Attributes:
    return _expression("meta", dreg=_REGISTER, key=_META_KEYS[key])


def _payload(header: int, offset: int, length: int, register: int = _REGISTER) -> Attributes:
    return _expression("payload", dreg=register, base=header, offset=offset, len=length)


def _destination(ip_version: int, register: int = _REGISTER) -> Attributes:
    length = ADDRESS_BYTES_BY_IP_VERSION[ip_version]
    return _payload(_NETWORK_HEADER, _DESTINATION_OFFSETS[ip_version], length, register)


def _has_version(ip_version: int) -> tuple[Attributes, ...]:
    return _meta("nfproto"), _equals(NFPROTO_BY_IP_VERSION[ip_version])


def _mask(mask: bytes) -> Attributes:
    return _expression("bitwise", sreg=_REGISTER, dreg=_REGISTER, len=len(mask), mask=[mask], xor=[bytes(len(mask))])


def _equals(data: bytes, *, is_negated: bool = False) -> Attributes:
    return _expression("cmp", sreg=_REGISTER, op=int(is_negated), data=[data])

"""The check that keeps a peer from connecting to its own listening sockets.

Probes, loads and proxies connect to addresses that API callers or remote servers choose. Such a connection must not
arrive at the peer's API, which trusts this machine more than others, and a proxy must not relay to itself. An address
has many spellings, so the check asks the kernel where a connection would go, instead of comparing text.
"""

import errno
import ipaddress
import socket
import struct
from collections.abc import Iterable
from typing import Final

from raftchaos.common.system import portability

Listener = tuple[str, int]
"""The IP address and port of a listening socket. A wildcard address stands for all addresses of this machine."""
_IpAddress = ipaddress.IPv4Address | ipaddress.IPv6Address

# From linux/netlink.h and linux/rtnetlink.h.
_NLM_F_REQUEST: Final = 1
_NLMSG_HEADER_BYTES: Final = 16
_RTA_HEADER_BYTES: Final = 4
_RTM_GETROUTE: Final = 26
_RTA_DST: Final = 1
_RTN_LOCAL: Final = 2

_MAX_NETLINK_REPLY_BYTES: Final = 4096
_ROUTE_TYPE_OFFSET: Final = 23  # The position of `rtm_type` in a netlink reply.


def on_all_addresses(ports: Iterable[int]) -> list[Listener]:
    """Return listeners that stand for these ports at every address of this machine."""
    return [("::", port) for port in ports]


def reaches_listener(host: str, port: int, listeners: Iterable[Listener]) -> bool:
    """Return whether a connection to the IP address `host` could arrive at one of the listeners. No packet is sent."""
    listen_addresses = [_parse_ip(listen_host) for listen_host, listen_port in listeners if listen_port == port]
    if not listen_addresses:
        return False
    try:
        destination = _parse_ip(true_destination(host, port)[0])
    except OSError:  # There is no route, so a connection would arrive nowhere.
        return False
    if destination in listen_addresses:
        return True
    return any(address.is_unspecified for address in listen_addresses) and _is_local_address(destination)


def true_destination(host: str, port: int) -> tuple[str, int] | tuple[str, int, int, int]:
    """Return the socket address to which the kernel would connect, such as 127.0.0.1 for 0.0.0.0.

    Raises:
        OSError: There is no route to the IP address `host`.
    """
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM) as udp_socket:
        udp_socket.connect((host, port))  # Connecting a UDP socket sends nothing.
        destination: tuple[str, int] | tuple[str, int, int, int] = udp_socket.getpeername()
    return destination


def _parse_ip(host: str) -> _IpAddress:
    """Parse an IP address without its zone. An IPv4-mapped IPv6 address is returned as IPv4."""
    address = ipaddress.ip_address(host.partition("%")[0])
    return getattr(address, "ipv4_mapped", None) or address


def _is_local_address(address: _IpAddress) -> bool:
    """Return whether an address belongs to this machine, according to the kernel's routing table."""
    if not portability.IS_LINUX:
        return address.is_loopback or _may_bind(address)
    address_bytes = address.packed
    family = socket.AF_INET if address.version == 4 else socket.AF_INET6
    # A `struct rtmsg`, followed by one attribute that holds the destination.
    query = (
        struct.pack("BB10xHH", family, 8 * len(address_bytes), _RTA_HEADER_BYTES + len(address_bytes), _RTA_DST)
        + address_bytes
    )
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW) as netlink:
        netlink.send(struct.pack("IHH8x", _NLMSG_HEADER_BYTES + len(query), _RTM_GETROUTE, _NLM_F_REQUEST) + query)
        return netlink.recv(_MAX_NETLINK_REPLY_BYTES)[_ROUTE_TYPE_OFFSET] == _RTN_LOCAL


def _may_bind(address: _IpAddress) -> bool:
    """Return False only if the kernel says that an address is not its own. In doubt, the address counts as local."""
    with socket.socket(socket.AF_INET if address.version == 4 else socket.AF_INET6, socket.SOCK_DGRAM) as udp_socket:
        try:
            udp_socket.bind((str(address), 0))
        except OSError as error:
            return error.errno != errno.EADDRNOTAVAIL
    return True

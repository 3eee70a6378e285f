"""Set up the network of the calling thread's namespace through rtnetlink(7), so that a test does not need `ip`.

Every function needs the rights of root, and raises `OSError` if the kernel refuses the change.
"""

import ipaddress
import os
import socket
import struct
from typing import Final

# linux/netlink.h, linux/rtnetlink.h, linux/if.h, linux/if_link.h, linux/if_addr.h and linux/fib_rules.h
_HEADER: Final = struct.Struct("IHHII")
_NLM_F_REQUEST: Final = 0x1
_NLM_F_ACK: Final = 0x4
_NLM_F_CREATE: Final = 0x400
_RTM_SETLINK: Final = 19
_RTM_NEWADDR: Final = 20
_RTM_NEWROUTE: Final = 24
_RTM_NEWRULE: Final = 32
_IFF_UP: Final = 0x1
_IFF_MULTICAST: Final = 0x1000
_IFLA_AF_SPEC: Final = 26
_IFLA_INET6_ADDR_GEN_MODE: Final = 8
_IN6_ADDR_GEN_MODE_NONE: Final = 1
_IFA_LOCAL: Final = 2
_IFA_F_NODAD: Final = 0x2
_RT_TABLE_MAIN: Final = 254
_RTPROT_BOOT: Final = 3
_RT_SCOPE_LINK: Final = 253
_RTN_UNICAST: Final = 1
_RTA_DST: Final = 1
_RTA_OIF: Final = 4
_FR_ACT_UNREACHABLE: Final = 7
_FRA_DPORT_RANGE: Final = 24

_FAMILIES: Final = {4: socket.AF_INET, 6: socket.AF_INET6}
_MAX_REPLY_BYTES: Final = 4096


def bring_up(device: str) -> None:
    """Do what `ip link set DEVICE up` does."""
    _request(_RTM_SETLINK, _link(device, flags=_IFF_UP, changed_flags=_IFF_UP))


def silence(device: str) -> None:
    """Do what `ip link set DEVICE addrgenmode none multicast off` does."""
    mode = _attribute(_IFLA_INET6_ADDR_GEN_MODE, bytes([_IN6_ADDR_GEN_MODE_NONE]))
    settings = _attribute(_IFLA_AF_SPEC, _attribute(socket.AF_INET6, mode))
    _request(_RTM_SETLINK, _link(device, flags=0, changed_flags=_IFF_MULTICAST) + settings)


def add_address(device: str, address: str) -> None:
    """Do what `ip address add ADDRESS dev DEVICE nodad` does."""
    interface = ipaddress.ip_interface(address)
    family = _FAMILIES[interface.version]
    message = struct.pack("BBBxI", family, interface.network.prefixlen, _IFA_F_NODAD, socket.if_nametoindex(device))
    _request(_RTM_NEWADDR, message + _attribute(_IFA_LOCAL, interface.ip.packed))


def add_route(device: str, destination: str) -> None:
    """Do what `ip route add DESTINATION dev DEVICE` does."""
    network = ipaddress.ip_network(destination)
    family = _FAMILIES[network.version]
    message = struct.pack(
        "BB2xBBBB4x", family, network.prefixlen, _RT_TABLE_MAIN, _RTPROT_BOOT, _RT_SCOPE_LINK, _RTN_UNICAST
    )
    message += _attribute(_RTA_DST, network.network_address.packed)
    message += _attribute(_RTA_OIF, struct.pack("I", socket.if_nametoindex(device)))
    _request(_RTM_NEWROUTE, message)


def make_port_unreachable(port: int) -> None:
    """Do what `ip rule add dport PORT unreachable` does, for IPv4 and IPv6."""
    ports = _attribute(_FRA_DPORT_RANGE, struct.pack("HH", port, port))
    for family in _FAMILIES.values():
        _request(_RTM_NEWRULE, struct.pack("B6xB4x", family, _FR_ACT_UNREACHABLE) + ports)


def _link(device: str, *, flags: int, changed_flags: int) -> bytes:
    return struct.pack("4xiII", socket.if_nametoindex(device), flags, changed_flags)


def _attribute(kind: int, value: bytes) -> bytes:
    padding = bytes(-len(value) % 4)
    return struct.pack("HH", 4 + len(value), kind) + value + padding


def _request(kind: int, message: bytes) -> None:
    flags = _NLM_F_REQUEST | _NLM_F_ACK | _NLM_F_CREATE
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        kernel.send(_HEADER.pack(_HEADER.size + len(message), kind, flags, 0, 0) + message)
        (negative_errno,) = struct.unpack_from("i", kernel.recv(_MAX_REPLY_BYTES), _HEADER.size)
    if negative_errno:
        raise OSError(-negative_errno, os.strerror(-negative_errno))

"""Give the new addresses of `address_change` a route that ends with this process.

A client chooses its source address from a route before NAT sees its packet. Without a route it cannot connect, and with
another source than for the old address, the server may refuse it or be unable to reply. Most namespaces need nothing,
because their default route has the right source. Otherwise, the route points to a TUN device, with which the kernel
deletes it. No packet reaches the device, because NAT routes each again.

The functions block, and apply to the network namespace of the calling thread.
"""

import contextlib
import os
import socket
import struct
from ipaddress import ip_address
from typing import Final

from raftchaos.common.network.moved_addresses import Address
from raftchaos.common.network.netlink_codec import encode_attribute, parse_messages
from raftchaos.faults.netstack import tun
from raftchaos.faults.rules.address_rules import Moves

_FAMILY_BY_IP_VERSION: Final = {4: socket.AF_INET, 6: socket.AF_INET6}
_DEVICE_MTU: Final = 1280
"""The smallest for IPv6. Connections derive their segment size from it, which must suit the real interface."""
_DISCARD_PORT: Final = 9
_TIMEOUT_SECONDS: Final = 1.0
_MAX_REPLY_BYTES: Final = 4096

# From linux/netlink.h and linux/rtnetlink.h.
_MESSAGE_HEADER: Final = struct.Struct("=IHHII")  # length, type, flags, sequence number, port ID
_ROUTE_HEADER: Final = struct.Struct("=BBxxBBBB4x")  # family, length of the prefix, table, origin, scope, type
_RTM_NEWROUTE: Final = 24
_REQUEST_ACK_EXCLUSIVE_CREATE: Final = 0x1 | 0x4 | 0x200 | 0x400
_RT_TABLE_MAIN: Final = 254
_RTPROT_STATIC: Final = 4
_RT_SCOPE_UNIVERSE: Final = 0
_RTN_UNICAST: Final = 1
_RTA_DST: Final = 1
_RTA_OIF: Final = 4
_RTA_PREFSRC: Final = 7


def add_routes(stack: contextlib.ExitStack, moves: Moves) -> None:
    """Make each new address have the same source as its old one, until `stack` is closed. Raises `OSError`."""
    device_index = None
    for old, new in moves.items():
        source = source_address(old)
        if source is None or source == source_address(new):
            continue
        if device_index is None:
            device_fd = os.open(tun.CONTROL_DEVICE, os.O_RDWR | os.O_CLOEXEC)
            stack.callback(os.close, device_fd)
            device_index = tun.create_device(device_fd, _DEVICE_MTU)
        _add_route(new, source, device_index)


def source_address(destination: Address) -> Address | None:
    """Return the address from which a client would connect to a destination, or None if there is no route."""
    try:
        with socket.socket(_FAMILY_BY_IP_VERSION[destination.version], socket.SOCK_DGRAM) as sock:
            sock.connect((str(destination), _DISCARD_PORT))  # This sends nothing.
            return ip_address(sock.getsockname()[0])
    except OSError:
        return None


def _add_route(destination: Address, source: Address, device_index: int) -> None:
    family = _FAMILY_BY_IP_VERSION[destination.version]
    body = _ROUTE_HEADER.pack(
        family, destination.max_prefixlen, _RT_TABLE_MAIN, _RTPROT_STATIC, _RT_SCOPE_UNIVERSE, _RTN_UNICAST
    )
    body += encode_attribute(_RTA_DST, destination.packed)
    body += encode_attribute(_RTA_OIF, struct.pack("=I", device_index))
    body += encode_attribute(_RTA_PREFSRC, source.packed)
    header = _MESSAGE_HEADER.pack(_MESSAGE_HEADER.size + len(body), _RTM_NEWROUTE, _REQUEST_ACK_EXCLUSIVE_CREATE, 1, 0)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as sock:
        sock.settimeout(_TIMEOUT_SECONDS)
        sock.send(header + body)
        for _, _, _, reply in parse_messages(sock.recv(_MAX_REPLY_BYTES)):
            if error_number := -struct.unpack_from("=i", reply)[0]:
                raise OSError(error_number, os.strerror(error_number))

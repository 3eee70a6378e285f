"""Lists and deletes entries of the kernel's connection tracking (linux/netfilter/nfnetlink_conntrack.h).

The entry of a redirected connection lasts for up to two minutes after the connection. If tracking is turned off
meanwhile, a direct connection can get the same ports without replacing the entry. Once anything turns tracking on
again, its packets are sent to a proxy that is gone, and its server never learns that it has ended.

The functions block, and use the network namespace of the calling thread.
"""

import socket
import struct
from ipaddress import ip_address
from typing import Final, NamedTuple

from raftchaos.common.network.netlink_codec import encode_attribute, encode_message, find_attribute
from raftchaos.faults.netstack import netlink
from raftchaos.faults.netstack.sock_diag import Endpoint

_NFNL_SUBSYS_CTNETLINK: Final = 1
_IPCTNL_MSG_CT_GET: Final = 1
_IPCTNL_MSG_CT_DELETE: Final = 2
_CTA_TUPLE_ORIG: Final = 1
_CTA_TUPLE_REPLY: Final = 2
_CTA_STATUS: Final = 3
_CTA_PROTOINFO: Final = 4
_CTA_ID: Final = 12
_CTA_ZONE: Final = 18
_CTA_FILTER: Final = 25
_CTA_TUPLE_IP: Final = 1
_CTA_TUPLE_PROTO: Final = 2
_CTA_PROTO_NUM: Final = 1
_CTA_PROTO_SRC_PORT: Final = 2
_CTA_PROTO_DST_PORT: Final = 3
_CTA_FILTER_REPLY_FLAGS: Final = 2
_FILTER_BY_PROTOCOL_AND_SOURCE_PORT: Final = struct.pack("=I", 1 << 3 | 1 << 4)
_CTA_PROTOINFO_TCP: Final = 1
_CTA_PROTOINFO_TCP_STATE: Final = 1
_TCP_CONNTRACK_ESTABLISHED: Final = b"\x03"
_IPS_DST_NAT: Final = 1 << 5
_FAMILY_AND_SOURCE_ATTRIBUTE: Final = {4: (socket.AF_INET, 1), 6: (socket.AF_INET6, 3)}
"""For each IP version, the address family and the number of CTA_IP_V4_SRC or CTA_IP_V6_SRC. The next is _DST."""
_MAX_LISTED_ENTRIES: Final = 5_000
"""The order of the entries is random, so this many of each IP version show all addresses that are called often."""


class Route(NamedTuple):
    """The address that a client has dialed, and the one to which NAT has led it."""

    dialed: Endpoint
    reached: Endpoint


def list_tcp_routes() -> set[Route]:
    """Return the routes of the open and the recent TCP connections. Raises `CommandError`."""
    routes = set()
    for family, source_attribute in _FAMILY_AND_SOURCE_ATTRIBUTE.values():
        _, entries = netlink.dump_once(_IPCTNL_MSG_CT_GET, family, b"", _NFNL_SUBSYS_CTNETLINK)
        for entry in entries[:_MAX_LISTED_ENTRIES]:
            original = find_attribute(entry, _CTA_TUPLE_ORIG)
            if find_attribute(find_attribute(original, _CTA_TUPLE_PROTO), _CTA_PROTO_NUM) == bytes(
                [socket.IPPROTO_TCP]
            ):
                dialed = _endpoint(original, source_attribute + 1, _CTA_PROTO_DST_PORT)
                reached = _endpoint(find_attribute(entry, _CTA_TUPLE_REPLY), source_attribute, _CTA_PROTO_SRC_PORT)
                routes.add(Route(dialed, reached))
    return routes


def _endpoint(direction: bytes, address_attribute: int, port_attribute: int) -> Endpoint:
    address = find_attribute(find_attribute(direction, _CTA_TUPLE_IP), address_attribute)
    port = find_attribute(find_attribute(direction, _CTA_TUPLE_PROTO), port_attribute)
    return Endpoint(ip_address(address), int.from_bytes(port))


def delete_redirected_to(proxy: Endpoint) -> None:
    """Delete the entries of the ended TCP connections that NAT has sent to an address. Raises `CommandError`.

    A connection that is still established has been passed to another proxy, and needs its entry.
    """
    family, source_attribute = _FAMILY_AND_SOURCE_ATTRIBUTE[proxy.address.version]
    protocol = encode_attribute(_CTA_PROTO_NUM, bytes([socket.IPPROTO_TCP]))
    protocol += encode_attribute(_CTA_PROTO_SRC_PORT, proxy.port.to_bytes(2))
    query = encode_attribute(_CTA_TUPLE_REPLY, encode_attribute(_CTA_TUPLE_PROTO, protocol, nested=True), nested=True)
    reply_flags = encode_attribute(_CTA_FILTER_REPLY_FLAGS, _FILTER_BY_PROTOCOL_AND_SOURCE_PORT)
    query += encode_attribute(_CTA_FILTER, reply_flags, nested=True)
    _, entries = netlink.dump_once(_IPCTNL_MSG_CT_GET, family, query, _NFNL_SUBSYS_CTNETLINK)
    with netlink.open_socket() as sock:
        for entry in entries:
            # The kernel's filter only saves time. Whether an entry is deleted is decided here.
            reached = _endpoint(find_attribute(entry, _CTA_TUPLE_REPLY), source_attribute, _CTA_PROTO_SRC_PORT)
            is_translated = int.from_bytes(find_attribute(entry, _CTA_STATUS)) & _IPS_DST_NAT
            if is_translated and reached == proxy and not _is_established(entry):
                _delete(sock, family, entry)


def _is_established(entry: bytes) -> bool:
    tcp_info = find_attribute(find_attribute(entry, _CTA_PROTOINFO), _CTA_PROTOINFO_TCP)
    return find_attribute(tcp_info, _CTA_PROTOINFO_TCP_STATE) == _TCP_CONNTRACK_ESTABLISHED


def _delete(sock: socket.socket, family: int, entry: bytes) -> None:
    """Delete an entry, unless it has expired or was replaced. The kernel does that before `send` returns."""
    body = encode_attribute(_CTA_TUPLE_ORIG, find_attribute(entry, _CTA_TUPLE_ORIG), nested=True)
    for attribute in (_CTA_ID, _CTA_ZONE):
        if value := find_attribute(entry, attribute):
            body += encode_attribute(attribute, value)
    try:
        sock.send(encode_message(_NFNL_SUBSYS_CTNETLINK << 8 | _IPCTNL_MSG_CT_DELETE, 0, 1, body, family=family))
    except OSError as error:
        raise netlink.kernel_error(error.errno or 0) from None

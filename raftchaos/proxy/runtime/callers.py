"""Looks up the user who opened a redirected connection, so that the proxy can call the server as that user.

A rule of the redirect records the user of each SYN packet in an nftables map (`raftchaos.faults.redirect.tables`). The
kernel's list of sockets would not do: it forgets the owner of a socket that was closed right after sending.

A connection without a record is not relayed.
"""

import ipaddress
import socket
import struct
from typing import Final

from raftchaos.common.network.nat import PORTS
from raftchaos.common.network.netlink_codec import (
    NETFILTER_HEADER,
    NFNL_SUBSYS_NFTABLES,
    NLMSG_ERROR,
    encode_attribute,
    encode_message,
    find_attribute,
    parse_messages,
)
from raftchaos.common.system.users import User
from raftchaos.proxy.spec.redirects import CallerMaps

# The numbers of linux/netfilter/nf_tables.h.
_GET_ELEMENT: Final = NFNL_SUBSYS_NFTABLES << 8 | 13
_TABLE_NAME: Final = 1
_SET_NAME: Final = 2
_SET_ELEMENTS: Final = 3
_LIST_ITEM: Final = 1
_ELEMENT_KEY: Final = 1
_ELEMENT_DATA: Final = 2
_DATA_VALUE: Final = 1

_USER: Final = struct.Struct("=II")
_MAX_REPLY_BYTES: Final = 8192


class CallerTable:
    """The users of the connections of one redirect."""

    def __init__(self, maps: CallerMaps, owner: socket.socket) -> None:
        """Create a table that asks through `owner`, the netlink socket that owns the maps. It does not close that."""
        self._maps = maps
        self._owner = owner

    def find_user(self, client: socket.socket) -> User:
        """Return the user of the program at the other end of an accepted socket.

        Raises:
            PermissionError: The user is not recorded.
            OSError: The client has reset its connection, or the redirect has ended.
        """
        host, port = client.getpeername()[:2]
        address = ipaddress.ip_address(host)
        key = PORTS.pack(port, client.getsockname()[1]) + address.packed
        self._owner.send(_encode_query(self._maps.table, self._maps.name_by_ip_version[address.version], key))
        # The kernel has queued its one reply by the time `send` returns.
        ((reply_type, _, _, body),) = parse_messages(self._owner.recv(_MAX_REPLY_BYTES, socket.MSG_DONTWAIT))
        if reply_type == NLMSG_ERROR:
            raise PermissionError("the user of an intercepted connection is unknown, so it is not relayed")
        value = body[NETFILTER_HEADER.size :]
        for attribute in (_SET_ELEMENTS, _LIST_ITEM, _ELEMENT_DATA, _DATA_VALUE):
            value = find_attribute(value, attribute)
        return User(*_USER.unpack(value))


def _encode_query(table: str, map_name: str, key: bytes) -> bytes:
    elements = encode_attribute(_DATA_VALUE, key)
    for attribute in (_ELEMENT_KEY, _LIST_ITEM, _SET_ELEMENTS):
        elements = encode_attribute(attribute, elements, nested=True)
    names = encode_attribute(_TABLE_NAME, table) + encode_attribute(_SET_NAME, map_name)
    return encode_message(_GET_ELEMENT, 0, 1, names + elements)

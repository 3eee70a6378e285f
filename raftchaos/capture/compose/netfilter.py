"""The sidecar's nftables table, written over netlink. The numbers are those of linux/netfilter/nf_tables.h."""

from __future__ import annotations  # noqa: TID251 - this file also runs in Python 3.11

import contextlib
import ipaddress
import os
import socket
import struct
from collections.abc import Iterable, Iterator, Mapping
from enum import IntEnum
from typing import Final

from raftchaos.common.network.nat import (
    ADDRESS_BYTES_BY_IP_VERSION,
    NAT_PRIORITY,
    NFPROTO_BY_IP_VERSION,
    PORTS,
    Attributes,
    Rule,
)

LIVE_SET: Final = "live"
UNTOUCHED_SETS: Final = {4: "untouched4", 6: "untouched6"}
"""The sets of the recent connections that were not captured, by IP version."""

_TABLE: Final = "raftchaos"
_CHAIN: Final = "turn"
_NETLINK_NETFILTER: Final = 12
_SUBSYSTEM: Final = 10
_FAMILY_INET: Final = 1
_HOOK_OUTPUT: Final = 3
_MESSAGE_HEADER: Final = struct.Struct("=IHH8x")
_NETFILTER_HEADER: Final = struct.Struct("!BxH")
_ATTRIBUTE_HEADER: Final = struct.Struct("=HH")
_ATTRIBUTE_NUMBER_MASK: Final = 0x3FFF
_ERROR: Final = 2
_DONE: Final = 3
_BATCH_BEGIN: Final = 16
_BATCH_END: Final = 17
_REQUEST: Final = 0x1
_DUMP: Final = 0x300
_CREATE_AND_APPEND: Final = 0xC00
_SET_HAS_TIMEOUTS: Final = 0x10
_SET_IS_DYNAMIC: Final = 0x20
_TYPE_NFPROTO: Final = 2
_CONNECTION_TYPES: Final = {4: 0xD347, 6: 0xD348}
"""The codes of `nft` for two ports and an address. The kernel only stores them."""
_SO_SNDBUFFORCE: Final = 32
_MAX_BATCH_BYTES: Final = 8 * 1024 * 1024
_READ_BYTES: Final = 64 * 1024


class _Command(IntEnum):
    NEW_TABLE = 0
    NEW_CHAIN = 3
    NEW_RULE = 6
    DELETE_RULES = 8
    NEW_SET = 9
    NEW_ELEMENTS = 12
    GET_ELEMENTS = 13
    DELETE_ELEMENTS = 14


class CaptureTable:
    """A table with one chain for outbound connections. All methods raise OSError if the kernel refuses."""

    def __init__(self, lease_seconds: float) -> None:
        self._timeout = int(1000 * lease_seconds).to_bytes(8)
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER)
        self._socket.setblocking(False)  # The kernel has replied by the time that a request returns.
        with contextlib.suppress(PermissionError):  # A rootless engine leaves the default, for some hundred rules.
            self._socket.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, _MAX_BATCH_BYTES)
        sets = [self._new_set(LIVE_SET, 0, _TYPE_NFPROTO, 1)]
        for version, name in UNTOUCHED_SETS.items():
            key_bytes = PORTS.size + ADDRESS_BYTES_BY_IP_VERSION[version]
            sets.append(self._new_set(name, _SET_IS_DYNAMIC, _CONNECTION_TYPES[version], key_bytes))
        hook = {1: _HOOK_OUTPUT, 2: NAT_PRIORITY}
        chain = _request(_Command.NEW_CHAIN, {3: _CHAIN, 4: hook, 7: "nat"})
        self._commit(_request(_Command.NEW_TABLE, {}), *sets, chain)

    def _new_set(self, name: str, flags: int, key_type: int, key_bytes: int) -> bytes:
        set_id = key_type  # It only has to be unique within the transaction.
        flags |= _SET_HAS_TIMEOUTS
        return _request(_Command.NEW_SET, {2: name, 3: flags, 4: key_type, 5: key_bytes, 10: set_id, 11: self._timeout})

    def replace_rules(self, rules: Iterable[Rule]) -> None:
        """Replace all rules in one transaction."""
        additions = (_request(_Command.NEW_RULE, {2: _CHAIN, 4: list(rule.expressions)}) for rule in rules)
        self._commit(_request(_Command.DELETE_RULES, {2: _CHAIN}), *additions)

    def renew_lease(self) -> None:
        """Keep the rules matching for another lease. After that, the kernel ends the capture by itself."""
        elements = [{1: [family]} for family in NFPROTO_BY_IP_VERSION.values()]
        flush = _request(_Command.DELETE_ELEMENTS, {2: LIVE_SET})
        self._commit(flush, _request(_Command.NEW_ELEMENTS, {2: LIVE_SET, 3: elements}))

    def untouched_connections(self) -> Iterator[tuple[str, int, int]]:
        """Yield the address, the port and the source port of each connection in `UNTOUCHED_SETS`."""
        for name in UNTOUCHED_SETS.values():
            self._socket.send(_request(_Command.GET_ELEMENTS, {2: name}, _DUMP))
            for reply in self._replies():
                for key in _find_attributes(reply, 3, 1, 1, 1):  # The list, an element, its key, and the value.
                    source_port, port = PORTS.unpack_from(key)
                    yield str(ipaddress.ip_address(key[PORTS.size :])), port, source_port

    def _commit(self, *requests: bytes) -> None:
        header = _NETFILTER_HEADER.pack(0, _SUBSYSTEM)
        self._socket.send(b"".join([_message(_BATCH_BEGIN, 0, header), *requests, _message(_BATCH_END, 0, header)]))
        self._replies()

    def _replies(self) -> list[bytes]:
        replies = []
        with contextlib.suppress(BlockingIOError):
            while data := self._socket.recv(_READ_BYTES):
                while data:
                    length, kind, _ = _MESSAGE_HEADER.unpack_from(data)
                    if kind == _ERROR:
                        (negated_code,) = struct.unpack_from("=i", data, _MESSAGE_HEADER.size)
                        raise OSError(-negated_code, os.strerror(-negated_code))
                    if kind != _DONE:
                        replies.append(data[_MESSAGE_HEADER.size + _NETFILTER_HEADER.size : length])
                    data = data[length:]
        return replies


def _request(command: _Command, attributes: Attributes, flags: int = _CREATE_AND_APPEND) -> bytes:
    body = _NETFILTER_HEADER.pack(_FAMILY_INET, 0) + _encode({1: _TABLE, **attributes})
    return _message(_SUBSYSTEM << 8 | command, flags, body)


def _message(kind: int, flags: int, body: bytes) -> bytes:
    return _MESSAGE_HEADER.pack(_MESSAGE_HEADER.size + len(body), kind, flags | _REQUEST) + body


def _encode(value: object) -> bytes:
    if isinstance(value, bytes):
        return value
    if isinstance(value, str):
        return value.encode() + b"\0"
    if isinstance(value, int):
        return value.to_bytes(4, signed=True)
    if isinstance(value, list):
        return b"".join(_encode({1: item}) for item in value)
    assert isinstance(value, Mapping), "only attributes remain"
    encoded = b""
    for number, item in value.items():
        data = _encode(item)
        encoded += _ATTRIBUTE_HEADER.pack(_ATTRIBUTE_HEADER.size + len(data), number) + data + bytes(-len(data) % 4)
    return encoded


def _find_attributes(data: bytes, number: int, *nested_numbers: int) -> Iterator[bytes]:
    offset = 0
    while offset < len(data):
        length, found_number = _ATTRIBUTE_HEADER.unpack_from(data, offset)
        if found_number & _ATTRIBUTE_NUMBER_MASK == number:
            value = data[offset + _ATTRIBUTE_HEADER.size : offset + length]
            yield from _find_attributes(value, *nested_numbers) if nested_numbers else [value]
        offset += length + -length % 4

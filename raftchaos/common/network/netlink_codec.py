"""Encodes and decodes netlink messages and their attributes (netlink(7) and linux/netfilter/nfnetlink.h).

The reaper imports this module, so it uses only the standard library.
"""

import socket
import struct
from collections.abc import Iterator, Sequence
from typing import Final

NFNL_SUBSYS_NFTABLES: Final = 10
NFPROTO_INET: Final = 1
NLMSG_ERROR: Final = 2
_NLM_F_REQUEST: Final = 0x1
_NLA_F_NESTED: Final = 0x8000
_NLA_TYPE_MASK: Final = 0x3FFF

_MESSAGE_HEADER: Final = struct.Struct("=IHHII")  # struct nlmsghdr: length, type, flags, sequence number, port ID
NETFILTER_HEADER: Final = struct.Struct(">BBH")  # struct nfgenmsg: address family, version, resource ID
_ATTRIBUTE_HEADER: Final = struct.Struct("=HH")  # struct nlattr: length, type
_ATTRIBUTE_HEADER_BYTES: Final = _ATTRIBUTE_HEADER.size


def encode_message(
    kind: int, flags: int, sequence: int, body: bytes, subsystem: int = 0, family: int = NFPROTO_INET
) -> bytes:
    """Encode a netfilter request. `subsystem` is given only for the messages that begin and end a batch."""
    length = _MESSAGE_HEADER.size + NETFILTER_HEADER.size + len(body)
    header = _MESSAGE_HEADER.pack(length, kind, flags | _NLM_F_REQUEST, sequence, 0)
    return header + NETFILTER_HEADER.pack(socket.AF_UNSPEC if subsystem else family, 0, subsystem) + body


def parse_messages(data: bytes) -> Iterator[tuple[int, int, int, bytes]]:
    """Yield the type, flags, sequence number and body of each message in a datagram."""
    offset = 0
    while offset < len(data):
        length, kind, flags, sequence, _ = _MESSAGE_HEADER.unpack_from(data, offset)
        yield kind, flags, sequence, data[offset + _MESSAGE_HEADER.size : offset + length]
        offset += _align(length)


def _align(length: int) -> int:
    """Round a length up to a multiple of four bytes, as NLMSG_ALIGN does."""
    return (length + 3) & ~3


def encode_attribute(kind: int, value: bytes | str, *, nested: bool = False) -> bytes:
    """Encode an attribute. A string is terminated with a zero byte."""
    data = value.encode() + b"\0" if isinstance(value, str) else value
    flags = _NLA_F_NESTED if nested else 0
    padding = bytes(_align(len(data)) - len(data))
    return _ATTRIBUTE_HEADER.pack(_ATTRIBUTE_HEADER_BYTES + len(data), kind | flags) + data + padding


def parse_attributes(data: bytes) -> dict[int, bytes]:
    """Return the values of all attributes by type."""
    attributes = {}
    offset = 0
    while offset + _ATTRIBUTE_HEADER_BYTES <= len(data):
        length, kind = _ATTRIBUTE_HEADER.unpack_from(data, offset)
        attributes[kind & _NLA_TYPE_MASK] = data[offset + _ATTRIBUTE_HEADER_BYTES : offset + length]
        offset += _align(max(length, _ATTRIBUTE_HEADER_BYTES))
    return attributes


def parse_attribute_list(data: bytes) -> Iterator[bytes]:
    """Yield the value of each attribute in order. The elements of a list are attributes of the same type."""
    offset = 0
    while offset + _ATTRIBUTE_HEADER_BYTES <= len(data):
        length, _ = _ATTRIBUTE_HEADER.unpack_from(data, offset)
        yield data[offset + _ATTRIBUTE_HEADER_BYTES : offset + length]
        offset += _align(max(length, _ATTRIBUTE_HEADER_BYTES))


def find_attribute(data: bytes, kind: int) -> bytes:
    """Return the value of the first attribute of a type, or empty bytes. Faster than `parse_attributes`."""
    offset = 0
    while offset + _ATTRIBUTE_HEADER_BYTES <= len(data):
        length, attribute_type = _ATTRIBUTE_HEADER.unpack_from(data, offset)
        if attribute_type & _NLA_TYPE_MASK == kind:
            return data[offset + _ATTRIBUTE_HEADER_BYTES : offset + length]
        offset += _align(max(length, _ATTRIBUTE_HEADER_BYTES))
    return b""


def filter_attributes(data: bytes, kinds: Sequence[int]) -> bytes:
    """Return only the attributes of the given types, still encoded."""
    selected = b""
    offset = 0
    while offset + _ATTRIBUTE_HEADER_BYTES <= len(data):
        length, kind = _ATTRIBUTE_HEADER.unpack_from(data, offset)
        end = offset + _align(max(length, _ATTRIBUTE_HEADER_BYTES))
        if kind & _NLA_TYPE_MASK in kinds:
            selected += data[offset:end]
        offset = end
    return selected


def decode_string(data: bytes) -> str:
    """Decode the value of a string attribute."""
    return data.rstrip(b"\0").decode(errors="replace")

"""Decodes the datagrams in which nfnetlink_log (NFLOG) delivers the beginnings of TCP segments."""

import socket
import struct
from collections.abc import Iterator
from typing import Final

FIN: Final = 0x01
SYN: Final = 0x02
RST: Final = 0x04
PSH: Final = 0x08
ACK: Final = 0x10

ConnectionKey = tuple[bytes, int, bytes, int]
"""The packed address and the port of the service's end, and then those of the other end."""
Segment = tuple[ConnectionKey, bool, int, int, int, bytes]
"""The connection, whether the service sent the segment, its flags, its sequence number, the size of its data, and the
beginning of that data. It is a plain tuple, because creating a named one would take a tenth of the observer's time."""

# From linux/netlink.h, linux/netfilter.h and linux/netfilter/nfnetlink_log.h.
_MESSAGE_HEADER: Final = struct.Struct("=IH20xB")
"""The length and the type of a message, and the hook from its first attribute, which is always NFULA_PACKET_HDR."""
_SECOND_ATTRIBUTE_OFFSET: Final = 28
_NFULNL_MSG_PACKET: Final = 4 << 8
_NFULA_PAYLOAD: Final = 9
_NF_INET_LOCAL_OUT: Final = 3
_ATTRIBUTE_HEADER_BYTES: Final = 4

_IPV4_WITHOUT_OPTIONS: Final = 0x45
_IPV6_VERSION: Final = 6
# Both have a length, the protocol and the addresses, and then TCP's ports, sequence number, data offset and flags.
_IPV4_AND_TCP: Final = struct.Struct("!2xH5xB2x4s4sHHI4xBB")
_IPV6_AND_TCP: Final = struct.Struct("!4xHBx16s16sHHI4xBB")
_IPV4_HEADER_BYTES: Final = 20
_IPV6_HEADER_BYTES: Final = 40
_TCP: Final = int(socket.IPPROTO_TCP)


def parse_segments(datagram: bytes) -> Iterator[Segment]:
    """Yield the segments of a datagram in order. Those with IP options or extension headers are left out.

    The framing comes from the kernel, and everything from the IP header on is untrusted.
    """
    # An attribute begins with two 16-bit words, its length and its type. Indexing them is faster than unpacking.
    words = memoryview(datagram).cast("H")
    message_end = 0
    while message_end + _SECOND_ATTRIBUTE_OFFSET <= len(datagram):
        length, message_type, hook = _MESSAGE_HEADER.unpack_from(datagram, message_end)
        word = (message_end + _SECOND_ATTRIBUTE_OFFSET) >> 1
        message_end += (length + 3) & ~3
        if message_type != _NFULNL_MSG_PACKET:
            continue
        end_word = message_end >> 1
        while word < end_word and words[word + 1] != _NFULA_PAYLOAD:
            word += (words[word] + 3) >> 2 << 1
        if word >= end_word:
            continue
        start = 2 * word + _ATTRIBUTE_HEADER_BYTES
        end = 2 * word + words[word]
        if end - start >= _IPV4_AND_TCP.size and datagram[start] == _IPV4_WITHOUT_OPTIONS:
            fields = _IPV4_AND_TCP.unpack_from(datagram, start)
            tcp_start = start + _IPV4_HEADER_BYTES
            tcp_bytes = fields[0] - _IPV4_HEADER_BYTES
        elif end - start >= _IPV6_AND_TCP.size and datagram[start] >> 4 == _IPV6_VERSION:
            fields = _IPV6_AND_TCP.unpack_from(datagram, start)
            tcp_start = start + _IPV6_HEADER_BYTES
            tcp_bytes = fields[0]
        else:
            continue
        _, protocol, source, destination, source_port, destination_port, sequence, data_offset, flags = fields
        header_bytes = data_offset >> 4 << 2
        if protocol != _TCP or tcp_bytes < header_bytes:
            continue
        is_sent = hook == _NF_INET_LOCAL_OUT
        if is_sent:
            key = (source, source_port, destination, destination_port)
        else:
            key = (destination, destination_port, source, source_port)
        yield key, is_sent, flags, sequence, tcp_bytes - header_bytes, datagram[tcp_start + header_bytes : end]

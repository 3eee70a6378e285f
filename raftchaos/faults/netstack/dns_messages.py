"""Encode DNS queries for addresses, and decode the responses (RFC 1035, section 4). The module performs no I/O."""

import struct
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final, NamedTuple

DNS_PORT: Final = 53
RECORD_TYPE_BY_IP_VERSION: Final = {4: 1, 6: 28}
"""The numbers of the types A and AAAA."""
CLASS_INTERNET: Final = 1
HEADER: Final = struct.Struct("!HHHHHH")  # ID, flags, and the numbers of questions and of three kinds of records
QUESTION_FIELDS: Final = struct.Struct("!HH")  # type, class
RECORD_FIELDS: Final = struct.Struct("!HHIH")  # type, class, TTL, length of the data
_IS_RESPONSE: Final = 0x8000
_RECURSION_DESIRED: Final = 0x0100
_MAX_LABEL_BYTES: Final = 63
"""A larger length marks a pointer to an earlier name, which takes two bytes and ends the name."""


class AddressRecord(NamedTuple):
    """An answer of the type A or AAAA."""

    address: IPv4Address | IPv6Address
    ttl_seconds: int
    offset: int
    """The position of the address in the message, in bytes."""


class DnsResponse(NamedTuple):
    """The addresses for a name. They may belong to an alias of that name."""

    id: int
    name: str
    """The name in the question, in lower case and without the final dot."""
    records: tuple[AddressRecord, ...]


def encode_query(query_id: int, name: str, ip_version: int) -> bytes:
    """Return a recursive query for the addresses of a valid host name."""
    labels = name.removesuffix(".").encode().split(b".")
    encoded_name = b"".join(bytes([len(label)]) + label for label in labels) + b"\0"
    question_fields = QUESTION_FIELDS.pack(RECORD_TYPE_BY_IP_VERSION[ip_version], CLASS_INTERNET)
    return HEADER.pack(query_id, _RECURSION_DESIRED, 1, 0, 0, 0) + encoded_name + question_fields


def decode_response(message: bytes) -> DnsResponse | None:
    """Return the addresses in a response to one question, or None if the message is anything else or incomplete."""
    try:
        response_id, flags, question_count, answer_count, _, _ = HEADER.unpack_from(message)
        if not flags & _IS_RESPONSE or question_count != 1:
            return None
        labels, offset = _read_name(message, HEADER.size)
        offset += QUESTION_FIELDS.size
        records = []
        for _ in range(answer_count):
            _, offset = _read_name(message, offset)
            record_type, _, ttl_seconds, length = RECORD_FIELDS.unpack_from(message, offset)
            offset += RECORD_FIELDS.size
            if record_type in RECORD_TYPE_BY_IP_VERSION.values():
                (packed_address,) = struct.unpack_from(f"{length}s", message, offset)
                records.append(AddressRecord(ip_address(packed_address), ttl_seconds, offset))
            offset += length
        return DnsResponse(response_id, b".".join(labels).decode("ascii").lower(), tuple(records))
    except struct.error, IndexError, ValueError:
        return None


def _read_name(message: bytes, offset: int) -> tuple[list[bytes], int]:
    """Return the labels of a name up to its end or a pointer, which is not followed, and the offset after the name."""
    labels: list[bytes] = []
    while length := message[offset]:
        if length > _MAX_LABEL_BYTES:
            return labels, offset + 2
        labels.append(message[offset + 1 : offset + 1 + length])
        offset += 1 + length
    return labels, offset + 1

"""A name server that gives the same addresses for every name in the domain `test`. It needs only the standard library.

Usage: name_server.py LISTEN_ADDRESS ADDRESS[,ADDRESS...] TTL_SECONDS
"""

import ipaddress
import socket
import struct
import sys

_HEADER = struct.Struct("!2sHHHHH")
_RESPONSE_FLAGS = 0x8180
_NO_SUCH_NAME = 3
_QUESTION_NAME_POINTER = 0xC00C
_TYPE_BY_IP_VERSION = {4: 1, 6: 28}


def respond(query: bytes, address: str, ttl_seconds: int) -> bytes:
    """Return the response to a query."""
    name_end = query.index(0, _HEADER.size)
    question = query[_HEADER.size : name_end + 5]
    if not query[:name_end].endswith(b"\4test"):
        return _HEADER.pack(query[:2], _RESPONSE_FLAGS | _NO_SUCH_NAME, 1, 0, 0, 0) + question
    record_type = int.from_bytes(question[-4:-2])
    records = [
        struct.pack("!HHHIH", _QUESTION_NAME_POINTER, record_type, 1, ttl_seconds, len(parsed.packed)) + parsed.packed
        for parsed in map(ipaddress.ip_address, address.split(","))
        if _TYPE_BY_IP_VERSION[parsed.version] == record_type
    ]
    return _HEADER.pack(query[:2], _RESPONSE_FLAGS, 1, len(records), 0, 0) + question + b"".join(records)


def serve(server: socket.socket, address: str, ttl_seconds: int) -> None:
    """Answer the queries at a bound socket, forever."""
    while True:
        query, client = server.recvfrom(512)
        server.sendto(respond(query, address, ttl_seconds), client)


def _main(listen_address: str, address: str, ttl_seconds: int) -> None:
    with socket.socket(socket.AF_INET6 if ":" in listen_address else socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind((listen_address, 53))
        serve(server, address, ttl_seconds)


if __name__ == "__main__":
    _main(sys.argv[1], sys.argv[2], int(sys.argv[3]))

"""Parsing of the TLS ClientHello, for its server name (SNI) and a fingerprint of the client.

The ClientHello is the first message of a handshake and is not encrypted (RFC 8446, 4.1.2, and RFC 6066, 3).
"""

from __future__ import annotations

from typing import Final, NamedTuple

_MOST: Final = 16 * 1024
"""The amount of data after which the parser gives up. A browser's ClientHello has about 2,000 bytes."""
_HANDSHAKE: Final = 22
_BEGINS: Final = bytes([_HANDSHAKE, 3])
"""The start of a handshake record in any TLS version (RFC 8446, 5.1)."""
_RECORD_HEADER_BYTES: Final = 5
_HANDSHAKE_HEADER_BYTES: Final = 4
_EXTENSION_HEADER_BYTES: Final = 4
_VERSION_AND_RANDOM_BYTES: Final = 34

_POSTGRESQL: Final = bytes.fromhex("0000000804d2162f")
"""The message that PostgreSQL clients send before their ClientHello."""


_NAME = 0
_PROTOCOLS = 16
_VARYING: Final = frozenset({21, 35, 41, 42, *range(0x0A0A, 0x10000, 0x1010)})
"""The IDs that vary between the connections of one program, and are left out of its fingerprint.

These are the extensions for padding and session resumption, and the GREASE values (RFC 8701), which also appear among
the cipher suites.
"""


class Hello(NamedTuple):
    """The information that the proxy takes from a ClientHello."""

    host: str = ""
    """The server name in lowercase. It is empty if the client sends none or does not use TLS."""
    shape: int = 0
    """A hash of the offered cipher suites, extensions and ALPN protocols.

    It is the same for all connections of a program, and differs between most TLS libraries and configurations.
    """


def server_name(data: bytes) -> str | None:
    """Return the server name in a client's first bytes, "" if there is none, or None if more data is needed."""
    return None if (hello := hello_in(data)) is None else hello.host


def hello_in(data: bytes) -> Hello | None:
    """Parse all bytes that a client has sent so far, and return None if more are needed.

    The result is an empty `ClientHello` if the data is not TLS, is malformed or is too long.
    """
    data = data.removeprefix(_POSTGRESQL)
    message = bytearray()
    offset = 0
    # A handshake message may span several records.
    while offset < len(data) and _BEGINS.startswith(data[offset : offset + 2]):
        end = offset + _RECORD_HEADER_BYTES + _number(data, offset + 3)
        message += data[offset + _RECORD_HEADER_BYTES : end]
        offset = end
    length = _HANDSHAKE_HEADER_BYTES + int.from_bytes(message[1:_HANDSHAKE_HEADER_BYTES])
    if len(message) >= max(length, _HANDSHAKE_HEADER_BYTES + 1):
        try:
            return _read(bytes(message[_HANDSHAKE_HEADER_BYTES:length]))
        except IndexError:
            return Hello()
    return None if offset >= len(data) and len(data) < _MOST else Hello()


def _read(body: bytes) -> Hello:
    """Parse the body of a ClientHello, or raise IndexError if it is truncated."""
    offset = _VERSION_AND_RANDOM_BYTES
    offset += 1 + body[offset]  # Skip legacy_session_id.
    ciphers_start = offset + 2
    offset = ciphers_start + _number(body, offset)
    ciphers = body[ciphers_start:offset]
    offset += 1 + body[offset]  # Skip legacy_compression_methods.
    offset += 2  # Skip the total length of the extensions.
    extensions: dict[int, bytes] = {}
    while offset < len(body):
        end = offset + _EXTENSION_HEADER_BYTES + _number(body, offset + 2)
        extensions.setdefault(_number(body, offset), body[offset + _EXTENSION_HEADER_BYTES : end])
        offset = end
    # The name follows the length of the list (2 bytes), and the type (1) and length (2) of its only entry.
    name_list = extensions.get(_NAME, b"")
    host = name_list[5 : 5 + _number(name_list, 3)].decode("latin-1").lower()
    cipher_ids = frozenset(_number(ciphers, index) for index in range(0, len(ciphers), 2)) - _VARYING
    extension_ids = frozenset(extensions) - _VARYING
    return Hello(host, hash((cipher_ids, extension_ids, extensions.get(_PROTOCOLS))))


def _number(data: bytes, offset: int) -> int:
    return int.from_bytes(data[offset : offset + 2])

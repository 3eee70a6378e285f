"""Parses the TLS ClientHello (RFC 8446, 4.1.2, and RFC 6066, 3).

The ClientHello is the first message of a handshake and is not encrypted. It provides the server name (SNI) and a
fingerprint of the client.
"""

from typing import Final, NamedTuple

_MAX_CLIENT_HELLO_BYTES: Final = 16 * 1024
"""The amount of data after which the parser gives up. A browser's ClientHello has about 2,000 bytes."""
_CONTENT_TYPE_HANDSHAKE: Final = 22
_RECORD_PREFIX: Final = bytes([_CONTENT_TYPE_HANDSHAKE, 3])
"""The start of a handshake record in any TLS version (RFC 8446, 5.1)."""
_RECORD_HEADER_BYTES: Final = 5
_HANDSHAKE_HEADER_BYTES: Final = 4
_EXTENSION_HEADER_BYTES: Final = 4
_VERSION_AND_RANDOM_BYTES: Final = 34
_POSTGRESQL_SSL_REQUEST: Final = bytes.fromhex("0000000804d2162f")
"""The message that PostgreSQL clients send before their ClientHello."""
_EXTENSION_SERVER_NAME = 0
_EXTENSION_ALPN = 16
_UNSTABLE_IDS: Final = frozenset({21, 35, 41, 42, *range(0x0A0A, 0x10000, 0x1010)})
"""The extension and cipher suite IDs that vary between the connections of one program.

They are left out of the fingerprint. They comprise the extensions for padding (21) and session resumption (35, 41, 42),
and the GREASE values (RFC 8701), which clients insert at random among both extensions and cipher suites.
"""


class ClientHello(NamedTuple):
    """The information that the proxy takes from a ClientHello."""

    host: str = ""
    """The server name in lowercase. It is empty if the client sends none or does not use TLS."""
    fingerprint: int = 0
    """A hash of the offered cipher suites, extensions and ALPN protocols.

    It is the same for all connections of a program, and differs between most TLS libraries and configurations.
    """
    protocols: tuple[str, ...] = ()
    """The application protocols that the client offers (ALPN), such as "h2"."""


def parse_server_name(data: bytes) -> str | None:
    """Return the server name in a client's first bytes, "" if there is none, or None if more data is needed."""
    hello = parse_client_hello(data)
    return None if hello is None else hello.host


def parse_client_hello(data: bytes) -> ClientHello | None:
    """Parse all bytes that a client has sent so far, and return None if more are needed.

    The result is an empty `ClientHello` if the data is not TLS, is malformed or is too long.
    """
    data = data.removeprefix(_POSTGRESQL_SSL_REQUEST)
    message = bytearray()
    offset = 0
    # A handshake message may span several records.
    while offset < len(data) and _RECORD_PREFIX.startswith(data[offset : offset + 2]):
        end = offset + _RECORD_HEADER_BYTES + _read_uint16(data, offset + 3)
        message += data[offset + _RECORD_HEADER_BYTES : end]
        offset = end
    length = _HANDSHAKE_HEADER_BYTES + int.from_bytes(message[1:_HANDSHAKE_HEADER_BYTES])
    if len(message) >= max(length, _HANDSHAKE_HEADER_BYTES + 1):
        try:
            return _parse_hello_body(bytes(message[_HANDSHAKE_HEADER_BYTES:length]))
        except IndexError:
            return ClientHello()
    may_be_incomplete = offset >= len(data) and len(data) < _MAX_CLIENT_HELLO_BYTES
    return None if may_be_incomplete else ClientHello()


def _parse_hello_body(body: bytes) -> ClientHello:
    """Parse the body of a ClientHello, or raise IndexError if it is truncated."""
    offset = _VERSION_AND_RANDOM_BYTES
    offset += 1 + body[offset]  # Skip legacy_session_id.
    ciphers_start = offset + 2
    offset = ciphers_start + _read_uint16(body, offset)
    ciphers = body[ciphers_start:offset]
    offset += 1 + body[offset]  # Skip legacy_compression_methods.
    offset += 2  # Skip the total length of the extensions.
    extensions: dict[int, bytes] = {}
    while offset < len(body):
        end = offset + _EXTENSION_HEADER_BYTES + _read_uint16(body, offset + 2)
        extensions.setdefault(_read_uint16(body, offset), body[offset + _EXTENSION_HEADER_BYTES : end])
        offset = end
    # The host name starts at byte 5, after the list's length (2 bytes), the name's type (1) and the name's length (2).
    name_list = extensions.get(_EXTENSION_SERVER_NAME, b"")
    host = name_list[5 : 5 + _read_uint16(name_list, 3)].decode("latin-1").lower()
    cipher_ids = frozenset(_read_uint16(ciphers, index) for index in range(0, len(ciphers), 2)) - _UNSTABLE_IDS
    extension_ids = frozenset(extensions) - _UNSTABLE_IDS
    protocols = _parse_protocols(extensions.get(_EXTENSION_ALPN, b""))
    return ClientHello(host, hash((cipher_ids, extension_ids, protocols)), protocols)


def _parse_protocols(extension: bytes) -> tuple[str, ...]:
    """Parse the ALPN extension: the length of the list (2 bytes), and then each name after its length (1 byte)."""
    protocols = []
    offset = 2
    while offset < len(extension):
        end = offset + 1 + extension[offset]
        protocols.append(extension[offset + 1 : end].decode("latin-1"))
        offset = end
    return tuple(protocols)


def _read_uint16(data: bytes, offset: int) -> int:
    return int.from_bytes(data[offset : offset + 2])

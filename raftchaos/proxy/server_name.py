"""Reads which service a client wants from the first message of its TLS handshake, which nobody encrypts. Pure."""

from __future__ import annotations

from typing import Final, NamedTuple

_MOST: Final = 16 * 1024
"""Bytes in which a greeting has to end. Those of browsers have two thousand."""
_HANDSHAKE: Final = 22
_BEGINS: Final = bytes([_HANDSHAKE, 3])  # a record of any version (RFC 8446, 5.1)

_POSTGRESQL: Final = bytes.fromhex("0000000804d2162f")
"""Its clients ask whether the service speaks TLS, before they greet it."""


# extensions
_NAME = 0
_PROTOCOLS = 16
_VARYING: Final = frozenset({21, 35, 41, 42, *range(0x0A0A, 0x10000, 0x1010)})
"""Extensions that one program sends only at times: padding, those that resume a session, and the random numbers of
RFC 8701, which also stand among its ciphers."""


class Hello(NamedTuple):
    """What the greeting of a client tells."""

    host: str = ""
    """The name that it gives (SNI), in lower case; "" if it gives none or speaks no TLS."""
    shape: int = 0
    """A hash of the ciphers, extensions and protocols that it offers: the same for all connections of a program, and
    different for most TLS libraries and their settings."""


def server_name(said: bytes) -> str | None:
    """`Hello.host`; see `hello_in`."""
    return None if (hello := hello_in(said)) is None else hello.host


def hello_in(said: bytes) -> Hello | None:
    """The greeting of a client, by all that it has said so far; None: the next bytes will tell."""
    said = said.removeprefix(_POSTGRESQL)
    message = bytearray()
    at = 0
    while at < len(said) and _BEGINS.startswith(said[at : at + 2]):  # a message may be spread over records
        end = at + 5 + _number(said, at + 3)
        message += said[at + 5 : end]
        at = end
    length = 4 + int.from_bytes(message[1:4])
    if len(message) >= max(length, 5):
        try:
            return _read(bytes(message[4:length]))
        except IndexError:
            return Hello()
    return None if at >= len(said) and len(said) < _MOST else Hello()


def _read(hello: bytes) -> Hello:
    """See RFC 8446, 4.1.2, and RFC 6066, 3. Raises IndexError if it ends early."""
    at = 34  # behind its version and its random bytes
    at += 1 + hello[at]  # a session to resume
    first = at + 2
    at = at + 2 + _number(hello, at)
    ciphers = hello[first:at]
    at += 1 + hello[at]  # compressions
    at += 2  # how long its extensions are
    extensions: dict[int, bytes] = {}
    while at < len(hello):
        end = at + 4 + _number(hello, at + 2)
        extensions.setdefault(_number(hello, at), hello[at + 4 : end])
        at = end
    names = extensions.get(_NAME, b"")  # the length of a list, and type and length of its only entry come first
    offered = frozenset(_number(ciphers, at) for at in range(0, len(ciphers), 2)) - _VARYING
    shape = offered, frozenset(extensions) - _VARYING, extensions.get(_PROTOCOLS)
    return Hello(names[5 : 5 + _number(names, 3)].decode("latin-1").lower(), hash(shape))


def _number(data: bytes, at: int) -> int:
    return int.from_bytes(data[at : at + 2])

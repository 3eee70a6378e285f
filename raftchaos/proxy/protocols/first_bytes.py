"""Decides from the first bytes of a connection whether it carries HTTP.

HTTP/1 begins with a request line (RFC 9112, 3), and the preface of HTTP/2 has the same form (RFC 9113, 3.4). TLS hides
both, but its handshake may list the protocols that the client offers (ALPN, RFC 7301).
"""

import re
from enum import Enum, auto
from typing import Final

from raftchaos.proxy.commands import UPSTREAM
from raftchaos.proxy.wire.client_hello import ClientHello, parse_client_hello

HTTP_ALPN_NAMES: Final = ("http/1.1", "http/1.0", "h2")
"""The names by which TLS negotiates HTTP."""
_TLS_HANDSHAKE: Final = b"\x16"
_REQUEST_LINE: Final = re.compile(rb"(?:\r?\n)*[\w.-]+ \S+ HTTP/\d\.\d\r?\n")
_PART_OF_REQUEST_LINE: Final = re.compile(rb"[\r\n]*(?:[\w.-]+(?: (?:\S+(?: [HTP/\d.]{0,8}\r?)?)?)?)?")
_MAX_REQUEST_LINE_BYTES: Final = 64 * 1024
_STATUS_LINE_START: Final = b"HTTP/"
_SETTINGS_FRAME_HEADER: Final = re.compile(rb"\x00..\x04\x00\x00\x00\x00\x00", re.DOTALL)
"""The frame with which a server of HTTP/2 begins, possibly before its client has sent anything."""


class ShownProtocol(Enum):
    """The protocol that the first bytes of a connection show."""

    HTTP = auto()
    TLS = auto()
    """TLS that names no protocol, as many HTTP clients and most database clients send it."""
    OTHER = auto()


def is_http_server(data: bytes) -> bool:
    """Return whether the first data that was read from a server begins a response of HTTP/1 or HTTP/2."""
    begins_status_line = bool(data) and _STATUS_LINE_START.startswith(data[: len(_STATUS_LINE_START)])
    return begins_status_line or _SETTINGS_FRAME_HEADER.match(data) is not None


class FirstBytes:
    """Reads the beginning of one connection, until either side shows its protocol."""

    def __init__(self) -> None:
        self._client_data = b""
        self.protocol: ShownProtocol | None = None
        """The result, or None while more data is needed."""
        self.server_name: str | None = None
        """The host name in the client's TLS handshake, if any."""

    def feed(self, direction: int, data: bytes) -> None:
        """Read the next data of a direction. Once the result is known, data is ignored."""
        if self.protocol is not None:
            return
        if direction != UPSTREAM:
            self.protocol = ShownProtocol.HTTP if is_http_server(data) else ShownProtocol.OTHER
            return
        self._client_data += data
        if not self._client_data.startswith(_TLS_HANDSHAKE):
            self.protocol = _protocol_of_plain_client(self._client_data)
        elif (hello := parse_client_hello(self._client_data)) is not None:
            self.protocol = _protocol_of_handshake(hello)
            self.server_name = hello.host or None


def _protocol_of_plain_client(data: bytes) -> ShownProtocol | None:
    if _REQUEST_LINE.match(data):
        return ShownProtocol.HTTP
    if len(data) < _MAX_REQUEST_LINE_BYTES and _PART_OF_REQUEST_LINE.fullmatch(data):
        return None
    return ShownProtocol.OTHER


def _protocol_of_handshake(hello: ClientHello) -> ShownProtocol:
    if not hello.protocols:
        return ShownProtocol.TLS
    return ShownProtocol.OTHER if set(hello.protocols).isdisjoint(HTTP_ALPN_NAMES) else ShownProtocol.HTTP

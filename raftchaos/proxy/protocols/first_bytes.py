"""Decides from the first bytes of a connection whether it carries HTTP.

HTTP/1 begins with a request line (RFC 9112, 3), and the preface of HTTP/2 has the same form (RFC 9113, 3.4). TLS hides
both, so it counts only if the client offers a version of HTTP in its handshake (ALPN, RFC 7301).
"""

from __future__ import annotations

import re
from typing import Final

from raftchaos.proxy.engine.commands import UPSTREAM
from raftchaos.proxy.tls.sni import parse_client_hello

HTTP_ALPN_NAMES: Final = ("http/1.1", "http/1.0", "h2")
"""The names by which TLS negotiates HTTP."""
_TLS_HANDSHAKE: Final = b"\x16"
_REQUEST_LINE: Final = re.compile(rb"(?:\r?\n)*[\w.-]+ \S+ HTTP/\d\.\d\r?\n")
_PART_OF_REQUEST_LINE: Final = re.compile(rb"[\r\n]*(?:[\w.-]+(?: (?:\S+(?: [HTP/\d.]{0,8}\r?)?)?)?)?")
_MAX_REQUEST_LINE_BYTES: Final = 64 * 1024
_STATUS_LINE_START: Final = b"HTTP/"
_SETTINGS_FRAME_HEADER: Final = re.compile(rb"\x00..\x04\x00\x00\x00\x00\x00", re.DOTALL)
"""The frame with which a server of HTTP/2 begins, possibly before its client has sent anything."""


def is_http_client(data: bytes) -> bool | None:
    """Return whether a client speaks HTTP, given all that it has sent so far, or None if more is needed to tell."""
    if data.startswith(_TLS_HANDSHAKE):
        hello = parse_client_hello(data)
        return None if hello is None else not set(hello.protocols).isdisjoint(HTTP_ALPN_NAMES)
    if _REQUEST_LINE.match(data):
        return True
    if len(data) < _MAX_REQUEST_LINE_BYTES and _PART_OF_REQUEST_LINE.fullmatch(data):
        return None
    return False


def is_http_server(data: bytes) -> bool:
    """Return whether the first data that was read from a server begins a response of HTTP/1 or HTTP/2."""
    begins_status_line = bool(data) and _STATUS_LINE_START.startswith(data[: len(_STATUS_LINE_START)])
    return begins_status_line or _SETTINGS_FRAME_HEADER.match(data) is not None


class HttpCheck:
    """Reads the beginning of one connection, until either side shows its protocol."""

    def __init__(self) -> None:
        self._client_data = b""
        self.is_http: bool | None = None
        """Whether the connection carries HTTP, or None while that is unknown."""

    def feed(self, direction: int, data: bytes) -> None:
        """Read the next data of a direction. Once the result is known, data is ignored."""
        if self.is_http is not None:
            return
        if direction == UPSTREAM:
            self._client_data += data
            self.is_http = is_http_client(self._client_data)
        else:
            self.is_http = is_http_server(data)

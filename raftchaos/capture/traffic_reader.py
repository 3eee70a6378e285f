"""Tells reads from writes, mails and unreadable data in the bytes that a client sends. It does no I/O.

Only HTTP/1 (RFC 9112) and SMTP (RFC 5321) are read, and only as far as this question needs. Whatever is not recognized
counts as unread, so an unusual client may cause a needless question, but cannot pass for a reader.
"""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from raftchaos.capture.traffic import TrafficKind
from raftchaos.common.network.address import is_host
from raftchaos.common.network.forward_proxy import HEAD_END
from raftchaos.proxy.protocols.http_calls import SAFE_METHODS
from raftchaos.proxy.wire.client_hello import parse_server_name

_MAX_HEAD_BYTES: Final = 64 * 1024
"""More than common servers accept."""
_REQUEST_LINE: Final = re.compile(rb"(?P<method>[A-Z-]+) (?P<target>\S+) HTTP/1\.[01]\r\n")
_PARTIAL_REQUEST_LINE: Final = re.compile(rb"(GET|HEAD|OPTIONS) [^\n]*")
_AUTHORITY: Final = rb"(?P<host>[\w.-]+|\[[\da-f:.]+\])(:(?P<port>\d{1,5}))?"
_PROXY_TARGET: Final = re.compile(rb"((?P<scheme>https?)://([^/@]*@)?)?" + _AUTHORITY + rb"([/?]|$)", re.IGNORECASE)
"""The target of a request to a forward proxy: a URL, or the host and port of a CONNECT."""
_HOST_HEADER: Final = re.compile(rb"\nhost:[ \t]*" + _AUTHORITY, re.IGNORECASE)
_CONTENT_LENGTH: Final = re.compile(rb"\ncontent-length:[ \t]*(\d{1,18})", re.IGNORECASE)
_SMTP_GREETING: Final = re.compile(rb"(EHLO|HELO|LHLO) ", re.IGNORECASE)
_SMTP_MAIL: Final = re.compile(rb"^MAIL ", re.IGNORECASE | re.MULTILINE)
_SMTP_STARTTLS: Final = re.compile(rb"^STARTTLS\r\n", re.IGNORECASE | re.MULTILINE)


class Sent(NamedTuple):
    """Something that a client has sent, with the destination as far as the data names it."""

    kind: TrafficKind
    host: str | None = None
    port: int | None = None
    """The port that a forward proxy is to connect to."""


class TrafficReader:
    """Follows the client's side of one connection."""

    def __init__(self) -> None:
        self._buffer = b""
        self._body_bytes = 0
        """How much of a request's body has yet to come."""
        self._latest = Sent(TrafficKind.UNREAD)
        self._is_smtp = False
        self._is_final = False
        """Whether all further data is of the same kind as the latest."""

    def feed(self, data: bytes) -> Iterator[Sent]:
        """Yield what the next bytes carry. That is nothing until they say enough, as in the first part of a head."""
        if self._is_final:
            yield self._latest
            return
        self._buffer += data
        while not self._is_final and (sent := self._read_next()) is not None:
            self._latest = sent
            yield sent

    def _read_next(self) -> Sent | None:
        skipped_bytes = min(self._body_bytes, len(self._buffer))
        self._body_bytes -= skipped_bytes
        self._buffer = self._buffer[skipped_bytes:]
        if len(self._buffer) > _MAX_HEAD_BYTES and not _REQUEST_LINE.match(self._buffer):
            return self._end_with(TrafficKind.UNREAD)
        if self._is_smtp or _SMTP_GREETING.match(self._buffer):
            return self._read_smtp()
        if request_line := _REQUEST_LINE.match(self._buffer):
            return self._read_request(request_line)
        server_name = parse_server_name(self._buffer)
        if server_name is None or _PARTIAL_REQUEST_LINE.fullmatch(self._buffer):
            return None
        if server_name and is_host(server_name) and self._latest.port is None:
            self._latest = Sent(TrafficKind.ENCRYPTED, server_name)
        return self._end_with(TrafficKind.ENCRYPTED if server_name else TrafficKind.UNREAD)

    def _end_with(self, kind: TrafficKind) -> Sent:
        self._is_final = True
        self._buffer = b""
        return self._latest._replace(kind=kind)

    def _read_smtp(self) -> Sent | None:
        self._is_smtp = True
        if _SMTP_MAIL.search(self._buffer):
            return self._end_with(TrafficKind.MAIL)
        if command := _SMTP_STARTTLS.search(self._buffer):
            self._is_smtp = False
            self._buffer = self._buffer[command.end() :]
            return self._read_next()
        self._buffer = self._buffer.rpartition(b"\n")[2]
        return None

    def _read_request(self, request_line: re.Match[bytes]) -> Sent | None:
        head, head_end, rest = self._buffer.partition(HEAD_END)
        if not head_end:
            return self._end_with(TrafficKind.UNREAD) if len(head) > _MAX_HEAD_BYTES else None
        self._buffer = rest
        length = _CONTENT_LENGTH.search(head)
        self._body_bytes = int(length[1]) if length else 0
        method = request_line["method"].decode()
        kind = TrafficKind.READ if method in SAFE_METHODS else TrafficKind.WRITE
        if method == "CONNECT":
            kind = TrafficKind.ENCRYPTED
        self._is_final = method == "CONNECT"
        if target := _PROXY_TARGET.match(request_line["target"]):
            default_port = 80 if (target["scheme"] or b"").lower() == b"http" else 443
            return Sent(kind, _host_in(target), int(target["port"] or default_port))
        return Sent(kind, _host_in(_HOST_HEADER.search(head)))


def _host_in(authority: re.Match[bytes] | None) -> str | None:
    host = "" if authority is None else authority["host"].decode().strip("[]").lower()
    return host if is_host(host) else None

"""Times the exchanges on a connection whose content cannot be read, such as one with TLS.

A *question* is data from the client while nothing is pending, and the first data from the service answers it. A *turn*
is both. A question that stays pending may prove a hang, so whatever may need no answer is no question: small messages,
and the end of a TLS handshake. An answered turn proves little, since the answer may be an error.
"""

import re
from collections.abc import Iterator
from typing import Final

from raftchaos.probes.results.service_activity import HANDSHAKE_MS
from raftchaos.probes.service.ledger import HALF_CLOSE_SECONDS, Ending, Request
from raftchaos.probes.service.reader import Reader, ServedPort

MAX_NOTICE_BYTES: Final = 21
"""The longest message that is taken for a goodbye, a heartbeat or an acknowledgement. AMQP's has this length."""
_MAX_NOTICE_RECORD_BYTES: Final = 71
"""The same under TLS, which adds up to 24 bytes. HTTP/2 may join a PING, a GOAWAY and a WINDOW_UPDATE, of 47 bytes."""

# From RFC 8446, 5.1. TLS 1.3 disguises the later part of its handshake, and its alerts, as application data.
_RECORD_HEADER: Final = re.compile(rb"[\x14-\x17]\x03[\x01-\x03][\x00-\x48].", re.DOTALL)
_RECORD_HEADER_BYTES: Final = 5
_HANDSHAKE: Final = 0x16
_APPLICATION_DATA: Final = 0x17
_CLIENT_HELLO: Final = re.compile(rb"\x16\x03[\x01-\x03]..\x01\x00..\x03[\x01-\x03]", re.DOTALL)
_ENCRYPTED_ALERT_BYTES: Final = 19
_FINISHED_BYTES: Final = (53, 69, 85)
"""The lengths of the record that ends a handshake of TLS 1.3: with SHA-256, with SHA-384, and with Java's padding."""
_MAX_OLD_FINISHED_BYTES: Final = 96
"""A handshake record that is this short, and not disguised, belongs to the client's last flight in TLS 1.2."""
_TICKETS: Final = 2
"""OpenSSL sends this many session tickets of one length after a full handshake, and one after a resumption."""
_TICKET_BYTES: Final = range(64, 1200)
_MAX_TICKET_SIZES: Final = 8
_HANDSHAKE_SECONDS: Final = HANDSHAKE_MS / 1000


def is_tls_notice(size: int, data: bytes) -> bool:
    """Return whether a segment is a record of TLS that is too short to need an answer."""
    return size <= _RECORD_HEADER_BYTES + _MAX_NOTICE_RECORD_BYTES and _RECORD_HEADER.match(data) is not None


class TurnReader(Reader):
    """Follows the turns of one connection."""

    __slots__ = ("_first_records", "_handshake_ends_at", "_is_closing", "_is_hello", "_port", "_question", "is_tls")

    def __init__(self, port: ServedPort) -> None:
        self.is_tls = False
        self._port = port
        self._question: Request | None = None
        self._is_hello = False
        """Whether the question is a ClientHello. A service must answer it, but that answer serves no user."""
        self._handshake_ends_at = 0.0
        """The time until which the client's records belong to the handshake, unless its end is seen before."""
        self._first_records: list[int] | None = None
        """The lengths of the service's records since the handshake, for as long as they may be tickets."""
        self._is_closing = False

    def on_data(self, is_sent: bool, new_bytes: int, size: int, data: bytes, now: float) -> Reader:
        if not size:
            return self
        if not is_sent:
            self._on_client_data(size, data, now)
        elif (not self.is_tls or self._is_tls_answer(size, data)) and self._question is not None:
            if self._is_hello:
                self._handshake_ends_at = now + _HANDSHAKE_SECONDS
                self.forget()
            else:
                self._port.turns.end(self._question, Ending.SUCCESS, now)
                self._question = None
        return self

    def on_close(self, is_sent: bool, is_reset: bool, has_client_ended: bool, now: float) -> None:
        self._is_closing = True
        if self._question is None:
            return
        if has_client_ended and now - self._question.began_at <= HALF_CLOSE_SECONDS:
            self.forget()  # The message was a goodbye.
        else:
            self._port.turns.end(self._question, Ending.ABANDONED if has_client_ended else Ending.CUT_OFF, now)
            self._question = None

    def forget(self) -> None:
        if self._question is not None:
            self._port.turns.forget(self._question)
            self._question = None

    def _on_client_data(self, size: int, data: bytes, now: float) -> None:
        is_hello = False
        if _RECORD_HEADER.match(data):
            self.is_tls = True
            self._port.has_tls = True
            is_hello = _CLIENT_HELLO.match(data) is not None
            is_question = is_hello or self._has_tls_question(data, now)
        else:
            # Under TLS, this is the rest of a long record.
            is_question = not self.is_tls and size > MAX_NOTICE_BYTES and not self._port.is_http
        if is_question and self._question is None and not self._is_closing:
            self._question = self._port.turns.begin(self._port.unnamed_route, now)
            self._is_hello = is_hello

    def _has_tls_question(self, data: bytes, now: float) -> bool:
        for content_type, length in _records(data):
            if now >= self._handshake_ends_at:
                if content_type == _APPLICATION_DATA and length > _MAX_NOTICE_RECORD_BYTES:
                    return True
            elif content_type == _APPLICATION_DATA:
                self._first_records = []
                if length in _FINISHED_BYTES:
                    self._handshake_ends_at = now
            elif content_type == _HANDSHAKE and length <= _MAX_OLD_FINISHED_BYTES:
                self._handshake_ends_at = now
        return False

    def _is_tls_answer(self, size: int, data: bytes) -> bool:
        """Return whether a segment of the service has anything but tickets, alerts and the end of a handshake."""
        if self._is_hello and self._question is not None:
            return True
        is_answer = False
        for content_type, length in _records(data):
            size -= _RECORD_HEADER_BYTES + length
            if content_type != _APPLICATION_DATA:
                continue
            if length == _ENCRYPTED_ALERT_BYTES:
                self._is_closing = True
            elif not self._is_ticket(length):
                is_answer = True
        return is_answer or size > 0

    def _is_ticket(self, length: int) -> bool:
        """Return whether a record is a session ticket. These cross the first question, and would seem to answer it."""
        lengths = self._first_records
        if lengths is None:
            return False
        self._handshake_ends_at = 0.0
        known_sizes = self._port.ticket_sizes
        if lengths == [length] and length in _TICKET_BYTES and len(known_sizes) < _MAX_TICKET_SIZES:
            known_sizes.add(length)
        lengths.append(length)
        if len(lengths) == _TICKETS:
            self._first_records = None
        return length in known_sizes and length == lengths[0]


def _records(data: bytes) -> Iterator[tuple[int, int]]:
    """Yield the content type and the length of each record whose header was copied, if a record begins the segment."""
    offset = 0
    while header := _RECORD_HEADER.match(data, offset):
        length = int.from_bytes(header[0][-2:])
        yield data[offset], length
        offset += _RECORD_HEADER_BYTES + length

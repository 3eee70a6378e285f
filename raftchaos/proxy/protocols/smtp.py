"""The protocol filter for SMTP (RFC 5321), with PIPELINING, AUTH and CHUNKING. It only reports calls.

A whole mail transaction is one call, from MAIL to the reply with which the server accepts the message. Faults see only
its last exchange: the message, or its last chunk, and that reply. As with any other write, the server thus accepts the
mail if and only if it gets the request. All steps that open a session share one name, and QUIT is no call.

No byte is held back. A call begins when its command's line is complete, and the server does not act on it before that.
"""

import re
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from raftchaos.common import limits
from raftchaos.proxy.calls.call import ActiveCall, CallDescription
from raftchaos.proxy.calls.destinations import MAX_DESTINATIONS, recipient_in
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Command
from raftchaos.proxy.protocols.base import ProtocolFilter
from raftchaos.proxy.protocols.request_response import ProtocolError
from raftchaos.proxy.results.calls import LOGIN_CALL, SMTP_MESSAGE_CALL, CallKind, CallProtocol
from raftchaos.proxy.toxics.pipeline import Pipeline
from raftchaos.proxy.toxics.toxic import Toxic

GREETING: Final = re.compile(rb"220[ -](?![^\n]*FTP)")
"""The start of the server's first message. An FTP server that does not say so is found out at the first command."""

_MESSAGE: Final = CallDescription(CallProtocol.SMTP, SMTP_MESSAGE_CALL, CallKind.WRITE, is_message=True)
_LOGIN: Final = CallDescription(CallProtocol.SMTP, LOGIN_CALL, CallKind.HANDSHAKE, is_idempotent=True)
_SESSION_CALLS: Final = {
    **dict.fromkeys((b"EHLO", b"HELO", b"STARTTLS", b"AUTH"), _LOGIN),
    **{
        verb.encode(): CallDescription(CallProtocol.SMTP, verb, CallKind.CONTROL, is_idempotent=True)
        for verb in ("RSET", "NOOP", "VRFY", "EXPN", "HELP")
    },
}
_ABORTING_VERBS: Final = (b"EHLO", b"HELO", b"MAIL", b"RSET", b"QUIT")
"""The commands with which a client gives up an unfinished mail, as it does when all recipients were refused."""
_CHUNK_COMMAND: Final = re.compile(rb"BDAT (\d{1,15})( LAST)?\s*", re.IGNORECASE)
_REPLY_LINE: Final = re.compile(rb"([2-5]\d\d)([- \r\n])")
_MAX_LINE_BYTES: Final = 16 * 1024  # The longest lines are those of AUTH, with 12288 bytes (RFC 4954).
_END_OF_DATA: Final = b"\r\n.\r\n"
_SOFT_LINE_BREAK: Final = b"=\r\n"
"""Quoted-printable text has it in long lines, even in the middle of a value."""
_TLS_HANDSHAKE_RECORD: Final = b"\x16"
_AUTH_CHALLENGE: Final = 334
_START_MAIL_INPUT: Final = 354
_MIN_ERROR_CODE: Final = 400


class _Role(Enum):
    """The meaning of a reply for its call."""

    FINAL = auto()
    REQUIRED = auto()
    """The call continues, unless the reply is an error."""
    OPTIONAL = auto()
    """The call continues in any case, because other recipients may be accepted."""


@dataclass(slots=True)
class _ExpectedReply:
    call: ActiveCall | None
    role: _Role


class SmtpFilter(ProtocolFilter):
    """Follows the dialog of one SMTP connection."""

    def __init__(self, pipeline: Pipeline) -> None:
        self._pipeline = pipeline
        self._calls = pipeline.calls
        self._expected_replies = deque([_ExpectedReply(None, _Role.FINAL)])  # The greeting comes first.
        self._partial_lines = [b"", b""]  # By direction.
        self._has_said_hello = False
        self._mail: ActiveCall | None = None  # The call of the mail that the client has not finished sending.
        self._challenged: _ExpectedReply | None = None  # The AUTH command that the client's next line continues.
        self._data_tail: bytes | None = None  # The latest bytes of the message after DATA, or None outside of one.
        self._unsearched_text = b""  # The end of the message so far, if it may be the start of a soft line break.
        self._remaining_chunk_bytes = 0
        self._content_call: ActiveCall | None = None  # The call of the latest mail, even if that is finished.

    def observe(self, direction: int, data: bytes, now: float) -> None:
        for _ in self._split(direction, data, now):
            pass
        if direction == DOWNSTREAM:
            self._pipeline.record_response_data(data, now)
        elif self._pipeline.opaque_timer is not None:
            self._pipeline.opaque_timer.on_client_data(data, now)

    def on_data(self, direction: int, data: bytes, now: float, out: list[Command]) -> None:
        if direction == UPSTREAM and self._pipeline.opaque_timer is not None:
            self._pipeline.opaque_timer.on_client_data(data, now)
        if not self._calls.is_active:
            self._pipeline.emit(direction, None, b"".join(self._split(direction, data, now)), now, out)
            return
        for piece in self._split(direction, data, now):
            self._pipeline.emit(direction, None, piece, now, out)

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        if not self._calls.is_active:  # The tracker has forgotten its calls.
            self._mail = None
            self._content_call = None
            for reply in filter(None, (*self._expected_replies, self._challenged)):
                reply.call = None

    def _split(self, direction: int, data: bytes, now: float) -> Iterator[bytes]:
        """Yield all of `data`, in pieces that each belong to one call, which is current while the piece is used."""
        offset = 0
        try:
            while offset < len(data):
                code = None
                if direction == UPSTREAM:
                    end = self._read_from_client(data, offset, now)
                else:
                    end, code = self._read_from_server(data, offset)
                yield data[offset:end]
                offset = end
                if code is not None:
                    self._on_reply(code, now)
        except ProtocolError:
            self.is_unparsable = True
            self._calls.current = [None, None]
            yield data[offset:]

    def _read_line(self, direction: int, data: bytes, offset: int) -> tuple[int, bytes | None]:
        """Consume data up to the end of a line. Return the new offset, and the line or None if it is incomplete."""
        end = data.find(b"\n", offset) + 1 or len(data)
        line = self._partial_lines[direction] + data[offset:end]
        if len(line) > _MAX_LINE_BYTES or line.startswith(_TLS_HANDSHAKE_RECORD):
            raise ProtocolError
        is_complete = line.endswith(b"\n")
        self._partial_lines[direction] = b"" if is_complete else line
        return end, line if is_complete else None

    # ---- The client

    def _read_from_client(self, data: bytes, offset: int, now: float) -> int:
        """Consume a command or a part of a message, and return the new offset."""
        if self._data_tail is not None:
            return self._read_message(self._data_tail, data, offset)
        if self._remaining_chunk_bytes:  # If this is the last chunk, its call is still current.
            end = min(len(data), offset + self._remaining_chunk_bytes)
            self._remaining_chunk_bytes -= end - offset
            self._add_text(data[offset:end])
            return end
        end, line = self._read_line(UPSTREAM, data, offset)
        if line is None:
            self._calls.current[UPSTREAM] = None
        elif self._challenged is not None:
            self._expect(self._challenged.call, _Role.FINAL)
            self._challenged = None
        else:
            self._on_command(line, now)
        return end

    def _on_command(self, line: bytes, now: float) -> None:
        verb = line.partition(b" ")[0].rstrip().upper()
        self._has_said_hello = self._has_said_hello or verb in (b"EHLO", b"HELO")
        if not self._has_said_hello:
            raise ProtocolError
        if verb in _ABORTING_VERBS:
            self._calls.complete(self._mail, now, failed=True)
            self._mail = None
        if verb == b"MAIL":
            self._mail = self._begin(_MESSAGE, now, line)
            self._content_call = self._mail
            self._unsearched_text = b""
            self._expect(self._mail, _Role.REQUIRED)
        elif verb == b"RCPT":
            self._expect(self._mail, _Role.OPTIONAL)
            self._add_text(line)
            if self._mail is not None and len(self._mail.destinations) < MAX_DESTINATIONS:
                self._mail.destinations.append(recipient_in(line))
        elif verb == b"DATA":
            self._expect(self._mail, _Role.REQUIRED)
        elif chunk := _CHUNK_COMMAND.fullmatch(line):
            self._remaining_chunk_bytes = int(chunk[1])
            if chunk[2]:
                self._finish_mail()
            else:
                self._expect(self._mail, _Role.REQUIRED)
        else:
            self._expect(self._begin(_SESSION_CALLS[verb], now) if verb in _SESSION_CALLS else None, _Role.FINAL)

    def _read_message(self, tail: bytes, data: bytes, offset: int) -> int:
        """Consume the message that follows DATA, up to the line with a single period. Return the new offset."""
        window = tail + data[offset:]
        position = window.find(_END_OF_DATA)
        self._calls.current[UPSTREAM] = self._mail
        if position < 0:
            end = len(data)
            self._data_tail = window[-len(_END_OF_DATA) :]
        else:
            end = offset + position + len(_END_OF_DATA) - len(tail)
            self._data_tail = None
            self._finish_mail()
        self._add_text(data[offset:end])
        return end

    def _add_text(self, data: bytes) -> None:
        if (call := self._content_call) is not None:
            text = self._unsearched_text + data
            self._unsearched_text = next((start for start in (b"=", b"=\r") if text.endswith(start)), b"")
            call.add_content(text.removesuffix(self._unsearched_text).replace(_SOFT_LINE_BREAK, b""))

    def _begin(self, description: CallDescription, now: float, content: bytes = b"") -> ActiveCall | None:
        return self._calls.begin(description, now, content) if self._calls.is_active else None

    def _finish_mail(self) -> None:
        self._expect(self._mail, _Role.FINAL)
        self._mail = None

    def _expect(self, call: ActiveCall | None, role: _Role) -> None:
        """Record that the server will reply to the client's latest data, and label it if that reply is final."""
        if len(self._expected_replies) >= limits.MAX_PIPELINED_REQUESTS:
            raise ProtocolError
        self._calls.current[UPSTREAM] = call if role is _Role.FINAL else None
        self._expected_replies.append(_ExpectedReply(call, role))

    # ---- The server

    def _read_from_server(self, data: bytes, offset: int) -> tuple[int, int | None]:
        """Consume a line. Return the new offset, and the reply's code if the line is its last one."""
        oldest = self._expected_replies[0] if self._expected_replies else None
        self._calls.current[DOWNSTREAM] = oldest.call if oldest is not None and oldest.role is _Role.FINAL else None
        end, line = self._read_line(DOWNSTREAM, data, offset)
        if line is None:
            return end, None
        if (match := _REPLY_LINE.match(line)) is None:
            raise ProtocolError
        return end, None if match[2] == b"-" else int(match[1])

    def _on_reply(self, code: int, now: float) -> None:
        if not self._expected_replies:  # A server announces that it closes an idle connection.
            return
        reply = self._expected_replies.popleft()
        has_failed = code >= _MIN_ERROR_CODE
        if code == _AUTH_CHALLENGE:
            self._challenged = reply
        elif code == _START_MAIL_INPUT:
            self._data_tail = b"\r\n"  # The line break of DATA is a part of the end of an empty message.
        elif reply.role is _Role.FINAL or (has_failed and reply.role is _Role.REQUIRED):
            self._calls.complete(reply.call, now, failed=has_failed)
            if reply.call is self._mail:
                self._mail = None

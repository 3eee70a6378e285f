"""Reports the calls of a MySQL connection, and finds the reply to each of them.

A call is the login, a query, the execution of a prepared statement, or a command such as PING. Clients may send several
commands without waiting, as MariaDB's do with a batch, and the server answers them in order.
"""

import re
from collections import deque
from collections.abc import Iterator
from functools import partial
from typing import Final, NamedTuple

from raftchaos.common import limits
from raftchaos.proxy.calls.call import ActiveCall, CallDescription
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.protocols.mysql import codec
from raftchaos.proxy.protocols.mysql.codec import ERR, HEADER_BYTES, OK, Packet, ResponseFormat, ResponseParser
from raftchaos.proxy.protocols.mysql.commands import CommandTracker
from raftchaos.proxy.protocols.mysql.parameters import read_parameters
from raftchaos.proxy.protocols.request_response import ProtocolError
from raftchaos.proxy.protocols.sql_calls import MAX_QUERY_BYTES, Query, SqlCall
from raftchaos.proxy.results.calls import LOGIN_CALL, CallKind, CallProtocol, ConstraintKind, ConstraintViolation
from raftchaos.proxy.toxics.call_tracker import CallTracker

_LOGIN: Final = CallDescription(CallProtocol.MYSQL, LOGIN_CALL, CallKind.HANDSHAKE, is_idempotent=True)
_SESSION_COMMANDS: Final = {
    0x02: CallDescription(CallProtocol.MYSQL, "USE", CallKind.CONTROL, is_idempotent=True),  # COM_INIT_DB
    0x0E: CallDescription(CallProtocol.MYSQL, "PING", CallKind.CONTROL, is_idempotent=True),  # COM_PING
    0x11: _LOGIN,  # COM_CHANGE_USER
    0x1F: CallDescription(CallProtocol.MYSQL, "RESET", CallKind.CONTROL, is_idempotent=True),  # COM_RESET_CONNECTION
}
"""The calls other than statements, by the first byte of their command."""

_MAX_ROWS: Final = 2**63 - 1
_CLIENT_ATTRIBUTES: Final = (
    re.compile(rb"\x0c_client_name(.)", re.DOTALL),
    re.compile(rb"\x0f_client_version(.)", re.DOTALL),
)
"""The connection attributes that name the client library. The group is the length of the value that follows."""
_MATCHED_ROWS: Final = re.compile(rb".{0,32}Rows matched: [1-9]", re.DOTALL)
"""The message that follows the fixed fields of the OK packet for an UPDATE."""
_CONSTRAINT_KIND_BY_ERROR: Final = {
    **dict.fromkeys((1022, 1062, 1169, 1586), ConstraintKind.UNIQUE),
    **dict.fromkeys((1216, 1217, 1451, 1452), ConstraintKind.FOREIGN_KEY),
    **dict.fromkeys((3819, 4025), ConstraintKind.CHECK),  # These are the numbers of MySQL and of MariaDB.
    1048: ConstraintKind.NOT_NULL,
}
_KEY_NAME: Final = re.compile(rb" for key '([^']{1,129})'\Z")
"""The end of the error about a duplicate. The text before it quotes the value, and so may contain anything."""
_CONSTRAINT_NAME: Final = re.compile(rb"constraint [`']([^`']{1,64})[`']", re.IGNORECASE)
_CUT_STATEMENT_BYTES: Final = (codec.MAX_PARSED_BYTES - 1, MAX_QUERY_BYTES - 1)
"""The lengths of a prepared statement of which only the start was kept."""
_MAX_EXPECTED_REPLIES: Final = 16 * limits.MAX_OPEN_CALLS
"""Parsing stops at this number of unanswered commands. Socket buffers fill up long before that."""


def client_library(handshake_response: bytes) -> bytes:
    """Return the name and version of the client library, or b"" if the client does not send them."""
    matches = filter(None, (attribute.search(handshake_response) for attribute in _CLIENT_ATTRIBUTES))
    return b" ".join(handshake_response[match.end() : match.end() + ord(match[1])] for match in matches)


def _read_violation(error: bytes) -> ConstraintViolation | None:
    kind = _CONSTRAINT_KIND_BY_ERROR.get(int.from_bytes(error[1:3], "little"))
    name = (_KEY_NAME if kind is ConstraintKind.UNIQUE else _CONSTRAINT_NAME).search(error)
    return None if kind is None else ConstraintViolation(kind, name[1].decode(errors="replace") if name else "")


class _ExpectedReply(NamedTuple):
    parser: ResponseParser
    call: ActiveCall | None = None
    query: SqlCall | None = None
    earlier_status: int = -1
    """The status flags before the command. All are set if they are unknown."""


class MySqlCalls:
    """The calls of one connection, from the moment at which a fault needs them. It sees what the client sees."""

    __slots__ = ("_calls", "_commands", "_expected_replies", "_is_last_packet", "_reader", "_status")

    def __init__(self, calls: CallTracker, commands: CommandTracker, capabilities: int) -> None:
        self._calls = calls
        self._commands = commands
        self._expected_replies = deque(
            _ExpectedReply(ResponseParser(expected, capabilities)) for expected in commands.awaited_formats()
        )
        self._reader = codec.PacketReader()
        self._is_last_packet = False  # Whether the server's current packet ends a reply.
        status = codec.ok_status(commands.latest_ok_packet)
        self._status = codec.STATUS_AUTOCOMMIT if status is None else status
        """The server's status flags after the latest command, or those that are expected if it has not answered."""

    # ---- Commands

    def on_login(self, data: bytes, now: float) -> None:
        """Handle the start of the client's first packet."""
        call = self._calls.begin(_LOGIN, now, data[HEADER_BYTES:])
        self._expected_replies.append(_ExpectedReply(ResponseParser(ResponseFormat.LOGIN, 0), call))

    def on_command(self, payload: bytes, data: bytes, capabilities: int, now: float) -> None:
        """Handle the start of a command.

        Args:
            payload: The part of its payload that the packet reader has kept.
            data: The bytes of its packet that have arrived so far.

        Raises:
            ProtocolError: Too many commands are unanswered.
        """
        if len(self._expected_replies) >= _MAX_EXPECTED_REPLIES:
            raise ProtocolError
        command = payload[:1]
        call = None
        query = None
        earlier_status = self._status
        if command == codec.COM_QUERY or command in codec.EXECUTE_COMMANDS:
            query = self._begin_query(payload, data[HEADER_BYTES:], capabilities, now)
            call = query.call
        elif command and command[0] in _SESSION_COMMANDS:
            call = self._calls.begin(_SESSION_COMMANDS[command[0]], now, data[HEADER_BYTES:])
        else:
            self._calls.current[UPSTREAM] = None
        if (expected := codec.response_format(command)) is not None:
            self._expected_replies.append(
                _ExpectedReply(ResponseParser(expected, capabilities), call, query, earlier_status)
            )

    def _begin_query(self, payload: bytes, content: bytes, capabilities: int, now: float) -> SqlCall:
        sql = self._commands.executed_sql(payload, capabilities)
        if payload[:1] == codec.COM_QUERY:
            query = Query(CallProtocol.MYSQL, sql, is_complete=len(payload) < MAX_QUERY_BYTES)
        else:
            reader = partial(read_parameters, payload, self._commands.typed_execution(payload), capabilities)
            query = Query(CallProtocol.MYSQL, sql, len(sql) not in (0, *_CUT_STATEMENT_BYTES), reader)
            content = sql + content[5:]  # The statement's ID differs between connections, unlike its text.
        # Without autocommit, every statement needs a COMMIT.
        in_transaction = bool(self._status & codec.STATUS_IN_TRANSACTION) or not self._status & codec.STATUS_AUTOCOMMIT
        sql_call = SqlCall(self._calls, query, content, now, in_transaction=in_transaction)
        self._status &= ~codec.STATUS_IN_TRANSACTION
        self._status |= codec.STATUS_IN_TRANSACTION if sql_call.leaves_transaction_open else 0
        return sql_call

    # ---- Replies

    def split_replies(self, data: bytes, now: float) -> Iterator[bytes]:
        """Yield the server's data in pieces that each belong to one call, which is current while the piece is used."""
        start = 0
        offset = -len(self._reader.buffer)  # The reader's first fragment begins with bytes that were yielded before.
        for fragment in self._reader.feed(data) if self._expected_replies else ():
            offset += len(fragment.data)
            reply = self._expected_replies[0]
            if fragment.request is not None:
                self._is_last_packet = self._read_packet(reply, fragment.request)
            if self._is_last_packet and not self._reader.remaining_bytes:
                self._calls.current[DOWNSTREAM] = reply.call
                yield data[start:offset]
                start = offset
                self._expected_replies.popleft()
                self._calls.complete(reply.call, now)
                if not self._expected_replies:
                    self._reader = codec.PacketReader()
                    break
        if start < len(data):
            self._calls.current[DOWNSTREAM] = self._expected_replies[0].call if self._expected_replies else None
            yield data[start:]

    def _read_packet(self, reply: _ExpectedReply, packet: Packet) -> bool:
        """Record what a packet says about the oldest call, and return whether it is the last one of that reply."""
        parser, call, query, earlier_status = reply
        payload = packet.payload
        was_within_rows = parser.is_within_rows
        is_last = parser.is_last(payload)
        has_failed = is_last and payload.startswith(ERR)
        is_ok = (
            payload.startswith(OK) and not was_within_rows and parser.format is not ResponseFormat.PREPARED_STATEMENT
        )
        if call is not None and has_failed:
            call.has_failed = True
            call.has_rolled_back = payload.startswith(codec.DEADLOCK)
            call.violation = _read_violation(payload)
            if query is not None:
                query.on_error()
        elif call is not None and query is not None and is_ok:
            call.has_matched_rows = call.has_matched_rows or _MATCHED_ROWS.match(payload) is not None
            query.on_result(min(codec.read_integer(payload, 1)[0], _MAX_ROWS))
        elif query is not None and was_within_rows and not parser.is_within_rows:
            query.on_result(None, has_rows=True)
        if len(self._expected_replies) == 1:
            status = codec.ok_status(payload) if is_ok else parser.status
            if status is not None:
                self._status = status
            elif has_failed:  # A failed BEGIN opens no transaction, and a failed COMMIT leaves none.
                self._status &= earlier_status
            if payload.startswith(codec.DEADLOCK):
                self._status &= ~codec.STATUS_IN_TRANSACTION
        return is_last

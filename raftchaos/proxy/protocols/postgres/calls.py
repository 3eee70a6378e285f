"""Reports the calls of a PostgreSQL connection, and finds the reply to each of them.

A call is the login, a Query message, or a Bind with its Execute. Preparing a statement is not a call, because drivers
cache statements, and the calls of a request would then depend on the age of the connection.

The server ends a Query with ReadyForQuery, and an Execute with CommandComplete. A Sync also gets ReadyForQuery, which
counts as part of the reply to the statement before it: outside a transaction, only then is the statement committed.
All statements up to a Sync form one *implicit transaction*, which the last of them commits. Whether a statement is in
one, and whether it is the last, shows only at later messages, so its call is then reported again.
After an error, the server skips all messages up to the next Sync. See
https://www.postgresql.org/docs/current/protocol-flow.html.
"""

import re
from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final

from raftchaos.common import limits
from raftchaos.proxy.calls.call import ActiveCall, CallDescription
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.protocols.postgres.codec import (
    BACKEND_TYPES,
    HEADER_BYTES,
    FrontendMessage,
    is_startup_message,
    read_violation,
)
from raftchaos.proxy.protocols.postgres.message_types import BackendType, FrontendType, TransactionStatus
from raftchaos.proxy.protocols.postgres.parameters import read_parameters
from raftchaos.proxy.protocols.request_response import ProtocolError
from raftchaos.proxy.protocols.sql_calls import Query, SqlCall
from raftchaos.proxy.results.calls import LOGIN_CALL, CallKind, CallProtocol
from raftchaos.proxy.toxics.call_tracker import CallTracker

_LOGIN: Final = CallDescription(CallProtocol.POSTGRESQL, LOGIN_CALL, CallKind.HANDSHAKE, is_idempotent=True)
_READY_FOR_QUERY_PATTERN: Final = re.compile(rb"Z\0\0\0\x05[ITE]")
_READY_FOR_QUERY_BYTES: Final = HEADER_BYTES + 1
_KEPT_MESSAGE_BYTES: Final = 64  # This is enough for the command tag and the transaction status.
_KEPT_ERROR_BYTES: Final = 16 * 1024  # The name of a constraint follows the details, which may quote a whole row.
_ROW_TYPES: Final = b"TD"  # RowDescription and DataRow
_CHANGED_ROWS: Final = re.compile(rb"(?:INSERT \d+|UPDATE|DELETE|MERGE|COPY) (\d{1,18})\0")
_MAX_EXPECTED_REPLIES: Final = 16 * limits.MAX_OPEN_CALLS
"""Parsing stops at this number of unanswered messages. Socket buffers fill up long before that."""
_END_OF_EXECUTE: Final = (
    BackendType.COMMAND_COMPLETE,
    BackendType.EMPTY_QUERY,
    BackendType.PORTAL_SUSPENDED,
    BackendType.ERROR,
)


@dataclass(slots=True)
class PreparedStatement:
    """The parts of a Parse message that the proxy keeps."""

    sql: bytes
    operation: str
    """The statement's label in the statistics."""
    is_complete: bool
    """Whether `sql` is the whole text, and not only its start."""
    parameter_types: bytes
    """The number of types and their IDs, as the client or the server has encoded them."""


_UNKNOWN_STATEMENT: Final = PreparedStatement(sql=b"", operation="", is_complete=False, parameter_types=b"")


@dataclass(slots=True)
class _ExpectedReply:
    call: ActiveCall | None
    ends_with_ready: bool
    """Whether the reply ends with ReadyForQuery. Otherwise, it is the reply to an Execute without a Sync."""
    query: SqlCall | None = None
    answered_call: ActiveCall | None = None
    """For a Sync, the call that it commits, if that has got its reply before. An error sets it to None."""
    is_login: bool = False
    """Whether it is the reply to a login. No ReadyForQuery follows an error in that, since the session has ended."""


class _MessageStartReader:
    """Finds the ends of the server's messages, and keeps only the start of each.

    The reader is synchronized if it knows where a message begins. It is not if it has started in the middle of a reply
    or has met an invalid header. It then skips all data up to the next ReadyForQuery.
    """

    __slots__ = ("_is_synchronized", "_kept_bytes", "_remaining_body_bytes")

    def __init__(self, *, is_synchronized: bool) -> None:
        self._is_synchronized = is_synchronized
        self._kept_bytes = b""
        self._remaining_body_bytes = 0

    def read(self, data: bytes, offset: int) -> tuple[int, bytes]:
        """Consume one message, and any rows before it.

        Returns:
            The new offset, and the start of the message or b"" if it is incomplete.
        """
        if not self._is_synchronized:
            return self._find_ready(data, offset)
        if not self._kept_bytes:
            offset = _skip_rows(data, offset)
        return self._read_message(data, offset)

    def _find_ready(self, data: bytes, offset: int) -> tuple[int, bytes]:
        searched_data = self._kept_bytes + data[offset:]
        match = _READY_FOR_QUERY_PATTERN.search(searched_data)
        if match is None:
            self._kept_bytes = searched_data[-_READY_FOR_QUERY_BYTES:]
            return len(data), b""
        end = offset + match.end() - len(self._kept_bytes)
        self._kept_bytes = b""
        self._is_synchronized = True
        return end, match[0]

    def _read_message(self, data: bytes, offset: int) -> tuple[int, bytes]:
        if len(self._kept_bytes) < HEADER_BYTES:
            header_part = data[offset : offset + HEADER_BYTES - len(self._kept_bytes)]
            self._kept_bytes += header_part
            offset += len(header_part)
            if len(self._kept_bytes) < HEADER_BYTES:
                return offset, b""
            self._remaining_body_bytes = 1 + int.from_bytes(self._kept_bytes[1:]) - HEADER_BYTES
            if self._kept_bytes[0] not in BACKEND_TYPES or self._remaining_body_bytes < 0:
                self._is_synchronized = False
                return offset, b""
        end = min(len(data), offset + self._remaining_body_bytes)
        kept_count = _KEPT_ERROR_BYTES if self._kept_bytes.startswith(BackendType.ERROR) else _KEPT_MESSAGE_BYTES
        self._kept_bytes += data[offset : min(end, offset + kept_count - len(self._kept_bytes))]
        self._remaining_body_bytes -= end - offset
        if self._remaining_body_bytes:
            return end, b""
        message = self._kept_bytes
        self._kept_bytes = b""
        return end, message


def _skip_rows(data: bytes, offset: int) -> int:
    """Return the offset after the complete rows and row descriptions at an offset. They say nothing about a call."""
    while offset + HEADER_BYTES <= len(data) and data[offset] in _ROW_TYPES:
        end = offset + 1 + int.from_bytes(data[offset + 1 : offset + HEADER_BYTES])
        if not offset + HEADER_BYTES <= end <= len(data):
            break
        offset = end
    return offset


class PostgresCalls:
    """The calls of one connection, from the moment at which a fault needs them."""

    __slots__ = (
        "_awaits_execute",
        "_calls",
        "_expected_replies",
        "_has_ended_copy",
        "_implicit_call",
        "_in_transaction",
        "_reader",
    )

    def __init__(self, calls: CallTracker, unanswered_count: int, *, in_transaction: bool) -> None:
        """Start reporting on a connection that still awaits `unanswered_count` ReadyForQuery messages."""
        self._calls = calls
        self._expected_replies = deque(_ExpectedReply(None, True) for _ in range(unanswered_count))
        self._in_transaction = in_transaction
        self._awaits_execute = False  # Whether the latest Bind has no Execute yet.
        self._has_ended_copy = False  # Whether the client has just finished the data of a COPY.
        self._implicit_call: ActiveCall | None = None  # The latest statement outside BEGIN and COMMIT, until its Sync.
        self._reader = _MessageStartReader(is_synchronized=not unanswered_count)

    # ---- Requests

    def on_message(
        self, message: FrontendMessage, data: bytes, statements: Mapping[bytes, PreparedStatement], now: float
    ) -> None:
        """Handle the start of a message from the client.

        Args:
            data: The bytes of the message that have arrived so far.
            statements: The prepared statements by name.

        Raises:
            ProtocolError: Too many messages are unanswered.
        """
        if len(self._expected_replies) >= _MAX_EXPECTED_REPLIES:
            raise ProtocolError
        kind = message.kind
        if is_startup_message(message):
            call = self._calls.begin(_LOGIN, now, data)
            self._expected_replies.append(_ExpectedReply(call, True, is_login=True))
            self._calls.current[DOWNSTREAM] = call  # A fault may reject the login before the server has replied.
        elif kind == FrontendType.QUERY:
            sql, terminator, _ = message.body.partition(b"\0")
            self._begin_query(Query(CallProtocol.POSTGRESQL, sql, bool(terminator)), data, now, ends_with_ready=True)
            self._end_implicit_transaction()
        elif kind == FrontendType.BIND:
            _, _, after_portal = data[HEADER_BYTES:].partition(b"\0")
            name, _, parameters = after_portal.partition(b"\0")
            statement = statements.get(name, _UNKNOWN_STATEMENT)
            reader = partial(read_parameters, parameters, statement.parameter_types)
            query = Query(CallProtocol.POSTGRESQL, statement.sql, statement.is_complete, reader)
            self._begin_query(query, statement.sql + parameters, now, ends_with_ready=False)
        elif kind == FrontendType.EXECUTE:
            if not self._awaits_execute:  # The client fetches more rows from a portal.
                self._expect_untracked_reply(ends_with_ready=False)
            self._awaits_execute = False
        elif kind == FrontendType.SYNC:
            self._on_sync()
        elif kind == FrontendType.FUNCTION_CALL:
            self._expect_untracked_reply(ends_with_ready=True)
        elif kind in (FrontendType.PARSE, FrontendType.CLOSE, FrontendType.TERMINATE):  # These belong to no call.
            self._calls.current[UPSTREAM] = None
        self._has_ended_copy = kind in (FrontendType.COPY_DONE, FrontendType.COPY_FAIL)

    def _begin_query(self, query: Query, content: bytes, now: float, *, ends_with_ready: bool) -> None:
        sql_call = SqlCall(self._calls, query, content, now, in_transaction=self._in_transaction)
        call = sql_call.call
        # In a pipeline, the next statement is sent before the server reports the new transaction status.
        self._in_transaction = sql_call.leaves_transaction_open
        self._expected_replies.append(_ExpectedReply(call, ends_with_ready, sql_call))
        self._awaits_execute = not ends_with_ready
        if call is None:
            return
        if self._implicit_call is not None:
            self._implicit_call.has_unknown_fate = False
            self._revise(self._implicit_call, in_transaction=True)
            self._revise(call, in_transaction=call.description.kind is not CallKind.BEGIN)
        has_ended = call.description.kind in (CallKind.COMMIT, CallKind.ROLLBACK)
        self._implicit_call = None if self._in_transaction or has_ended else call

    def _end_implicit_transaction(self) -> None:
        call = self._implicit_call
        if call is not None and call.description.in_transaction:
            self._revise(call, in_transaction=True, commits=True)
        self._implicit_call = None

    def _revise(self, call: ActiveCall, *, in_transaction: bool, commits: bool = False) -> None:
        commits = commits or call.description.commits
        call.description = call.description._replace(in_transaction=in_transaction, commits=commits)
        self._calls.report_change(call)

    def _expect_untracked_reply(self, *, ends_with_ready: bool) -> None:
        self._calls.current[UPSTREAM] = None
        self._expected_replies.append(_ExpectedReply(None, ends_with_ready))

    def _on_sync(self) -> None:
        last_call = self._implicit_call
        self._end_implicit_transaction()
        self._awaits_execute = False
        if self._expected_replies and not self._expected_replies[-1].ends_with_ready:
            self._expected_replies[-1].ends_with_ready = True
        # The server ignores the Sync that a client sends before the data of a COPY, so the one after it adds no reply.
        elif not (self._has_ended_copy and self._expected_replies):
            self._expect_untracked_reply(ends_with_ready=True)
            self._expected_replies[-1].answered_call = last_call

    # ---- Replies

    def split_replies(self, data: bytes, now: float) -> Iterator[bytes]:
        """Yield the server's data in pieces that each belong to one call, which is current while the piece is used."""
        start = 0
        offset = 0
        while offset < len(data):
            offset, message = self._reader.read(data, offset)
            if message.startswith(BackendType.COPY_IN):
                # Like HTTP's 100 Continue, this asks for the rest of the request, and so is not a part of the reply.
                self._calls.current[DOWNSTREAM] = None
                yield data[start:offset]
                start = offset
            elif message and self._ends_reply(message):
                self._set_current_call()
                yield data[start:offset]
                start = offset
                self._end_reply(message, now)
        if start < len(data):
            self._set_current_call()
            yield data[start:]

    def _set_current_call(self) -> None:
        self._calls.current[DOWNSTREAM] = self._expected_replies[0].call if self._expected_replies else None

    def _ends_reply(self, message: bytes) -> bool:
        """Record what a message says about the oldest call, and return whether it is the last one of that reply."""
        if not self._expected_replies:
            return False
        reply = self._expected_replies[0]
        kind = message[:1]
        if kind == BackendType.ERROR:
            reply.answered_call = None
            if reply.call is not None:
                reply.call.has_failed = True
                reply.call.violation = read_violation(message)
            if reply.query is not None:
                reply.query.on_error()
            if reply.is_login:
                return True
        elif kind == BackendType.COMMAND_COMPLETE and reply.query is not None:
            changed_rows = _CHANGED_ROWS.match(message, HEADER_BYTES)
            reply.query.on_result(int(changed_rows[1]) if changed_rows else None)
        elif kind == BackendType.PORTAL_SUSPENDED and reply.query is not None:
            # The write is complete, but a client that fetches only its first row never gets the command tag.
            reply.query.on_result(None, has_rows=True)
        return kind == BackendType.READY_FOR_QUERY or (kind in _END_OF_EXECUTE and not reply.ends_with_ready)

    def _end_reply(self, message: bytes, now: float) -> None:
        reply = self._expected_replies.popleft()
        if message[:1] != BackendType.READY_FOR_QUERY:
            self._calls.complete(reply.call, now)
            if message[:1] == BackendType.ERROR:
                self._fail_skipped_calls()
            elif reply.call is not None and reply.call is self._implicit_call:
                reply.call.has_unknown_fate = True  # The client has sent Flush, and only its Sync will commit.
            return
        if reply.answered_call is not None:
            reply.answered_call.has_unknown_fate = False
            self._calls.report_change(reply.answered_call)
        # If ReadyForQuery comes while an Execute still awaits its reply, the server has skipped all up to the Sync.
        self._calls.complete(reply.call, now, failed=not reply.ends_with_ready)
        while not reply.ends_with_ready and self._expected_replies:
            reply = self._expected_replies.popleft()
            self._calls.complete(reply.call, now, failed=True)
        if not self._expected_replies:
            self._in_transaction = message[-1:] != TransactionStatus.IDLE

    def _fail_skipped_calls(self) -> None:
        """Mark the calls up to the next Sync as failed, because the server skips them after an error."""
        for reply in self._expected_replies:
            if reply.call is not None:
                reply.call.has_failed = True
            if reply.ends_with_ready:
                return

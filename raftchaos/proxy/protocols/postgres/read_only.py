"""Makes the transactions of a PostgreSQL connection read-only, so that the server itself refuses what writes.

Each statement is preceded by `SET transaction_read_only = on`, which the server forgets when the transaction ends.
Nothing is therefore left in the session, even if a pooler hands it to another client or the proxy is killed. Within a
transaction block, a savepoint surrounds the two statements. Releasing it restores the access mode, so a transaction
that outlasts the fault can write again. The added statements must not change anything else about the
transaction.

The added statements become part of the text of a Query, and are messages of their own in the extended protocol. The
client does not see their replies. See https://www.postgresql.org/docs/current/protocol-flow.html.
"""

import re
from collections import deque
from collections.abc import Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

from raftchaos.proxy.protocols.postgres import codec
from raftchaos.proxy.protocols.postgres.message_types import BackendType, FrontendType, TransactionStatus
from raftchaos.proxy.protocols.request_response import ProtocolError
from raftchaos.proxy.protocols.sql_statements import Statement, split_statements
from raftchaos.proxy.results.coverage import UNMATCHED_COUNTER, MissCause
from raftchaos.proxy.toxics.toxic import EffectCounters

_NAME: Final = b"raftchaos_read_only"
_SET_READ_ONLY: Final = b"SET transaction_read_only = on"  # SET TRANSACTION would warn outside of a block.
_SAVEPOINT: Final = b"SAVEPOINT " + _NAME
_TAKE_SNAPSHOT: Final = b"SELECT WHERE false"
_RELEASE: Final = b"RELEASE " + _NAME
_SHOW_READ_ONLY: Final = b"SHOW transaction_read_only"

_CONTROL: Final = re.compile(
    r"(?:(?P<begins>begin|start)|(?P<ends>(?:commit|end|rollback|abort)(?!.*\b(?:to|and chain)\b)|prepare transaction)"
    r"|commit|end|rollback|abort|savepoint|release|set|reset|discard|deallocate|close|unlisten|alter system|lock"
    r"|show(?! (?:transaction_read_only|all)\b)"
    r"|identify_system|timeline_history|start_replication|\w+_replication_slot|base_backup|upload_manifest)\b"
)
"""The statements that are sent unchanged, because a standby executes them and an added statement may break them.

The last ones are the commands of the replication protocol, which are not SQL.
"""
_WRITE_TAG: Final = re.compile(rb"INSERT|UPDATE|DELETE|MERGE|TRUNCATE|CREATE|DROP|ALTER(?! SYSTEM)")
_ERROR_POSITION: Final = re.compile(rb"(?<=\0P)\d{1,9}(?=\0)")
_REPLY_BY_REQUEST: Final = {
    FrontendType.PARSE: BackendType.PARSE_COMPLETE,
    FrontendType.BIND: BackendType.BIND_COMPLETE,
    FrontendType.CLOSE: BackendType.CLOSE_COMPLETE,
    FrontendType.EXECUTE: BackendType.COMMAND_COMPLETE,
    FrontendType.SYNC: BackendType.READY_FOR_QUERY,
    FrontendType.FUNCTION_CALL: BackendType.READY_FOR_QUERY,
}
_EXECUTE_REPLIES: Final = (BackendType.COMMAND_COMPLETE, BackendType.EMPTY_QUERY, BackendType.PORTAL_SUSPENDED)
_INSPECTED_REPLIES: Final = b"123CIsZE"
_MAX_INSPECTED_BYTES: Final = 64 * 1024
_MAX_EXPECTED_REPLIES: Final = 100_000
"""Reading from the client pauses at this number of outstanding replies."""


class _Origin(Enum):
    PROXY = auto()
    CLIENT = auto()
    READ_ONLY_CLIENT = auto()
    """A statement of the client that runs in read-only mode."""


class _Reply(NamedTuple):
    """A message that the server will send, unless an error makes it skip to the next ReadyForQuery."""

    kind: bytes
    origin: _Origin
    insertions: Sequence[tuple[int, int]] = ()
    """For a Query, the offset and the length of each added text, in characters."""


_HIDDEN_REPLIES: Final = {
    kind: _Reply(kind, _Origin.PROXY)
    for kind in (
        BackendType.PARSE_COMPLETE,
        BackendType.BIND_COMPLETE,
        BackendType.CLOSE_COMPLETE,
        BackendType.COMMAND_COMPLETE,
        BackendType.DATA_ROW,
        BackendType.ROW_DESCRIPTION,
    )
}


class ReadOnlyMode:
    """The added statements of one connection. It must be created between two messages of the server."""

    def __init__(self, transaction_status: bytes) -> None:
        self.effect: EffectCounters | None = None
        """The counters of the fault, or None once it has ended and only replies are outstanding."""
        self.buffer = b""
        """The incomplete start of a message from the server."""
        self.has_missed_requests = True
        """Whether requests may have been sent without this object's knowledge. See `expect_earlier_responses`."""
        self._remaining_bytes = 0  # The rest of a message from the server that is relayed without inspection.
        self._replies: deque[_Reply] = deque()
        # The expected state after all messages that were sent.
        self._in_block = transaction_status != TransactionStatus.IDLE
        self._has_failed = transaction_status == TransactionStatus.FAILED
        self._is_read_only = False  # Whether the next message of the extended protocol would run in read-only mode.
        self._executes_control = False  # Whether the next Execute belongs to a control statement.
        self._may_commit = False  # Whether a procedure, which can start another transaction, has been bound.

    @property
    def is_finished(self) -> bool:
        """Whether the fault has ended and nothing remains to be restored or hidden."""
        return self.effect is None and not (self._replies or self._is_read_only or self.buffer)

    @property
    def is_full(self) -> bool:
        """Whether the client has to wait for the server."""
        return len(self._replies) > _MAX_EXPECTED_REPLIES

    # ---- Requests

    def expect_earlier_responses(self, count: int) -> None:
        """Account for missed requests while the fault is active. `count` is the number of all outstanding responses."""
        if self.effect is None:
            return
        self.has_missed_requests = False
        missed_count = count - sum(reply.kind == BackendType.READY_FOR_QUERY for reply in self._replies)
        if missed_count > 0:
            self._replies.extend([_Reply(BackendType.READY_FOR_QUERY, _Origin.CLIENT)] * missed_count)
            self._in_block = False  # The state is unknown, and a savepoint would fail outside of a block.
            self._has_failed = True

    def before_message(self, kind: bytes, sql: bytes | None) -> bytes:
        """Return the messages to send ahead of any message of the client.

        Args:
            sql: For a Bind, the start of the statement's text, or None if it is unknown.
        """
        added = b""
        if kind == FrontendType.BIND:
            added = self._before_bind(sql)
        elif kind == FrontendType.EXECUTE:
            added = b"" if self._executes_control else self._enter()
            self._executes_control = False
        elif kind in b"SHQF":  # The client may now wait for the server, and the fault may end meanwhile.
            added = self._leave()
        if self.effect is not None or self._is_read_only:
            if kind == FrontendType.FUNCTION_CALL:
                added += self._before_unchanged_request()
            if kind in _REPLY_BY_REQUEST:
                origin = (
                    _Origin.READ_ONLY_CLIENT if kind == FrontendType.EXECUTE and self._is_read_only else _Origin.CLIENT
                )
                self._replies.append(_Reply(_REPLY_BY_REQUEST[kind], origin))
        else:
            self.has_missed_requests = True
        return added

    def _before_bind(self, sql: bytes | None) -> bytes:
        statements = split_statements(sql or b"")
        text = statements[0].text if statements else ""
        control = _CONTROL.match(text)
        self._executes_control = control is not None or not sql
        if not self._executes_control:
            self._may_commit = self._may_commit or text.startswith(("call", "do"))
            return self._enter(text)
        added = self._leave()
        if control is not None:
            self._track_block(control)
        elif sql is None and self.effect is not None:
            self.effect.add(MissCause.POSSIBLE_WRITE)
        return added

    def _track_block(self, control: re.Match[str]) -> None:
        if control.lastgroup is not None:
            self._in_block = control.lastgroup == "begins"

    def _preamble(self, text: str) -> tuple[bytes, ...]:
        """Return the statements that go ahead of a statement with this `Statement.text`."""
        if not self._in_block:
            return (_SET_READ_ONLY,)
        if text.startswith("show"):  # SHOW takes no snapshot, so the client may still set the isolation level.
            return _SAVEPOINT, _SET_READ_ONLY
        return _SAVEPOINT, _TAKE_SNAPSHOT, _SET_READ_ONLY

    def _enter(self, text: str = "") -> bytes:
        if self._is_read_only or self.effect is None:
            return b""
        self._is_read_only = True
        return b"".join(map(self._execute, self._preamble(text)))

    def _leave(self) -> bytes:
        added = b""
        if self._is_read_only and self._in_block:
            added = self._execute(_RELEASE)
        elif self._is_read_only and self._may_commit:
            added = self._execute(_SHOW_READ_ONLY)
        self._is_read_only = self._may_commit = False
        return added

    def _execute(self, sql: bytes) -> bytes:
        """Return the messages that execute a statement without touching the client's unnamed statement and portal."""
        kinds = (
            BackendType.CLOSE_COMPLETE,
            BackendType.PARSE_COMPLETE,
            BackendType.BIND_COMPLETE,
            *([BackendType.DATA_ROW] if sql == _SHOW_READ_ONLY else []),
            BackendType.COMMAND_COMPLETE,
            BackendType.CLOSE_COMPLETE,
            BackendType.CLOSE_COMPLETE,
        )
        self._replies.extend(_HIDDEN_REPLIES[kind] for kind in kinds)
        return codec.encode_named_execution(_NAME, sql)

    def _before_unchanged_request(self) -> bytes:
        """Make the transaction read-only until its end, for a request that has no text to edit."""
        # In a failed transaction the added messages would fail, and the server would then ignore the request.
        return b"" if self._has_failed or self._replies else self._execute(_SET_READ_ONLY)

    def before_long_query(self) -> bytes:
        """Return the messages to send ahead of a Query that is too long to be edited."""
        if self.effect is None:
            return b""
        added = self._before_unchanged_request()
        # Its statements are not counted, and one of them may end the read-only transaction.
        self._replies.append(_Reply(BackendType.READY_FOR_QUERY, _Origin.READ_ONLY_CLIENT))
        return added

    def rewrite_query(self, sql: bytes) -> bytes:
        """Return the text of a Query in which each run of statements other than control statements is read-only."""
        if self.effect is None:
            return sql
        insertions: list[tuple[int, bytes]] = []
        previous: Statement | None = None  # The latest statement of the current run.
        for statement in split_statements(sql):
            control = _CONTROL.match(statement.text)
            if control is not None:
                self._end_run(previous, insertions)
                self._track_block(control)
            elif previous is None:
                for added in self._preamble(statement.text):
                    insertions.append((statement.start, added + b";"))
                    if added == _TAKE_SNAPSHOT:
                        self._replies.append(_HIDDEN_REPLIES[BackendType.ROW_DESCRIPTION])
                    self._replies.append(_HIDDEN_REPLIES[BackendType.COMMAND_COMPLETE])
            self._replies.append(
                _Reply(BackendType.COMMAND_COMPLETE, _Origin.CLIENT if control else _Origin.READ_ONLY_CLIENT)
            )
            previous = None if control else statement
            if statement.text.startswith("create") and "begin atomic" in statement.text:
                previous = None  # The body of this routine contains semicolons. The server refuses it and stops.
                break
        self._end_run(previous, insertions)
        pieces = []
        spans = []
        offset = characters = 0
        for position, added in insertions:
            pieces += [sql[offset:position], added]
            characters += len(sql[offset:position].decode(errors="replace"))
            spans.append((characters, len(added)))
            offset = position
        self._replies.append(_Reply(BackendType.READY_FOR_QUERY, _Origin.CLIENT, spans))
        return b"".join(pieces) + sql[offset:]

    def _end_run(self, last: Statement | None, insertions: list[tuple[int, bytes]]) -> None:
        if last is not None and self._in_block:
            insertions.append((last.end, b";" + _RELEASE))
            self._replies.append(_HIDDEN_REPLIES[BackendType.COMMAND_COMPLETE])

    # ---- Replies

    def hide_replies(self, data: bytes) -> bytes:
        """Return the server's data without the replies to the added statements.

        Raises:
            ProtocolError: The data is malformed.
        """
        data = self.buffer + data
        pieces = []
        start = 0
        offset = self._remaining_bytes
        while offset + codec.HEADER_BYTES <= len(data):
            kind = data[offset : offset + 1]
            size = 1 + int.from_bytes(data[offset + 1 : offset + codec.HEADER_BYTES])
            if size < codec.HEADER_BYTES:
                raise ProtocolError
            is_inspected = kind in _INSPECTED_REPLIES or (self._replies and self._replies[0].kind == kind)
            if is_inspected and size <= _MAX_INSPECTED_BYTES:
                if offset + size > len(data):
                    break
                pieces += [data[start:offset], self._on_reply(kind, data[offset : offset + size])]
                start = offset + size
            offset += size
        self._remaining_bytes = max(0, offset - len(data))
        self.buffer = data[offset:]
        return b"".join(pieces) + data[start:offset]

    def _on_reply(self, kind: bytes, message: bytes) -> bytes:
        """Return what the client receives of a message."""
        replies = self._replies
        if kind == BackendType.READY_FOR_QUERY:
            while replies and replies.popleft().kind != BackendType.READY_FOR_QUERY:
                pass
            if not replies:
                self._in_block = message[-1:] != TransactionStatus.IDLE
                self._has_failed = message[-1:] == TransactionStatus.FAILED
            return message
        if kind == BackendType.ERROR:
            return self._restore_position(message)
        if not replies:
            return message
        origin = None
        if replies[0].kind == BackendType.READY_FOR_QUERY and kind == BackendType.COMMAND_COMPLETE:
            origin = replies[0].origin
        if replies[0].kind == (BackendType.COMMAND_COMPLETE if kind in _EXECUTE_REPLIES else kind):
            origin = replies.popleft().origin
        if self.effect is not None:
            # A temporary table can be written in read-only mode, and a procedure can leave that mode with COMMIT.
            has_left_mode = kind == BackendType.DATA_ROW and message.endswith(b"off")
            if has_left_mode or (origin is _Origin.READ_ONLY_CLIENT and _WRITE_TAG.match(message, codec.HEADER_BYTES)):
                self.effect.add(MissCause.POSSIBLE_WRITE)
            elif origin is _Origin.READ_ONLY_CLIENT:
                self.effect.add(UNMATCHED_COUNTER)
        return b"" if origin is _Origin.PROXY else message

    def _restore_position(self, error: bytes) -> bytes:
        """Make the position in an ErrorResponse refer to the text that the client sent."""
        match = _ERROR_POSITION.search(error, codec.HEADER_BYTES)
        if match is None:
            return error
        position = int(match[0])
        insertions_by_query = (reply.insertions for reply in self._replies if reply.kind == BackendType.READY_FOR_QUERY)
        for offset, length in next(insertions_by_query, ()):
            if position > offset:
                position = max(offset + 1, position - length)
        body = error[codec.HEADER_BYTES : match.start()] + b"%d" % position + error[match.end() :]
        return codec.encode_message(BackendType.ERROR, body)

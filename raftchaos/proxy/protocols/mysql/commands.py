"""Matches the commands of a MySQL connection with the starts of their responses, without changing either."""

import re
from collections import deque
from typing import Final, NamedTuple

from raftchaos.common import limits
from raftchaos.proxy.measurement.command_timer import CommandTimer
from raftchaos.proxy.protocols.mysql import codec
from raftchaos.proxy.protocols.mysql.codec import ERR, HEADER_BYTES, OK
from raftchaos.proxy.protocols.mysql.parameters import has_types
from raftchaos.proxy.protocols.sql_calls import MAX_PREPARED_BYTES
from raftchaos.proxy.protocols.sql_names import statement_name

_MAX_PREPARED_STATEMENTS: Final = 1_000  # Beyond this number, the least recently used one is forgotten.
MAX_OK_PREFIX_BYTES: Final = 32  # This covers an OK packet up to its status flags.
_MAX_TYPES_BYTES: Final = 512  # This much of an execution has the types of more than 200 parameters.
_LATEST_STATEMENT_ID: Final = b"\xff" * 4  # MariaDB's clients use it to execute a statement before they know its ID.
_END_OF_ROWS: Final = re.compile(rb"(?:\x05\0\0.\xfe..(..)|\x07\0\0.\xfe\0\0(..)..)\Z", re.DOTALL)
"""The last packet of a result set, with or without CLIENT_DEPRECATE_EOF. The groups are its status flags."""
_END_OF_ROWS_BYTES: Final = 11


class _PendingCommand(NamedTuple):
    is_timed: bool = False
    prepared_sql: bytes = b""


_TIMED_COMMAND: Final = _PendingCommand(is_timed=True)


class CommandTracker:
    """Times statements and remembers the prepared ones.

    It must see the connection as the client does: with the errors that a fault injects, but without the statements that
    the filter adds.
    """

    __slots__ = (
        "_first_response_byte",
        "_pending",
        "_response_finder",
        "_response_tail",
        "_rows_status",
        "_sql_by_statement_id",
        "_timer",
        "_typed_executions",
        "latest_ok_packet",
    )

    def __init__(self, timer: CommandTimer) -> None:
        self._timer = timer
        self._pending: deque[_PendingCommand] = deque(maxlen=limits.MAX_PIPELINED_REQUESTS)
        self._response_finder: codec.ResponseFinder | None = None  # It exists once the client has pipelined a command.
        self._sql_by_statement_id: dict[bytes, bytes] = {}
        self._typed_executions: dict[bytes, bytes] = {}
        self._first_response_byte = OK
        self._response_tail = b""
        self._rows_status: int | None = None  # The flags of an earlier result set, if no OK packet has followed it.
        self.latest_ok_packet = b""
        """The start of its payload, which has the state of the transaction."""

    @property
    def awaits_response(self) -> bool:
        """Whether there is a command whose response has not begun."""
        return bool(self._pending)

    @property
    def is_idle(self) -> bool:
        """Whether the latest response is known to be complete, and to have left no transaction open."""
        if self._pending:
            return False
        status = self._status_at_end_of_rows()
        if status is None:
            if self._first_response_byte not in (OK, ERR):
                return False
            status = self._rows_status or codec.ok_status(self.latest_ok_packet) or 0
        return not status & (codec.STATUS_IN_TRANSACTION | codec.STATUS_MORE_RESULTS)

    def _status_at_end_of_rows(self) -> int | None:
        end = _END_OF_ROWS.search(self._response_tail)
        return int.from_bytes(end[1] or end[2], "little") if end else None

    def awaited_formats(self) -> list[codec.ResponseFormat]:
        """Return the format of each response that has not begun."""
        formats = codec.ResponseFormat
        return [formats.PREPARED_STATEMENT if command.prepared_sql else formats.RESULTS for command in self._pending]

    def executed_sql(self, payload: bytes, capabilities: int) -> bytes:
        """Return the start of the SQL text that a command executes, or b"" if there is none or it is unknown."""
        command = payload[:1]
        if command in codec.EXECUTE_COMMANDS:
            return self._sql_by_statement_id.get(payload[1:5], b"")
        return codec.query_text(payload, capabilities) if command == codec.COM_QUERY else b""

    def typed_execution(self, payload: bytes) -> bytes:
        """Return the start of the latest execution of the same statement that had the types of the parameters."""
        return self._typed_executions.get(payload[1:5], b"")

    def on_command(self, payload: bytes, capabilities: int) -> None:
        """Record any command of the client."""
        command = payload[:1]
        statement_id = payload[1:5]
        if command == codec.COM_STMT_CLOSE:
            self._forget_statement(statement_id)
        elif command == codec.COM_STMT_PREPARE:
            self._sql_by_statement_id[_LATEST_STATEMENT_ID] = payload[1:]
            self._typed_executions.pop(_LATEST_STATEMENT_ID, None)
            is_kept_whole = len(payload) <= codec.MAX_PARSED_BYTES or self._prepared_bytes() < MAX_PREPARED_BYTES
            self._expect_response(
                _PendingCommand(prepared_sql=payload[1 : None if is_kept_whole else codec.MAX_PARSED_BYTES])
            )
        elif sql := self.executed_sql(payload, capabilities):
            if command != codec.COM_QUERY:  # Reinserting marks the statement as recently used.
                self._sql_by_statement_id[statement_id] = self._sql_by_statement_id.pop(statement_id)
                # Clients may send the types only once, which may be long before a scan.
                if has_types(payload, capabilities, sql.count(b"?")):
                    self._typed_executions[statement_id] = payload[:_MAX_TYPES_BYTES]
            self.on_statement(statement_name(sql, mysql=True))
        elif codec.response_format(command) is not None:
            self._expect_response(_PendingCommand())

    def _prepared_bytes(self) -> int:
        texts = (*self._sql_by_statement_id.values(), *(command.prepared_sql for command in self._pending))
        return sum(map(len, texts))

    def on_statement(self, name: str) -> None:
        """Record a statement that the caller has already parsed. One without a name is not timed."""
        self._expect_response(_TIMED_COMMAND if name else _PendingCommand())
        if name:
            self._timer.on_request(name)

    def on_response_data(self, data: bytes) -> None:
        """Record data for the client. Unless the client pipelines, only its first byte can start a response."""
        self._response_tail = self._response_tail[-_END_OF_ROWS_BYTES:] + data[-_END_OF_ROWS_BYTES:]
        if self._response_finder is None:
            self._on_response_start(data[HEADER_BYTES:MAX_OK_PREFIX_BYTES])
        else:
            for payload in self._response_finder.feed(data):
                self._on_response_start(payload[:MAX_OK_PREFIX_BYTES])

    def _expect_response(self, command: _PendingCommand) -> None:
        # Errors and prepared statements do not repeat the status, although a query may have begun a transaction.
        if (status := self._status_at_end_of_rows()) is not None:
            self._rows_status = status
        if self._pending and self._response_finder is None:
            self._response_finder = codec.ResponseFinder()
        self._pending.append(command)

    def _on_response_start(self, payload: bytes) -> None:
        if self._pending:
            self._first_response_byte = payload[:1]
        command = self._pending.popleft() if self._pending else _PendingCommand()
        if command.is_timed:
            # Rows are not parsed, so a command is timed until the first byte of its response.
            self._timer.on_response(failed=payload[:1] == ERR)
        if payload.startswith(codec.DEADLOCK) and (status := codec.ok_status(self.latest_ok_packet)) is not None:
            self._rows_status = None
            no_rows_and_no_id = bytes(2)
            status &= ~codec.STATUS_IN_TRANSACTION
            self.latest_ok_packet = OK + no_rows_and_no_id + status.to_bytes(2, "little")
        if payload[:1] != OK:
            return
        if not command.prepared_sql:
            self.latest_ok_packet = payload
            self._rows_status = None
            return
        statement_id = payload[1:5]
        self._sql_by_statement_id[statement_id] = command.prepared_sql
        if len(self._sql_by_statement_id) > _MAX_PREPARED_STATEMENTS:
            self._forget_statement(next(iter(self._sql_by_statement_id)))

    def _forget_statement(self, statement_id: bytes) -> None:
        self._sql_by_statement_id.pop(statement_id, None)
        self._typed_executions.pop(statement_id, None)

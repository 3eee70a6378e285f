"""The protocol filter for PostgreSQL, which makes statements fail with a chosen error.

To fail a statement, the filter replaces it with an invalid one that contains a unique *marker*. The server quotes the
marker in its ErrorResponse, and the filter replaces that response with the fault's error. Because the statement really
fails, the server itself aborts the transaction, skips the rest of a pipeline and reports the correct transaction
status. See https://www.postgresql.org/docs/current/protocol-flow.html. To imitate a standby, the filter lets the
server decide which statements write, as `raftchaos.proxy.protocols.postgres.read_only` describes.

The *frontend* is the client, and the *backend* is the server. Methods do no I/O: they append commands, such as "send
these bytes", to the list `out`.
"""

import re
from collections.abc import Sequence
from typing import ClassVar, Final, NamedTuple

from raftchaos.common import limits
from raftchaos.measurements.call_units import CallUnit
from raftchaos.measurements.operations import OTHER_OPERATIONS
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, CloseMode, Command
from raftchaos.proxy.protocols.base import SessionState
from raftchaos.proxy.protocols.postgres import codec as postgres_codec
from raftchaos.proxy.protocols.postgres.calls import PostgresCalls, PreparedStatement
from raftchaos.proxy.protocols.postgres.codec import MAX_PARSED_BYTES, BackendReader, FrontendMessage, FrontendReader
from raftchaos.proxy.protocols.postgres.message_types import FrontendType, TransactionStatus
from raftchaos.proxy.protocols.postgres.read_only import ReadOnlyMode
from raftchaos.proxy.protocols.postgres.responses import READY_FOR_QUERY_BYTES, ResponseTracker
from raftchaos.proxy.protocols.request_response import ProtocolError, RequestResponseFilter
from raftchaos.proxy.protocols.sql_calls import MAX_PREPARED_BYTES, MAX_QUERY_BYTES
from raftchaos.proxy.protocols.sql_names import statement_name
from raftchaos.proxy.results.coverage import MissCause
from raftchaos.proxy.toxics.pipeline import Pipeline
from raftchaos.proxy.toxics.toxic import Toxic

_MAX_PREPARED_STATEMENTS: Final = 1_000  # Beyond this number, the least recently used one is forgotten.
_MAX_PARAMETER_TYPES_BYTES: Final = 4096  # This is enough for 1,000 parameters.
_MARKER: Final = re.compile(rb"raftchaos_fault_(\d+)(_commit)?")
_ROLLBACK_COMPLETE: Final = b"C\0\0\0\x0dROLLBACK\0"
_PARSE_AND_BIND_COMPLETE: Final = b"1\0\0\0\x042\0\0\0\x04"
_PARAMETER_DESCRIPTION: Final = re.compile(rb"1\0\0\0\x04t\0\0(..)", re.DOTALL)
"""ParseComplete, and the header of a ParameterDescription. The group is the length of the latter."""
_APPLICATION_NAME: Final = re.compile(rb"\0application_name\0([^\0]*)")
_READ_ONLY_SQLSTATE: Final = b"\0C25006\0"
_FATAL_SEVERITY: Final = b"\0VFATAL\0"
_CONNECT_OPERATION: Final = "connect"
_EXTENDED_QUERY_MESSAGES: Final = frozenset(
    {
        FrontendType.PARSE,
        FrontendType.BIND,
        FrontendType.DESCRIBE,
        FrontendType.EXECUTE,
        FrontendType.CLOSE,
        FrontendType.FLUSH,
    }
)


class PostgresRequest(NamedTuple):
    """The client activity that a toxic can answer with an error: a statement, a new session, or an idle session."""

    statement: str
    """The start of the statement, or "" if there is none or it is unknown."""
    is_startup: bool = False
    """Whether the client is opening a session."""
    is_idle: bool = False
    """Whether the session is idle."""


class PostgresFilter(RequestResponseFilter):
    """Tracks the statements and responses of one PostgreSQL connection."""

    __slots__ = (
        "_backend_reader",
        "_bound_name",
        "_encryption_requested",
        "_errors_by_marker",
        "_frontend_reader",
        "_marker_count",
        "_new_statement",
        "_prepared_statements",
        "_read_only_mode",
        "_read_only_toxic",
        "_reported_calls",
        "_reported_standby",
        "_responses",
        "_skipping_until_sync",
        "_unasked_toxics",
    )

    protocol: ClassVar[str] = "postgresql"
    call_unit = CallUnit.QUERIES

    def __init__(self, pipeline: Pipeline) -> None:
        self._frontend_reader = FrontendReader()
        super().__init__(pipeline, self._frontend_reader)
        self._backend_reader: BackendReader | None = None  # None while the server's messages are not parsed.
        self._responses = ResponseTracker(self.command_timer)
        self._unasked_toxics: list[Toxic] = []  # The new toxics that have had no chance yet to end the session.
        self._read_only_toxic: Toxic | None = None
        self._read_only_mode: ReadOnlyMode | None = None
        self._encryption_requested = False  # If set, the server's next byte accepts or declines encryption.
        # The prepared statements by name. The least recently used one comes first.
        self._prepared_statements: dict[bytes, PreparedStatement] = {}
        self._new_statement: PreparedStatement | None = None  # The statement whose Parse the server answers next.
        # The operation name of the last Bind, which the next Sync records in the statistics. It is None after the end
        # of COPY data, because an earlier Sync has already recorded the COPY.
        self._bound_name: str | None = ""
        # Maps each marker's number to the error that the client receives in place of the server's error.
        self._errors_by_marker: dict[int, bytes] = {}
        self._marker_count = 0
        # Whether the filter has told the client that the server is a hot standby.
        self._reported_standby = False
        # Whether the server discards messages until the next Sync, because of an error.
        self._skipping_until_sync = False
        self._reported_calls = PostgresCalls(self.calls, 0, in_transaction=False)

    @property
    def session_state(self) -> SessionState:
        responses = self._responses
        is_sending = self._frontend_reader.remaining_bytes or self._frontend_reader.buffer or responses.awaits_sync
        is_receiving = self.command_timer.pending_requests or not responses.at_message_boundary
        in_transaction = responses.transaction_status != TransactionStatus.IDLE
        return SessionState.IN_USE if is_sending or is_receiving or in_transaction else SessionState.IDLE

    @property
    def has_pending_work(self) -> bool:
        is_imitating = self._reported_standby or self._read_only_mode is not None
        return super().has_pending_work or bool(self._errors_by_marker) or is_imitating

    def is_full(self, direction: int) -> bool:
        return direction == UPSTREAM and self._read_only_mode is not None and self._read_only_mode.is_full

    def flush_partial(self, direction: int, now: float, out: list[Command]) -> None:
        """Relay the start of a message, unless the access mode may have to be restored ahead of it."""
        if self._read_only_mode is None:
            super().flush_partial(direction, now, out)

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        """Replace the active toxics. If the session is idle, a new toxic can send it an error immediately."""
        previous_toxics = self.toxics
        super().set_toxics(toxics, now, out)
        self._frontend_reader.max_parsed_bytes = MAX_QUERY_BYTES if self.calls.is_active else MAX_PARSED_BYTES
        if not self._needs_backend_parsing:
            self._set_backend_parsing(now, out, enabled=False)
        self._unasked_toxics = [
            toxic for toxic in self.toxics if toxic not in previous_toxics or toxic in self._unasked_toxics
        ]
        self._read_only_toxic = next((toxic for toxic in self.toxics if toxic.read_only_effect is not None), None)
        self._apply_toxics(now, out)

    def _apply_toxics(self, now: float, out: list[Command]) -> None:
        """Start what has to wait for the end of a message from the server, and stop what is no longer needed."""
        toxic = self._read_only_toxic
        mode = self._read_only_mode
        if self.toxics and self._responses.at_message_boundary:
            self._backend_reader = self._backend_reader or BackendReader()
            if toxic is not None and mode is None:
                mode = ReadOnlyMode(self._responses.transaction_status)
            while self._unasked_toxics:
                if (error := self._unasked_toxics.pop().refuse(PostgresRequest("", is_idle=True))) is not None:
                    self._send_error(error, now, out)
        if mode is not None:
            mode.effect = None if toxic is None else toxic.read_only_effect
            self._read_only_mode = None if mode.is_finished else mode
            self._frontend_reader.keeps_whole_queries = toxic is not None
            if not (self.toxics or self.calls.is_active):
                self.flush_partial(UPSTREAM, now, out)

    def skippable_bytes(self, direction: int) -> int:
        """Return how many bytes may bypass the filter: the rest of the client's message, except its last byte."""
        return self._frontend_reader.remaining_bytes - 1 if direction == UPSTREAM else 0

    def on_skipped(self, direction: int, count: int) -> None:
        self._frontend_reader.remaining_bytes -= count

    @property
    def _needs_backend_parsing(self) -> bool:
        """Whether a message from the server may have to be replaced, or one may have to be inserted."""
        return bool(self.toxics or self._errors_by_marker or self._reported_standby)

    def unsent_bytes(self, direction: int) -> bytes:
        if direction == DOWNSTREAM:
            return b"" if self._backend_reader is None else self._backend_reader.buffer
        return super().unsent_bytes(direction)

    def _set_backend_parsing(self, now: float, out: list[Command], *, enabled: bool) -> None:
        """Start or stop parsing the server's messages, and relay any bytes that were buffered."""
        buffered_data = b"" if self._backend_reader is None else self._backend_reader.buffer
        self._backend_reader = BackendReader() if enabled else None
        self.pipeline.emit(DOWNSTREAM, None, buffered_data, now, out)

    # ---- Calls

    def start_reporting_calls(self) -> None:
        in_transaction = (
            self._responses.server_is_ready and self._responses.transaction_status != TransactionStatus.IDLE
        )
        self._reported_calls = PostgresCalls(
            self.calls, self.command_timer.pending_count, in_transaction=in_transaction
        )

    def report_request(self, request: FrontendMessage, data: bytes, now: float) -> None:
        self._reported_calls.on_message(request, data, self._prepared_statements, now)

    # ---- Tracking

    def parse_passively(self, direction: int, data: bytes) -> None:
        if direction == DOWNSTREAM:
            self._track_responses(data)
        elif (messages := self._frontend_reader.read_complete_messages(data)) is not None:
            for kind, body in messages:
                self._track_message(kind, body)
        else:
            self.observe_requests(data)

    def _track_responses(self, data: bytes) -> None:
        """Find the ends of responses and their errors by searching the server's data, without parsing it."""
        if self._encryption_requested:
            self._encryption_requested = False
            # The server accepts TLS (S) or GSSAPI encryption (G).
            if data[:1] in (b"S", b"G"):
                # The argument names the counter of connections that are encrypted.
                raise ProtocolError(MissCause.TLS)
        if self._new_statement is not None:
            # Clients that leave the types to the server ask for them only once, which may be long before a scan.
            if header := _PARAMETER_DESCRIPTION.match(data):
                end = postgres_codec.HEADER_BYTES + 1 + int.from_bytes(header[1])
                self._new_statement.parameter_types = data[header.end() : min(end, _MAX_PARAMETER_TYPES_BYTES)]
            self._new_statement = None
        self._responses.feed(data)

    def on_request_forwarded(self, request: FrontendMessage) -> None:
        if request.kind:
            self._track_message(request.kind, request.body)
        elif postgres_codec.is_startup_message(request):
            self.command_timer.on_request(_CONNECT_OPERATION)
            self.calls.login = postgres_codec.read_login(request.body)
            if application_name := _APPLICATION_NAME.search(request.body):
                self.calls.client_library = application_name[1]
        else:
            self._encryption_requested = True

    def _track_message(self, kind: bytes, body: bytes) -> None:
        """Update the prepared statements and the latency timer for a message from the client.

        Each Query and each Sync gets one response. All statements between two Syncs therefore count as one operation,
        which is named after the last of them.

        Each message passes here exactly once: in `on_request_forwarded`, or else where it is replaced.
        """
        self._responses.awaits_sync = kind in _EXTENDED_QUERY_MESSAGES
        if kind == FrontendType.BIND:
            prepared_name = body.split(b"\0", 2)[1] if b"\0" in body else b""
            if (statement := self._prepared_statements.pop(prepared_name, None)) is not None:
                # Reinserting marks it as recently used.
                self._prepared_statements[prepared_name] = statement
            self._bound_name = OTHER_OPERATIONS if statement is None else statement.operation
        elif kind == FrontendType.SYNC:
            if self._bound_name is not None:
                self.command_timer.on_request(self._bound_name)
            self._bound_name = ""
        elif kind == FrontendType.PARSE:
            self._bound_name = self._bound_name or ""  # A COPY by a simple query has no Sync that would reset it.
            prepared_name, _, remainder = body.partition(b"\0")
            sql, terminator, parameter_types = remainder.partition(b"\0")
            statement = PreparedStatement(sql, statement_name(sql), bool(terminator), parameter_types)
            self._prepared_statements.pop(prepared_name, None)  # The new one is the most recently used.
            self._prepared_statements[prepared_name] = statement
            if len(body) > MAX_PARSED_BYTES:
                self._shorten_old_statements()
            if self._new_statement is None and not self.command_timer.pending_requests:
                self._new_statement = statement
            if len(self._prepared_statements) > _MAX_PREPARED_STATEMENTS:
                del self._prepared_statements[next(iter(self._prepared_statements))]
        elif kind in b"QF":  # Query or FunctionCall
            # An empty name keeps a FunctionCall out of the statistics.
            self.command_timer.on_request(
                statement_name(body.removesuffix(b"\0")) if kind == FrontendType.QUERY else ""
            )
            self._bound_name = ""
        elif kind in b"cf":  # CopyDone or CopyFail
            self._bound_name = None

    def _shorten_old_statements(self) -> None:
        """Keep only the start of the prepared statements that exceed the connection's share of memory."""
        total_bytes = 0
        for statement in reversed(self._prepared_statements.values()):
            total_bytes += len(statement.sql) + len(statement.parameter_types)
            if total_bytes > MAX_PREPARED_BYTES:
                statement.is_complete = statement.is_complete and len(statement.sql) <= MAX_PARSED_BYTES
                statement.sql = statement.sql[:MAX_PARSED_BYTES]
                statement.parameter_types = statement.parameter_types[:_MAX_PARAMETER_TYPES_BYTES]

    # ---- Fault injection

    def intercept_request(self, request: FrontendMessage, now: float, out: list[Command]) -> bytes | None:
        mode = self._read_only_mode
        if mode is None:
            replacement = self._replace_request(request, now, out)
            toxic = self._read_only_toxic
            if (
                toxic
                and toxic.read_only_effect
                and replacement is None
                and request.kind in (FrontendType.QUERY, FrontendType.BIND)
            ):
                # The client has pipelined this statement behind a response that began before the fault.
                toxic.read_only_effect.add(MissCause.POSSIBLE_WRITE)
            return replacement
        if mode.has_missed_requests:
            mode.expect_earlier_responses(self.command_timer.pending_count)
        sql = self._bound_sql(request) if request.kind == FrontendType.BIND else None
        self.pipeline.emit(UPSTREAM, None, mode.before_message(request.kind, sql), now, out)
        replacement = self._replace_request(request, now, out)
        if request.kind != FrontendType.QUERY:
            return replacement
        if replacement is not None:
            return postgres_codec.encode_query(mode.rewrite_query(replacement[postgres_codec.HEADER_BYTES : -1]))
        if request.whole_query is None:
            self.pipeline.emit(UPSTREAM, None, mode.before_long_query(), now, out)
            return None
        self._track_message(request.kind, request.body)
        return postgres_codec.encode_query(mode.rewrite_query(request.whole_query))

    def _bound_sql(self, bind: FrontendMessage) -> bytes | None:
        statement = self._prepared_statements.get(bind.body.partition(b"\0")[2].partition(b"\0")[0])
        return None if statement is None else statement.sql

    def _replace_request(self, request: FrontendMessage, now: float, out: list[Command]) -> bytes | None:
        """Return what the server receives instead of a refused request or a state query, or None."""
        portal = b""
        self._skipping_until_sync = self._skipping_until_sync and request.kind not in (
            FrontendType.SYNC,
            FrontendType.QUERY,
        )
        if postgres_codec.is_startup_message(request):
            if (error := self.injected_error(PostgresRequest("", is_startup=True))) is not None:
                self.command_timer.on_request(_CONNECT_OPERATION)
                self.command_timer.on_response(failed=True)
                self._send_error(error, now, out)
                return b""
            self._unasked_toxics = []  # The session is newer than these toxics.
            if self.toxics and self._backend_reader is None:
                self._backend_reader = BackendReader()  # The server has not sent any message yet.
            return None
        if not self.toxics:
            return None
        if (replacement := self._rewrite_state_query(request)) is not None:
            self._track_message(request.kind, request.body)
            return replacement
        if request.kind == FrontendType.QUERY:
            sql = request.body.partition(b"\0")[0]
        elif request.kind == FrontendType.BIND:
            portal = request.body.partition(b"\0")[0]
            sql = self._bound_sql(request) or b""
        else:
            return None
        if (
            self._backend_reader is None
            or self._skipping_until_sync
            or len(self._errors_by_marker) >= limits.MAX_PIPELINED_REQUESTS
            or not sql
            or (error := self.injected_error(PostgresRequest(sql.decode(errors="replace")))) is None
        ):
            return None
        self._skipping_until_sync = request.kind == FrontendType.BIND
        self._track_message(request.kind, request.body)
        self._marker_count += 1
        self._errors_by_marker[self._marker_count] = error
        marker = b"raftchaos_fault_%d" % self._marker_count
        if statement_name(sql) in ("commit", "end"):
            return _failing_commit(request.kind, portal, marker + b"_commit")
        return (
            postgres_codec.encode_query(marker)
            if request.kind == FrontendType.QUERY
            else postgres_codec.encode_bind(portal, marker)
        )

    def _rewrite_state_query(self, request: FrontendMessage) -> bytes | None:
        """Return the message to send in place of a query about the server's state, or None to keep the query.

        A fault replaces such a query to make the server look like a standby. A named prepared statement is never
        replaced, because it would keep returning the fake result after the fault has been reverted.
        """
        if request.kind not in (FrontendType.QUERY, FrontendType.PARSE) or not postgres_codec.has_complete_body(
            request
        ):
            return None
        if request.kind == FrontendType.PARSE and not request.body.startswith(b"\0"):
            return None
        # A Parse message begins with the statement's name. The name is empty here, so only its terminator is skipped.
        sql_start = 1 if request.kind == FrontendType.PARSE else 0
        sql, _, parameter_types = request.body[sql_start:].partition(b"\0")
        if not sql.isascii() or (replacement_sql := self.injected_state(PostgresRequest(sql.decode()))) is None:
            return None
        return (
            postgres_codec.encode_query(replacement_sql)
            if request.kind == FrontendType.QUERY
            else postgres_codec.encode_parse(parameter_types, replacement_sql)
        )

    def _toggle_standby(self) -> bytes:
        """Switch between reporting a primary and a standby, and return the ParameterStatus message that says so."""
        self._reported_standby = not self._reported_standby
        return postgres_codec.encode_parameter_status(b"in_hot_standby", b"on" if self._reported_standby else b"off")

    def _should_report_standby(self) -> bool:
        """Return whether an active fault makes the server look like a hot standby."""
        return self.injected_state(PostgresRequest("", is_idle=True)) is not None

    def on_server_data(self, data: bytes, now: float, out: list[Command]) -> None:
        if self._read_only_mode is not None:
            data = self._read_only_mode.hide_replies(data)
        # The answer to a request for encryption is a single byte, not a message.
        if self.calls.is_active and not self._encryption_requested:
            for piece in self._reported_calls.split_replies(data, now):
                self._on_server_piece(piece, now, out)
        elif data:
            self._on_server_piece(data, now, out)
        self._apply_toxics(now, out)

    def _on_server_piece(self, data: bytes, now: float, out: list[Command]) -> None:
        self._track_responses(data)
        if self._backend_reader is None:
            self.forward(DOWNSTREAM, data, now, out)
            return
        if (
            len(data) >= READY_FOR_QUERY_BYTES
            and self._responses.server_is_ready
            and self._reported_standby != self._should_report_standby()
        ):
            # Announce the change between primary and standby just before the final ReadyForQuery.
            self._forward_replacing_errors(self._backend_reader, data[:-READY_FOR_QUERY_BYTES], now, out)
            status_message = self._toggle_standby() if self._backend_reader.at_message_boundary else b""
            self.pipeline.emit(DOWNSTREAM, None, status_message, now, out)
            data = data[-READY_FOR_QUERY_BYTES:]
        self._forward_replacing_errors(self._backend_reader, data, now, out)
        if self._responses.has_answered_everything and self._backend_reader.at_message_boundary:
            self._errors_by_marker.clear()  # The server has skipped these statements after an error of its own.
        if not self._needs_backend_parsing:
            self._set_backend_parsing(now, out, enabled=False)

    def _forward_replacing_errors(self, reader: BackendReader, data: bytes, now: float, out: list[Command]) -> None:
        """Forward the server's data, replacing each error that quotes a marker with the fault's error."""
        fragments = list(reader.feed(data))
        markers = [_MARKER.search(fragment.data) if fragment.is_error else None for fragment in fragments]
        for fragment, marker, next_marker in zip(fragments, markers, [*markers[1:], None], strict=False):
            output = fragment.data
            if next_marker and next_marker[2]:  # Group 2 is the suffix "_commit".
                # The client must not see the result of the ROLLBACK that replaced its COMMIT.
                output = output.removesuffix(_ROLLBACK_COMPLETE).removesuffix(_PARSE_AND_BIND_COMPLETE)
            if fragment.is_error and _READ_ONLY_SQLSTATE in output:
                self._count_refused_write()
            error = self._errors_by_marker.pop(int(marker[1]), None) if marker else None
            self.forward(DOWNSTREAM, output if error is None else b"", now, out, length=len(fragment.data))
            if error is not None:
                self._send_error(error, now, out)

    def _count_refused_write(self) -> None:
        toxic = self._read_only_toxic
        if toxic is not None and toxic.read_only_effect is not None:
            toxic.read_only_effect.add_affected("statements")
            self.calls.mark_affected(self.calls.current[DOWNSTREAM], toxic)

    def _send_error(self, error: bytes, now: float, out: list[Command]) -> None:
        """Send an error to the client, and close the connection if the error is fatal."""
        self.pipeline.emit(DOWNSTREAM, None, error, now, out)
        if _FATAL_SEVERITY in error:
            self.close_mode = CloseMode.CLOSE


def _failing_commit(message_kind: bytes, portal: bytes, marker: bytes) -> bytes:
    """Return the replacement for the Query or Bind of a COMMIT. Like a real failed COMMIT, it ends the transaction."""
    if message_kind == FrontendType.QUERY:
        return postgres_codec.encode_query(b"ROLLBACK; SELECT " + marker)
    no_parameter_types = bytes(2)
    return (
        postgres_codec.encode_parse(no_parameter_types, b"ROLLBACK")
        + postgres_codec.encode_bind(portal, b"")
        + postgres_codec.encode_execute(portal)
        + postgres_codec.encode_bind(portal, marker)
    )

"""The protocol filter for PostgreSQL, which makes statements fail with a chosen error.

To fail a statement, the filter replaces it with an invalid one that contains a unique *marker*. The server quotes the
marker in its ErrorResponse, and the filter replaces that response with the fault's error. Because the statement really
fails, the server itself aborts the transaction, skips the rest of a pipeline and reports the correct transaction
status. See https://www.postgresql.org/docs/current/protocol-flow.html.

A *toxic* is the state and behavior of one fault on one connection. The *frontend* is the client, and the *backend* is
the server. UPSTREAM is the direction from the client to the server, and DOWNSTREAM the opposite. Methods do no I/O:
they append commands, such as "send these bytes", to the list `out`.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import ClassVar, Final, NamedTuple

from raftchaos import limits
from raftchaos.core.stats.operations import OTHER_OPERATIONS
from raftchaos.model.state.call_units import CallUnit
from raftchaos.model.state.coverage import MissCause
from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM, CloseMode, Command
from raftchaos.proxy.engine.pipeline import Pipeline
from raftchaos.proxy.engine.toxic import Toxic
from raftchaos.proxy.protocols.postgres import codec as postgres_codec
from raftchaos.proxy.protocols.postgres.calls import PostgresCalls
from raftchaos.proxy.protocols.postgres.codec import BackendReader, FrontendMessage, FrontendReader
from raftchaos.proxy.protocols.request_response import ProtocolError, RequestResponseFilter
from raftchaos.proxy.protocols.sql_names import statement_name

_MAX_PREPARED_STATEMENTS: Final = 1_000  # Beyond this number, the least recently used one is forgotten.
_MARKER: Final = re.compile(rb"raftchaos_fault_(\d+)(_commit)?")
_ROLLBACK_COMPLETE: Final = b"C\0\0\0\x0dROLLBACK\0"
_PARSE_AND_BIND_COMPLETE: Final = b"1\0\0\0\x042\0\0\0\x04"
_APPLICATION_NAME: Final = re.compile(rb"\0application_name\0([^\0]*)")
_FATAL_SEVERITY: Final = b"\0VFATAL\0"
_ERROR_SEVERITY: Final = b"\0VERROR\0C"
_OVERLAP_BYTES: Final = len(_ERROR_SEVERITY) - 1
"""The number of bytes kept from the end of each read, so that a pattern that spans two reads is still found."""
_ERROR_SEARCH_BYTES: Final = 8 * 1024  # Only this many bytes at the end of a read are searched for errors.
_READY_FOR_QUERY_BYTES: Final = len(postgres_codec.READY_FOR_QUERY_HEADER) + 1
_CONNECT_OPERATION: Final = "connect"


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
        "_prepared_statements",
        "_reported_calls",
        "_reported_standby",
        "_response_failed",
        "_server_tail",
        "_skipping_until_sync",
    )

    protocol: ClassVar[str] = "postgresql"
    call_unit = CallUnit.QUERIES

    def __init__(self, pipeline: Pipeline) -> None:
        self._frontend_reader = FrontendReader()
        super().__init__(pipeline, self._frontend_reader)
        self._backend_reader: BackendReader | None = None  # None while the server's messages are not parsed.
        self._server_tail = b""  # The last few bytes from the server.
        self._encryption_requested = False  # If set, the server's next byte accepts or declines encryption.
        # Maps the name of each prepared statement to its SQL text and its operation name, which is its label in the
        # statistics. The least recently used statement comes first.
        self._prepared_statements: dict[bytes, tuple[bytes, str]] = {}
        # The operation name of the last Bind, which the next Sync records in the statistics. It is None after the end
        # of COPY data, because an earlier Sync has already recorded the COPY.
        self._bound_name: str | None = ""
        self._response_failed = False  # Whether the current response contains an error.
        # Maps each marker's number to the error that the client receives in place of the server's error.
        self._errors_by_marker: dict[int, bytes] = {}
        self._marker_count = 0
        # Whether the filter has told the client that the server is a hot standby.
        self._reported_standby = False
        # Whether the server discards messages until the next Sync, because of an error.
        self._skipping_until_sync = False
        self._reported_calls = PostgresCalls(self.calls, 0, in_transaction=False)

    @property
    def has_pending_work(self) -> bool:
        return super().has_pending_work or bool(self._errors_by_marker) or self._reported_standby

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        """Replace the active toxics. If the session is idle, a new toxic can send it an error immediately."""
        previous_toxics = self.toxics
        super().set_toxics(toxics, now, out)
        if not self.toxics:
            if not (self._errors_by_marker or self._reported_standby):
                self._set_backend_parsing(now, out, enabled=False)
        elif self._backend_reader is None and self._server_is_ready:
            self._set_backend_parsing(now, out, enabled=True)
        for toxic in self.toxics:
            if (
                toxic not in previous_toxics
                and self._server_is_ready
                and (error := toxic.refuse(PostgresRequest("", is_idle=True))) is not None
            ):
                self._send_error(error, now, out)

    def skippable_bytes(self, direction: int) -> int:
        """Return how many bytes may bypass the filter: the rest of the client's message, except its last byte."""
        return self._frontend_reader.remaining_bytes - 1 if direction == UPSTREAM else 0

    def on_skipped(self, direction: int, count: int) -> None:
        self._frontend_reader.remaining_bytes -= count

    @property
    def _server_is_ready(self) -> bool:
        """Whether the server's last message was ReadyForQuery, so that its next byte starts a message."""
        return self._server_tail[-_READY_FOR_QUERY_BYTES:-1] == postgres_codec.READY_FOR_QUERY_HEADER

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
        in_transaction = self._server_is_ready and not self._server_tail.endswith(b"I")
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
        previous_tail = self._server_tail
        self._server_tail = (previous_tail + data[-_OVERLAP_BYTES:])[-_OVERLAP_BYTES:]
        if len(self.command_timer.pending_requests) > 1:  # In a pipeline, responses can end anywhere in the data.
            *responses, remainder = (previous_tail + data).split(postgres_codec.READY_FOR_QUERY_HEADER)
            # A response that ended within the previous read has already been counted.
            del responses[: previous_tail[:-1].count(postgres_codec.READY_FOR_QUERY_HEADER)]
            if responses and not remainder:  # The status byte of the last ReadyForQuery has not arrived yet.
                remainder = responses.pop()
            for response in responses:
                self._on_response_complete(failed=_ERROR_SEVERITY in response)
            self._response_failed = self._response_failed or _ERROR_SEVERITY in remainder
            return
        self._response_failed = self._response_failed or _ERROR_SEVERITY in previous_tail + data[-_ERROR_SEARCH_BYTES:]
        if self._server_is_ready:
            self._on_response_complete(failed=False)

    def _on_response_complete(self, *, failed: bool) -> None:
        self.command_timer.on_response(failed=failed or self._response_failed)
        self._response_failed = False

    def on_request_forwarded(self, request: FrontendMessage) -> None:
        if request.kind:
            self._track_message(*request)
        elif postgres_codec.is_startup_message(request):
            self.command_timer.on_request(_CONNECT_OPERATION)
            if application_name := _APPLICATION_NAME.search(request.body):
                self.calls.client_library = application_name[1]
        else:
            self._encryption_requested = True

    def _track_message(self, kind: bytes, body: bytes) -> None:
        """Update the prepared statements and the latency timer for a message from the client.

        Each Query and each Sync gets one response. All statements between two Syncs therefore count as one operation,
        which is named after the last of them.
        """
        if kind == b"B":  # Bind
            prepared_name = body.split(b"\0", 2)[1] if b"\0" in body else b""
            if (sql_and_name := self._prepared_statements.pop(prepared_name, None)) is not None:
                # Reinserting marks it as recently used.
                self._prepared_statements[prepared_name] = sql_and_name
            self._bound_name = OTHER_OPERATIONS if sql_and_name is None else sql_and_name[1]
        elif kind == b"S":  # Sync
            if self._bound_name is not None:
                self.command_timer.on_request(self._bound_name)
            self._bound_name = ""
        elif kind == b"P":  # Parse
            prepared_name, _, remainder = body.partition(b"\0")
            sql = remainder.partition(b"\0")[0]
            self._prepared_statements[prepared_name] = sql, statement_name(sql)
            if len(self._prepared_statements) > _MAX_PREPARED_STATEMENTS:
                del self._prepared_statements[next(iter(self._prepared_statements))]
        elif kind in b"QF":  # Query or FunctionCall
            # An empty name keeps a FunctionCall out of the statistics.
            self.command_timer.on_request(statement_name(body) if kind == b"Q" else "")
            self._bound_name = ""
        elif kind in b"cf":  # CopyDone or CopyFail
            self._bound_name = None

    # ---- Fault injection

    def intercept_request(self, request: FrontendMessage, now: float, out: list[Command]) -> bytes | None:
        portal = b""
        self._skipping_until_sync = self._skipping_until_sync and request.kind not in (b"S", b"Q")
        if postgres_codec.is_startup_message(request):
            if (error := self.injected_error(PostgresRequest("", is_startup=True))) is not None:
                self.command_timer.on_request(_CONNECT_OPERATION)
                self.command_timer.on_response(failed=True)
                self._send_error(error, now, out)
                return b""
            if self.toxics and self._backend_reader is None:
                self._backend_reader = BackendReader()  # The server has not sent any message yet.
            return None
        if (replacement := self._rewrite_state_query(request)) is not None:
            self._track_message(*request)
            return replacement
        if request.kind == b"Q":
            sql = request.body.partition(b"\0")[0]
        elif request.kind == b"B":
            portal, _, remainder = request.body.partition(b"\0")
            prepared_name, _, _ = remainder.partition(b"\0")
            sql, _ = self._prepared_statements.get(prepared_name, (b"", ""))
        else:
            return None
        if (
            self._backend_reader is None
            or self._skipping_until_sync
            # Limit the stored errors. If the server skips a statement, it never quotes that statement's marker, so the
            # stored error is never removed.
            or len(self._errors_by_marker) >= limits.MAX_PIPELINED_REQUESTS
            or not sql
            or (error := self.injected_error(PostgresRequest(sql.decode(errors="replace")))) is None
        ):
            return None
        self._skipping_until_sync = request.kind == b"B"
        self._track_message(*request)
        self._marker_count += 1
        self._errors_by_marker[self._marker_count] = error
        marker = b"raftchaos_fault_%d" % self._marker_count
        if statement_name(sql) in ("commit", "end"):
            return _failing_commit(request.kind, portal, marker + b"_commit")
        return (
            postgres_codec.encode_query(marker) if request.kind == b"Q" else postgres_codec.encode_bind(portal, marker)
        )

    def _rewrite_state_query(self, request: FrontendMessage) -> bytes | None:
        """Return the message to send in place of a query about the server's state, or None to keep the query.

        A fault replaces such a query to make the server look like a standby. A named prepared statement is never
        replaced, because it would keep returning the fake result after the fault has been reverted.
        """
        if request.kind not in (b"Q", b"P") or not postgres_codec.has_complete_body(request):
            return None
        if request.kind == b"P" and not request.body.startswith(b"\0"):
            return None
        # A Parse message begins with the statement's name. The name is empty here, so only its terminator is skipped.
        sql_start = 1 if request.kind == b"P" else 0
        sql, _, parameter_types = request.body[sql_start:].partition(b"\0")
        if not sql.isascii() or (replacement_sql := self.injected_state(PostgresRequest(sql.decode()))) is None:
            return None
        return (
            postgres_codec.encode_query(replacement_sql)
            if request.kind == b"Q"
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
        # The answer to a request for encryption is a single byte, not a message.
        if self.calls.is_active and not self._encryption_requested:
            for piece in self._reported_calls.split_replies(data, now):
                self._on_server_piece(piece, now, out)
        else:
            self._on_server_piece(data, now, out)

    def _on_server_piece(self, data: bytes, now: float, out: list[Command]) -> None:
        self._track_responses(data)
        if self._backend_reader is None:
            self.forward(DOWNSTREAM, data, now, out)
            if self._server_is_ready and self.toxics:
                self._backend_reader = BackendReader()
            return
        if (
            len(data) >= _READY_FOR_QUERY_BYTES
            and self._server_is_ready
            and self._reported_standby != self._should_report_standby()
        ):
            # Announce the change between primary and standby just before the final ReadyForQuery.
            self._forward_replacing_errors(self._backend_reader, data[:-_READY_FOR_QUERY_BYTES], now, out)
            status_message = self._toggle_standby() if self._backend_reader.at_message_boundary else b""
            self.pipeline.emit(DOWNSTREAM, None, status_message, now, out)
            data = data[-_READY_FOR_QUERY_BYTES:]
        self._forward_replacing_errors(self._backend_reader, data, now, out)
        if not (self._errors_by_marker or self.toxics or self._reported_standby):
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
            error = self._errors_by_marker.pop(int(marker[1]), None) if marker else None
            self.forward(DOWNSTREAM, output if error is None else b"", now, out, length=len(fragment.data))
            if error is not None:
                self._send_error(error, now, out)

    def _send_error(self, error: bytes, now: float, out: list[Command]) -> None:
        """Send an error to the client, and close the connection if the error is fatal."""
        self.pipeline.emit(DOWNSTREAM, None, error, now, out)
        if _FATAL_SEVERITY in error:
            self.close_mode = CloseMode.CLOSE


def _failing_commit(message_kind: bytes, portal: bytes, marker: bytes) -> bytes:
    """Return the replacement for the Query or Bind of a COMMIT. Like a real failed COMMIT, it ends the transaction."""
    if message_kind == b"Q":
        return postgres_codec.encode_query(b"ROLLBACK; SELECT " + marker)
    no_parameter_types = bytes(2)
    return (
        postgres_codec.encode_parse(no_parameter_types, b"ROLLBACK")
        + postgres_codec.encode_bind(portal, b"")
        + postgres_codec.encode_execute(portal)
        + postgres_codec.encode_bind(portal, marker)
    )

"""The protocol filter for MySQL and MariaDB, which tracks statements and injects ERR packets.

The filter recognizes the start of a command by the packet's sequence ID, which is 0. It splits the server's data into
responses only during the login and under a fault. It can then replace a response, and hide those to the statements that
it has added, even if the client sends several commands without waiting.

Methods do no I/O: they append instructions, such as "send these bytes", to the list `out`.
"""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar, Final, NamedTuple

from raftchaos.common import limits
from raftchaos.measurements.call_units import CallUnit
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, CloseMode, Command
from raftchaos.proxy.protocols.base import SessionState
from raftchaos.proxy.protocols.mysql import codec
from raftchaos.proxy.protocols.mysql.calls import MySqlCalls, client_library
from raftchaos.proxy.protocols.mysql.codec import ERR, HEADER_BYTES, Packet, PacketReader, ResponseFormat
from raftchaos.proxy.protocols.mysql.commands import CommandTracker
from raftchaos.proxy.protocols.mysql.read_only import SET_READ_ONLY, ReadOnlyMode, may_hide_write
from raftchaos.proxy.protocols.request_response import RequestResponseFilter
from raftchaos.proxy.protocols.sql_calls import MAX_QUERY_BYTES
from raftchaos.proxy.protocols.sql_names import statement_name
from raftchaos.proxy.protocols.sql_statements import split_statements
from raftchaos.proxy.results.coverage import MissCause
from raftchaos.proxy.toxics.pipeline import Pipeline
from raftchaos.proxy.toxics.toxic import Toxic

_READ_ONLY_TRANSACTION: Final = ERR + (1792).to_bytes(2, "little")


class MySqlRequest(NamedTuple):
    """The client activity that a toxic can answer with the payload of an ERR packet."""

    statement: str
    """The start of the statement, or "" for a login."""
    is_mariadb: bool


@dataclass(slots=True)
class _Response:
    """A response that the client or the filter is waiting for."""

    parser: codec.ResponseParser | None
    """The parser, or None if the server has not received the command."""
    error: bytes | None = None
    """The payload that the client receives instead of an OK packet."""
    added_sql: bytes = b""
    """The statement, if the filter has added it. The client does not receive its response."""
    may_write: bool = False
    """Whether the statement may write although its keywords do not say so."""


class MySqlFilter(RequestResponseFilter):
    """Follows one MySQL connection, and injects errors into it.

    Two queues follow the responses. `_commands` always runs, and sees only what the client sends and receives.
    `_responses` has the server's view, in the order of the commands. It is either empty or lists every outstanding
    response, so a command cannot be intercepted while an unlisted response is still to come.
    """

    __slots__ = (
        "_capabilities",
        "_commands",
        "_greeting",
        "_handshake_response_seen",
        "_hides_packet",
        "_packet_reader",
        "_read_only_mode",
        "_read_only_toxic",
        "_relayed_bytes",
        "_reported_calls",
        "_responses",
        "_server_reader",
    )

    protocol: ClassVar[str] = "mysql"
    call_unit = CallUnit.QUERIES

    def __init__(self, pipeline: Pipeline) -> None:
        self._packet_reader = PacketReader()
        super().__init__(pipeline, self._packet_reader)
        self._greeting = b""  # The server's first packet.
        self._capabilities = 0
        self._handshake_response_seen = False
        self._commands = CommandTracker(self.command_timer)
        self._responses: deque[_Response] = deque()  # Empty while responses are not parsed.
        self._server_reader = PacketReader()
        self._relayed_bytes = 0  # The number of bytes in the buffer of `_server_reader` that the client already has.
        self._hides_packet = False  # Whether the rest of the server's current packet is withheld.
        self._read_only_toxic: Toxic | None = None
        self._read_only_mode: ReadOnlyMode | None = None
        self._reported_calls: MySqlCalls | None = None  # None until a fault needs calls.

    @property
    def session_state(self) -> SessionState:
        is_sending = self._packet_reader.remaining_bytes or self._packet_reader.buffer
        is_waiting = self._responses or not self._handshake_response_seen
        return SessionState.IN_USE if is_sending or is_waiting or not self._commands.is_idle else SessionState.IDLE

    @property
    def has_pending_work(self) -> bool:
        # A login is also followed passively, so that it can be refused by a fault that starts in its course.
        awaits_response = bool(self._responses) and not self._awaits_login_result
        is_read_only = self._read_only_mode is not None and self._read_only_mode.is_set
        return super().has_pending_work or awaits_response or is_read_only or bool(self.unsent_bytes(DOWNSTREAM))

    @property
    def _awaits_login_result(self) -> bool:
        parser = self._responses[0].parser if len(self._responses) == 1 else None
        return parser is not None and parser.format is ResponseFormat.LOGIN

    @property
    def _is_mariadb(self) -> bool:
        return b"MariaDB" in self._greeting

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        if not (self.toxics or self.has_pending_work):
            self._read_only_mode = None  # It has not seen the responses since the previous fault.
        super().set_toxics(toxics, now, out)
        self._packet_reader.max_parsed_bytes = MAX_QUERY_BYTES if self.calls.is_active else codec.MAX_PARSED_BYTES
        if not self.calls.is_active:
            self._reported_calls = None
        self._read_only_toxic = next((toxic for toxic in self.toxics if toxic.read_only_effect is not None), None)

    def is_full(self, direction: int) -> bool:
        return direction == UPSTREAM and len(self._responses) > limits.MAX_PIPELINED_REQUESTS

    def unsent_bytes(self, direction: int) -> bytes:
        if direction == DOWNSTREAM:
            return self._server_reader.buffer[self._relayed_bytes :]
        return super().unsent_bytes(direction)

    def flush_partial(self, direction: int, now: float, out: list[Command]) -> None:
        """Relay the start of a command, unless the access mode may have to be restored ahead of it."""
        if self._read_only_mode is None or not self.has_pending_work:
            super().flush_partial(direction, now, out)

    def skippable_bytes(self, direction: int) -> int:
        """Return how many bytes may bypass the filter: the rest of the client's packet, except its last byte."""
        return self._packet_reader.remaining_bytes - 1 if direction == UPSTREAM else 0

    def on_skipped(self, direction: int, count: int) -> None:
        self._packet_reader.remaining_bytes -= count

    # ---- Tracking

    def parse_passively(self, direction: int, data: bytes) -> None:
        if direction == UPSTREAM:
            reader = self._packet_reader
            size = len(data) - HEADER_BYTES
            # Most reads are exactly one short COM_QUERY, which does not need the packet reader.
            is_query = size < codec.MAX_PARSED_BYTES and data[:5] == (size & 0xFFFF).to_bytes(4, "little") + b"\3"
            is_between_commands = not (reader.remaining_bytes or reader.buffer or reader.is_wrapping_around)
            if is_query and is_between_commands and self._handshake_response_seen:
                sql = codec.query_text(data[HEADER_BYTES:], self._capabilities)
                self._commands.on_statement(statement_name(sql, mysql=True))
            else:
                self.observe_requests(data)
        elif not self._handshake_response_seen:
            self._greeting = (self._greeting + data)[: codec.MAX_PARSED_BYTES]
        else:
            self._commands.on_response_data(data)
            if self._responses:
                for fragment in self._server_reader.feed(data):
                    parser = self._responses[0].parser if self._responses else None
                    if parser is not None and fragment.request and parser.is_last(fragment.request.payload):
                        self._responses.popleft()
                self._relayed_bytes = len(self._server_reader.buffer)

    def on_request_forwarded(self, request: Packet) -> None:
        if not self._handshake_response_seen:
            self._handshake_response_seen = True
            self._capabilities = codec.negotiate_capabilities(self._greeting[HEADER_BYTES:], request.payload)
            self._responses.append(_Response(codec.ResponseParser(ResponseFormat.LOGIN, self._capabilities)))
            self.calls.client_library = client_library(request.payload)
            self.calls.login = codec.read_login(request.payload, self._capabilities)
        elif request.sequence_id == 0:
            self._commands.on_command(request.payload, self._capabilities)

    def _executed_sql(self, request: Packet) -> bytes:
        """Return the start of the SQL text that the packet executes, or b"" if there is none or it is unknown."""
        if request.sequence_id or not self._handshake_response_seen:
            return b""
        return self._commands.executed_sql(request.payload, self._capabilities)

    # ---- Calls

    def start_reporting_calls(self) -> None:
        self._reported_calls = MySqlCalls(self.calls, self._commands, self._capabilities)

    def report_request(self, request: Packet, data: bytes, now: float) -> None:
        if self._reported_calls is None:
            return
        if not self._handshake_response_seen:
            self._reported_calls.on_login(data, now)
        elif not request.sequence_id:  # Otherwise, the packet continues a login, or is part of a file.
            self._reported_calls.on_command(request.payload, data, self._capabilities, now)

    # ---- Fault injection

    def intercept_request(self, request: Packet, now: float, out: list[Command]) -> bytes | None:
        command = request.payload[:1]
        expected_format = codec.response_format(command)
        if request.sequence_id or not self._handshake_response_seen or expected_format is None:
            return None
        if not (self.toxics or self.has_pending_work):
            return None
        sql = self._executed_sql(request)
        query = MySqlRequest(sql.decode(errors="replace"), self._is_mariadb)
        response = _Response(codec.ResponseParser(expected_format, self._capabilities))
        if not self._responses and self._commands.awaits_response:
            # The client has pipelined this command behind one from before the fault, whose response is not parsed.
            if self._read_only_toxic is not None and self._read_only_toxic.read_only_effect is not None:
                self._read_only_toxic.read_only_effect.add(MissCause.POSSIBLE_WRITE)
            return None
        # A fault can replace a query about the server's state, such as `read_only`, with SQL that returns a fake
        # result.
        if command == codec.COM_QUERY and sql and (replacement_sql := self.injected_state(query)) is not None:
            self.on_request_forwarded(request)
            self._responses.append(response)
            return codec.encode_query(replacement_sql, self._capabilities)
        response.error = self.injected_error(query) if sql else None
        if response.error is None:
            self._set_access_mode(request, sql, response, now, out)
            self._responses.append(response)
            return None
        name = statement_name(sql, mysql=True)
        self._commands.on_statement(name)
        self._responses.append(response)
        if response.error.startswith(codec.DEADLOCK) or name == "commit":
            # A real deadlock or failed COMMIT rolls back the transaction.
            return codec.encode_query(b"ROLLBACK", self._capabilities)
        response.parser = None
        self._deliver(self._take_local_errors(), now, out)
        return b""

    def _set_access_mode(
        self, request: Packet, sql: bytes, response: _Response, now: float, out: list[Command]
    ) -> None:
        """Send the statements that make the command read-only, or that undo this after the fault."""
        is_active = self._read_only_toxic is not None
        if is_active and self._read_only_mode is None:
            self._read_only_mode = ReadOnlyMode(is_mariadb=self._is_mariadb)
        mode = self._read_only_mode
        if mode is None:
            return
        texts = None
        if request.payload[:1] in (codec.COM_QUERY, *codec.EXECUTE_COMMANDS):
            texts = [statement.text for statement in split_statements(sql, mysql=True)]
            if len(request.payload) == self._packet_reader.max_parsed_bytes and request.payload[:1] == codec.COM_QUERY:
                texts.append("")  # More statements may follow in the part that is not read.
            response.may_write = may_hide_write(texts)
        for added_sql in mode.before_command(sql, texts, is_active=is_active, is_pipelined=bool(self._responses)):
            parser = codec.ResponseParser(ResponseFormat.RESULTS, self._capabilities)
            self._responses.append(_Response(parser, added_sql=added_sql))
            self.pipeline.emit(UPSTREAM, None, codec.encode_query(added_sql, self._capabilities), now, out)
        if not (is_active or mode.is_set or any(earlier.added_sql == SET_READ_ONLY for earlier in self._responses)):
            self._read_only_mode = None

    def on_server_data(self, data: bytes, now: float, out: list[Command]) -> None:
        reader = self._server_reader
        if not self._handshake_response_seen:
            self.parse_passively(DOWNSTREAM, data)
            self.pipeline.emit(DOWNSTREAM, None, data, now, out)
            return
        if not (self._responses or reader.buffer or reader.remaining_bytes):
            self._deliver(data, now, out)
            return
        pieces = []
        for fragment in reader.feed(data):
            already_sent = min(self._relayed_bytes, len(fragment.data))
            self._relayed_bytes -= already_sent
            pending_count = len(self._responses)
            if fragment.request is not None:
                replacement = self._on_server_packet(fragment.request, can_replace=not already_sent)
                self._hides_packet = replacement is not None
                pieces.append(replacement or b"")
            if not self._hides_packet:
                pieces.append(fragment.data[already_sent:])
            if len(self._responses) < pending_count:
                self._deliver(b"".join(pieces), now, out)
                pieces = []
            if not reader.remaining_bytes:
                pieces.append(self._take_local_errors())
        self._deliver(b"".join(pieces), now, out)

    def _on_server_packet(self, packet: Packet, *, can_replace: bool) -> bytes | None:
        """Return what the client receives instead of a packet, or None if it receives the packet."""
        if not self._responses or (parser := self._responses[0].parser) is None:
            return None
        response = self._responses[0]
        if not parser.is_last(packet.payload):
            return b"" if response.added_sql else None
        self._responses.popleft()
        failed = packet.payload[:1] == ERR
        # If ROLLBACK has failed, the client must not be told that its transaction is gone.
        error = None if failed else response.error
        if self._read_only_mode is not None:
            error = self._track_access_mode(self._read_only_mode, response, parser.status, packet.payload) or error
        if response.added_sql:
            return b""
        # To reject a login, wait until the server accepts it and then replace its OK packet. Interrupting the login
        # earlier could get the proxy's host blocked, because servers block hosts that abort too many logins.
        if parser.format is ResponseFormat.LOGIN and not failed and can_replace:
            error = self.injected_error(MySqlRequest("", self._is_mariadb))
            self.close_mode = None if error is None else CloseMode.CLOSE
        return None if error is None else codec.encode_packet(packet.sequence_id, error)

    def _track_access_mode(
        self, mode: ReadOnlyMode, response: _Response, status: int | None, last_payload: bytes
    ) -> bytes | None:
        """Record the end of a response, and return a replica's error if the server has refused to write."""
        toxic = self._read_only_toxic
        effect = None if toxic is None else toxic.read_only_effect
        failed = last_payload[:1] == ERR
        if response.added_sql == SET_READ_ONLY:
            mode.on_set_response(failed=failed)
        elif effect is not None and response.added_sql and failed:
            effect.add(MissCause.POSSIBLE_WRITE)
        if effect is not None and response.may_write and mode.is_writable and not failed:
            effect.add(MissCause.POSSIBLE_WRITE)
        if last_payload.startswith(codec.DEADLOCK):
            status = 0
        if status is not None:
            mode.on_status(status)
        if not last_payload.startswith(_READ_ONLY_TRANSACTION):
            return None
        if toxic is not None and effect is not None:
            effect.add_affected("statements")
            self.calls.mark_affected(self.calls.current[DOWNSTREAM], toxic)
        return codec.read_only_error(is_mariadb=self._is_mariadb)

    def _take_local_errors(self) -> bytes:
        """Return the errors for the commands that the server never received, once it is their turn."""
        packets = b""
        while self._responses and self._responses[0].parser is None and not self._server_reader.remaining_bytes:
            packets += codec.encode_packet(1, self._responses.popleft().error or b"")
        return packets

    def _deliver(self, data: bytes, now: float, out: list[Command]) -> None:
        if data:
            self._commands.on_response_data(data)
            for piece in [data] if self._reported_calls is None else self._reported_calls.split_replies(data, now):
                self.pipeline.emit(DOWNSTREAM, None, piece, now, out)

"""The protocol filter for MySQL and MariaDB, which tracks statements and injects ERR packets.

Client and server take turns: each command gets one response. The filter can therefore answer any command with an error.
It recognizes the start of a command by the packet's sequence ID, which is 0. See
https://dev.mysql.com/doc/dev/mysql-server/latest/PAGE_PROTOCOL.html.

UPSTREAM is the direction from the client to the server, and DOWNSTREAM the opposite. Methods do no I/O: they append
instructions, such as "send these bytes", to the list `out`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import ClassVar, Final, NamedTuple

from raftchaos.model.scan.calls import CallProtocol
from raftchaos.model.state.call_units import CallUnit
from raftchaos.model.state.coverage import MissCause
from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM, CloseMode, Command
from raftchaos.proxy.engine.pipeline import Pipeline
from raftchaos.proxy.protocols.mysql import calls as mysql_calls
from raftchaos.proxy.protocols.request_response import ProtocolError, RequestFragment, RequestResponseFilter
from raftchaos.proxy.protocols.sql_calls import describe_statement
from raftchaos.proxy.protocols.sql_names import statement_name

_MAX_PARSED_BYTES: Final = 4 * 1024  # Only the start of a statement is read.
_MAX_PREPARED_STATEMENTS: Final = 1_000  # Beyond this number, the oldest one is forgotten.
_HEADER_BYTES: Final = 4  # Three bytes of length, and the sequence ID.
_MAX_OK_PREFIX_BYTES: Final = 32  # This covers an OK packet up to its status flags.

# Capability flags
_CLIENT_SSL = 0x800
_CLIENT_COMPRESS = 0x20
_CLIENT_ZSTD_COMPRESSION_ALGORITHM = 1 << 26

# Commands
_COM_QUERY = 0x03
_COM_STMT_PREPARE = 0x16
_COM_STMT_EXECUTE = 0x17
_COM_STMT_CLOSE = 0x19

# The first byte of a response's payload
_OK: Final = b"\0"
_ERR: Final = b"\xff"
_AUTH_SWITCH: Final = b"\xfe"

_ER_LOCK_DEADLOCK: Final = (1213).to_bytes(2, "little")
_ROLLBACK_PACKET: Final = b"\x09\0\0\0\x03ROLLBACK"


class ClientPacket(NamedTuple):
    """The start of a packet from the client."""

    sequence_id: int
    """The sequence ID, which is 0 for the first packet of a command."""
    payload: bytes


class PacketReader:
    """Splits a client's byte stream into packet fragments."""

    __slots__ = ("buffer", "remaining_bytes")

    def __init__(self) -> None:
        self.buffer = b""
        self.remaining_bytes = 0
        """The number of bytes of the current packet that have not been yielded yet."""

    def feed(self, data: bytes) -> Iterator[RequestFragment]:
        data = self.buffer + data
        self.buffer = b""
        offset = 0
        while offset < len(data):
            start = offset
            packet = None
            if not self.remaining_bytes:
                size = _HEADER_BYTES + int.from_bytes(data[offset : offset + 3], "little")
                parsed_end = offset + min(size, _HEADER_BYTES + _MAX_PARSED_BYTES)
                if len(data) < parsed_end:
                    break
                packet = ClientPacket(data[offset + 3], data[offset + _HEADER_BYTES : parsed_end])
                self.remaining_bytes = size
            consumed_bytes = min(self.remaining_bytes, len(data) - offset)
            self.remaining_bytes -= consumed_bytes
            offset += consumed_bytes
            yield RequestFragment(data[start:offset], packet)
        self.buffer = data[offset:]


class MySqlFilter(RequestResponseFilter):
    """Tracks the login, commands and prepared statements of one MySQL connection."""

    __slots__ = (
        "_awaits_login_result",
        "_handshake_response_seen",
        "_latest_ok_packet",
        "_packet_reader",
        "_pending_prepare",
        "_prepared_statements",
        "_replacement_response",
    )

    protocol: ClassVar[str] = "mysql"
    call_unit = CallUnit.QUERIES

    def __init__(self, pipeline: Pipeline) -> None:
        self._packet_reader = PacketReader()
        super().__init__(pipeline, self._packet_reader)
        self._handshake_response_seen = False
        self._awaits_login_result = False
        self._pending_prepare: bytes | None = None  # The SQL text of a COM_STMT_PREPARE that has no response yet.
        self._prepared_statements: dict[bytes, bytes] = {}  # The SQL text by statement ID.
        self._replacement_response: bytes | None = None  # Sent in place of the server's next response.
        self._latest_ok_packet = b""  # The start of its payload, which has the state of the transaction.

    @property
    def has_pending_work(self) -> bool:
        return super().has_pending_work or self._replacement_response is not None

    def skippable_bytes(self, direction: int) -> int:
        """Return how many bytes may bypass the filter: the rest of the client's packet, except its last byte."""
        return self._packet_reader.remaining_bytes - 1 if direction == UPSTREAM else 0

    def on_skipped(self, direction: int, count: int) -> None:
        self._packet_reader.remaining_bytes -= count

    def parse_passively(self, direction: int, data: bytes) -> None:
        if direction == UPSTREAM:
            reader = self._packet_reader
            size = len(data) - _HEADER_BYTES
            # Most reads are exactly one short COM_QUERY, which does not need the packet reader.
            is_single_query = size < _MAX_PARSED_BYTES and data[:5] == (size & 0xFFFF).to_bytes(4, "little") + b"\3"
            if is_single_query and self._handshake_response_seen and not (reader.remaining_bytes or reader.buffer):
                self.command_timer.on_request(statement_name(data[5:], mysql=True))
            else:
                self.observe_requests(data)
            return
        # `data[4:5]` is the first byte of the payload, after the packet header.
        self._awaits_login_result = self._awaits_login_result and data[4:5] != _OK
        if data[4:5] == _OK and self._pending_prepare is None:
            self._latest_ok_packet = data[_HEADER_BYTES:_MAX_OK_PREFIX_BYTES]
        if self.command_timer.pending_requests:
            # Rows are not parsed, so a command is timed until the first byte of its response.
            self.command_timer.on_response(failed=self._replacement_response is not None or data[4:5] == _ERR)
        if self._pending_prepare is not None:
            self._on_prepare_response(data)

    def _on_prepare_response(self, data: bytes) -> None:
        """Store the SQL text under its statement ID if the server has prepared the statement.

        The response is then COM_STMT_PREPARE_OK, whose payload begins with a zero byte and the four-byte ID.
        """
        sql = self._pending_prepare
        self._pending_prepare = None
        if sql is not None and len(data) >= 9 and data[4] == 0:
            self._prepared_statements[data[5:9]] = sql
            if len(self._prepared_statements) > _MAX_PREPARED_STATEMENTS:
                del self._prepared_statements[next(iter(self._prepared_statements))]

    def on_request_forwarded(self, request: ClientPacket) -> None:
        if not self._handshake_response_seen:
            self._handshake_response_seen = True
            capability_flags = int.from_bytes(request.payload[:4], "little")
            unsupported_flags = capability_flags & (_CLIENT_SSL | _CLIENT_COMPRESS | _CLIENT_ZSTD_COMPRESSION_ALGORITHM)
            if unsupported_flags:
                # The argument names the counter of connections that cannot be parsed for this reason.
                raise ProtocolError(MissCause.TLS if unsupported_flags & _CLIENT_SSL else MissCause.COMPRESSION)
            self._awaits_login_result = True
            self.calls.client_library = mysql_calls.client_library(request.payload)
        elif request.sequence_id == 0 and request.payload[:1] == bytes([_COM_STMT_CLOSE]):
            self._prepared_statements.pop(request.payload[1:5], None)
        elif request.sequence_id == 0 and request.payload[:1] == bytes([_COM_STMT_PREPARE]):
            self._pending_prepare = request.payload[1:]
        elif sql := self._executed_sql(request):
            self.command_timer.on_request(statement_name(sql, mysql=True))

    def _executed_sql(self, request: ClientPacket) -> bytes:
        """Return the start of the SQL text that the packet executes.

        Return b"" if the packet executes no statement, or a prepared statement whose text is unknown.
        """
        if request.sequence_id or not self._handshake_response_seen or not request.payload:
            return b""
        if request.payload[0] == _COM_STMT_EXECUTE:
            return self._prepared_statements.get(request.payload[1:5], b"")
        return request.payload[1:] if request.payload[0] == _COM_QUERY else b""

    def start_reporting_calls(self) -> None:
        """Do nothing, because client and server take turns: a response always belongs to the latest command."""

    def report_request(self, request: ClientPacket, data: bytes, now: float) -> None:
        command = request.payload[0] if request.payload else None
        content = data[_HEADER_BYTES:]
        if not self._handshake_response_seen:
            description = mysql_calls.LOGIN
        elif request.sequence_id:  # The packet continues a login or a long command.
            return
        elif command in (_COM_QUERY, _COM_STMT_EXECUTE):
            sql = self._executed_sql(request)
            in_transaction = mysql_calls.is_in_transaction(self._latest_ok_packet)
            description = describe_statement(CallProtocol.MYSQL, sql or None, in_transaction=in_transaction)
            if command == _COM_STMT_EXECUTE:  # The statement's ID differs between connections, unlike its text.
                content = sql + content[5:]
        elif command in mysql_calls.SESSION_COMMANDS:
            description = mysql_calls.SESSION_COMMANDS[command]
        else:
            self.calls.current = [None, None]
            return
        self.calls.current[DOWNSTREAM] = self.calls.begin(description, now, content)

    def _complete_call(self, response: bytes, now: float) -> None:
        """Complete the current call at the first bytes of its response, because rows are not parsed."""
        call = self.calls.current[DOWNSTREAM]
        if call is None:
            return
        if self._awaits_login_result and response[4:5] == _AUTH_SWITCH:
            return
        if response[4:5] == _OK and not call.is_reply_complete:
            call.rows_changed = mysql_calls.changed_rows(call.description, response[_HEADER_BYTES:_MAX_OK_PREFIX_BYTES])
        self.calls.complete(call, now, failed=response[4:5] == _ERR)

    def intercept_request(self, request: ClientPacket, now: float, out: list[Command]) -> bytes | None:
        sql = self._executed_sql(request)
        statement = sql.decode(errors="replace")
        # A fault can replace a query about the server's state, such as `read_only`, with SQL that returns a fake
        # result.
        if (
            request.payload[:1] == bytes([_COM_QUERY])
            and sql
            and (replacement_sql := self.injected_state(statement)) is not None
        ):
            self.on_request_forwarded(request)
            return (1 + len(replacement_sql)).to_bytes(3, "little") + bytes([0, _COM_QUERY]) + bytes(replacement_sql)
        if not sql or (error := self.injected_error(statement)) is None:
            return None
        self.command_timer.on_request(statement_name(sql, mysql=True))
        # Bytes 5 and 6 of an ERR packet are its error code.
        if error[5:7] == _ER_LOCK_DEADLOCK or statement_name(sql, mysql=True) == "commit":
            # A real deadlock or failed COMMIT rolls back the transaction. Send ROLLBACK to the server, and replace its
            # response with the error.
            self._replacement_response = error
            return _ROLLBACK_PACKET
        self.command_timer.on_response(failed=True)
        self.pipeline.emit(DOWNSTREAM, None, error, now, out)
        self._complete_call(error, now)
        return b""

    def on_server_data(self, data: bytes, now: float, out: list[Command]) -> None:
        # To reject a login, wait until the server accepts it and then replace its OK packet. Interrupting the login
        # earlier could get the proxy's host blocked, because servers block hosts that abort too many logins. The empty
        # statement stands for the login.
        if self._awaits_login_result and data[4:5] == _OK and (error := self.injected_error("")) is not None:
            self._replacement_response = error[:3] + data[3:4] + error[4:]  # Keep the server's sequence ID.
            self.close_mode = CloseMode.CLOSE
        self.parse_passively(DOWNSTREAM, data)
        replacement = self._replacement_response
        self._replacement_response = None
        response = data if replacement is None else replacement
        self.forward(DOWNSTREAM, response, now, out, length=len(data))
        self._complete_call(response, now)


def error_packet(error_code: int, sql_state: str, message: str) -> bytes:
    """Return an ERR packet. Its sequence ID is 1, the ID of the first packet of a response."""
    body = _ERR + error_code.to_bytes(2, "little") + f"#{sql_state}{message}".encode()
    return len(body).to_bytes(3, "little") + b"\1" + body

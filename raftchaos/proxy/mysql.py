"""The protocol filter for MySQL and MariaDB, which tracks statements and injects ERR packets.

Client and server take turns: each command gets one response, and the first packet of a command has the sequence ID 0.
An error can therefore be injected wherever a command starts. See
https://dev.mysql.com/doc/dev/mysql-server/latest/PAGE_PROTOCOL.html.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import ClassVar, Final, NamedTuple

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Command, Ending
from raftchaos.proxy.pipes import Pipes
from raftchaos.proxy.spoken import Piece, Spoken, Unreadable
from raftchaos.proxy.statement_names import name_of

_TEXT: Final = 4 * 1024  # Only the start of a statement is read.
_STATEMENTS: Final = 1_000  # Beyond this number, the oldest one is forgotten.
_HEADER_BYTES: Final = 4  # Three bytes of length, and the sequence ID.

# Capability flags
_TLS = 0x800
_COMPRESS = 0x20
_ZSTD = 1 << 26

# Commands
_QUERY = 0x03
_PREPARE = 0x16
_EXECUTE = 0x17
_CLOSE = 0x19

# The first byte of a response's payload
_OK: Final = b"\0"
_ERR: Final = b"\xff"

_ER_LOCK_DEADLOCK: Final = (1213).to_bytes(2, "little")
_ROLLBACK: Final = b"\x09\0\0\0\x03ROLLBACK"


class Packet(NamedTuple):
    """The start of a packet from the client."""

    number: int
    """The sequence ID, which is 0 for the first packet of a command."""
    text: bytes


class PacketReader:
    """Splits a client's byte stream into packet fragments."""

    __slots__ = ("left", "part")

    def __init__(self) -> None:
        self.part = b""
        self.left = 0
        """The number of bytes that are missing from the current packet."""

    def feed(self, data: bytes) -> Iterator[Piece]:
        data = self.part + data
        self.part = b""
        offset = 0
        while offset < len(data):
            start = offset
            packet = None
            if not self.left:
                size = _HEADER_BYTES + int.from_bytes(data[offset : offset + 3], "little")
                parsed_end = offset + min(size, _HEADER_BYTES + _TEXT)
                if len(data) < parsed_end:
                    break
                packet = Packet(data[offset + 3], data[offset + _HEADER_BYTES : parsed_end])
                self.left = size
            consumed = min(self.left, len(data) - offset)
            self.left -= consumed
            offset += consumed
            yield Piece(data[start:offset], packet)
        self.part = data[offset:]


class MySql(Spoken):
    """Tracks the login, commands and prepared statements of one MySQL connection."""

    __slots__ = ("_greeted", "_instead", "_logs_in", "_packets", "_prepares", "_statements")

    protocol: ClassVar[str] = "mysql"

    def __init__(self, pipes: Pipes) -> None:
        self._packets = PacketReader()
        super().__init__(pipes, self._packets)
        self._greeted = False
        self._logs_in = False
        self._prepares: bytes | None = None  # The SQL text of a COM_STMT_PREPARE that has no response yet.
        self._statements: dict[bytes, bytes] = {}  # The SQL text by statement ID.
        self._instead: bytes | None = None  # Sent in place of the server's next response.

    @property
    def unfinished(self) -> bool:
        return super().unfinished or self._instead is not None

    def untouched(self, direction: int) -> int:
        return self._packets.left - 1 if direction == UPSTREAM else 0

    def passed(self, direction: int, count: int) -> None:
        self._packets.left -= count

    def overhear(self, direction: int, data: bytes) -> None:
        if direction == UPSTREAM:
            reader = self._packets
            size = len(data) - _HEADER_BYTES
            # Most reads are exactly one short COM_QUERY, which does not need the packet reader.
            is_single_query = size < _TEXT and data[:5] == (size & 0xFFFF).to_bytes(4, "little") + b"\3"
            if is_single_query and self._greeted and not (reader.left or reader.part):
                self.timed.asked(name_of(data[5:], mysql=True))
            else:
                self.follow_requests(data)
            return
        self._logs_in = self._logs_in and data[4:5] != _OK
        if self.timed.open:
            # Rows are not parsed, so a command is timed until the first byte of its response.
            self.timed.answered(failed=self._instead is not None or data[4:5] == _ERR)
        if self._prepares is not None:
            self._prepared(data)

    def _prepared(self, data: bytes) -> None:
        """Remember the statement's ID if the response is COM_STMT_PREPARE_OK, a zero followed by that ID."""
        sql = self._prepares
        self._prepares = None
        if sql is not None and len(data) >= 9 and data[4] == 0:
            self._statements[data[5:9]] = sql
            if len(self._statements) > _STATEMENTS:
                del self._statements[next(iter(self._statements))]

    def take(self, request: Packet) -> None:
        if not self._greeted:
            self._greeted = True
            if unsupported_flags := int.from_bytes(request.text[:4], "little") & (_TLS | _COMPRESS | _ZSTD):
                raise Unreadable("unread_tls" if unsupported_flags & _TLS else "unread_compressed")
            self._logs_in = True
        elif request.number == 0 and request.text[:1] == bytes([_CLOSE]):
            self._statements.pop(request.text[1:5], None)
        elif request.number == 0 and request.text[:1] == bytes([_PREPARE]):
            self._prepares = request.text[1:]
        elif sql := self._statement(request):
            self.timed.asked(name_of(sql, mysql=True))

    def _statement(self, request: Packet) -> bytes:
        """Return the start of the statement that the packet executes, or b"" if there is none or it is unknown."""
        if request.number or not self._greeted or not request.text:
            return b""
        if request.text[0] == _EXECUTE:
            return self._statements.get(request.text[1:5], b"")
        return request.text[1:] if request.text[0] == _QUERY else b""

    def exchange(self, request: Packet, now: float, out: list[Command]) -> bytes | None:
        sql = self._statement(request)
        statement = sql.decode(errors="replace")
        if request.text[:1] == bytes([_QUERY]) and sql and (replacement_sql := self.amended(statement)) is not None:
            self.take(request)
            return (1 + len(replacement_sql)).to_bytes(3, "little") + bytes([0, _QUERY]) + bytes(replacement_sql)
        if not sql or (error := self.refused(statement)) is None:
            return None
        self.timed.asked(name_of(sql, mysql=True))
        if error[5:7] == _ER_LOCK_DEADLOCK:
            # A deadlock rolls back the transaction, so the server has to do that as well.
            self._instead = error
            return _ROLLBACK
        self.timed.answered(failed=True)
        self.pipes.emit(DOWNSTREAM, None, error, now, out)
        return b""

    def say(self, data: bytes, now: float, out: list[Command]) -> None:
        # A login is rejected only after the server has accepted it, since servers block hosts that abort too many.
        if self._logs_in and data[4:5] == _OK and (error := self.refused("")) is not None:
            self._instead = error[:3] + data[3:4] + error[4:]  # Keep the server's sequence ID.
            self.ending = Ending.CLOSE
        self.overhear(DOWNSTREAM, data)
        replacement = self._instead
        self._instead = None
        self.pass_on(DOWNSTREAM, data if replacement is None else replacement, now, out, length=len(data))


def error_packet(error_code: int, sql_state: str, message: str) -> bytes:
    """Return an ERR packet with sequence ID 1, as the first packet of a response."""
    body = _ERR + error_code.to_bytes(2, "little") + f"#{sql_state}{message}".encode()
    return len(body).to_bytes(3, "little") + b"\1" + body

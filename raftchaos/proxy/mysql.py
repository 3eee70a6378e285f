"""A connection to MySQL or MariaDB, and the errors that faults give in its words.

Client and server take turns: each command has one answer, and the packet that begins a command has the number 0. So an
error fits wherever a command begins.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import ClassVar, Final, NamedTuple

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Command, Ending
from raftchaos.proxy.pipes import Pipes
from raftchaos.proxy.spoken import Piece, Spoken, Unreadable
from raftchaos.proxy.statement_names import name_of

_TEXT: Final = 4 * 1024  # bytes that are read of a command: the beginning of a statement
_STATEMENTS: Final = 1_000  # prepared ones whose text is known; then the oldest is forgotten
# capabilities that a client asks for
_TLS = 0x800
_COMPRESS = 0x20
_ZSTD = 1 << 26
_QUERY = 0x03
_PREPARE = 0x16
_EXECUTE = 0x17
_CLOSE = 0x19
_ROLLBACK: Final = b"\x09\0\0\0\x03ROLLBACK"


class Packet(NamedTuple):
    """The beginning of what a client says."""

    number: int
    """0 if it begins a command."""
    text: bytes


class PacketReader:
    """Cuts what a client sends into pieces of packets."""

    __slots__ = ("left", "part")

    def __init__(self) -> None:
        self.part = b""
        self.left = 0
        """Bytes of the present packet that are still to come."""

    def feed(self, data: bytes) -> Iterator[Piece]:
        data = self.part + data
        self.part = b""
        at = 0
        while at < len(data):
            begin = at
            packet = None
            if not self.left:
                size = 4 + int.from_bytes(data[at : at + 3], "little")
                if len(data) < at + min(size, 4 + _TEXT):
                    break
                packet = Packet(data[at + 3], data[at + 4 : at + min(size, 4 + _TEXT)])
                self.left = size
            taken = min(self.left, len(data) - at)
            self.left -= taken
            at += taken
            yield Piece(data[begin:at], packet)
        self.part = data[at:]


class MySql(Spoken):
    """Both directions of one connection."""

    __slots__ = ("_greeted", "_instead", "_logs_in", "_packets", "_prepares", "_statements")

    protocol: ClassVar[str] = "mysql"

    def __init__(self, pipes: Pipes) -> None:
        self._packets = PacketReader()
        super().__init__(pipes, self._packets)
        self._greeted = False  # the client has answered the greeting
        self._logs_in = False  # and the server has not accepted it yet
        self._prepares: bytes | None = None  # the statement that the server prepares now
        self._statements: dict[bytes, bytes] = {}  # prepared ones by their ids
        self._instead: bytes | None = None  # of the next answer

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
            size = len(data) - 4
            whole = size < _TEXT and data[:5] == (size & 0xFFFF).to_bytes(4, "little") + b"\3"  # a usual query
            if whole and self._greeted and not (reader.left or reader.part):
                self.timed.asked(name_of(data[5:], mysql=True))
            else:
                self.follow_requests(data)
            return
        self._logs_in = self._logs_in and data[4:5] != b"\0"
        if self.timed.open:  # an answer lasts until it begins: rows are not read
            self.timed.answered(failed=self._instead is not None or data[4:5] == b"\xff")
        if self._prepares is not None:
            self._prepared(data)

    def _prepared(self, data: bytes) -> None:
        """The server answers whether it has prepared a statement, and under which id."""
        text = self._prepares
        self._prepares = None
        if text is not None and len(data) >= 9 and data[4] == 0:
            self._statements[data[5:9]] = text
            if len(self._statements) > _STATEMENTS:
                del self._statements[next(iter(self._statements))]

    def take(self, request: Packet) -> None:
        if not self._greeted:
            self._greeted = True
            if asked := int.from_bytes(request.text[:4], "little") & (_TLS | _COMPRESS | _ZSTD):
                raise Unreadable("unread_tls" if asked & _TLS else "unread_compressed")
            self._logs_in = True
        elif request.number == 0 and request.text[:1] == bytes([_CLOSE]):
            self._statements.pop(request.text[1:5], None)
        elif request.number == 0 and request.text[:1] == bytes([_PREPARE]):
            self._prepares = request.text[1:]
        elif text := self._statement(request):
            self.timed.asked(name_of(text, mysql=True))

    def _statement(self, request: Packet) -> bytes:
        """The beginning of the statement that a packet executes; b"" if there is none, or it is not known."""
        if request.number or not self._greeted or not request.text:
            return b""
        if request.text[0] == _EXECUTE:
            return self._statements.get(request.text[1:5], b"")
        return request.text[1:] if request.text[0] == _QUERY else b""

    def exchange(self, request: Packet, now: float, out: list[Command]) -> bytes | None:
        text = self._statement(request)
        statement = text.decode(errors="replace")
        if request.text[:1] == bytes([_QUERY]) and text and (other := self.amended(statement)) is not None:
            self.take(request)
            return (1 + len(other)).to_bytes(3, "little") + bytes([0, _QUERY]) + bytes(other)
        if not text or (error := self.refused(statement)) is None:
            return None
        self.timed.asked(name_of(text, mysql=True))
        if error[5:7] == b"\xbd\x04":  # 1213: a deadlock ends the transaction, which the server must know
            self._instead = error
            return _ROLLBACK
        self.timed.answered(failed=True)
        self.pipes.emit(DOWNSTREAM, None, error, now, out)
        return b""

    def say(self, data: bytes, now: float, out: list[Command]) -> None:
        # A login fails only once it has succeeded: a server bans hosts that leave too many unfinished.
        if self._logs_in and data[4:5] == b"\0" and (error := self.refused("")) is not None:
            self._instead = error[:3] + data[3:4] + error[4:]
            self.ending = Ending.CLOSE
        self.overhear(DOWNSTREAM, data)
        instead = self._instead
        self._instead = None
        self.pass_on(DOWNSTREAM, data if instead is None else instead, now, out, length=len(data))


def error_packet(number: int, state: str, words: str) -> bytes:
    """A whole error, as the first packet of an answer."""
    body = b"\xff" + number.to_bytes(2, "little") + f"#{state}{words}".encode()
    return len(body).to_bytes(3, "little") + b"\1" + body

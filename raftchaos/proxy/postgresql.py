"""A connection to PostgreSQL, and the errors that faults give in its words.

The true server fails, and only the words of its error are changed. A statement that is to fail is exchanged for one
that cannot succeed and carries a mark, which comes back in the server's error. So the transaction is aborted, the rest
of a pipeline is skipped, and every status is right by itself.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import ClassVar, Final, NamedTuple

from raftchaos import limits
from raftchaos.core.measures.operations import REST
from raftchaos.proxy import pgwire
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Command, Ending
from raftchaos.proxy.pgwire import AskedReader, Message, SaidReader
from raftchaos.proxy.pipes import Pipes
from raftchaos.proxy.spoken import Spoken, Unreadable
from raftchaos.proxy.statement_names import name_of
from raftchaos.proxy.toxic import Toxic

_STATEMENTS: Final = 1_000  # prepared ones whose text is known; then the oldest is forgotten
_MARK: Final = re.compile(rb"raftchaos_fault_(\d+)(_commit)?")
_ROLLED_BACK: Final = b"C\0\0\0\x0dROLLBACK\0"
_FATAL: Final = b"\0VFATAL\0"
_ERROR: Final = b"\0VERROR\0C"
_LAST: Final = len(_ERROR) - 1  # bytes that are kept, as a read may end in the midst of these
_TAIL: Final = 8 * 1024  # bytes at the end of an answer in which an error is looked for
_READY: Final = len(pgwire.READY) + 1
_CONNECT: Final = "connect"


class Asked(NamedTuple):
    """What a client wants."""

    statement: str
    """Its beginning; "" if that is unknown, or for a session."""
    begins: bool = False
    """It wants to begin a session."""
    rests: bool = False
    """It wants nothing now."""


class PostgreSql(Spoken):
    """Both directions of one connection."""

    __slots__ = (
        "_asked",
        "_bound",
        "_encrypts",
        "_errors",
        "_failed",
        "_last",
        "_number",
        "_said",
        "_skipped",
        "_standby",
        "_statements",
    )

    protocol: ClassVar[str] = "postgresql"

    def __init__(self, pipes: Pipes) -> None:
        self._asked = AskedReader()
        super().__init__(pipes, self._asked)
        self._said: SaidReader | None = None  # None: what the server says is not read
        self._last = b""  # the last bytes that it has said
        self._encrypts = False  # the client has asked for encryption; the next byte says whether it comes
        self._statements: dict[bytes, tuple[bytes, str]] = {}  # text and name of prepared ones, the last used last
        self._bound: str | None = ""  # the name of what the next Sync ends; None: a COPY, which has had its own
        self._failed = False  # the present answer has an error
        self._errors: dict[int, bytes] = {}  # what to say in place of the errors with these marks
        self._number = 0
        self._standby = False  # the client was told that its server is a replica
        self._skipped = False  # the server skips what comes, until the client synchronizes

    @property
    def unfinished(self) -> bool:
        return super().unfinished or bool(self._errors) or self._standby

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        known = self.toxics
        super().set_toxics(toxics, now, out)
        if not self.toxics:
            if not (self._errors or self._standby):
                self._read_on(now, out, read=False)
        elif self._said is None and self._waits:
            self._read_on(now, out, read=True)
        for toxic in self.toxics:
            if toxic not in known and self._waits and (error := toxic.refuse(Asked("", rests=True))) is not None:
                self._tell(error, now, out)

    def untouched(self, direction: int) -> int:
        return self._asked.left - 1 if direction == UPSTREAM else 0

    def passed(self, direction: int, count: int) -> None:
        self._asked.left -= count

    @property
    def _waits(self) -> bool:
        """Whether the server waits for the client, so that its next byte begins a message."""
        return self._last[-6:-1] == pgwire.READY

    def held_back(self, direction: int) -> bytes:
        if direction == DOWNSTREAM:
            return b"" if self._said is None else self._said.part
        return super().held_back(direction)

    def _read_on(self, now: float, out: list[Command], *, read: bool) -> None:
        """Read what the server says from now on, or do not."""
        held = b"" if self._said is None else self._said.part
        self._said = SaidReader() if read else None
        self.pipes.emit(DOWNSTREAM, None, held, now, out)

    # ---- relayed as it is

    def overhear(self, direction: int, data: bytes) -> None:
        if direction == DOWNSTREAM:
            self._hear(data)
        elif (whole := self._asked.skim(data)) is not None:
            for kind, text in whole:
                self._note(kind, text)
        else:
            self.follow_requests(data)

    def _hear(self, data: bytes) -> None:
        """The server says this."""
        if self._encrypts:
            self._encrypts = False
            if data[:1] in (b"S", b"G"):
                raise Unreadable("unread_tls")
        before = self._last
        self._last = (before + data[-_LAST:])[-_LAST:]
        if len(self.timed.open) > 1:  # a pipeline: answers end in the midst of the data
            *whole, rest = (before + data).split(pgwire.READY)
            del whole[: before[:-1].count(pgwire.READY)]  # it has been counted
            if whole and not rest:  # its status is still to come
                rest = whole.pop()
            for answer in whole:
                self._answered(failed=_ERROR in answer)
            self._failed = self._failed or _ERROR in rest
            return
        self._failed = self._failed or _ERROR in before + data[-_TAIL:]
        if self._waits:
            self._answered(failed=False)

    def _answered(self, *, failed: bool) -> None:
        self.timed.answered(failed=failed or self._failed)
        self._failed = False

    def take(self, request: Message) -> None:
        if request.kind:
            self._note(*request)
        elif pgwire.is_start(request):
            self.timed.asked(_CONNECT)
        else:
            self._encrypts = True

    def _note(self, kind: bytes, text: bytes) -> None:
        """The client has sent this message. Each Query and each Sync has one answer: the statements before a Sync count
        once, as the last of them."""
        if kind == b"B":
            key = text.split(b"\0", 2)[1] if b"\0" in text else b""
            if (known := self._statements.pop(key, None)) is not None:
                self._statements[key] = known
            self._bound = REST if known is None else known[1]
        elif kind == b"S":
            if self._bound is not None:
                self.timed.asked(self._bound)
            self._bound = ""
        elif kind == b"P":
            key, _, text = text.partition(b"\0")
            text = text.partition(b"\0")[0]
            self._statements[key] = text, name_of(text)
            if len(self._statements) > _STATEMENTS:
                del self._statements[next(iter(self._statements))]
        elif kind in b"QF":
            self.timed.asked(name_of(text) if kind == b"Q" else "")
            self._bound = ""
        elif kind in b"cf":
            self._bound = None

    # ---- under faults

    def exchange(self, request: Message, now: float, out: list[Command]) -> bytes | None:
        portal = b""
        self._skipped = self._skipped and request.kind not in (b"S", b"Q")
        if pgwire.is_start(request):
            if (error := self.refused(Asked("", begins=True))) is not None:
                self.timed.asked(_CONNECT)
                self.timed.answered(failed=True)
                self._tell(error, now, out)
                return b""
            if self.toxics and self._said is None:
                self._said = SaidReader()  # the server has said no message yet
            return None
        if (other := self._other(request)) is not None:
            self._note(*request)
            return other
        if request.kind == b"Q":
            text = request.text.partition(b"\0")[0]
        elif request.kind == b"B":
            portal, _, rest = request.text.partition(b"\0")
            text = self._statements.get(rest.partition(b"\0")[0], (b"", ""))[0]
        else:
            return None
        if (
            self._said is None
            or self._skipped
            or len(self._errors) >= limits.PROXY_PIPELINE  # a server that skips statements answers none of them
            or not text
            or (request.kind == b"B" and name_of(text) == "commit")  # it would stay open; a failed commit ends it
            or (error := self.refused(Asked(text.decode(errors="replace")))) is None
        ):
            return None
        self._skipped = request.kind == b"B"
        self._note(*request)
        self._number += 1
        self._errors[self._number] = error
        mark = b"raftchaos_fault_%d" % self._number
        if name_of(text) == "commit":
            return pgwire.query(b"ROLLBACK; SELECT %s_commit" % mark)
        return pgwire.query(mark) if request.kind == b"Q" else pgwire.bind(portal, mark)

    def _other(self, request: Message) -> bytes | None:
        """What the server gets for a question about its state. A statement that is prepared under a name stays as it
        is, as it would lie after the fault too."""
        if request.kind not in (b"Q", b"P") or not pgwire.is_whole(request):
            return None
        if request.kind == b"P" and not request.text.startswith(b"\0"):
            return None
        text, _, rest = request.text[request.kind == b"P" :].partition(b"\0")
        if not text.isascii() or (other := self.amended(Asked(text.decode()))) is None:
            return None
        return pgwire.query(other) if request.kind == b"Q" else pgwire.parse(rest, other)

    def _status(self) -> bytes:
        """What a server says, before it is ready, if it has become a replica or is none any more."""
        self._standby = not self._standby
        return pgwire.status(b"in_hot_standby", b"on" if self._standby else b"off")

    def _is_replica(self) -> bool:
        return self.amended(Asked("", rests=True)) is not None

    def say(self, data: bytes, now: float, out: list[Command]) -> None:
        self._hear(data)
        if self._said is None:
            self.pass_on(DOWNSTREAM, data, now, out)
            if self._waits and self.toxics:
                self._said = SaidReader()
            return
        if len(data) >= _READY and self._waits and self._standby != self._is_replica():
            self._reword(self._said, data[:-_READY], now, out)
            self.pipes.emit(DOWNSTREAM, None, self._status() if self._said.rests else b"", now, out)
            data = data[-_READY:]
        self._reword(self._said, data, now, out)
        if not (self._errors or self.toxics or self._standby):
            self._read_on(now, out, read=False)

    def _reword(self, reader: SaidReader, data: bytes, now: float, out: list[Command]) -> None:
        pieces = list(reader.feed(data))
        marks = [_MARK.search(piece.data) if piece.is_error else None for piece in pieces]
        for piece, mark, following in zip(pieces, marks, [*marks[1:], None], strict=False):
            said = piece.data.removesuffix(_ROLLED_BACK) if following and following[2] else piece.data  # not its own
            error = self._errors.pop(int(mark[1]), None) if mark else None
            self.pass_on(DOWNSTREAM, said if error is None else b"", now, out, length=len(piece.data))
            if error is not None:
                self._tell(error, now, out)

    def _tell(self, error: bytes, now: float, out: list[Command]) -> None:
        """The client gets an error; a fatal one ends the session."""
        self.pipes.emit(DOWNSTREAM, None, error, now, out)
        if _FATAL in error:
            self.ending = Ending.CLOSE

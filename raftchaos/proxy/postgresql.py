"""The protocol filter for PostgreSQL, which makes statements fail with a chosen error.

The filter does not imitate a failure, but causes a real one. It replaces the statement with an invalid one that
contains a unique *marker*. The server quotes the marker in its ErrorResponse, and the filter exchanges that response
for the fault's error. The server itself thus aborts the transaction, skips the rest of a pipeline and reports the
correct transaction status. See https://www.postgresql.org/docs/current/protocol-flow.html.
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

_STATEMENTS: Final = 1_000  # Beyond this number, the least recently used one is forgotten.
_MARK: Final = re.compile(rb"raftchaos_fault_(\d+)(_commit)?")
_ROLLED_BACK: Final = b"C\0\0\0\x0dROLLBACK\0"
_FATAL: Final = b"\0VFATAL\0"
_ERROR: Final = b"\0VERROR\0C"
_LAST: Final = len(_ERROR) - 1  # Kept from each read, because a pattern may span two reads.
_TAIL: Final = 8 * 1024  # Errors are searched for only this far from the end of a read.
_READY: Final = len(pgwire.READY) + 1
_CONNECT: Final = "connect"


class Asked(NamedTuple):
    """The client activity that is offered to toxics: a statement, a new session, or an idle session."""

    statement: str
    """The start of the statement, or "" if there is none or it is unknown."""
    begins: bool = False
    """Whether the client is opening a session."""
    rests: bool = False
    """Whether the session is idle."""


class PostgreSql(Spoken):
    """Tracks the statements and responses of one PostgreSQL connection."""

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
        self._said: SaidReader | None = None  # None while the server's messages are not parsed.
        self._last = b""  # The last few bytes from the server.
        self._encrypts = False  # If set, the server's next byte accepts or declines encryption.
        # The SQL text and short name of each prepared statement, least recently used first.
        self._statements: dict[bytes, tuple[bytes, str]] = {}
        # The short name under which the next Sync is timed. It is None after a COPY, which was timed at its own Sync.
        self._bound: str | None = ""
        self._failed = False  # Whether the current response contains an error.
        self._errors: dict[int, bytes] = {}  # The errors to send in place of those that quote a marker.
        self._number = 0
        self._standby = False  # Whether the filter has reported the server as a hot standby.
        # Whether the server discards messages until the next Sync, because of an error.
        self._skipped = False

    @property
    def unfinished(self) -> bool:
        return super().unfinished or bool(self._errors) or self._standby

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        previous_toxics = self.toxics
        super().set_toxics(toxics, now, out)
        if not self.toxics:
            if not (self._errors or self._standby):
                self._read_on(now, out, enabled=False)
        elif self._said is None and self._waits:
            self._read_on(now, out, enabled=True)
        for toxic in self.toxics:
            if (
                toxic not in previous_toxics
                and self._waits
                and (error := toxic.refuse(Asked("", rests=True))) is not None
            ):
                self._tell(error, now, out)

    def untouched(self, direction: int) -> int:
        return self._asked.left - 1 if direction == UPSTREAM else 0

    def passed(self, direction: int, count: int) -> None:
        self._asked.left -= count

    @property
    def _waits(self) -> bool:
        """Whether the server's last message was ReadyForQuery, so that its next byte starts a message."""
        return self._last[-_READY:-1] == pgwire.READY

    def held_back(self, direction: int) -> bytes:
        if direction == DOWNSTREAM:
            return b"" if self._said is None else self._said.part
        return super().held_back(direction)

    def _read_on(self, now: float, out: list[Command], *, enabled: bool) -> None:
        """Start or stop parsing the server's messages, and relay any bytes that were buffered."""
        buffered = b"" if self._said is None else self._said.part
        self._said = SaidReader() if enabled else None
        self.pipes.emit(DOWNSTREAM, None, buffered, now, out)

    # ---- Tracking

    def overhear(self, direction: int, data: bytes) -> None:
        if direction == DOWNSTREAM:
            self._hear(data)
        elif (messages := self._asked.skim(data)) is not None:
            for kind, body in messages:
                self._note(kind, body)
        else:
            self.follow_requests(data)

    def _hear(self, data: bytes) -> None:
        """Find the ends of responses and their errors by searching the server's data, without parsing it."""
        if self._encrypts:
            self._encrypts = False
            if data[:1] in (b"S", b"G"):
                raise Unreadable("unread_tls")
        previous_tail = self._last
        self._last = (previous_tail + data[-_LAST:])[-_LAST:]
        if len(self.timed.open) > 1:  # In a pipeline, responses can end anywhere in the data.
            *responses, remainder = (previous_tail + data).split(pgwire.READY)
            # Already counted with the previous read.
            del responses[: previous_tail[:-1].count(pgwire.READY)]
            if responses and not remainder:  # The status byte of the last ReadyForQuery is missing.
                remainder = responses.pop()
            for response in responses:
                self._answered(failed=_ERROR in response)
            self._failed = self._failed or _ERROR in remainder
            return
        self._failed = self._failed or _ERROR in previous_tail + data[-_TAIL:]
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

    def _note(self, kind: bytes, body: bytes) -> None:
        """Update the prepared statements and the timer for a message from the client.

        Each Query and each Sync gets one response. All statements before a Sync therefore count as one operation, under
        the name of the last.
        """
        if kind == b"B":  # Bind
            key = body.split(b"\0", 2)[1] if b"\0" in body else b""
            if (prepared := self._statements.pop(key, None)) is not None:
                self._statements[key] = prepared
            self._bound = REST if prepared is None else prepared[1]
        elif kind == b"S":  # Sync
            if self._bound is not None:
                self.timed.asked(self._bound)
            self._bound = ""
        elif kind == b"P":  # Parse
            key, _, remainder = body.partition(b"\0")
            sql = remainder.partition(b"\0")[0]
            self._statements[key] = sql, name_of(sql)
            if len(self._statements) > _STATEMENTS:
                del self._statements[next(iter(self._statements))]
        elif kind in b"QF":  # Query or FunctionCall
            self.timed.asked(name_of(body) if kind == b"Q" else "")
            self._bound = ""
        elif kind in b"cf":  # CopyDone or CopyFail
            self._bound = None

    # ---- Fault injection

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
                self._said = SaidReader()  # The server has not sent any message yet.
            return None
        if (replacement := self._other(request)) is not None:
            self._note(*request)
            return replacement
        if request.kind == b"Q":
            sql = request.text.partition(b"\0")[0]
        elif request.kind == b"B":
            portal, _, remainder = request.text.partition(b"\0")
            sql = self._statements.get(remainder.partition(b"\0")[0], (b"", ""))[0]
        else:
            return None
        if (
            self._said is None
            or self._skipped
            or len(self._errors) >= limits.PROXY_PIPELINE  # Skipped statements never return their marker.
            or not sql
            # Unlike a failed COMMIT, this would leave the transaction open.
            or (request.kind == b"B" and name_of(sql) == "commit")
            or (error := self.refused(Asked(sql.decode(errors="replace")))) is None
        ):
            return None
        self._skipped = request.kind == b"B"
        self._note(*request)
        self._number += 1
        self._errors[self._number] = error
        marker = b"raftchaos_fault_%d" % self._number
        if name_of(sql) == "commit":
            # A failed COMMIT ends the transaction, so the replacement has to roll it back.
            return pgwire.query(b"ROLLBACK; SELECT %s_commit" % marker)
        return pgwire.query(marker) if request.kind == b"Q" else pgwire.bind(portal, marker)

    def _other(self, request: Message) -> bytes | None:
        """Return the message to send in place of a query about the server's state, or None to keep the query.

        A named prepared statement is never replaced, because it would keep its false result after the fault.
        """
        if request.kind not in (b"Q", b"P") or not pgwire.is_whole(request):
            return None
        if request.kind == b"P" and not request.text.startswith(b"\0"):
            return None
        # A Parse begins with the statement's name, here empty.
        sql_start = 1 if request.kind == b"P" else 0
        sql, _, parameter_types = request.text[sql_start:].partition(b"\0")
        if not sql.isascii() or (replacement_sql := self.amended(Asked(sql.decode()))) is None:
            return None
        return pgwire.query(replacement_sql) if request.kind == b"Q" else pgwire.parse(parameter_types, replacement_sql)

    def _status(self) -> bytes:
        """Toggle the reported role, and return the ParameterStatus that announces it before a ReadyForQuery."""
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
            self._read_on(now, out, enabled=False)

    def _reword(self, reader: SaidReader, data: bytes, now: float, out: list[Command]) -> None:
        """Forward the server's data, replacing each error that quotes a marker with the fault's error."""
        fragments = list(reader.feed(data))
        markers = [_MARK.search(fragment.data) if fragment.is_error else None for fragment in fragments]
        for fragment, marker, next_marker in zip(fragments, markers, [*markers[1:], None], strict=False):
            output = fragment.data
            if next_marker and next_marker[2]:
                # The client must not see the result of the ROLLBACK that replaced its COMMIT.
                output = output.removesuffix(_ROLLED_BACK)
            error = self._errors.pop(int(marker[1]), None) if marker else None
            self.pass_on(DOWNSTREAM, output if error is None else b"", now, out, length=len(fragment.data))
            if error is not None:
                self._tell(error, now, out)

    def _tell(self, error: bytes, now: float, out: list[Command]) -> None:
        """Send an error to the client, and close the connection if the error is fatal."""
        self.pipes.emit(DOWNSTREAM, None, error, now, out)
        if _FATAL in error:
            self.ending = Ending.CLOSE

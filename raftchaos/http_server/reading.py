"""Reads the documents of callers where nobody waits for it: in processes that are ended if one
takes too long.

Another process forks them, with all modules loaded. It is started by the first document, or by `prepare`. What main
sends and gets is plain data.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import socket
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, TypeVar
from weakref import WeakValueDictionary

import msgspec
from msgspec.structs import replace

from raftchaos import limits
from raftchaos.errors import Busy, InvalidDocument, RaftchaosError, TooLarge, error_of_problem
from raftchaos.model.api.tasks import CheckAnswer, PreviewBody, ProblemView
from raftchaos.model.checking import documents_used, experiments
from raftchaos.model.loading import check_scenario, check_size, load_files, parse_schedule, parse_submission
from raftchaos.model.resolved import ResolvedOrchestration
from raftchaos.model.schedules import Schedule
from raftchaos.records.record import Record
from raftchaos.subprocesses import starting

T = TypeVar("T")

_TEXT: Final = "text"
_PIECE: Final = 65_536
SIZE: Final = 4  # bytes before a message that say how long it is
_KEPT: Final = 2  # processes that wait for the next document
GOOD, BAD, DEFECT = b"+", b"-", b"!"

log = logging.getLogger(__name__)


class Submission(Record, frozen=True):
    """What a document asks for."""

    orchestration: ResolvedOrchestration
    schedule: Schedule | None
    """None if it is to run at once; its orchestration has its first step only."""


class Reader:
    """Has documents read, for each caller one at a time: who sends many waits for himself."""

    def __init__(self) -> None:
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def submission(self, who: str, source: str, document: object, others: Sequence[object] = ()) -> Submission:
        """A ChaosOrchestration that came as data, with the documents that its steps name; messages call it `source`.
        Raises InvalidDocument, and what `read` raises."""
        return await self.read(who, Submission, submission, source, document, others)

    async def scenario(self, who: str, source: str, document: object) -> None:
        """Check a ChaosScenario that came as data. Raises as `submission` does."""
        await self.read(who, type(None), check_scenario, document, source)

    async def text(self, who: str, text: str) -> CheckAnswer:
        """What is wrong with a text, or what it asks for."""
        return await self.read(who, CheckAnswer, checked, text)

    async def read(self, who: str, kind: type[T], function: Callable[..., T], *data: object) -> T:
        """What a function of a module returns for plain data, in a process of its own. Raises its error, Busy if the
        caller's turn does not come, and TooLarge if the process needs more than it may have, or says more
        than a command may."""
        turn = self._turns.setdefault(who, asyncio.Lock())
        try:
            async with asyncio.timeout(limits.READING_TURN):
                await turn.acquire()
        except TimeoutError:
            raise Busy(
                "other documents of yours are still being read here", hint="ask again, or another peer"
            ) from None
        try:
            async with asyncio.timeout(limits.READING_WAIT):
                said = await _answer_to(msgspec.json.encode([f"{function.__module__}:{function.__name__}", data]))
        except TimeoutError:
            raise Busy("this machine is too busy to read a document", hint="ask again, or another peer") from None
        finally:
            turn.release()
        if not said:
            raise TooLarge(
                f"found a document that takes more than {limits.READING_TIME} s of CPU time or "
                f"{limits.READING_MEMORY >> 20} MiB to read, expected a simpler one"
            )
        if said.startswith(DEFECT):
            log.error("a document could not be read: %s", said[1:].decode())
            raise RaftchaosError("the peer failed to read the document; its log has the details")
        if said.startswith(BAD):
            raise error_of_problem(said[1:])
        return msgspec.json.decode(said[1:], type=kind)


# ---- main's side

_forker: tuple[starting.Process, socket.socket] | None = None
"""The process that forks, and the line to it; all readers of this process share them."""
_idle: Final[list[socket.socket]] = []
"""Connections to processes that have answered."""


def prepare() -> None:
    """Start a process for the first document now, without waiting for it."""
    with contextlib.suppress(OSError):  # the first document tries again, and its caller hears why not
        _idle.append(_forked())


async def _answer_to(question: bytes) -> bytes:
    """Empty if the process ended without one."""
    loop = asyncio.get_running_loop()
    connection = None
    while connection is None:
        connection = _idle.pop() if _idle else _forked()
        try:
            await loop.sock_sendall(connection, len(question).to_bytes(SIZE) + question)
        except ConnectionError:  # it was killed since
            connection.close()
            connection = None
    said = bytearray()
    try:
        while len(said) < SIZE or len(said) < SIZE + int.from_bytes(said[:SIZE]):
            piece = await loop.sock_recv(connection, _PIECE)
            if not piece:
                return b""
            said += piece
        if len(_idle) < _KEPT:
            _idle.append(connection)
            connection = None
    except ConnectionError:
        return b""
    finally:
        if connection is not None:
            connection.close()
    return bytes(said[SIZE:])


def _forked() -> socket.socket:
    """A connection to a new process."""
    global _forker
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    with theirs:
        if _forker is not None:
            with contextlib.suppress(ConnectionError):
                socket.send_fds(_forker[1], [GOOD], [theirs.fileno()])
                return ours
            _forker[1].close()
            _forker[0].wait()
        line, its = socket.socketpair()
        with its:
            command = starting.python("-m", "raftchaos.peer.reading", "--socket", str(its.fileno()))
            process = starting.start(command, starting.sparse(), pass_fds=[its.fileno()], start_new_session=True)
        _forker = process, line
        socket.send_fds(line, [GOOD], [theirs.fileno()])
    return ours


# ---- what a process of its own does


def submission(source: str, document: object, others: Sequence[object]) -> Submission:
    """See `Reader.submission`."""
    check_size(len(msgspec.json.encode([document, others])), source)
    found = parse_submission(document, source, others)
    said = parse_schedule(document)
    return Submission(found, None if said is None else said.of(replace(found, steps=found.steps[:1])))


def checked(text: str) -> CheckAnswer:
    """See `Reader.text`."""
    try:
        documents = load_files([(_TEXT, text)])
    except InvalidDocument as error:
        return CheckAnswer(tuple(_problem(one) for one in error.details["problems"]), ())
    found = [
        PreviewBody(dict(one.written), [dict(other.data) for other in documents_used(one, documents)])
        for one in experiments(documents)
    ]
    return CheckAnswer((), tuple(found))


def _problem(problem: Mapping[str, Any]) -> ProblemView:
    return ProblemView(
        line=problem["line"] or 1,
        path=problem["path"],
        code=problem["code"],
        found=problem["found"],
        expected=problem["expected"],
        suggestion=problem["suggestion"],
        message=problem["message"],
    )

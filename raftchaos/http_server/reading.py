"""Validation of callers' documents in worker processes, which are killed if they exceed their limits.

A document can be expensive to validate, and must not stall the main process. The workers are forked by a *fork server*
that has all modules loaded; `prepare` or the first document starts it. The main process exchanges only length-prefixed
JSON with the workers.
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
SIZE: Final = 4
_KEPT: Final = 2
# The first byte of a response says whether it holds a result, a validation error, or the report of a bug.
GOOD = b"+"
BAD = b"-"
DEFECT = b"!"

log = logging.getLogger(__name__)


class Submission(Record, frozen=True):
    """A validated experiment, with its schedule if it has one."""

    orchestration: ResolvedOrchestration
    schedule: Schedule | None
    """The schedule, whose copy of the experiment has only the first step, or None to run the experiment at once."""


class Reader:
    """A validator that handles one document per caller at a time, so that a busy caller delays only itself."""

    def __init__(self) -> None:
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def submission(self, caller: str, source: str, document: object, others: Sequence[object] = ()) -> Submission:
        """Validate and resolve a parsed ChaosOrchestration.

        Args:
            source: The name of the document in error messages.
            others: The documents that its steps refer to.

        Raises:
            InvalidDocument: The document is invalid. See `run_in_worker` for other errors.
        """
        return await self.read(caller, Submission, submission, source, document, others)

    async def scenario(self, caller: str, source: str, document: object) -> None:
        """Validate a parsed ChaosScenario. Raises the same errors as `validate_submission`."""
        await self.read(caller, type(None), check_scenario, document, source)

    async def text(self, caller: str, text: str) -> CheckAnswer:
        """Validate YAML text, and return either its problems or its experiments."""
        return await self.read(caller, CheckAnswer, checked, text)

    async def read(self, caller: str, result_type: type[T], function: Callable[..., T], *arguments: object) -> T:
        """Call a module-level function in a worker process, and return its result or raise its error.

        The arguments must be plain data.

        Raises:
            Busy: The caller's earlier documents, or the load on the machine, delayed the call for too long.
            TooLarge: The worker exceeded its resource limits, or its result is larger than a command may be.
        """
        caller_lock = self._turns.setdefault(caller, asyncio.Lock())
        try:
            async with asyncio.timeout(limits.READING_TURN):
                await caller_lock.acquire()
        except TimeoutError:
            raise Busy(
                "this peer is still parsing other documents of yours", hint="try again, or use another peer"
            ) from None
        try:
            async with asyncio.timeout(limits.READING_WAIT):
                response = await _answer_to(
                    msgspec.json.encode([f"{function.__module__}:{function.__name__}", arguments])
                )
        except TimeoutError:
            raise Busy("this machine is too busy to read a document", hint="try again, or use another peer") from None
        finally:
            caller_lock.release()
        if not response:
            raise TooLarge(
                f"found a document that takes more than {limits.READING_TIME} s of CPU time or "
                f"{limits.READING_MEMORY >> 20} MiB to read, expected a simpler one"
            )
        if response.startswith(DEFECT):
            log.error("a document could not be read: %s", response[1:].decode())
            raise RaftchaosError("the peer failed to read the document; its log has the details")
        if response.startswith(BAD):
            raise error_of_problem(response[1:])
        return msgspec.json.decode(response[1:], type=result_type)


# ---- code that runs in the main process

_forker: tuple[starting.Process, socket.socket] | None = None
"""The fork server and the socket to it, which all pools in this process share."""
_idle: Final[list[socket.socket]] = []
"""The connections to workers that are ready for another document."""


def prepare() -> None:
    """Start a worker ahead of the first document, without waiting for it."""
    with contextlib.suppress(OSError):  # The first document tries again and reports the error to its caller.
        _idle.append(_forked())


async def _answer_to(request: bytes) -> bytes:
    """Send a request to a worker and return its response, which is empty if the worker died."""
    loop = asyncio.get_running_loop()
    connection = None
    while connection is None:
        connection = _idle.pop() if _idle else _forked()
        try:
            await loop.sock_sendall(connection, len(request).to_bytes(SIZE) + request)
        except ConnectionError:  # The worker was killed while it was idle.
            connection.close()
            connection = None
    response = bytearray()
    try:
        while len(response) < SIZE or len(response) < SIZE + int.from_bytes(response[:SIZE]):
            chunk = await loop.sock_recv(connection, _PIECE)
            if not chunk:
                return b""
            response += chunk
        if len(_idle) < _KEPT:
            _idle.append(connection)
            connection = None
    except ConnectionError:
        return b""
    finally:
        if connection is not None:
            connection.close()
    return bytes(response[SIZE:])


def _forked() -> socket.socket:
    """Fork a new worker and return the connection to it. Start the fork server first if it is not running."""
    global _forker
    connection, worker_end = socket.socketpair()
    connection.setblocking(False)
    with worker_end:
        if _forker is not None:
            process, control_socket = _forker
            with contextlib.suppress(ConnectionError):
                socket.send_fds(control_socket, [GOOD], [worker_end.fileno()])
                return connection
            control_socket.close()
            process.wait()
        control_socket, server_end = socket.socketpair()
        with server_end:
            server_fd = server_end.fileno()
            command = starting.python("-m", "raftchaos.peer.reading", "--socket", str(server_fd))
            process = starting.start(command, starting.sparse(), pass_fds=[server_fd], start_new_session=True)
        _forker = process, control_socket
        socket.send_fds(control_socket, [GOOD], [worker_end.fileno()])
    return connection


# ---- code that runs in a worker


def submission(source: str, document: object, others: Sequence[object]) -> Submission:
    """Implement `ValidatorPool.validate_submission`."""
    check_size(len(msgspec.json.encode([document, others])), source)
    orchestration = parse_submission(document, source, others)
    schedule_spec = parse_schedule(document)
    if schedule_spec is None:
        return Submission(orchestration, None)
    first_step_only = replace(orchestration, steps=orchestration.steps[:1])
    return Submission(orchestration, schedule_spec.of(first_step_only))


def checked(text: str) -> CheckAnswer:
    """Implement `ValidatorPool.validate_text`."""
    try:
        documents = load_files([(_TEXT, text)])
    except InvalidDocument as error:
        return CheckAnswer(tuple(_problem(problem) for problem in error.details["problems"]), ())
    previews = [
        PreviewBody(
            dict(experiment.written), [dict(dependency.data) for dependency in documents_used(experiment, documents)]
        )
        for experiment in experiments(documents)
    ]
    return CheckAnswer((), tuple(previews))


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

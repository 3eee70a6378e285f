"""Validation of experiment documents in worker processes, which are killed if they exceed their resource limits.

Validating a caller's document can be expensive, so doing it in the main process could stall that process. The workers
are forked by a *fork server* that has all modules loaded. The fork server is started by `prepare`, or else when a
document arrives, and exits with its workers when they are idle. The main process exchanges only length-prefixed JSON
with the workers.
"""

import asyncio
import contextlib
import logging
import socket
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final
from weakref import WeakValueDictionary

import msgspec
from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.errors import Busy, InvalidDocument, RaftchaosError, TooLarge, error_from_problem
from raftchaos.common.records.record import Record
from raftchaos.common.subprocesses import spawn
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.schedules import Schedule
from raftchaos.experiments.validation.document import referenced_documents, top_level_experiments
from raftchaos.experiments.validation.loader import (
    check_scenario,
    check_size,
    load_files,
    parse_schedule,
    parse_submission,
)
from raftchaos.experiments.validation.messages import CheckResponse, PreviewBody, ProblemView

VALIDATION_IDLE_TIMEOUT: Final = 60.0
"""The processes that validate documents exit after this time without a document."""
VALIDATION_QUEUE_TIMEOUT: Final = 5.0
"""A document waits at most this long for the same caller's earlier documents to be validated."""

_TEXT_SOURCE_NAME: Final = "text"
_RECEIVE_BYTES: Final = 65_536
LENGTH_PREFIX_BYTES: Final = 4
_MAX_IDLE_WORKERS: Final = 2
_EXIT_SECONDS: Final = 1.0  # The time that an idle process is given to exit after its socket is closed.
# The first byte of a response says whether it holds a result, a validation error, or the report of a bug.
STATUS_OK = b"+"
STATUS_INVALID = b"-"
STATUS_INTERNAL_ERROR = b"!"

log = logging.getLogger(__name__)


class Submission(Record, frozen=True):
    """A validated experiment, with its schedule if it has one."""

    orchestration: ResolvedOrchestration
    schedule: Schedule | None
    """The schedule, or None to run the experiment at once.

    The schedule contains its own copy of the experiment, which is truncated to the first step.
    """


class ValidatorPool:
    """A validator that handles one document per caller at a time, so that a busy caller delays only itself."""

    def __init__(self, *, stop_when_idle: bool = True) -> None:
        """Create a pool. Stopping idle workers saves memory, but delays the next document by a second or more."""
        self._stop_when_idle = stop_when_idle
        self._caller_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def validate_submission(
        self, caller: str, source: str, document: object, others: Sequence[object] = ()
    ) -> Submission:
        """Validate and resolve a parsed ChaosOrchestration.

        Args:
            source: The name of the document in error messages.
            others: The documents that the experiment's steps refer to.

        Raises:
            InvalidDocument: The document is invalid. See `run_in_worker` for other errors.
        """
        return await self.run_in_worker(caller, Submission, resolve_submission, source, document, others)

    async def validate_scenario(self, caller: str, source: str, document: object) -> None:
        """Validate a parsed ChaosScenario. Raises the same errors as `validate_submission`."""
        await self.run_in_worker(caller, type(None), check_scenario, document, source)

    async def validate_text(self, caller: str, text: str) -> CheckResponse:
        """Validate YAML text, and return either its problems or its experiments."""
        return await self.run_in_worker(caller, CheckResponse, check_text, text)

    async def run_in_worker[T](
        self, caller: str, result_type: type[T], function: Callable[..., T], *arguments: object
    ) -> T:
        """Call a module-level function in a worker process, and return its result or raise its error.

        The arguments must be serializable as JSON.

        Raises:
            Busy: The call timed out, because the same client's earlier documents were still being validated or the
                machine is overloaded.
            TooLarge: The worker exceeded its resource limits, or the result is too large for an entry of the Raft log.
        """
        caller_lock = self._caller_locks.setdefault(caller, asyncio.Lock())
        try:
            async with asyncio.timeout(VALIDATION_QUEUE_TIMEOUT):
                await caller_lock.acquire()
        except TimeoutError:
            raise Busy(
                "this peer is still parsing your earlier documents", hint="try again, or use another peer"
            ) from None
        try:
            async with asyncio.timeout(limits.VALIDATION_TIMEOUT):
                response = await _call_worker(
                    msgspec.json.encode([f"{function.__module__}:{function.__name__}", arguments])
                )
        except TimeoutError:
            raise Busy(
                "this machine is too busy to validate a document", hint="try again, or use another peer"
            ) from None
        finally:
            caller_lock.release()
            if self._stop_when_idle:
                _set_idle_timer(VALIDATION_IDLE_TIMEOUT, _stop_idle_workers)
        if not response:
            raise TooLarge(
                f"the document is too complex: it takes more than {limits.VALIDATION_CPU_SECONDS} s of CPU time or "
                f"{limits.VALIDATION_MEMORY_BYTES // 2**20} MiB to validate"
            )
        if response.startswith(STATUS_INTERNAL_ERROR):
            log.error("a document could not be read: %s", response[1:].decode())
            raise RaftchaosError("the peer failed to read the document; its log has the details")
        if response.startswith(STATUS_INVALID):
            raise error_from_problem(response[1:])
        return msgspec.json.decode(response[1:], type=result_type)


# ---- code that runs in the main process

_fork_server: tuple[spawn.Process, socket.socket] | None = None
"""The fork server and the socket to it, which all pools in this process share."""
_idle_workers: Final[list[socket.socket]] = []
"""The connections to workers that are ready for another document."""
_idle_timer: asyncio.TimerHandle | None = None


def prepare() -> None:
    """Start a worker ahead of the first document, without waiting for it. This needs a running event loop."""
    # If this fails, the first validation tries again and reports the error.
    with contextlib.suppress(OSError):
        _idle_workers.append(_spawn_worker())
    _set_idle_timer(VALIDATION_IDLE_TIMEOUT, _stop_idle_workers)


async def _call_worker(request: bytes) -> bytes:
    """Send a request to a worker and return its response, which is empty if the worker died."""
    loop = asyncio.get_running_loop()
    _cancel_idle_timer()
    connection = None
    while connection is None:
        connection = _idle_workers.pop() if _idle_workers else _spawn_worker()
        try:
            await loop.sock_sendall(connection, len(request).to_bytes(LENGTH_PREFIX_BYTES) + request)
        except ConnectionError:  # The worker was killed while it was idle.
            connection.close()
            connection = None
    response = bytearray()
    try:
        while not _is_complete(response):
            chunk = await loop.sock_recv(connection, _RECEIVE_BYTES)
            if not chunk:
                return b""
            response += chunk
        if len(_idle_workers) < _MAX_IDLE_WORKERS:
            _idle_workers.append(connection)
            connection = None
    except ConnectionError:
        return b""
    finally:
        if connection is not None:
            connection.close()
    return bytes(response[LENGTH_PREFIX_BYTES:])


def _is_complete(response: bytearray) -> bool:
    """Return whether a response has its length prefix, and as many bytes as the prefix announces."""
    if len(response) < LENGTH_PREFIX_BYTES:
        return False
    body_bytes = int.from_bytes(response[:LENGTH_PREFIX_BYTES])
    return len(response) >= LENGTH_PREFIX_BYTES + body_bytes


def _spawn_worker() -> socket.socket:
    """Fork a new worker and return the connection to it. Start the fork server first if it is not running.

    The fork server forks a worker for each socket that it receives. Passing a socket requires at least one byte of
    data, so `STATUS_OK` is sent as a placeholder.
    """
    global _fork_server
    connection, worker_end = socket.socketpair()
    connection.setblocking(False)
    with worker_end:
        if _fork_server is not None:
            process, control_socket = _fork_server
            with contextlib.suppress(ConnectionError):
                socket.send_fds(control_socket, [STATUS_OK], [worker_end.fileno()])
                return connection
            control_socket.close()
            process.wait()
        control_socket, server_end = socket.socketpair()
        with server_end:
            server_fd = server_end.fileno()
            command = spawn.python_command("-m", "raftchaos.peer.validator_process", "--socket", str(server_fd))
            process = spawn.start(command, spawn.sandbox_environment(), pass_fds=[server_fd], start_new_session=True)
        _fork_server = process, control_socket
        socket.send_fds(control_socket, [STATUS_OK], [worker_end.fileno()])
    return connection


def _set_idle_timer(seconds: float, callback: Callable[[], None]) -> None:
    """Call `callback` after `seconds`, unless a document arrives first."""
    global _idle_timer
    _cancel_idle_timer()
    _idle_timer = asyncio.get_running_loop().call_later(seconds, callback)


def _cancel_idle_timer() -> None:
    if _idle_timer is not None:
        _idle_timer.cancel()


def _stop_idle_workers() -> None:
    """Stop the workers before the fork server, so that they do not become orphans."""
    while _idle_workers:
        _idle_workers.pop().close()
    _set_idle_timer(_EXIT_SECONDS, _stop_fork_server)


def _stop_fork_server() -> None:
    global _fork_server
    if _fork_server is not None:
        process, control_socket = _fork_server
        _fork_server = None
        control_socket.close()
        _reap(process)


def _reap(process: spawn.Process) -> None:
    """Collect the exit status of a process without blocking the event loop."""
    if process.poll() is None:
        asyncio.get_running_loop().call_later(_EXIT_SECONDS, _reap, process)


# ---- code that runs in a worker


def resolve_submission(source: str, document: object, others: Sequence[object]) -> Submission:
    """Implement `ValidatorPool.validate_submission`."""
    check_size(len(msgspec.json.encode([document, others])), source)
    orchestration = parse_submission(document, source, others)
    schedule_spec = parse_schedule(document)
    if schedule_spec is None:
        return Submission(orchestration, None)
    first_step_only = replace(orchestration, steps=orchestration.steps[:1])
    return Submission(orchestration, schedule_spec.to_schedule(first_step_only))


def check_text(text: str) -> CheckResponse:
    """Implement `ValidatorPool.validate_text`."""
    try:
        documents = load_files([(_TEXT_SOURCE_NAME, text)])
    except InvalidDocument as error:
        return CheckResponse(tuple(_problem_view(problem) for problem in error.details["problems"]), ())
    previews = [
        PreviewBody(
            dict(experiment.source_data),
            [dict(dependency.data) for dependency in referenced_documents(experiment, documents)],
        )
        for experiment in top_level_experiments(documents)
    ]
    return CheckResponse((), tuple(previews))


def _problem_view(problem: Mapping[str, Any]) -> ProblemView:
    """Convert a validation problem to its API form. `found` describes what the document has instead of `expected`."""
    return ProblemView(
        line=problem["line"] or 1,
        path=problem["path"],
        code=problem["code"],
        found=problem["found"],
        expected=problem["expected"],
        suggestion=problem["suggestion"],
        message=problem["message"],
    )

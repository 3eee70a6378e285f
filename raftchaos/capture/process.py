"""A command with all of its descendants, controlled through a supervisor process."""

import asyncio
import contextlib
import logging
import os
import signal
import socket
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from subprocess import DEVNULL
from typing import IO, Any, Final, Protocol

from raftchaos.capture.leases import renewing
from raftchaos.capture.messages import (
    MAX_MESSAGE_BYTES,
    ClientMessage,
    Exited,
    ForwardSignal,
    Idle,
    PassedUntouched,
    ResumeAt,
    Route,
    RouteAnswer,
    RouteQuery,
    SqliteAnswer,
    SqliteEvent,
    SqliteRenewal,
    Start,
    Started,
    StartFailed,
    Stop,
    SupervisorMessage,
)
from raftchaos.capture.unavailable import CaptureUnavailable
from raftchaos.capture.untouched import UntouchedReason
from raftchaos.common.errors import HostEnvironmentError, UsageError
from raftchaos.common.records.frames import encode_frame, frame_receiver
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system.portability import open_descriptors

STOP_GRACE_SECONDS: Final = 3.0
"""The default time between SIGTERM and SIGKILL."""
_START_TIMEOUT_SECONDS: Final = 30.0
"""The time allowed for starting the supervisor and the command. It is generous because the machine may be busy."""
_KILL_TIMEOUT_SECONDS: Final = 10.0
"""The time allowed for killed processes to exit. The wait is limited because a process can hang on disk I/O."""
_POLL_INTERVAL_SECONDS: Final = 0.005
_ORPHAN_POLL_INTERVAL_SECONDS: Final = 0.1
_STANDARD_STREAM_COUNT: Final = 3
_READ_BYTES: Final = 64 * 1024
_SUPERVISOR_MODULE: Final = "raftchaos.capture.supervisor"

log = logging.getLogger(__name__)

Stream = int | IO[Any] | None
"""A file descriptor, an open file, `subprocess.DEVNULL`, or None for the stream of this process."""
SqliteListener = Callable[[SqliteEvent], Awaitable[int | None]]
"""Returns the error with which a step of SQLite is to fail, or None. It gets the events in their order."""


@dataclass(frozen=True, slots=True)
class ProcessOptions:
    """How to start a command. By default it gets the environment, directory and output streams of this process."""

    environment: Mapping[str, str] | None = None
    directory: Path | None = None
    stdin: Stream = DEVNULL
    stdout: Stream = None
    stderr: Stream = None
    is_foreground: bool = False
    """Whether the command shares the terminal and the inheritable descriptors of this process, and may outlive it.

    Any other command gets its own session, and is stopped if this process dies.
    """
    ca_files: Sequence[Path] = ()
    """The CA bundles that the command uses for HTTPS, besides those of the system and of well-known packages."""
    certificates: str = ""
    """The certificates (PEM) that the command is to trust in addition. `Capture` sets those of the proxies."""
    is_repeated: bool = False
    """Whether one supervisor serves all starts of the command, and stays until `release`."""
    sqlite_listener: SqliteListener | None = None
    """Gets the writing transactions of SQLite, if the command is captured."""


class Routing(Protocol):
    """The decisions and records that a captured command needs."""

    async def route(self, destination: str) -> Route:
        """Return where a connection to the destination goes."""

    def record_untouched(self, destination: str, reason: UntouchedReason) -> None:
        """Count a connection that got no proxy."""


async def start_process(command: Sequence[str], options: ProcessOptions | None = None) -> SupervisedProcess:
    """Start a command without capturing its connections. Raise UsageError if it cannot be started."""
    process = SupervisedProcess(command, options or ProcessOptions(), routing=None)
    await process.start()
    return process


class SupervisedProcess:
    """A command and its descendants. `stop` or `release` must be called in the end, even if the command has exited."""

    def __init__(self, command: Sequence[str], options: ProcessOptions, routing: Routing | None) -> None:
        self._command = command
        self._options = options
        self._routing = routing
        self._supervision: _Supervision | None = None

    @property
    def _current(self) -> _Supervision:
        assert self._supervision is not None, "the command was not started"
        return self._supervision

    @property
    def pid(self) -> int:
        """The process ID of the command."""
        return self._current.command_pid

    @property
    def is_foreground(self) -> bool:
        """Whether the command shares the terminal of this process."""
        return self._options.is_foreground

    @property
    def supervisor_pid(self) -> int | None:
        """The process ID of the command's parent, or None if neither the command nor a descendant is running."""
        if self._supervision is None or self._supervision.served.done() or self._supervision.is_idle:
            return None
        return self._supervision.supervisor.pid

    async def start(self) -> None:
        """Start the command.

        Raises:
            CaptureUnavailable: Its connections cannot be captured.
            UsageError: It does not exist or is not executable.
            HostEnvironmentError: The supervisor failed.
        """
        if self._supervision is None or not self._supervision.is_idle:
            self._supervision = _Supervision(self._options, self._routing)
        self._supervision.start(self._command)
        try:
            await self._supervision.wait_until_started()
        except BaseException:
            await self.stop(grace_seconds=0)
            await self.release()
            raise

    def exit_code(self) -> int | None:
        """Return the exit code, or the negated number of the fatal signal, or None while the command is running."""
        exited = self._current.exited
        return exited.result() if exited.done() else None

    async def wait(self) -> int:
        """Wait until the command itself has exited, and return its exit code."""
        return await asyncio.shield(self._current.exited)

    def forward_signal(self, number: int) -> None:
        """Pass a signal on to the command, unless the command got it from the terminal too."""
        self._current.forward_signal(number)

    def resume_at(self, deadline: float | None) -> None:
        """Have the supervisor send SIGCONT to all processes at a time of the monotonic clock, or None for never."""
        self._current.send(ResumeAt(deadline))

    async def stop(self, grace_seconds: float = STOP_GRACE_SECONDS) -> None:
        """Send SIGTERM to the command and its descendants, SIGKILL after the grace period, and wait for their end.

        Without a grace period, they get only SIGKILL.
        """
        supervision = self._current
        supervision.send(Stop(grace_seconds))
        ends: list[asyncio.Future[None]] = [supervision.served, supervision.became_idle]
        await asyncio.wait(ends, timeout=grace_seconds + _KILL_TIMEOUT_SECONDS, return_when=asyncio.FIRST_COMPLETED)
        if not supervision.is_idle:
            await self.release()

    async def release(self) -> None:
        """Give up control. The descendants of a foreground command keep running, and connect directly."""
        served = self._current.served
        if self._current.is_idle:
            self._current.dismiss()
            await asyncio.wait([served], timeout=_KILL_TIMEOUT_SECONDS)
        served.cancel()
        await asyncio.wait([served])
        if not served.cancelled():
            served.result()

    async def restart(self) -> None:
        """Stop what is left of the command, and start it again."""
        await self.stop()
        await self.start()


class _Supervision:
    """A supervisor process and the channel to it."""

    def __init__(self, options: ProcessOptions, routing: Routing | None) -> None:
        self._options = options
        self._routing = routing
        self._queries: set[asyncio.Task[None]] = set()
        self._writer: asyncio.StreamWriter | None = None
        self._inherited_fds = _inheritable_fds() if options.is_foreground else ()
        self._unsent: list[ClientMessage] = []
        self._channel, remote_channel = socket.socketpair()
        self._backup, remote_backup = socket.socketpair()
        with remote_channel, remote_backup:
            fds = (remote_channel.fileno(), remote_backup.fileno())
            self.supervisor = spawn.start(
                spawn.python_command("-m", _SUPERVISOR_MODULE, "start", *map(str, fds)),
                spawn.inherited_environment(),
                stdin=options.stdin,
                stdout=options.stdout,
                stderr=options.stderr,
                pass_fds=(*fds, *self._inherited_fds),
                start_new_session=not options.is_foreground,
            )
        self.served = asyncio.create_task(self._serve())

    def start(self, command: Sequence[str]) -> None:
        """Have the supervisor start the command, with the environment as it is now."""
        options = self._options
        loop = asyncio.get_running_loop()
        self._program = command[0]
        self.command_pid = 0
        self._started: asyncio.Future[Started | StartFailed | None] = loop.create_future()
        self.exited: asyncio.Future[int] = loop.create_future()
        self.became_idle: asyncio.Future[None] = loop.create_future()
        environment = os.environ if options.environment is None else options.environment
        start = Start(
            command=tuple(map(os.fsencode, command)),
            environment=tuple((os.fsencode(name), os.fsencode(value)) for name, value in environment.items()),
            directory=os.fsencode((options.directory or Path()).absolute()),
            inherited_fds=self._inherited_fds,
            is_captured=self._routing is not None,
            is_foreground=options.is_foreground,
            certificates=options.certificates,
            ca_files=tuple(os.fsencode(file.absolute()) for file in options.ca_files),
            is_repeated=options.is_repeated,
            reports_sqlite=options.sqlite_listener is not None,
        )
        self.send(start)

    @property
    def is_idle(self) -> bool:
        """Whether the supervisor waits for the next start."""
        return self.became_idle.done() and self.supervisor.poll() is None and not self.served.done()

    def dismiss(self) -> None:
        """Make an idle supervisor exit."""
        assert self._writer is not None, "the supervisor has reported that it is idle"
        self._writer.close()

    async def wait_until_started(self) -> None:
        await asyncio.wait([self._started], timeout=_START_TIMEOUT_SECONDS)
        match self._started.result() if self._started.done() else None:
            case None:
                raise HostEnvironmentError(f"cannot start {self._program}: its supervisor did not respond")
            case Started(has_partial_trust=True):
                log.warning(
                    "user namespaces are not allowed here, so only clients that follow SSL_CERT_FILE trust the proxies "
                    "for HTTPS; for Python's requests, set REQUESTS_CA_BUNDLE to the system's CA bundle"
                )
            case StartFailed(problem=problem) if problem:
                raise UsageError(f"cannot start {self._program}: {problem}")
            case StartFailed(unavailable=None, error_number=error_number):
                raise UsageError(f"cannot start {self._program}: {os.strerror(error_number)}")
            case StartFailed(unavailable=reason) if reason is not None:
                raise CaptureUnavailable(reason)

    def send(self, message: ClientMessage) -> None:
        if self._writer is None:
            self._unsent.append(message)
        elif not self._writer.is_closing():
            self._writer.write(encode_frame(message))

    def forward_signal(self, number: int) -> None:
        if self.supervisor.returncode is None:
            self.send(ForwardSignal(number))
        elif not self.exited.done():
            os.kill(self.command_pid, number)

    async def _serve(self) -> None:
        with self._channel, self._backup:
            await self._exchange_messages()
            while self.supervisor.poll() is None:  # noqa: ASYNC110 - It has closed the channel, and is about to exit.
                await asyncio.sleep(_POLL_INTERVAL_SECONDS)
            if not self._started.done():
                self._started.set_result(None)
            elif self.command_pid and self.supervisor.returncode != 0 and not self.became_idle.done():
                await self._survive_supervisor()

    async def _exchange_messages(self) -> None:
        reader, self._writer = await asyncio.open_unix_connection(sock=self._channel)
        receive = frame_receiver(SupervisorMessage, self._handle_message, MAX_MESSAGE_BYTES)  # type: ignore[arg-type]
        try:
            for message in self._unsent:
                self.send(message)
            with contextlib.suppress(ConnectionError):  # The supervisor has exited without reading everything.
                while data := await reader.read(_READ_BYTES):
                    receive(data)
        finally:
            self._writer.transport.abort()
            for query in self._queries:
                query.cancel()
            await asyncio.gather(*self._queries, self._writer.wait_closed(), return_exceptions=True)

    def _handle_message(self, message: SupervisorMessage) -> None:
        match message:
            case Started():
                self.command_pid = message.pid
                self._started.set_result(message)
            case StartFailed():
                self._started.set_result(message)
            case Exited():
                self.exited.set_result(message.code)
            case Idle():
                self.became_idle.set_result(None)
                if self._routing is not None:  # A successor must find the descriptors of the next run.
                    self._backup.recv(1)
            case RouteQuery():
                self._start_query(self._answer(message))
            case SqliteEvent():
                self._start_query(self._answer_sqlite(message))
            case PassedUntouched():
                assert self._routing is not None
                self._routing.record_untouched(message.destination, message.reason)

    def _start_query(self, answering: Coroutine[None, None, None]) -> None:
        query = asyncio.create_task(answering)
        self._queries.add(query)
        query.add_done_callback(self._queries.discard)

    async def _answer_sqlite(self, event: SqliteEvent) -> None:
        assert self._options.sqlite_listener is not None
        error_number = None
        try:
            with renewing(lambda: self.send(SqliteRenewal())):
                error_number = await self._options.sqlite_listener(event)
        finally:
            self.send(SqliteAnswer(event.id, error_number))

    async def _answer(self, query: RouteQuery) -> None:
        assert self._routing is not None
        route = Route(reason=UntouchedReason.NO_PROXY)
        try:
            route = await self._routing.route(query.destination)
        finally:
            self.send(RouteAnswer(query.id, route))

    async def _survive_supervisor(self) -> None:
        """Keep a foreground command working after its supervisor was killed, and end any other command."""
        log.warning("the supervisor of %s ended with code %s", self._program, self.supervisor.returncode)
        if self._routing is not None:
            successor = spawn.start(
                spawn.python_command("-m", _SUPERVISOR_MODULE, "succeed", str(self._backup.fileno())),
                spawn.inherited_environment(),
                stdout=DEVNULL,
                stderr=DEVNULL,
                pass_fds=[self._backup.fileno()],
                start_new_session=True,
            )
            await asyncio.to_thread(successor.wait, _START_TIMEOUT_SECONDS)
        if not self._options.is_foreground:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.command_pid, signal.SIGKILL)
        if not self.exited.done():
            self.exited.set_result(await _wait_for_orphan(self.command_pid))


def open_pipe() -> tuple[IO[bytes], IO[bytes]]:
    """Return the reading and the writing end of a new pipe, without buffers."""
    read_fd, write_fd = os.pipe()
    return os.fdopen(read_fd, "rb", buffering=0), os.fdopen(write_fd, "wb", buffering=0)


async def _wait_for_orphan(pid: int) -> int:
    """Return the exit code of a command that this process has adopted as a subreaper. Any other counts as killed."""
    with contextlib.suppress(ChildProcessError):
        while True:
            exited_pid, status = os.waitpid(pid, os.WNOHANG)  # noqa: ASYNC222 - It does not block.
            if exited_pid:
                return os.waitstatus_to_exitcode(status)
            await asyncio.sleep(_ORPHAN_POLL_INTERVAL_SECONDS)
    return -signal.SIGKILL


def _inheritable_fds() -> tuple[int, ...]:
    """Return the descriptors, other than the standard streams, that this process would keep across an exec."""
    fds = []
    for fd in open_descriptors():
        with contextlib.suppress(OSError):  # The descriptor of the directory listing is already closed.
            if fd >= _STANDARD_STREAM_COUNT and os.get_inheritable(fd):
                fds.append(fd)
    return tuple(fds)

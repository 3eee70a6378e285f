"""The user's command during a scan: a service, a worker or a batch job."""

import asyncio
import contextlib
import dataclasses
import fcntl
import os
import tempfile
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from pathlib import Path
from signal import SIGCONT, SIGSTOP, Signals
from typing import BinaryIO, Final, Protocol, Self

import psutil

from raftchaos.capture.leases import leased_pause
from raftchaos.capture.process import ProcessOptions, SqliteListener, SupervisedProcess, start_process
from raftchaos.capture.proxies import ProxyProvider
from raftchaos.capture.unavailable import CaptureUnavailable
from raftchaos.scan.inputs.declared_requests import MAX_NAME_LENGTH
from raftchaos.scan.inputs.plan import CaptureSkipped, ScanNotice, ScanPlan
from raftchaos.scan.proxies.session import ScanEnded
from raftchaos.scan.secrets.env_files import secrets_in_env_files
from raftchaos.scan.secrets.redaction import Redactor, secrets_in, secrets_in_command
from raftchaos.scan.targets import ports
from raftchaos.scan.targets.process_tree import command_lines, is_alive, listening_ports, main_processes
lazy from raftchaos.capture.session import Capture  # A scan without a command must not need Linux.
lazy from raftchaos.capture.traffic_relay import TrafficRelay

_TAIL_BYTES: Final = 2_000
"""How much of the command's output an error message quotes. This is about one screen."""
_MAX_LOG_BYTES: Final = 16 * 2**20
"""The size at which the log is shortened. A service in a retry loop can write that much in a few seconds."""
_MAX_READ_BYTES: Final = 2**18
_KEPT_LOG_BYTES: Final = 2**20
_LOG_CHECK_SECONDS: Final = 0.5
_STOP_GRACE_SECONDS: Final = 1.0
"""The time between SIGTERM and SIGKILL at the end. A service may otherwise wait long for requests that hang."""


def public_name(command: Sequence[str]) -> str:
    """Return the program and the arguments that name files or tests. Any other argument may be a secret."""
    program, *arguments = command
    if program == "env":
        program = next((word for word in arguments if "=" not in word and not word.startswith("-")), program)
        arguments = [word for word in arguments if word != program]
    paths = [argument for argument in arguments if os.path.exists(argument.partition("::")[0])]
    return " ".join([os.path.basename(program), *paths])[:MAX_NAME_LENGTH]


def shorten_log(log: BinaryIO, max_bytes: int, kept_bytes: int) -> int:
    """Keep only the end of a file in append mode if it is too large, and return the number of bytes dropped.

    Output that arrives meanwhile may be lost.
    """
    size = os.fstat(log.fileno()).st_size
    if size <= max_bytes:
        return 0
    tail = os.pread(log.fileno(), kept_bytes, size - kept_bytes)
    log.truncate(0)
    log.write(tail)
    return size - len(tail)


class _Instance(Protocol):
    async def wait(self) -> int:
        """Return the exit code once there is one."""


class LoggedProgram(ABC):
    """A command or a container with its output in a log file. At most one instance of it runs at a time.

    This is an asynchronous context manager. On exit it stops the program with its descendants. The log has no name,
    so that even a killed scan leaves none, unless `keep_log` was called.
    """

    def __init__(self, arguments: Sequence[str], subject: str) -> None:
        self.arguments = tuple(arguments)
        self.subject = subject
        """The words by which messages refer to the program, such as "the command"."""
        self.redactor = Redactor(
            secrets_in(os.environ) + secrets_in_command(arguments) + secrets_in_env_files(Path(), arguments)
        )
        """The redactor for the output that errors quote, since errors end up in the logs of CI."""
        self.on_started: Callable[[], Awaitable[None]] | None = None
        """A callback that is awaited after each start."""
        self.on_stopping: Callable[[], None] = lambda: None
        """A callback that is called before the program is stopped, killed or sent a signal."""
        self._read_offset = 0
        self._kept_log: Path | None = None
        self._cleanup = contextlib.AsyncExitStack()

    async def __aenter__(self) -> Self:
        async with contextlib.AsyncExitStack() as cleanup:
            self._log = cleanup.enter_context(tempfile.TemporaryFile(buffering=0))  # noqa: SIM115
            # In append mode, the output continues at the beginning after the file was emptied.
            fcntl.fcntl(self._log, fcntl.F_SETFL, os.O_APPEND)
            cleanup.callback(self._update_kept_log)
            self._limit_log()
            cleanup.callback(lambda: self._log_timer.cancel())  # Each check sets a new timer.
            await self._acquire_resources(cleanup)
            cleanup.push_async_callback(self.stop)
            self._cleanup = cleanup.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._cleanup.aclose()

    async def _acquire_resources(self, cleanup: contextlib.AsyncExitStack) -> None:
        """Acquire what must outlast the command's processes. A plain command needs nothing."""

    def _limit_log(self) -> None:
        """Shorten the log now and at regular intervals. Unlike a pipe, a file never blocks the command."""
        self._log_timer = asyncio.get_running_loop().call_later(_LOG_CHECK_SECONDS, self._limit_log)
        dropped_bytes = shorten_log(self._log, _MAX_LOG_BYTES, _KEPT_LOG_BYTES)
        self._read_offset = max(0, self._read_offset - dropped_bytes)

    def _update_kept_log(self) -> None:
        if self._kept_log is not None:
            with contextlib.suppress(OSError):  # A full disk must not cost the scan its result.
                self._kept_log.write_bytes(os.pread(self._log.fileno(), os.fstat(self._log.fileno()).st_size, 0))

    def keep_log(self) -> Path:
        """Return the path of a file that has the whole log after the program has been stopped."""
        if self._kept_log is None:
            descriptor, name = tempfile.mkstemp(prefix="raftchaos-scan-", suffix=".log")
            os.close(descriptor)
            self._kept_log = Path(name)
        return self._kept_log

    def prepare_signal(self) -> None:
        """Find the processes that `signal` will address.

        Call this in advance, because the search takes too long to be done while a call is held.
        """

    def clear_log(self) -> None:
        """Discard the output so far."""
        self._log.truncate(0)
        self._read_offset = 0

    def take_output(self) -> str:
        """Return the output since the previous call, or its beginning if it is long."""
        output = os.pread(self._log.fileno(), _MAX_READ_BYTES, self._read_offset)
        self._read_offset = os.fstat(self._log.fileno()).st_size
        return output.decode(errors="replace")

    def describe_output(self) -> str:
        """Return a clause for an error message that quotes the end of the output. A longer log is kept."""
        start = max(0, os.fstat(self._log.fileno()).st_size - _TAIL_BYTES)
        # A secret that is cut in two would not be recognized, so the output is masked before it is shortened.
        output = os.pread(self._log.fileno(), 2 * _TAIL_BYTES, max(0, start - _TAIL_BYTES)).decode(errors="replace")
        tail = self.redactor.known_secrets(output)[-_TAIL_BYTES:].strip()
        if not tail:
            return f"{self.subject} printed nothing"
        quoted_tail = "".join(f"\n  | {line}" for line in tail.splitlines())
        if start == 0:
            return f"{self.subject} printed:{quoted_tail}"
        return f"{self.subject}'s output is in {self.keep_log()}, and ends with:{quoted_tail}"

    @abstractmethod
    async def start(self) -> _Instance:
        """Start the program, after stopping what is left of its previous instance."""

    @abstractmethod
    async def stop(self) -> None:
        """Stop all processes of the program."""

    @abstractmethod
    def exit_code(self) -> int | None:
        """Return the exit code, or None while the program is running."""

    async def is_listening(self, origins: Sequence[str]) -> bool:
        """Return whether the program accepts connections at all origins."""
        return await ports.is_listening(origins)

    async def wait_until_listening(self, origins: Sequence[str], deadline: float) -> str | None:
        """Wait for `is_listening`. Return an origin that is still closed at the deadline (monotonic), or None."""
        return await ports.wait_until_listening(origins, deadline)

    async def start_and_wait_for[T](self, work: Callable[[], Awaitable[T]]) -> T | None:
        """Start the command, and return the result of `work`. If the command exits first, return None."""
        process = await self.start()
        working = asyncio.ensure_future(work())
        exiting = asyncio.ensure_future(process.wait())
        try:
            await asyncio.wait([working, exiting], return_when=asyncio.FIRST_COMPLETED)
        finally:
            working.cancel()
            exiting.cancel()
            await asyncio.gather(working, exiting, return_exceptions=True)
        return working.result() if exiting.cancelled() and self.exit_code() is None else None


class LoggedCommand(LoggedProgram):
    """A command on this machine."""

    def __init__(self, arguments: Sequence[str], ca_files: tuple[Path, ...] = ()) -> None:
        super().__init__(arguments, "the command")
        self._process: SupervisedProcess | None = None
        self._ca_files = ca_files
        self._environment: dict[str, str] = {}
        """The environment of the command.

        The supervised process keeps a reference to it, and reads it at each start.
        """
        self.adjust_environment: Callable[[Mapping[str, str]], Mapping[str, str]] = lambda environment: {}
        """A callback that returns the variables to change in the environment of each start."""
        self._main_processes: list[psutil.Process] = []

    async def _acquire_resources(self, cleanup: contextlib.AsyncExitStack) -> None:
        cleanup.push_async_callback(self._release_supervisor)

    async def _release_supervisor(self) -> None:
        if self._process is not None:
            await self._process.release()

    async def _start_first_instance(self, options: ProcessOptions) -> SupervisedProcess:
        return await start_process(self.arguments, options)

    async def start(self) -> SupervisedProcess:
        """Start the command, after stopping what is left of its previous instance.

        Raises:
            UsageError: The command does not exist or is not executable.
        """
        self._environment.clear()
        self._environment.update(os.environ)
        self._environment.update(self.adjust_environment(self._environment))
        if self._process is not None:
            await self.stop()
            await self._process.start()
        else:
            options = ProcessOptions(
                self._environment, stdout=self._log, stderr=self._log, ca_files=self._ca_files, is_repeated=True
            )
            self._process = await self._start_first_instance(options)
        if self.on_started is not None:
            await self.on_started()
        return self._process

    def exit_code(self) -> int | None:
        """Return the exit code, or the negated number of the fatal signal, or None while the command is running."""
        return None if self._process is None else self._process.exit_code()

    @property
    def supervisor_pid(self) -> int | None:
        """The ID of the supervisor, from which all of the command's processes descend, or None if none is running."""
        return None if self._process is None else self._process.supervisor_pid

    def processes(self) -> list[psutil.Process]:
        """Return the command's process and its descendants."""
        if self.supervisor_pid is not None:
            with contextlib.suppress(psutil.NoSuchProcess):
                return psutil.Process(self.supervisor_pid).children(recursive=True)
        return []

    async def entry_ports(self) -> set[int]:
        """Return the TCP ports at which the command's processes listen."""
        return await asyncio.to_thread(listening_ports, self.processes())

    async def command_lines(self) -> list[list[str]]:
        """Return the arguments of the command's processes."""
        return command_lines(self.processes())

    def prepare_signal(self) -> None:
        assert self._process is not None, "the command was started"
        roots = [process for process in self.processes() if process.pid == self._process.pid]
        self._main_processes = [main for root in roots for main in main_processes(root)]

    async def signal(self, number: Signals) -> None:
        """Send a signal to the main process. Wrappers are left out, because production need not have them."""
        self.on_stopping()
        if not any(map(is_alive, self._main_processes)):
            self.prepare_signal()
        _signal_all(self._main_processes, number)

    async def has_ended(self) -> bool:
        """Return whether the processes that got the signal have ended."""
        return not any(map(is_alive, self._main_processes))

    async def stop(self) -> None:
        """Stop the command and its descendants."""
        self.on_stopping()
        if self._process is not None:
            await self._process.stop(_STOP_GRACE_SECONDS)

    @contextlib.asynccontextmanager
    async def frozen(self) -> AsyncIterator[None]:
        """Suspend the command and its descendants within a block, except for those that belong to another user.

        Like every fault of a scan, this has a lease. The supervisor resumes them if the scan itself is frozen.

        Raises:
            ScanEnded: The lease has ended within the block, so the processes were resumed too early.
        """
        assert self._process is not None, "the command was started"
        with pause_within_lease(self._process.resume_at), self._suspended():
            yield

    @contextlib.contextmanager
    def _suspended(self) -> Iterator[None]:
        earlier_pids = set(psutil.pids())
        processes = self.processes()
        try:
            _signal_all(processes, SIGSTOP)
            # A worker may fork for each job, and listing the processes takes long enough for that.
            for pid in sorted(set(psutil.pids()) - earlier_pids):
                with contextlib.suppress(psutil.NoSuchProcess, psutil.AccessDenied):
                    if (new_process := psutil.Process(pid)).parent() in processes:
                        processes.append(new_process)
                        new_process.suspend()
            yield
        finally:
            _signal_all(processes, SIGCONT)

    async def kill(self) -> None:
        """End the command and its descendants with SIGKILL."""
        self.on_stopping()
        if self._process is not None:
            await self._process.stop(grace_seconds=0)


@contextlib.contextmanager
def pause_within_lease(announce: Callable[[float | None], None]) -> Iterator[None]:
    """Run a block under `leased_pause`. Raises `ScanEnded` at its end if the program was resumed too early."""
    with leased_pause(announce) as lease:
        yield
    if lease.has_expired:
        raise ScanEnded("the scan has ended, because it was suspended or the machine was overloaded during a trial")


def _signal_all(processes: Sequence[psutil.Process], number: Signals) -> None:
    for process in processes:
        with contextlib.suppress(psutil.NoSuchProcess, psutil.AccessDenied):
            process.send_signal(number)


class ScannedCommand(LoggedCommand):
    """The command of a scan, whose connections are captured if this machine allows that."""

    def __init__(
        self, proxies: ProxyProvider, plan: ScanPlan, on_notice: Callable[[ScanNotice], None], traffic: TrafficRelay
    ) -> None:
        super().__init__(plan.command, plan.ca_files)
        self.name = public_name(plan.command)
        self.capture: Capture = Capture(proxies, hosts=plan.hosts, traffic=traffic)
        self.is_captured = True
        """Whether connections are captured. It is known once the command has been started."""
        self.sqlite_listener: SqliteListener | None = None
        """The listener for the command's writing SQLite transactions. It must be set before the first start."""
        self._on_notice = on_notice

    async def _acquire_resources(self, cleanup: contextlib.AsyncExitStack) -> None:
        await cleanup.enter_async_context(self.capture)
        await super()._acquire_resources(cleanup)

    async def _start_first_instance(self, options: ProcessOptions) -> SupervisedProcess:
        try:
            captured_options = dataclasses.replace(options, sqlite_listener=self.sqlite_listener)
            return await self.capture.start(self.arguments, captured_options)
        except CaptureUnavailable as error:
            self.is_captured = False
            self._on_notice(CaptureSkipped(error.message))
            return await super()._start_first_instance(options)

"""The producer, which submits jobs to a queue through one long-lived command.

The command reads a job ID per line from standard input. It answers each with one line on standard output: `ok` once the
queue has accepted the job, or a line that begins with `error`. One process serves all jobs, because a new process for
each would hide a client that does not reconnect.

Replies do not name their job. Only one job is therefore outstanding at a time, and a producer that has missed a reply
is never used again. A late reply thus cannot be taken for that of the next job.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, Protocol

from raftchaos.measurements.probe_failures import (
    JobLedgerFailure,
    JobRefused,
    ProducerExited,
    ProducerNotStarted,
    ProducerOutputInvalid,
    ProducerUnresponsive,
    excerpt,
)
from raftchaos.probes.jobs.commands import Command, RunningCommand
from raftchaos.probes.jobs.errors import JobLedgerError

DEFAULT_REPLY_TIMEOUT_SECONDS: Final = 60.0


class Producer(Protocol):
    """Submits jobs to a queue, one at a time."""

    async def submit(self, job_id: str) -> JobRefused | None:
        """Submit a job, and return None if it was accepted. Raises JobLedgerError if the producer does not work."""

    async def close(self) -> None:
        """Release the producer's resources."""


class ProducerProcess(Protocol):
    """The running command of a producer."""

    stdout: asyncio.StreamReader

    @property
    def stdin(self) -> asyncio.StreamWriter | asyncio.WriteTransport:
        """The command's standard input."""

    @property
    def exit_code(self) -> int | None:
        """The exit code, or None while the command runs."""

    @property
    def last_error_line(self) -> str:
        """The last line on standard error, or an empty string."""

    async def wait_for_exit(self) -> None:
        """Wait briefly until the command has exited."""

    async def stop(self) -> None:
        """Kill the command, and release the pipes. This may be called more than once."""


Launcher = Callable[[], Awaitable[ProducerProcess]]
"""Starts a producer's command in a special way, for example with its connections captured. Raises OSError."""


class CommandProducer:
    """A `Producer` that runs a command. The command starts with the first job, and is never restarted."""

    def __init__(self, command: Command | Launcher, timeout_seconds: float = DEFAULT_REPLY_TIMEOUT_SECONDS) -> None:
        """Create the producer.

        Args:
            timeout_seconds: The time without a reply after which the command counts as hung. It must cover the start of
                the command, and any fault that blocks it.
        """
        self._command = command
        self._timeout_seconds = timeout_seconds
        self._running: ProducerProcess | None = None
        self._output_reader: asyncio.Task[None] | None = None
        self._lock = asyncio.Lock()
        self._is_idle = asyncio.Event()
        """Set unless a job awaits its reply."""
        self._is_idle.set()
        self._last_refusal: JobRefused | None = None
        """The latest reply, if it was an error."""
        self._failure: JobLedgerFailure | None = None

    async def submit(self, job_id: str) -> JobRefused | None:
        """Submit a job, and return None if it was accepted.

        Raises:
            JobLedgerError: The command cannot be started, has exited, does not reply, or has printed something other
                than a reply. All later calls raise the same error.
        """
        async with self._lock:
            await self._wait_for_reply()  # The caller of the previous job may have been cancelled.
            running = self._running or await self._start()
            if self._failure is None:
                self._is_idle.clear()
                running.stdin.write(f"{job_id}\n".encode())
            await self._wait_for_reply()
            return self._last_refusal

    async def close(self) -> None:
        """End the command's input, give it a moment to exit, and kill whatever is left of it."""
        self._fail(ProducerExited(None))
        async with self._lock:  # A call that is just starting the command ends right after that.
            running = self._running
        if running is None or self._output_reader is None:
            return
        self._running = None
        self._output_reader.cancel()
        running.stdin.close()
        try:
            await asyncio.wait([self._output_reader])
            await running.wait_for_exit()
        finally:
            await running.stop()

    async def _start(self) -> ProducerProcess:
        command = self._command
        try:
            self._running = await (RunningCommand.start(command) if isinstance(command, Command) else command())
        except OSError as error:
            self._failure = ProducerNotStarted(str(error))
            raise JobLedgerError(self._failure) from None
        self._output_reader = asyncio.create_task(self._read_output(self._running))
        return self._running

    async def _wait_for_reply(self) -> None:
        try:
            async with asyncio.timeout(self._timeout_seconds):
                await self._is_idle.wait()
        except TimeoutError:
            self._fail(ProducerUnresponsive(self._timeout_seconds))
        if self._failure is not None:
            raise JobLedgerError(self._failure)

    def _fail(self, failure: JobLedgerFailure) -> None:
        self._failure = self._failure or failure
        self._is_idle.set()

    async def _read_output(self, running: ProducerProcess) -> None:
        try:
            while self._failure is None and (line := await running.stdout.readline()):
                self._on_line(line.decode(errors="replace").strip())
        except ValueError:  # The line exceeds the stream's buffer of 64 KiB.
            self._fail(ProducerOutputInvalid("a line of more than 64 KiB"))
        if self._failure is None:
            await running.wait_for_exit()
            self._fail(ProducerExited(running.exit_code, running.last_error_line))
        await running.stop()

    def _on_line(self, line: str) -> None:
        is_acceptance = line.lower() == "ok"
        is_reply = is_acceptance or line.lower().startswith("error")
        if is_reply and not self._is_idle.is_set():
            self._last_refusal = None if is_acceptance else JobRefused(excerpt(line))
            self._is_idle.set()
        elif is_reply:
            self._fail(ProducerOutputInvalid(excerpt(line), is_extra_reply=True))
        elif line and self._last_refusal is None:  # The message of an error may continue on further lines.
            self._fail(ProducerOutputInvalid(excerpt(line)))

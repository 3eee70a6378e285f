"""Supervision of a helper process with which the main process communicates over a socket pair.

`ChildProcess` is the base class of the supervisors. Its subclasses supervise the analyst process, which records and
analyzes metrics, and the probe process, which checks the services under test.
"""

import asyncio
import contextlib
import logging
import socket
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from raftchaos.common.records.wire import FrameError
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system.clock import Backoff

_MIN_RESTART_DELAY_SECONDS: Final = 0.5  # The delay before restarting a process that had been working.
# The delay grows up to this limit if each new process fails before it has sent anything.
_MAX_RESTART_DELAY_SECONDS: Final = 30.0

log = logging.getLogger(__name__)


class ChildProcess(ABC):
    """The supervisor of one helper process.

    Sending never blocks, because messages wait in a bounded queue. When the queue is full, the oldest message is
    dropped and `dropped` is incremented.

    The process is restarted with exponential backoff if it exits, sends an invalid frame, or is silent for too long. A
    process that is still running is killed first. Silence indicates that the process is frozen or hung.
    """

    def __init__(self, name: str, command: Sequence[str], *, max_queued: int, environment: Mapping[str, str]) -> None:
        """Prepare the supervisor without starting the process.

        Args:
            name: The name of the process in log messages.
            command: The command line. `--socket` and the file descriptor of a connected socket are appended.
            max_queued: The capacity of the queue of outgoing messages.
        """
        self._name = name
        self._command = command
        self._max_queued = max_queued
        self._environment = environment
        self._queue: deque[bytes] = deque()
        self._has_messages = asyncio.Event()
        # Subclasses set this to start the process, and clear it to stop it.
        self._should_run = asyncio.Event()
        self._has_responded = False
        self._silent_seconds = 0
        self._writer: asyncio.Task[None] | None = None
        self._was_stopped = False
        self.pid: int | None = None
        """The id of the current process, or None if none is running."""
        self.dropped = 0
        """The number of messages that were dropped because the queue was full."""
        self.restarts = 0

    async def run(self) -> None:
        """Keep the process running whenever `_should_run` is set, until this coroutine is cancelled."""
        backoff = Backoff(_MIN_RESTART_DELAY_SECONDS, _MAX_RESTART_DELAY_SECONDS)
        while True:
            await self._should_run.wait()
            try:
                self._has_responded = False
                self._was_stopped = False
                reason = await self._run_process()
            except OSError as error:
                reason = str(error)
            self.pid = None
            if self._was_stopped or not self._should_run.is_set():
                continue
            log.warning("the %s process is gone, starting another: %s", self._name, reason)
            self.restarts += 1
            self._on_process_lost(reason)
            if self._has_responded:
                backoff.reset()
            await asyncio.sleep(backoff.next())

    # ---- hooks for subclasses

    @abstractmethod
    def _timeouts(self) -> tuple[int, float]:
        """Return two timeouts in seconds: how long the process may be silent, and how long it may take to exit."""

    @abstractmethod
    def _create_receiver(self) -> Callable[[bytes], None]:
        """Return a callback that consumes the bytes from a new process, and raises FrameError if they are invalid."""

    @abstractmethod
    def _on_process_lost(self, reason: str) -> None:
        """Handle the loss of the process, before its replacement starts."""

    @abstractmethod
    def _on_tick(self) -> None:
        """Do periodic work. This is called every second while the process runs."""

    # ---- implementation

    def _silence_timeout(self) -> int:
        silence_timeout, _ = self._timeouts()
        return silence_timeout

    def _exit_timeout(self) -> float:
        _, exit_timeout = self._timeouts()
        return exit_timeout

    def _enqueue(self, data: bytes) -> None:
        if len(self._queue) >= self._max_queued:
            self._queue.popleft()
            self.dropped += 1
        self._queue.append(data)
        self._has_messages.set()

    def _stop_process(self) -> None:
        """Stop the running process at once. Later messages wait for the next one, which is not counted as a restart."""
        self._should_run.clear()
        self._was_stopped = True
        if self._writer is not None:
            self._writer.cancel()

    async def _run_process(self) -> str:
        """Run one process until it ends, and return the reason why it ended. Cancellation stops the process."""
        parent_end, child_end = socket.socketpair()
        with contextlib.ExitStack() as stack:
            stack.callback(child_end.close)
            stack.callback(parent_end.close)
            process = await spawn.start_async(
                [*self._command, "--socket", str(child_end.fileno())],
                self._environment,
                stdout=asyncio.subprocess.DEVNULL,
                pass_fds=[child_end.fileno()],
                start_new_session=True,
            )
            child_end.close()
            self.pid = process.pid
            parent_end.setblocking(False)
            try:
                return await self._communicate(parent_end)
            finally:
                with contextlib.suppress(OSError):
                    parent_end.shutdown(socket.SHUT_RDWR)  # The process then saves its state and exits.
                # A process that is still starting has nothing to save.
                exit_timeout = self._exit_timeout() if self._has_responded else 0.0
                await _wait_or_kill(process, exit_timeout)

    async def _communicate(self, sock: socket.socket) -> str:
        """Run the reader, the writer and the silence check until one of them ends, and return why it ended."""
        loop = asyncio.get_running_loop()
        self._writer = loop.create_task(self._write_loop(sock))
        tasks = [loop.create_task(self._read_loop(sock)), self._writer, loop.create_task(self._watch_silence())]
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
            outcomes = await asyncio.gather(*tasks, return_exceptions=True)
        for outcome in outcomes:
            if isinstance(outcome, Exception) and not isinstance(outcome, OSError | FrameError):
                raise outcome
        return next(
            (str(outcome) for outcome in outcomes if isinstance(outcome, str | Exception)), "the process has exited"
        )

    async def _watch_silence(self) -> str:
        """Wait until the process has been silent for too long or is no longer needed, and return which was the case.

        This counts one-second sleeps instead of measuring elapsed time, so that a stall of the main process is not
        mistaken for silence of the helper process.
        """
        self._silent_seconds = 0
        while self._silent_seconds < self._silence_timeout():
            await asyncio.sleep(1.0)
            self._silent_seconds += 1
            self._on_tick()
            if not self._should_run.is_set():
                return "the process is no longer needed"
        return f"the process was silent for {self._silence_timeout()} s"

    async def _write_loop(self, sock: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while True:
            await self._has_messages.wait()
            while self._queue:
                await loop.sock_sendall(sock, self._queue.popleft())
            self._has_messages.clear()

    async def _read_loop(self, sock: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        on_data = self._create_receiver()
        while data := await loop.sock_recv(sock, 65_536):
            on_data(data)
            self._has_responded = True
            self._silent_seconds = 0


async def _wait_or_kill(process: asyncio.subprocess.Process, timeout: float) -> None:
    """Wait for a process to exit, and kill it after `timeout` seconds or on cancellation."""
    try:
        async with asyncio.timeout(timeout):
            await process.wait()
    except TimeoutError:
        process.kill()
        await process.wait()
    except asyncio.CancelledError:
        process.kill()
        await process.wait()
        raise

"""One of our own processes that main talks with over a pair of sockets: fed without waiting, and replaced when it is
gone. What is common to the analyst and to the process that asks probes."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import socket
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from raftchaos.clock import Backoff
from raftchaos.records.wire import BadFrame
from raftchaos.subprocesses import starting

_PAUSE: Final = 0.5  # before a process that worked is started again
_PAUSE_MOST: Final = 30.0  # before one that never said anything is

log = logging.getLogger(__name__)


class ChildProcess(ABC):
    """Main's side of such a process.

    What it is told waits in a bounded queue; when that is full the oldest is dropped, and counted. If it ends, garbles
    its words or is silent for too long (it is frozen, or hangs) it is killed and, after a pause that grows, started
    again.
    """

    def __init__(self, name: str, command: Sequence[str], *, queue: int, environment: Mapping[str, str]) -> None:
        """`name` is for the log; `command` gets `--socket` and the number of a connected socket, and this environment;
        `queue` is how many messages wait at most."""
        self._name, self._command, self._most, self._environment = name, command, queue, environment
        self._queue: deque[bytes] = deque()
        self._news = asyncio.Event()
        self._wanted = asyncio.Event()  # it is started once this is set, and ended once it is not
        self._up = False
        self._silent = 0
        self.pid: int | None = None
        """Process id of the present process."""
        self.dropped = 0
        """What it was not told since the queue was full."""
        self.restarts = 0

    async def run(self) -> None:
        """Start the process when there is something for it, and again when it is gone, until cancelled."""
        backoff = Backoff(_PAUSE, _PAUSE_MOST)
        while True:
            await self._wanted.wait()
            try:
                self._up = False
                reason = await self._live()
            except OSError as error:
                reason = str(error)
            self.pid = None
            if not self._wanted.is_set():
                continue
            log.warning("the %s process is gone, starting another: %s", self._name, reason)
            self.restarts += 1
            self._lost(reason)
            if self._up:
                backoff.reset()
            await asyncio.sleep(backoff.next())

    # ---- what each of them does in its own way

    @abstractmethod
    def _patience(self) -> tuple[int, float]:
        """Seconds of silence after which it is replaced, and those that it has to end by itself."""

    @abstractmethod
    def _listener(self) -> Callable[[bytes], None]:
        """What takes the bytes that a new process says. It raises BadFrame."""

    @abstractmethod
    def _lost(self, reason: str) -> None:
        """The process is gone, and another will be started."""

    @abstractmethod
    def _second(self) -> None:
        """Called every second while it is there."""

    # ---- inside

    def _put(self, data: bytes) -> None:
        if len(self._queue) >= self._most:
            self._queue.popleft()
            self.dropped += 1
        self._queue.append(data)
        self._news.set()

    async def _live(self) -> str:
        """One process from its start to its end; why it ended. It ends with us."""
        ours, theirs = socket.socketpair()
        with contextlib.ExitStack() as stack:
            stack.callback(theirs.close)
            stack.callback(ours.close)
            process = await starting.start_async(
                [*self._command, "--socket", str(theirs.fileno())],
                self._environment,
                stdout=asyncio.subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
                start_new_session=True,
            )
            theirs.close()
            self.pid = process.pid
            ours.setblocking(False)
            try:
                return await self._talk(ours)
            finally:
                with contextlib.suppress(OSError):
                    ours.shutdown(socket.SHUT_RDWR)  # it saves what it has, and ends
                await _ended(process, self._patience()[1] if self._up else 0.0)  # one that still starts has nothing

    async def _talk(self, sock: socket.socket) -> str:
        """Write, read and count the seconds of silence until one of them ends; why it did."""
        loop = asyncio.get_running_loop()
        parts = [loop.create_task(part) for part in (self._read(sock), self._write(sock), self._listen())]
        try:
            await asyncio.wait(parts, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for part in parts:
                part.cancel()
            ends = await asyncio.gather(*parts, return_exceptions=True)
        for end in ends:
            if isinstance(end, Exception) and not isinstance(end, OSError | BadFrame):
                raise end
        return next((str(end) for end in ends if isinstance(end, str | Exception)), "it has ended")

    async def _listen(self) -> str:
        """Ends when nothing was heard for too long, or it is not wanted any more. Seconds of this loop, so that if main
        itself stood still, that is not taken for the other's silence."""
        self._silent = 0
        while self._silent < self._patience()[0]:
            await asyncio.sleep(1.0)
            self._silent += 1
            self._second()
            if not self._wanted.is_set():
                return "it is not needed"
        return f"it was silent for {self._patience()[0]} s"

    async def _write(self, sock: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while True:
            await self._news.wait()
            while self._queue:
                await loop.sock_sendall(sock, self._queue.popleft())
            self._news.clear()

    async def _read(self, sock: socket.socket) -> None:
        loop, listener = asyncio.get_running_loop(), self._listener()
        while data := await loop.sock_recv(sock, 65_536):
            listener(data)
            self._up = True
            self._silent = 0


async def _ended(process: asyncio.subprocess.Process, timeout: float) -> None:
    """Wait for its end, and end it if it does not come."""
    try:
        async with asyncio.timeout(timeout):
            await process.wait()
    except TimeoutError:
        process.kill()
        await process.wait()
    except asyncio.CancelledError:
        process.kill()
        raise

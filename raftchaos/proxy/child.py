"""`ProxyProcessHandle` represents the operating system process, whether it was started or adopted."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
from collections.abc import Sequence
from pathlib import Path
from typing import Self

from raftchaos.errors import HostEnvironmentError
from raftchaos.subprocesses import starting


class ProxyProcessHandle:
    """A handle on a process. It uses a pidfd, so that a signal can never reach a later process with the same ID."""

    def __init__(self, pid: int, popen: starting.Process | None) -> None:
        """Open the process. `popen` is None if it was adopted. Raises ProcessLookupError if it does not exist."""
        self.pid = pid
        self._popen = popen
        self._pidfd = os.pidfd_open(pid)
        self._exited = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._pidfd, self._on_exit)

    @classmethod
    def start(cls, socket_path: Path, log_path: Path | None, arguments: Sequence[str] = ()) -> Self:
        """Start a proxy process in its own session, so that signals to the main process's group do not reach it.

        Its output is appended to `log_path`, or discarded if that is None.

        Raises:
            HostEnvironmentError: The process cannot be started.
        """
        command = starting.python_command("-m", "raftchaos.proxy", "--socket", os.path.abspath(socket_path), *arguments)
        try:
            with open(log_path or os.devnull, "ab") as log_file:
                popen = starting.start(
                    command, starting.inherited_environment(), stdout=log_file, stderr=log_file, start_new_session=True
                )
        except OSError as error:
            raise HostEnvironmentError(f"the proxy process cannot be started: {error}") from None
        return cls(popen.pid, popen)

    @property
    def is_alive(self) -> bool:
        """Whether the process has not exited yet."""
        return not self._exited.is_set()

    def cpu_ticks(self) -> int:
        """Return the CPU time that the process has used, in clock ticks."""
        return self._read_stat()[1]

    def is_hung(self, previous_ticks: int) -> bool:
        """Return whether the process is making no progress.

        That is the case if it is stopped or dead, or if it has used no CPU time beyond `previous_ticks` and is waiting
        for neither a CPU nor a disk.
        """
        state, ticks = self._read_stat()
        return state in "TtZX" or (ticks <= previous_ticks and state not in "RD")

    def _read_stat(self) -> tuple[str, int]:
        """Return the state letter of the process and its CPU time in clock ticks, as proc_pid_stat(5) defines them."""
        try:
            text = Path(f"/proc/{self.pid}/stat").read_text(errors="replace")
        except OSError:
            return "X", 0
        fields = text.rpartition(")")[2].split()  # These are the fields after the command name.
        user_ticks = int(fields[11])
        system_ticks = int(fields[12])
        return fields[0], user_ticks + system_ticks

    async def wait(self) -> None:
        """Wait until the process has exited."""
        await self._exited.wait()

    def kill(self) -> None:
        """Send SIGKILL if the process is still running."""
        if self.is_alive:
            with contextlib.suppress(ProcessLookupError):
                signal.pidfd_send_signal(self._pidfd, signal.SIGKILL)

    async def wait_or_kill(self, timeout: float) -> None:
        """Wait for the process to exit, and release the handle. Kill it after `timeout` seconds or on cancellation."""
        try:
            async with asyncio.timeout(timeout):
                await self.wait()
        except TimeoutError:
            self.kill()
            await self.wait()
        finally:
            self.kill()
            self.release()

    def release(self) -> None:
        """Close the pidfd, whether or not the process has exited. Idempotent."""
        if self._pidfd >= 0:
            self._loop.remove_reader(self._pidfd)
            os.close(self._pidfd)
            self._pidfd = -1

    def _on_exit(self) -> None:
        self._loop.remove_reader(self._pidfd)
        if self._popen is not None:
            self._popen.wait()  # The process has exited, so this does not block.
        self._exited.set()

    def detach(self) -> None:
        """Release the handle and leave the process running."""
        self.release()
        if self._popen is not None:
            self._popen.returncode = 0  # Otherwise, Python warns that the process is still running.

"""The operating system's view of a proxy process: starting it, telling whether it hangs, and killing it."""

import asyncio
import contextlib
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final, Self

from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError, ProxyUnavailable
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system import portability
from raftchaos.proxy.control.client import ProxyClient

CONTROL_BUSY_TIMEOUT: Final = 30.0
"""Even a busy proxy process counts as hung after this long without a response.

The time is long because a restart closes the connections of real clients.
"""
_START_TIMEOUT_SECONDS: Final = 30.0  # This is long enough even for an overloaded machine.


def identifying_arguments(socket_path: Path) -> list[str]:
    """Return the interpreter's arguments that start, and thus identify, the proxy process with this control socket."""
    return ["-m", "raftchaos.proxy", "--socket", os.path.abspath(socket_path)]


class ProxyProcessHandle:
    """A handle on a process. Its signals do not reach a later process with the same ID."""

    def __init__(self, pid: int, popen: spawn.Process | None, log_path: Path | None = None) -> None:
        """Open a handle on the process `pid`. Raises ProcessLookupError if the process does not exist.

        `popen` is None if the process was adopted.
        """
        self.pid = pid
        self._popen = popen
        self._log_path = log_path
        self._exited = asyncio.Event()
        self._watch = portability.watch_exit(asyncio.get_running_loop(), pid, self._on_exit)

    @classmethod
    def start(cls, socket_path: Path, log_path: Path | None, arguments: Sequence[str] = ()) -> Self:
        """Start a proxy process in its own session, so that signals to the main process's group do not reach it.

        Its output is appended to `log_path`, or discarded if that is None.

        Raises:
            HostEnvironmentError: The process cannot be started.
        """
        command = spawn.python_command(*identifying_arguments(socket_path), *arguments)
        try:
            with open(log_path or os.devnull, "ab") as log_file:
                popen = spawn.start(
                    command, spawn.inherited_environment(), stdout=log_file, stderr=log_file, start_new_session=True
                )
        except OSError as error:
            raise HostEnvironmentError(f"cannot start the proxy process: {error}") from None
        return cls(popen.pid, popen, log_path)

    async def connect_when_ready(self, socket_path: Path) -> ProxyClient:
        """Wait until a process that has just been started responds, and connect to it as its main process.

        Raises:
            ProxyUnavailable: The process has exited, or does not respond in time.
        """
        try:
            async with asyncio.timeout(_START_TIMEOUT_SECONDS):
                while self.is_alive:
                    with contextlib.suppress(ProxyUnavailable):
                        client = await ProxyClient.connect(socket_path)
                        await client.hello()
                        return client
                    await asyncio.sleep(limits.CONTROL_RETRY_DELAY)
        except TimeoutError:
            raise ProxyUnavailable(f"the proxy process did not respond within {_START_TIMEOUT_SECONDS:g} s") from None
        raise ProxyUnavailable(f"the proxy process exited during startup; see {self._log_path or 'its output'}")

    @property
    def is_alive(self) -> bool:
        """Whether the process has not exited yet."""
        return not self._exited.is_set()

    @property
    def is_stopped(self) -> bool:
        """Whether a signal or a debugger has stopped the process."""
        state, _ticks = self._read_stat()
        return state in "Tt"

    @property
    def is_runnable(self) -> bool:
        """Whether the process is using a CPU or waiting for one."""
        state, _ticks = self._read_stat()
        return state == "R"

    def cpu_ticks(self) -> int:
        """Return the CPU time that the process has used, in clock ticks."""
        _state, ticks = self._read_stat()
        return ticks

    def is_hung(self, previous_ticks: int) -> bool:
        """Return whether the process is making no progress.

        A stopped or dead process counts as hung. Any other process is hung if its CPU time has not grown beyond
        `previous_ticks`, unless it is waiting for a CPU or a disk.
        """
        state, ticks = self._read_stat()
        is_stopped_or_dead = state in "TtZX"
        is_waiting_for_cpu_or_disk = state in "RD"
        return is_stopped_or_dead or (ticks <= previous_ticks and not is_waiting_for_cpu_or_disk)

    def _read_stat(self) -> tuple[str, int]:
        """Return the state letter of the process and its CPU time in clock ticks, as proc_pid_stat(5) defines them."""
        if not portability.IS_LINUX:
            process = portability.inspect_process(self.pid)
            return ("X", 0) if process is None else (process.state, process.cpu_ticks)
        try:
            text = Path(f"/proc/{self.pid}/stat").read_text(errors="replace")
        except OSError:
            return "X", 0
        fields = text.rpartition(")")[2].split()  # These are the fields after the command name, from field 3 on.
        user_ticks = int(fields[11])
        system_ticks = int(fields[12])
        return fields[0], user_ticks + system_ticks

    async def wait(self) -> None:
        """Wait until the process has exited."""
        await self._exited.wait()

    def kill(self) -> None:
        """Send SIGKILL if the process is still running."""
        if self.is_alive:
            self._watch.kill()

    async def wait_or_kill(self, timeout: float) -> None:
        """Wait for the process to exit, and release the handle.

        Kill the process if it is still running after `timeout` seconds, or if this call is cancelled.
        """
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
        """Stop watching the process, whether or not it has exited. Idempotent."""
        self._watch.close()

    def _on_exit(self) -> None:
        if self._popen is not None:
            self._popen.wait()  # The process has exited, so this does not block.
        self._exited.set()

    def detach(self) -> None:
        """Release the handle and leave the process running."""
        self.release()
        if self._popen is not None:
            self._popen.returncode = 0  # Otherwise, Python warns that the process is still running.

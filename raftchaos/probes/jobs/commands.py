"""The commands that submit jobs or list completed ones."""

import asyncio
import contextlib
import os
import shutil
import signal
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from raftchaos.common.subprocesses import spawn

_MAX_STDERR_BYTES: Final = 4096
_EXIT_TIMEOUT_SECONDS: Final = 1.0


class Command(NamedTuple):
    """A program with its arguments, its environment, and further options for `subprocess.Popen`."""

    argv: Sequence[str]
    environment: Mapping[str, str]
    options: Mapping[str, Any]


def user_command(argv: Sequence[str], environment: Mapping[str, str] | None = None) -> Command:
    """Return a command that the user has typed, to be run as a shell would.

    Args:
        environment: The whole environment of the command. The default is that of this process.
    """
    environment = dict(os.environ) if environment is None else environment
    program = shutil.which(argv[0], path=environment.get("PATH")) or argv[0]  # noqa: TID251 - The user's PATH.
    return Command([os.path.abspath(program), *argv[1:]], environment, {"cwd": Path.cwd()})


class StderrTail:
    """Reads a command's standard error until it ends or `reader` is cancelled, and keeps only the last bytes."""

    def __init__(self, stream: asyncio.StreamReader) -> None:
        self._tail = bytearray()
        self.reader = asyncio.create_task(self._read(stream))

    @property
    def last_line(self) -> str:
        """The last line so far, which in most languages names an uncaught exception, or an empty string."""
        lines = self._tail.decode(errors="replace").strip().splitlines()
        return lines[-1].strip() if lines else ""

    async def _read(self, stream: asyncio.StreamReader) -> None:
        while data := await stream.read(_MAX_STDERR_BYTES):
            self._tail += data
            del self._tail[:-_MAX_STDERR_BYTES]


class RunningCommand:
    """A command that runs in its own process group, with pipes for its standard streams. Call `stop` in any case."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        assert process.stderr is not None
        self._process = process
        self.stdin = process.stdin
        self.stdout = process.stdout
        self._is_killed = False
        self._stderr = StderrTail(process.stderr)

    @classmethod
    async def start(cls, command: Command) -> RunningCommand:
        """Start a command. Raises OSError."""
        pipe = asyncio.subprocess.PIPE
        process = await spawn.start_async(
            command.argv,
            command.environment,
            stdin=pipe,
            stdout=pipe,
            stderr=pipe,
            start_new_session=True,
            **command.options,
        )
        return cls(process)

    @property
    def exit_code(self) -> int | None:
        """The exit code, which is negative for a signal, or None while the command runs."""
        return self._process.returncode

    @property
    def last_error_line(self) -> str:
        """The last line on standard error, or an empty string."""
        return self._stderr.last_line

    async def wait_for_exit(self) -> None:
        """Wait briefly until the command has exited and its standard error has been read."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_EXIT_TIMEOUT_SECONDS):
                await self._process.wait()
                await asyncio.wait([self._stderr.reader])

    async def stop(self) -> None:
        """Kill the command's process group, and release the pipes. Nothing else may be reading `stdout`."""
        if not self._is_killed:  # By the time of a second call, another process may have the ID.
            self._is_killed = True
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
        self.stdin.close()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_EXIT_TIMEOUT_SECONDS):
                await self.stdout.read()  # A pipe with unread output would stay open.
        await self.wait_for_exit()
        self._stderr.reader.cancel()

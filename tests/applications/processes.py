"""The processes of the suite: how they start, how the suite waits for them, and how all of them end."""

import contextlib
import os
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import psutil

from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE

Command = Sequence[str | Path]

START_TIMEOUT_SECONDS = 300.0
"""Enough for the database migrations of an application on a busy machine."""
_STOP_TIMEOUT_SECONDS = 5.0
_POLL_SECONDS = 0.1
_LOG_TAIL_CHARACTERS = 2000


class SuiteError(Exception):
    """Something could not be installed, started or observed."""


class ServerCommand(NamedTuple):
    """How a server was started."""

    command: Command
    environment: Mapping[str, str]
    """The variables that were added to the suite's own."""


def is_listening(port: int) -> bool:
    """Return whether a loopback port accepts connections."""
    with socket.socket() as connection:
        connection.settimeout(1)
        return connection.connect_ex(("127.0.0.1", port)) == 0


def wait_until(condition: Callable[[], object], timeout: float, description: str) -> None:
    """Wait until `condition` returns a true value.

    Raises:
        SuiteError: The timeout has passed.
    """
    deadline = time.monotonic() + timeout
    while not condition():
        if time.monotonic() > deadline:
            raise SuiteError(f"Waited {timeout:.0f} s in vain until {description}.")
        time.sleep(_POLL_SECONDS)


class ProcessGroup(contextlib.ExitStack):
    """Processes that share a working folder, and that end in reverse order when the `with` block is left."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        self._servers: dict[str, subprocess.Popen[bytes]] = {}
        self._commands: dict[str, ServerCommand] = {}

    def start(self, name: str, command: Command, environment: Mapping[str, str] | None = None) -> None:
        """Start a server, whose output goes to `NAME.log`."""
        self._servers[name] = self.enter_context(self._spawn(command, environment, f"{name}.log", f"{name}.log"))
        self._commands[name] = ServerCommand(command, environment or {})

    def stop(self, name: str) -> ServerCommand:
        """Stop a server, and return how to start it again."""
        _stop(self._servers.pop(name))
        return self._commands.pop(name)

    def run(
        self,
        command: Command,
        environment: Mapping[str, str] | None = None,
        *,
        timeout: float = START_TIMEOUT_SECONDS,
        exit_codes: Sequence[int] = (0,),
    ) -> str:
        """Run a command to its end, and return its standard output. Raise `SuiteError` for any other exit code."""
        description = " ".join(map(str, command))
        for file_name in ("command.out", "command.err"):
            (self.folder / file_name).write_text("")
        with self._spawn(command, environment, "command.out", "command.err") as process:
            wait_until(lambda: process.poll() is not None, timeout, f"`{description}` ends")
        if process.returncode not in exit_codes:
            output = self._tail("command.out") + self._tail("command.err")
            raise SuiteError(f"`{description}` exited with {process.returncode}:\n{output}")
        return (self.folder / "command.out").read_text()

    def wait_until(self, condition: Callable[[], object], description: str) -> None:
        """Wait for a server to become ready, but no longer than all servers are running."""

        def is_ready() -> object:
            self.check_servers()
            return condition()

        wait_until(is_ready, START_TIMEOUT_SECONDS, description)

    def check_servers(self) -> None:
        """Raise `SuiteError` if a server has exited."""
        for name, process in self._servers.items():
            if process.poll() is not None:
                raise SuiteError(f"{name} exited with {process.returncode}:\n{self._tail(f'{name}.log')}")

    @contextlib.contextmanager
    def paused(self, name: str) -> Iterator[None]:
        """Stop a server and its children with SIGSTOP for the duration of the block."""
        server = psutil.Process(self._servers[name].pid)
        server.suspend()
        processes = [server, *server.children(recursive=True)]
        try:
            _send_signal(processes, signal.SIGSTOP)
            yield
        finally:
            _send_signal(processes, signal.SIGCONT)

    @contextlib.contextmanager
    def _spawn(
        self, command: Command, environment: Mapping[str, str] | None, stdout_name: str, stderr_name: str
    ) -> Iterator[subprocess.Popen[bytes]]:
        inherited = {
            name: value
            for name, value in os.environ.items()
            if name == RUNTIME_DIR_VARIABLE or not name.startswith("RAFTCHAOS_")
        }
        with (self.folder / stdout_name).open("ab") as stdout, (self.folder / stderr_name).open("ab") as stderr:
            # In a session of its own, the process does not receive the terminal's Ctrl-C, and ends in its turn.
            process = subprocess.Popen(
                command,
                cwd=self.folder,
                env={**inherited, **(environment or {})},
                stdin=subprocess.DEVNULL,
                stdout=stdout,
                stderr=stderr,
                start_new_session=True,
            )
        try:
            yield process
        finally:
            _stop(process)

    def _tail(self, file_name: str) -> str:
        return (self.folder / file_name).read_text(errors="replace")[-_LOG_TAIL_CHARACTERS:]


@contextlib.contextmanager
def scratch_processes(name: str) -> Iterator[ProcessGroup]:
    """Yield a group whose folder is temporary. Unlike pytest's folders, it is open to PostgreSQL's own user."""
    with tempfile.TemporaryDirectory(prefix=f"raftchaos-{name}-") as folder, ProcessGroup(Path(folder)) as processes:
        processes.folder.chmod(0o711)
        yield processes


def _stop(process: subprocess.Popen[bytes]) -> None:
    """Ask a process to end, and then kill whatever is left of it and of its descendants."""
    if process.poll() is not None:
        return
    descendants = psutil.Process(process.pid).children(recursive=True)
    process.terminate()
    try:
        process.wait(_STOP_TIMEOUT_SECONDS)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait(_STOP_TIMEOUT_SECONDS)
    _send_signal(descendants, signal.SIGKILL)


def _send_signal(processes: Sequence[psutil.Process], number: signal.Signals) -> None:
    for process in processes:
        with contextlib.suppress(psutil.NoSuchProcess):
            process.send_signal(number)

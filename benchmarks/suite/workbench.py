"""What a case works with: an installation of raftchaos, a scratch folder, random numbers, and processes."""

import contextlib
import json
import os
import random
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Hashable, Iterator, Sequence
from concurrent.futures import Future
from pathlib import Path
from typing import Any, NamedTuple, Self

import psutil

from benchmarks.processes import with_descendants
from benchmarks.suite.checks import WorkNotDone
from benchmarks.suite.meter import Measurement, Meter
from raftchaos.common.subprocesses.ports import free_port

PROGRAMS = Path(__file__).with_name("programs")
TIMEOUT_SECONDS = 300.0
"""The time after which any one command, request or wait counts as failed."""
_STOP_SECONDS = 20.0
_QUOTED_CHARACTERS = 600
_HOME_VARIABLES = ("HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME", "XDG_RUNTIME_DIR", "TMPDIR")

type Argument = str | int | float | Path


class Installation(NamedTuple):
    """A virtual environment with raftchaos."""

    folder: Path

    @property
    def raftchaos(self) -> Path:
        """The command line."""
        return self.folder / "bin" / "raftchaos"

    @property
    def python(self) -> Path:
        """The interpreter."""
        return self.folder / "bin" / "python"


THIS_INSTALLATION = Installation(Path(sys.prefix))


class Finished(NamedTuple):
    """A command that has ended as expected."""

    cost: Measurement
    output: str

    def json(self) -> Any:
        """Return the parsed output."""
        return json.loads(self.output)


class Server:
    """A process that runs in the background until the end of a `with` block."""

    def __init__(self, process: subprocess.Popen[bytes], log: Path) -> None:
        self._popen = process
        self.process = psutil.Process(process.pid)
        self.log = log

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.stop()

    def stop(self) -> None:
        """End the process, and those of its descendants that it leaves behind."""
        family = with_descendants([self.process])
        self._popen.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._popen.wait(_STOP_SECONDS)
        for member in family:
            with contextlib.suppress(psutil.NoSuchProcess):
                member.kill()
        self._popen.wait()

    def wait_until[T](self, condition: Callable[[], T | None], description: str) -> T:
        """Wait as the function `wait_until` does, but give up as soon as the process has ended."""

        def condition_while_running() -> T | None:
            if self._popen.poll() is not None:
                raise WorkNotDone(f"{self.log.stem} has ended: {self.log.read_text()[-_QUOTED_CHARACTERS:]}")
            return condition()

        return wait_until(condition_while_running, description)

    def wait_for_port(self, port: int) -> None:
        """Wait until the process listens on a port of loopback."""
        self.wait_until(lambda: _is_listening(port), f"{self.log.stem} listens")


class Workbench(contextlib.ExitStack):
    """The surroundings of one subject, which the cases of one module share. Closing it ends what they have shared."""

    def __init__(self, installation: Installation, seed: int) -> None:
        super().__init__()
        self.installation = installation
        self.seed = seed
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="bench-")))
        self._shared: dict[Hashable, Future[Any]] = {}
        # Neither the user's settings nor their own peers may take part.
        self._environment = {name: value for name, value in os.environ.items() if not name.startswith("RAFTCHAOS_")}
        self._environment |= dict.fromkeys(_HOME_VARIABLES, str(self.folder))
        self._environment["RAFTCHAOS_RUNTIME_DIR"] = str(self.folder / "run")
        self._environment.pop("PYTHONDONTWRITEBYTECODE", None)
        if installation != THIS_INSTALLATION:
            self._environment.pop("PYTHONPATH", None)

    def random(self, purpose: str) -> random.Random:
        """Return a generator that gives each subject of a run the same numbers for the same purpose."""
        return random.Random(f"{self.seed} {purpose}")

    def new_folder(self) -> Path:
        """Return an empty folder."""
        return Path(tempfile.mkdtemp(dir=self.folder))

    def write(self, name: str, text: str) -> Path:
        """Write a file into a new folder, and return its path."""
        path = self.new_folder() / name
        path.write_text(text)
        return path

    def shared[T](self, create: Callable[..., contextlib.AbstractContextManager[T] | T], *arguments: Hashable) -> T:
        """Return `create(self, *arguments)`, which is called only once. A context manager is entered."""
        key = (create, arguments)
        if key not in self._shared:
            future = self._shared[key] = Future()
            try:
                value = create(self, *arguments)
                is_context = isinstance(value, contextlib.AbstractContextManager)
                future.set_result(self.enter_context(value) if is_context else value)
            except Exception as error:  # noqa: BLE001 (each case that shares it gets the error, without a new attempt)
                future.set_exception(error)
        return self._shared[key].result()

    def start(self, name: str, *command: Argument, folder: Path | None = None) -> Server:
        """Start a process in the background. The caller has to stop it."""
        log = self.new_folder() / f"{name}.log"
        with log.open("wb") as output:
            return Server(self._spawn(command, folder, stdout=output, stderr=output), log)

    def run(
        self,
        *command: Argument,
        servers: Sequence[psutil.Process] = (),
        exit_code: int = 0,
        folder: Path | None = None,
    ) -> Finished:
        """Run and measure a command, together with the `servers` that it calls.

        The CPU time of the command includes that of its descendants only as far as it has waited for them.

        Raises:
            WorkNotDone: It ended with another exit code.
            subprocess.TimeoutExpired: It did not end.
        """
        log = self.new_folder() / "errors.log"
        with log.open("wb") as errors, Meter(servers) as meter:
            process = self._spawn(command, folder, stdout=subprocess.PIPE, stderr=errors)
            meter.add_child(process.pid)
            try:
                output = process.communicate(timeout=TIMEOUT_SECONDS)[0].decode()
            except BaseException:
                Server(process, log).stop()
                raise
        if process.returncode != exit_code:
            said = (output + log.read_text())[-_QUOTED_CHARACTERS:].strip()
            raise WorkNotDone(f"the exit code: found {process.returncode}, expected {exit_code}, after: {said}")
        return Finished(meter.result(), output)

    def raftchaos(self, *arguments: Argument, **options: Any) -> Finished:
        """Run and measure the command line, with the options of `run`."""
        return self.run(self.installation.raftchaos, *arguments, **options)

    def python(self, function: str, *arguments: Argument, **options: Any) -> Finished:
        """Run and measure a function of `programs/python_api.py`, including the start of Python and the imports."""
        return self.run(self.installation.python, PROGRAMS / "python_api.py", function, *arguments, **options)

    def _spawn(self, command: Sequence[Argument], folder: Path | None, **streams: Any) -> subprocess.Popen[bytes]:
        return subprocess.Popen(
            [str(word) for word in command],
            cwd=folder or self.folder,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            start_new_session=True,
            **streams,
        )


@contextlib.contextmanager
def http_service(bench: Workbench) -> Iterator[int]:
    """Run a dependency that answers every HTTP request with 200, and yield its port."""
    port = free_port()
    with bench.start("dependency", sys.executable, PROGRAMS / "service.py", port) as server:
        server.wait_for_port(port)
        yield port


def wait_until[T](
    condition: Callable[[], T | None],
    description: str,
    pause_seconds: float = 0.05,
    timeout_seconds: float = TIMEOUT_SECONDS,
) -> T:
    """Return the first true result of `condition`. Raise `WorkNotDone` after the timeout."""
    deadline = time.monotonic() + timeout_seconds
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise WorkNotDone(f"waited {timeout_seconds:g} s until {description}")
        time.sleep(pause_seconds)
    return result


def _is_listening(port: int) -> bool:
    with socket.socket() as connection:
        return connection.connect_ex(("127.0.0.1", port)) == 0

"""A pytest process that runs the phases of its tests on demand. `plugin` is the other end, and defines the protocol."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import shutil
import signal
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Final, Literal

import msgspec

from raftchaos.scan.capture.process import SupervisedProcess
from raftchaos.scan.targets.process import LoggedCommand

log = logging.getLogger(__name__)

_PLUGIN_MODULE: Final = "raftchaos_scan_plugin"
_MAX_REPLY_BYTES: Final = 64 * 2**20
"""Enough for the IDs of several hundred thousand tests."""
_INTERRUPT_AFTER_SECONDS: Final = 3.0
"""How long a phase in progress may take to end by itself. An interrupted fixture does not clean up."""
_TEARDOWN_SECONDS: Final = 30.0
"""How long pytest may take to exit. Its fixtures may have to drop a database or stop a container."""


class PhaseResult(msgspec.Struct, frozen=True):
    """How the collection, a set-up or the body of a test ended."""

    status: Literal["passed", "skipped", "failed", "exited", "timed_out"]
    exception: str = ""
    traceback: str = ""
    exit_code: int | None = None
    tests: tuple[str, ...] = ()
    failed_teardown: str = ""
    """The ID of the previous test, if its teardown has failed."""


class PytestProcess:
    """The `Target` of a scan of pytest's tests. Only `call` may be used while a fault is active.

    Args:
        setup_seconds: The time limit for the collection, and for each set-up.
        on_failed_teardown: Receives the ID of a test whose fixtures may have left data behind.
    """

    def __init__(self, command: LoggedCommand, setup_seconds: float, on_failed_teardown: Callable[[str], None]) -> None:
        self._command = command
        self._setup_seconds = setup_seconds
        self._on_failed_teardown = on_failed_teardown
        self._process: SupervisedProcess | None = None
        self._pipes = contextlib.ExitStack()
        self._is_reply_pending = False
        self._has_run_tests = False

    async def start(self) -> PhaseResult:
        """Start pytest, and return the result of its collection."""
        await self.stop()
        folder = await self._open_pipes()
        self._command.clear_log()
        variables = {
            "PYTHONPATH": os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(folder)])),
            "PYTEST_PLUGINS": ",".join(filter(None, [os.environ.get("PYTEST_PLUGINS"), _PLUGIN_MODULE])),
        }
        self._process = await self._command.start(variables)
        return await self._receive(self._setup_seconds)

    async def _open_pipes(self) -> Path:
        """Return a new folder with the plug-in and its pipes. A socket would be captured as a dependency."""
        folder = Path(self._pipes.enter_context(tempfile.TemporaryDirectory(prefix="raftchaos-pytest-")))
        shutil.copy(Path(__file__).with_name("plugin.py"), folder / f"{_PLUGIN_MODULE}.py")
        os.mkfifo(folder / "commands")
        os.mkfifo(folder / "replies")
        # Opening a pipe for both directions does not wait for the other end.
        self._commands = self._pipes.enter_context((folder / "commands").open("r+b", buffering=0))
        self._replies = asyncio.StreamReader(_MAX_REPLY_BYTES)
        transport, _ = await asyncio.get_running_loop().connect_read_pipe(
            lambda: asyncio.StreamReaderProtocol(self._replies), (folder / "replies").open("r+b", buffering=0)
        )
        self._pipes.callback(transport.close)
        return folder

    async def set_up(self, test_id: str) -> PhaseResult:
        """Tear down the previous test, and set up this one. A process that has exited or is stuck is replaced."""
        if self._process is None or self._is_reply_pending:
            collection = await self.start()
            if collection.status != "passed":
                return collection
        result = await self._exchange({"action": "set_up", "test": test_id}, self._setup_seconds)
        if result.status in ("failed", "exited") and self._has_run_tests:
            # A fault may have broken the connection of a fixture with a wider scope.
            await self.stop()
            return await self.set_up(test_id)
        return result

    async def call(self, timeout: float) -> PhaseResult:
        """Run the body of the test that is set up."""
        self._has_run_tests = True
        return await self._exchange({"action": "call"}, timeout)

    def exit_code(self) -> None:
        """Return None, because an exit of pytest is the outcome of a test, and not the crash of a service."""

    async def restart(self) -> None:
        """Make the next test run in a new process."""
        await self.stop()

    async def stop(self) -> None:
        """Let pytest tear down its fixtures, and then end whatever is left of it."""
        try:
            if self._process is not None and self._process.exit_code() is None:
                async with asyncio.timeout(_TEARDOWN_SECONDS):
                    await self._end_session(self._process)
        except TimeoutError:
            log.warning("pytest did not exit within %g s, so its fixtures may have left data behind", _TEARDOWN_SECONDS)
        finally:
            self._process = None
            self._has_run_tests = False
            self._pipes.close()
            await self._command.stop()

    async def _end_session(self, process: SupervisedProcess) -> None:
        if self._is_reply_pending:
            await self._receive(_INTERRUPT_AFTER_SECONDS)
        if self._is_reply_pending:
            process.forward_signal(signal.SIGINT)
        await self._exchange({"action": "stop"}, _TEARDOWN_SECONDS)
        await process.wait()

    async def _exchange(self, command: dict[str, str], timeout: float) -> PhaseResult:
        self._commands.write(msgspec.json.encode(command) + b"\n")
        return await self._receive(timeout)

    async def _receive(self, timeout: float) -> PhaseResult:
        assert self._process is not None, "pytest was started"
        self._is_reply_pending = True
        reading = asyncio.create_task(self._read_reply())
        exiting = asyncio.create_task(self._process.wait())
        try:
            await asyncio.wait([reading, exiting], timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
        finally:
            reading.cancel()
            exiting.cancel()
            await asyncio.wait([reading, exiting])
        if not reading.cancelled():
            return reading.result()
        return PhaseResult("timed_out") if exiting.cancelled() else PhaseResult("exited", exit_code=exiting.result())

    async def _read_reply(self) -> PhaseResult:
        result = msgspec.json.decode(await self._replies.readline(), type=PhaseResult)
        self._is_reply_pending = False
        if result.failed_teardown:
            self._on_failed_teardown(result.failed_teardown)
        return result

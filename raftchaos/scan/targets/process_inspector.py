"""A view into a local command: its output, the stacks of its processes, and its source files.

Python and Node.js load a file from `hooks`, which polls a folder that only this user can enter. The link `request`
names the number of the wanted snapshot, or 0, and each process answers in `PID.json`. Unlike a socket, files survive a
fork, and are not captured as a dependency.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import linecache
import logging
import os
import re
import shutil
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec
import psutil

from raftchaos.model.api.finding_details import SourceLine
from raftchaos.scan.evidence.stacks import Frame, Stack
from raftchaos.scan.targets.jvm_stacks import JvmStacks
from raftchaos.scan.targets.process import LoggedCommand
from raftchaos.scan.tracer import now

log = logging.getLogger(__name__)

_HOOKS: Final = Path(__file__).with_name("hooks")
_WAKE_SECONDS: Final = 0.2
"""The time for idle hooks to notice the first request. They look every 0.1 s."""
_REPLY_TIMEOUT_SECONDS: Final = 2.0
_POLL_SECONDS: Final = 0.005


class _Reply(msgspec.Struct):
    number: int
    stacks: tuple[Stack, ...] = ()
    error: str = ""


class ProcessInspector:
    """The `Inspector` of a command on this machine."""

    def __init__(self, command: LoggedCommand) -> None:
        self._command = command
        self._exchange_folder: Path | None = None
        self._numbers = itertools.count(1)
        self._jvm_stacks = JvmStacks()
        self.command_words = command_words(command.arguments)

    @contextlib.contextmanager
    def hooks_installed(self) -> Iterator[None]:
        """Make the command load the hooks whenever it starts within this block."""
        with tempfile.TemporaryDirectory(prefix="raftchaos-hooks-", ignore_cleanup_errors=True) as name:
            folder = Path(name)
            # Node.js does not start if it cannot read its hook, as after a change of the user.
            folder.chmod(0o755)
            for source, copy in (("python_stacks.py", "sitecustomize.py"), ("node_stacks.cjs", "stacks.cjs")):
                shutil.copyfile(_HOOKS / source, folder / copy).chmod(0o644)
            self._exchange_folder = folder / "private"
            self._exchange_folder.mkdir(mode=0o700)
            _request(self._exchange_folder, 0)
            self._command.adjust_environment = lambda environment: _hook_variables(folder, environment)
            yield

    @property
    def can_locate(self) -> bool:
        return self._exchange_folder is not None

    def take_output(self) -> str:
        return self._command.take_output()

    async def stacks(self) -> Sequence[Stack] | None:
        folder = self._exchange_folder
        assert folder is not None, "the hooks are installed"
        number = next(self._numbers)
        _request(folder, number)
        if number == 1:
            await asyncio.sleep(_WAKE_SECONDS)
        jvm_stacks = await self._jvm_stacks.take(self._command.processes())
        deadline = now() + _REPLY_TIMEOUT_SECONDS
        replies = [await _read_reply(file, number, deadline) for file in sorted(folder.glob("*.json"))]
        if errors := [reply.error for reply in replies if reply.error]:
            log.debug("A snapshot of the stacks is incomplete: %s", errors)
            return None
        stacks = [*jvm_stacks, *(stack for reply in replies for stack in reply.stacks)]
        return stacks if stacks or replies else None

    def end_snapshots(self) -> None:
        if self._exchange_folder is not None:
            _request(self._exchange_folder, 0)

    def source_line(self, frame: Frame) -> SourceLine | None:
        path = Path(frame.file).absolute()
        text = linecache.getline(str(path), frame.line) if os.path.isfile(path) else ""
        shown_path = path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path
        return SourceLine(str(shown_path), frame.line, frame.function, text) if text else None


def command_words(arguments: Sequence[str]) -> frozenset[str]:
    """Return the words of a command that may name the package of an installed application."""
    names = [
        name
        for word in " ".join(arguments).split()
        for name in (os.path.basename(word), *re.findall("node_modules/@?([^/.]+)", word))
    ]
    program_prefix = os.path.basename(arguments[0]).partition("_")[0]  # The package `shop` may install `shop_server`.
    return frozenset(re.split("[.:]", name)[0] for name in (*names, program_prefix)) - {""}


def _hook_variables(folder: Path, environment: Mapping[str, str]) -> dict[str, str]:
    node_option = f"--require {json.dumps(str(folder / 'stacks.cjs'), ensure_ascii=False)}"
    return {
        "PYTHONPATH": os.pathsep.join(filter(None, [str(folder), environment.get("PYTHONPATH")])),
        "NODE_OPTIONS": " ".join(filter(None, [environment.get("NODE_OPTIONS"), node_option])),
    }


def _request(folder: Path, number: int) -> None:
    link = folder / "request.new"
    link.symlink_to(str(number))
    link.replace(folder / "request")


async def _read_reply(file: Path, number: int, deadline: float) -> _Reply:
    """Wait for a process to answer a request. One that has ended or stays silent is not awaited again."""
    while (reply := msgspec.json.decode(await asyncio.to_thread(file.read_bytes), type=_Reply)).number != number:
        is_running = psutil.pid_exists(int(file.stem))
        if not is_running or now() > deadline:
            await asyncio.to_thread(file.unlink)
            return _Reply(number, error="no reply" if is_running else "")
        await asyncio.sleep(_POLL_SECONDS)
    return reply

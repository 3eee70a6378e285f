"""Reads the output of a local command, the stacks of its processes, and its source files.

Python and Node.js load a file from `hooks`, which polls a folder that only this user can enter. The link `request`
names the number of the wanted snapshot, or 0, and each process answers in `PID.json`. Unlike a socket, files survive a
fork, and are not captured as a dependency.
"""

import asyncio
import itertools
import json
import linecache
import logging
import os
import re
import shutil
import zipfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec
import psutil

from raftchaos.scan.evidence.stacks import Frame, Stack
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.results.finding_details import SourceLine
from raftchaos.scan.source_lines.jvm_stacks import JvmStacks
from raftchaos.scan.targets.process import LoggedCommand

log = logging.getLogger(__name__)

_HOOKS: Final = Path(__file__).with_name("hooks")
_WAKE_SECONDS: Final = 0.2
"""The time for idle hooks to notice the first request. They look every 0.1 s."""
_REPLY_TIMEOUT_SECONDS: Final = 2.0
_POLL_SECONDS: Final = 0.005


class _Reply(msgspec.Struct):
    number: int
    stacks: tuple[Stack, ...] = ()
    drivers: tuple[str, ...] = ()
    error: str = ""


class HookFolder:
    """A folder with the hooks, and with the folder in which they exchange requests and replies."""

    def __init__(self, folder: Path, exchange_mode: int) -> None:
        # Node.js does not start if it cannot read its hook, as after a change of the user.
        folder.chmod(0o755)
        for source, copy in (("python_stacks.py", "sitecustomize.py"), ("node_stacks.cjs", "stacks.cjs")):
            shutil.copyfile(_HOOKS / source, folder / copy).chmod(0o644)
        self._exchange_folder = folder / "private"
        self._exchange_folder.mkdir(mode=0o700, exist_ok=True)
        self._exchange_folder.chmod(exchange_mode)
        self._numbers = itertools.count(1)
        self.native_drivers: tuple[str, ...] = ()
        """The loaded drivers without frames, from all snapshots so far."""
        self.has_replied = False
        """Whether any process has ever replied. One in a language without hooks does not."""
        self.make_idle()

    def make_idle(self) -> None:
        """Tell the hooks that no snapshot is about to follow."""
        _request(self._exchange_folder, 0)
        self._is_idle = True

    async def snapshot(self, is_running: Callable[[int], bool], others: Sequence[Stack] = ()) -> list[Stack] | None:
        """Return `others` and the stacks from all hooks, or None if there are none or a process has failed to reply."""
        number = next(self._numbers)
        if self._is_idle:  # The service may have been restarted since, and the old processes would never reply.
            for file in self._exchange_folder.glob("*.json"):
                file.unlink(missing_ok=True)
        _request(self._exchange_folder, number)
        if self._is_idle:
            self._is_idle = False
            await asyncio.sleep(_WAKE_SECONDS)
        deadline = now() + _REPLY_TIMEOUT_SECONDS
        files = sorted(self._exchange_folder.glob("*.json"))
        self.has_replied |= bool(files or others)
        replies = [await _read_reply(file, number, deadline, is_running) for file in files]
        self.native_drivers = tuple(sorted(set(self.native_drivers).union(*(reply.drivers for reply in replies))))
        if errors := [reply.error for reply in replies if reply.error]:
            log.debug("A snapshot of the stacks is incomplete: %s", errors)
            return None
        stacks = [*others, *(stack for reply in replies for stack in reply.stacks)]
        return stacks if stacks or replies else None


class ProcessInspector:
    """The `Inspector` of a command on this machine."""

    def __init__(self, command: LoggedCommand) -> None:
        self._command = command
        self._hooks: HookFolder | None = None
        self._jvm_stacks = JvmStacks()
        self.command_words = command_words(command.arguments)

    def install_hooks(self, folder: Path) -> None:
        """Make the command load the hooks from an empty folder. Other users must be able to reach that folder."""
        self._hooks = HookFolder(folder, exchange_mode=0o700)
        self._command.adjust_environment = lambda environment: hook_variables(folder, environment)

    @property
    def can_locate(self) -> bool:
        return self._hooks is not None

    @property
    def has_reported_stacks(self) -> bool:
        return self._hooks is not None and self._hooks.has_replied

    def take_output(self) -> str:
        return self._command.take_output()

    async def stacks(self) -> Sequence[Stack] | None:
        assert self._hooks is not None, "the hooks are installed"
        return await self._hooks.snapshot(psutil.pid_exists, await self._jvm_stacks.take(self._command.processes()))

    async def end_snapshots(self) -> None:
        if self._hooks is not None:
            self._hooks.make_idle()

    def native_drivers(self) -> tuple[str, ...]:
        return () if self._hooks is None else self._hooks.native_drivers

    def source_line(self, frame: Frame) -> SourceLine | None:
        path = Path(frame.file).absolute()
        text = linecache.getline(str(path), frame.line) if os.path.isfile(path) else _archived_line(path, frame.line)
        return SourceLine(shown_path(path), frame.line, frame.function, text) if text else None


def _archived_line(path: Path, number: int) -> str:
    """Return a line of a file in a ZIP archive, from which Yarn runs packages, or an empty string if there is none."""
    archive, _, member = str(path).partition(".zip/")
    try:
        with zipfile.ZipFile(f"{archive}.zip") as files:
            return files.read(member).splitlines(keepends=True)[number - 1].decode(errors="replace")
    except OSError, LookupError, zipfile.BadZipFile:
        return ""


def shown_path(path: Path) -> str:
    """Return an absolute path relative to the current folder, if it is below that."""
    return str(path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path)


def command_words(arguments: Sequence[str]) -> frozenset[str]:
    """Return the words of a command that may name the package of an installed Python application."""
    names = map(os.path.basename, " ".join(arguments).split())
    program_prefix = os.path.basename(arguments[0]).partition("_")[0]  # The package `shop` may install `shop_server`.
    return frozenset(re.split("[.:]", name)[0] for name in (*names, program_prefix)) - {""}


def hook_variables(folder: Path, environment: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that make a program with this environment load the hooks in a folder."""
    node_option = f"--require {json.dumps(str(folder / 'stacks.cjs'), ensure_ascii=False)}"
    return {
        "PYTHONPATH": os.pathsep.join(filter(None, [str(folder), environment.get("PYTHONPATH")])),
        "NODE_OPTIONS": " ".join(filter(None, [environment.get("NODE_OPTIONS"), node_option])),
    }


def _request(folder: Path, number: int) -> None:
    link = folder / "request.new"
    link.symlink_to(str(number))
    link.replace(folder / "request")


async def _read_reply(file: Path, number: int, deadline: float, pid_exists: Callable[[int], bool]) -> _Reply:
    """Wait for a process to answer a request. One that has ended or stays silent is not awaited again."""
    try:
        while (reply := msgspec.json.decode(await asyncio.to_thread(file.read_bytes), type=_Reply)).number != number:
            is_running = pid_exists(int(file.stem))
            if not is_running or now() > deadline:
                await asyncio.to_thread(file.unlink)
                return _Reply(number, error="no reply" if is_running else "")
            await asyncio.sleep(_POLL_SECONDS)
    except FileNotFoundError:  # Another process has seen that this one has ended.
        return _Reply(number)
    return reply

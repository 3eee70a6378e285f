"""The stacks of a JVM's platform threads, from HotSpot's attach socket. No agent is loaded into the service.

The JDK's `jcmd` makes the JVM open that socket. It takes longer to start than many clients wait for a held call, so the
thread dumps themselves are requested directly.
"""

import asyncio
import contextlib
import logging
import os
import re
from collections import defaultdict
from collections.abc import Iterable
from functools import cached_property
from pathlib import Path
from typing import Final

import psutil

from raftchaos.common.subprocesses import spawn
from raftchaos.common.system.portability import peer_credentials
from raftchaos.scan.evidence.stacks import Frame, Origin, Stack

log = logging.getLogger(__name__)

_FRAME: Final = re.compile(r"\tat (?P<type>[\w.$]+)\.(?P<method>[\w$<>]+)\((?:\S*/)?(?P<file>[\w$.]+):(?P<line>\d+)\)")
_SOURCE_SUFFIXES: Final = (".java", ".kt", ".scala", ".groovy")
_SKIPPED_FOLDERS: Final = frozenset({"node_modules", "site-packages"})
_MAX_FOLDERS: Final = 20_000
"""The limit on the folders that are searched for sources, in case the scan runs in a home directory."""
_TIMEOUT_SECONDS: Final = 5.0
_ATTACH_SOCKET: Final = "/tmp/.java_pid{}"
_THREAD_DUMP_REQUEST: Final = b"1\0threaddump\0\0\0\0"
"""The version of the protocol, the operation, and its three empty arguments."""
_MAX_DUMP_BYTES: Final = 16 * 1024 * 1024
"""The limit on the size of a thread dump.

It is enough for a thousand threads with 150 frames each. Further threads are left out.
"""
_MAX_JCMD_OUTPUT_BYTES: Final = 1_000
_QUICK_START_OPTIONS: Final = ("-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC")
_NO_ATTACH_OPTIONS: Final = ("-Xrs", "-XX:+ReduceSignalUsage", "-XX:+DisableAttachMechanism")


class JvmStacks:
    """Takes thread dumps. A frame is the project's if its source is below the current folder."""

    async def take(self, processes: Iterable[psutil.Process]) -> list[Stack]:
        """Return the stacks of those processes that are JVMs. One that cannot be asked is left out."""
        stacks = []
        for process in processes:
            try:
                if (dump := await _thread_dump(process)) is not None:
                    stacks += self.parse(dump)
            except (psutil.Error, OSError) as error:
                log.debug("Process %d gave no thread dump: %r", process.pid, error)
        return stacks

    def parse(self, dump: str) -> list[Stack]:
        """Return the stacks in the output of `Thread.print`."""
        threads = (tuple(map(self._frame, _FRAME.finditer(thread))) for thread in dump.split("\n\n"))
        return [Stack(frames) for frames in threads if frames]

    def _frame(self, match: re.Match[str]) -> Frame:
        relative_path = "/".join([*match["type"].split(".")[:-1], match["file"]])
        sources = [path for path in self._sources.get(match["file"], ()) if path.endswith(f"/{relative_path}")]
        file, origin = (sources[0], Origin.PROJECT) if len(sources) == 1 else (relative_path, Origin.RUNTIME)
        return Frame(file, int(match["line"]), match["method"], match["type"], origin)

    @cached_property
    def _sources(self) -> dict[str, list[str]]:
        """The paths of the project's source files, by their names."""
        sources = defaultdict(list)
        for _, (folder, subfolders, names) in zip(range(_MAX_FOLDERS), os.walk(os.getcwd()), strict=False):
            subfolders[:] = [name for name in subfolders if not name.startswith(".") and name not in _SKIPPED_FOLDERS]
            for name in names:
                if name.endswith(_SOURCE_SUFFIXES):
                    sources[name].append(os.path.join(folder, name))
        return sources


async def _thread_dump(process: psutil.Process) -> str | None:
    program = Path(process.exe())
    if program.name != "java" or any(option in _NO_ATTACH_OPTIONS for option in process.cmdline()):
        return None
    async with asyncio.timeout(_TIMEOUT_SECONDS):
        try:
            reader, writer = await asyncio.open_unix_connection(_ATTACH_SOCKET.format(process.pid))
        except FileNotFoundError, ConnectionRefusedError:
            await _attach(program.with_name("jcmd"), process.pid)
            reader, writer = await asyncio.open_unix_connection(_ATTACH_SOCKET.format(process.pid))
        with contextlib.closing(writer):
            _check_listener(writer, process)
            writer.write(_THREAD_DUMP_REQUEST)
            try:
                dump = await reader.readexactly(_MAX_DUMP_BYTES)
            except asyncio.IncompleteReadError as end:
                dump = end.partial
            return dump.decode(errors="replace")


def _check_listener(connection: asyncio.StreamWriter, process: psutil.Process) -> None:
    """Raise `PermissionError` unless the JVM's user is at the other end. Anybody can create a socket in /tmp.

    The kernel reports who listens on this very connection, whereas the file could be replaced after a check.
    """
    listener_uid = peer_credentials(connection.get_extra_info("socket")).uid
    jvm_uid = process.uids().effective
    if listener_uid != jvm_uid:
        raise PermissionError(f"its attach socket belongs to the user {listener_uid}, expected {jvm_uid}")


async def _attach(jcmd: Path, pid: int) -> None:
    process = await spawn.start_async(
        [str(jcmd), *_QUICK_START_OPTIONS, str(pid), "VM.version"],
        spawn.minimal_environment(),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        start_new_session=True,
    )
    log.debug("jcmd printed: %s", await spawn.wait_for_output(process, _MAX_JCMD_OUTPUT_BYTES))

"""Finds the SQLite databases that a service writes, so that those without faults are reported as untested.

A `sqlite_watcher` runs on this machine, or beside each container. Writes count from the time at which the service has
done each kind of work once, until the scan first stops it. That leaves out migrations, and the checkpoint at its exit.

The sampling misses an encrypted database, a write that changes nothing when it is repeated, and some writes without
`fsync`. It sees a service that the scan has not started only if the user may inspect the process at its port.
"""

import asyncio
import contextlib
import inspect
import json
import logging
import os
import re
import tempfile
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from pathlib import PurePosixPath
from subprocess import PIPE, STDOUT
from typing import Final, NamedTuple

import psutil
from yarl import URL

from raftchaos.capture.compose.sidecar_client import sidecar_image
from raftchaos.common.network.address import is_loopback
from raftchaos.common.network.socket_table import find_owners, read_socket_table
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system import portability
from raftchaos.scan.targets import sqlite_watcher
from raftchaos.scan.targets.compose_service import ComposeService
from raftchaos.scan.targets.process import LoggedCommand
from raftchaos.scan.targets.sqlite_watcher import Fact

_REPLY_SECONDS: Final = 30.0
"""How long a watcher may take to start or to exit.

This is generous, since a watcher may run in a container of its own.
"""
_EXCEPTION_EXIT_CODE: Final = 1
_ABSOLUTE_PATH: Final = re.compile(r"/[^\s:;,?=\"'\0]+")
_MAX_NAMED_FOLDERS: Final = 200
_VARYING_PART: Final = re.compile(
    r"""
    (?<=tmp)[a-z0-9_]{8}(?![a-z0-9])                            # from Python's tempfile
    | (?<=tmp\.)[A-Za-z0-9]{10}                                 # from mktemp
    | [0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}                 # a UUID
    | (?<![a-z0-9])[0-9a-f]{8,}(?![a-z0-9])                     # a digest or a random token
    | \d{3,}([-_:T]\d+)*                                        # a process ID, a port or a date
    """,
    re.VERBOSE,
)

log = logging.getLogger(__name__)


class ServiceFolders(NamedTuple):
    """The folders whose paths differ between machines."""

    working: str
    home: str | None = None
    temporary: str = "/tmp"


def stable_name(path: str, folders: ServiceFolders) -> str:
    """Return a name for a file that is the same in every scan and on every machine, as far as its path allows that.

    It is relative to the working folder if possible. A `*` stands for a part that seems to differ between runs.
    """
    file = PurePosixPath(os.fsencode(path).decode(errors="replace"))
    if file.is_relative_to(folders.working) and folders.working != "/":
        name = str(file.relative_to(folders.working))
    elif file.is_relative_to(folders.temporary):
        name = f"$TMPDIR/{file.name}"  # The folders in between have random names of any form.
    elif folders.home not in (None, "/") and file.is_relative_to(str(folders.home)):
        name = f"~/{file.relative_to(str(folders.home))}"
    else:
        name = str(file)
    return _VARYING_PART.sub("*", name)


def local_name(path: str) -> str:
    """Return the `stable_name` of a file that the scanned command uses."""
    return stable_name(path, _local_folders(os.getcwd()))


def is_written_by_service(facts: set[Fact]) -> bool:
    """Return whether the service has written a database that it had open.

    A lock is too brief to be seen each time, so a change counts as the service's unless only others were seen writing.
    """
    return Fact.CHANGED in facts and (Fact.LOCKED_BY_SERVICE in facts or Fact.LOCKED_BY_OTHER not in facts)


class _WatcherClient:
    """A running watcher, and what it has reported."""

    def __init__(self, process: asyncio.subprocess.Process, folders: ServiceFolders) -> None:
        self.folders = folders
        self.facts: defaultdict[str, set[Fact]] = defaultdict(set)
        self.has_failed = False
        self._process = process
        self.is_ended = False
        self._last_message = ""
        self._is_counting = asyncio.Event()
        self._reading = asyncio.create_task(self._read_facts())

    def watch_folders(self, root: str, trees: Sequence[str], settings: Iterable[str]) -> None:
        """Name the folders in which a database is likely. `settings` may have its path, as in a URL."""
        folders: dict[str, None] = {}
        for setting in settings:
            for path in _ABSOLUTE_PATH.findall(setting):
                folders |= dict.fromkeys([path, os.path.dirname(path)])
        self._send("watch_folders", root, trees, list(folders)[:_MAX_NAMED_FOLDERS], self.folders.temporary)

    def follow(self, pids: Iterable[int]) -> None:
        self._send("follow", *pids)

    def expect_new_work(self) -> None:
        self._send("expect_new_work")

    async def count_writes(self) -> None:
        if not self._reading.done():
            self._is_counting.clear()
        self._send("count_writes")
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._is_counting.wait(), _REPLY_SECONDS)
        if self._reading.done() or not self._is_counting.is_set():
            self.has_failed = True
            log.warning("Could not check whether the service writes to SQLite: %s", self._last_message or "no reply")

    def end(self) -> None:
        """Ignore all further reports, and make the watcher exit."""
        assert self._process.stdin is not None
        self.is_ended = True
        self._process.stdin.close()

    async def close(self) -> None:
        self.end()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._reading, _REPLY_SECONDS)
        if self._process.returncode is None:
            self._process.kill()

    def _send(self, method: str, *arguments: object) -> None:
        assert self._process.stdin is not None
        if not self._process.stdin.is_closing():
            self._process.stdin.write(json.dumps([method, *arguments]).encode() + b"\n")

    async def _read_facts(self) -> None:
        assert self._process.stdout is not None
        async for line in self._process.stdout:
            try:
                name, path = json.loads(line)
            except ValueError:  # The line is an error message of Python or of Docker.
                self._last_message = line.decode(errors="replace").strip()
                continue
            if name == Fact.COUNTING:
                self._is_counting.set()
            elif not self.is_ended:
                self.facts[path].add(Fact(name))
        # A container's watcher is killed when the service exits, which is no failure.
        if await self._process.wait() == _EXCEPTION_EXIT_CODE and self._is_counting.is_set():
            self.has_failed = True
            log.warning("The check whether the service writes to SQLite has ended early: %s", self._last_message)
        self._is_counting.set()


class SqliteWatch:
    """The watchers of one scan. Call one of the `watch_` methods, then `count_writes`, and `close` in the end."""

    def __init__(self) -> None:
        self._watchers: list[_WatcherClient] = []
        self._start_watchers: Callable[[], Awaitable[None]] | None = None
        """The function that starts the watchers for the program's current instance."""
        self._ends_with_instance = False
        self._has_unwatched_container = False
        self._cleanup = contextlib.AsyncExitStack()

    async def close(self) -> None:
        """End the watchers. What they have found stays available."""
        await self._cleanup.aclose()

    @property
    def has_failed(self) -> bool:
        """Whether a watcher could not start or has ended early, so that it may have missed a database."""
        return self._has_unwatched_container or any(watcher.has_failed for watcher in self._watchers)

    def opened_files(self) -> list[str]:
        """Return the names of the databases that the service was seen to have open, also during its start."""
        return sorted({stable_name(path, watcher.folders) for watcher in self._watchers for path in watcher.facts})

    def written_files(self, without: Collection[str] = ()) -> list[str]:
        """Return the names of the databases that the service has written since `count_writes`, without some paths."""
        names = set()
        for watcher in self._watchers:
            for path, facts in watcher.facts.items():
                if is_written_by_service(facts) and path not in without:
                    names.add(stable_name(path, watcher.folders))
        return sorted(names)[: sqlite_watcher.MAX_DATABASES]

    async def count_writes(self, *, spans_restarts: bool = False) -> None:
        """Count the writes from now on, until the program is next stopped unless `spans_restarts` is set."""
        self._ends_with_instance = not spans_restarts
        await asyncio.gather(*(watcher.count_writes() for watcher in self._watchers if not watcher.is_ended))

    async def resume(self) -> None:
        """Watch closely again, also if a restart has ended the watch. Call this before requests are first learned."""
        for watcher in self._watchers:
            watcher.expect_new_work()
        if self._start_watchers is not None and self._watchers and self._watchers[-1].is_ended:
            await self._start_watchers()
            await self.count_writes()

    async def watch_command(self, command: LoggedCommand) -> None:
        """Watch a command that has not been started yet."""
        if not portability.IS_LINUX:
            return

        async def follow_command() -> None:
            self._watchers[-1].follow([] if command.supervisor_pid is None else [command.supervisor_pid])

        async def start_watcher() -> None:
            await self._start_local_watcher(os.getcwd(), [*command.arguments, *os.environ.values()])
            await follow_command()

        await start_watcher()
        self._start_watchers = start_watcher
        command.on_started = follow_command
        command.on_stopping = self._end_with_instance

    def watch_containers(self, service: ComposeService) -> None:
        """Watch the first instance of a Compose service and of its workers, which have not been started yet."""

        async def start_watchers() -> None:
            for name in service.capture.copies:
                await self._start_container_watcher(service, name)

        async def start_first_watchers() -> None:
            if not self._watchers:
                await start_watchers()

        self._start_watchers = start_watchers
        service.on_started = start_first_watchers
        service.on_stopping = self._end_with_instance

    async def watch_listeners(self, origins: Sequence[str]) -> None:
        """Watch a service that the scan has not started, if it runs on this machine and this user may inspect it."""
        if not portability.IS_LINUX:
            return
        for pids in await asyncio.to_thread(_listening_processes, origins):
            try:
                process = psutil.Process(min(pids))
                working_folder = process.cwd()
                settings = [*process.cmdline(), *process.environ().values()]
            except psutil.Error as error:
                log.debug("The service's SQLite databases cannot be found: %s", error)
                continue
            watcher = await self._start_local_watcher(working_folder, settings, root=f"/proc/{process.pid}/root")
            watcher.follow(pids)

    def _end_with_instance(self) -> None:
        if self._ends_with_instance:
            for watcher in self._watchers:
                watcher.end()

    async def _start_local_watcher(
        self, working_folder: str, settings: Sequence[str], root: str = ""
    ) -> _WatcherClient:
        command = spawn.python_command("-S", sqlite_watcher.__file__)
        process = await spawn.start_async(
            command, spawn.inherited_environment(), stdin=PIPE, stdout=PIPE, stderr=STDOUT, start_new_session=True
        )
        watcher = self._add_watcher(process, _local_folders(working_folder))
        watcher.watch_folders(root, [working_folder], settings)
        return watcher

    async def _start_container_watcher(self, service: ComposeService, name: str) -> None:
        """Start a watcher in a container that shares only the process namespace of a service's copy.

        The watcher ends with that copy, or with this process.
        """
        project = service.capture.project
        if "pid" in project.services[name]:
            self._has_unwatched_container = True
            log.warning("Could not check whether %s writes to SQLite, because it has the setting `pid`.", name)
            return
        copy = service.capture.copies[name].settings
        isolation = ("--network=none", "--read-only", "--log-driver=none", "--cap-drop=ALL")
        access = (f"--pid=container:{copy.id}", "--user=0", "--cap-add=SYS_PTRACE", "--cap-add=DAC_OVERRIDE")
        program = ("--entrypoint=python3", sidecar_image(), "-I", "-c", inspect.getsource(sqlite_watcher))
        command = ("run", "--rm", "--interactive", *isolation, *access, *program)
        process = await self._cleanup.enter_async_context(
            project.engine.docker.started(*command, stdin=PIPE, stdout=PIPE, stderr=STDOUT)
        )
        working_folder = copy.config.working_dir or "/"
        volumes = [mount.destination for mount in copy.mounts if mount.is_writable]
        watcher = self._add_watcher(process, ServiceFolders(working_folder))
        watcher.watch_folders("/proc/1/root", [*volumes, working_folder], [*copy.args, *(copy.config.env or ())])
        watcher.follow([1])

    def _add_watcher(self, process: asyncio.subprocess.Process, folders: ServiceFolders) -> _WatcherClient:
        watcher = _WatcherClient(process, folders)
        self._watchers.append(watcher)
        self._cleanup.push_async_callback(watcher.close)
        return watcher


def _local_folders(working_folder: str) -> ServiceFolders:
    """Return the folders of this user, without symbolic links, as in /proc."""
    return ServiceFolders(
        working=working_folder,
        home=os.path.realpath(os.path.expanduser("~")),
        temporary=os.path.realpath(tempfile.gettempdir()),
    )


def _listening_processes(origins: Iterable[str]) -> list[set[int]]:
    """Return the processes that listen at each origin on loopback. This blocks while it reads /proc."""
    ports = {url.port for url in map(URL, origins) if url.host is not None and is_loopback(url.host)}
    if not ports:
        return []
    listeners = read_socket_table(os.getpid(), with_clients=False).listeners
    ports_by_inode = {inode: address.port for inode, address in listeners.items() if address.port in ports}
    pids_by_port: defaultdict[int, set[int]] = defaultdict(set)
    # Several processes may share a socket, and `find_owners` names only the first. So it gets one at a time.
    for pid in psutil.pids():
        for inode in find_owners(ports_by_inode, [pid]):
            pids_by_port[ports_by_inode[inode]].add(pid)
    return list(pids_by_port.values())

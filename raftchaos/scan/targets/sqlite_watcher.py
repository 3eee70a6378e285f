"""The SQLite watcher: a process that reports which SQLite databases a service uses, and who writes them.

The watcher only reads, so it cannot change what the service does. It samples the service's descriptors in /proc, and
knows a database by its header. A request may keep the file open for less than a millisecond, so a sample is also taken
whenever inotify reports a write to a possible database in one of the service's folders. Neither that event nor a file's
time tells who has written, but SQLite's write lock does (https://www.sqlite.org/walformat.html#locks).

A database that is only read, or that is in another folder, causes no event. The timed samples that find it are frequent
while the service does new work, and rare once it only repeats itself.

The scan follows those locks exactly, with a seccomp filter, where it can inject faults. The watcher finds the rest: the
databases of a container, a running service, a worker or a batch job, and those with other kinds of lock.

Each line of its input is a JSON array of the name of a public method of `Watcher` and its arguments. It exits at the
end of the input. Each line of its output is a JSON array of a `Fact` and a path.

The watcher also runs in a container, and therefore uses only the standard library.
"""

from __future__ import annotations  # noqa: TID251 - this file also runs in Python 3.11

import collections
import contextlib
import ctypes
import enum
import fcntl
import json
import os
import select
import stat
import struct
import sys
import time
from collections.abc import Iterable, Iterator
from typing import Final

MAX_DATABASES: Final = 100
"""The limit on reported databases. A service may have one for each tenant, and more would not change a verdict."""
_MAX_OTHER_FILES: Final = 10_000
_MAX_FOLDERS: Final = 500
"""The limit on watched folders in one search. Older kernels allow each user 8,192 inotify watches."""
_MAX_FOLDER_ENTRIES: Final = 1_000
_SKIPPED_FOLDERS: Final = frozenset({".git", "node_modules", "site-packages", "__pycache__", "dev", "proc", "sys"})

_HEADER: Final = b"SQLite format 3\0"
_SCHEMA_BYTES: Final = 64 * 1024
_COVERAGE_TABLE: Final = b"CREATE TABLE coverage_schema"
"""The mark of a database of coverage.py, which writes its measurements from within the service, and is ignored."""
_WRITE_LOCKS: Final = (("", 0x4000_0001), ("-shm", 120))
"""The suffix of a file, and the byte of it that a writer locks: with a rollback journal, and in WAL mode."""
_FLOCK: Final = struct.Struct("hhqqi4x")
_JOURNAL_SUFFIXES: Final = ("-journal", "-wal", "-shm")
_EVENT: Final = struct.Struct("iIII")
"""The start of an inotify event: its watch, mask and cookie, and the length of the name that follows."""
_IN_MODIFY: Final = 0x2
_IN_CREATE: Final = 0x100
_IN_MASK_ADD: Final = 0x2000_0000
_READ_BYTES: Final = 64 * 1024

_FREQUENT_SAMPLES_CPU_SHARE: Final = 0.03
_RARE_SAMPLES_CPU_SHARE: Final = 0.002
_NEW_WORK_SECONDS: Final = 20.0
"""How long the timed samples stay frequent. Most requests are first sent within this time of being announced."""
_MAX_CPU_SHARE: Final = 0.1
"""The share of one core beyond which events cause no samples.

A busy log file would otherwise keep the watcher running.
"""
_FREE_CPU_SECONDS: Final = 1.0
_MIN_PAUSE_SECONDS: Final = 0.002
_MAX_PAUSE_SECONDS: Final = 1.0
_PROCESS_LIST_SECONDS: Final = 0.05


class Fact(enum.StrEnum):
    """An observation about a database. Each is reported once."""

    OPENED = "opened"
    """The service has had the database open in a mode that allows writing. Most programs also read in that mode."""
    CHANGED = "changed"
    LOCKED_BY_SERVICE = "locked_by_service"
    LOCKED_BY_OTHER = "locked_by_other"
    COUNTING = "counting"
    """The answer to `count_writes`, which has no path."""


class _ProcessTree:
    """Some processes and their descendants."""

    def __init__(self, roots: Iterable[int]) -> None:
        self._roots = set(roots)
        self._is_member: dict[int, bool] = {}
        self.members: list[int] = []
        self.refreshed_at = 0.0

    def includes(self, pid: int) -> bool | None:
        """Return whether a process belongs to the tree, or None if it has exited before that was known."""
        if pid in self._roots:
            return True
        if pid <= 0:  # The process is in another PID namespace.
            return False
        if pid not in self._is_member:
            try:
                with open(f"/proc/{pid}/stat", "rb", buffering=0) as file:
                    _state, parent, *_ = file.read().rpartition(b")")[2].split()
            except (OSError, ValueError):
                return None
            is_member = self.includes(int(parent))
            if is_member is None:
                return None
            self._is_member[pid] = is_member
        return self._is_member[pid]

    def refresh(self) -> list[int]:
        """Update `members`, and return the new ones."""
        pids = {int(name) for name in os.listdir("/proc") if name.isdecimal()}
        for exited_pid in self._is_member.keys() - pids:
            del self._is_member[exited_pid]
        earlier_members = set(self.members)
        self.members = [pid for pid in pids if self.includes(pid)]
        self.refreshed_at = time.monotonic()
        return [pid for pid in self.members if pid not in earlier_members]


class _FolderEvents:
    """An inotify instance. If the user has none left, only the timed samples remain."""

    def __init__(self) -> None:
        self._libc = ctypes.CDLL(None)
        self.fd: int = self._libc.inotify_init1(os.O_NONBLOCK)
        self._folders: dict[int, str] = {}
        """The path of each watched folder, by the number of its watch."""
        self._other_files: set[str] = set()

    def watch(self, folder: str, mask: int = _IN_CREATE | _IN_MODIFY) -> None:
        """Watch the files of a folder, if it exists and can be read."""
        watch_number = self._libc.inotify_add_watch(self.fd, os.fsencode(folder), mask | _IN_MASK_ADD)
        if watch_number >= 0:
            self._folders[watch_number] = folder

    def watch_trees(self, roots: Iterable[str], mask: int = _IN_CREATE | _IN_MODIFY) -> None:
        """Watch folders with their subfolders, the nearest first."""
        pending = collections.deque(roots)
        for _ in range(_MAX_FOLDERS):
            if not pending:
                return
            folder = pending.popleft()
            self.watch(folder, mask)
            with contextlib.suppress(OSError), os.scandir(folder) as entries:
                for _, entry in zip(range(_MAX_FOLDER_ENTRIES), entries, strict=False):
                    if entry.is_dir(follow_symlinks=False) and entry.name not in _SKIPPED_FOLDERS:
                        pending.append(entry.path)

    def take_database_event(self) -> bool:
        """Read the pending events, and return whether any of them may concern a database."""
        data = os.read(self.fd, _READ_BYTES)
        offset = 0
        while offset < len(data):
            watch_number, _mask, _cookie, name_length = _EVENT.unpack_from(data, offset)
            name_start = offset + _EVENT.size
            offset = name_start + name_length
            name = os.fsdecode(data[name_start:offset].rstrip(b"\0"))
            folder = self._folders.get(watch_number)
            if folder is None:  # The kernel has dropped events.
                return True
            # A setting may name a database itself, whose events then have no name.
            if self._may_be_database(os.path.join(folder, name) if name else folder):
                return True
        return False

    def _may_be_database(self, path: str) -> bool:
        if path.endswith(_JOURNAL_SUFFIXES):
            return True
        if path in self._other_files:
            return False
        try:
            is_database = _is_database(path)
        except OSError:  # The file has been deleted, or this user may not read it.
            return True
        if is_database is False:
            _remember(path, self._other_files)
            return False
        return True


class Watcher:
    """The state of the watcher. It has its own process, because closing a file drops a process's locks on it."""

    def __init__(self) -> None:
        self._root = ""
        self._service = _ProcessTree(())
        self._facts: dict[str, set[Fact]] = {}
        """The facts that have been reported about each database, by its path."""
        self._other_files: set[str] = set()
        self._counts_since_ns: int | None = None
        self._events = _FolderEvents()
        self._new_work_at = time.monotonic()
        self._next_sample_at = 0.0
        self._unfinished_line = b""

    def watch_folders(self, root: str, trees: list[str], folders: list[str], temporary_folder: str) -> None:
        """Take a sample at each write to a possible database in these folders.

        Args:
            root: The path under which this process sees the service's root folder. It is empty if they share one.
            trees: The folders in which a database is likely, at any depth.
            folders: Further ones, without their subfolders.
            temporary_folder: Many programs write there, so only new files count, such as a journal.
        """
        self._root = root
        self._events.watch_trees(root + tree for tree in trees)
        for folder in folders:
            self._events.watch(root + folder)
        self._events.watch_trees([root + temporary_folder], _IN_CREATE)

    def follow(self, *pids: int) -> None:
        """Take these processes and their descendants for the service."""
        self._service = _ProcessTree(pids)
        self.expect_new_work()
        self._find_databases(self._service.refresh())

    def count_writes(self) -> None:
        """Report the changes and the locks from now on."""
        self._counts_since_ns = time.time_ns()
        self.expect_new_work()
        _print(Fact.COUNTING, "")

    def expect_new_work(self) -> None:
        """Take frequent samples for a while, because the service may use a database for the first time."""
        self._new_work_at = time.monotonic()
        self._next_sample_at = self._new_work_at

    def run(self) -> None:
        """Take samples until the input ends."""
        started_at = time.monotonic()
        while True:
            cpu_seconds = time.process_time()
            sources = [sys.stdin.fileno()]
            may_use_cpu = cpu_seconds < _FREE_CPU_SECONDS + _MAX_CPU_SHARE * (time.monotonic() - started_at)
            if self._events.fd >= 0 and may_use_cpu:
                sources.append(self._events.fd)
            readable, _, _ = select.select(sources, [], [], max(0.0, self._next_sample_at - time.monotonic()))
            has_event = self._events.fd in readable and self._events.take_database_event()
            has_input = sys.stdin.fileno() in readable
            is_due = time.monotonic() >= self._next_sample_at
            if has_event or has_input or is_due:
                self._sample(has_event=has_event)
            if is_due:
                self._next_sample_at = time.monotonic() + self._pause_after(time.process_time() - cpu_seconds)
            if has_input:
                data = os.read(sys.stdin.fileno(), _READ_BYTES)
                if not data:
                    return
                self._execute(data)

    def _pause_after(self, sample_cpu_seconds: float) -> float:
        """Return the seconds until the next timed sample, with which such samples keep to their share of a core."""
        has_new_work = time.monotonic() - self._new_work_at < _NEW_WORK_SECONDS
        cpu_share = _FREQUENT_SAMPLES_CPU_SHARE if has_new_work else _RARE_SAMPLES_CPU_SHARE
        return min(max(sample_cpu_seconds / cpu_share, _MIN_PAUSE_SECONDS), _MAX_PAUSE_SECONDS)

    def _execute(self, data: bytes) -> None:
        *lines, self._unfinished_line = (self._unfinished_line + data).split(b"\n")
        for line in lines:
            method, *arguments = json.loads(line)
            getattr(self, method)(*arguments)

    def _sample(self, *, has_event: bool) -> None:
        """Look at the locks, the descriptors and the files' times. What lasts the shortest comes first."""
        self._check_locks()
        self._find_databases(self._service.members)
        if has_event or time.monotonic() - self._service.refreshed_at > _PROCESS_LIST_SECONDS:
            self._find_databases(self._service.refresh())
        for path, facts in self._facts.items():
            if Fact.CHANGED not in facts and self._has_changed(path):
                self._report(Fact.CHANGED, path)

    def _check_locks(self) -> None:
        if self._counts_since_ns is None:
            return
        for path, facts in self._facts.items():
            if Fact.LOCKED_BY_SERVICE not in facts and (writer := _lock_holder(self._root + path)) is not None:
                is_service = self._service.includes(writer)
                if is_service is not None:
                    self._report(Fact.LOCKED_BY_SERVICE if is_service else Fact.LOCKED_BY_OTHER, path)

    def _find_databases(self, pids: Iterable[int]) -> None:
        for pid in pids:
            for link, path in _open_files(pid):
                if path not in self._facts and path not in self._other_files and len(self._facts) < MAX_DATABASES:
                    # The file has been closed or deleted, or this user may not read it.
                    with contextlib.suppress(OSError):
                        self._examine(link, path)

    def _examine(self, link: str, path: str) -> None:
        if _is_read_only(link, path):
            return
        is_database = _is_database(self._root + path)
        if is_database:
            self._facts[path] = set()
            self._events.watch(self._root + os.path.dirname(path))
            self._report(Fact.OPENED, path)
            self._check_locks()
        elif is_database is not None:
            _remember(path, self._other_files)

    def _has_changed(self, path: str) -> bool:
        if self._counts_since_ns is None:
            return False
        for suffix in ("", "-wal"):
            with contextlib.suppress(OSError):
                status = os.stat(self._root + path + suffix)
                # A reader creates an empty write-ahead log. A time in the future is not that of a recent write.
                if status.st_size > 0 and self._counts_since_ns < status.st_mtime_ns <= time.time_ns():
                    return True
        return False

    def _report(self, fact: Fact, path: str) -> None:
        if fact not in self._facts[path]:
            self._facts[path].add(fact)
            _print(fact, path)


def _remember(path: str, other_files: set[str]) -> None:
    """Add a file that is no database to a set of limited size."""
    if len(other_files) >= _MAX_OTHER_FILES:
        other_files.clear()
    other_files.add(path)


def _print(fact: Fact, path: str) -> None:
    os.write(sys.stdout.fileno(), json.dumps([fact, path]).encode() + b"\n")


def _open_files(pid: int) -> Iterator[tuple[str, str]]:
    """Yield the link in /proc and the path of each file that a process has open."""
    try:
        descriptors = os.listdir(f"/proc/{pid}/fd")
    except OSError:  # The process has exited, or belongs to another user.
        return
    for descriptor in reversed(descriptors):  # The latest one is the most likely to be closed soon.
        link = f"/proc/{pid}/fd/{descriptor}"
        try:
            path = os.readlink(link)
        except OSError:
            continue
        if path.startswith("/"):
            yield link, path


def _is_read_only(link: str, path: str) -> bool:
    """Return whether a descriptor is known not to allow writing. It may have been closed or reused meanwhile."""
    try:
        return not os.lstat(link).st_mode & stat.S_IWUSR and os.readlink(link) == path
    except FileNotFoundError:
        return False


def _is_database(path: str) -> bool | None:
    """Return whether a file is a SQLite database of an application, or None if it is still empty. Raises OSError."""
    if not stat.S_ISREG(os.stat(path).st_mode):  # Opening a device or a pipe may have an effect.
        return False
    with open(path, "rb", buffering=0) as file:
        header = file.read(len(_HEADER))
        if not header.strip(b"\0"):  # A large first transaction writes the header last.
            return None
        return header == _HEADER and _COVERAGE_TABLE not in file.read(_SCHEMA_BYTES)


def _lock_holder(path: str) -> int | None:
    """Return the ID of the process that is in a writing transaction on a database, if any. This takes no lock."""
    for suffix, offset in _WRITE_LOCKS:
        try:
            fd = os.open(path + suffix, os.O_RDONLY | os.O_NONBLOCK)
        except OSError:
            continue
        try:
            reply = fcntl.fcntl(fd, fcntl.F_GETLK, _FLOCK.pack(fcntl.F_RDLCK, os.SEEK_SET, offset, 1, 0))
        except OSError:  # The file system has no locks.
            continue
        finally:
            os.close(fd)
        lock_type, _whence, _start, _length, pid = _FLOCK.unpack(reply)
        if lock_type == fcntl.F_WRLCK:
            return int(pid)
    return None


if __name__ == "__main__":
    with contextlib.suppress(BrokenPipeError):  # The scan has ended.
        Watcher().run()

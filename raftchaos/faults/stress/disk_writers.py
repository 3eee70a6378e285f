"""Find the programs that write to a file system, so that a dry run can say whom a full disk would hit.

A database keeps its files open, which /proc shows. A program that opens a file for each write shows up only while
it writes, so the file system is also watched for a moment with fanotify(7). Programs that write rarely can be missed.
"""

import contextlib
import os
import select
import struct
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftchaos.common.system import syscalls
from raftchaos.faults.machine.procfs import ProcessStatus, read_process
from raftchaos.faults.stress import filesystems

_WATCH_SECONDS: Final = 0.3
_SCAN_TIMEOUT_SECONDS: Final = 0.5
"""The time for reading /proc. A node must answer for all steps of an experiment within 2.5 s."""
_REUSE_SECONDS: Final = 1.0
"""For how long a search also serves the next targets and steps of a dry run, for the same reason."""

# ---- constants from linux/fanotify.h
_FAN_CLOEXEC: Final = 0x1
_FAN_REPORT_FID: Final = 0x200
"""Events then carry no descriptor. Closing one would release this process's POSIX locks on the file."""
_FAN_MARK_ADD: Final = 0x1
_FAN_MARK_FILESYSTEM: Final = 0x100
_FAN_MODIFY: Final = 0x2
_EVENT_LENGTH_AND_PID: Final = struct.Struct("=I16xi")
"""The fields `event_len` and `pid` of `struct fanotify_event_metadata`."""
_EVENT_BUFFER_BYTES: Final = 65_536


@dataclass(frozen=True, slots=True)
class DiskWriters:
    """The processes that were seen to write to a file system, or to have a file there open for writing."""

    processes: tuple[ProcessStatus, ...]
    """The processes in the order of their PIDs."""
    has_checked_all: bool
    """False if there was no permission or no time to look at the open files of some processes."""


@dataclass(frozen=True, slots=True)
class _Search:
    pids_by_device: dict[str, set[int]]
    has_checked_all: bool
    ended_at: float


class DiskWriterFinder:
    """Finds the writers of file systems. It may be used from several threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._latest: _Search | None = None

    def find(self, path: str) -> DiskWriters:
        """Return the writers of the file system that contains a path. This blocks for less than a second."""
        device = filesystems.filesystem_of(path).device
        with self._lock:
            if self._latest is None or time.monotonic() - self._latest.ended_at > _REUSE_SECONDS:
                self._latest = _search(path, device)
            search = self._latest
        processes = [read_process(pid) for pid in sorted(search.pids_by_device.get(device, ()))]
        return DiskWriters(tuple(process for process in processes if process is not None), search.has_checked_all)


def _search(path: str, device: str) -> _Search:
    """Collect the open files on all file systems, and the writes to the one at `path`."""
    pids_by_device: dict[str, set[int]] = defaultdict(set)
    has_checked_all = True
    deadline = time.monotonic() + _SCAN_TIMEOUT_SECONDS
    for pid in (int(name) for name in os.listdir("/proc") if name.isdigit()):
        try:
            for written_device in _devices_open_for_writing(pid, deadline):
                pids_by_device[written_device].add(pid)
        except PermissionError, TimeoutError:
            has_checked_all = False
        except OSError:
            continue  # The process has exited.
    # Watching needs CAP_SYS_ADMIN, Linux 5.1, and a file system that can identify its files.
    with contextlib.suppress(OSError):
        pids_by_device[device].update(_watch_writes(path))
    return _Search(pids_by_device, has_checked_all, time.monotonic())


def _devices_open_for_writing(pid: int, deadline: float) -> set[str]:
    """Return the devices of the file systems on which a process has files open for writing.

    The files themselves are not touched, because a file system that hangs would block the search.

    Raises:
        TimeoutError: The monotonic clock has passed `deadline`.
        OSError: The process has exited, or may not be inspected.
    """
    mount_ids = set()
    for fd in os.listdir(f"/proc/{pid}/fd"):
        if time.monotonic() > deadline:
            raise TimeoutError
        with contextlib.suppress(FileNotFoundError):  # The descriptor was closed meanwhile.
            name = os.readlink(f"/proc/{pid}/fd/{fd}")
            if not name.startswith("/") or name == "/dev/null":
                continue
            lines = Path(f"/proc/{pid}/fdinfo/{fd}").read_text().splitlines()
            fields = dict(line.split(":", 1) for line in lines if ":" in line)
            if int(fields["flags"], 8) & os.O_ACCMODE != os.O_RDONLY:
                mount_ids.add(fields["mnt_id"].strip())
    return filesystems.devices_of_mounts(pid, mount_ids) if mount_ids else set()


def _watch_writes(path: str) -> Iterator[int]:
    """Yield the PID of each write to the file system at `path` during `_WATCH_SECONDS`. Raises `OSError`."""
    fd = syscalls.fanotify_init(_FAN_CLOEXEC | _FAN_REPORT_FID, os.O_RDONLY)
    try:
        syscalls.fanotify_mark(fd, _FAN_MARK_ADD | _FAN_MARK_FILESYSTEM, _FAN_MODIFY, path)
        poller = select.poll()
        poller.register(fd, select.POLLIN)
        deadline = time.monotonic() + _WATCH_SECONDS
        while (remaining_seconds := deadline - time.monotonic()) > 0 and poller.poll(remaining_seconds * 1000):
            events = os.read(fd, _EVENT_BUFFER_BYTES)
            offset = 0
            while offset < len(events):
                length, pid = _EVENT_LENGTH_AND_PID.unpack_from(events, offset)
                yield pid
                offset += length
    finally:
        os.close(fd)

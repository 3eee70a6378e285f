"""Finds the writable local file systems, and measures how full they are.

The mount table is read for every sample, since mounts come and go. In a container, it shows the container's volumes.

Blocks and inodes are separate metrics. The larger of the two shares would need one fit less, but would hide a leak of
inodes until it had overtaken the blocks.
"""

import contextlib
import logging
import os
import re
import threading
import time
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from raftchaos.analytics.results.recorded_metrics import MAX_FILE_SYSTEMS

log = logging.getLogger("raftchaos.analytics")

_MOUNT_TABLE: Final = Path("/proc/self/mountinfo")
_FILE_SYSTEM_TYPES: Final = Path("/proc/filesystems")
_LOCAL_TYPES_WITHOUT_DEVICE: Final = frozenset({"zfs", "ubifs", "jffs2"})
_RUNTIME_TMPFS: Final = re.compile(
    r"^/(proc|sys|dev(?!/shm$))(/|$)|/run/(user|credentials|secrets|lock|snapd|netns)(/|$)"
    r"|/(kubelet|docker|containerd|containers)/"
)
"""The kernel, systemd and container runtimes mount a tmpfs here for each session, secret or container."""
_OCTAL_ESCAPE: Final = re.compile(r"\\([0-7]{3})")
_MOUNT_ID: Final = re.compile(r"^mnt_id:\s*(\d+)", re.MULTILINE)
_MAX_MEASUREMENTS: Final = 4 * MAX_FILE_SYSTEMS  # Each takes a thread.
_TIMEOUT_SECONDS: Final = 2.0


class Mount(NamedTuple):
    """A line of the mount table; see proc_pid_mountinfo(5)."""

    id: int
    device: str
    """The major and minor number of the file system, which its bind mounts share."""
    root: str
    """The directory of the file system that appears at `path`."""
    path: str
    type: str
    is_writable: bool


class Usage(NamedTuple):
    """The measurement of a file system through one of its mounts."""

    mount: Mount
    size_bytes: int
    percent: float | None
    """The usage as `df` shows it, which leaves out the blocks reserved for root. None if there was no answer."""
    inode_percent: float | None = None
    """The usage as `df -i` shows it. None if there was no answer, or the number of files has no limit, as on Btrfs."""


class FileSystemReadings(NamedTuple):
    """The usage of the file systems in percent, by mount point."""

    blocks: dict[str, float | None]
    """None stands for a file system that does not answer."""
    inodes: dict[str, float]


def parse_mounts(table: str) -> list[Mount]:
    """Return the mounts in the content of a mountinfo file."""
    mounts = []
    for line in filter(None, table.split("\n")):
        mount_fields, _, file_system_fields = line.partition(" - ")
        mount_id, _parent_id, device, root, path, mount_options, *_ = mount_fields.split(" ")
        type_name, *_, file_system_options = file_system_fields.split(" ")
        mount = Mount(
            id=int(mount_id),
            device=device,
            root=root,
            path=_OCTAL_ESCAPE.sub(lambda match: chr(int(match[1], 8)), path),
            type=type_name,
            is_writable="ro" not in f"{mount_options},{file_system_options}".split(","),
        )
        mounts.append(mount)
    return mounts


def local_file_systems(mounts: Sequence[Mount], disk_types: Collection[str], own_device: str) -> dict[str, list[Mount]]:
    """Return the mounts of each writable local file system by device, with the best name for it first.

    Args:
        mounts: The mount table.
        disk_types: The types of file systems that are stored on a local disk.
        own_device: The device of the data directory, which counts whatever its type is.
    """
    by_device: dict[str, list[Mount]] = {}
    for mount in sorted(mounts, key=lambda mount: (_rank(mount, own_device), len(mount.root), len(mount.path))):
        is_data_tmpfs = mount.type == "tmpfs" and not _RUNTIME_TMPFS.search(mount.path)
        # Any other overlay is the root of another container, and is stored on a disk of this host.
        is_container_root = mount.type == "overlay" and mount.path == "/"
        is_local = mount.type in disk_types or is_data_tmpfs or is_container_root
        if mount.is_writable and (is_local or mount.device == own_device):
            by_device.setdefault(mount.device, []).append(mount)
    return by_device


def most_important_first(usages: Sequence[Usage], own_device: str) -> list[Usage]:
    """Sort file systems: that of the data directory, then disks, then those in memory, each by falling size.

    A container's root is left out if one of its volumes is on the same disk, whose size it then reports.
    """
    disk_sizes = {usage.size_bytes for usage in usages if usage.mount.type not in ("overlay", "tmpfs")}
    distinct = [usage for usage in usages if usage.mount.type != "overlay" or usage.size_bytes not in disk_sizes]
    return sorted(distinct, key=lambda usage: (_rank(usage.mount, own_device), -usage.size_bytes, usage.mount.path))


def _rank(mount: Mount, own_device: str) -> tuple[bool, bool]:
    return mount.device != own_device, mount.type == "tmpfs"


def measure(mounts: Sequence[Mount]) -> Usage | None:
    """Measure a file system through the first of its mounts that leads to it, or return None if none does.

    A mount may be hidden by a later one, be closed to this user, or be a single file such as a container's /etc/hosts.
    This blocks for as long as the file system does not answer.
    """
    for mount in mounts:
        try:
            with contextlib.ExitStack() as stack:
                descriptor = os.open(mount.path, os.O_PATH | os.O_DIRECTORY)
                stack.callback(os.close, descriptor)
                found_id = _MOUNT_ID.search(Path(f"/proc/self/fdinfo/{descriptor}").read_text())
                if found_id and int(found_id[1]) != mount.id:
                    continue
                blocks = os.fstatvfs(descriptor)
        except FileNotFoundError, NotADirectoryError, PermissionError:
            continue
        except OSError:
            return Usage(mount, size_bytes=0, percent=None)
        used = blocks.f_blocks - blocks.f_bfree
        if usable := used + blocks.f_bavail:
            return Usage(mount, blocks.f_blocks * blocks.f_frsize, 100 * used / usable, _inode_percent(blocks))
    return None


def _inode_percent(statistics: os.statvfs_result) -> float | None:
    """Return the share of the inodes that is in use. Some file systems without a limit report made-up numbers."""
    has_limit = statistics.f_files > 0 and 0 <= statistics.f_ffree <= statistics.f_files
    return 100 * (1 - statistics.f_ffree / statistics.f_files) if has_limit else None


_Measure = Callable[[Sequence[Mount]], Usage | None]


class _Measurement(threading.Thread):
    """One measurement in a thread of its own, because a call to a dead file system cannot be interrupted."""

    def __init__(self, mounts: Sequence[Mount], measure: _Measure) -> None:
        super().__init__(name="file-system", daemon=True)
        self._mounts = mounts
        self._measure = measure
        self.usage: Usage | None = Usage(mounts[0], size_bytes=0, percent=None)

    def run(self) -> None:
        self.usage = self._measure(self._mounts)


class FileSystemSampler:
    """Samples the usage of up to `MAX_FILE_SYSTEMS` file systems, including the one that holds `folder`."""

    def __init__(self, folder: Path, measure: _Measure = measure, timeout: float = _TIMEOUT_SECONDS) -> None:
        device = folder.stat().st_dev
        self._own_device = f"{os.major(device)}:{os.minor(device)}"
        self._measure = measure
        self._timeout = timeout
        self._measurements: dict[str, _Measurement] = {}
        self._omitted_count = 0

    def read(self) -> FileSystemReadings:
        """Return the present usage.

        A file system that does not answer is waited for once, and is not asked again until it has answered. The result
        is empty on a system without Linux's mount table.
        """
        try:
            mounts = parse_mounts(os.fsdecode(_MOUNT_TABLE.read_bytes()))
            by_device = local_file_systems(mounts, _disk_types(), self._own_device)
        except FileNotFoundError, PermissionError:
            return FileSystemReadings({}, {})
        usages = most_important_first(self._measure_all(by_device), self._own_device)
        omitted = [_printable(usage.mount.path) for usage in usages[MAX_FILE_SYSTEMS:]]
        if len(omitted) > self._omitted_count:
            log.warning("only %d file systems are analyzed, which leaves out %s", MAX_FILE_SYSTEMS, ", ".join(omitted))
        self._omitted_count = len(omitted)
        by_path = {_printable(usage.mount.path): usage for usage in usages[:MAX_FILE_SYSTEMS]}
        return FileSystemReadings(
            blocks={path: usage.percent for path, usage in by_path.items()},
            inodes={path: usage.inode_percent for path, usage in by_path.items() if usage.inode_percent is not None},
        )

    def _measure_all(self, by_device: dict[str, list[Mount]]) -> list[Usage]:
        self._measurements = {device: thread for device, thread in self._measurements.items() if thread.is_alive()}
        started = []
        for device, mounts in by_device.items():
            if device not in self._measurements and len(self._measurements) < _MAX_MEASUREMENTS:
                measurement = _Measurement(mounts, self._measure)
                measurement.start()
                self._measurements[device] = measurement
                started.append(measurement)
        deadline = time.monotonic() + self._timeout
        for measurement in started:
            measurement.join(max(0.0, deadline - time.monotonic()))
        usages = [measurement.usage for device, measurement in self._measurements.items() if device in by_device]
        return [usage for usage in usages if usage is not None]


def _disk_types() -> frozenset[str]:
    lines = _FILE_SYSTEM_TYPES.read_text().splitlines()
    return _LOCAL_TYPES_WITHOUT_DEVICE | {line.strip() for line in lines if not line.startswith("nodev")}


def _printable(path: str) -> str:
    """Escape control characters and bytes that are not UTF-8, since the path is shown in terminals and JSON."""
    return path if path.isprintable() else path.encode("unicode_escape").decode()

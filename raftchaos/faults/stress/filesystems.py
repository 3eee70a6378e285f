"""Measure the free space of file systems, and check the directories to which disk faults write.

The file system of a path is looked up from the current mounts. Free space is what the programs under test would see:
the amount that a non-root user can use, within the directory's quota.

A stressor writes only to a directory that has passed `check_writable`. The fault's target is `path:<directory>`.
"""

import contextlib
import os
from collections.abc import Container, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftchaos.common import limits
from raftchaos.common.errors import NotFound, Refused
from raftchaos.faults.machine import pods
from raftchaos.faults.machine.pid_watch import read_stat
from raftchaos.faults.spec.resolved import Pod
from raftchaos.faults.stress import headroom

_IN_MEMORY_TYPES: Final = ("tmpfs", "ramfs", "devtmpfs")
_USAGE_COMPARISONS: Final = 3
"""How many times to compare the usage statistics of two file systems. One match shows that they share a disk."""
_STAT_BLOCK_BYTES: Final = 512  # The unit of `st_blocks`.

_TARGET_PREFIX: Final = "path:"
_MAX_PATH_LENGTH: Final = 240
"""The longest path that fits into a target name."""


@dataclass(frozen=True, slots=True)
class FileSystem:
    """A mounted file system."""

    kind: str
    """The kernel's name for the file system type, or an empty string if it is unknown."""
    source: str
    """The device, or the name that the file system reports instead."""
    mount_point: str
    in_memory: bool
    """Whether files occupy memory, which is charged to the machine and to the writer's cgroup."""
    device: str = ""
    """`MAJOR:MINOR` of the file system, which is the same for all of its mounts."""

    def __str__(self) -> str:
        return f"{self.source} ({self.kind}, mounted on {self.mount_point})"


def filesystem_of(path: str) -> FileSystem:
    """Return the file system that contains a path. Raises `OSError` if the path does not exist."""
    fd = os.open(path, os.O_PATH | os.O_CLOEXEC)
    try:
        fdinfo_lines = Path(f"/proc/self/fdinfo/{fd}").read_text().splitlines()
    finally:
        os.close(fd)
    mount_id = next((line.split()[1] for line in fdinfo_lines if line.startswith("mnt_id:")), "")
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        if line.partition(" ")[0] == mount_id:
            mount_fields, _, filesystem_fields = line.partition(" - ")
            kind, source, options = filesystem_fields.split(" ")[:3]
            upper_layer = _upper_layer(options)
            in_memory = kind in _IN_MEMORY_TYPES or (upper_layer is not None and upper_layer.in_memory)
            _, _, device, _, mount_point, *_ = mount_fields.split(" ")
            return FileSystem(kind, source, _unescape_mount_path(mount_point), in_memory, device)
    return FileSystem("", "an unknown file system", path, False)


def _upper_layer(mount_options: str) -> FileSystem | None:
    """Return the file system that stores the writes to an overlay, or None if there is none or it is not visible."""
    for option in mount_options.split(","):
        name, _, path = option.partition("=")
        if name == "upperdir" and os.path.exists(path):
            return filesystem_of(path)
    return None


def devices_of_mounts(pid: int, mount_ids: Container[str]) -> set[str]:
    """Return the `FileSystem.device` of each file system that receives writes to these mounts of a process.

    Raises:
        OSError: The process has exited.
    """
    devices = set()
    for line in Path(f"/proc/{pid}/mountinfo").read_text(errors="replace").splitlines():
        mount_id, _, device, *_, options = line.split(" ")
        if mount_id in mount_ids:
            devices.add(device)
            if upper_layer := _upper_layer(options):
                devices.add(upper_layer.device)
    return devices


def free_bytes(path: str) -> int:
    """Return the bytes that a non-root user can still write. Raises `OSError`.

    The result is capped by `backing_headroom`.
    """
    status = os.statvfs(path)
    available = status.f_bavail * status.f_frsize
    backing_bytes = backing_headroom(path)
    return available if backing_bytes is None else min(available, max(backing_bytes, 0))


def backing_headroom(path: str) -> int | None:
    """Return the bytes that a file system may safely take from the storage behind it. Raises `OSError`.

    That storage is the memory for an in-memory file system, and another disk for one in a sparse image file. The result
    is negative if too little is left there, and None if the file system has a device to itself.
    """
    if filesystem_of(path).in_memory:
        return headroom.memory_headroom()
    image = _sparse_backing_file(path)
    return free_bytes(image) - 2 * limits.MIN_FREE_DISK_BYTES if image else None


def inaccessible_reserve_bytes(path: str) -> int:
    """Return the free bytes that only root may use, or 0 if this process is root. Raises `OSError`."""
    status = os.statvfs(path)
    return 0 if os.geteuid() == 0 else (status.f_bfree - status.f_bavail) * status.f_frsize


def _sparse_backing_file(path: str) -> str | None:
    """Return the sparse image file behind a path's loop device, or None if there is none."""
    device = os.stat(path).st_dev
    with contextlib.suppress(OSError):  # The device is not a loop device, or its file is not visible here.
        image = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file").read_text().strip()
        status = os.stat(image)
        return image if status.st_blocks * _STAT_BLOCK_BYTES < status.st_size else None
    return None


def usable_bytes(path: str) -> int:
    """Return a file system's capacity: the used bytes plus those available to non-root users. Raises `OSError`.

    `df` computes its percentages from the same capacity.
    """
    status = os.statvfs(path)
    return (status.f_blocks - status.f_bfree + status.f_bavail) * status.f_frsize


def has_free_inode(path: str) -> bool:
    """Return whether there is an inode left for a new file. Raises `OSError`."""
    status = os.statvfs(path)
    return not status.f_files or status.f_favail > 0


def shares_free_space(path: str, other_path: str) -> bool:
    """Return whether writing to either path reduces the free space of both. Raises `OSError`.

    That is also the case for two subvolumes of one btrfs file system, for two datasets of one ZFS pool, and for a
    container's overlay file system and the disk on which it is stored. Thin volumes of one LVM pool are not recognized.
    """
    if os.stat(path).st_dev == os.stat(other_path).st_dev:
        return True
    first = filesystem_of(path)
    second = filesystem_of(other_path)
    if first.kind == second.kind == "btrfs":
        return first.source == second.source
    if first.kind == second.kind == "zfs":  # The source of a dataset begins with the name of its pool.
        return first.source.partition("/")[0] == second.source.partition("/")[0]
    if "overlay" not in (first.kind, second.kind):
        return False
    # An overlay reports the usage of its underlying disk. Compare several times, because other processes may write
    # between the two readings.
    return any(_usage_fingerprint(path) == _usage_fingerprint(other_path) for _ in range(_USAGE_COMPARISONS))


def _usage_fingerprint(path: str) -> tuple[int, ...]:
    status = os.statvfs(path)
    return status.f_blocks, status.f_bfree, status.f_files, status.f_ffree


def find_hidden_mount(path: str) -> str | None:
    """Return the host's mount point that contains `path`, if this peer's mount namespace lacks that mount.

    The host's mounts are read from init or, if that fails, from the oldest ancestor process whose mounts are readable.
    The result is None if no mount is missing. It is also None in a container, whose mount points cannot be compared
    with the host's because its root directory is different.

    A path below such a mount is refused, because the stressor's file would land on the disk beneath it.
    """
    own_mounts = _read_mounts("self")
    for pid in _ancestor_pids():
        with contextlib.suppress(OSError):
            host_mounts = _read_mounts(str(pid))
            if own_mounts.get("/") is None or own_mounts["/"] != host_mounts.get("/"):
                return None
            host_mount_point = _deepest_mount_point(host_mounts, path)
            own_mount_point = _deepest_mount_point(own_mounts, path)
            return host_mount_point if len(host_mount_point) > len(own_mount_point) else None
    return None


def _read_mounts(pid: str) -> dict[str, tuple[str, str]]:
    """Return the device and root directory of each mount point that a process sees. Raises `OSError`.

    This reads /proc/PID/mountinfo, which any user can read. Most users could not inspect the mounts through
    /proc/1/root.
    """
    lines = (line.split(" ") for line in Path(f"/proc/{pid}/mountinfo").read_text().splitlines())
    return {_unescape_mount_path(mount_point): (device, root) for _, _, device, root, mount_point, *_ in lines}


def _deepest_mount_point(mounts: Iterable[str], path: str) -> str:
    """Return the deepest mount point that contains a path."""
    return max((mount_point for mount_point in mounts if Path(path).is_relative_to(mount_point)), key=len, default="")


def _unescape_mount_path(path: str) -> str:
    return path.replace("\\040", " ")


def _ancestor_pids() -> list[int]:
    """Return the PIDs of this process and its ancestors, starting with the oldest."""
    lineage = [os.getpid()]
    while lineage[0] and (status := read_stat(lineage[0])) is not None:
        lineage.insert(0, status.parent)
    return lineage[1:]


def resolve_directory(path: str, pod: Pod | None) -> str:
    """Check a directory with `check_writable`, and return its real path.

    For a pod, `path` is the mount point of a volume, and the result is the directory on the host that backs the volume.
    """
    return check_writable(path if pod is None else pods.volume_host_path(pod, path))


def check_writable(path: str) -> str:
    """Check that a stressor may write to a directory, and return its path without symbolic links.

    Raises:
        NotFound: The directory does not exist.
        Refused: A stressor cannot or must not write there.
    """
    try:
        real_path = os.path.realpath(path, strict=True)  # Otherwise, an unreadable link would be left in place.
    except FileNotFoundError, NotADirectoryError:
        raise NotFound(f"found nothing at {path}, expected a folder", hint="choose a folder on this node") from None
    except OSError as error:  # For example /proc/1/root, which not every user may read.
        raise Refused(f"{path} cannot be inspected: {error.strerror}", hint="use the folder's real path") from None
    if not os.path.isdir(real_path):
        raise NotFound(f"found a file at {path}, expected a folder", hint="choose a folder on this node")
    if len(real_path) > _MAX_PATH_LENGTH:
        raise Refused(f"the path {path} has {len(real_path)} characters, but the limit is {_MAX_PATH_LENGTH}")
    try:
        flags = os.statvfs(real_path).f_flag
        size = usable_bytes(real_path)
    except OSError as error:
        raise Refused(f"{path} cannot be inspected: {error.strerror}") from None
    if size == 0:
        raise Refused(f"the file system of {path} does not support creating files", hint="choose a folder on a disk")
    if flags & os.ST_RDONLY:
        raise Refused(
            f"{path} is mounted read-only for this peer",
            hint="choose a writable folder; if the peer's systemd unit sets ProtectSystem= or ProtectHome=, replace it "
            "with deploy/systemd/raftchaos.service of this release",
        )
    if not os.access(real_path, os.W_OK | os.X_OK):
        raise Refused(
            f"cannot write to {path}: this peer has neither write permission nor the capability CAP_DAC_OVERRIDE",
            hint="start the peer as root, or make its user the owner of the folder",
        )
    if mount_point := find_hidden_mount(real_path):
        raise Refused(
            f"this peer does not see what is mounted on {mount_point}: it would use {filesystem_of(real_path)} instead",
            hint="restart the peer: it has its own mount namespace, and the file system was mounted after the "
            "peer started",
        )
    if not has_free_inode(real_path):
        raise Refused(f"{filesystem_of(real_path)} has no inode left for a file", hint="remove some files there")
    return real_path


def directory_target(path: str) -> str:
    """Return the target name of a directory."""
    return _TARGET_PREFIX + path


def directory_of_target(name: str) -> str:
    """Return the directory that a target name refers to."""
    return name.removeprefix(_TARGET_PREFIX)

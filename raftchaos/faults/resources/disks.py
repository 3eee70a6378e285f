"""File systems as the programs under test see them: the one now mounted where a path leads, and its room for a user who
is not root, within the quota of a folder.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftchaos import limits
from raftchaos.faults.resources import host_memory
from raftchaos.faults.watching import stat_of

_MEMORY: Final = ("tmpfs", "ramfs", "devtmpfs")
_LOOKS: Final = 3
_SECTOR: Final = 512  # of st_blocks


@dataclass(frozen=True, slots=True)
class FileSystem:
    """A mounted file system."""

    kind: str
    """Its type, as the kernel names it; "" if it cannot be told."""
    source: str
    """The device, or what its file system calls itself."""
    place: str
    """Where it is mounted."""
    in_memory: bool
    """Its files are memory of the machine, and of the control group of who writes them."""

    def __str__(self) -> str:
        return f"{self.source} ({self.kind}, mounted on {self.place})"


def below(path: str) -> FileSystem:
    """The file system that a path is on. Raises OSError if nothing is there."""
    fd = os.open(path, os.O_PATH | os.O_CLOEXEC)
    try:
        lines = Path(f"/proc/self/fdinfo/{fd}").read_text().splitlines()
    finally:
        os.close(fd)
    number = next((line.split()[1] for line in lines if line.startswith("mnt_id:")), "")
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        if line.partition(" ")[0] == number:
            mount, _, system = line.partition(" - ")
            kind, source, options = system.split(" ")[:3]
            upper = [word.partition("=")[2] for word in options.split(",") if word.startswith("upperdir=")]
            in_memory = kind in _MEMORY or any(os.path.exists(each) and below(each).in_memory for each in upper)
            return FileSystem(kind, source, _plain(mount.split(" ")[4]), in_memory)
    return FileSystem("", "an unknown file system", path, False)


def free(path: str) -> int:
    """Free bytes for users other than root; no more than the free memory if files are in memory, or than what can be
    spared of the disk below if the file system is in a file that grows. Raises OSError."""
    found = os.statvfs(path)
    room = found.f_bavail * found.f_frsize
    if below(path).in_memory:
        return min(room, max(host_memory.room(), 0))
    image = _growing_image(path)
    return min(room, max(free(image) - 2 * limits.DISK_FREE, 0)) if image else room


def _growing_image(path: str) -> str | None:
    """The file that holds the file system of a path and takes room as that is filled; None if there is none."""
    device = os.stat(path).st_dev
    with contextlib.suppress(OSError):  # it is not on a loop device, or its file is not visible from here
        image = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file").read_text().strip()
        found = os.stat(image)
        return image if found.st_blocks * _SECTOR < found.st_size else None
    return None


def size(path: str) -> int:
    """Bytes that users other than root can use, taken ones included, as `df` counts them. Raises OSError."""
    found = os.statvfs(path)
    return (found.f_blocks - found.f_bfree + found.f_bavail) * found.f_frsize


def takes_files(path: str) -> bool:
    """Whether there is an inode left for a new file. Raises OSError."""
    found = os.statvfs(path)
    return not found.f_files or found.f_favail > 0


def same_room(one: str, other: str) -> bool:
    """Whether two paths share their free space: also as subvolumes, or if one is a container's overlay on the disk of
    the other. Raises OSError."""
    if os.stat(one).st_dev == os.stat(other).st_dev:
        return True
    first, second = below(one), below(other)
    if first.kind == second.kind == "btrfs":
        return first.source == second.source
    if "overlay" not in (first.kind, second.kind):
        return False
    return any(_room(one) == _room(other) for _ in range(_LOOKS))  # others may write in between


def _room(path: str) -> tuple[int, ...]:
    found = os.statvfs(path)
    return found.f_blocks, found.f_bfree, found.f_files, found.f_ffree


def hidden(path: str) -> str | None:
    """A mount point of the machine on the way to a path that this peer, in a mount namespace of its own, does not see;
    None if it sees all. The machine's mounts are those of its first process, or of the processes that started us. In a
    container, which has another tree, there is nothing to compare."""
    here = _mounts("self")
    for pid in _started_us():
        with contextlib.suppress(OSError):
            there = _mounts(str(pid))
            if here.get("/") is None or here["/"] != there.get("/"):
                return None
            outside, inside = _nearest(there, path), _nearest(here, path)
            return outside if len(outside) > len(inside) else None
    return None


def _mounts(pid: str) -> dict[str, tuple[str, str]]:
    """What a process sees mounted: device and folder of each place. Everybody may read this of any process, while
    /proc/PID/root of a daemon's parent, PID 1, is closed to most. Raises OSError."""
    lines = (line.split(" ") for line in Path(f"/proc/{pid}/mountinfo").read_text().splitlines())
    return {_plain(words[4]): (words[2], words[3]) for words in lines}


def _nearest(mounts: Iterable[str], path: str) -> str:
    """The last mount point on the way to a path."""
    return max((place for place in mounts if Path(path).is_relative_to(place)), key=len, default="")


def _plain(word: str) -> str:
    return word.replace("\\040", " ")


def _started_us() -> list[int]:
    """The ancestors of this process, the machine's first process first."""
    found = [os.getpid()]
    while found[0] and (each := stat_of(found[0])) is not None:
        found.insert(0, each.parent)
    return found[1:]

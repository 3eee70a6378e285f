"""The stressor that takes the last free block of a file system, so that the writes of other programs fail.

The free space that a file system reports does not show whether writes fail: it leaves out the blocks that are reserved
for root, and some file systems only estimate it. The disk therefore counts as full only while a write of the stressor
itself fails.
"""

import errno
import os
import time
from collections.abc import Mapping
from typing import Any, Final

from raftchaos.faults.stress import filesystems
from raftchaos.faults.stress.stressors import StressorError
from raftchaos.faults.stress.stressors.target_folder import TargetFolder
from raftchaos.proxy.results.effects import ROOM_LEFT_COUNTER

_REQUIRED_FULL_SHARE: Final = 0.9
"""The share of the fault's time for which the disk must be full. The rest allows for filling it."""
_START_TIMEOUT_SECONDS: Final = 0.5
"""How long the injection waits for the disk to be full. Larger disks are filled while the fault is active."""
_FIRST_CHUNK_BYTES: Final = 64 * 1024 * 1024
_QUICK_ALLOCATION_SECONDS: Final = 0.02
"""Allocations grow only while they are this quick, because the worker cannot check its lease during one."""
_POLL_INTERVAL_SECONDS: Final = 0.05
_MAX_BLOCK_BYTES: Final = 4096
"""The size of the smallest write. Network file systems report a block size that is far above what they allocate."""
_STAT_BLOCK_BYTES: Final = 512  # The unit of `st_blocks`, regardless of the file system's block size.
_SIZE_LIMIT_ERRNOS: Final = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)


class FullDiskStressor:
    """A stressor that grows a file at the path `file` until no block is left, and takes whatever is freed later.

    It never exhausts the memory or the disk on which the file system itself is stored.
    """

    def __init__(self, parameters: Mapping[str, Any]) -> None:
        self._file = str(parameters["file"])
        self._folder = os.path.dirname(self._file)
        self._target_folder = TargetFolder(self._folder)
        status = os.statvfs(self._folder)
        self._block_bytes = min(status.f_frsize, _MAX_BLOCK_BYTES)
        self._capacity_bytes = status.f_blocks * status.f_frsize
        self._leaves_reserved_blocks = filesystems.inaccessible_reserve_bytes(self._folder) > 0
        self._chunk_bytes = _FIRST_CHUNK_BYTES
        self._fd = -1
        self._peak_bytes = 0
        self._is_full = False
        self._checked_at = time.monotonic()
        self._active_seconds = 0.0
        self._full_seconds = 0.0

    def start(self) -> None:
        """Create the file, and fill the disk if that takes only a moment.

        An existing file belongs to someone else, so it is never reused and `FileExistsError` is raised.
        """
        self._fd = os.open(self._file, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
        deadline = time.monotonic() + _START_TIMEOUT_SECONDS
        while self._resize():
            if time.monotonic() > deadline and self._peak_bytes:
                break
        if not self._peak_bytes:
            raise StressorError(f"no space can be filled in {self._folder}")
        self._checked_at = time.monotonic()

    def work(self) -> float:
        """Take more space if there is any, and return the seconds until the next call. Raises `StressorError`."""
        self._target_folder.check()
        now = time.monotonic()
        self._active_seconds += now - self._checked_at
        if self._is_full:
            self._full_seconds += now - self._checked_at
        self._checked_at = now
        return 0.0 if self._resize() else _POLL_INTERVAL_SECONDS

    def stop(self) -> None:
        """Remove the file."""
        if self._fd >= 0:
            os.ftruncate(self._fd, 0)  # The path no longer leads to the file if its file system was unmounted.
            os.close(self._fd)
            os.unlink(self._file)
            self._fd = -1

    def effect(self) -> dict[str, int]:
        """Return the most bytes that the file has occupied, the time for which the disk was full, and any shortfall."""
        effect = {"affected": self._peak_bytes, "reached": self._peak_bytes, "full_ms": int(self._full_seconds * 1000)}
        if not self._full_seconds or self._full_seconds < _REQUIRED_FULL_SHARE * self._active_seconds:
            effect[ROOM_LEFT_COUNTER] = 1
        return effect

    def _resize(self) -> bool:
        """Change the size of the file by one step, and return whether another step should follow at once."""
        self._is_full = False
        held_bytes = os.fstat(self._fd).st_size
        # A file system that compresses or does not really allocate would let the file grow forever.
        allowed_bytes = self._capacity_bytes + self._block_bytes - held_bytes
        backing_bytes = filesystems.backing_headroom(self._folder)
        if backing_bytes is not None:
            allowed_bytes = min(allowed_bytes, backing_bytes)
        if allowed_bytes < 0:
            os.ftruncate(self._fd, max(held_bytes + allowed_bytes, 0))
        if allowed_bytes < self._block_bytes:
            return False
        status = os.statvfs(self._folder)
        wanted_bytes = min(self._chunk_bytes, allowed_bytes, status.f_bfree * status.f_frsize)
        size = max(wanted_bytes - wanted_bytes % self._block_bytes, self._block_bytes)
        try:
            self._append(held_bytes, size)
        except OSError as error:
            if error.errno not in _SIZE_LIMIT_ERRNOS:
                raise
            if size == self._block_bytes:
                self._is_full = self._stops_all_writers(error)
                return False
            self._chunk_bytes = max(size // 2, self._block_bytes)
        finally:  # An allocation that fails may keep the blocks that it got.
            self._peak_bytes = max(self._peak_bytes, os.fstat(self._fd).st_blocks * _STAT_BLOCK_BYTES)
        return True

    def _append(self, offset: int, size: int) -> None:
        """Add `size` bytes to the file, and double the next chunk if that was quick. Raises `OSError`."""
        started_at = time.monotonic()
        if size == self._block_bytes:
            # A write can still succeed where an allocation fails, as on XFS. Random data cannot be compressed.
            os.pwrite(self._fd, os.urandom(size), offset)
        else:
            os.posix_fallocate(self._fd, offset, size)
        if time.monotonic() - started_at < _QUICK_ALLOCATION_SECONDS:
            self._chunk_bytes = max(self._chunk_bytes, 2 * size)

    def _stops_all_writers(self, error: OSError) -> bool:
        """Return whether the failure of the smallest write also hits other programs, as a user's quota would not."""
        if self._leaves_reserved_blocks:
            return False
        return error.errno == errno.ENOSPC or os.statvfs(self._folder).f_bavail == 0

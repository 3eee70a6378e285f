"""The stressor that fills a file system with one large file, leaving a reserve free.

Its method `work` is called repeatedly, and returns the seconds until the next call.
"""

import os
from collections.abc import Mapping
from typing import Any, Final

from raftchaos.faults.stress import filesystems
from raftchaos.faults.stress.stressors import StressorError
from raftchaos.faults.stress.stressors.target_folder import TargetFolder
from raftchaos.proxy.results.effects import ROOM_LEFT_COUNTER

_MAX_CHUNK_BYTES: Final = 64 * 1024 * 1024
_MIN_CHUNK_BYTES: Final = 64 * 1024
_STAT_BLOCK_BYTES: Final = 512  # The unit of `st_blocks`, regardless of the file system's block size.
_POLL_INTERVAL_SECONDS: Final = 0.2


class DiskSpaceStressor:
    """A stressor that creates a file at the path `file` and grows it to a size of `bytes`.

    The file stops growing when only `floor` bytes remain free. If `maintains_floor` is true, the file also shrinks when
    other processes write, so that `floor` bytes stay free.

    The other parameters only change what is reported. `is_upper_limit` says that less than `bytes` is enough if no more
    can be filled. `asks_for_full_disk` says that the experiment wanted what this stressor never does.
    """

    def __init__(self, parameters: Mapping[str, Any]) -> None:
        self._file = str(parameters["file"])
        self._target_bytes = int(parameters["bytes"])
        self._floor_bytes = int(parameters["floor"])
        self._maintains_floor = bool(parameters["maintains_floor"])
        self._is_upper_limit = bool(parameters["is_upper_limit"])
        self._asks_for_full_disk = bool(parameters["asks_for_full_disk"])
        self._goal_bytes = self._target_bytes
        self._chunk_bytes = _MAX_CHUNK_BYTES
        self._fd = -1
        self._target_folder = TargetFolder(os.path.dirname(self._file))
        self._held_bytes = 0
        self._peak_bytes = 0
        self._failure_reason = f"{self._floor_bytes} bytes must stay free"

    def start(self) -> None:
        """Create the file and allocate the first chunk.

        An existing file belongs to someone else, so it is never reused and `FileExistsError` is raised.
        """
        self._fd = os.open(self._file, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
        if self._is_upper_limit:
            fillable_bytes = filesystems.free_bytes(os.path.dirname(self._file)) - self._floor_bytes
            self._goal_bytes = min(self._target_bytes, fillable_bytes)
        while not self._held_bytes and self.work() == 0:
            pass  # Retry with smaller chunks, because a quota may allow less than a full one.
        if not self._held_bytes:
            raise StressorError(f"no space can be filled: {self._failure_reason}")

    def work(self) -> float:
        """Grow or shrink the file by one step, and return the seconds until the next call.

        The free space is measured on each call, so the file also takes space that other processes have freed. Raises
        `StressorError` if the file no longer takes its space from the folder.
        """
        self._target_folder.check()
        # A file that was deleted needs no check, because it keeps its space while it is open.
        if os.fstat(self._fd).st_size < self._held_bytes:
            raise StressorError("another program has truncated its file")
        spare_bytes = filesystems.free_bytes(os.path.dirname(self._file)) - self._floor_bytes
        if spare_bytes < 0 and self._maintains_floor:
            self._shrink(max(self._held_bytes + spare_bytes, 0))
            return _POLL_INTERVAL_SECONDS
        size = min(self._chunk_bytes, self._target_bytes - self._held_bytes, spare_bytes)
        if size < _MIN_CHUNK_BYTES:
            return _POLL_INTERVAL_SECONDS
        try:
            os.posix_fallocate(self._fd, self._held_bytes, size)
        except OSError as error:
            self._failure_reason = str(error.strerror)
            self._shrink(self._held_bytes)
            self._chunk_bytes = size // 2
            # If even the smallest chunk fails, the file has hit a limit that the file system does not report, such as a
            # user quota. Stop growing, and release `floor` bytes so that they are free under that limit.
            if self._chunk_bytes < _MIN_CHUNK_BYTES:
                self._target_bytes = max(self._held_bytes - self._floor_bytes, 0)
                self._shrink(self._target_bytes)
            return 0.0
        self._held_bytes += size
        self._peak_bytes = max(self._peak_bytes, os.fstat(self._fd).st_blocks * _STAT_BLOCK_BYTES)
        return 0.0

    def stop(self) -> None:
        """Remove the file."""
        if self._fd >= 0:
            self._shrink(0)  # The path no longer leads to the file if its file system was unmounted.
            os.close(self._fd)
            os.unlink(self._file)
            self._fd = -1

    def effect(self) -> dict[str, int]:
        """Return the stressor's counters, in bytes.

        `requested` is the target size. If that is an upper limit, it is capped at the space that could be filled at the
        start. `reached` and `affected` both hold the most space that the file has occupied.
        """
        effect = {"requested": self._goal_bytes, "reached": self._peak_bytes, "affected": self._peak_bytes}
        if self._asks_for_full_disk:
            effect[ROOM_LEFT_COUNTER] = 1
        return effect

    def _shrink(self, size: int) -> None:
        os.ftruncate(self._fd, size)
        self._held_bytes = size

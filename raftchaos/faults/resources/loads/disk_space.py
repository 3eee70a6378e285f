"""The stressor that fills a file system with one large file, leaving a reserve free."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any, Final

from raftchaos.faults.resources import disks
from raftchaos.faults.resources.loads import LoadFailed

_CHUNK: Final = 64 * 1024 * 1024
_LAST: Final = 64 * 1024
_SECTOR: Final = 512  # The unit of `st_blocks`, regardless of the file system's block size.
_LOOK: Final = 0.2


class DiskSpaceLoad:
    """A stressor that grows the new file `file` to `bytes`, as long as `floor` bytes remain free.

    Other processes may use up the floor, unless `kept` is true. In that case the file shrinks as they write.
    """

    def __init__(self, parameters: Mapping[str, Any]) -> None:
        self._file = str(parameters["file"])
        self._wanted = int(parameters["bytes"])
        self._floor = int(parameters["floor"])
        self._kept = bool(parameters["kept"])
        self._chunk = _CHUNK
        self._fd = -1
        self._held = 0
        self._asked = 0
        self._most = 0
        self._problem = f"{self._floor} bytes must stay free"

    def start(self) -> None:
        """Create the file and allocate the first chunk. An existing file is an error, as it is not ours."""
        self._fd = os.open(self._file, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
        self._asked = min(self._wanted, disks.free(os.path.dirname(self._file)) - self._floor)
        while not self._held and self.work() == 0:
            pass  # A quota may allow less than a full chunk.
        if not self._held:
            raise LoadFailed(f"no space can be filled: {self._problem}")

    def work(self) -> float:
        """Allocate another chunk if there is space, including space that other processes have freed."""
        spare_bytes = disks.free(os.path.dirname(self._file)) - self._floor
        if spare_bytes < 0 and self._kept:
            self._shrink(max(self._held + spare_bytes, 0))
            return _LOOK
        size = min(self._chunk, self._wanted - self._held, spare_bytes)
        if size < _LAST:
            return _LOOK
        try:
            os.posix_fallocate(self._fd, self._held, size)
        except OSError as error:
            self._problem = str(error.strerror)
            self._shrink(self._held)
            self._chunk = size // 2
            # There is a limit that the file system does not report, such as a user quota.
            if self._chunk < _LAST:
                self._wanted = max(self._held - self._floor, 0)
                self._shrink(self._wanted)
            return 0.0
        self._held += size
        self._most = max(self._most, os.fstat(self._fd).st_blocks * _SECTOR)
        return 0.0

    def stop(self) -> None:
        """Remove the file."""
        if self._fd >= 0:
            os.close(self._fd)
            os.unlink(self._file)
            self._fd = -1

    def effect(self) -> dict[str, int]:
        """Return the bytes that could be allocated at the start, and the peak allocation."""
        return {"asked": self._asked, "reached": self._most, "touched": self._most}

    def _shrink(self, size: int) -> None:
        os.ftruncate(self._fd, size)
        self._held = size

"""The stressor that keeps a disk busy with synced writes and uncached reads.

It runs stress-ng if it is installed, and otherwise forks processes that do the I/O.
"""

import functools
import os
from collections.abc import Mapping
from typing import Any, Final

from raftchaos.common import limits
from raftchaos.faults.machine import process_tree
from raftchaos.faults.stress.stressors.target_folder import TargetFolder
from raftchaos.faults.stress.stressors.workers import SubprocessStressor

_BLOCK_BYTES: Final = 1024 * 1024
_BLOCKS_PER_SYNC: Final = 4


class DiskIoStressor(SubprocessStressor):
    """A stressor with `workers` processes that write, sync and read files in the new directory `folder`.

    The directory is removed when the fault is reverted.
    """

    def __init__(self, parameters: Mapping[str, Any]) -> None:
        self._workers = int(parameters["workers"])
        self._folder = str(parameters["folder"])
        self._target_folder = TargetFolder(os.path.dirname(self._folder))

    def start(self) -> None:
        """Create the directory and start the processes. Raises `FileExistsError` if the directory already exists.

        An existing directory is never reused, because it belongs to someone else.
        """
        os.mkdir(self._folder, 0o700)
        size = str(limits.IO_STRESS_FILE_BYTES)
        self.start_subprocesses(
            ["--temp-path", self._folder, "--hdd", str(self._workers), "--hdd-bytes", size, "--hdd-opts", "fsync"],
            [functools.partial(self._write_and_read_forever, worker_index) for worker_index in range(self._workers)],
        )

    def work(self) -> float:
        """Check the subprocesses and the disk, and return the seconds until the next call. Raises `StressorError`."""
        self._target_folder.check()
        return super().work()

    def effect(self) -> dict[str, int]:
        """Return the bytes that the processes have read from and written to the disk. `affected` is their sum."""
        read, written = process_tree.total_disk_bytes()
        return {"read_bytes": read, "written_bytes": written, "affected": read + written}

    def _write_and_read_forever(self, worker_index: int) -> None:
        block = os.urandom(_BLOCK_BYTES)
        fd = os.open(f"{self._folder}/{worker_index}", os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        while True:
            for index in range(limits.IO_STRESS_FILE_BYTES // _BLOCK_BYTES):
                os.pwrite(fd, block, index * _BLOCK_BYTES)
                if index % _BLOCKS_PER_SYNC == 0:
                    os.fdatasync(fd)
            os.fdatasync(fd)
            os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
            for index in range(limits.IO_STRESS_FILE_BYTES // _BLOCK_BYTES):
                os.pread(fd, _BLOCK_BYTES, index * _BLOCK_BYTES)

"""`DiskHealth` makes test writes, to detect a full, failing or slow disk before Raft depends on it."""

from __future__ import annotations

import errno
import os
import time
from collections import deque
from pathlib import Path
from typing import Final

from raftchaos import limits
from raftchaos.agent.data_directory import disk_space_problems

_TEST_ALLOCATION_BYTES: Final = 256 * 1024
"""The size of a test allocation, which is the only way to detect an exhausted quota."""
_SLOW_SYNC_STREAK: Final = 3
"""The number of consecutive slow syncs after which a disk counts as slow. Every disk is slow occasionally."""


class DiskHealth:
    """Checks the data directory of a running peer. The Raft files must already exist."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._raft_dir = data_dir / "raft"
        # Keeping it open prevents the reuse of its inode.
        self._raft_dir_fd = os.open(self._raft_dir, os.O_RDONLY | os.O_DIRECTORY)
        self._sync_fd = -1  # An unnamed file, whose single byte is written and synced like a Raft vote.
        self._sync_seconds = deque([0.0], _SLOW_SYNC_STREAK)

    def problems(self) -> list[str]:
        """Return a message for each problem. This blocks for as long as the disk takes to respond."""
        try:
            is_same_directory = os.path.samestat(os.stat(self._raft_dir), os.fstat(self._raft_dir_fd))
        except FileNotFoundError:
            is_same_directory = False
        if not is_same_directory:
            return [f"{self._raft_dir} was deleted or replaced while the peer runs: new data is lost when it ends"]
        return disk_space_problems(self._data_dir) or self._test_write()

    def _test_write(self) -> list[str]:
        """Write and sync a file, because quotas, permissions, failures and slowness show up only then."""
        try:
            descriptor = self._open_temporary_file()
            try:
                os.posix_fallocate(descriptor, 0, _TEST_ALLOCATION_BYTES)
            finally:
                os.close(descriptor)
            if self._sync_fd < 0:
                self._sync_fd = self._open_temporary_file()
            started_at = time.monotonic()
            os.pwrite(self._sync_fd, b"\0", 0)
            os.fdatasync(self._sync_fd)
            self._sync_seconds.append(time.monotonic() - started_at)
        except OSError as error:
            # The file system does not support the test.
            if error.errno in (errno.EOPNOTSUPP, errno.EINVAL, errno.EISDIR):
                return []
            return [f"nothing can be written to its data directory: {error.strerror}"]
        if len(self._sync_seconds) == _SLOW_SYNC_STREAK and min(self._sync_seconds) > limits.MAX_DISK_SYNC_SECONDS:
            return [
                f"its disk needs more than {limits.MAX_DISK_SYNC_SECONDS:g} s for a synced write: "
                "it may be too late to vote"
            ]
        return []

    def _open_temporary_file(self) -> int:
        return os.open(self._data_dir, os.O_WRONLY | os.O_TMPFILE, 0o600)

    def close(self) -> None:
        """Close the files."""
        os.close(self._raft_dir_fd)
        # A hanging check may resume later, and must not write to a reused descriptor.
        sync_fd = self._sync_fd
        self._sync_fd = -1
        if sync_fd >= 0:
            os.close(sync_fd)

"""`DiskHealth` makes test writes, to detect a full, failing or slow disk before Raft depends on it."""

from __future__ import annotations

import errno
import os
import time
from collections import deque
from pathlib import Path
from typing import Final

from raftchaos import limits
from raftchaos.agent.data_directory import room_problems

_TRIAL: Final = 256 * 1024
"""The size of a test allocation, which is the only way to detect an exhausted quota."""
_LOOKS: Final = 3
"""The number of consecutive slow syncs after which a disk counts as slow. Every disk is slow occasionally."""


class DiskHealth:
    """Checks the data directory of a running peer. The Raft files must already exist."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._raft = data_dir / "raft"
        # Keeping it open prevents the reuse of its inode.
        self._folder = os.open(self._raft, os.O_RDONLY | os.O_DIRECTORY)
        self._synced = -1  # An unnamed file, whose single byte is written and synced like a Raft vote.
        self._took = deque([0.0], _LOOKS)

    def problems(self) -> list[str]:
        """Return a message for each problem. This blocks for as long as the disk takes to respond."""
        try:
            is_same_directory = os.path.samestat(os.stat(self._raft), os.fstat(self._folder))
        except FileNotFoundError:
            is_same_directory = False
        if not is_same_directory:
            return [f"{self._raft} was deleted or replaced while the peer runs: new data is lost when it ends"]
        return room_problems(self._data_dir) or self._try()

    def _try(self) -> list[str]:
        """Write and sync a file, because quotas, permissions, failures and slowness show up only then."""
        try:
            descriptor = self._nameless()
            try:
                os.posix_fallocate(descriptor, 0, _TRIAL)
            finally:
                os.close(descriptor)
            if self._synced < 0:
                self._synced = self._nameless()
            started_at = time.monotonic()
            os.pwrite(self._synced, b"\0", 0)
            os.fdatasync(self._synced)
            self._took.append(time.monotonic() - started_at)
        except OSError as error:
            # The file system does not support the test.
            if error.errno in (errno.EOPNOTSUPP, errno.EINVAL, errno.EISDIR):
                return []
            return [f"nothing can be written to its data directory: {error.strerror}"]
        if len(self._took) == _LOOKS and min(self._took) > limits.DISK_SYNC:
            return [f"its disk needs more than {limits.DISK_SYNC:g} s for a synced write: it may be too late to vote"]
        return []

    def _nameless(self) -> int:
        return os.open(self._data_dir, os.O_WRONLY | os.O_TMPFILE, 0o600)

    def close(self) -> None:
        """Close the files."""
        os.close(self._folder)
        # A hanging check may resume later, and must not write to a reused descriptor.
        sync_fd = self._synced
        self._synced = -1
        if sync_fd >= 0:
            os.close(sync_fd)

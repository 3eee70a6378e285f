"""The lock that counts the users of a *temporary peer*, one that a command or a test run has started for its own use.

Each user holds a shared lock on a file beside the peer's socket. The kernel releases it however the user ends. The peer
stops once it has no task and gets the exclusive lock, which it holds until it exits. A permanent peer has no such file.

The processes of a test run are also *owners* of tasks, and each locks a file of its own. The peer cancels the tasks of
an owner that has ended. No task may outlast a test run, so a peer with owners waits neither for its tasks nor for other
users. A second usage lock, on the folder of those files, counts only the owners.
"""

import fcntl
import os
from pathlib import Path
from typing import Self

from raftchaos.common.system.files import is_locked


class UsageLock:
    """An open lock file. Its methods may raise OSError."""

    def __init__(self, path: Path, descriptor: int) -> None:
        self.path = path
        self._descriptor = descriptor

    @classmethod
    def create(cls, path: Path) -> Self:
        """Create the file for a peer that is about to start, and become its first user."""
        while True:
            path.unlink(missing_ok=True)
            lock = cls(path, os.open(path, os.O_RDWR | os.O_CREAT, 0o600))
            # Until it is locked, another peer may take the file for a leftover and remove it.
            if lock.try_share() and not lock.is_removed:
                return lock
            lock.close()

    @classmethod
    def open(cls, path: Path) -> Self | None:
        """Open the file without locking it. Return None if it does not exist."""
        try:
            return cls(path, os.open(path, os.O_RDONLY))
        except FileNotFoundError:
            return None

    @property
    def is_removed(self) -> bool:
        """Whether the file has been removed since it was opened."""
        return os.fstat(self._descriptor).st_nlink == 0

    @property
    def is_permanent(self) -> bool:
        """Whether the creator has called `make_permanent`."""
        return os.fstat(self._descriptor).st_size > 0

    def try_share(self) -> bool:
        """Become a user of the peer. Return False if the peer is already stopping."""
        return self._try_lock(fcntl.LOCK_SH)

    def try_exclude(self) -> bool:
        """Keep new users out. Return False if the peer has other users."""
        return self._try_lock(fcntl.LOCK_EX)

    def make_permanent(self) -> None:
        """Let the peer keep running without users."""
        os.write(self._descriptor, b"permanent")
        self.remove()

    def remove(self) -> None:
        """Remove the file, unless that of a later peer has taken its place."""
        if not self.is_removed:
            self.path.unlink(missing_ok=True)

    def close(self) -> None:
        """Release the lock."""
        os.close(self._descriptor)

    def _try_lock(self, mode: int) -> bool:
        try:
            fcntl.flock(self._descriptor, mode | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True


class TaskOwners:
    """The lock files of a peer's owners, each named after the prefix of its task IDs. Methods may raise OSError."""

    def __init__(self, data_dir: Path) -> None:
        self._folder = data_dir / "owners"
        self.is_enabled = self._folder.is_dir()

    def enable(self) -> None:
        """Let a peer that is about to start have owners."""
        self._folder.mkdir()
        self.is_enabled = True

    def open_lock(self) -> UsageLock:
        """Open the lock that all owners share, without locking it."""
        return UsageLock(self._folder, os.open(self._folder, os.O_RDONLY))

    def count(self) -> int:
        """Return the number of owners, including those that have ended."""
        return len(list(self._folder.iterdir()))

    def register(self, task_id_prefix: str) -> UsageLock:
        """Own the tasks with a new prefix, until the returned lock is released."""
        path = self._folder / task_id_prefix
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        return UsageLock(path, descriptor)

    def is_abandoned(self, task_id: str) -> bool:
        """Return whether a task has an owner that has ended."""
        return any(task_id.startswith(file.name) and not is_locked(file) for file in self._folder.glob("*"))

"""The data directory of a peer: its exclusive lock, and the identity that is stored in it."""

import contextlib
import fcntl
import os
import secrets
import uuid
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.errors import Conflict, DataCorrupt, DiskFull, HostEnvironmentError
from raftchaos.common.identity.private_files import check_directory_writers
from raftchaos.common.records import formats
from raftchaos.common.records.files import IDENTITY_FILE, check_format_versions, read_record, write_record
from raftchaos.common.records.record import Count, Record
from raftchaos.common.system.clock import Clock
from raftchaos.common.system.files import open_lock

MIN_FREE_INODES: Final = 32
"""A node with fewer free inodes is degraded."""
_MAX_INCARNATION_STEP: Final = 2**20
"""The upper bound of a random increment to the incarnation.

A new incarnation is normally the current time in milliseconds. If that time is not greater than the previous
incarnation, the previous incarnation is increased by a random amount instead. The randomness gives different
incarnations to two peers that start from copies of one directory.
"""


class StoredIdentity(Record, frozen=True):
    """The identity of a peer, which lasts as long as its data directory."""

    name: str
    cluster: str
    """The ID of the cluster that the peer is founding, is joining or belongs to. Initially empty."""
    has_raft_files: bool
    """Whether the peer's Raft files have been created. If so, missing files mean that data was lost."""
    was_admitted: bool
    """Whether the peer has ever been a voter or an observer. Such a peer needs no join token any more."""
    directory_id: str
    """The random ID of this directory.

    A peer that loses its data and restarts under the same name gets a new ID, so the cluster can detect the loss.
    """
    incarnation: Count
    """The incarnation of the latest start, normally the start time in milliseconds.

    It increases with each start, and differs even between copies of one directory.
    """
    last_registration: Count | None = None
    """The latest incarnation that has tried to register, or None if a release before 0.5.0 wrote the identity.

    If the cluster records a later one, another copy of this directory has run. A start that has found no leader does
    not count, or restarting behind a partition would erase that evidence.
    """


class DataDirectory:
    """A locked data directory, with the peer's identity in `identity.msgpack`."""

    def __init__(self, path: Path) -> None:
        """Create the directory if needed and lock it.

        Raises:
            UnsupportedFormat: If another version of raftchaos wrote the directory in an incompatible format. The
                directory is then left unchanged.
            DataCorrupt: If the identity file is damaged, or is missing although Raft files exist.
            HostEnvironmentError: If the directory cannot be used, or if other users have permission to write to it.
        """
        self.path = path
        try:
            if path.exists():
                check_directory_writers(path)
                check_format_versions(path)
            self._lock_fd = lock_directory(path)
        except OSError as error:
            raise HostEnvironmentError(
                f"cannot use the data directory {path}: {error.strerror}",
                hint="choose a folder that this user may write to with --data-dir",
            ) from error
        self.identity = read_identity(path)
        self.is_identity_stored = True
        """False if `identity` is only in memory because the disk was full. `store_identity` then makes up for that."""
        self.previous_registration = 0
        """The latest incarnation before this one that the cluster may have registered from this directory."""

    def begin_incarnation(self, name: str, clock: Clock) -> StoredIdentity:
        """Create and store a new incarnation, and return the updated identity.

        The cluster must not record an incarnation that is not on disk. If the disk of a peer that has started before is
        full, `is_identity_stored` becomes false, and the peer must stay out of Raft until `store_identity` succeeds.

        Raises:
            DiskFull: If there is no space for the identity of a new peer.
            Conflict: If the directory belongs to a peer with another name.
        """
        previous = self.identity
        if previous is not None:
            recorded = previous.last_registration
            self.previous_registration = previous.incarnation if recorded is None else recorded
        if previous is not None and previous.name != name:
            raise Conflict(
                f"the data directory {self.path} belongs to the peer {previous.name!r}, but --name is {name!r}",
                hint=f"start the peer with --name {previous.name}, or use another --data-dir",
            )
        now_ms = int(clock.wall() * 1000)
        if previous is None:
            self._write(
                StoredIdentity(
                    name,
                    cluster="",
                    has_raft_files=False,
                    was_admitted=False,
                    directory_id=uuid.uuid4().hex,
                    incarnation=now_ms,
                    last_registration=0,
                )
            )
        else:
            incremented_incarnation = previous.incarnation + 1 + secrets.randbelow(_MAX_INCARNATION_STEP)
            incarnation = now_ms if now_ms > previous.incarnation else incremented_incarnation
            self._write_or_defer(
                replace(previous, incarnation=incarnation, last_registration=self.previous_registration)
            )
        assert self.identity is not None
        return self.identity

    def record_registration(self) -> None:
        """Record that the cluster may register this incarnation. Call this before asking it to. Raises `DiskFull`."""
        assert self.identity is not None
        if self.identity.last_registration != self.identity.incarnation:
            self._write(replace(self.identity, last_registration=self.identity.incarnation))

    def advance_incarnation(self, incarnation: int) -> None:
        """Make the next start's incarnation larger than `incarnation`.

        Call this on discovering that another peer has used `incarnation` with a copy of this directory. This peer must
        then shut down, and must not use this object again.
        """
        assert self.identity is not None
        latest = max(self.identity.incarnation, incarnation)
        self._write(replace(self.identity, incarnation=latest, last_registration=latest))

    def adopt_cluster(self, cluster: str, *, founds: bool = False) -> StoredIdentity:
        """Store the ID of the cluster. Call this before the Raft files are created.

        Args:
            cluster: The ID of the cluster.
            founds: Whether this peer founds the cluster, which makes it a voter at once.
        """
        assert self.identity is not None
        self._write(replace(self.identity, cluster=cluster, was_admitted=founds))
        return self.identity

    def mark_raft_files_created(self) -> None:
        """Record that the Raft files exist, so that a later start without them is not mistaken for a new peer."""
        assert self.identity is not None
        if not self.identity.has_raft_files:
            self._write(replace(self.identity, has_raft_files=True))

    def mark_admitted(self) -> None:
        """Record that this peer has become a voter or an observer."""
        assert self.identity is not None
        if not self.identity.was_admitted:
            self._write_or_defer(replace(self.identity, was_admitted=True))

    def store_identity(self) -> None:
        """Store the identity if a full disk has prevented that so far. Raises `HostEnvironmentError`."""
        assert self.identity is not None
        if not self.is_identity_stored:
            self._write(self.identity)

    def _write_or_defer(self, identity: StoredIdentity) -> None:
        self.identity = identity
        self.is_identity_stored = False
        with contextlib.suppress(DiskFull):
            self.store_identity()

    def _write(self, identity: StoredIdentity) -> None:
        write_record(self.path / IDENTITY_FILE, formats.DATA_DIRECTORY, identity)
        self.identity = identity
        self.is_identity_stored = True

    def close(self) -> None:
        """Release the lock."""
        os.close(self._lock_fd)


def lock_directory(data_dir: Path) -> int:
    """Lock a data directory, and return the descriptor that holds the lock.

    Raises:
        HostEnvironmentError: If another process holds the lock.
        OSError: If the lock file cannot be opened.
    """
    # `open_lock` works even on a read-only disk, so the peer can still revert faults left by its previous start.
    lock_fd = open_lock(data_dir / "lock")
    try:
        fcntl.flock(lock_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        os.close(lock_fd)
        raise HostEnvironmentError(
            f"the data directory {data_dir} is in use by another peer",
            hint="stop that peer, or give this one its own folder with --data-dir",
        ) from None
    return lock_fd


def read_identity(data_dir: Path) -> StoredIdentity | None:
    """Return the identity in a data directory, or None if no peer has started there. Raises `DataCorrupt`."""
    file = data_dir / IDENTITY_FILE
    identity = read_record(file, formats.DATA_DIRECTORY, StoredIdentity)
    if identity is None and (data_dir / "raft").exists():
        raise DataCorrupt(f"{file} is missing, but {data_dir / 'raft'} exists")
    return identity


def disk_space_problems(folder: Path) -> list[str]:
    """Return the reasons why a folder's disk cannot accept more files, if any. Raises `OSError`."""
    stats = os.statvfs(folder)
    if stats.f_flag & os.ST_RDONLY:
        return ["the data directory's disk is read-only"]
    if stats.f_bavail * stats.f_frsize < limits.MIN_FREE_DISK_BYTES:
        return [f"less than {limits.MIN_FREE_DISK_BYTES // 2**20} MiB are free on the disk of the data directory"]
    if stats.f_files and stats.f_favail < MIN_FREE_INODES:
        return [f"fewer than {MIN_FREE_INODES} inodes are free on the disk of the data directory"]
    return []

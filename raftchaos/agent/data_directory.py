"""The data directory of a peer: one owner at a time, and who the peer is."""

from __future__ import annotations

import fcntl
import os
import secrets
import uuid
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.clock import Clock
from raftchaos.errors import Conflict, DataCorrupt, MachineUnusable
from raftchaos.files import open_lock
from raftchaos.identity.private import check_writers
from raftchaos.records import formats
from raftchaos.records.files import check_format_versions, read_record, write_record
from raftchaos.records.record import Count, Record

_STEPS: Final = 2**20
"""Steps that may follow an incarnation whose clock was ahead: two starts from copies of one directory differ."""


class Identity(Record, frozen=True):
    """Who the peer is, for as long as its data directory exists."""

    name: str
    cluster: str
    """Id of the cluster that it founds, joins or belongs to; empty before that."""
    member: bool
    """Whether its Raft files were made; from then on they must be there."""
    voted: bool
    """Whether it was ever a member, voting or observing. If it no longer is one, it was removed, and does not join
    again by itself."""
    directory: str
    """Random, made with the directory: tells a peer that lost its data directory from the one that had it."""
    incarnation: Count
    """Of the newest start, by the clock. It grows with each and is never reused, even by a copy of the directory."""


class DataDirectory:
    """Opens the directory, holds its lock, and keeps the identity in `identity.msgpack`."""

    def __init__(self, path: Path) -> None:
        """Create the directory if needed and lock it.

        Raises:
            UnsupportedFormat: If another build wrote it in other formats. Nothing in it has been changed then.
            DataCorrupt: If the identity file is damaged or missing.
            MachineUnusable: If it cannot be used, or if others may write to it.
        """
        self.path = path
        try:
            if path.exists():
                check_writers(path)
                check_format_versions(path)
            self._lock = open_lock(path / "lock")  # even if nothing can be written, the reaper still reverts faults
        except OSError as error:
            raise MachineUnusable(
                f"cannot use the data directory {path}: {error.strerror}",
                hint="choose a folder that this user may write to with --data-dir",
            ) from error
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(self._lock)
            raise MachineUnusable(
                f"the data directory {path} is in use by another peer",
                hint="stop that peer, or give this one its own folder with --data-dir",
            ) from None
        self.identity = self._read()
        self.previous = 0
        """Incarnation of the start before this one, as far as this directory knows."""

    def _read(self) -> Identity | None:
        file = self.path / "identity.msgpack"
        identity = read_record(file, formats.DATA_DIRECTORY, Identity)
        if identity is None and (self.path / "raft").exists():
            raise DataCorrupt(f"{file} is missing, but {self.path / 'raft'} exists")
        return identity

    def begin(self, name: str, clock: Clock) -> Identity:
        """The identity of this start: a new incarnation, on disk before any other peer hears of it.

        Raises Conflict if the directory belongs to a peer of another name.
        """
        old = self.identity
        self.previous = old.incarnation if old is not None else 0
        if old is not None and old.name != name:
            raise Conflict(
                f"the data directory {self.path} belongs to the peer {old.name!r}, found --name {name!r}",
                hint=f"start it with --name {old.name}, or use another --data-dir",
            )
        started = int(clock.wall() * 1000)
        if old is None:
            self._write(Identity(name, "", False, False, uuid.uuid4().hex, started))
        else:
            later = old.incarnation + 1 + secrets.randbelow(_STEPS)
            self._write(replace(old, incarnation=started if started > old.incarnation else later))
        assert self.identity is not None
        return self.identity

    def outgrow(self, incarnation: int) -> None:
        """Make the next start later than this incarnation, which another copy of the directory had. Ends the use of
        this object."""
        assert self.identity is not None
        self._write(replace(self.identity, incarnation=max(self.identity.incarnation, incarnation)))

    def adopt_cluster(self, cluster: str, *, founds: bool = False) -> Identity:
        """Remember the cluster that this peer joins or founds, before its Raft files are made. A founder is a member at
        once.
        """
        assert self.identity is not None
        self._write(replace(self.identity, cluster=cluster, voted=founds))
        return self.identity

    def become_member(self) -> None:
        """Remember that the Raft files were made: a later start without them is refused, not taken for a new peer."""
        assert self.identity is not None
        if not self.identity.member:
            self._write(replace(self.identity, member=True))

    def let_in(self) -> None:
        """Remember that this peer became a member."""
        assert self.identity is not None
        if not self.identity.voted:
            self._write(replace(self.identity, voted=True))

    def _write(self, identity: Identity) -> None:
        write_record(self.path / "identity.msgpack", formats.DATA_DIRECTORY, identity)
        self.identity = identity

    def close(self) -> None:
        """Release the lock."""
        os.close(self._lock)


def room_problems(folder: Path) -> list[str]:
    """Why the disk of a data directory will not take the next files, in plain words. Raises OSError."""
    found = os.statvfs(folder)
    if found.f_flag & os.ST_RDONLY:
        return ["the disk of its data directory is read-only"]
    if found.f_bavail * found.f_frsize < limits.DISK_FREE:
        return [f"less than {limits.DISK_FREE // 2**20} MiB are free on the disk of its data directory"]
    if found.f_files and found.f_favail < limits.INODES_FREE:
        return [f"fewer than {limits.INODES_FREE} more files fit on the disk of its data directory (inodes)"]
    return []

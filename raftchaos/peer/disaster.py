"""Disaster recovery: work on the data directory of a stopped peer when a cluster is lost."""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from raftchaos.agent.data_directory import DataDirectory, Identity
from raftchaos.clock import Clock
from raftchaos.consensus.storage import bootstrap
from raftchaos.consensus.storage import force_new_cluster as raft_files
from raftchaos.consensus.storage.force_new_cluster import LogSummary
from raftchaos.core import backup
from raftchaos.core.applying.restoration import Restored, restored
from raftchaos.errors import Conflict, DataCorrupt, MachineUnusable, NotFound, UsageError
from raftchaos.files import write_atomically
from raftchaos.identity.certificates import Authority
from raftchaos.identity.key_folder import KeyFolder


@contextlib.contextmanager
def _opened(data_dir: Path) -> Iterator[tuple[DataDirectory, Identity]]:
    if not data_dir.is_dir():
        raise NotFound(f"there is no folder {data_dir}", hint="give a peer's data directory with --data-dir")
    directory = DataDirectory(data_dir)
    try:
        identity = directory.identity
        if identity is None or not identity.member:
            raise NotFound(f"{data_dir} is not the data directory of a peer", hint="check --data-dir")
        yield directory, identity
    finally:
        directory.close()


@dataclass(frozen=True, slots=True)
class Candidate:
    """A peer that the cluster may continue from."""

    name: str
    has: LogSummary


def look(data_dir: Path) -> Candidate:
    """What the peer of this data directory has. Raises MachineUnusable while it runs, DataCorrupt, NotFound."""
    with _opened(data_dir) as (_, identity):
        return Candidate(identity.name, raft_files.summarize_log(data_dir, name=identity.name))


def force_new_cluster(data_dir: Path) -> str:
    """Make the peer the only voter of a new cluster; returns the cluster's id. Raises as `look`."""
    with _opened(data_dir) as (directory, identity):
        cluster = uuid.uuid4().hex
        raft_files.force_new_cluster(data_dir, name=identity.name, cluster_id=cluster)
        directory.adopt_cluster(cluster, founds=True)
        return cluster


def read_backup(path: Path) -> backup.Backup:
    """The backup in this file. Raises UsageError if it cannot be read, DataCorrupt if it is damaged."""
    try:
        if path.stat().st_size > backup.LARGEST:
            raise DataCorrupt(f"{path} has {path.stat().st_size} bytes, a backup has at most {backup.LARGEST}")
        return backup.decode(path.read_bytes(), str(path))
    except OSError as error:
        raise UsageError(f"{path} cannot be read: {error.strerror}", hint="check the path") from None
    except ValueError as error:
        raise DataCorrupt(f"{path} cannot be restored: {error}", hint="take another backup") from None


def restore(saved: backup.Backup, data_dir: Path, *, name: str, address: str, clock: Clock) -> tuple[str, Restored]:
    """Found a new cluster of one peer with the saved state in an empty folder.

    `address` is the Raft address that others will reach it at. Returns the id of the new cluster and what was made of
    the state. Raises Conflict if the folder has belonged to a peer, DataCorrupt if the state is invalid.
    """
    try:
        begin = restored(saved.state, int(clock.wall() * 1000))
    except ValueError as error:
        raise DataCorrupt(
            f"the saved state of release {saved.release} cannot be restored: {error}",
            hint="use the release of raftchaos that made the backup",
        ) from None
    directory = DataDirectory(data_dir)
    try:
        if directory.identity is not None and directory.identity.member:
            raise Conflict(
                f"{data_dir} already belongs to the peer {directory.identity.name}",
                hint="give an empty folder with --data-dir",
            )
        directory.begin(name, clock)
        cluster = directory.adopt_cluster(uuid.uuid4().hex, founds=True).cluster
        bootstrap.create_from_state(
            data_dir, cluster_id=cluster, name=name, address=address, state=begin.state, index=begin.index
        )
        authority = Authority.create(cluster)
        keys = KeyFolder(data_dir)
        keys.write_authority(authority)
        keys.write_authorities([authority.certificate])
        directory.become_member()
    finally:
        directory.close()
    return cluster, begin


def write_backup(path: Path, data: bytes) -> backup.Backup:
    """Check a backup and put it into a file that does not exist yet. Raises Conflict, DataCorrupt, MachineUnusable."""
    try:
        saved = backup.decode(data, "the backup that the peer sent")
    except ValueError as error:
        raise DataCorrupt(f"the peer sent an invalid backup: {error}", hint="try again") from None
    if path.exists():
        raise Conflict(f"{path} already exists", hint="choose another file")
    if not path.parent.is_dir():
        raise MachineUnusable(f"there is no folder {path.parent}")
    write_atomically(path, data)
    return saved

"""Disaster recovery for a lost cluster: backups, and offline operations on a stopped peer's data directory."""

import contextlib
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from raftchaos.cluster.state_machine import backup
from raftchaos.common.errors import Conflict, DataCorrupt, HostEnvironmentError, NotFound, UsageError
from raftchaos.common.identity.certificates import CertificateAuthority
from raftchaos.common.identity.keystore import Keystore
from raftchaos.common.system.clock import Clock
from raftchaos.common.system.files import write_atomically
from raftchaos.node.data_directory import DataDirectory, StoredIdentity
from raftchaos.peer.conversion.former_scans import save_scans
from raftchaos.peer.conversion.rollback_copy import keep_rollback_copy
from raftchaos.peer.conversion.scans import scans_in_snapshot
from raftchaos.peer.conversion.upgrade_check import check_upgrade
from raftchaos.peer.recovery.initial_state import RestoredState, prepare_restored_state
from raftchaos.raft.storage import bootstrap
from raftchaos.raft.storage import force_new_cluster as raft_files
from raftchaos.raft.storage.force_new_cluster import LogSummary


@contextlib.contextmanager
def _open_directory(data_dir: Path) -> Iterator[tuple[DataDirectory, StoredIdentity]]:
    if not data_dir.is_dir():
        raise NotFound(f"there is no folder {data_dir}", hint="give a peer's data directory with --data-dir")
    directory = DataDirectory(data_dir)
    try:
        identity = directory.identity
        if identity is None or not identity.has_raft_files:
            raise NotFound(f"{data_dir} is not the data directory of a peer", hint="check --data-dir")
        yield directory, identity
    finally:
        directory.close()


@dataclass(frozen=True, slots=True)
class RecoveryCandidate:
    """A surviving peer from which a new cluster could be formed."""

    name: str
    log_summary: LogSummary


def inspect_directory(data_dir: Path) -> RecoveryCandidate:
    """Summarize the log in a data directory.

    Raises:
        HostEnvironmentError: If the peer is running.
        DataCorrupt: If its files are damaged.
        NotFound: If the path is not the data directory of a peer.
    """
    with _open_directory(data_dir) as (_, identity):
        return RecoveryCandidate(identity.name, raft_files.summarize_log(data_dir, name=identity.name))


def force_new_cluster(data_dir: Path) -> str:
    """Make the peer the founder and only voter of a new cluster, and return the cluster's ID.

    Raises the same errors as `inspect_directory` and `check_upgrade`.
    """
    with _open_directory(data_dir) as (directory, identity):
        check_upgrade(data_dir)
        keep_rollback_copy(data_dir)
        cluster_id = uuid.uuid4().hex
        raft_files.force_new_cluster(data_dir, name=identity.name, cluster_id=cluster_id)
        directory.adopt_cluster(cluster_id, founds=True)
        return cluster_id


def read_backup(path: Path) -> backup.Backup:
    """Read a backup file. Raises `UsageError` if it is unreadable, and `DataCorrupt` if it is damaged."""
    try:
        if path.stat().st_size > backup.MAX_BACKUP_BYTES:
            raise DataCorrupt(
                f"{path} has {path.stat().st_size} bytes, but a backup has at most {backup.MAX_BACKUP_BYTES}"
            )
        return backup.decode(path.read_bytes(), str(path))
    except OSError as error:
        raise UsageError(f"{path} cannot be read: {error.strerror}", hint="check the path") from None
    except ValueError as error:
        raise DataCorrupt(f"{path} cannot be restored: {error}", hint="take another backup") from None


@dataclass(frozen=True, slots=True)
class Restoration:
    """A new cluster of one peer, and what it was made from."""

    cluster_id: str
    name: str
    """The name of the peer."""
    saved: backup.Backup
    state: RestoredState


def restore(
    saved: backup.Backup,
    data_dir: Path,
    *,
    name: str,
    address: str,
    clock: Clock,
    add_files: Callable[[], None] = lambda: None,
) -> Restoration:
    """Create a single-peer cluster from a backup, in an empty data directory.

    Args:
        address: The Raft address at which other peers will reach this one.
        add_files: Called once the directory is locked and known to be unused, and before it gets its cluster.

    Raises:
        Conflict: If the directory already belongs to a peer.
        DataCorrupt: If the saved state is invalid.
    """
    try:
        restored_state = prepare_restored_state(saved.state, int(clock.wall() * 1000))
    except ValueError as error:
        raise DataCorrupt(
            f"the saved state of release {saved.release} cannot be restored: {error}",
            hint="use the release of raftchaos that made the backup",
        ) from None
    directory = DataDirectory(data_dir)
    try:
        if directory.identity is not None and directory.identity.has_raft_files:
            raise Conflict(
                f"{data_dir} already belongs to the peer {directory.identity.name}",
                hint="give an empty folder with --data-dir",
            )
        save_scans(data_dir, scans_in_snapshot(saved.state))
        add_files()
        # An incarnation is one start of a peer.
        directory.begin_incarnation(name, clock)
        cluster_id = directory.adopt_cluster(uuid.uuid4().hex, founds=True).cluster
        bootstrap.create_from_state(
            data_dir,
            cluster_id=cluster_id,
            name=name,
            address=address,
            state=restored_state.state,
            index=restored_state.index,
        )
        authority = CertificateAuthority.create(cluster_id)
        keystore = Keystore(data_dir)
        keystore.write_authority(authority)
        keystore.write_authorities([authority.certificate])
        directory.mark_raft_files_created()
    finally:
        directory.close()
    return Restoration(cluster_id, name, saved, restored_state)


def write_backup(path: Path, data: bytes) -> backup.Backup:
    """Validate a backup, write it to a new file, and return it decoded.

    Raises:
        DataCorrupt: If the backup is invalid.
        Conflict: If the file exists.
        HostEnvironmentError: If the file cannot be written.
    """
    try:
        decoded_backup = backup.decode(data, "the backup that the peer sent")
    except ValueError as error:
        raise DataCorrupt(f"the peer sent an invalid backup: {error}", hint="try again") from None
    if path.exists():
        raise Conflict(f"{path} already exists", hint="choose another file")
    if not path.parent.is_dir():
        raise HostEnvironmentError(f"there is no folder {path.parent}")
    write_atomically(path, data)
    return decoded_backup

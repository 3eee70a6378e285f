"""Creating and opening the journal of a Raft replica.

Each peer has one replica.
"""

import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from raftchaos.common.errors import Conflict, HostEnvironmentError
from raftchaos.common.system.files import corruption_error, sync_directory, write_synced
from raftchaos.raft.entries import FIRST_ENTRY, NO_OP, VOTER_CHANGE, Configuration, LogEntry, MemberChange
from raftchaos.raft.storage.hard_state import HardStateFile
from raftchaos.raft.storage.snapshot import Snapshot
from raftchaos.raft.storage.wal import Batch, DurableJournal, LogHeader, encode_log

_LOWEST_SNAPSHOT_INDEX: Final = 3
"""The lowest index of the snapshot with which a new cluster can begin.

A snapshot holds the entry at its index and the entry before that. Both must come after entry 1, which is identical in
all logs. Otherwise the leader would find that a joining peer's log matches its own at entry 1, and would never send
that peer the snapshot.
"""


def raft_directory(data_dir: Path) -> Path:
    """Return the folder that holds the replica's files."""
    return data_dir / "raft"


def exists(data_dir: Path) -> bool:
    """Return whether a replica was created in the data directory, even if some of its files are now missing."""
    return raft_directory(data_dir).exists()


def create_founder(data_dir: Path, *, cluster_id: str, name: str, address: str) -> None:
    """Create the files of the only voter of a new cluster. Raises the errors of `create_files`."""
    add_self = MemberChange(VOTER_CHANGE, "add", name, address)
    second_entry = (add_self.encode(), 2, 0)  # Payload, index and term.
    create_files(data_dir, cluster_id=cluster_id, name=name, entries=[FIRST_ENTRY, second_entry])


def create_joiner(data_dir: Path, *, cluster_id: str, name: str, peers: Mapping[str, str]) -> None:
    """Create the files of a peer that will join an existing cluster. Raises the errors of `create_files`.

    `peers` maps the names of that cluster's voters to their addresses. One of them will send the log.
    """
    create_files(data_dir, cluster_id=cluster_id, name=name, entries=[FIRST_ENTRY], initial_peers=peers)


def create_from_state(data_dir: Path, *, cluster_id: str, name: str, address: str, state: bytes, index: int) -> None:
    """Create the files of the only voter of a new cluster that begins with a saved state.

    `index` is the index of the last log entry that was applied to `state`. Raises the errors of `create_files`.
    """
    index = max(index, _LOWEST_SNAPSHOT_INDEX)
    snapshot = Snapshot(
        previous_entry=(NO_OP, index - 1, 0),
        last_entry=(NO_OP, index, 0),
        configuration=Configuration(voters={name: address}, observers={}, index=index),
        state=state,
    )
    create_files(data_dir, cluster_id=cluster_id, name=name, entries=[], snapshot=snapshot)


def create_files(
    data_dir: Path,
    *,
    cluster_id: str,
    name: str,
    entries: Sequence[LogEntry],
    initial_peers: Mapping[str, str] | None = None,
    snapshot: Snapshot | None = None,
) -> None:
    """Create all files of a replica atomically, so that an interruption cannot leave an incomplete journal.

    Raises:
        Conflict: The data directory already holds a replica.
        HostEnvironmentError: The files cannot be written.
    """
    directory = raft_directory(data_dir)
    if directory.exists():
        raise Conflict(f"{directory} already exists: this peer has been part of a cluster")
    header = LogHeader(cluster_id, name, dict(initial_peers or {}), 0 if snapshot is None else snapshot.index)
    staging_directory = data_dir / "raft.new"
    try:
        if staging_directory.exists():
            shutil.rmtree(staging_directory)
        staging_directory.mkdir(mode=0o700, parents=True)
        HardStateFile.create(staging_directory / "vote")
        write_synced(
            staging_directory / "log", encode_log(header, Batch(sequence=0, commit_index=1, entries=list(entries)))
        )
        if snapshot is not None:
            write_synced(staging_directory / "snapshot", snapshot.encode())
        sync_directory(staging_directory)
        staging_directory.rename(directory)
        sync_directory(data_dir)
    except OSError as error:
        raise HostEnvironmentError(
            f"cannot write the data directory {data_dir}: {error.strerror or error}",
            hint="choose another directory with --data-dir, or correct its permissions",
        ) from error


def open_journal(data_dir: Path, *, cluster_id: str | None, name: str) -> DurableJournal:
    """Open the journal of a data directory. If `cluster_id` is None, the journal may belong to any cluster.

    Raises:
        DataCorrupt: A file is damaged or missing. The error names it.
        HostEnvironmentError: A file cannot be accessed or has an unsupported format version.
    """
    directory = raft_directory(data_dir)
    if not directory.is_dir():
        raise corruption_error(directory, "it is missing, but this peer has been part of a cluster")
    try:
        return DurableJournal(directory, cluster_id=cluster_id, name=name)
    except OSError as error:
        raise HostEnvironmentError(f"cannot open {directory}: {error.strerror or error}") from error

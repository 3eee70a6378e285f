"""Turns the Raft files of one stopped peer into a new cluster, like etcd's `--force-new-cluster`."""

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from raftchaos.common.errors import DiskFull, HostEnvironmentError, Refused
from raftchaos.raft.entries import VOTER_CHANGE, MemberChange
from raftchaos.raft.storage import bootstrap
from raftchaos.raft.storage.wal import DurableJournal


@dataclass(frozen=True, slots=True)
class LogSummary:
    """A summary of a peer's log, which helps an operator choose the peer from which to start the new cluster."""

    cluster_id: str
    members: dict[str, str]
    """The name and Raft address of every voter and observer, as of the end of the peer's log."""
    last_term: int
    """The term of the last entry. The most complete log has the highest term, with ties broken by index."""
    last_index: int
    commit_index: int
    """The highest index that the peer knows to be committed. Later entries may or may not be committed."""


def summarize_log(data_dir: Path, *, name: str) -> LogSummary:
    """Describe the log of a stopped peer.

    Raises:
        DataCorrupt: A file is damaged.
        HostEnvironmentError: A file cannot be accessed.
        Refused: The peer is not a member according to its own log.
    """
    with _member_journal(data_dir, name) as journal:
        members = journal.configuration.members
        last_term, last_index = journal.last_position
        return LogSummary(journal.header.cluster_id, members, last_term, last_index, journal.commit_index)


def force_new_cluster(data_dir: Path, *, name: str, cluster_id: str) -> None:
    """Make a stopped peer the only member of the new cluster `cluster_id`, keeping all entries of its log.

    Even entries that this peer does not know to be committed are kept, because another peer may have reported them to a
    client as committed. The operation can be repeated after an interruption. Raises the errors of `summarize_log`,
    and `DiskFull`.
    """
    with _member_journal(data_dir, name) as journal:
        configuration = journal.configuration
        changes = [configuration.removal_of(member) for member in sorted(configuration.members) if member != name]
        if name in configuration.observers:
            changes.insert(0, MemberChange(VOTER_CHANGE, "add", name, configuration.observers[name]))
        # Start a new term in which this peer has voted for itself.
        journal.setCurrentTerm(journal.term + 1, name)
        for change in changes:
            journal.add(change.encode(), journal.last_index + 1, journal.term)
        journal.setRaftCommitIndex(journal.last_index)
        journal.move_to_cluster(cluster_id)
        journal.sync()
        _raise_if_disk_full(journal)
        # If the peer was recovering from a loss of data, the lost data belonged to the old cluster and no longer
        # matters.
        journal.set_recovering(False)
        _raise_if_disk_full(journal)


def _raise_if_disk_full(journal: DurableJournal) -> None:
    if journal.disk_full:
        raise DiskFull(f"cannot write {journal.path}: its disk is full")


@contextlib.contextmanager
def _member_journal(data_dir: Path, name: str) -> Iterator[DurableJournal]:
    """Open a peer's journal, and raise Refused unless the peer is a member according to its own log.

    On exit, any changes that have not been synced are discarded.
    """
    journal = bootstrap.open_journal(data_dir, cluster_id=None, name=name)
    try:
        if name not in journal.configuration:
            raise Refused(
                f"{name} never became a member of its cluster, or was removed from it: "
                "it has no state to continue with",
                hint="choose another surviving peer, or restore a backup",
            )
        yield journal
    except OSError as error:
        raise HostEnvironmentError(f"cannot write {journal.path}: {error.strerror or error}") from error
    finally:
        journal.close(discard_changes=True)

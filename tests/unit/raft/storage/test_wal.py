"""The files of a replica: what survives a crash, what is refused, and how a restored backup is noticed."""

import errno
import os
import shutil
import stat
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftchaos.common.errors import Conflict, DataCorrupt, HostEnvironmentError, UnsupportedFormat
from raftchaos.common.records.formats import RAFT_LOG
from raftchaos.common.system import files, portability
from raftchaos.raft.entries import Configuration
from raftchaos.raft.storage import bootstrap, hard_state
from raftchaos.raft.storage.snapshot import Snapshot
from raftchaos.raft.storage.wal import DurableJournal
from tests.support.consensus.virtual_cluster import command_entry


class Peer:
    """The data directory of the founder `a`, whose log begins with two entries."""

    def __init__(self, data_dir: Path) -> None:
        self.data_dir = data_dir
        self.raft = data_dir / "raft"
        self._journal: DurableJournal | None = None
        bootstrap.create_founder(data_dir, cluster_id="test", name="a", address="a:1")

    def kill(self) -> None:
        """Release the files without writing anything, as SIGKILL does."""
        if self._journal is not None:
            self._journal.close(discard_changes=True)

    def restart(self) -> DurableJournal:
        self.kill()
        self._journal = bootstrap.open_journal(self.data_dir, cluster_id="test", name="a")
        return self._journal

    def contents(self) -> dict[str, bytes]:
        return {path.name: path.read_bytes() for path in self.raft.iterdir()}

    def assert_refused(self, file_name: str) -> None:
        before = self.contents()
        with pytest.raises(DataCorrupt) as caught:
            self.restart()
        assert caught.value.details["file"] == str(self.raft / file_name)
        assert self.contents() == before


class HeldWrites:
    """A `RunInThread` whose work runs when the test says so."""

    def __init__(self) -> None:
        self.held: list[tuple[Callable[[], None], Callable[[], None]]] = []

    def __call__(self, work: Callable[[], None], on_success: Callable[[], None]) -> None:
        self.held.append((work, on_success))

    def finish_one(self) -> None:
        for step in self.held.pop(0):
            step()


@pytest.fixture
def peer(tmp_path: Path) -> Iterator[Peer]:
    peer = Peer(tmp_path / "a")
    yield peer
    peer.kill()


@pytest.fixture
def quick_syncs(monkeypatch: pytest.MonkeyPatch) -> None:
    """Skip the waits for the disk in a test that opens the files hundreds of times."""
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
    monkeypatch.setattr(os, "fdatasync", lambda descriptor: None)


def add(journal: DurableJournal, count: int, term: int = 1) -> None:
    journal.setCurrentTerm(max(term, journal.term), None)
    for _ in range(count):
        journal.add(*command_entry("w", journal.last_index + 1, term))


def snapshot_at(index: int, term: int = 1) -> Snapshot:
    entries = command_entry("w", index - 1, term), command_entry("w", index, term)
    return Snapshot(*entries, Configuration({"a": "a:1"}, {}, 2), b"state")


def compact(journal: DurableJournal, index: int) -> None:
    journal.setRaftCommitIndex(index)
    journal.set_snapshot(snapshot_at(index))
    journal.flush()


def install(journal: DurableJournal, snapshot: Snapshot) -> None:
    """Do what PySyncObj and `Snapshots` do with a leader's snapshot."""
    journal.setCurrentTerm(snapshot.term, None)
    journal.clear()
    journal.add(*snapshot.previous_entry)
    journal.add(*snapshot.last_entry)
    journal.set_snapshot(snapshot)


# Durability


def test_flushed_entries_term_vote_and_commit_index_survive_a_kill(peer: Peer) -> None:
    journal = peer.restart()
    add(journal, 3)
    journal.setCurrentTerm(4, "b")
    journal.setRaftCommitIndex(4)
    journal.flush()
    flushed = list(journal.entries)
    journal.add(*command_entry("unflushed", 6, 4))
    journal = peer.restart()
    assert (journal.entries, journal.term, journal.voted_for, journal.commit_index) == (flushed, 4, "b", 4)
    assert not journal.recovering


def test_entries_are_stable_only_after_a_sync_of_the_log(peer: Peer, monkeypatch: pytest.MonkeyPatch) -> None:
    journal = peer.restart()
    add(journal, 1)
    synced_sizes = []
    monkeypatch.setattr(os, "fdatasync", lambda descriptor: synced_sizes.append(os.fstat(descriptor).st_size))
    assert journal.stable_index == 2
    journal.flush()
    assert (journal.stable_index, synced_sizes) == (3, [journal.path.stat().st_size])


def test_entries_added_during_a_sync_share_the_next_one(peer: Peer) -> None:
    journal = peer.restart()
    writes = journal.run_in_thread = HeldWrites()
    for _ in range(5):
        add(journal, 1)
        journal.flush()
    writes.finish_one()
    assert (journal.stable_index, writes.held) == (3, [])
    journal.flush()
    writes.finish_one()
    assert journal.stable_index == 7


def test_entries_replaced_during_a_sync_are_not_stable_after_it(peer: Peer) -> None:
    journal = peer.restart()
    writes = journal.run_in_thread = HeldWrites()
    add(journal, 5)
    journal.flush()
    journal.deleteEntriesFrom(3)
    add(journal, 2, term=2)
    writes.finish_one()
    assert journal.stable_index == 3
    journal.flush()
    writes.finish_one()
    assert [term for _, _, term in peer.restart().entries] == [0, 0, 1, 2, 2]


def test_closing_writes_what_is_left(peer: Peer) -> None:
    journal = peer.restart()
    writes = journal.run_in_thread = HeldWrites()
    add(journal, 1)
    journal.flush()
    work, _ = writes.held.pop()
    work()  # The thread has finished, but the event loop has not heard of it.
    add(journal, 1)
    journal.close()
    assert peer.restart().last_index == 4


def test_a_checkpoint_keeps_only_the_entries_after_the_snapshot(peer: Peer) -> None:
    journal = peer.restart()
    add(journal, 100)
    journal.flush()
    size_before = journal.path.stat().st_size
    compact(journal, 100)
    add(journal, 1)
    journal.flush()
    assert journal.path.stat().st_size < size_before / 5
    journal = peer.restart()
    assert (journal.snapshot, journal.first_index, journal.last_index) == (snapshot_at(100), 99, 103)


@pytest.mark.parametrize(
    ("snapshot", "last_index"), [(snapshot_at(5), 12), (snapshot_at(5, 2), 5), (snapshot_at(50), 50)]
)
def test_a_crash_between_the_renames_of_a_checkpoint_loses_nothing(
    peer: Peer, snapshot: Snapshot, last_index: int
) -> None:
    journal = peer.restart()
    add(journal, 10)
    journal.setCurrentTerm(2, None)
    journal.flush()
    journal.snapshot_path.write_bytes(snapshot.encode())
    journal = peer.restart()
    assert journal.last_index == last_index
    add(journal, 1, term=2)
    journal.flush()
    assert peer.restart().last_index == last_index + 1


def test_an_installed_snapshot_is_stable_only_after_its_checkpoint(peer: Peer) -> None:
    journal = peer.restart()
    writes = journal.run_in_thread = HeldWrites()
    add(journal, 60)
    journal.flush()
    install(journal, snapshot_at(50, 2))
    writes.finish_one()
    assert journal.stable_index < 50
    journal.flush()
    writes.finish_one()
    assert journal.stable_index == 50
    assert peer.restart().last_position == (2, 50)


def test_a_full_disk_postpones_an_own_snapshot_but_not_the_leader_s(
    peer: Peer, monkeypatch: pytest.MonkeyPatch
) -> None:
    def no_space(path: Path, data: bytes) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    journal = peer.restart()
    monkeypatch.setattr(files, "write_synced", no_space)
    add(journal, 10)
    compact(journal, 8)
    journal = peer.restart()
    assert (journal.snapshot, journal.last_index) == (None, 12)
    install(journal, snapshot_at(50))
    journal.flush()
    assert (journal.disk_full, journal.stable_index) == (True, 0)
    assert peer.restart().last_index == 12


def fail_for_lack_of_space(descriptor: int) -> None:
    raise OSError(errno.EDQUOT, "Disk quota exceeded")


def test_after_a_failed_sync_only_a_new_file_is_trusted(peer: Peer, monkeypatch: pytest.MonkeyPatch) -> None:
    journal = peer.restart()
    stored_index = journal.last_index
    add(journal, 3)
    with monkeypatch.context() as patch:
        patch.setattr(portability, "fdatasync", fail_for_lack_of_space)
        journal.flush()
    add(journal, 1)
    journal.flush()
    journal.sync()
    assert (journal.disk_full, journal.stable_index) == (True, stored_index)

    with journal.path.open("rb") as old_file:
        journal.rewrite()
        assert not journal.path.samefile(f"/proc/self/fd/{old_file.fileno()}")
    assert (journal.disk_full, journal.stable_index) == (False, stored_index + 4)
    add(journal, 1)
    journal.flush()
    assert peer.restart().last_index == stored_index + 5


def test_the_next_process_does_not_find_a_batch_whose_sync_failed(peer: Peer, monkeypatch: pytest.MonkeyPatch) -> None:
    journal = peer.restart()
    stored_index = journal.last_index
    add(journal, 3)
    with monkeypatch.context() as patch:
        patch.setattr(portability, "fdatasync", fail_for_lack_of_space)
        journal.flush()
    journal = peer.restart()
    assert (journal.last_index, journal.recovering) == (stored_index, False)


def test_a_vote_that_found_no_space_is_stored_by_the_rewrite(peer: Peer, monkeypatch: pytest.MonkeyPatch) -> None:
    def no_space(descriptor: int, data: bytes, offset: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(os, "pwrite", no_space)
        journal = peer.restart()
        assert journal.disk_full
        journal.setCurrentTerm(5, "b")
        journal.rewrite()
        assert journal.disk_full
    journal.rewrite()
    assert not journal.disk_full
    journal = peer.restart()
    assert (journal.term, journal.voted_for, journal.recovering) == (5, "b", False)


# Damage


@pytest.mark.usefixtures("quick_syncs")
@pytest.mark.parametrize("padding", [0, 600])
def test_every_incomplete_last_record_is_cut_off(peer: Peer, padding: int) -> None:
    journal = peer.restart()
    complete_size = journal.path.stat().st_size
    add(journal, 2)
    journal.flush()
    data = journal.path.read_bytes()
    for size in range(complete_size, len(data)):
        journal.path.write_bytes(data[:size] + bytes(padding))
        assert peer.restart().last_index == 2
        assert journal.path.stat().st_size == complete_size


@pytest.mark.parametrize("file_name", ["log", "snapshot"])
def test_every_changed_byte_is_refused(peer: Peer, file_name: str) -> None:
    journal = peer.restart()
    add(journal, 4)
    compact(journal, 5)
    add(journal, 1)
    journal.flush()
    path = peer.raft / file_name
    data = path.read_bytes()
    for position in range(len(data)):
        path.write_bytes(data[:position] + bytes([data[position] ^ 0x80]) + data[position + 1 :])
        peer.assert_refused(file_name)


@pytest.mark.parametrize("file_name", ["log", "vote", "snapshot"])
def test_a_missing_file_is_refused(peer: Peer, file_name: str) -> None:
    journal = peer.restart()
    add(journal, 4)
    compact(journal, 5)
    (peer.raft / file_name).unlink()
    peer.assert_refused(file_name)


def test_a_vote_file_that_is_older_than_the_log_is_refused(peer: Peer) -> None:
    old_vote = (peer.raft / "vote").read_bytes()
    journal = peer.restart()
    add(journal, 1, term=3)
    journal.flush()
    (peer.raft / "vote").write_bytes(old_vote)
    peer.assert_refused("vote")


@pytest.mark.parametrize("owner", [{"cluster_id": "other", "name": "a"}, {"cluster_id": "test", "name": "b"}])
def test_the_log_of_another_peer_or_cluster_is_refused(peer: Peer, owner: dict[str, str]) -> None:
    with pytest.raises(DataCorrupt, match="belongs to peer 'a' of cluster test"):
        bootstrap.open_journal(peer.data_dir, **owner)


@pytest.mark.parametrize("version", [1, 3])
def test_another_format_version_is_refused_and_left_untouched(peer: Peer, version: int) -> None:
    log = peer.raft / "log"
    log.write_bytes(log.read_bytes().replace(RAFT_LOG.header, b"raftchaos log %d\n" % version))
    before = peer.contents()
    with pytest.raises(UnsupportedFormat):
        peer.restart()
    assert peer.contents() == before


def test_files_are_private_and_created_in_one_step(peer: Peer, tmp_path: Path) -> None:
    assert {stat.S_IMODE(path.stat().st_mode) for path in peer.raft.iterdir()} == {0o600}
    with pytest.raises(Conflict):
        Peer(peer.data_dir)
    interrupted = tmp_path / "b" / "raft.new"
    interrupted.mkdir(parents=True)
    (interrupted / "vote").write_bytes(b"half")
    assert not bootstrap.exists(tmp_path / "b")
    assert Peer(tmp_path / "b").contents().keys() == {"log", "vote"}


def test_a_directory_that_cannot_be_written_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(HostEnvironmentError, match=str(tmp_path / "file")):
        Peer(tmp_path / "file")


# Restored backups


def test_a_copy_is_recovering_until_it_has_caught_up(peer: Peer, tmp_path: Path) -> None:
    peer.restart().close()
    shutil.copytree(peer.raft, tmp_path / "backup")
    shutil.rmtree(peer.raft)
    (tmp_path / "backup").rename(peer.raft)
    assert peer.restart().recovering
    journal = peer.restart()
    assert journal.recovering
    journal.set_recovering(False)
    assert not peer.restart().recovering


def test_a_backup_that_is_written_into_the_files_of_a_crashed_peer_is_noticed(peer: Peer) -> None:
    journal = peer.restart()
    add(journal, 1)
    journal.flush()
    backup = peer.contents()
    add(journal, 1)
    journal.flush()
    peer.kill()
    for name, data in backup.items():
        (peer.raft / name).write_bytes(data)
    journal = peer.restart()
    assert journal.recovering
    journal.set_recovering(False)
    assert not peer.restart().recovering


def test_a_log_that_a_leader_has_shortened_is_not_taken_for_a_backup(peer: Peer) -> None:
    journal = peer.restart()
    add(journal, 5, term=3)
    journal.close()
    journal = peer.restart()
    journal.deleteEntriesFrom(2)
    add(journal, 1, term=2)
    journal.flush()
    assert not peer.restart().recovering


def test_one_damaged_slot_starts_a_recovery_and_two_are_refused(peer: Peer) -> None:
    def damage(offset: int) -> None:
        with (peer.raft / "vote").open("r+b") as file:
            file.seek(offset + 30)
            file.write(b"damage")

    damage(0)
    journal = peer.restart()
    assert journal.recovering
    journal.set_recovering(False)
    assert not peer.restart().recovering
    damage(0)
    damage(hard_state.SLOT_DISTANCE)
    peer.assert_refused("vote")


def test_a_peer_can_start_and_vote_on_a_full_disk(peer: Peer, monkeypatch: pytest.MonkeyPatch) -> None:
    def no_space(descriptor: int, data: bytes) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(files, "write_all", no_space)
    peer.restart().setCurrentTerm(5, "b")
    journal = peer.restart()
    assert (journal.term, journal.voted_for, journal.recovering) == (5, "b", False)

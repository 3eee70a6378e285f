"""Tests of the undo journal on a full disk."""

import contextlib
import errno
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.common.errors import DiskFull
from raftchaos.common.system import portability
from raftchaos.faults.journal.store import UndoJournal
from tests.support.disk_space import fill, small_disk

HOLDER = "1 1"  # A record with a holder is not copied to the runtime directory.


@contextlib.contextmanager
def locked_journal(folder: Path) -> Iterator[UndoJournal]:
    with contextlib.closing(UndoJournal(folder)) as journal, journal.lock(1):
        yield journal


@pytest.mark.root
@pytest.mark.parametrize("is_compacted", [False, True])
def test_every_open_run_can_be_marked_done_and_no_other_can_begin(tmp_path: Path, is_compacted: bool) -> None:
    runs = [f"run-{number}" for number in range(100)]
    with small_disk(tmp_path / "disk", 4) as folder, locked_journal(folder) as journal:
        for run in runs:
            journal.record_open(run, "fault", (), HOLDER)
        if is_compacted:
            journal.compact()
        fill(folder)
        with pytest.raises(DiskFull):
            journal.record_open("one more", "fault", (), HOLDER)
        for run in runs:
            assert journal.mark_done(run, ({"affected": 1},) * 10, "main")
        assert journal.open_records() == []


def test_after_a_failed_sync_the_next_record_goes_to_a_new_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def no_space(descriptor: int) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with locked_journal(tmp_path) as journal:
        journal.record_open("first", "fault", (), HOLDER)
        monkeypatch.setattr(portability, "fdatasync", no_space)
        with pytest.raises(DiskFull):
            journal.record_open("second", "fault", ())
        monkeypatch.undo()
        path = journal.directory / "journal"
        with path.open("rb") as old_file:
            journal.record_open("third", "fault", (), HOLDER)
            assert not path.samefile(f"/proc/self/fd/{old_file.fileno()}")
        assert list(journal.records()) == ["first", "second", "third"]

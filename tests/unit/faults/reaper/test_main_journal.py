"""Tests of the reaper's undo journal on a hanging disk: the open records stay known, and the reaper never blocks."""

import errno
import os
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from raftchaos.faults.journal.reverter import Reverter
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.reaper.main import ReaperJournal

PLAN = [{"do": "proxy.revert", "socket": "/nobody", "key": "k", "fault": 0}]
MAX_HANG_SECONDS = 20.0  # No wait in a passing test comes close to this.


class ReaperOnHangingDisk:
    """The reaper's components on a disk whose reads and writes block between calls of `hang` and `resume`."""

    def __init__(self, data_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.works = threading.Event()
        self._monkeypatch = monkeypatch
        self.resume()
        for name in ("stat", "pwrite"):
            monkeypatch.setattr(os, name, self._hanging(getattr(os, name)))
        self.journal = UndoJournal(data_dir)
        self.thread = ThreadPoolExecutor(1)
        self.reverter = Reverter(self.journal, "reaper")
        self.reaper_journal = ReaperJournal(self.journal, self.reverter, self.thread)
        self.other = UndoJournal(data_dir)

    def hang(self) -> None:
        self._monkeypatch.setattr("raftchaos.faults.reaper.main.DISK_TIMEOUT_SECONDS", 0.01)
        self.works.clear()

    def resume(self) -> None:
        """Let the disk work. It then counts as working, however slow it is."""
        self._monkeypatch.setattr("raftchaos.faults.reaper.main.DISK_TIMEOUT_SECONDS", MAX_HANG_SECONDS)
        self.works.set()

    def _hanging(self, call: Any) -> Any:
        def hanging(*arguments: Any, **keywords: Any) -> Any:
            if threading.current_thread() is not threading.main_thread():
                assert self.works.wait(MAX_HANG_SECONDS)
            return call(*arguments, **keywords)

        return hanging

    def open_runs(self) -> list[str]:
        return [record.run for record in self.reaper_journal.open_records()]


@pytest.fixture
def hand(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ReaperOnHangingDisk]:
    reaper = ReaperOnHangingDisk(tmp_path, monkeypatch)
    with reaper.other.lock(5):
        for run in ("a", "b"):
            reaper.other.record_open(run, "continuous", PLAN)
    yield reaper
    reaper.resume()
    reaper.thread.shutdown()
    reaper.journal.close()
    reaper.other.close()


def test_open_records_are_reverted_during_a_disk_hang_and_marked_afterwards(hand: ReaperOnHangingDisk) -> None:
    assert hand.open_runs() == ["a", "b"]
    assert hand.journal.try_lock()
    hand.hang()
    assert hand.open_runs() == ["a", "b"], "the result of the last read is used"
    assert hand.reverter.undo(hand.reaper_journal.open_records()) == {}
    assert "could not be recorded" in hand.reaper_journal.mark_done()
    assert hand.reaper_journal.is_writing
    assert hand.open_runs() == []
    assert not hand.works.is_set(), "nothing has waited for the disk"
    assert not hand.other.try_lock(), "the main process must not inject before it can see what was reverted"
    hand.resume()
    with hand.other.lock(MAX_HANG_SECONDS):
        assert [record.reverted_by for record in hand.other.records().values()] == ["reaper", "reaper"]
        assert hand.other.epoch == 1


def test_a_record_opened_during_a_disk_hang_is_seen_as_soon_as_it_ends(hand: ReaperOnHangingDisk) -> None:
    assert hand.open_runs() == ["a", "b"]
    hand.hang()
    assert hand.open_runs() == ["a", "b"]
    with hand.other.lock(5):
        hand.other.record_open("c", "continuous", PLAN)
    hand.resume()
    hand.thread.submit(int).result(MAX_HANG_SECONDS)
    assert hand.open_runs() == ["a", "b", "c"]
    assert hand.reaper_journal.read_problem is None


def test_a_failing_disk_is_not_mistaken_for_an_empty_journal(
    hand: ReaperOnHangingDisk, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert hand.open_runs() == ["a", "b"]

    def fail(*arguments: Any, **keywords: Any) -> Any:
        raise OSError(errno.EIO, "Input/output error")

    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", fail)
        patch.setattr(os, "pwrite", fail)
        assert hand.open_runs() == ["a", "b"]
        assert "Input/output error" in hand.reaper_journal.read_problem
        assert not hand.reaper_journal.is_damaged
        assert hand.reverter.undo(hand.reaper_journal.open_records()) == {}
        assert "Input/output error" in hand.reaper_journal.mark_done()
    assert hand.open_runs() == []
    assert hand.reaper_journal.mark_done() is None
    assert hand.other.open_records() == []


def test_records_reverted_without_the_lock_are_reverted_again(hand: ReaperOnHangingDisk) -> None:
    records = hand.reaper_journal.open_records()
    assert hand.reverter.undo(records) == {}
    hand.reverter.require_second_pass()
    assert hand.open_runs() == ["a", "b"]
    assert hand.reverter.undo(records) == {}
    assert hand.reaper_journal.mark_done() is None
    assert hand.open_runs() == []
    assert hand.other.open_records() == []

"""The reaper's hand on the undo journal while its disk hangs: what is open is known, and nobody waits."""

from __future__ import annotations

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
HANGS = 20.0  # seconds; nobody waits for so long


class Hand:
    """The reaper's parts, on a disk that hangs from `hang` to `go_on`: in its reads, too."""

    def __init__(self, data_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.works = threading.Event()
        self.go_on, self.hang = self.works.set, self.works.clear
        self.go_on()
        for name in ("stat", "pwrite"):
            monkeypatch.setattr(os, name, self._hanging(getattr(os, name)))
        self.journal = UndoJournal(data_dir)
        self.thread = ThreadPoolExecutor(1)
        self.undoer = Reverter(self.journal, "reaper")
        self.files = ReaperJournal(self.journal, self.undoer, self.thread)
        self.other = UndoJournal(data_dir)

    def _hanging(self, call: Any) -> Any:
        def hanging(*arguments: Any, **more: Any) -> Any:
            if threading.current_thread() is not threading.main_thread():
                assert self.works.wait(HANGS)
            return call(*arguments, **more)

        return hanging

    def open(self) -> list[str]:
        return [record.run for record in self.files.open_records()]


@pytest.fixture
def hand(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Hand]:
    made = Hand(tmp_path, monkeypatch)
    with made.other.lock(5):
        for run in ("a", "b"):
            made.other.record_open(run, "continuous", PLAN)
    yield made
    made.go_on()
    made.thread.shutdown()
    made.journal.close()
    made.other.close()


def test_what_was_open_is_undone_while_the_disk_hangs_and_marked_when_it_is_back(hand: Hand) -> None:
    assert hand.open() == ["a", "b"]
    assert hand.journal.try_lock()
    hand.hang()
    assert hand.open() == ["a", "b"], "as it was read last"
    assert hand.undoer.undo(hand.files.open_records()) == {}
    assert "could not be recorded" in hand.files.mark_done()
    assert hand.files.is_writing
    assert hand.open() == []
    assert not hand.works.is_set(), "nobody has waited for the disk"
    assert not hand.other.try_lock(), "main injects nothing before it can know what was reverted"
    hand.go_on()
    with hand.other.lock(HANGS):
        assert [record.reverted_by for record in hand.other.records().values()] == ["reaper", "reaper"]
        assert hand.other.epoch == 1


def test_what_was_opened_while_it_could_not_be_read_is_seen_at_once_when_it_can(hand: Hand) -> None:
    assert hand.open() == ["a", "b"]
    hand.hang()
    assert hand.open() == ["a", "b"]
    with hand.other.lock(5):
        hand.other.record_open("c", "continuous", PLAN)
    hand.go_on()
    hand.thread.submit(int).result(HANGS)
    assert hand.open() == ["a", "b", "c"]
    assert hand.files.read_problem is None


def test_a_disk_that_fails_is_no_disk_without_faults(hand: Hand, monkeypatch: pytest.MonkeyPatch) -> None:
    assert hand.open() == ["a", "b"]

    def fail(*arguments: Any, **more: Any) -> Any:
        raise OSError(errno.EIO, "Input/output error")

    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", fail)
        patch.setattr(os, "pwrite", fail)
        assert hand.open() == ["a", "b"]
        assert "Input/output error" in hand.files.read_problem
        assert not hand.files.is_damaged
        assert hand.undoer.undo(hand.files.open_records()) == {}
        assert "Input/output error" in hand.files.mark_done()
    assert hand.open() == []
    assert hand.files.mark_done() is None
    assert hand.other.open_records() == []


def test_what_was_undone_without_the_lock_is_undone_once_more(hand: Hand) -> None:
    records = hand.files.open_records()
    assert hand.undoer.undo(records) == {}
    hand.undoer.require_second_pass()
    assert hand.open() == ["a", "b"]
    assert hand.undoer.undo(records) == {}
    assert hand.files.mark_done() is None
    assert hand.open() == []
    assert hand.other.open_records() == []

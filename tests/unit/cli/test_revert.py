"""`raftchaos fault revert`: what a dead peer left on is reverted without a cluster."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftchaos.faults.journal import offline_revert
from raftchaos.faults.journal.store import UndoJournal
from tests.support.cli import CliResult
from tests.support.fakes.fake_proxy_process import FakeProxyProcess

RUN = "t/1/0/a/1"
Command = Callable[..., CliResult]


@pytest.fixture
def journal(tmp_path: Path) -> Iterator[UndoJournal]:
    """A journal with one open run, whose fault is on a proxy."""
    made = UndoJournal(tmp_path)
    plan = [{"do": "proxy.revert", "fault": 0, "socket": str(tmp_path / "p"), "key": "k"}]
    with made.lock(1):
        made.record_open(RUN, "continuous", plan)
    yield made
    made.close()


def test_a_fault_whose_proxy_process_is_gone_is_off(raftchaos: Command, journal: UndoJournal, tmp_path: Path) -> None:
    done = raftchaos("fault", "revert", "--all", "--data-dir", str(tmp_path), "-o", "json")
    assert (done.code, json.loads(done.out)) == (0, {"dataDir": str(tmp_path), "reverted": [RUN], "left": {}})
    assert [(record.done, record.reverted_by) for record in journal.records().values()] == [(True, "command")]
    assert journal.epoch == 1
    again = raftchaos("fault", "revert", "--all", "--data-dir", str(tmp_path))
    assert (again.code, again.out) == (0, "there were no active faults\n")


def test_what_cannot_be_taken_back_is_told(
    raftchaos: Command, journal: UndoJournal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(offline_revert, "RETRY_TIMEOUT_SECONDS", 0.0)
    proxy = FakeProxyProcess(tmp_path / "p")
    proxy.refusing = True
    try:
        done = raftchaos("fault", "revert", "--all", "--data-dir", str(tmp_path))
        assert done.code == 6
        assert RUN in done.err
        assert "could not revert k" in done.err
        proxy.refusing = False
        assert raftchaos("fault", "revert", "--all", "--data-dir", str(tmp_path)).code == 0
    finally:
        proxy.close()


def test_what_a_peer_keeps_from_being_written_down_is_reverted_all_the_same(
    raftchaos: Command, journal: UndoJournal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(offline_revert, "RETRY_TIMEOUT_SECONDS", 0.0)
    proxy = FakeProxyProcess(tmp_path / "p")
    try:
        with journal.lock(1):
            done = raftchaos("fault", "revert", "--all", "--data-dir", str(tmp_path))
    finally:
        proxy.close()
    assert done.code == 6
    assert "try again" in done.err
    assert proxy.asked
    assert len(journal.open_records()) == 1, "it may be put on again"


def test_one_that_fails_is_not_taken_for_a_disk_that_hangs(
    raftchaos: Command, journal: UndoJournal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(offline_revert.spawn, "python_command", lambda *words: [sys.executable, "-c", "raise OSError"])
    done = raftchaos("fault", "revert", "--all", "--data-dir", str(tmp_path))
    assert done.code == 5
    assert "ended with exit code 1" in done.err


def test_folders_without_a_journal_and_damaged_ones(raftchaos: Command, journal: UndoJournal, tmp_path: Path) -> None:
    done = raftchaos("fault", "revert", "--all", "--data-dir", str(tmp_path / "elsewhere"))
    assert done.code != 0
    assert "there is no undo journal" in done.err
    assert not (tmp_path / "elsewhere").exists()
    (tmp_path / "undo" / "journal").write_bytes(b"something else")
    done = raftchaos("fault", "revert", "--all", "--data-dir", str(tmp_path))
    assert done.code == 5
    assert "is damaged" in done.err


def test_a_revert_of_nothing_in_particular_is_refused(raftchaos: Command) -> None:
    done = raftchaos("fault", "revert")
    assert done.code == 2
    assert "--all" in done.err


def test_a_disk_that_takes_nothing_stops_no_undoing(
    raftchaos: Command, journal: UndoJournal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(offline_revert, "RETRY_TIMEOUT_SECONDS", 0.0)
    proxy = FakeProxyProcess(tmp_path / "p")
    (tmp_path / "undo" / "epoch").mkdir()
    done = raftchaos("fault", "revert", "--all", "--data-dir", str(tmp_path))
    proxy.close()
    assert done.code == 0, done.err
    assert proxy.asked
    assert not journal.open_records()

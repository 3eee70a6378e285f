"""Tests of `raftchaos fault revert`, which reverts the faults of a dead peer without a cluster."""

import json
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftchaos.common.identity.local_data_dirs import default_folder, remember_data_dir
from raftchaos.faults.journal import offline_revert
from raftchaos.faults.journal.store import UndoJournal
from tests.support.cli import CliResult
from tests.support.fakes.fake_proxy_process import FakeProxyProcess

RUN = "t/1/0/a/1"
Command = Callable[..., CliResult]


@pytest.fixture
def journal(tmp_path: Path) -> Iterator[UndoJournal]:
    """A journal with one open run, whose fault is on a proxy."""
    undo_journal = UndoJournal(tmp_path)
    plan = [{"do": "proxy.revert", "fault": 0, "socket": str(tmp_path / "p"), "key": "k"}]
    with undo_journal.lock(1):
        undo_journal.record_open(RUN, "continuous", plan)
    yield undo_journal
    undo_journal.close()


def test_a_fault_whose_proxy_process_is_gone_counts_as_reverted(
    raftchaos: Command, journal: UndoJournal, tmp_path: Path
) -> None:
    result = raftchaos("fault", "revert", "--all", "--data-dir", str(tmp_path), "-o", "json")
    assert (result.code, json.loads(result.out)) == (
        0,
        {"dataDirs": [str(tmp_path)], "reverted": [RUN], "notReverted": {}, "unconfirmedFaults": []},
    )
    assert [(record.done, record.reverted_by) for record in journal.records().values()] == [(True, "command")]
    assert journal.epoch == 1
    second_result = raftchaos("fault", "revert", "--all", "--data-dir", str(tmp_path))
    assert (second_result.code, second_result.out) == (0, f"there were no active faults in {tmp_path}\n")


def test_a_fault_that_cannot_be_reverted_is_reported(
    raftchaos: Command, journal: UndoJournal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(offline_revert, "RETRY_TIMEOUT_SECONDS", 0.0)
    proxy = FakeProxyProcess(tmp_path / "p")
    proxy.refusing = True
    try:
        result = raftchaos("fault", "revert", "--all", "--data-dir", str(tmp_path))
        assert result.code == 6
        assert RUN in result.err
        assert "could not revert k" in result.err
        proxy.refusing = False
        assert raftchaos("fault", "revert", "--all", "--data-dir", str(tmp_path)).code == 0
    finally:
        proxy.close()


def test_faults_are_reverted_even_while_a_peer_locks_the_journal(
    raftchaos: Command, journal: UndoJournal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(offline_revert, "RETRY_TIMEOUT_SECONDS", 0.0)
    proxy = FakeProxyProcess(tmp_path / "p")
    try:
        with journal.lock(1):
            result = raftchaos("fault", "revert", "--all", "--data-dir", str(tmp_path))
    finally:
        proxy.close()
    assert result.code == 6
    assert "try again" in result.err
    assert proxy.asked
    assert len(journal.open_records()) == 1, "the record stays open, since the peer may inject the fault again"


def test_a_crashed_helper_is_not_mistaken_for_a_hanging_disk(
    raftchaos: Command, journal: UndoJournal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        offline_revert.spawn, "python_command", lambda *arguments: [sys.executable, "-c", "raise OSError"]
    )
    result = raftchaos("fault", "revert", "--all", "--data-dir", str(tmp_path))
    assert result.code == 5
    assert "ended with exit code 1" in result.err


def test_folders_without_a_journal_and_damaged_ones(raftchaos: Command, journal: UndoJournal, tmp_path: Path) -> None:
    result = raftchaos("fault", "revert", "--all", "--data-dir", str(tmp_path / "elsewhere"))
    assert result.code != 0
    assert "there is no undo journal" in result.err
    assert not (tmp_path / "elsewhere").exists()
    (tmp_path / "undo" / "journal").write_bytes(b"something else")
    result = raftchaos("fault", "revert", "--all", "--data-dir", str(tmp_path))
    assert result.code == 5
    assert "is damaged" in result.err


def test_a_revert_without_a_target_is_refused(raftchaos: Command) -> None:
    result = raftchaos("fault", "revert")
    assert result.code == 2
    assert "--all" in result.err


def test_an_unwritable_disk_does_not_prevent_reverting(
    raftchaos: Command, journal: UndoJournal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(offline_revert, "RETRY_TIMEOUT_SECONDS", 0.0)
    proxy = FakeProxyProcess(tmp_path / "p")
    (tmp_path / "undo" / "epoch").mkdir()
    result = raftchaos("fault", "revert", "--all", "--data-dir", str(tmp_path))
    proxy.close()
    assert result.code == 0, result.err
    assert proxy.asked
    assert not journal.open_records()


def test_every_peer_of_the_machine_is_reverted_despite_a_damaged_one(
    raftchaos: Command, journal: UndoJournal, tmp_path: Path
) -> None:
    damaged_journal = default_folder() / "damaged" / "undo" / "journal"
    damaged_journal.parent.mkdir(parents=True)
    damaged_journal.write_bytes(b"this is not an undo journal\n" * 10)
    remember_data_dir(tmp_path)
    result = raftchaos("fault", "revert", "--all")
    assert (result.code, str(damaged_journal) in result.err) == (6, True)
    assert [record.done for record in journal.records().values()] == [True]

"""Tests that a peer starts its reaper first, so that leftover faults are reverted before the rest of the startup."""

import contextlib
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from raftchaos.common.errors import HostEnvironmentError, NotFound, UnsupportedFormat
from raftchaos.common.records.formats import UNDO_JOURNAL
from raftchaos.faults.journal import mirror
from raftchaos.faults.journal.offline_revert import revert_all
from raftchaos.faults.journal.records import UndoRecord
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.machine.procfs import read_process
from raftchaos.faults.reaper.supervisor import reaper_command
from raftchaos.node.data_directory import DataDirectory

_STARTUP_SCRIPT = """
import sys, time, types
from pathlib import Path
from raftchaos.node.config import peer_settings
from raftchaos.faults.journal.store import UndoJournal

def run(settings, directory, offered, stop_signals, handover, invocation, usage_lock, eager):
    end = time.monotonic() + 20
    while journal.open_records() and time.monotonic() < end:
        time.sleep(0.01)

folder = Path(sys.argv[1])
journal = UndoJournal(folder)
sys.modules["raftchaos.peer.event_loop"] = types.SimpleNamespace(run=run)
from raftchaos.peer.start import run_peer
run_peer(peer_settings({"name": "a", "data-dir": str(folder)}, None))
"""
"""A script that runs only the first steps of a peer's startup, and then waits for them to finish."""


def start(folder: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-c", _STARTUP_SCRIPT, str(folder)], capture_output=True, text=True, timeout=60
    )


@pytest.fixture
def journal(tmp_path: Path) -> Iterator[UndoJournal]:
    """A journal with one open run, whose proxy process is gone."""
    undo_journal = UndoJournal(tmp_path)
    with undo_journal.lock(1):
        undo_journal.record_open(
            "t/1/0/a/1", "continuous", [{"do": "proxy.revert", "socket": str(tmp_path / "p"), "key": "k"}]
        )
    yield undo_journal
    undo_journal.close()


def test_leftover_faults_are_reverted_before_the_rest_of_the_peer_starts(tmp_path: Path, journal: UndoJournal) -> None:
    completed = start(tmp_path)
    assert completed.returncode == 0, completed.stderr
    assert [record.reverted_by for record in journal.records().values()] == ["reaper"]


def test_a_second_peer_does_not_revert_the_faults_of_the_first(tmp_path: Path, journal: UndoJournal) -> None:
    first = DataDirectory(tmp_path)
    assert "is in use by another peer" in start(tmp_path).stderr
    assert journal.open_records()
    first.close()


def test_a_journal_that_other_users_can_write_is_not_executed(tmp_path: Path) -> None:
    folder = tmp_path / "shared"
    precious = tmp_path / "precious"
    precious.write_text("mine")
    undo_journal = UndoJournal(folder)
    step = {"do": "resources.end", "token": "x", "cgroup": "", "folder": str(folder / "x"), "files": [str(precious)]}
    with undo_journal.lock(1):
        undo_journal.record_open("t/1/0/a/1", "continuous", [step])
    undo_journal.close()
    (folder / "undo" / "main").write_text(f"{2**22} 1\n")  # Pretend that the peer was killed.
    folder.chmod(0o777)
    assert "other users may be able to read or replace it" in start(folder).stderr
    with pytest.raises(HostEnvironmentError, match="other users may be able to read or replace it"):
        revert_all(folder)
    reaper = subprocess.run(reaper_command(folder), capture_output=True, text=True, timeout=60, check=False)
    assert "other users may be able to read or replace it" in reaper.stderr
    assert precious.exists()


@pytest.mark.parametrize("by_hand", [False, True])
def test_leftover_faults_are_reverted_even_if_the_data_directory_was_deleted(tmp_path: Path, by_hand: bool) -> None:
    folder = tmp_path / "data"
    with subprocess.Popen(["sleep", "60"]) as victim:
        process = read_process(victim.pid)
        assert process is not None
        killed = UndoJournal(folder)
        killed.recover(1)
        with killed.lock(1):
            killed.record_open(
                "t/1/0/a/1",
                "continuous",
                [{"do": "processes.resume", "pid": process.pid, "start": process.start_ticks}],
            )
        victim.send_signal(signal.SIGSTOP)
        killed.close()
        shutil.rmtree(folder)
        if by_hand:
            assert revert_all(folder).reverted == ("t/1/0/a/1",)
        else:
            assert start(folder).returncode == 0
        resumed = read_process(victim.pid)
        assert resumed is not None
        assert not resumed.is_stopped
        victim.kill()
    shutil.rmtree(folder)
    with pytest.raises(NotFound):
        revert_all(folder)


@contextlib.contextmanager
def mirrored_record_of_a_later_build(folder: Path) -> Iterator[None]:
    record = UndoRecord("later/1/0/a/1", 0, "continuous", ())
    later_mirror = mirror.JournalMirror(folder)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(mirror, "MAGIC", replace(UNDO_JOURNAL, version=UNDO_JOURNAL.version + 1).header)
        later_mirror.add(record)
    try:
        yield
    finally:
        later_mirror.remove(record.run)


def test_a_fault_of_a_later_build_is_reported_even_if_the_data_directory_was_deleted(tmp_path: Path) -> None:
    folder = tmp_path / "data"
    with mirrored_record_of_a_later_build(folder):
        with pytest.raises(UnsupportedFormat):
            revert_all(folder)
        refused = start(folder)
    assert refused.returncode != 0
    assert "written by a later build" in refused.stderr


def test_a_fault_of_a_later_build_does_not_keep_others_active(tmp_path: Path, journal: UndoJournal) -> None:
    with mirrored_record_of_a_later_build(tmp_path), pytest.raises(UnsupportedFormat):
        revert_all(tmp_path)
    assert not journal.open_records()


def test_a_fault_of_a_later_build_does_not_hide_the_problems_of_others(
    tmp_path: Path, journal: UndoJournal, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.faults.journal.offline_revert.RETRY_TIMEOUT_SECONDS", 0.0)
    with mirrored_record_of_a_later_build(tmp_path), journal.lock(1):
        assert list(revert_all(tmp_path).problem_by_run) == ["t/1/0/a/1"]


def test_an_unreadable_mirrored_record_is_reported_and_hides_no_other(tmp_path: Path, journal: UndoJournal) -> None:
    journal_mirror = mirror.JournalMirror(tmp_path)
    journal_mirror.add(*journal.open_records())
    unreadable = journal_mirror._directory / "0"  # It is listed first.
    unreadable.mkdir()  # Unlike missing permissions, this also stops root.
    try:
        assert len(journal_mirror.open_records()) == 1
        with pytest.raises(HostEnvironmentError, match="may still be active"):
            revert_all(tmp_path)
    finally:
        shutil.rmtree(unreadable.parent)
    assert not journal.open_records()

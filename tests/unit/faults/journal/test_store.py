"""Tests of the undo journal: locking, compaction, recovery from a crash at any byte, and detection of corruption."""

import contextlib
import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftchaos.common.errors import DataCorrupt
from raftchaos.faults.journal import records as journal_records
from raftchaos.faults.journal.records import UndoRecord
from raftchaos.faults.journal.store import MAX_DONE_RECORDS, LockTimeoutError, UndoJournal

PLAN = [{"do": "proxy.revert", "socket": "/x/proxy.sock", "key": "t/1/0/a/1#0@web", "fault": 0}]


def read(data_dir: Path) -> dict[str, UndoRecord]:
    """Return the records as another process would read them."""
    with contextlib.closing(UndoJournal(data_dir)) as journal:
        return journal.records()


def filled_journal(data_dir: Path) -> UndoJournal:
    journal = UndoJournal(data_dir)
    with journal.lock(1):
        journal.record_open("t/1/0/a/1", "continuous", PLAN)
        journal.record_open("t/1/1/a/1", "continuous", PLAN)
        assert journal.mark_done("t/1/0/a/1", ({"affected": 3},), "main")
    return journal


def test_open_and_done_records_are_read_by_another_process(tmp_path: Path) -> None:
    filled_journal(tmp_path)
    other = UndoJournal(tmp_path)
    assert [record.run for record in other.open_records()] == ["t/1/1/a/1"]
    done = other.records()["t/1/0/a/1"]
    assert (done.done, done.effects, done.reverted_by, list(done.plan)) == (True, ({"affected": 3},), "main", PLAN)


def test_a_run_is_opened_once_and_done_once(tmp_path: Path) -> None:
    journal = filled_journal(tmp_path)
    with journal.lock(1):
        with pytest.raises(ValueError, match="already"):
            journal.record_open("t/1/0/a/1", "continuous", PLAN)
        assert not journal.mark_done("t/1/0/a/1", (), "reaper")
        assert not journal.mark_done("never/1/0/a/1", (), "reaper")
    assert journal.records()["t/1/0/a/1"].reverted_by == "main"


def test_nothing_is_written_without_the_lock(tmp_path: Path) -> None:
    journal = UndoJournal(tmp_path)
    with pytest.raises(RuntimeError, match="lock"):
        journal.record_open("t/1/0/a/1", "continuous", PLAN)


def test_the_lock_keeps_others_out_until_it_is_released(tmp_path: Path) -> None:
    journal = UndoJournal(tmp_path)
    other = UndoJournal(tmp_path)
    with journal.lock(1):
        assert not other.try_lock()
        with pytest.raises(LockTimeoutError), other.lock(0.05):
            pass
    assert other.try_lock()


def test_a_helper_that_inherited_the_lock_keeps_it(tmp_path: Path) -> None:
    journal = UndoJournal(tmp_path)
    other = UndoJournal(tmp_path)
    assert journal.try_lock()
    with subprocess.Popen(
        [sys.executable, "-c", "input()"], stdin=subprocess.PIPE, pass_fds=[journal.lock_fd]
    ) as helper:
        journal.close()
        assert not other.try_lock()
        helper.communicate(b"\n")
    assert other.try_lock()


def test_the_epoch_is_raised_under_the_lock_and_seen_by_others(tmp_path: Path) -> None:
    journal = UndoJournal(tmp_path)
    other = UndoJournal(tmp_path)
    assert other.epoch == 0
    with journal.lock(1):
        assert journal.increment_epoch() == 1
        assert journal.increment_epoch() == 2
    assert other.epoch == 2


def test_a_damaged_epoch_is_refused_but_an_unwritten_one_is_zero(tmp_path: Path) -> None:
    journal = UndoJournal(tmp_path)
    (tmp_path / "undo" / "epoch").write_bytes(b"\0" * 21)
    assert journal.epoch == 0
    (tmp_path / "undo" / "epoch").write_bytes(b"seven")
    with pytest.raises(DataCorrupt, match="epoch"):
        _ = journal.epoch


def test_a_crash_at_any_byte_keeps_earlier_records_and_allows_new_ones(tmp_path: Path) -> None:
    filled_journal(tmp_path / "whole")
    data = (tmp_path / "whole" / "undo" / "journal").read_bytes()
    states = set()
    for length in range(len(data) + 1):
        folder = tmp_path / str(length)
        (folder / "undo").mkdir(parents=True)
        (folder / "undo" / "journal").write_bytes(data[:length])
        journal = UndoJournal(folder)
        before = list(journal.records().values())
        states.add(tuple((record.run, record.done) for record in before))
        with journal.lock(1):
            journal.record_open("next/1/0/a/1", "continuous", PLAN)
        after = list(read(folder).values())
        assert after[:-1] == before
        assert after[-1].run == "next/1/0/a/1"
        journal.close()
    assert states == {
        (),
        (("t/1/0/a/1", False),),
        (("t/1/0/a/1", False), ("t/1/1/a/1", False)),
        (("t/1/0/a/1", True), ("t/1/1/a/1", False)),
    }


def test_trailing_zero_blocks_are_ignored(tmp_path: Path) -> None:
    journal = filled_journal(tmp_path)
    file = tmp_path / "undo" / "journal"
    file.write_bytes(file.read_bytes() + b"\0" * 512)
    assert len(journal.records()) == 2


def test_every_flipped_bit_before_the_last_record_is_found(tmp_path: Path) -> None:
    filled_journal(tmp_path)
    file = tmp_path / "undo" / "journal"
    data = file.read_bytes()
    last_entry_size = len(journal_records.encode_done_entry("t/1/0/a/1", ({"affected": 3},), "main"))
    for offset in range(len(data) - last_entry_size):
        file.write_bytes(data[:offset] + bytes([data[offset] ^ 0x10]) + data[offset + 1 :])
        with pytest.raises(DataCorrupt, match="journal") as raised:
            read(tmp_path)
        assert str(file) in raised.value.hint


@given(st.binary(max_size=200))
def test_any_bytes_are_read_or_refused(data: bytes) -> None:
    with contextlib.suppress(ValueError):
        journal_records.parse_journal(journal_records.MAGIC + data)


def test_compaction_keeps_open_records_and_the_newest_done_ones(tmp_path: Path) -> None:
    journal = UndoJournal(tmp_path)
    with journal.lock(1):
        journal.record_open("open/1/0/a/1", "continuous", PLAN)
        for number in range(MAX_DONE_RECORDS + 5):
            journal.record_open(f"done/1/{number}/a/1", "continuous", PLAN)
            journal.mark_done(f"done/1/{number}/a/1", (), "main")
        journal.compact(forget=[f"done/1/{MAX_DONE_RECORDS + 4}/a/1"])
    records = read(tmp_path)
    assert [record.run for record in journal.open_records()] == ["open/1/0/a/1"]
    assert len(records) == 1 + MAX_DONE_RECORDS
    assert "done/1/3/a/1" not in records
    assert f"done/1/{MAX_DONE_RECORDS + 4}/a/1" not in records
    with journal.lock(1):
        journal.record_open("after/1/0/a/1", "continuous", PLAN)
    assert len(read(tmp_path)) == 2 + MAX_DONE_RECORDS


def test_two_writers_see_each_others_records_across_compactions(tmp_path: Path) -> None:
    writers = UndoJournal(tmp_path), UndoJournal(tmp_path)
    for number in range(40):
        journal = writers[number % 2]
        other = writers[(number + 1) % 2]
        with journal.lock(1):
            journal.record_open(f"t/1/{number}/a/1", "continuous", PLAN)
            if number % 4 == 3:
                journal.mark_all_done({f"t/1/{number - back}/a/1": () for back in range(3)}, "main")
            # Each compaction creates a file, which may reuse the inode of an earlier one.
            if number % 3 == 2:
                journal.compact()
        assert other.scan() == journal.scan() == UndoJournal(tmp_path).scan()
    assert len(writers[0].open_records()) == 10


def test_done_records_held_by_a_process_do_not_evict_those_of_runs(tmp_path: Path) -> None:
    journal = UndoJournal(tmp_path)
    with journal.lock(1):
        journal.record_open("t/1/0/a/1", "oneShot", PLAN)
        journal.mark_done("t/1/0/a/1", (), "reaper")
        for number in range(MAX_DONE_RECORDS + 5):
            journal.record_open(f"own/{number}", "continuous", PLAN, "7 7")
            if number:
                journal.mark_done(f"own/{number}", (), "reaper")
        journal.compact()
    assert list(read(tmp_path)) == ["t/1/0/a/1", "own/0"]


def test_the_reaper_imports_nothing_heavy() -> None:
    heavy = ["asyncio", "pydantic", "aiohttp", "pysyncobj", "yaml", "uvloop", "psutil", "prometheus_client"]
    code = f"import sys, raftchaos.faults.reaper.main; print([name for name in {heavy!r} if name in sys.modules])"
    assert subprocess.check_output([sys.executable, "-c", code], text=True).strip() == "[]"

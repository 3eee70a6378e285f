"""Tests of the main process's undo journal on a hanging disk: no caller waits long, and no write is lost."""

import asyncio
import os
import threading
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.errors import HostEnvironmentError, Refused
from raftchaos.faults.journal.async_store import AsyncUndoJournal
from raftchaos.faults.journal.store import UndoJournal
from tests.support.fakes.fake_clock import FakeClock
from tests.support.waiting import until

PLAN = [{"do": "proxy.revert", "socket": "/x/proxy.sock", "key": "k", "fault": 0}]


class HangingDisk:
    """A disk whose writes block between calls of `hang` and `resume`."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._works = threading.Event()
        self._works.set()
        self._write = os.pwrite
        monkeypatch.setattr(os, "pwrite", self._pwrite)
        self.hang = self._works.clear
        self.resume = self._works.set

    def _pwrite(self, *call: Any) -> int:
        assert self._works.wait(60)
        return self._write(*call)


@pytest.fixture
def disk(monkeypatch: pytest.MonkeyPatch) -> HangingDisk:
    return HangingDisk(monkeypatch)


@pytest.fixture
async def journal(tmp_path: Path, disk: HangingDisk) -> AsyncIterator[AsyncUndoJournal]:
    undo_journal = AsyncUndoJournal(tmp_path, FakeClock())
    for run in ("a", "b"):
        async with undo_journal.exclusive_writer():
            await undo_journal.record_open(run, "continuous", PLAN)
    yield undo_journal
    disk.resume()
    undo_journal.close()


async def test_a_revert_during_a_disk_hang_is_recorded_when_the_disk_recovers(
    journal: AsyncUndoJournal, tmp_path: Path, disk: HangingDisk, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.faults.journal.async_store.UNDO_WRITE_TIMEOUT", 0.05)
    disk.hang()
    with pytest.raises(HostEnvironmentError, match="has not responded"):
        await journal.mark_done("a", ({"affected": 1},))
    monkeypatch.setattr("raftchaos.faults.journal.async_store.UNDO_WRITE_TIMEOUT", 60)
    # This fails at once, so that reverting many runs does not wait for each.
    with pytest.raises(HostEnvironmentError):
        await journal.mark_done("b", ({"affected": 2},))
    other = UndoJournal(tmp_path)
    assert not other.try_lock(), "the lock is held while the write hangs"
    disk.resume()
    async with journal.exclusive_writer():
        await journal.record_open("c", "continuous", PLAN)
    assert {run: record.effects for run, record in other.records().items() if record.done} == {
        "a": ({"affected": 1},),
        "b": ({"affected": 2},),
    }
    assert [record.run for record in other.open_records()] == ["c"]
    assert other.try_lock()
    other.close()


async def test_waiting_for_another_writer_is_not_taken_for_a_disk_hang(
    journal: AsyncUndoJournal, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.faults.journal.async_store.UNDO_WRITE_TIMEOUT", 0.05)
    async with journal.locked():
        marking = asyncio.create_task(journal.mark_done("a", ()))
        await asyncio.sleep(0.2)
        assert not marking.done()
        monkeypatch.setattr("raftchaos.faults.journal.async_store.UNDO_WRITE_TIMEOUT", 60)
    await marking
    assert "a" in journal.contents.reverted


async def test_the_wait_for_another_writer_is_bounded(
    journal: AsyncUndoJournal, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.faults.journal.async_store._LOCK_TIMEOUT_SECONDS", 0.05)
    async with journal.locked():
        with pytest.raises(Refused, match="busy"):
            await journal.mark_done("a", ())


async def test_a_revert_notices_that_the_write_of_another_writer_hangs(
    journal: AsyncUndoJournal, disk: HangingDisk, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.faults.journal.async_store.UNDO_WRITE_TIMEOUT", 0.05)
    disk.hang()
    async with journal.exclusive_writer():
        opening = asyncio.create_task(journal.record_open("c", "continuous", PLAN))
        with pytest.raises(HostEnvironmentError, match="has not responded"):
            await journal.mark_done("a", ())
        disk.resume()
        await opening


async def test_cancelling_an_injection_while_its_record_is_written_leaves_the_journal_intact(
    journal: AsyncUndoJournal, tmp_path: Path, disk: HangingDisk
) -> None:
    disk.hang()

    async def start() -> None:
        async with journal.locked():
            await journal.record_open("c", "continuous", PLAN)

    starting = asyncio.create_task(start())
    await asyncio.sleep(0.05)
    starting.cancel()
    await asyncio.gather(starting, return_exceptions=True)  # This does not wait for the disk.
    disk.resume()
    await journal.mark_done("c", ())
    other = UndoJournal(tmp_path)
    assert [record.run for record in other.open_records()] == ["a", "b"]
    other.close()


async def test_concurrent_marks_are_written_in_batches(
    journal: AsyncUndoJournal, monkeypatch: pytest.MonkeyPatch
) -> None:
    writes: list[object] = []
    append = UndoJournal._append

    def counting_append(self: UndoJournal, entry: bytes, **options: Any) -> None:
        writes.append(entry)
        append(self, entry, **options)

    monkeypatch.setattr(UndoJournal, "_append", counting_append)
    runs = [f"many/{number}" for number in range(50)]
    for run in runs:
        async with journal.exclusive_writer():
            await journal.record_open(run, "continuous", PLAN)
    writes.clear()
    await asyncio.gather(*(journal.mark_done(run, ()) for run in runs))
    assert set(runs) <= journal.contents.reverted.keys()
    assert len(writes) <= 2


async def test_marks_of_another_process_are_noticed_and_take_precedence(
    journal: AsyncUndoJournal, tmp_path: Path
) -> None:
    other = UndoJournal(tmp_path)
    changes = []
    journal.on_change = lambda: changes.append(1)
    with other.lock(5):
        other.increment_epoch()
        other.mark_done("a", ({"affected": 7},), "reaper")
    await until(lambda: "a" in journal.contents.reverted and bool(changes))
    assert journal.epoch == 1
    assert await journal.mark_done("a", ({"affected": 1},)) == ({"affected": 7},)
    other.close()

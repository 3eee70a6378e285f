"""Main's hand on the undo journal while its disk hangs: nothing waits for it for long, and nothing is forgotten."""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from raftchaos import limits
from raftchaos.errors import HostEnvironmentError
from raftchaos.faults.journal.async_store import AsyncUndoJournal
from raftchaos.faults.journal.store import UndoJournal
from tests.support.fakes.fake_clock import FakeClock
from tests.support.waiting import until

PLAN = [{"do": "proxy.revert", "socket": "/x/proxy.sock", "key": "k", "fault": 0}]


class Disk:
    """Writes hang from `hang` to `go_on`."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._works = threading.Event()
        self._works.set()
        self._write = os.pwrite
        monkeypatch.setattr(os, "pwrite", self._pwrite)
        self.hang, self.go_on = self._works.clear, self._works.set

    def _pwrite(self, *call: Any) -> int:
        assert self._works.wait(60)
        return self._write(*call)


@pytest.fixture
def disk(monkeypatch: pytest.MonkeyPatch) -> Disk:
    return Disk(monkeypatch)


@pytest.fixture
async def journal(tmp_path: Path, disk: Disk) -> AsyncIterator[AsyncUndoJournal]:
    made = AsyncUndoJournal(tmp_path, FakeClock())
    for run in ("a", "b"):
        async with made.exclusive_writer():
            await made.record_open(run, "continuous", PLAN)
    yield made
    disk.go_on()
    made.close()


async def test_what_is_undone_while_the_disk_hangs_is_written_when_it_is_back(
    journal: AsyncUndoJournal, tmp_path: Path, disk: Disk, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "UNDO_WRITE_TIMEOUT", 0.05)
    disk.hang()
    with pytest.raises(HostEnvironmentError, match="has not responded"):
        await journal.mark_done("a", ({"touched": 1},))
    monkeypatch.setattr(limits, "UNDO_WRITE_TIMEOUT", 60)
    with pytest.raises(HostEnvironmentError):  # at once: who reverts many runs does not wait for each
        await journal.mark_done("b", ({"touched": 2},))
    other = UndoJournal(tmp_path)
    assert not other.try_lock(), "nobody writes beside what hangs"
    disk.go_on()
    async with journal.exclusive_writer():
        await journal.record_open("c", "continuous", PLAN)
    assert {run: record.effects for run, record in other.records().items() if record.done} == {
        "a": ({"touched": 1},),
        "b": ({"touched": 2},),
    }
    assert [record.run for record in other.open_records()] == ["c"]
    assert other.try_lock()
    other.close()


async def test_an_injection_that_is_given_up_while_its_record_is_written_leaves_it_whole(
    journal: AsyncUndoJournal, tmp_path: Path, disk: Disk
) -> None:
    disk.hang()

    async def start() -> None:
        async with journal.locked():
            await journal.record_open("c", "continuous", PLAN)

    starting = asyncio.create_task(start())
    await asyncio.sleep(0.05)
    starting.cancel()
    await asyncio.gather(starting, return_exceptions=True)  # it does not wait for the disk
    disk.go_on()
    await journal.mark_done("c", ())
    other = UndoJournal(tmp_path)
    assert [record.run for record in other.open_records()] == ["a", "b"]
    other.close()


async def test_marks_that_come_together_are_written_together(
    journal: AsyncUndoJournal, monkeypatch: pytest.MonkeyPatch
) -> None:
    writes: list[object] = []
    append = UndoJournal._append

    def counted(self: UndoJournal, entry: bytes, *, sync: bool) -> None:
        writes.append(entry)
        append(self, entry, sync=sync)

    monkeypatch.setattr(UndoJournal, "_append", counted)
    runs = [f"many/{number}" for number in range(50)]
    for run in runs:
        async with journal.exclusive_writer():
            await journal.record_open(run, "continuous", PLAN)
    writes.clear()
    await asyncio.gather(*(journal.mark_done(run, ()) for run in runs))
    assert set(runs) <= journal.contents.reverted.keys()
    assert len(writes) <= 2


async def test_what_somebody_else_has_marked_is_noticed_and_believed(journal: AsyncUndoJournal, tmp_path: Path) -> None:
    other, changes = UndoJournal(tmp_path), []
    journal.on_change = lambda: changes.append(1)
    with other.lock(5):
        other.increment_epoch()
        other.mark_done("a", ({"touched": 7},), "reaper")
    await until(lambda: "a" in journal.contents.reverted and bool(changes))
    assert journal.epoch == 1
    assert await journal.mark_done("a", ({"touched": 1},)) == ({"touched": 7},)
    other.close()

"""The audit file: complete after kills, rotated, bounded, and honest about what it misses."""

from __future__ import annotations

import errno
import gzip
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos import limits
from raftchaos.model.api.access import AuditCaller, AuditLine, AuditOutcome
from raftchaos.telemetry.audit_file import AuditFile

BY = AuditCaller("ops", "operator", "10.0.0.7", "token:abc")


class Trail:
    """Commands that were decided, and the files of the starts of a peer that keep them."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.records: list[AuditLine] = []
        self.lost = 0
        self._open: list[AuditFile] = []

    def decide(self, count: int) -> list[AuditLine]:
        """Some more commands; their records. Entries between them have none."""
        begin = len(self.records)
        for index in range(2 * begin + 2, 2 * (begin + count) + 2, 2):
            self.records.append(AuditLine(index, index, BY, "drainNode", {"name": "n1"}, AuditOutcome("ok", "")))
        return self.records[begin:]

    def start(self) -> AuditFile:
        """The file as a start of the peer opens it."""
        file = AuditFile(self.folder, on_lost=self._count)
        self._open.append(file)
        return file

    def _count(self, lines: int) -> None:
        self.lost += lines

    @property
    def files(self) -> list[Path]:
        return sorted(self.folder.iterdir())

    def close(self) -> None:
        for file in self._open:
            file.close()


@pytest.fixture
def trail(tmp_path: Path) -> Iterator[Trail]:
    made = Trail(tmp_path / "audit")
    yield made
    made.close()


def give(file: AuditFile, records: list[AuditLine]) -> None:
    for record in records:
        file.enqueue(record.index - 2, record)


def shown(lines: list[AuditLine]) -> list[int | tuple[int, int]]:
    """The index of each record, and the two of each gap."""
    return [line.index if line.gap is None else (line.gap.first, line.gap.last) for line in lines]


async def everything(file: AuditFile) -> list[int | tuple[int, int]]:
    return shown(await file.read(0, 1_000))


async def test_what_was_taken_is_written_in_order_and_readable_by_its_owner_only(trail: Trail) -> None:
    file = trail.start()
    give(file, trail.decide(50))
    assert await file.read(0, 100) == trail.records
    (path,) = trail.files
    assert (path.stat().st_mode & 0o777, trail.folder.stat().st_mode & 0o777) == (0o600, 0o700)


async def test_a_start_continues_where_the_last_one_was_killed(trail: Trail) -> None:
    """The log applies again what the file has already; half a line is what a kill may leave."""
    first = trail.start()
    give(first, trail.decide(10))
    await first.flush()
    with trail.files[0].open("ab") as file:
        file.write(b'{"index":22,"wallMs":')
    second = trail.start()
    give(second, trail.records[4:] + trail.decide(5))
    assert await second.read(0, 100) == trail.records


async def test_what_is_full_is_packed_and_a_kill_amid_that_leaves_a_whole_trail(
    trail: Trail, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MAX_AUDIT_FILE_BYTES", 4_000)
    file = trail.start()
    for _ in range(4):
        give(file, trail.decide(20))
        await file.flush()
    first, *_, newest = files = trail.files
    assert [path.suffix for path in files] == [".gz"] * (len(files) - 1) + [".jsonl"]
    assert (first.stat().st_mode & 0o777, first.stat().st_size < 4_000) == (0o600, True)
    with gzip.open(first) as packed:
        (trail.folder / first.stem).write_bytes(packed.read())  # it was not removed yet
    newest.write_bytes(b"")  # it was begun and has no line yet
    again = trail.start()
    give(again, trail.records)
    assert await again.read(0, 100) == trail.records
    assert await again.read(None, 50) == trail.records[-50:]
    assert await again.read(9, 50) == trail.records[4:54]


async def test_a_snapshot_instead_of_the_log_is_told_as_a_gap(trail: Trail) -> None:
    file = trail.start()
    give(file, trail.decide(3))
    trail.decide(4)
    give(file, trail.decide(3))
    assert shown(await file.read(None, 10)) == [2, 4, 6, (7, 14), 16, 18, 20]


async def test_it_is_rotated_and_bounded(trail: Trail, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_AUDIT_FILE_BYTES", 4_000)
    monkeypatch.setattr(limits, "MAX_AUDIT_FILES", 12)
    file = trail.start()
    for _ in range(60):
        give(file, trail.decide(10))
        await file.flush()
    assert len(trail.files) == limits.MAX_AUDIT_FILES
    assert sum(path.stat().st_size for path in trail.files) < limits.MAX_AUDIT_FILES * 8_000
    again = trail.start()
    give(again, trail.decide(1))
    kept = await again.read(0, 1_000)
    assert 100 < len(kept) < 500
    assert kept == trail.records[-len(kept) :]


async def test_pages_are_read_across_files(trail: Trail, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_AUDIT_FILE_BYTES", 2_000)
    monkeypatch.setattr(limits, "MAX_AUDIT_BATCH_LINES", 9)
    file = trail.start()
    give(file, trail.decide(40))
    assert await file.read(None, 25) == trail.records[-25:]
    assert len(trail.files) > 2
    after = 0
    seen = []
    while page := await file.read(after, 7):
        seen += page
        after = seen[-1].index
    assert seen == trail.records


async def test_a_disk_that_takes_nothing_is_counted_and_told_as_a_gap(
    trail: Trail, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    file = trail.start()
    give(file, trail.decide(3))
    await file.flush()
    write = os.write

    def full(fd: int, data: bytes) -> int:
        write(fd, bytes(data[:30]))
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "write", full)
    give(file, trail.decide(5))
    await file.flush()
    monkeypatch.setattr(os, "write", write)
    assert trail.lost == 5
    assert "No space left" in caplog.text
    give(file, trail.decide(2))
    assert await everything(file) == [2, 4, 6, (7, 16), 18, 20]


async def test_records_beyond_the_queue_are_counted(trail: Trail, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_QUEUED_AUDIT_RECORDS", 5)
    file = trail.start()
    give(file, trail.decide(8))
    await file.flush()
    assert trail.lost == 3
    give(file, trail.decide(1))
    assert await everything(file) == [2, 4, 6, 8, 10, (11, 16), 18]


async def test_a_line_that_somebody_has_damaged_is_left_out_and_told(
    trail: Trail, caplog: pytest.LogCaptureFixture
) -> None:
    file = trail.start()
    give(file, trail.decide(5))
    await file.flush()
    (path,) = trail.files
    lines = path.read_bytes().splitlines(keepends=True)
    path.write_bytes(b"".join([*lines[:-1], b"gone\n"]))
    again = trail.start()
    give(again, trail.decide(1))
    assert await everything(again) == [2, 4, 6, 8, (9, 10), 12]
    assert "skipped a damaged line" in caplog.text


async def test_a_disk_that_is_full_when_a_new_file_begins(trail: Trail, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_AUDIT_FILE_BYTES", 1_000)
    file = trail.start()
    give(file, trail.decide(10))
    await file.flush()
    write = os.write

    def full(fd: int, data: bytes) -> int:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "write", full)
    give(file, trail.decide(5))
    assert await file.read(0, 20) == trail.records[:10]
    monkeypatch.setattr(os, "write", write)
    give(file, trail.decide(4))
    assert (await everything(file))[9:] == [20, (21, 30), 32, 34, 36, 38]
    assert (len(trail.files), trail.lost) == (2, 5)


async def test_without_a_descriptor_it_goes_on_in_the_old_file(trail: Trail, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_AUDIT_FILE_BYTES", 1_000)
    file = trail.start()
    with monkeypatch.context() as patched:
        give(file, trail.decide(10))
        await file.flush()

        def none_left(*_: object, **__: object) -> int:
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

        patched.setattr(os, "open", none_left)
        give(file, trail.decide(5))
        await file.flush()
        assert len(trail.files) == 1
    give(file, trail.decide(5))
    assert await file.read(0, 100) == trail.records
    assert (len(trail.files), trail.lost) == (2, 0)

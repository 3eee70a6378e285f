"""Tests of `AuditFile`: it is complete after kills, rotated and bounded, and it marks missing records as gaps."""

import errno
import gzip
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.cluster.state_machine.audit import AuditCaller, AuditLine, AuditOutcome
from raftchaos.monitoring.audit_file import AuditFile

CALLER = AuditCaller("ops", "operator", "10.0.0.7", "token:abc")


class Trail:
    """The audit records of decided commands, and the audit files that successive starts of a peer open."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.records: list[AuditLine] = []
        self.lost = 0
        self._open: list[AuditFile] = []

    def decide(self, count: int) -> list[AuditLine]:
        """Add `count` commands and return their records. The log entries between them have no record."""
        begin = len(self.records)
        for index in range(2 * begin + 2, 2 * (begin + count) + 2, 2):
            self.records.append(AuditLine(index, index, CALLER, "drainNode", {"name": "n1"}, AuditOutcome("ok", "")))
        return self.records[begin:]

    def start(self) -> AuditFile:
        """Open the file as a starting peer does."""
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
    audit_trail = Trail(tmp_path / "audit")
    yield audit_trail
    audit_trail.close()


def enqueue_all(file: AuditFile, records: list[AuditLine]) -> None:
    for record in records:
        file.enqueue(record.index - 2, record)


def indexes_of(lines: list[AuditLine]) -> list[int | tuple[int, int]]:
    """Return the index of each record, and the first and last index of each gap."""
    return [line.index if line.gap is None else (line.gap.first, line.gap.last) for line in lines]


async def read_indexes(file: AuditFile) -> list[int | tuple[int, int]]:
    return indexes_of(await file.read(0, 1_000))


async def test_records_are_written_in_order_and_readable_by_the_owner_only(trail: Trail) -> None:
    file = trail.start()
    enqueue_all(file, trail.decide(50))
    assert await file.read(0, 100) == trail.records
    (path,) = trail.files
    assert (path.stat().st_mode & 0o777, trail.folder.stat().st_mode & 0o777) == (0o600, 0o700)


async def test_a_start_continues_where_the_last_one_was_killed(trail: Trail) -> None:
    """The log replays records that the file already has, and a kill may leave half a line."""
    first = trail.start()
    enqueue_all(first, trail.decide(10))
    await first.flush()
    with trail.files[0].open("ab") as file:
        file.write(b'{"index":22,"wallMs":')
    second = trail.start()
    enqueue_all(second, trail.records[4:] + trail.decide(5))
    assert await second.read(0, 100) == trail.records


async def test_full_files_are_compressed_and_a_kill_during_that_loses_nothing(
    trail: Trail, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.monitoring.audit_file.MAX_AUDIT_FILE_BYTES", 4_000)
    file = trail.start()
    for _ in range(4):
        enqueue_all(file, trail.decide(20))
        await file.flush()
    first, *_, newest = files = trail.files
    assert [path.suffix for path in files] == [".gz"] * (len(files) - 1) + [".jsonl"]
    assert (first.stat().st_mode & 0o777, first.stat().st_size < 4_000) == (0o600, True)
    with gzip.open(first) as packed:
        (trail.folder / first.stem).write_bytes(packed.read())  # The uncompressed file was not removed yet.
    newest.write_bytes(b"")  # The newest file was created but has no line yet.
    reopened = trail.start()
    enqueue_all(reopened, trail.records)
    assert await reopened.read(0, 100) == trail.records
    assert await reopened.read(None, 50) == trail.records[-50:]
    assert await reopened.read(9, 50) == trail.records[4:54]


async def test_entries_skipped_by_a_snapshot_are_marked_as_a_gap(trail: Trail) -> None:
    file = trail.start()
    enqueue_all(file, trail.decide(3))
    trail.decide(4)
    enqueue_all(file, trail.decide(3))
    assert indexes_of(await file.read(None, 10)) == [2, 4, 6, (7, 14), 16, 18, 20]


async def test_files_are_rotated_and_bounded(trail: Trail, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.monitoring.audit_file.MAX_AUDIT_FILE_BYTES", 4_000)
    monkeypatch.setattr("raftchaos.monitoring.audit_file.MAX_AUDIT_FILES", 12)
    file = trail.start()
    for _ in range(60):
        enqueue_all(file, trail.decide(10))
        await file.flush()
    assert len(trail.files) == 12
    assert sum(path.stat().st_size for path in trail.files) < 12 * 8_000
    reopened = trail.start()
    enqueue_all(reopened, trail.decide(1))
    retained = await reopened.read(0, 1_000)
    assert 100 < len(retained) < 500
    assert retained == trail.records[-len(retained) :]


async def test_pages_are_read_across_files(trail: Trail, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.monitoring.audit_file.MAX_AUDIT_FILE_BYTES", 2_000)
    monkeypatch.setattr("raftchaos.monitoring.audit_file.MAX_AUDIT_BATCH_LINES", 9)
    file = trail.start()
    enqueue_all(file, trail.decide(40))
    assert await file.read(None, 25) == trail.records[-25:]
    assert len(trail.files) > 2
    after = 0
    paged_records = []
    while page := await file.read(after, 7):
        paged_records += page
        after = paged_records[-1].index
    assert paged_records == trail.records


async def test_records_lost_to_a_full_disk_are_counted_and_marked_as_a_gap(
    trail: Trail, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    file = trail.start()
    enqueue_all(file, trail.decide(3))
    await file.flush()
    write = os.write

    def raise_disk_full(fd: int, data: bytes) -> int:
        write(fd, bytes(data[:30]))
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "write", raise_disk_full)
    enqueue_all(file, trail.decide(5))
    await file.flush()
    monkeypatch.setattr(os, "write", write)
    assert trail.lost == 5
    assert "No space left" in caplog.text
    enqueue_all(file, trail.decide(2))
    assert await read_indexes(file) == [2, 4, 6, (7, 16), 18, 20]


async def test_records_beyond_the_queue_are_counted(trail: Trail, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.monitoring.audit_file.MAX_QUEUED_AUDIT_RECORDS", 5)
    file = trail.start()
    enqueue_all(file, trail.decide(8))
    await file.flush()
    assert trail.lost == 3
    enqueue_all(file, trail.decide(1))
    assert await read_indexes(file) == [2, 4, 6, 8, 10, (11, 16), 18]


async def test_a_damaged_line_is_skipped_and_logged(trail: Trail, caplog: pytest.LogCaptureFixture) -> None:
    file = trail.start()
    enqueue_all(file, trail.decide(5))
    await file.flush()
    (path,) = trail.files
    lines = path.read_bytes().splitlines(keepends=True)
    path.write_bytes(b"".join([*lines[:-1], b"gone\n"]))
    reopened = trail.start()
    enqueue_all(reopened, trail.decide(1))
    assert await read_indexes(reopened) == [2, 4, 6, 8, (9, 10), 12]
    assert "skipped a damaged line" in caplog.text


async def test_a_full_disk_at_rotation_leaves_a_gap(trail: Trail, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.monitoring.audit_file.MAX_AUDIT_FILE_BYTES", 1_000)
    file = trail.start()
    enqueue_all(file, trail.decide(10))
    await file.flush()
    write = os.write

    def raise_disk_full(fd: int, data: bytes) -> int:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "write", raise_disk_full)
    enqueue_all(file, trail.decide(5))
    assert await file.read(0, 20) == trail.records[:10]
    monkeypatch.setattr(os, "write", write)
    enqueue_all(file, trail.decide(4))
    assert (await read_indexes(file))[9:] == [20, (21, 30), 32, 34, 36, 38]
    assert (len(trail.files), trail.lost) == (2, 5)


async def test_without_a_free_descriptor_writing_continues_in_the_old_file(
    trail: Trail, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.monitoring.audit_file.MAX_AUDIT_FILE_BYTES", 1_000)
    file = trail.start()
    with monkeypatch.context() as patched:
        enqueue_all(file, trail.decide(10))
        await file.flush()

        def raise_too_many_files(*_: object, **__: object) -> int:
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

        patched.setattr(os, "open", raise_too_many_files)
        enqueue_all(file, trail.decide(5))
        await file.flush()
        assert len(trail.files) == 1
    enqueue_all(file, trail.decide(5))
    assert await file.read(0, 100) == trail.records
    assert (len(trail.files), trail.lost) == (2, 0)

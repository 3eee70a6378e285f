"""The audit trail on disk: a bounded set of rotated, compressed `NUMBER.jsonl` files.

Each peer writes its own trail, with a record for each audited command of the Raft log. Records are queued as commands
are applied. A worker thread writes them a few times per second, so that nothing waits for the disk. If the peer is
killed while records are still queued, it recreates them at its next start, when it replays the Raft log.

Each line of a file is either a record or a gap, which marks records that are permanently lost. Records are lost if
writing them fails, or if a snapshot replaces their part of the Raft log before they are written.
"""

import asyncio
import contextlib
import gzip
import logging
import os
import threading
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from pathlib import Path
from typing import BinaryIO, Final, cast

import msgspec

from raftchaos.cluster.state_machine.audit import AuditGap, AuditLine
from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.system.files import DISK_FULL_ERRNOS, write_all, write_atomically

MAX_AUDIT_FILE_BYTES: Final = 8 * 1024 * 1024
"""The maximum size of one audit file. A line takes about 400 bytes, or 60 to 110 bytes when compressed."""
MAX_AUDIT_FILES: Final = 120
"""The maximum number of audit files.

At two commands per second, they cover two weeks and take 130 to 230 MiB when compressed.
"""
MAX_QUEUED_AUDIT_RECORDS: Final = 32_768
"""The maximum number of records that wait for the disk. Each takes about 300 bytes."""
MAX_AUDIT_BATCH_LINES: Final = 1_000
_WRITE_INTERVAL_SECONDS: Final = 0.2
_COMPRESSED_SUFFIX: Final = ".gz"
_GZIP_LEVEL: Final = 6
_NUMBER_DIGITS: Final = 8

log = logging.getLogger(__name__)


class AuditFile:
    """The writer and reader of one peer's audit trail. Call its methods from the event loop's thread."""

    def __init__(self, folder: Path, *, on_lost: Callable[[int], None] = lambda lines: None) -> None:
        """Open the audit trail in `folder`.

        Args:
            on_lost: Called with the number of lines whenever some cannot be written.

        Raises:
            HostEnvironmentError: The folder cannot be used.
        """
        self._folder = folder
        self._on_lost = on_lost
        self._queue: deque[tuple[int, AuditLine]] = deque()
        self._has_records = asyncio.Event()
        self._lock = threading.Lock()  # The worker thread may still be writing after `flush` is cancelled.
        self._last_write_failed = False
        self._fd = -1
        self._size = 0
        self._last_written_index = 0
        try:
            self._open()
        except OSError as error:
            if error.errno not in DISK_FULL_ERRNOS:  # Otherwise the first write opens the file.
                message = f"cannot write the audit trail in {self._folder}: {error.strerror}"
                raise HostEnvironmentError(message) from error
        self._last_queued_index = self._last_written_index

    def enqueue(self, previous_index: int, record: AuditLine) -> None:
        """Queue a record, unless it is already in the trail or the queue is full.

        Args:
            previous_index: The Raft index of the record that should precede this one. If that record was never written,
                a gap is written before this one.
        """
        if record.index <= self._last_queued_index:
            return
        self._last_queued_index = record.index
        if len(self._queue) >= MAX_QUEUED_AUDIT_RECORDS:
            self._on_lost(1)
            return
        self._queue.append((previous_index, record))
        self._has_records.set()

    async def run(self) -> None:
        """Write queued records in batches until cancelled."""
        while True:
            await self._has_records.wait()
            await asyncio.sleep(_WRITE_INTERVAL_SECONDS)
            self._has_records.clear()
            await self.flush()

    async def flush(self) -> None:
        """Wait until every queued record has been written or reported as lost."""
        self._report_losses(*await asyncio.to_thread(self._write_queued))

    async def read(self, after: int | None, limit: int) -> list[AuditLine]:
        """Return up to `limit` lines that follow the Raft index `after`, oldest first.

        If `after` is None, return the newest `limit` lines.
        """
        await self.flush()
        if after is None:
            return await asyncio.to_thread(self._read_newest, limit)
        return await asyncio.to_thread(self._read_after, after, limit)

    def close(self) -> None:
        """Write the queued records and close the file."""
        self._report_losses(*self._write_queued())
        with self._lock:
            if self._fd >= 0:
                os.close(self._fd)

    def _report_losses(self, lost_lines: int, error: OSError | None) -> None:
        if lost_lines:
            self._on_lost(lost_lines)
        if error is not None and not self._last_write_failed:
            log.error(
                "the audit trail in %s is missing lines that could not be written: %s", self._folder, error.strerror
            )
        self._last_write_failed = error is not None

    # ---- Writing, in the worker thread

    def _write_queued(self) -> tuple[int, OSError | None]:
        """Write the queued records. Return the number of records that could not be written, and the last error.

        If records are lost, the next successful write adds a gap line for them.
        """
        lost_lines = 0
        last_error = None
        with self._lock:
            while self._queue:
                batch = [self._queue.popleft() for _ in range(min(len(self._queue), MAX_AUDIT_BATCH_LINES))]
                try:
                    self._append(batch)
                except OSError as error:
                    lost_lines += len(batch)
                    last_error = error
        return lost_lines, last_error

    def _append(self, batch: list[tuple[int, AuditLine]]) -> None:
        if self._fd < 0:
            self._open()
        if self._size >= MAX_AUDIT_FILE_BYTES:
            # Rotation fails if no file descriptor is available. In that case, keep writing to the current file.
            with contextlib.suppress(OSError):
                self._rotate()
        lines = []
        last_index = self._last_written_index
        for previous_index, record in batch:
            if previous_index > last_index:
                lines.append(AuditLine(gap=AuditGap(last_index + 1, previous_index)))
            lines.append(record)
            last_index = record.index
        try:
            write_all(self._fd, msgspec.json.Encoder().encode_lines(lines))
        except OSError:
            os.ftruncate(self._fd, self._size)
            raise
        self._last_written_index = last_index
        self._size = os.lseek(self._fd, 0, os.SEEK_END)

    # ---- Files

    def _files(self) -> list[Path]:
        """Return the paths of the trail's files, oldest first.

        After a crash, a file may exist in both plain and compressed form. Only the compressed form is returned.
        """
        paths = sorted(self._folder.glob("[0-9]" * _NUMBER_DIGITS + ".jsonl*"))
        by_number = {path.name[:_NUMBER_DIGITS]: path for path in paths}
        return [path for path in by_number.values() if path.suffix in (".jsonl", _COMPRESSED_SUFFIX)]

    def _open(self) -> None:
        """Open the newest file for appending, and remove any incomplete line that a crash has left at its end."""
        self._folder.mkdir(mode=0o700, exist_ok=True)
        for path in reversed(self._files()):
            with _open_for_reading(path) as file:
                data = file.read()
            self._size = data.rfind(b"\n") + 1
            if self._size:
                self._last_written_index = max(map(_last_index_of, _decode_lines(data.split(b"\n")[:-1])), default=0)
                if path.suffix == _COMPRESSED_SUFFIX:  # The peer stopped after a rotation, before writing a line.
                    break
                self._fd = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC)
                os.ftruncate(self._fd, self._size)
                return
            path.unlink()  # The file has no complete line.
        self._rotate()

    def _rotate(self) -> None:
        """Start a new file, delete the oldest ones, and compress the previous one."""
        files = self._files()
        number = int(files[-1].name[:_NUMBER_DIGITS]) + 1 if files else 1
        path = self._folder / f"{number:0{_NUMBER_DIGITS}}.jsonl"
        fd = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        if self._fd >= 0:
            os.close(self._fd)
        self._fd = fd
        self._size = 0
        excess_count = max(len(files) + 1 - MAX_AUDIT_FILES, 0)  # The new file counts too.
        for old_file in files[:excess_count]:
            old_file.unlink(missing_ok=True)
        if files and files[-1].suffix != _COMPRESSED_SUFFIX:
            previous = files[-1]
            # Compression can fail if the disk is full. The file then stays uncompressed, which readers also accept.
            with contextlib.suppress(OSError, HostEnvironmentError):
                compressed = gzip.compress(previous.read_bytes(), _GZIP_LEVEL)
                write_atomically(previous.with_name(previous.name + _COMPRESSED_SUFFIX), compressed)
                previous.unlink()

    def _read_newest(self, limit: int) -> list[AuditLine]:
        files = self._files()
        lines = list[AuditLine]()
        while files and len(lines) < limit:
            with _open_for_reading(files.pop()) as file:
                complete_lines = file.read().split(b"\n")[:-1]
                lines = [*_decode_lines(complete_lines[-limit:]), *lines]
        return lines[-limit:]

    def _read_after(self, after: int, limit: int) -> list[AuditLine]:
        files = [path for path in self._files() if path.stat().st_size]  # Skip a newly created, empty file.
        # Skip a file if the next one starts early enough to contain everything after `after`.
        while len(files) > 1:
            next_file_start = next(map(_last_index_of, _read_lines(files[1])), 0)
            if next_file_start > after + 1:
                break
            files.pop(0)
        lines = (line for path in files for line in _read_lines(path) if _last_index_of(line) > after)
        return list(islice(lines, limit))


def _open_for_reading(path: Path) -> BinaryIO:
    return cast(BinaryIO, gzip.open(path)) if path.suffix == _COMPRESSED_SUFFIX else path.open("rb")


def _read_lines(path: Path) -> Iterator[AuditLine]:
    with _open_for_reading(path) as file:
        yield from _decode_lines(line for line in file if line.endswith(b"\n"))  # The last line may be incomplete.


def _decode_lines(lines: Iterable[bytes]) -> Iterator[AuditLine]:
    """Yield the decoded lines. Damaged ones are logged and skipped."""
    for line in lines:
        try:
            decoded = msgspec.json.decode(line, type=AuditLine)
        except msgspec.MsgspecError as error:
            log.warning("skipped a damaged line of the audit trail: %s", error)
        else:
            yield decoded


def _last_index_of(line: AuditLine) -> int:
    """Return the highest Raft index that a record or a gap covers."""
    return line.index if line.gap is None else line.gap.last

"""Completion readers, which count how often each job of a ledger has been done.

A source may have any format. Each occurrence of a job's ID in it counts as one completion, and everything else is
ignored, including the IDs of other runs.
"""

import asyncio
import os
import stat
from abc import ABC, abstractmethod
from collections import Counter, deque
from collections.abc import AsyncIterable, Callable, Mapping
from pathlib import Path
from typing import Final

import aiohttp

from raftchaos.common import limits
from raftchaos.common.network.http_client import describe_request_error, http_session
from raftchaos.common.system.threads import DedicatedThread
from raftchaos.measurements.probe_failures import CompletionsUnreadable
from raftchaos.probes.jobs.commands import Command, RunningCommand
from raftchaos.probes.jobs.errors import JobLedgerError
from raftchaos.probes.results.job_ledger import MAX_JOB_ID_LENGTH, job_id_pattern

READ_TIMEOUT_SECONDS: Final = 30.0
_MAX_LISTING_BYTES: Final = 64 * 1024 * 1024
_CHUNK_BYTES: Final = 256 * 1024
_FINGERPRINT_BYTES: Final = 256
"""The number of bytes before the read position by which a file is recognized. They span several job IDs."""
_MAX_ROTATED_FILES: Final = 4


class JobIdScanner:
    """Counts the job IDs in a stream of bytes. An ID may be split across chunks."""

    def __init__(self, ledger_id: str, totals: Counter[int]) -> None:
        """Create a scanner that adds to `totals`, by job number."""
        self._pattern = job_id_pattern(ledger_id)
        self._totals = totals
        self._tail = b""

    def feed(self, chunk: bytes) -> None:
        """Count the IDs that end in this chunk."""
        # The split alternates between other text and job numbers.
        *parts, rest = self._pattern.split(self._tail + chunk)
        self._totals.update(number for number in map(int, parts[1::2]) if number <= limits.MAX_JOBS)
        self._tail = rest[-MAX_JOB_ID_LENGTH:]


async def count_listing(chunks: AsyncIterable[bytes], ledger_id: str) -> Counter[int]:
    """Count the job IDs in a complete list of completions. Raises JobLedgerError if the list is too long."""
    totals: Counter[int] = Counter()
    scanner = JobIdScanner(ledger_id, totals)
    size = 0
    async for chunk in chunks:
        size += len(chunk)
        if size > _MAX_LISTING_BYTES:
            raise JobLedgerError(CompletionsUnreadable(f"the list has more than {_MAX_LISTING_BYTES} bytes"))
        scanner.feed(chunk)
    return totals


class CompletionReader(ABC):
    """Reads the completions of one ledger's jobs."""

    has_gaps = False
    """Whether the source was truncated or rewritten. A job may then wrongly appear not done, or done twice."""

    async def read(self) -> Mapping[int, int]:
        """Return how often each job has been done so far, by number. Raises JobLedgerError; a later call may work."""
        try:
            async with asyncio.timeout(READ_TIMEOUT_SECONDS):
                return await self._read()
        except TimeoutError:
            raise JobLedgerError(CompletionsUnreadable(f"no result within {READ_TIMEOUT_SECONDS:g} s")) from None
        except aiohttp.ClientError as error:
            raise JobLedgerError(CompletionsUnreadable(describe_request_error(error))) from None
        except OSError as error:
            raise JobLedgerError(CompletionsUnreadable(str(error))) from None

    @abstractmethod
    async def _read(self) -> Mapping[int, int]: ...

    def close(self) -> None:
        """Release the reader's resources."""


class CommandReader(CompletionReader):
    """Runs a command for each read. The command prints all completions so far, and exits with 0."""

    def __init__(self, command: Command, ledger_id: str) -> None:
        self._command = command
        self._ledger_id = ledger_id

    async def _read(self) -> Mapping[int, int]:
        running = await RunningCommand.start(self._command)

        async def chunks() -> AsyncIterable[bytes]:
            while chunk := await running.stdout.read(_CHUNK_BYTES):
                yield chunk

        try:
            running.stdin.close()
            totals = await count_listing(chunks(), self._ledger_id)
            await running.wait_for_exit()
        finally:
            await running.stop()
        if running.exit_code != 0:
            problem = f"the command exited with code {running.exit_code}: {running.last_error_line}"
            raise JobLedgerError(CompletionsUnreadable(problem.removesuffix(": ")))
        return totals


class UrlReader(CompletionReader):
    """Requests a URL for each read. The response lists all completions so far."""

    def __init__(self, url: str, ledger_id: str) -> None:
        self._url = url
        self._ledger_id = ledger_id

    async def _read(self) -> Mapping[int, int]:
        async with http_session() as session, session.get(self._url, allow_redirects=False) as response:
            return await _count_response(response, self._ledger_id)


async def _count_response(response: aiohttp.ClientResponse, ledger_id: str) -> Counter[int]:
    """Count the job IDs in the body of a response. Raises JobLedgerError unless the status is a success."""
    if not 200 <= response.status < 300:
        raise JobLedgerError(CompletionsUnreadable(f"the response has the status {response.status}, expected 2xx"))
    return await count_listing(response.content.iter_any(), ledger_id)


class _OpenFile:
    """A file that is being followed, with the position up to which it has been read."""

    def __init__(self, fd: int, scanner: JobIdScanner) -> None:
        self.fd = fd
        self.position = 0
        self._scanner = scanner
        self._fingerprint = b""

    def is_continued_by(self, fd: int) -> bool:
        """Return whether a file has the bytes that were read last, at the same position."""
        return os.pread(fd, len(self._fingerprint), self.position - len(self._fingerprint)) == self._fingerprint

    def read_new_bytes(self, is_cancelled: Callable[[], bool]) -> None:
        size = os.fstat(self.fd).st_size  # A fixed end, so that a fast writer cannot keep this loop running.
        while self.position < size and not is_cancelled():
            chunk = os.pread(self.fd, _CHUNK_BYTES, self.position)
            if not chunk:
                return
            self._scanner.feed(chunk)
            self.position += len(chunk)
            self._fingerprint = (self._fingerprint + chunk)[-_FINGERPRINT_BYTES:]


class FileReader(CompletionReader):
    """Follows a file to which the jobs append their IDs, like `tail -F`.

    A file that does not exist yet has no completions. A file that was renamed or deleted is still read, because a
    worker may have it open. A file that was truncated is read from its start, and sets `has_gaps`.
    """

    def __init__(self, path: Path, ledger_id: str) -> None:
        self._path = path
        self._ledger_id = ledger_id
        self._totals: Counter[int] = Counter()
        self._files: deque[_OpenFile] = deque()
        """The files that have had the path, from the oldest to the current one."""
        self._thread = DedicatedThread("reading the file")
        self._is_closed = False

    async def _read(self) -> Mapping[int, int]:
        return await self._thread.run(self._read_blocking)

    def close(self) -> None:
        """Close the files. If a read is in progress, its thread closes them when it ends."""
        self._is_closed = True
        if not self._thread.busy:
            self._close_files(keep=0)

    def _close_files(self, keep: int) -> None:
        while len(self._files) > keep:
            os.close(self._files.popleft().fd)

    def _read_blocking(self) -> Mapping[int, int]:
        try:
            self._follow_path()
            for index, file in enumerate(list(self._files)):
                if not file.is_continued_by(file.fd):
                    self.has_gaps = True
                    self._files[index] = self._from_start(file.fd)
                self._files[index].read_new_bytes(lambda: self._is_closed)
            return dict(self._totals)
        finally:
            self._close_files(keep=0 if self._is_closed else 1 + _MAX_ROTATED_FILES)

    def _from_start(self, fd: int) -> _OpenFile:
        return _OpenFile(fd, JobIdScanner(self._ledger_id, self._totals))

    def _follow_path(self) -> None:
        """Open the file that now has the path, unless it is already open."""
        try:
            fd = os.open(self._path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY)
        except FileNotFoundError:
            return
        if not stat.S_ISREG(os.fstat(fd).st_mode):
            os.close(fd)
            raise OSError(f"{self._path} is not a regular file")
        if any(os.path.sameopenfile(fd, file.fd) for file in self._files):
            os.close(fd)
        elif self._files and self._files[-1].position and self._files[-1].is_continued_by(fd):
            # The file was replaced by a longer copy. Reading that from its start would count every job twice.
            os.close(self._files[-1].fd)
            self._files[-1].fd = fd
        else:
            self._files.append(self._from_start(fd))

"""The job tracker, which submits jobs through a producer and keeps a ledger up to date with their completions."""

import asyncio
import secrets
import time
from typing import Final, Self

from raftchaos.common import limits
from raftchaos.common.system.threads import shielded
from raftchaos.measurements.probe_failures import JobLedgerFailure, JobRefused, ResponseTimeout, TooManyJobs
from raftchaos.probes.jobs.completions import CompletionReader
from raftchaos.probes.jobs.errors import JobLedgerError
from raftchaos.probes.jobs.producer import Producer
from raftchaos.probes.results.job_ledger import JobLedger

_POLL_INTERVAL_SECONDS: Final = 0.25
"""The shortest pause between two reads of the completions."""
_PAUSE_PER_READ_SECOND: Final = 3
"""The pause after a slow read, as a multiple of its duration. Reading thus takes at most a quarter of the time."""
_MAX_PAUSE_SECONDS: Final = 2.0


def new_ledger_id() -> str:
    """Return a random ID for a ledger."""
    return f"raftchaos-{secrets.token_hex(6)}"


class JobTracker:
    """Submits jobs and records what becomes of them.

    As an asynchronous context manager, it reads the completions continuously, and closes the producer and the reader at
    the end.
    """

    def __init__(self, ledger: JobLedger, producer: Producer, reader: CompletionReader) -> None:
        self.ledger = ledger
        self.reader = reader
        self._producer = producer
        self._producer_lock = asyncio.Lock()
        self._read_lock = asyncio.Lock()
        self._submission: asyncio.Task[JobRefused | None] | None = None
        self._poller: asyncio.Task[None] | None = None
        self.producer_failure: JobLedgerFailure | None = None
        """Why no more jobs can be submitted, if that is so."""
        self.read_failure: JobLedgerFailure | None = None
        """Why the latest read failed, or None if it succeeded."""

    async def __aenter__(self) -> Self:
        self._poller = asyncio.create_task(self._poll())
        return self

    async def __aexit__(self, *_: object) -> None:
        tasks = [task for task in (self._poller, self._submission) if task is not None]
        for task in tasks:
            task.cancel()
        try:
            await asyncio.gather(*tasks, return_exceptions=True)
        finally:
            self.reader.close()
            await self._producer.close()

    @staticmethod
    def now() -> float:
        """Return the time on the ledger's clock."""
        return time.monotonic()

    async def submit(self, timeout_seconds: float | None = None) -> JobRefused | ResponseTimeout | None:
        """Submit a new job, and return None if it was accepted in time.

        The producer takes one job at a time. If it stays busy for the whole timeout, no job is created. If only the
        reply is late, the ledger still records it when it arrives.

        Args:
            timeout_seconds: How long to wait. With None, only the producer's own timeout applies.

        Raises:
            JobLedgerError: The producer does not work, or the ledger is full.
        """
        try:
            async with asyncio.timeout(timeout_seconds), self._producer_lock:
                if self._submission is not None:
                    await shielded(self._submission)
                if self.ledger.last_number >= limits.MAX_JOBS:
                    self.producer_failure = TooManyJobs(limits.MAX_JOBS)
                    raise JobLedgerError(self.producer_failure)
                self._submission = asyncio.create_task(self._submit(self.ledger.submit()))
                return await shielded(self._submission)
        except TimeoutError:
            return ResponseTimeout(timeout_seconds or 0.0)

    async def _submit(self, number: int) -> JobRefused | None:
        try:
            refusal = await self._producer.submit(self.ledger.job(number).id)
        except JobLedgerError as error:
            self.producer_failure = error.failure
            raise
        self.ledger.record_reply(number, accepted=refusal is None)
        return refusal

    async def refresh(self) -> None:
        """Read the completions now. A failure is stored in `read_failure`, because a fault may be its cause."""
        async with self._read_lock:
            try:
                totals = await self.reader.read()
            except JobLedgerError as error:
                self.read_failure = error.failure
            else:
                self.read_failure = None
                self.ledger.record_completions(totals, self.now())

    async def _poll(self) -> None:
        while True:
            started_at = self.now()
            await self.refresh()
            pause_seconds = _PAUSE_PER_READ_SECOND * (self.now() - started_at)
            await asyncio.sleep(min(max(_POLL_INTERVAL_SECONDS, pause_seconds), _MAX_PAUSE_SECONDS))

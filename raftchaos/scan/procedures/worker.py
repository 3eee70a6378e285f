"""A worker under scan, and its jobs: enqueuing them, waiting for them, and starting the worker again."""

import asyncio
import math
from collections.abc import Callable, Collection
from typing import Final

from raftchaos.measurements.probe_failure_text import describe_failure
from raftchaos.measurements.probe_failures import CompletionsUnreadable
from raftchaos.probes.jobs.errors import JobLedgerError, JobsNotCounted
from raftchaos.probes.jobs.tracker import JobTracker
from raftchaos.scan.inputs.plan import ScanNotStarted, StartProblem
from raftchaos.scan.model.cases import Gap, ScanStopped
from raftchaos.scan.model.profiles import CallKey
from raftchaos.scan.planning.worker_trials import MIN_BACKLOG, QUIET_SECONDS, WorkerSpeed
from raftchaos.scan.proxies.tracer import Tracer
from raftchaos.scan.targets.base import WorkerTarget
from raftchaos.scan.targets.traffic_guard import TrafficGuard
from raftchaos.scan.wording.sentences import describe_exit

now: Final = JobTracker.now
"""The function that returns the time on the ledger's clock."""

_POLL_SECONDS: Final = 0.05
_REFUSAL_PAUSE_SECONDS: Final = 0.25
_BATCH_GROWTH: Final = 3
_LATENCY_SAMPLES: Final = 2


class JobsRefused(JobsNotCounted):
    """The producer keeps reporting errors, although no fault is in its way."""


class Worker:
    """The user's worker, as far as its process and its jobs show it.

    Every method may raise `JobLedgerError` or `JobsRefused` if jobs cannot be counted, and `ScanEnded`.

    Args:
        recovery_seconds: How long the worker may go without finishing a job.
        start_timeout: How long a worker that has just been started may take for its first job.
    """

    def __init__(
        self, command: WorkerTarget, jobs: JobTracker, tracer: Tracer, recovery_seconds: float, start_timeout: float
    ) -> None:
        self.command = command
        self.jobs = jobs
        self.ledger = jobs.ledger
        self._tracer = tracer
        self.recovery_seconds = recovery_seconds
        self._start_timeout = start_timeout
        self._startup_seconds = 0.0
        self._ready_at = -math.inf

    # ---- Jobs

    @property
    def next_number(self) -> int:
        """The number that the next job will get."""
        return self.ledger.last_number + 1

    def numbers_from(self, first_number: int) -> range:
        """Return the numbers of the jobs from this one to the latest."""
        return range(first_number, self.next_number)

    def done_count(self, first_number: int) -> int:
        """Return how many of the jobs from this number on are done."""
        return sum(job.done_at is not None for job in self.ledger.jobs(self.numbers_from(first_number)))

    def open_count(self, first_number: int) -> int:
        """Return how many of the jobs from this number on were accepted, and are not done."""
        return self.ledger.backlog(self.numbers_from(first_number))

    def are_done(self, first_number: int) -> bool:
        """Return whether all accepted jobs from this number on are done."""
        return not self.open_count(first_number)

    async def enqueue(self, count: int) -> None:
        """Enqueue jobs until `count` have been accepted."""
        for _ in range(count):
            give_up_at = now() + self.recovery_seconds
            while (refusal := await self.jobs.submit()) is not None:
                if now() >= give_up_at:
                    raise JobsRefused(
                        f"the producer accepted no job for {self.recovery_seconds:g} s: {describe_failure(refusal)}",
                        hint="make sure that the queue is running, and that the producer reconnects after an error",
                    )
                await asyncio.sleep(_REFUSAL_PAUSE_SECONDS)

    # ---- Waiting

    async def poll(self) -> None:
        """Read the completions and the trace, after a short pause."""
        await asyncio.sleep(_POLL_SECONDS)
        await self._tracer.refresh()
        await self.jobs.refresh()
        if self.jobs.producer_failure is not None:
            raise JobLedgerError(self.jobs.producer_failure)

    def check_completions(self) -> None:
        """Raise `JobLedgerError` if completions may have been missed, so that a done job could seem not done."""
        if self.jobs.read_failure is not None:
            raise JobLedgerError(self.jobs.read_failure)
        if self.jobs.reader.has_gaps:
            raise JobLedgerError(CompletionsUnreadable("the file was truncated, so some completions may be missing"))

    def check_no_duplicates(self) -> None:
        """Raise `ScanNotStarted` if a job has been done twice. Call this before the first fault."""
        self.check_completions()
        repeated = self.ledger.summarize().done_twice
        if repeated.count:
            raise ScanNotStarted.because(
                StartProblem.JOBS_REPEATED,
                f"without any fault, the job {repeated.examples[0]} was recorded as done more than once",
                hint="with --exactly-once, each run of a job must add its ID to the source of --done only once",
            )

    def idle_seconds(self, since: float) -> float:
        """Return for how long the worker has finished no job, counting from `since` at the earliest.

        All deadlines use this time, so a worker that is merely slow, or shares a busy machine, never misses one.
        """
        return now() - max(since, self._ready_at, self._last_done_at())

    def _last_done_at(self) -> float:
        return max((job.done_at for job in self.ledger.jobs() if job.done_at is not None), default=-math.inf)

    async def wait_until(self, condition: Callable[[], bool], max_idle_seconds: float | None = None) -> bool:
        """Wait until a condition holds, the worker exits, or it has been idle for too long. Return whether it holds."""
        started_at = now()
        limit = self.recovery_seconds if max_idle_seconds is None else max_idle_seconds
        while not condition():
            is_overdue = self.command.exit_code() is not None or self.idle_seconds(started_at) >= limit
            await self.poll()  # The last read must begin after the deadline.
            if is_overdue and not condition():
                self.check_completions()
                return False
        return True

    async def wait_until_idle(self) -> None:
        """Wait until the worker has finished no job for so long that it must be waiting for the next one."""
        while self.command.exit_code() is None and now() - self._last_done_at() < QUIET_SECONDS:
            await self.poll()

    # ---- The process

    async def start_again(self) -> None:
        """Stop what is left of the worker, and start it. The time that its first start took does not count as idle."""
        await self.command.start()
        self._ready_at = now() + self._startup_seconds

    async def replace(self, subscriptions: Collection[CallKey]) -> None:
        """Start a new worker, and wait until it does a job. Raises `ScanStopped` if it does not."""
        await self.command.start()
        timeout = max(self._start_timeout, self.recovery_seconds)
        await self.poll()
        # A job that is published before the worker has subscribed may never reach it.
        await self.wait_until(lambda: self._tracer.background.subscriptions.keys() >= set(subscriptions), timeout)
        first_number = self.next_number
        await self.enqueue(1)
        if not await self.wait_until(lambda: self.done_count(first_number) > 0, timeout):
            raise ScanStopped(Gap.SERVICE_DOWN)

    async def start_and_measure(self, guard: TrafficGuard) -> WorkerSpeed:
        """Start the worker, and let it do ever larger batches of jobs. The trace then has the calls of those batches.

        Raises:
            ScanNotStarted: The worker exits, does not do all of the jobs, or `guard` does not let it do further ones.
        """
        started_at = now()
        await self.command.start()
        await self._time_batch(1, self._start_timeout)
        self._startup_seconds = now() - started_at
        await guard.check()
        latency_seconds = min([await self._time_batch(1) for _ in range(_LATENCY_SAMPLES)])
        await guard.check(awaits_later_work=False)
        await self._tracer.refresh()
        self._tracer.forget()
        size = MIN_BACKLOG
        while not (speed := WorkerSpeed(latency_seconds, size, await self._time_batch(size))).is_saturated:
            await guard.check(awaits_later_work=False)
            size *= _BATCH_GROWTH
        return speed

    async def _time_batch(self, size: int, max_idle_seconds: float | None = None) -> float:
        started_at = now()
        first_number = self.next_number
        await self.enqueue(size)
        if await self.wait_until(lambda: self.are_done(first_number), max_idle_seconds):
            return now() - started_at
        output = self.command.describe_output()
        if (exit_code := self.command.exit_code()) is not None:
            raise ScanNotStarted.because(
                StartProblem.COMMAND_EXITED,
                f"the worker {describe_exit(exit_code)} before the first fault; {output}",
                hint="the command must start the worker, and stay in the foreground even if the queue is empty",
            )
        missing = self.ledger.summarize(self.numbers_from(first_number)).not_done
        raise ScanNotStarted.because(
            StartProblem.JOBS_NOT_DONE,
            f"without any fault, the job {missing.examples[0]} was not recorded as done within "
            f"{now() - started_at:.0f} s; {output}",
            hint="the producer and the worker must use the same queue, and each job must add its ID to the source of "
            "--done; --start-timeout and --recover-within allow more time",
        )

"""`raftchaos.audit_jobs`, which checks in a test that the workers of a queue do every job, and do it once.

The ledger runs on an event loop in its own thread, so the test may be synchronous or asynchronous.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import queue
import threading
from collections import Counter
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeVar

from raftchaos.common.errors import UsageError
from raftchaos.experiments.reasons.sentences import describe
from raftchaos.probes.jobs.audit import JobAudit
from raftchaos.probes.jobs.completions import CompletionReader, FileReader, JobIdScanner, UrlReader
from raftchaos.probes.jobs.errors import JobLedgerError
from raftchaos.probes.jobs.tracker import POLL_INTERVAL_SECONDS, JobTracker, new_ledger_id
from raftchaos.probes.results.job_ledger import BacklogPoint, Job, JobFindings, JobLedger, JobSummary
from raftchaos.probes.results.probe_failures import CompletionsUnreadable, JobRefused, excerpt
from raftchaos.testing.job_verdict import evaluate_drain, evaluate_jobs

T = TypeVar("T")

CompletedJobs = Callable[[], Iterable[object] | str | bytes] | Path | str
"""A function that returns an entry for each completion, a file to which the jobs append, or a URL that lists them."""

_READY_TIMEOUT_SECONDS: Final = 30.0
"""The longest wait for the first job to be done and the backlog to be built."""
_WRITE_TIMEOUT_SECONDS: Final = 5.0
"""The time in which `write` must return once the faults are over. It equals the default timeout of a load."""


class JobsFailed(AssertionError):
    """A job was not done or was done twice, the backlog drained too slowly, or the queue still refuses jobs."""


class JobAuditSettings(NamedTuple):
    """The options of `Chaos.audit_jobs`, which describes them."""

    jobs_per_second: float
    backlog: int
    recovery_timeout_seconds: float
    max_drain_seconds: float | None
    settle_seconds: float
    allow_duplicates: bool


class _CallerThread:
    """Calls the test's function, always in the same thread, because many clients keep one connection per thread.

    Unlike the threads of an executor, this one does not keep the test run from exiting if the function hangs.
    """

    def __init__(self) -> None:
        self._calls: queue.SimpleQueue[tuple[Callable[[], Any], Future[Any]] | None] = queue.SimpleQueue()
        threading.Thread(target=self._serve, name="raftchaos-ledger-calls", daemon=True).start()

    async def call(self, function: Callable[[], T]) -> T:
        future: Future[T] = Future()
        self._calls.put((function, future))
        return await asyncio.wrap_future(future)

    def close(self) -> None:
        self._calls.put(None)

    def _serve(self) -> None:
        for function, future in iter(self._calls.get, None):
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(function())
                except Exception as error:  # noqa: BLE001 - `call` raises it.
                    future.set_exception(error)


class _FunctionProducer:
    def __init__(self, write: Callable[[str], object]) -> None:
        self._write = write
        self._thread = _CallerThread()

    async def submit(self, job_id: str) -> JobRefused | None:
        try:
            await self._thread.call(partial(self._write, job_id))
        except Exception as error:  # noqa: BLE001 - Each client library has its own errors.
            return JobRefused(excerpt(f"{type(error).__name__}: {error}"))
        return None

    async def close(self) -> None:
        self._thread.close()


class _FunctionReader(CompletionReader):
    def __init__(self, read: Callable[[], Iterable[object] | str | bytes], ledger_id: str) -> None:
        self._list_completions = read
        self._ledger_id = ledger_id
        self._thread = _CallerThread()

    async def _read(self) -> Mapping[int, int]:
        try:
            return await self._thread.call(self._count)
        except Exception as error:  # noqa: BLE001 - A fault may be the cause, so a later read may work.
            raise JobLedgerError(CompletionsUnreadable(f"{type(error).__name__}: {error}")) from None

    def _count(self) -> Counter[int]:
        entries = self._list_completions()
        totals: Counter[int] = Counter()
        scanner = JobIdScanner(self._ledger_id, totals)
        for entry in [entries] if isinstance(entries, str | bytes) else entries:
            scanner.feed((entry if isinstance(entry, bytes) else str(entry).encode(errors="replace")) + b"\n")
        return totals

    def close(self) -> None:
        self._thread.close()


def _open_reader(read: CompletedJobs, ledger_id: str) -> CompletionReader:
    if callable(read):
        return _FunctionReader(read, ledger_id)
    if isinstance(read, str) and read.startswith(("http://", "https://")):
        return UrlReader(read, ledger_id)
    return FileReader(Path(read), ledger_id)


class Jobs:
    """The jobs of a `raftchaos.audit_jobs` block. Times are those of `time.monotonic`."""

    def __init__(self, ledger: JobLedger) -> None:
        self._ledger = ledger
        self.findings: JobFindings | None = None
        """What was found when the block ended, such as `drain_seconds`. It is None until then."""

    def __iter__(self) -> Iterator[Job]:
        """Iterate over the jobs, each with its `id`, `reply`, `completions` and `delay_seconds`."""
        return iter(self._ledger.jobs())

    @property
    def summary(self) -> JobSummary:
        """The counts and delays: the current ones within the block, and the final ones after it."""
        return self._ledger.summarize(JobTracker.now()) if self.findings is None else self.findings.summary

    def backlog_history(self) -> tuple[BacklogPoint, ...]:
        """Return the size of the backlog, about once for each second until now."""
        return self._ledger.backlog_history(JobTracker.now())


class _JobAuditSession:
    """The part of a ledger that runs on its event loop."""

    def __init__(self, tracker: JobTracker, settings: JobAuditSettings) -> None:
        self._tracker = tracker
        self._settings = settings
        self._audit = JobAudit(
            tracker,
            timeout_seconds=_WRITE_TIMEOUT_SECONDS,
            backlog=settings.backlog,
            allows_duplicates=settings.allow_duplicates,
        )
        self._cleanup = contextlib.AsyncExitStack()

    async def start(self) -> None:
        """Begin to submit jobs, and wait until one is done and the backlog is built. Raises JobLedgerError."""
        await self._cleanup.enter_async_context(self._tracker)
        submitter = asyncio.create_task(self._submit_jobs())
        self._cleanup.push_async_callback(asyncio.wait, [submitter])
        self._cleanup.callback(submitter.cancel)
        deadline = self._tracker.now() + _READY_TIMEOUT_SECONDS
        while True:
            await self._audit.fill_backlog(lambda: self._tracker.now() < deadline)
            failure = self._audit.not_ready_reason()
            if failure is None:
                return
            if self._tracker.now() > deadline:
                raise JobLedgerError(failure)
            await asyncio.sleep(POLL_INTERVAL_SECONDS)

    async def verify(self) -> JobFindings:
        settings = self._settings
        return await self._audit.verify(self._tracker.now(), settings.recovery_timeout_seconds, settings.settle_seconds)

    async def close(self) -> None:
        await self._cleanup.aclose()

    async def _submit_jobs(self) -> None:
        with contextlib.suppress(JobLedgerError):  # The tracker keeps the failure, and the audit reports it.
            while True:
                due_at = self._tracker.now() + 1 / self._settings.jobs_per_second
                await self._tracker.submit()
                await asyncio.sleep(due_at - self._tracker.now())


@contextlib.contextmanager
def _background_loop() -> Iterator[Callable[[Coroutine[Any, Any, Any]], Any]]:
    """Run an event loop in a thread, and yield a function that runs a coroutine on it and returns the result."""
    loop = asyncio.new_event_loop()
    stop = asyncio.Event()

    def serve() -> None:
        with asyncio.Runner(loop_factory=lambda: loop) as runner:  # It cancels the remaining tasks at the end.
            runner.run(stop.wait())

    thread = threading.Thread(target=serve, name="raftchaos-ledger", daemon=True)
    thread.start()
    try:
        yield lambda coroutine: asyncio.run_coroutine_threadsafe(coroutine, loop).result()
    finally:
        loop.call_soon_threadsafe(stop.set)
        thread.join(_WRITE_TIMEOUT_SECONDS)


@contextlib.contextmanager
def keep_ledger(write: Callable[[str], object], read: CompletedJobs, settings: JobAuditSettings) -> Iterator[Jobs]:
    """Submit jobs during the block, and check them at its end. See `Chaos.audit_jobs`."""
    __tracebackhide__ = True
    if inspect.iscoroutinefunction(write) or inspect.iscoroutinefunction(read):
        raise UsageError(
            "write and read must be ordinary functions, not `async def`",
            hint="they run in their own threads, so they can call asyncio.run or asyncio.Runner.run",
        )
    if settings.jobs_per_second <= 0:
        raise UsageError(f"jobs_per_second is {settings.jobs_per_second:g}, expected more than 0")
    ledger = JobLedger(new_ledger_id())
    jobs = Jobs(ledger)
    session = _JobAuditSession(JobTracker(ledger, _FunctionProducer(write), _open_reader(read, ledger.id)), settings)
    with _background_loop() as run:
        try:
            run(session.start())
            yield jobs
            findings: JobFindings = run(session.verify())
        finally:
            run(session.close())
    jobs.findings = findings
    name = getattr(write, "__name__", "write")
    results = [evaluate_jobs(name, findings, allows_duplicates=settings.allow_duplicates)]
    if settings.max_drain_seconds is not None:
        results.append(evaluate_drain(name, findings, settings.max_drain_seconds))
    for result in results:
        if result.passed is False:
            raise JobsFailed(describe(result.reason))
    if findings.failure is not None:
        raise JobLedgerError(findings.failure)

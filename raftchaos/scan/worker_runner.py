"""The main loop of the scan of a worker: measure it, run one trial after the other, and count the jobs of each."""

from __future__ import annotations

import asyncio
import dataclasses
import logging
import os
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.core.ports.scan import ScanSession
from raftchaos.core.scan.worker_findings import WorkerConclusions, judge_trials
from raftchaos.core.scan.worker_trials import WorkerSchedule, WorkerSpeed, not_reached, plan_trials
from raftchaos.errors import FaultRefused, RaftchaosError, ScanEnded, UsageError
from raftchaos.jobs.errors import JobLedgerError
from raftchaos.jobs.tracker import JobTracker
from raftchaos.model.scan.progress import FindingConfirmed, ScanEvent, WorkerMeasured, WorkerTrialStarted
from raftchaos.model.scan.results import Dependency, NotReached, NotReachedReason, ScanResult
from raftchaos.model.scan.workers import ScannedWorker, WorkerFault, WorkerState, WorkerTrial, WorkerTrialResult
from raftchaos.scan.budget import run_within_budget
from raftchaos.scan.command import LoggedCommand
from raftchaos.scan.plan import ScanPlan
from raftchaos.scan.tracer import Tracer
from raftchaos.scan.worker_process import JobsRefused, Worker, WorkerDown, now
from raftchaos.scan.worker_trial_runner import WorkerTrialRunner

log = logging.getLogger(__name__)

_QUEUE_LIBRARIES: Final = ("celery", "dramatiq", "rq")
"""The libraries for which a report names settings, if the worker's command names them."""
_LAST_LOOK_SECONDS: Final = 1.0
"""How long the scan keeps counting after its last trial, for jobs that are running a second time."""


class _FinishedTrial(NamedTuple):
    result: WorkerTrialResult
    numbers: range
    """The numbers of the trial's jobs."""


class WorkerScanner:
    """The scan of a worker. Call `prepare`, and then `run`.

    Args:
        session: The task on the peer that injects the faults. The caller finishes it.
        command: The worker, which has not been started yet.
        plan: A plan that has a `worker`.
        on_event: Receives the progress.
    """

    def __init__(
        self,
        session: ScanSession,
        command: LoggedCommand,
        jobs: JobTracker,
        plan: ScanPlan,
        on_event: Callable[[ScanEvent], None],
    ) -> None:
        assert plan.worker is not None, "the plan is that of a worker"
        self.error: RaftchaosError | None = None
        """The reason why jobs could no longer be enqueued or counted, if that has ended the scan."""
        self.has_seen_calls = False
        """Whether the worker called a dependency through a proxy while `prepare` gave it jobs."""
        self._settings = plan.worker.settings
        self._budget_seconds = plan.settings.budget_seconds
        self._on_event = on_event
        self._tracer = Tracer(session)
        self._worker = Worker(command, jobs, self._tracer, self._settings.recovery_seconds, plan.start_timeout)
        self._canceled = asyncio.Event()
        self._started_at = now()
        self._dependencies: tuple[Dependency, ...] = ()
        self._pending: deque[WorkerTrial] = deque()
        self._finished: list[_FinishedTrial] = []
        self._refused: list[WorkerTrial] = []
        self._impossible: tuple[NotReached, ...] = ()
        self._announced_findings: set[str] = set()

    async def prepare(self) -> WorkerSpeed:
        """Start the worker, measure it without faults, and plan the trials.

        Raises:
            ScanNotStarted: The worker exits, does not do its jobs, or repeats them although that is forbidden.
            JobLedgerError, JobsRefused: The producer or the source of completions does not work.
            UsageError: The settings name a trial that does not apply to this worker.
        """
        speed = await self._worker.start_and_measure()
        if self._settings.forbids_duplicates:
            self._worker.check_no_duplicates()
        await self._tracer.refresh()
        clients = sorted(self._tracer.clients.values(), key=lambda client: client.proxy)
        self._dependencies = tuple(
            Dependency(client.proxy, client.protocol.value, client.library) for client in clients
        )
        calls = self._tracer.calls_since(0.0)
        self.has_seen_calls = bool(calls)
        schedule = plan_trials(self._dependencies, calls, self._settings)
        if calls:
            _check_selection(self._settings.selection, schedule)
        self._pending += schedule.trials
        self._impossible = schedule.impossible
        return speed

    def cancel(self) -> None:
        """Make `run` stop, and return what it has found so far."""
        self._canceled.set()

    async def run(self, speed: WorkerSpeed) -> ScanResult:
        """Run the trials, and return the result. It is partial if the scan is canceled, halted or out of time."""
        self._on_event(WorkerMeasured(self._dependencies, speed.jobs_per_second, speed.backlog))
        stopped_by = await run_within_budget(self._scan(speed), self._canceled, self._budget_seconds, self._tracer)
        results = self._results()
        conclusions = self._judge(results)
        unfinished = [not_reached(trial, stopped_by) for trial in self._pending] if stopped_by else []
        trial_jobs = sum(result.enqueued for result in results)
        return ScanResult(
            dependencies=self._dependencies,
            findings=conclusions.findings,
            passed=conclusions.passed,
            not_reached=(*conclusions.not_reached, *self._impossible, *unfinished),
            trials=len(results),
            duration_seconds=now() - self._started_at,
            stopped_by=stopped_by or conclusions.inconclusive_because,
            worker=ScannedWorker(
                jobs_per_second=speed.jobs_per_second,
                baseline_jobs=self._worker.ledger.summarize(now()).accepted - trial_jobs,
                library=_queue_library(self._worker.command.arguments),
                trials=results,
            ),
        )

    async def _scan(self, speed: WorkerSpeed) -> NotReachedReason | None:
        """Run all trials, and return None, or the reason why that is impossible."""
        protocols = {dependency.name: dependency.protocol for dependency in self._dependencies}
        runner = WorkerTrialRunner(self._worker, self._tracer, speed, protocols, self._settings.recovery_seconds)
        planned_count = len(self._pending)
        try:
            while self._pending:
                self._on_event(WorkerTrialStarted(self._pending[0], planned_count - len(self._pending), planned_count))
                await self._run_next_trial(runner)
            await self._take_last_look(runner)
        except WorkerDown:
            return NotReachedReason.SERVICE_DOWN
        except (JobLedgerError, JobsRefused) as error:
            self.error = error
            return NotReachedReason.CANNOT_COUNT_JOBS
        except ScanEnded:
            return NotReachedReason.CANCELED
        return None

    async def _run_next_trial(self, runner: WorkerTrialRunner) -> None:
        trial = self._pending[0]
        first_number = self._worker.next_number
        if not await runner.prepare(trial):
            await self._blame_previous_trial(runner, first_number)
            return
        try:
            result = await runner.run(trial)
        except (UsageError, FaultRefused) as error:
            log.warning("The trial %s was skipped: %s", trial.name, error.message)
            await self._tracer.revert_all()
            self._refused.append(self._pending.popleft())
            return
        self._finished.append(_FinishedTrial(result, self._worker.numbers_from(first_number)))
        self._pending.popleft()
        if result.has_damage:
            await self._replace_worker()
        self._announce_findings()

    async def _replace_worker(self) -> None:
        """Replace a worker that the latest trial has damaged, so that the next one inherits no dead thread or buffer.

        The backlog of a stalled worker is a finding of its own only if the new worker does not do it either.
        """
        worker = self._worker
        result, numbers = self._finished[-1]
        await worker.replace()
        if result.worker is WorkerState.STALLED:
            await worker.wait_until(lambda: not worker.ledger.backlog(numbers))

    async def _blame_previous_trial(self, runner: WorkerTrialRunner, first_number: int) -> None:
        """Record that the worker has failed after it had seemed to recover. The jobs since then join that trial."""
        worker = self._worker
        await self._tracer.revert_all()
        if not self._finished or self._finished[-1].result.has_damage:
            raise WorkerDown  # This worker has never met a fault.
        previous, numbers = self._finished[-1]
        exit_code = worker.command.exit_code()
        waited_seconds = self._settings.recovery_seconds
        if exit_code is not None:
            waited_seconds = (await runner.wait_for_recovery(first_number)).waited_seconds
        numbers = worker.numbers_from(numbers.start)
        summary = worker.ledger.summarize(now(), numbers)
        result = replace(
            previous,
            enqueued=summary.accepted,
            not_done=summary.not_done.count,
            not_done_examples=summary.not_done.examples,
            waited_seconds=waited_seconds,
            worker=WorkerState.STALLED if exit_code is None else WorkerState.EXITED,
            exit_code=exit_code,
        )
        self._finished[-1] = _FinishedTrial(result, numbers)
        await self._replace_worker()
        self._announce_findings()

    async def _take_last_look(self, runner: WorkerTrialRunner) -> None:
        """Keep counting for a while. A job that was done but not acknowledged comes back only when its lease ends."""
        worker = self._worker
        end = now() + (self._settings.recovery_seconds if self._settings.forbids_duplicates else _LAST_LOOK_SECONDS)
        while now() < end and worker.command.exit_code() is None:
            await worker.poll()
        if self._settings.forbids_duplicates:
            worker.check_completions()
        if worker.command.exit_code() is not None:
            await self._blame_previous_trial(runner, worker.next_number)

    def _results(self) -> tuple[WorkerTrialResult, ...]:
        """Return the results of the trials, with what has happened to their jobs since they ended."""
        results = []
        for index, (result, numbers) in enumerate(self._finished):
            done_later = max(0, result.not_done - self._worker.ledger.backlog(numbers))
            results.append(replace(result, done_later=done_later, done_twice=self._count_duplicates(index)))
        return tuple(results)

    def _count_duplicates(self, trial_index: int) -> int:
        """Count the repeated jobs of a trial, including the jobs that belong to no trial and that it may have hit."""
        worker = self._worker
        if worker.jobs.reader.has_gaps:  # A file that was rewritten repeats completions that had already been read.
            return 0
        boundaries = [*(finished.numbers.start for finished in self._finished), worker.next_number]
        if self._settings.forbids_duplicates:  # Then `prepare` has made sure that no job was repeated without a fault.
            boundaries[0] = 1
        numbers = range(boundaries[trial_index], boundaries[trial_index + 1])
        return worker.ledger.summarize(now(), numbers).done_twice.count

    def _judge(self, results: Sequence[WorkerTrialResult]) -> WorkerConclusions:
        settings = self._settings
        if self._worker.jobs.reader.has_gaps:  # Duplicates cannot be counted, so their check must not pass either.
            settings = dataclasses.replace(settings, forbids_duplicates=False)
        return judge_trials(results, settings, self._refused)

    def _announce_findings(self) -> None:
        for finding in self._judge(self._results()).findings:
            if finding.fingerprint not in self._announced_findings:
                self._announced_findings.add(finding.fingerprint)
                self._on_event(FindingConfirmed(finding))


def _check_selection(selection: Sequence[str], schedule: WorkerSchedule) -> None:
    """Raise `UsageError` for the name of a trial that does not exist. A kind of fault need not apply to each worker."""
    for selector in selection:
        if selector not in list(WorkerFault) and not any(trial.matches(selector) for trial in schedule.trials):
            names = dict.fromkeys(trial.name for trial in (*schedule.trials, *schedule.unselected))
            raise UsageError(f"this worker has no trial {selector!r}", hint=f"its trials are: {', '.join(names)}")


def _queue_library(command: Sequence[str]) -> str:
    words = map(os.path.basename, command)
    return next((word for word in words if word in _QUEUE_LIBRARIES), "")

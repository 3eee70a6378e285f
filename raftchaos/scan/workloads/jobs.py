"""The workload of a worker: measure it, give each trial jobs of its own, and keep counting them until the end.

Jobs are numbered from 1, and each trial owns a range of numbers. The result of a finished trial can still change:

- Its jobs may be done late, or a second time. `_results` therefore counts them anew at each call.
- The worker may exit or stall only afterwards. `_blame_previous_trial` then replaces the stored result.

After each trial and at the end, the results that have changed are reported as noticed later.
"""

import contextlib
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.common.errors import RaftchaosError, UsageError
from raftchaos.probes.jobs.errors import JobLedgerError
from raftchaos.probes.jobs.tracker import JobTracker
from raftchaos.proxy.results.calls import Call, CallOutcome
from raftchaos.scan.checks.framework.check import JobCheck, Judgment, Weakness
from raftchaos.scan.history.jobs import (
    ScannedWorker,
    WorkerFault,
    WorkerState,
    WorkerTrial,
    WorkerTrialResult,
    inconclusive_reason,
)
from raftchaos.scan.inputs.plan import ScanPlan
from raftchaos.scan.model.cases import Gap, ScanStopped, Site
from raftchaos.scan.model.profiles import call_key
from raftchaos.scan.planning.worker_trials import (
    QUIET_SECONDS,
    DependencyUse,
    WorkerSchedule,
    find_job_dependencies,
    find_job_writes,
    plan_trials,
)
from raftchaos.scan.procedures.backlog import WorkerTrialRunner
from raftchaos.scan.procedures.events import Malfunction, NoticedLater, Ran, Started
from raftchaos.scan.procedures.worker import JobsRefused, Worker, now
from raftchaos.scan.proxies.session import ScanSession
from raftchaos.scan.proxies.tracer import Tracer
from raftchaos.scan.results.finding_details import TimelineEvent
from raftchaos.scan.results.progress import ScanEvent, WorkerMeasured
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.targets.base import WorkerTarget
from raftchaos.scan.targets.traffic_guard import TrafficGuard
from raftchaos.scan.wording.sentences import site_label
from raftchaos.scan.workloads.base import EvidenceSource, Planner, Workload
from raftchaos.scan.workloads.guesses import unknown_tables
from raftchaos.scan.workloads.judging import judge_worker

_ACKNOWLEDGMENT_SECONDS: Final = 0.25
"""The time after a job is done in which the calls of the worker may still belong to it."""
_FINAL_COUNT_SECONDS: Final = 1.0
"""How long the scan keeps counting after its last trial, for jobs that are running a second time."""


class _FinishedTrial(NamedTuple):
    result: WorkerTrialResult
    job_numbers: range


class JobPlanner(Planner[JobCheck, WorkerTrial]):
    """Every check gets the same trial at each site of a worker."""

    def __init__(self) -> None:
        self.plans: dict[Site, WorkerTrial | Gap] = {}

    def sites(self) -> Iterable[Site]:
        return self.plans

    def plan(self, check: JobCheck, site: Site) -> Iterable[WorkerTrial | Gap]:
        return [self.plans[site]]


class JobEvidence(EvidenceSource[WorkerTrialResult]):
    """The timelines that were taken at the end of a worker's trials."""

    def __init__(self, tracer: Tracer) -> None:
        super().__init__(tracer)
        self.recorded_timelines: dict[bytes, Sequence[TimelineEvent]] = {}

    def timelines(
        self, history: WorkerTrialResult, weakness: Weakness
    ) -> tuple[Sequence[TimelineEvent], Sequence[TimelineEvent]]:
        """Return only the events of the trial. Its calls before the fault show how jobs are normally done."""
        return self.recorded_timelines[history.trial.key], ()


class JobWorkload(Workload[JobCheck, WorkerTrial, WorkerTrialResult]):
    """The jobs of a worker. Call `prepare` before the engine runs.

    Args:
        session: The session that injects the faults.
        command: The worker, which has not been started yet.
        plan: A plan that has a `worker`.
        on_event: Receives the progress.
    """

    planner: JobPlanner
    evidence: JobEvidence

    def __init__(
        self,
        session: ScanSession,
        command: WorkerTarget,
        jobs: JobTracker,
        plan: ScanPlan,
        on_event: Callable[[ScanEvent], None],
    ) -> None:
        assert plan.worker is not None, "the plan is that of a worker"
        self.tracer = Tracer(session)
        self.error: RaftchaosError | None = None
        """The reason why jobs could no longer be enqueued or counted, if that has ended the scan."""
        self.has_seen_calls = False
        """Whether the worker called a dependency through a proxy while `prepare` gave it jobs."""
        self._settings = plan.worker.settings
        self._scan_settings = plan.settings
        self._on_event = on_event
        self._worker = Worker(command, jobs, self.tracer, self._settings.recovery_seconds, plan.start_timeout)
        self._started_at = now()
        self.planner = JobPlanner()
        self.evidence = JobEvidence(self.tracer)
        self._reported_results: dict[bytes, WorkerTrialResult] = {}
        self._finished: list[_FinishedTrial] = []

    async def prepare(self, guard: TrafficGuard) -> None:
        """Start the worker, measure it without faults, and plan the trials.

        Raises:
            ScanNotStarted: The worker exits, does not do its jobs, or repeats them although that is forbidden.
                Or `guard` refuses what it sends to other machines.
            JobLedgerError, JobsRefused: The producer or the source of completions does not work.
            UsageError: The settings name a trial that does not apply to this worker.
        """
        self._speed = await self._worker.start_and_measure(guard)
        if self._settings.forbids_duplicates:
            self._worker.check_no_duplicates()
        await self.tracer.refresh()
        dependencies = self.evidence.dependencies()
        calls = self.tracer.calls_since(0.0)
        for event in unknown_tables(self._settings.tables, calls):
            self._on_event(event)
        use = await self._watch_idle_worker(calls)
        self._subscriptions = use.subscriptions
        self.has_seen_calls = bool(calls or use.subscriptions)
        schedule = plan_trials(dependencies, calls, self._settings, use)
        if self.has_seen_calls:
            _check_selection(self._settings.selection, schedule)
        self.planner.plans = {**{trial.site: trial for trial in schedule.trials}, **schedule.impossible}
        protocols = {dependency.name: dependency.protocol for dependency in dependencies}
        self._runner = WorkerTrialRunner(self._worker, self.tracer, self._speed, protocols, use, self._scan_settings)

    async def _watch_idle_worker(self, busy_calls: Sequence[Call]) -> DependencyUse:
        tracer = self.tracer
        busy_subscriptions = tracer.background.subscriptions
        await tracer.watch(_ACKNOWLEDGMENT_SECONDS)
        tracer.forget()
        await tracer.watch(QUIET_SECONDS)
        idle_calls = tracer.calls_since(0.0)
        uncalled = tracer.clients.keys() - {call.proxy for call in idle_calls}
        return DependencyUse(
            usual_calls=set(map(call_key, (*busy_calls, *idle_calls))),
            job_writes=find_job_writes(busy_calls, idle_calls),
            job_dependencies=find_job_dependencies(
                busy_calls, [*idle_calls, *tracer.background.subscriptions.values()]
            ),
            subscriptions=[
                key
                for key, call in tracer.background.subscriptions.items()
                if key in busy_subscriptions and call.outcome is CallOutcome.ANSWERED  # A blocking fetch is pending.
            ],
            unused_while_idle=[name for name in uncalled if not tracer.open_connections(name)],
        )

    async def learn(self) -> bool:
        """Announce what `prepare` has measured, and return False."""
        dependencies = self.evidence.dependencies()
        self._on_event(WorkerMeasured(dependencies, self._speed.jobs_per_second, self._speed.backlog))
        return False

    async def run(self, batch: Sequence[WorkerTrial], *, is_suspect: bool = False) -> None:
        (trial,) = batch
        first_number = self._worker.next_number
        await self.listener.report(Started((trial,)))
        async with self._counting_jobs():
            if not await self._runner.prepare(trial):
                await self._blame_previous_trial(first_number)
                return
            result = await self._runner.run(trial)
            self.evidence.recorded_timelines[trial.key] = self.tracer.timeline()
            self._finished.append(_FinishedTrial(result, self._worker.numbers_from(first_number)))
            if result.has_damage:
                await self._replace_worker()
            self._reported_results[trial.key] = self._results()[-1]
            await self.listener.report(Ran(self._reported_results[trial.key]))

    async def check_health(self, earlier: Malfunction | None = None, *, is_final: bool = False) -> None:
        if is_final:
            async with self._counting_jobs():
                await self._count_after_last_trial()

    def judge(self, check: JobCheck, history: WorkerTrialResult) -> Judgment:
        return judge_worker(check, history, self._settings)

    def complete(self, result: ScanResult) -> ScanResult:
        trials = self._results()
        baseline_jobs = self._worker.ledger.summarize().accepted - sum(trial.enqueued for trial in trials)
        return replace(
            result,
            duration_seconds=now() - self._started_at,
            stopped_by=result.stopped_by or inconclusive_reason(trials),
            worker=ScannedWorker(
                jobs_per_second=self._speed.jobs_per_second,
                baseline_jobs=baseline_jobs,
                forbids_duplicates=self._settings.forbids_duplicates,
                trials=trials,
            ),
        )

    @contextlib.asynccontextmanager
    async def _counting_jobs(self) -> AsyncIterator[None]:
        """Report the results that change within the block, and stop the scan if jobs cannot be enqueued or counted."""
        try:
            yield
        except (JobLedgerError, JobsRefused) as error:
            self.error = error
            raise ScanStopped(Gap.CANNOT_COUNT_JOBS) from error
        finally:
            for result in self._results():
                if result != self._reported_results.get(result.trial.key):
                    self._reported_results[result.trial.key] = result
                    await self.listener.report(NoticedLater(result))

    async def _replace_worker(self) -> None:
        """Replace a worker that the latest trial has damaged, so that the next one inherits no dead thread or buffer.

        The backlog of a stalled worker is a finding of its own only if the new worker does not do it either.
        """
        worker = self._worker
        result, numbers = self._finished[-1]
        await worker.replace(self._subscriptions)
        if result.worker is WorkerState.STALLED:
            await worker.wait_until(lambda: not worker.ledger.backlog(numbers))

    async def _blame_previous_trial(self, first_number: int) -> None:
        """Record that the worker has failed after it had seemed to recover. The jobs since then join that trial."""
        worker = self._worker
        await self.tracer.revert_all()
        if not self._finished or self._finished[-1].result.has_damage:
            raise ScanStopped(Gap.SERVICE_DOWN)  # This worker has never met a fault.
        previous, numbers = self._finished[-1]
        exit_code = worker.command.exit_code()
        waited_seconds = self._settings.recovery_seconds
        if exit_code is not None:
            waited_seconds = (await self._runner.wait_for_recovery(first_number)).waited_seconds
        numbers = worker.numbers_from(numbers.start)
        summary = worker.ledger.summarize(numbers)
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

    async def _count_after_last_trial(self) -> None:
        """Keep counting for a while. A job that was done but not acknowledged comes back only when its lease ends."""
        worker = self._worker
        end = now() + (self._settings.recovery_seconds if self._settings.forbids_duplicates else _FINAL_COUNT_SECONDS)
        while now() < end and worker.command.exit_code() is None:
            await worker.poll()
        if self._settings.forbids_duplicates:
            worker.check_completions()
        if worker.command.exit_code() is not None:
            await self._blame_previous_trial(worker.next_number)

    def _results(self) -> tuple[WorkerTrialResult, ...]:
        """Return the results of the trials, with what has happened to their jobs since they ended."""
        results = []
        for index, (result, numbers) in enumerate(self._finished):
            done_later = max(0, result.not_done - self._worker.ledger.backlog(numbers))
            results.append(
                replace(
                    result,
                    done_later=done_later,
                    done_twice=self._count_duplicates(index),
                    are_duplicates_counted=not self._worker.jobs.reader.has_gaps,
                )
            )
        return tuple(results)

    def _count_duplicates(self, trial_index: int) -> int:
        """Count the repeated jobs of a trial, including the jobs that belong to no trial and that it may have hit."""
        worker = self._worker
        if worker.jobs.reader.has_gaps:
            return 0
        boundaries = [*(finished.job_numbers.start for finished in self._finished), worker.next_number]
        if self._settings.forbids_duplicates:  # Then `prepare` has made sure that no job was repeated without a fault.
            boundaries[0] = 1
        numbers = range(boundaries[trial_index], boundaries[trial_index + 1])
        return worker.ledger.summarize(numbers).done_twice.count


def _check_selection(selection: Sequence[str], schedule: WorkerSchedule) -> None:
    """Raise `UsageError` for the name of a trial that does not exist. A kind of fault need not apply to each worker."""
    for selector in selection:
        if selector not in list(WorkerFault) and not any(trial.matches(selector) for trial in schedule.trials):
            names = dict.fromkeys(site_label(trial.site) for trial in (*schedule.trials, *schedule.unselected))
            raise UsageError(f"this worker has no trial {selector!r}", hint=f"its trials are: {', '.join(names)}")

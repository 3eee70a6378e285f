"""Runs the loop of a scan within its time, and derives the result from the log, however the loop has ended.

The trials of a service's deployment come last, in a loop of their own. A start would erase whatever damage the trials
of the requests have left, and its plan needs their finished matrix.
"""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Iterable, Sequence
from typing import Any, Final

from msgspec.structs import replace

from raftchaos.scan.checks.framework.check import BaseCheck, DeploymentCheck
from raftchaos.scan.engine.context import ScanContext
from raftchaos.scan.engine.coverage import Coverage
from raftchaos.scan.engine.finding_details import DetailCollector
from raftchaos.scan.engine.findings import suspicions_of
from raftchaos.scan.engine.loop import SPARE_TIME_MARGIN, TrialLoop
from raftchaos.scan.engine.progress import FindingAnnouncer
from raftchaos.scan.engine.suspects import trials_to_run_alone
from raftchaos.scan.engine.trial_log import conclude
from raftchaos.scan.model.accepted_entries import Acceptance
from raftchaos.scan.model.cases import AnyHistory, Case, CaseStatus, Gap, GapKind, ScanStopped
from raftchaos.scan.proxies.session import ScanEnded
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.recording.entries import Occasion
from raftchaos.scan.results.finding_details import NoLocation
from raftchaos.scan.results.progress import ScanEvent
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.results.same_cause import with_joined_fingerprints
from raftchaos.scan.results.scan_result import ScanResult, main_ending, severity_rank
from raftchaos.scan.workloads.base import Workload

_LOCATING_SECONDS: Final = 30.0
"""The time for all source locations, in addition to the budget. Each takes about half a second."""
_ALLOWS_DEPLOYMENT: Final = (None, Gap.CHECK_FAILED, Gap.UNEXPLAINED_DAMAGE, Gap.OUT_OF_TIME)
_MIN_DEPLOYMENT_SHARE: Final = 0.15
"""A pass needs the start and the stop, but not every call. In Kinto and django-oscar, they take 12% of a scan."""
_MAX_DEPLOYMENT_SHARE: Final = 0.3
_DEPLOYMENT_FACTOR: Final = 3.0
"""Like learning, those trials send every request several times. In MWDB, they take over twice as long as that."""


def deployment_seconds(budget_seconds: float, learning_seconds: float) -> float:
    """Return the part of a scan's time that the calls must leave to the starts and the stop."""
    expected_seconds = max(_MIN_DEPLOYMENT_SHARE * budget_seconds, _DEPLOYMENT_FACTOR * learning_seconds)
    return min(expected_seconds, _MAX_DEPLOYMENT_SHARE * budget_seconds)


def budget_for(trial_seconds: float, learning_seconds: float) -> float:
    """Return the shortest budget that leaves this much time besides its `deployment_seconds`."""
    seconds = max(trial_seconds / (1 - _MIN_DEPLOYMENT_SHARE), trial_seconds + _DEPLOYMENT_FACTOR * learning_seconds)
    return min(seconds, trial_seconds / (1 - _MAX_DEPLOYMENT_SHARE))


class Engine:
    """Runs the trials that checks plan for a workload, and then those of its deployment.

    Args:
        checks: Checks of the kind that the workload takes and, if it has a deployment, checks of that.
        budget_seconds: The time after which the remaining cases are not tested.
        on_event: Receives the progress.
        replay: The only trial to run. Its check must be among `checks`.
        collector: Gathers the logs and the source locations of findings.
        on_history: Receives each history before it is judged, in order to record it.
        acceptance: The accepted findings, which save no trials of the requests that they do not cover.
    """

    def __init__(
        self,
        workload: Workload[Any, Any, Any],
        checks: Sequence[BaseCheck],
        budget_seconds: float,
        on_event: Callable[[ScanEvent], None] = lambda event: None,
        replay: Replay | None = None,
        collector: DetailCollector | None = None,
        on_history: Callable[[AnyHistory, Occasion], None] = lambda history, occasion: None,
        acceptance: Acceptance | None = None,
    ) -> None:
        self._cancelled = asyncio.Event()
        self.end_error: ScanEnded | None = None
        """The reason why the scan has lost its faults or its trace, if that has ended the trials."""
        self._context = ScanContext(
            budget_seconds=budget_seconds,
            acceptance=acceptance or Acceptance(),
            on_event=on_event,
            on_history=on_history,
            collector=collector or DetailCollector(),
            announcer=FindingAnnouncer(on_event),
            reserved_seconds=self._reserved_seconds,
            later_seconds=self._later_seconds,
        )
        self._is_replay = replay is not None
        own_checks = [check for check in checks if not isinstance(check, DeploymentCheck)]
        deployment_checks = [check for check in checks if isinstance(check, DeploymentCheck)]
        if replay is not None:
            deployment_checks = [check for check in deployment_checks if check.name == replay.check]
        self._deployment_loop: TrialLoop | None = None
        if deployment_checks and workload.deployment is not None:
            workload.planner.precedes_deployment = True
            self._deployment_loop = TrialLoop(workload.deployment, deployment_checks, replay, self._context)
            if replay is not None:  # Without checks, the first loop only fills the matrix.
                own_checks = []
                replay = None
        self._first_loop = TrialLoop(workload, own_checks, replay, self._context)

    def cancel(self) -> None:
        """Make `run` stop, and return what it has found so far."""
        self._cancelled.set()

    async def run(self) -> ScanResult:
        """Scan, revert all faults, and return the result. It is partial after a cancellation or a timeout."""
        self._context.deadline = now() + self._context.budget_seconds
        first = await self._run_loop(self._first_loop)
        if self._deployment_loop is None:
            return first
        may_go_on = first.stopped_by in _ALLOWS_DEPLOYMENT
        result = _join(first, await self._run_loop(self._deployment_loop, None if may_go_on else first.stopped_by))
        if not first.missing_seconds or self._is_replay:
            return result
        # The requests must leave time to the deployment, even if that will not use all of it.
        request_seconds = first.duration_seconds + first.missing_seconds
        needed_seconds = budget_for(request_seconds, self._context.learning_seconds)
        if self._first_loop.agenda.postponed:
            needed_seconds = max(needed_seconds, request_seconds + SPARE_TIME_MARGIN * self._later_seconds())
        return replace(result, missing_seconds=max(result.missing_seconds, needed_seconds - result.duration_seconds))

    def _reserved_seconds(self) -> float:
        if self._deployment_loop is None or self._is_replay:
            return 0.0
        return deployment_seconds(self._context.budget_seconds, self._context.learning_seconds)

    def _later_seconds(self) -> float:
        return 0.0 if self._deployment_loop is None else self._deployment_loop.workload.planner.guess_seconds()

    async def _run_loop(self, loop: TrialLoop, stopped_by: Gap | None = None) -> ScanResult:
        """Run a loop and return its result. If the scan has been stopped already, its cases are only listed."""
        context = self._context
        started_at = now()
        if stopped_by is None:
            stopped_by = await self._run_within(context.remaining_seconds, loop.run(), loop)
        try:
            await loop.workload.tracer.verify()
        except ScanStopped as stop:
            stopped_by = stop.reason
        if context.announcer.unannounced:
            context.announcer.announce(loop.findings())
        if stopped_by is not None:  # The trials that would have followed must count as not tested.
            await loop.agenda.plan()
        await self._locate_findings(loop, stopped_by)
        result = self._result_of(loop, stopped_by, now() - started_at)
        return loop.workload.complete(loop.agenda.complete(result))

    async def _locate_findings(self, loop: TrialLoop, stopped_by: Gap | None) -> None:
        """Give the findings of a loop their source locations, or the reasons why they have none."""
        collector = self._context.collector
        findings = loop.findings()
        fingerprints = [finding.fingerprint for finding in findings]
        # The line of a variant may show that it has another cause.
        fingerprints += [variant.fingerprint for finding in findings for variant in finding.variants]
        if fingerprints and stopped_by not in (Gap.CANCELLED, Gap.SIDECAR_FAILED):
            located_at = now()
            stopped_by = await self._run_within(_LOCATING_SECONDS, collector.locate(fingerprints), loop)
            self._context.deadline += now() - located_at
        is_stopped = stopped_by not in (None, Gap.OUT_OF_TIME)
        collector.end_search(NoLocation.SCAN_STOPPED if is_stopped else NoLocation.OUT_OF_TIME)

    async def _run_within(self, seconds: float, work: Coroutine[None, None, None], loop: TrialLoop) -> Gap | None:
        """Do some work, and revert its faults. Return the reason why it has not come to its end, or None."""
        task = asyncio.create_task(work)
        cancellation = asyncio.create_task(self._cancelled.wait())
        try:
            if seconds > 0 and not self._cancelled.is_set():
                await asyncio.wait([task, cancellation], timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        finally:
            task.cancel()
            cancellation.cancel()
            await asyncio.wait([task, cancellation])
            with contextlib.suppress(ScanEnded):  # The faults end with their lease in that case.
                await loop.workload.tracer.revert_all()
        if task.cancelled():
            return Gap.CANCELLED if self._cancelled.is_set() else Gap.OUT_OF_TIME
        try:
            task.result()
        except ScanStopped as stop:
            return stop.reason
        except ScanEnded as error:
            self.end_error = error
            return Gap.CANCELLED
        return None

    def _result_of(self, loop: TrialLoop, stopped_by: Gap | None, duration_seconds: float) -> ScanResult:
        context = self._context
        workload = loop.workload
        open_suspects = {suspect.trial.key for suspect in trials_to_run_alone(loop.open_entries())}
        conclusions = conclude(loop.log, open_suspects)
        unfinished = stopped_by or Gap.CANCELLED
        coverage = Coverage(loop.agenda.plans, conclusions, unfinished)
        cases = coverage.cases()
        is_verified = workload.has_verification and any(check.judges_verification for check in workload.planner.judges)
        dependencies = workload.evidence.dependencies()
        findings = loop.findings()
        suspicions = suspicions_of(conclusions, dependencies, context.errors, unfinished)
        dependencies_with_faults = loop.screening.dependencies_with_faults
        if context.errors.failed_checks:
            stopped_by = main_ending(stopped_by, Gap.CHECK_FAILED)
        return ScanResult(
            dependencies=dependencies,
            findings=findings,
            announced=context.announcer.announced,
            cases=with_joined_fingerprints(cases, findings),
            suspicions=suspicions,
            sites=coverage.sites(workload.planner, is_verified=is_verified),
            missed_trials=coverage.missed_trials(workload.planner),
            decided_trials=coverage.decided_trials(),
            dependencies_with_faults=tuple(sorted(dependencies_with_faults)),
            dependencies_without_faults=tuple(sorted(_dependencies_in_use(cases) - dependencies_with_faults)),
            trials=len(loop.screening.attempts),
            duration_seconds=duration_seconds,
            missing_seconds=loop.progress.missing_seconds(),
            stopped_by=stopped_by,
        )


def _dependencies_in_use(cases: Iterable[Case]) -> set[str]:
    """Return the dependencies that have a call or an event to which a check applies."""
    dependencies = set()
    for case in cases:
        is_possible = case.gap_kind is not GapKind.OUT_OF_SCOPE or case.reason == Gap.COLD_CALL
        has_call_or_event = bool(case.site.dependency and (case.site.call or case.site.event))
        if is_possible and has_call_or_event and case.status is not CaseStatus.NOT_APPLICABLE:
            dependencies.add(case.site.dependency)
    return dependencies


def _join(first: ScanResult, second: ScanResult) -> ScanResult:
    """Return the result of the requests together with that of the deployment."""
    findings = sorted((*first.findings, *second.findings), key=lambda finding: severity_rank(finding.severity))
    return replace(
        first,
        findings=tuple(findings),
        announced=second.announced,
        decided_trials=(*first.decided_trials, *second.decided_trials),
        suspicions=(*first.suspicions, *second.suspicions),
        cases=(*first.cases, *second.cases),
        sites=(*first.sites, *second.sites),
        missed_trials=(*first.missed_trials, *second.missed_trials),
        is_replay=second.is_replay,
        has_replayed_finding=second.has_replayed_finding,
        restarts=second.restarts,
        refusals=second.refusals,
        trials=first.trials + second.trials,
        duration_seconds=first.duration_seconds + second.duration_seconds,
        missing_seconds=first.missing_seconds + second.missing_seconds,
        stopped_by=main_ending(first.stopped_by, second.stopped_by),
    )

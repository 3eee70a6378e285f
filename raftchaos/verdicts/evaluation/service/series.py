"""The records of one `service` probe in one task, and their judgment in the terms of the evaluator."""

from bisect import insort
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state.damage import (
    MAX_DEFECTS,
    Damage,
    DamageKey,
    Defect,
    Dismissal,
    DismissalKey,
    StoppedWork,
    StoredDamage,
    short_name,
)
from raftchaos.cluster.state.execution import ExecutionState
from raftchaos.cluster.state.runs import Run, Survival
from raftchaos.cluster.state.tasks import Task
from raftchaos.common import limits
from raftchaos.common.records.record import MAX_INT64
from raftchaos.experiments.reasons.observations import (
    NoNodeCanProbe,
    Observation,
    ProbeCouldNotRun,
    ProbeNotReported,
)
from raftchaos.experiments.reasons.service import ServiceCause, ServiceFinding, ServiceResult
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.spec.registry import traits_of
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.measurements.probe_failures import ProbeFailure, ServiceNotObservable
from raftchaos.probes.catalog.http_requests import split_origin
from raftchaos.probes.results.service_activity import MAX_BASELINE_SECONDS, size_class
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedProbe
from raftchaos.probes.spec.write_audit import RECORD_PLACEHOLDER
from raftchaos.verdicts.evaluation.expectation_status import ExpectationStatus
from raftchaos.verdicts.evaluation.probe_series import ProbeSeries
from raftchaos.verdicts.evaluation.recovery import until_recovered_limit_ms
from raftchaos.verdicts.evaluation.samples import ProbeSample
from raftchaos.verdicts.evaluation.service import marks, pod_causes
from raftchaos.verdicts.evaluation.service.dependency_failure import is_dependency_failing
from raftchaos.verdicts.evaluation.service.judge import BaselineMemo, Judgment, judge_service
from raftchaos.verdicts.evaluation.service.records import (
    Body,
    CheckEvidence,
    Expectations,
    FaultPeriod,
    PeriodKind,
    Second,
    WatchedService,
    between,
)
from raftchaos.verdicts.evaluation.service.tallies import SecondTally, tally_seconds
from raftchaos.verdicts.evaluation.windows import FaultWindow

_MAX_INSTANCES: Final = 64
_MAX_SECONDS: Final = 3600
"""The most records of one instance. Beyond that, the oldest after the baseline are dropped."""
_SECONDS_PER_JUDGMENT: Final = 300
"""The work of a judgment grows with the records, so it waits for one more new record per this many old ones."""
_JUDGMENTS_PER_SECOND: Final = 8
_MAX_SKIPPED_SECONDS: Final = 3
"""An older judgment would miss a relapse within the time for which a recovery is confirmed."""
_REPORT_TIMEOUT_SECONDS: Final = limits.NODE_FAILURE_TIMEOUT + 15
"""How long a node may send nothing. Its observer has to start and to find the service."""
_USUAL_ACTIVATION_MS: Final = 1000
"""The time from the grant of a run to the log's record of its start, for which the judge's own margins allow."""
_RESULTS_BY_SEVERITY: Final = (
    ServiceResult.SURVIVED,
    ServiceResult.RESUMED,
    ServiceResult.DEGRADED,
    ServiceResult.UNKNOWN,
    ServiceResult.NOT_RECOVERED,
)
_UNHEALTHY_BASELINE_CAUSES: Final = (ServiceCause.NOT_RUNNING, ServiceCause.FAILING_BEFORE, ServiceCause.STILL_BROKEN)


@dataclass(slots=True)
class _Instance:
    """The records of one instance, and their latest judgment."""

    seconds: list[Second] = field(default_factory=list)
    new_seconds: int = 0
    """The number of records that `judgment` does not cover."""
    inputs: tuple[Sequence[FaultPeriod], Expectations] | None = None
    judgment: Judgment | None = None
    memo: BaselineMemo = field(default_factory=BaselineMemo)


class ServiceSeries(ProbeSeries):
    """The series of a `service` probe. It has no expectations, because `judge_service` takes their place."""

    def __init__(self, probe: ResolvedProbe) -> None:
        super().__init__(probe, list)
        self._instances: dict[tuple[str, str], _Instance] = {}
        """The instances by node and name."""
        self._last_report_ms: dict[str, int] = {}
        self._last_assigned_ms = 0
        self._now_ms = 0
        self._check_bodies: dict[str, list[Body]] = {}
        self._failure_streaks: dict[str, tuple[int, ProbeFailure | None]] = {}
        self._node_beyond_limit: str | None = None
        self._task: Task | None = None
        self._runs: Sequence[Run] = ()
        self.checks = CheckEvidence()
        self.skipped_seconds = 0
        """How many further records a judgment waits for, since the leader has many instances to judge."""
        self.earlier_damage: Mapping[DamageKey, StoredDamage] = {}
        """What earlier tasks had left broken when the first fault began, in any service."""
        self.dismissals: Mapping[DismissalKey, Dismissal] = {}

    def remember(self, state: ExecutionState, task: Task) -> None:
        """Take over what the cluster knows of the services, as of the first fault."""
        self.dismissals = state.dismissals
        if not task.may_have_injected:
            self.earlier_damage = state.damage

    def on_sample(self, now_ms: int, node: str, sample: ProbeSample) -> None:
        self._last_report_ms[node] = now_ms
        activity = sample.service_activity
        if activity is None:
            self.not_run += 1
            streak, _ = self._failure_streaks.get(node, (0, None))
            self._failure_streaks[node] = (streak + 1, sample.failure)
            return
        self._failure_streaks.pop(node, None)
        key = (node, activity.instance)
        if key not in self._instances and len(self._instances) >= _MAX_INSTANCES:
            self._node_beyond_limit = node
            return
        instance = self._instances.setdefault(key, _Instance())
        if instance.seconds and sample.at_ms <= instance.seconds[-1].end_ms:
            return
        instance.seconds.append(Second(sample.at_ms, activity))
        instance.new_seconds += 1
        if activity.pod_incidents:
            instance.judgment = None  # A crash may be waiting for its cause.
        if activity.is_from_earlier_task:
            return
        for route in activity.routes:
            self.total += route.ended
            self.bad += route.ended - route.good

    def on_check(self, name: str, sample: ProbeSample) -> None:
        """Store the size of the body that another probe has got. A watcher of callers leaves that to the main probe."""
        if sample.body_size is not None and self.probe.watch_role is None:
            bodies = self._check_bodies.setdefault(name, [])
            insort(bodies, Body(sample.at_ms + sample.duration_ms, size_class(sample.body_size)))
            if len(bodies) > _MAX_SECONDS:
                del bodies[_MAX_SECONDS // 2]

    def set_runs(self, task: Task, runs: Sequence[Run]) -> None:
        """Store the task and its runs, including those of its redirects."""
        self._task = task
        self._runs = runs

    def update(self, now_ms: int, windows: Sequence[FaultWindow], until_ms: int) -> None:
        self._now_ms = now_ms
        first_fault_ms = min((run.granted_ms for run in self._runs if run.granted_ms), default=MAX_INT64)
        for instance in self._instances.values():
            if len(instance.seconds) > _MAX_SECONDS:
                baseline = between(instance.seconds, 0, first_fault_ms)[-MAX_BASELINE_SECONDS:]
                instance.seconds = [*baseline, *between(instance.seconds, first_fault_ms)[-_MAX_SECONDS // 2 :]]

    def unobservable_reason(self, now_ms: int, nodes: Sequence[str]) -> Observation | None:
        if self._node_beyond_limit is not None:
            failure = ServiceNotObservable(f"one probe can watch at most {_MAX_INSTANCES} instances")
            return ProbeCouldNotRun(self.probe.name, self._node_beyond_limit, 1, failure)
        if nodes or not self._last_assigned_ms:
            self._last_assigned_ms = now_ms
        if now_ms - self._last_assigned_ms > 1000 * _REPORT_TIMEOUT_SECONDS:
            return NoNodeCanProbe(self.probe.name)
        for node in nodes:
            streak, last_failure = self._failure_streaks.get(node, (0, None))
            if streak >= self.probe.failure_threshold:
                return ProbeCouldNotRun(self.probe.name, node, streak, last_failure)
            silent_seconds = (now_ms - self._last_report_ms.setdefault(node, now_ms)) / 1000
            if silent_seconds > _REPORT_TIMEOUT_SECONDS:
                return ProbeNotReported(self.probe.name, node, silent_seconds)
        return None

    def awaits_responses(self, now_ms: int, window: FaultWindow) -> bool:
        return False

    @property
    def allowed_share(self) -> float:
        return 0.0

    def status(self, now_ms: int) -> ExpectationStatus:
        """Return whether the baseline is complete or, after a fault, whether every instance has recovered."""
        judgments = self.judgments()
        objections = [judgment.objection for judgment in judgments if judgment.objection]
        # Only time shows that work has not stopped, so each fault is followed by a wait for the recovery.
        disturbed_until_ms = max((run.ended_ms for run in self._runs if _began_ms(run)), default=0)
        if not objections:
            well_since_ms = max(judgment.well_since_ms for judgment in judgments)
            findings = (judgment.finding for judgment in judgments)
            delays_ms = (
                finding.duration_ms + 1 for finding in findings if finding.cause is ServiceCause.RECOVERED_LATE
            )
            last_unhealthy_ms = disturbed_until_ms + max(delays_ms, default=0)
            return ExpectationStatus(True, healthy_since_ms=well_since_ms, last_unhealthy_ms=last_unhealthy_ms)
        objection = worst_finding(objections)
        if objection.is_failure or objection.cause in _UNHEALTHY_BASELINE_CAUSES:
            return ExpectationStatus(
                False, objection, last_unhealthy_ms=now_ms, breach_interval=(disturbed_until_ms, now_ms)
            )
        has_begun = any(map(_began_ms, self._runs))
        return ExpectationStatus(
            None, objection, last_unhealthy_ms=disturbed_until_ms, needs_more_samples=not has_begun
        )

    def status_under(self, window: FaultWindow, until_ms: int) -> ExpectationStatus:
        """Return whether every instance was well at a time under the faults of a step with `until: recovered`."""
        if window.has_ended:
            judgments = [
                judge_service(between(instance.seconds, 0, until_ms), *self._inputs(node, name, until_ms))
                for (node, name), instance in self._instances.items()
            ]
        else:
            judgments = self.judgments()
        objections = [judgment.objection for judgment in judgments or self.judgments() if judgment.objection]
        if not objections:
            return ExpectationStatus(True, healthy_since_ms=max(judgment.well_since_ms for judgment in judgments))
        objection = worst_finding(objections)
        return ExpectationStatus(False if objection.is_failure else None, objection)

    def tallies(self) -> list[SecondTally]:
        """Return the requests of each instance in each of its seconds, as its judgment counts them."""
        return [
            tally
            for (node, name), instance in self._instances.items()
            for tally in tally_seconds(instance.seconds, *self._inputs(node, name))
        ]

    def keep_alive_ms(self, at_ms: int) -> int | None:
        """Return the longest time that TCP keep-alive needed for the connections to the dependency just then."""
        times_ms = (
            second.link().keep_alive_ms or 0
            for instance in self._instances.values()
            for second in between(instance.seconds, at_ms - 5000, at_ms)
        )
        return max(times_ms, default=0) or None

    def judgments(self) -> list[Judgment]:
        """Return the current judgment of each instance. There is at least one."""
        judgments = []
        for (node, name), instance in self._instances.items():
            faults, expectations = self._inputs(node, name)
            inputs = faults, expectations.lasting_part()
            is_due = instance.new_seconds > len(instance.seconds) // _SECONDS_PER_JUDGMENT + self.skipped_seconds
            if instance.judgment is None or is_due or inputs != instance.inputs:
                judgment = judge_service(instance.seconds, faults, expectations, instance.memo)
                instance.judgment = pod_causes.explain(judgment, instance.seconds, faults)
                instance.inputs = inputs
                instance.new_seconds = 0
            judgments.append(instance.judgment)
        return judgments or [judge_service((), (), Expectations(self.probe.name, self.probe.watched_dependency))]

    def failed_judgments(self) -> list[Judgment]:
        """Return the judgments with a failure under the faults, except a crash whose cause is about to be read."""
        return [
            judgment
            for instance, judgment in zip(self._instances.values(), self.judgments(), strict=False)
            if judgment.failure is not None and not pod_causes.awaits_cause(judgment, instance.seconds, self._now_ms)
        ]

    @property
    def instance_count(self) -> int:
        """The number of instances that have records."""
        return len(self._instances)

    def is_dependency_failing(self) -> bool:
        """Return whether the dependency goes on failing the calls of any instance, now that all faults have ended."""
        runs = [run for run in self._runs if run.active_ms]
        if not runs or self._task is None or not self._task.recovering_since_ms:
            return False
        began_ms = min(map(_began_ms, runs))
        ended_ms = max(run.ended_ms for run in runs)
        return any(is_dependency_failing(each.seconds, began_ms, ended_ms) for each in self._instances.values())

    def damage(self) -> list[Damage]:
        """Return what each instance still lacks, once its time to recover is over."""
        return [
            Damage(
                *self._damage_key(node, name),
                self._short_dependency,
                judgment.damage[:MAX_DEFECTS],
                marks.certainty_of(judgment, self._instances[node, name].seconds),
            )
            for (node, name), judgment in zip(self._instances, self.judgments(), strict=False)
            if judgment.damage
        ]

    def _damage_key(self, node: str, instance_name: str) -> DamageKey:
        return short_name(node), short_name(self.probe.watched_service or ""), short_name(instance_name)

    @property
    def _short_dependency(self) -> str | None:
        dependency = self.probe.watched_dependency
        return None if dependency is None else short_name(dependency)

    def _earlier_defects(self, node: str, instance_name: str) -> tuple[Defect, ...]:
        """Return what an earlier task has left broken in an instance, unless that has been replaced since."""
        stored = self.earlier_damage.get(self._damage_key(node, instance_name))
        if stored is None or marks.is_replaced(self._instances[node, instance_name].seconds, stored.since_ms):
            return ()
        return marks.defects_for(stored, self._short_dependency)

    def _dismissed_work(self, environment: str, node: str, instance_name: str) -> tuple[StoppedWork, ...]:
        service = short_name(self.probe.watched_service or "")
        own = (each for each in self.dismissals.values() if (each.environment, each.service) == (environment, service))
        return marks.dismissed_work(own, self._short_dependency, self._instances[node, instance_name].seconds)

    def _inputs(
        self, node: str, instance_name: str, until_ms: int = MAX_INT64
    ) -> tuple[Sequence[FaultPeriod], Expectations]:
        """Return the faults that an instance had got by `until_ms`, and what is expected of it."""
        task = self._task
        if task is None:
            return (), Expectations(self.probe.name, self.probe.watched_dependency)
        orchestration = task.orchestration
        runs = [run for run in self._runs if 0 < _began_ms(run) <= until_ms]
        if orchestration.mode is CoordinationMode.SEQUENTIAL and any(run.node == node for run in runs):
            runs = [run for run in runs if run.node == node]
        service = self.probe.watched_service
        role = self.probe.watch_role
        is_redirected = bool(orchestration.redirects) and role is None
        watching_probes = len(
            {each.watch_role for each in orchestration.steady_state if each.watched_service == service}
        )
        expectations = Expectations(
            probe=self.probe.name,
            dependency=self.probe.watched_dependency,
            recovery_ms=int(1000 * orchestration.recovery_timeout_seconds),
            tolerated_outage_ms=1000 * self.probe.max_outage_seconds if ProbePhase.CHAOS in self.probe.during else None,
            watcher=None if role is None else WatchedService(service or "", is_caller=role == "caller"),
            has_other_instances=len(self._instances) > 1 or watching_probes > 1,
            checks=self.checks,
            keeps_received_sizes=not is_redirected,
            keeps_sent_sizes=not (is_redirected and Consent.DISABLE_TLS in orchestration.consents),
            unrelated_outage_ms=1000 * self.probe.max_outage_seconds,
            is_last_recovery=task.recovering_since_ms > 0,
            check_bodies=self._check_bodies,
            read_back_prefixes=_read_back_prefixes(task),
            earlier_damage=self._earlier_defects(node, instance_name),
            dismissed_work=self._dismissed_work(orchestration.environment, node, instance_name),
        )
        until_runs = [run for run in runs if run.active_ms and orchestration.step_of(run.id).until_recovered]
        if until_runs:
            last_run = max(until_runs, key=lambda run: run.active_ms)
            keep_alive_ms = self.keep_alive_ms(last_run.active_ms)
            limit_ms = until_recovered_limit_ms(task, orchestration.step_of(last_run.id), keep_alive_ms)
            if last_run.survival is Survival.SURVIVED:
                limit_ms = MAX_INT64  # The run may drain beyond the limit, and what fails then is due to its end.
            expectations = expectations._replace(until_recovered_ms=limit_ms)
        periods = _fault_periods(task, runs, service, node)
        if role is not None:
            restarting_steps = {
                step.name for step in orchestration.steps if step.restarted_services or step.also_restarted
            }
            periods = [_as_met_by_watcher(period, restarting_steps) for period in periods]
        return periods, expectations


def share_leader(all_series: Collection[ServiceSeries]) -> None:
    """Let the instances of a task be judged less often the more there are. A judgment takes tens of milliseconds."""
    instance_count = sum(series.instance_count for series in all_series)
    for series in all_series:
        series.skipped_seconds = min(instance_count // _JUDGMENTS_PER_SECOND, _MAX_SKIPPED_SECONDS)


def _as_met_by_watcher(period: FaultPeriod, restarting_steps: Collection[str]) -> FaultPeriod:
    """Return a period for a service whose own connections get no fault. A restart behind it excuses its answers too."""
    return period._replace(
        kind=PeriodKind.LASTING_ELSEWHERE if period.is_until_recovered else period.kind,
        restarts_service=period.step in restarting_steps,
        breaks_lookups=False,
        spares_new_connections=False,
    )


def _read_back_prefixes(task: Task) -> tuple[str, ...]:
    """Return the beginning of each route from which an audit reads its records back."""
    audits = (load.parameters.audit for load in task.orchestration.load)
    paths = (split_origin(audit.read)[1].partition("?")[0] for audit in audits if audit is not None)
    return tuple(f"GET {path.partition(RECORD_PLACEHOLDER)[0]}" for path in paths)


def _began_ms(run: Run) -> int:
    """Return the time from which a run's faults may have acted, or 0 if they have not."""
    return run.active_ms or (run.granted_ms if run.reason in run_reasons.LATE and not run.id.is_redirect else 0)


def _fault_periods(task: Task, all_runs: Sequence[Run], service: str | None, node: str) -> list[FaultPeriod]:
    """Return the period of each step, each late attempt and each switch, given the runs that may have acted."""
    late_runs = [run for run in all_runs if run.reason in run_reasons.LATE and not run.id.is_redirect]
    runs = [run for run in all_runs if run.active_ms and run not in late_runs]
    runs_by_step: dict[tuple[int, int], list[Run]] = {}
    for run in runs:
        if not run.id.is_redirect:
            runs_by_step.setdefault((run.id.iteration, run.id.step), []).append(run)
    periods = [
        FaultPeriod(task.orchestration.step_of(run.id).name, run.granted_ms, run.ended_ms or MAX_INT64, PeriodKind.LATE)
        for run in late_runs
    ]
    for (_, index), step_runs in runs_by_step.items():
        step = task.orchestration.steps[index]
        # The log records the end of a run slightly after its faults were reverted.
        ends_ms = (
            min(run.ended_ms, run.active_ms + int(1000 * run.duration_seconds)) if run.ended else MAX_INT64
            for run in step_runs
        )
        start_ms = min(run.active_ms for run in step_runs)
        lead_ms = max(0, start_ms - min(run.granted_ms for run in step_runs) - _USUAL_ACTIVATION_MS)
        is_taken_down = service in step.also_restarted and any(run.node == node for run in step_runs)
        period = FaultPeriod(
            step=step.name,
            start_ms=start_ms,
            end_ms=max(ends_ms),
            kind=_period_kind(step),
            lead_ms=lead_ms,
            restarts_service=service in step.restarted_services or is_taken_down,
            breaks_lookups=any(traits_of(fault.type).breaks_lookups for fault in step.faults),
            spares_new_connections=all(traits_of(fault.type).counts_open_connections for fault in step.faults),
            closes_other_links=any(fault.common.reconnected for fault in step.faults),
        )
        periods.append(period)
    periods.sort(key=lambda period: period.start_ms)

    redirects = [run for run in runs if run.id.is_redirect]
    first_step_ms = periods[0].start_ms if periods else MAX_INT64
    if first_redirects := [run for run in redirects if run.active_ms <= first_step_ms]:
        start_ms = min(run.granted_ms for run in first_redirects)
        periods.insert(0, FaultPeriod(None, start_ms, max(run.active_ms for run in first_redirects), PeriodKind.SWITCH))
    if redirects and task.redirect and (start_ms := task.redirect.ending_since_ms):
        end_ms = max(start_ms, *(run.ended_ms or MAX_INT64 for run in redirects))
        periods.append(FaultPeriod(None, start_ms, end_ms, PeriodKind.SWITCH))
    return periods


def _period_kind(step: ResolvedStep) -> PeriodKind:
    if not step.runs_full_duration:
        return PeriodKind.ONE_SHOT
    if not step.until_recovered:
        return PeriodKind.TEMPORARY
    if all(fault.spares_others for fault in step.faults):
        return PeriodKind.INSTANCE_LOST
    uses_proxy = any(fault.is_redirected or fault.common.proxies for fault in step.faults)
    return PeriodKind.OLD_CONNECTIONS_REFUSING if uses_proxy else PeriodKind.OLD_CONNECTIONS_DEAD


def worst_finding(findings: Sequence[ServiceFinding]) -> ServiceFinding:
    """Return a failure if there is one, and otherwise the finding that claims the least."""
    return max(findings, key=lambda finding: (finding.is_failure, _RESULTS_BY_SEVERITY.index(finding.result)))

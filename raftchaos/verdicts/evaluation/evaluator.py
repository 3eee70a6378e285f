"""The leader's evaluation of the health of the services under test, based on the samples that the nodes send.

A task has three phases: the baseline (`ProbePhase.BEFORE`), the faults (`ProbePhase.CHAOS`) and recovery
(`ProbePhase.AFTER`). The planner asks the evaluator three questions:

- Can the task proceed? (`assess_health`)
- Did the service survive a fault window? (`window_outcome`)
- What should be stored in `Task.evaluation` about the whole task? (`evaluate`)

A task lists its probes in `steady_state`.

A one-shot fault is over at once but has lasting effects.

A verdict is based only on the time during which the service was observed. In each fault window the service either broke
or survived, or the outcome is unclear, for example because the step never became active. The outcome is written to the
replicated log as soon as the step has ended.

Each leader creates a new evaluator for its term. The nodes then send all their samples again, so the new leader reaches
the same conclusions as the old one. All times are in milliseconds on the clock that timestamps the replicated log.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.cluster.state.evaluation import BreachLocation, Evaluation, StoredAssertionResult
from raftchaos.cluster.state.execution import ExecutionState
from raftchaos.cluster.state.probe_assignment import ProbeAssignmentCache
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.redirects import SwitchOutcome
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.cluster.state.runs import Run, Survival
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.records.record import MAX_INT64
from raftchaos.experiments.probe_summaries import CountsDuringFaults, StoredProbeSummary
from raftchaos.experiments.reasons.assertions import SuccessRateUnknown
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.observations import NoResponseBaseline, Observation
from raftchaos.experiments.reasons.steady_state import (
    AfterOneShotFault,
    ClientRequestCount,
    ClientSummary,
    Confounded,
    Confounder,
    DuringFaults,
    FaultsStillActive,
    PeriodicOutage,
    PulseWindow,
    StepNeverActive,
)
from raftchaos.experiments.resolved import AssertionKind
from raftchaos.experiments.statuses import ReasonCategory, TaskStatus
from raftchaos.probes.results.response_shapes import TaskBaselines
from raftchaos.probes.spec.resolved import ProbePhase
from raftchaos.proxy.catalog import PROXY_FAULTS
from raftchaos.verdicts.evaluation.active_intervals import merge_intervals
from raftchaos.verdicts.evaluation.audit_reads import without_missing_records
from raftchaos.verdicts.evaluation.causes.confounders import (
    find_confounder,
    find_lost_proxy_process,
    was_active_between,
)
from raftchaos.verdicts.evaluation.causes.overload import HostLoadHistory, explain_slowness, find_slowness
from raftchaos.verdicts.evaluation.expectation_status import ExpectationStatus
from raftchaos.verdicts.evaluation.expectations import Expectation
from raftchaos.verdicts.evaluation.exposure import exposures, summarize_faults
from raftchaos.verdicts.evaluation.late_attempts import LateAttemptOutcome, evaluate_late_attempt
from raftchaos.verdicts.evaluation.probe_series import ProbeSeries
from raftchaos.verdicts.evaluation.reach import ReachAnalysis, ReachResult
from raftchaos.verdicts.evaluation.recovery import (
    RecoveryEvaluation,
    decision_timeout_seconds,
    evaluate_one_shot_recovery,
    evaluate_recovery,
    evaluate_stopped_jobs,
)
from raftchaos.verdicts.evaluation.redirects import Switch, current_switch, evaluate_switch
from raftchaos.verdicts.evaluation.response_times import response_times
from raftchaos.verdicts.evaluation.retry_analysis import FaultPeriod
from raftchaos.verdicts.evaluation.samples import ClientTrafficSource, TaskSample
from raftchaos.verdicts.evaluation.service.checks import gather_check_evidence
from raftchaos.verdicts.evaluation.service.findings import find_service_failure, with_service_finding
from raftchaos.verdicts.evaluation.service.series import share_leader
from raftchaos.verdicts.evaluation.task_monitor import (
    SAMPLE_DELIVERY_SECONDS,
    TaskMonitor,
    WindowEvidence,
    WindowOutcome,
    counts_in_window,
    current_phase,
)
from raftchaos.verdicts.evaluation.traffic import ClientTraffic, summarize_clients
from raftchaos.verdicts.evaluation.until_recovered import outcome_until_recovered
from raftchaos.verdicts.evaluation.window_stats import STABLE_STREAK_MS
from raftchaos.verdicts.evaluation.windows import (
    FaultWindow,
    TaskScope,
    active_intervals_of,
    parallel_steps_windows,
    unevaluated_windows,
    window_since,
    window_since_one_shot,
)
from raftchaos.verdicts.evaluation.write_audit import is_repair

MAX_RECONNECT_WAIT_SECONDS: Final = 30.0
"""The longest wait after the last fault for clients to reopen the connections that they had before the faults."""

_CONFOUNDER_LOOKBACK_MS: Final = 15_000
"""How far to look back for confounders if the start of a breach is unknown, measured from the end of the last fault."""

BASELINE_TIMEOUT_SECONDS: Final = 60.0
"""The time within which a service must be shown to be healthy before the first fault."""

_CLOCK_CORRECTION_MS: Final = 1_000
"""A larger step back means that the clock was set. Log time follows that while no task is unfinished."""


class HealthAssessment(NamedTuple):
    """The consequences of a service's current health for the planner."""

    wait_reason: Observation | FaultsStillActive | None = None
    """The reason why the next fault must wait, or None if it can begin."""
    breach: Explanation | None = None
    """The reason why the task must end, or None if it may continue."""
    is_decided: bool = True
    """Whether the recovery of the service has been observed for long enough."""
    awaits_recovery: bool = False
    """Whether the service may have been unhealthy since the last fault, and its recovery is not evaluated yet."""


class Evaluator:
    """The interface through which the planner learns about the service that a task tests.

    This base class has no samples and never reports a problem. Dry runs use it directly.
    """

    def assess_health(self, task: Task) -> HealthAssessment:
        """Return whether the task may proceed, must wait or must end, given the current health of the service."""
        return HealthAssessment()

    def window_outcome(self, task: Task, window: FaultWindow) -> WindowOutcome | None:
        """Return the outcome of a fault window, or None if it is not decided yet."""
        return WindowOutcome(Survival.SURVIVED) if window.has_ended else None

    def switch_outcome(self, task: Task, switch: Switch) -> SwitchOutcome | None:
        """Return what the start or the end of a task's redirects did to the service, or None if that is undecided."""
        return SwitchOutcome()

    def late_attempt_outcome(self, task: Task, runs: Sequence[Run]) -> LateAttemptOutcome | None:
        """Return what the ended runs of a late attempt did to the service, or None if that is undecided."""
        return LateAttemptOutcome()

    def has_samples_until(self, until_ms: int) -> bool:
        """Return whether the nodes have reported their clients' traffic up to this time, or the wait has timed out."""
        return True

    def has_lost_samples(self, task: Task) -> bool:
        """Return whether an error has destroyed samples of a task, which can then no longer be evaluated."""
        return False

    def response_baselines(self, task: Task) -> TaskBaselines | None:
        """Return the shapes of the good HTTP responses so far, or None if there are none."""
        return None

    def evaluate(self, task: Task) -> Evaluation:
        """Return the evaluation that is stored with the task."""
        return Evaluation()

    def evaluate_reach(self, task: Task) -> ReachResult | None:
        """Return which dependencies the task's requests use, and whether its faults reached those requests.

        This takes much longer than the other methods, so call it only when all runs have ended. The result is
        None while it is being computed in the background.
        """
        return ReachResult()


class SteadyStateEvaluator(Evaluator):
    """The evaluator of a leader, which tracks the probes of all tasks and the traffic of their clients."""

    def __init__(
        self,
        start_analysis: Callable[[ReachAnalysis], None] = ReachAnalysis.run,
        tasks_with_lost_samples: Collection[str] = (),
    ) -> None:
        """Create an evaluator without samples.

        Args:
            start_analysis: Runs an analysis, either at once or later.
            tasks_with_lost_samples: The IDs of the tasks whose samples only an earlier evaluator has received.
        """
        self._start_analysis = start_analysis
        self._tasks_with_lost_samples = tasks_with_lost_samples
        self._monitors: dict[str, TaskMonitor] = {}
        self._clients: dict[str | None, ClientTraffic] = {None: ClientTraffic()}
        """The traffic of each task's loads, keyed by task ID. The key None holds the traffic through the proxies."""
        self._probe_assignment = ProbeAssignmentCache()
        self._host_load = HostLoadHistory()
        self._first_update_ms = 0
        self._now_ms = 0
        self._state = ExecutionState()

    def on_samples(self, now_ms: int, state: ExecutionState, node: str, samples: Iterable[TaskSample]) -> None:
        """Record new samples of a node, which must be in their original order."""
        for task_sample in samples:
            if task_sample.task in self._tasks_with_lost_samples:
                continue
            task = state.tasks.get(task_sample.task)
            if (host_load := task_sample.sample.host_load) is not None:
                self._host_load.add(node, task_sample.sample.at_ms, host_load)
            elif isinstance(task_sample.source, ClientTrafficSource) and (task is not None or not task_sample.task):
                self._clients.setdefault(task_sample.task or None, ClientTraffic()).on_sample(node, task_sample.sample)
            elif task is not None and not _missed_baseline(task, task_sample):
                monitor = self._monitor_for(task)
                sample = without_missing_records(task_sample.sample, task.orchestration)
                monitor.on_sample(now_ms, node, replace(task_sample, sample=sample))
                if task.collects_baselines and task_sample.sample.at_ms >= monitor.baseline_since_ms:
                    monitor.baselines.on_sample(task_sample)

    def update(self, now_ms: int, state: ExecutionState) -> None:
        """Process the buffered samples, and store the time and the cluster state for the planner's next calls."""
        self._set_time(now_ms)
        self._state = state
        self._monitors = {task_id: monitor for task_id, monitor in self._monitors.items() if task_id in state.tasks}
        runs_by_task: dict[str, list[Run]] = {task_id: [] for task_id in self._monitors}
        if runs_by_task:
            for run in state.runs.values():
                if run.id.task in runs_by_task and not run.id.is_redirect:
                    runs_by_task[run.id.task].append(run)
        for task_id, runs in runs_by_task.items():
            task = state.tasks[task_id]
            monitor = self._monitor_for(task)
            if task.status is TaskStatus.PAUSED:
                monitor.assertions.on_pause(now_ms)
            monitor.adopt_timeouts(task)
            monitor.phase_and_start = current_phase(task, runs)
            monitor.first_fault_ms = min((run.active_ms for run in runs if run.active_ms), default=MAX_INT64)
            redirects = state.redirects_of(task_id) if task.redirect else []
            if switch := current_switch(task, redirects):
                monitor.phase_and_start = ProbePhase.AFTER, switch.completed_ms
                if not task.baseline_since_ms:  # The service is compared with the time before the redirects.
                    monitor.first_fault_ms = min(run.granted_ms or MAX_INT64 for run in redirects)
            share_leader(monitor.service_series.values())
            checks = gather_check_evidence(monitor.probe_series, monitor.assertions.last_job_done_ms())
            for series in monitor.service_series.values():
                series.set_runs(task, [*runs, *redirects])
                series.checks = checks
                series.remember(state, task)
            if not monitor.probe_series:
                continue  # Windows only group the results of probes.
            monitor.one_shot_window = window_since_one_shot(task, runs)
            monitor.parallel_windows = parallel_steps_windows(task, runs)
            monitor.update(now_ms, unevaluated_windows(Progress(task, runs)) if task.may_have_injected else [])
        self._clients = {
            task_id: traffic for task_id, traffic in self._clients.items() if task_id is None or task_id in state.tasks
        }
        self._host_load.retain_nodes(state.nodes)
        earliest_start_ms = min((task.started_ms or now_ms for task in state.tasks.values()), default=now_ms)
        for traffic in self._clients.values():
            traffic.forget_before(earliest_start_ms)

    def _set_time(self, now_ms: int) -> None:
        """Store the time. If the clock was set back, discard what outlives a task and would now lie in the future."""
        if now_ms < self._now_ms - _CLOCK_CORRECTION_MS:
            self._clients[None] = ClientTraffic()
            self._host_load = HostLoadHistory()
        self._first_update_ms = min(self._first_update_ms or now_ms, now_ms)
        self._now_ms = now_ms

    def assess_health(self, task: Task) -> HealthAssessment:
        needs_load_baseline = task.collects_baselines and bool(task.orchestration.load)
        if not (task.orchestration.steady_state or task.orchestration.assertions or needs_load_baseline):
            return HealthAssessment()
        monitor = self._monitor_for(task)
        phase, phase_start_ms = monitor.phase_and_start
        service_series = monitor.service_series.values()
        if not task.recovering_since_ms and (failure := find_service_failure(self._state, task, service_series)):
            return HealthAssessment(FaultsStillActive(), failure)
        if phase is ProbePhase.AFTER:
            return self._assess_recovery(task, phase_start_ms)
        if phase is ProbePhase.BEFORE:
            return self._assess_baseline(task, phase_start_ms)
        unobservable_reason = self._unobservable_reason(task, ProbePhase.CHAOS)
        breach = Explanation.of(ReasonCategory.UNKNOWN, unobservable_reason) if unobservable_reason else None
        return HealthAssessment(wait_reason=FaultsStillActive(), breach=breach)

    def _assess_baseline(self, task: Task, phase_start_ms: int) -> HealthAssessment:
        """Decide whether the first fault may begin. No fault is injected into a service that is not healthy."""
        monitor = self._monitor_for(task)
        unobservable_reason = self._unobservable_reason(task, ProbePhase.BEFORE)
        statuses = [
            series.status(self._now_ms)
            for series in monitor.series_in_phase(ProbePhase.BEFORE)
            # A write audit can say why a load's first write fails, so the recovery check leaves that to the audit.
            if not (series.probe.is_recovery_check and monitor.assertions.awaits_first_write(self._now_ms))
        ]
        statuses += monitor.assertions.baseline_statuses(self._now_ms)
        if task.collects_baselines:
            statuses += monitor.baselines.statuses()
        if is_repair(task.orchestration):  # The broken service may refuse every job.
            statuses = [status for status in statuses if not isinstance(status.observation, NoResponseBaseline)]
        breached_status = next((status for status in statuses if status.holds is False), None)
        if unobservable_reason:
            return HealthAssessment(breach=Explanation.of(ReasonCategory.UNKNOWN, unobservable_reason))
        if breached_status and not breached_status.is_measurable:
            return HealthAssessment(breach=Explanation.of(ReasonCategory.UNKNOWN, breached_status.observation))
        if breached_status:
            confounder = self._find_confounder(task, (), max(phase_start_ms, task.submitted_ms))
            return HealthAssessment(
                breach=Explanation.of(ReasonCategory.UNHEALTHY_BASELINE, breached_status.observation, confounder)
            )
        wait_reason = next((status.observation for status in statuses if not status.holds), None)
        if not wait_reason:
            monitor.last_healthy_ms = self._now_ms
        waited_ms = self._now_ms - max(
            phase_start_ms, task.submitted_ms, self._first_update_ms, monitor.last_healthy_ms
        )
        if wait_reason and waited_ms > (BASELINE_TIMEOUT_SECONDS + decision_timeout_seconds(task, statuses)) * 1000:
            return HealthAssessment(breach=Explanation.of(ReasonCategory.UNKNOWN, wait_reason))
        return HealthAssessment(wait_reason)

    def window_outcome(self, task: Task, window: FaultWindow) -> WindowOutcome | None:
        monitor = self._monitor_for(task)
        if window.has_ended:
            if not self.has_samples_until(window.end_ms):
                return None
            monitor.update(
                self._now_ms, unevaluated_windows(Progress(task, self._state.runs_of(task.id))), window.end_ms
            )
        evidence = WindowEvidence(monitor, window, self._now_ms)
        if breach_outcome := self._outcome_if_breached(task, window, evidence):
            return breach_outcome
        if task.orchestration.steps[window.step_scope.step_index].until_recovered and window.intervals:
            if not self._delivery_time_passed(self._first_update_ms):
                return None
            return outcome_until_recovered(self._state, task, monitor, window, self._now_ms)
        if not window.has_ended:
            return None
        if not window.intervals:
            run_reason = next((run.reason for run in window.runs if run.reason), "")
            return WindowOutcome(
                Survival.UNCLEAR,
                StepNeverActive(task.orchestration.steps[window.step_scope.step_index].name, run_reason),
            )
        reason = evidence.inconclusive_reason(task)
        if evidence.awaits_responses(task, is_inconclusive=reason is not None):
            return None
        return evidence.outcome(Survival.UNCLEAR, reason) if reason else evidence.outcome(Survival.SURVIVED)

    def switch_outcome(self, task: Task, switch: Switch) -> SwitchOutcome | None:
        if not task.orchestration.steady_state:
            return SwitchOutcome()
        if not self.has_samples_until(switch.completed_ms):
            return None
        outcome = evaluate_switch(self._now_ms, task, switch, self._monitor_for(task).probe_series)
        if outcome is None or outcome.survival is not Survival.BROKE:
            return outcome
        confounder = self._find_confounder(task, (), switch.began_ms)
        return replace(outcome, survival=Survival.UNCLEAR, evidence=confounder) if confounder else outcome

    def late_attempt_outcome(self, task: Task, runs: Sequence[Run]) -> LateAttemptOutcome | None:
        if not task.orchestration.steady_state:
            return LateAttemptOutcome()
        if not self.has_samples_until(max(run.ended_ms for run in runs)):
            return None
        return evaluate_late_attempt(self._now_ms, task, runs, self._monitor_for(task).probe_series)

    def _outcome_if_breached(
        self, task: Task, fault_window: FaultWindow, evidence: WindowEvidence
    ) -> WindowOutcome | None:
        """Return the outcome of a window in which an expectation was certainly breached, and otherwise None.

        A breach that only the faults can explain takes precedence over a confounded one.
        """
        outcomes = (self._outcome_of_breach(task, fault_window, evidence, breach) for breach in evidence.breaches(task))
        return min(outcomes, key=lambda outcome: outcome.is_confounded, default=None)

    def _outcome_of_breach(
        self,
        task: Task,
        fault_window: FaultWindow,
        evidence: WindowEvidence,
        breach: tuple[Expectation, Observation, PulseWindow | None],
    ) -> WindowOutcome:
        expectation, observation, pulse_view = breach
        since_ms, until_ms = expectation.breach_interval(self._now_ms)
        faults_started_ms = min((run.active_ms for run in fault_window.runs if run.active_ms), default=0)
        since_ms = max(since_ms, faults_started_ms)
        suspect_runs = [
            run
            for run in self._state.runs_of(task.id)
            if run in fault_window.runs or was_active_between(run, since_ms, until_ms)
        ]
        finding = DuringFaults(exposures(task, suspect_runs, self._now_ms), observation, pulse_view)
        confounder = self._find_confounder(task, fault_window.runs, since_ms, until_ms, observation.probe_names())
        confounder = confounder or self._find_independent_cause(task, observation.probe_names(), since_ms, until_ms)
        reason = Confounded(finding, confounder) if confounder else finding
        return evidence.outcome(
            Survival.BROKE,
            reason,
            BreachLocation(fault_window.step_scope.step_index, since_ms, since_ms - faults_started_ms),
        )

    def has_samples_until(self, until_ms: int) -> bool:
        if not self._delivery_time_passed(self._first_update_ms):
            # The nodes are still sending all their samples to this new leader.
            return False
        nodes = self._live_nodes()
        return self._delivery_time_passed(until_ms) or all(
            traffic.has_samples_until(nodes, until_ms) for traffic in self._clients.values()
        )

    def has_lost_samples(self, task: Task) -> bool:
        return task.id in self._tasks_with_lost_samples

    def response_baselines(self, task: Task) -> TaskBaselines | None:
        return self._monitor_for(task).baselines.baselines()

    def evaluate(self, task: Task) -> Evaluation:
        """Return the evaluation that is stored with the task.

        The planner stores the evaluation twice: when the last fault has been reverted, and when the task ends. The
        first write preserves the results measured during the faults, in case the node that measured them is lost during
        recovery.
        """
        service_series = self._monitor_for(task).service_series.values()
        return with_service_finding(self._evaluate_probes(task), self._state, task, service_series, self._now_ms)

    def _evaluate_probes(self, task: Task) -> Evaluation:
        runs = self._state.runs_of(task.id)
        summaries = self._summarize_probes(task, runs)
        if not task.started_ms or (task.redirect and not runs):
            return Evaluation(probes=summaries)
        faults_started_ms = min((run.active_ms for run in runs if run.active_ms), default=task.started_ms)
        faults_ended_ms = max((run.ended_ms for run in runs), default=self._now_ms)
        intervals = active_intervals_of(task, runs) if task.orchestration.assertions else ()
        granted_ms = min((run.granted_ms for run in runs if run.active_ms), default=0)
        fault_period = FaultPeriod(intervals or ((faults_started_ms, faults_ended_ms),), granted_ms)

        if not task.recovering_since_ms:
            traffic = self._clients.get(task.id, self._clients[None])
            client_summary = summarize_clients(*traffic.counts_between(faults_started_ms, faults_ended_ms))
            if task.id not in self._clients and _is_misleading_proxy_count(task, client_summary):
                client_summary = None
            confounder = (
                self._find_confounder(task, runs, faults_started_ms, faults_ended_ms) if client_summary else None
            )
            counted_runs = Progress(task, runs).counted_runs
            return replace(
                task.evaluation,
                client_summary=Confounded(client_summary, confounder)
                if client_summary and confounder
                else client_summary,
                fault_summary=None if task.final_status else summarize_faults(task, counted_runs, summaries),
                probes=summaries,
                assertions=self._evaluate_assertions(task, fault_period, summaries, {}),
            )

        statuses = self._statuses(task, ProbePhase.AFTER)
        _, recovery_start_ms = current_phase(task, runs)
        job_statuses = self._monitor_for(task).assertions.job_statuses(self._now_ms, recovery_start_ms, statuses)
        recovery = self._evaluate_recovery(task, recovery_start_ms, statuses, job_statuses)
        probe_names = [probe.name for probe in task.orchestration.steady_state if ProbePhase.AFTER in probe.during]
        status_by_probe = dict(zip(probe_names, statuses, strict=True))
        assertions = self._evaluate_assertions(task, fault_period, summaries, status_by_probe)
        evaluation = replace(
            task.evaluation,
            recovery_failure=recovery.breach,
            inconclusive_reason=task.evaluation.inconclusive_reason or recovery.inconclusive,
            alternative_cause=recovery.periodic_outage,
            time_to_recovery_ms=recovery.time_to_recovery_ms,
            probes=summaries,
            assertions=_keep_decided(task.evaluation.assertions, assertions),
        )
        since_ms = task.evaluation.breach.at_ms if task.evaluation.breach else faults_started_ms
        lost_proxy = find_lost_proxy_process(self._state, task, runs, since_ms, faults_ended_ms)
        return _attribute_to(lost_proxy, evaluation, task) if lost_proxy else evaluation

    def evaluate_reach(self, task: Task) -> ReachResult | None:
        monitor = self._monitor_for(task)
        runs = [*self._state.runs_of(task.id), *self._state.redirects_of(task.id)]
        analysis = monitor.reach_analysis
        if analysis is None or (analysis.task, analysis.runs) != (task, runs):
            analysis = ReachAnalysis(monitor.reach.copy(), task, runs, self._state.nodes)
            monitor.reach_analysis = analysis
            self._start_analysis(analysis)
        if analysis.error is not None:
            raise analysis.error
        return analysis.result

    def _evaluate_assertions(
        self,
        task: Task,
        period: FaultPeriod,
        summaries: Collection[StoredProbeSummary],
        recovery_statuses: Mapping[str, ExpectationStatus],
    ) -> tuple[StoredAssertionResult, ...]:
        """Evaluate the assertions. A violation by a probe's bad requests is undecided if it has another cause."""
        results = self._monitor_for(task).assertions.evaluate(period, self._live_nodes(), summaries, recovery_statuses)
        attributed_results = []
        for assertion, result in zip(task.orchestration.assertions, results, strict=True):
            cause: Confounder | SuccessRateUnknown | None = None
            if result.passed and assertion.kind is AssertionKind.MIN_SUCCESS_RATE:
                cause = self._find_blind_spot(task, assertion.subject)
            elif result.passed is False and assertion.kind is AssertionKind.MIN_SUCCESS_RATE:
                cause = self._find_independent_cause(task, [assertion.subject], period.start_ms, period.end_ms)
            elif result.passed is False and assertion.kind is AssertionKind.MAX_RECOVERY_SECONDS:
                deadline_ms = period.end_ms + int(1000 * assertion.threshold)
                cause = self._find_independent_cause(task, [assertion.subject], deadline_ms, self._now_ms)
            attributed_results.append(replace(result, reason=cause, passed=None) if cause else result)
        return tuple(attributed_results)

    def _find_blind_spot(self, task: Task, probe_name: str) -> SuccessRateUnknown | None:
        """Return why a probe's share of good results may not be that of the service, or None."""
        runs = tuple(run for run in self._state.runs_of(task.id) if run.active_ms)
        intervals = merge_intervals((run.active_ms, run.ended_ms or self._now_ms) for run in runs)
        window = FaultWindow(TaskScope.ANY_STEP, runs, has_ended=True, is_one_shot=False, intervals=intervals)
        for series in self._monitor_for(task).probe_series:
            if series.probe.name == probe_name and (blind_spot := series.blind_spot(window)):
                return SuccessRateUnknown(probe_name, blind_spot)
        return None

    def _summarize_probes(self, task: Task, runs: Sequence[Run]) -> tuple[StoredProbeSummary, ...]:
        """Return the current summary of each probe of a task."""
        monitor = self._monitor_for(task)
        since_first_fault = window_since(monitor.first_fault_ms)
        summaries = []
        for series in monitor.probe_series:
            overall_counts = counts_in_window(series, since_first_fault, self._now_ms)
            summary = _summarize_probe(series, task.evaluation.probes, runs, overall_counts)
            if series.has_window:
                # Its bad results after the faults are no sign of further errors.
                summary = replace(summary, counts_since_first_fault=summary.counts_during_faults)
            if not task.recovering_since_ms:
                # Adding up the counts of overlapping steps would count a request more than once, so use the counts of
                # the window that covers all those steps.
                for window in monitor.parallel_windows:
                    counts = counts_in_window(series, window, self._now_ms)
                    if counts.total:
                        summary = replace(summary, counts_during_faults=counts)
            summaries.append(summary)
        return tuple(summaries)

    # ---- Recovery and current health

    def _assess_recovery(self, task: Task, faults_ended_ms: int) -> HealthAssessment:
        """Decide whether the service has recovered from the fault that ended at `faults_ended_ms`.

        The service must recover between two faults, just as it must after the last fault. Otherwise, the next fault
        would hide a late recovery or be blamed for the outage.
        """
        monitor = self._monitor_for(task)
        probe_statuses = self._statuses(task, ProbePhase.AFTER)
        job_statuses = monitor.assertions.job_statuses(self._now_ms, faults_ended_ms, probe_statuses)
        statuses = [*job_statuses, *probe_statuses]
        jobs_finish = all(status.holds for status in job_statuses)
        expectations = [
            expectation
            for series in monitor.series_in_phase(ProbePhase.AFTER)
            for expectation in series.health_expectations
        ]
        wait_reason = next((status.observation for status in statuses if not status.holds), None)
        is_down = any(expectation.is_down for expectation in expectations)

        # Suppose that the service became stable before the recovery deadline, and well before this leader's term began.
        # An earlier leader has then already seen the recovery, so treat the service as recovered.
        deadline_ms = min(
            faults_ended_ms + 1000 * task.orchestration.recovery_timeout_seconds,
            self._first_update_ms - STABLE_STREAK_MS,
        )
        was_stable_earlier = all(0 < expectation.stats.stable_since_ms <= deadline_ms for expectation in expectations)
        # Jobs and `service` probes need no such assumption, because their judgment does not depend on when it is made.
        was_stable_earlier &= jobs_finish
        was_stable_earlier &= all(series.status(self._now_ms).holds for series in monitor.service_series.values())
        if monitor.last_healthy_ms <= faults_ended_ms and expectations and was_stable_earlier:
            monitor.last_healthy_ms = self._now_ms

        # Once the service has recovered between two steps, later problems are not attributed to the previous fault.
        already_recovered = not task.recovering_since_ms and monitor.last_healthy_ms > faults_ended_ms
        recovery = self._evaluate_recovery(
            task, monitor.last_healthy_ms if already_recovered else faults_ended_ms, probe_statuses, job_statuses
        )
        problem = recovery.breach or recovery.inconclusive
        if already_recovered and all(status.holds is not False for status in statuses) and not is_down:
            problem = None
        is_healthy = not (wait_reason or problem) and (recovery.is_decided or already_recovered)
        if is_healthy:
            monitor.last_healthy_ms = self._now_ms

        is_decided = recovery.is_decided and (bool(problem) or self._clients_reconnected(task))
        # While no job finishes, a lost one cannot be told from one that waits.
        assertions_ready = (bool(problem) and not jobs_finish) or not monitor.assertions.awaits_samples(
            self._now_ms, task.recovering_since_ms, self._live_nodes()
        )
        has_all_samples = self._delivery_time_passed(self._first_update_ms)
        if not (is_decided and assertions_ready and has_all_samples):
            looks_breached = any(expectation.looks_breached(self._now_ms) for expectation in expectations)
            was_unhealthy = looks_breached or any(status.last_unhealthy_ms for status in statuses)
            is_recovering = is_down or (was_unhealthy and not (is_healthy or already_recovered))
            return HealthAssessment(wait_reason, is_decided=False, awaits_recovery=is_recovering or not has_all_samples)
        if not problem:
            return HealthAssessment(wait_reason)
        category = ReasonCategory.STEADY_STATE if recovery.breach else ReasonCategory.UNKNOWN
        # In the final recovery phase, the summary of the faults is left out here because the verdict adds it.
        summary = None if task.recovering_since_ms else self.evaluate(task).fault_summary
        return HealthAssessment(wait_reason, Explanation.of(category, problem, summary))

    def _evaluate_recovery(
        self, task: Task, faults_ended_ms: int, statuses: list[ExpectationStatus], job_statuses: list[ExpectationStatus]
    ) -> RecoveryEvaluation:
        """Evaluate the recovery, and make a breach inconclusive if periodic outages or a confounder explain it."""
        runs = [run for run in self._state.runs_of(task.id) if run.active_ms]
        monitor = self._monitor_for(task)
        if stopped := evaluate_stopped_jobs(self._now_ms, task, faults_ended_ms, job_statuses):
            if stopped.breach and (cause := self._find_confounder(task, (), *stopped.breach_interval)):
                return RecoveryEvaluation(is_decided=True, inconclusive=Confounded(stopped.breach, cause))
            return stopped
        result = evaluate_recovery(self._now_ms, task, faults_ended_ms, [*job_statuses, *statuses])
        probe_series = monitor.series_in_phase(ProbePhase.CHAOS)
        if result.is_decided and not (result.breach or task.final_status):
            result = (
                evaluate_one_shot_recovery(self._now_ms, task, runs, probe_series, monitor.one_shot_window) or result
            )
        if result.is_decided and (result.breach or task.evaluation.breach):
            for series in probe_series:
                pattern = series.periodicity(faults_ended_ms)
                if pattern and pattern.continues_without_faults:
                    periodic = PeriodicOutage(series.probe.name, pattern.period_ms)
                    return RecoveryEvaluation(is_decided=True, inconclusive=periodic, periodic_outage=periodic)
                if pattern and self._now_ms < pattern.next_outage_by_ms + SAMPLE_DELIVERY_SECONDS * 1000:
                    # Wait to see whether the next outage comes on schedule.
                    return RecoveryEvaluation(is_decided=False)
        breach_start_ms, breach_end_ms = result.breach_interval
        since_ms = breach_start_ms or monitor.last_healthy_ms or faults_ended_ms - _CONFOUNDER_LOOKBACK_MS
        if result.breach is None:
            return result
        confounder = self._find_confounder(task, (), since_ms, breach_end_ms, result.breach.probe_names() or None)
        if confounder is None and isinstance(result.breach, AfterOneShotFault):
            confounder = self._find_independent_cause(task, result.breach.probe_names(), since_ms, breach_end_ms)
        elif confounder is None:
            deadline_ms = faults_ended_ms + int(1000 * task.orchestration.recovery_timeout_seconds)
            late_probes = [
                series.probe.name
                for series, status in zip(monitor.series_in_phase(ProbePhase.AFTER), statuses, strict=True)
                if status.last_unhealthy_ms > deadline_ms
            ]
            confounder = self._find_independent_cause(task, late_probes, deadline_ms, self._now_ms)
        return (
            RecoveryEvaluation(is_decided=True, inconclusive=Confounded(result.breach, confounder))
            if confounder
            else result
        )

    def _statuses(self, task: Task, phase: ProbePhase) -> list[ExpectationStatus]:
        return [series.status(self._now_ms) for series in self._monitor_for(task).series_in_phase(phase)]

    def _unobservable_reason(self, task: Task, phase: ProbePhase) -> Observation | None:
        """Return why a probe cannot observe the service, or None if all probes can.

        During the faults, the result is also None if another probe can observe the service and does not report it as
        healthy.
        """
        assignments = zip(
            self._monitor_for(task).probe_series,
            self._probe_assignment.nodes_by_probe(task, self._state.nodes),
            strict=True,
        )
        reason_by_series = {
            series: series.unobservable_reason(self._now_ms, nodes)
            for series, nodes in assignments
            if phase in series.probe.during
        }
        observing_series = (series for series, reason in reason_by_series.items() if reason is None)
        if phase is ProbePhase.CHAOS and any(not series.status(self._now_ms).holds for series in observing_series):
            return None
        return next((reason for reason in reason_by_series.values() if reason), None)

    def _clients_reconnected(self, task: Task) -> bool:
        """Return whether the clients have reopened all their connections, or the wait has timed out."""
        faults_ended_ms = task.recovering_since_ms or self._now_ms
        has_timed_out = self._now_ms - faults_ended_ms >= MAX_RECONNECT_WAIT_SECONDS * 1000
        return has_timed_out or self._clients[None].has_reconnected(task.started_ms, faults_ended_ms)

    # ---- Helpers

    def _live_nodes(self) -> list[str]:
        """Return the names of the nodes that have not failed."""
        return [name for name, node in self._state.nodes.items() if node.status is not NodeStatus.FAILED]

    def _delivery_time_passed(self, since_ms: int) -> bool:
        """Return whether all samples taken before `since_ms` have had time to arrive."""
        return self._now_ms - since_ms >= SAMPLE_DELIVERY_SECONDS * 1000

    def _find_confounder(
        self,
        task: Task,
        runs: Sequence[Run],
        since_ms: int,
        until_ms: int = 0,
        probe_names: Collection[str] | None = None,
    ) -> Confounder | None:
        """Return an event in this period, other than the faults, that may have caused a failure, or None."""
        return find_confounder(self._state, task, runs, since_ms, until_ms or self._now_ms, probe_names=probe_names)

    def _find_independent_cause(
        self, task: Task, probe_names: Collection[str], since_ms: int, until_ms: int
    ) -> Confounder | None:
        """Return why these probes would have had bad requests in this period even without the faults, or None.

        The result is None unless there is such a cause for each of the probes.
        """
        runs = [run for run in self._state.runs_of(task.id) if run.active_ms]
        if not runs:
            return None
        assignments = self._probe_assignment.nodes_by_probe(task, self._state.nodes)
        causes: list[Confounder | None] = []
        for series, probing_nodes in zip(self._monitor_for(task).probe_series, assignments, strict=True):
            if series.probe.name not in probe_names:
                continue
            cause: Confounder | None = series.baseline_failure()
            if cause is None and (slowness := find_slowness(task, runs, series, since_ms, until_ms)):
                nodes = sorted({*probing_nodes, *(run.node for run in runs)})
                cause = explain_slowness(task, runs, slowness, self._host_load, nodes)
            causes.append(cause)
        return causes[0] if causes and all(causes) else None

    def _monitor_for(self, task: Task) -> TaskMonitor:
        monitor = self._monitors.get(task.id)
        if monitor is None:
            monitor = self._monitors[task.id] = TaskMonitor(task)
        elif task.baseline_since_ms > monitor.baseline_since_ms:
            monitor.begin_baseline(task)
        return monitor


def _missed_baseline(task: Task, task_sample: TaskSample) -> bool:
    """Return whether a check passed under the faults on a node that had not received the response baseline.

    That happens if the node's copy of the replicated log is behind. Such a result is no evidence of health.
    """
    sample = task_sample.sample
    if not (task.response_baselines and task.may_have_injected and sample.response_shapes) or sample.failure:
        return False
    return sample.at_ms > task.started_ms + 1000 * SAMPLE_DELIVERY_SECONDS


def _summarize_probe(
    series: ProbeSeries,
    stored_summaries: Iterable[StoredProbeSummary],
    runs: Iterable[Run],
    overall_counts: CountsDuringFaults,
) -> StoredProbeSummary:
    """Return a probe's stored summary, updated with the probe's current counts and response times."""
    name = series.probe.name
    previous = next((summary for summary in stored_summaries if summary.name == name), StoredProbeSummary(name))
    times_before, times_during, times_after = response_times(series.response_times, runs)
    return replace(
        previous,
        total=series.total,
        failed=series.bad,
        not_run=series.not_run,
        latest_value=series.last_value,
        counts_since_first_fault=overall_counts,
        latency_before=times_before or previous.latency_before,
        latency_during=times_during or previous.latency_during,
        latency_after=times_after or previous.latency_after,
        latency_limit_ms=int(series.probe.expect.get("maxLatencyMs") or 0),
    )


def _is_misleading_proxy_count(task: Task, summary: ClientSummary | None) -> bool:
    """Return whether the proxies saw only successes, while a packet fault could stop calls before they got there."""
    if not isinstance(summary, ClientRequestCount) or summary.failed or not summary.total:
        return False
    faults = (fault for step in task.orchestration.steps for fault in step.faults)
    return any((fault.common.service or fault.common.called) and fault.type not in PROXY_FAULTS for fault in faults)


def _attribute_to(confounder: Confounder, evaluation: Evaluation, task: Task) -> Evaluation:
    """Add a confounder to the findings that were made before the cluster knew about it."""
    if isinstance(evaluation.inconclusive_reason, DuringFaults):
        evaluation = replace(evaluation, inconclusive_reason=Confounded(evaluation.inconclusive_reason, confounder))
    if isinstance(evaluation.client_summary, ClientSummary):
        evaluation = replace(evaluation, client_summary=Confounded(evaluation.client_summary, confounder))
    breach = next(iter(task.explanation.reasons), None)
    if evaluation.alternative_cause is None and isinstance(breach, DuringFaults):
        evaluation = replace(evaluation, alternative_cause=Confounded(breach, confounder))
    return evaluation


def _keep_decided(
    stored: tuple[StoredAssertionResult, ...], current: tuple[StoredAssertionResult, ...]
) -> tuple[StoredAssertionResult, ...]:
    """Return the current assertion results, using the stored result for any that was decided and is now unknown.

    A result becomes unknown again if the node that measured it is lost.
    """
    pairs = zip(stored or current, current, strict=True)
    return tuple(old if new.passed is None and old.passed is not None else new for old, new in pairs)

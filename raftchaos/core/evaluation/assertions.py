"""Evaluate the assertions of a task. The leader does so at the end of the task, using the samples that nodes send.

A *task* is an accepted experiment, and an *assertion* is a claim about how the service behaves during that task. An
assertion has a `kind`, a `threshold` and a `subject`. The subject is a proxy, a *probe* (a repeated check of the
service) or a *load* (requests that raftchaos generates). An assertion without enough data remains undecided. The
*baseline* is the time before the first fault.

The samples for an assertion about a proxy count the requests and connections that clients started in each second (see
`raftchaos.core.evaluation.retry_analysis`). The samples for an assertion about anomalies come from each node's
*analyst*, the process that detects anomalies in metrics. Such a sample gives the time up to which the analyst has
examined the metrics, and the number of unexplained anomalies since the first fault.

A *write audit* (`AssertionKind.AUDIT`) checks that a load's writes can still be read after the faults if the service
acknowledged them.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection, Mapping
from typing import Final

from raftchaos.core.evaluation.job_ledger import JobLedgerEvaluator
from raftchaos.core.evaluation.retry_analysis import AssertionFinding, FaultPeriod, RequestRateSeries
from raftchaos.core.evaluation.samples import AssertionSource, ProbeSample, ProbeSource, TaskSample
from raftchaos.core.evaluation.slo import SloStatus
from raftchaos.core.evaluation.write_audit import WriteAuditEvaluator
from raftchaos.model.reasons.assertions import (
    AlarmBeforeFaults,
    AnomaliesNotReported,
    DetectorCouldNotRun,
    FaultDetected,
    FaultNotDetected,
    FaultsTooShortToDetect,
    NoResultsDuringFaults,
    ProbeHealthyAtOnce,
    ProbeRecovered,
    ProbeStillFailing,
    RecoveryTimeUnknown,
    SuccessRate,
    UnexplainedAnomalies,
)
from raftchaos.model.state.evaluation import StoredAssertionResult, StoredProbeSummary
from raftchaos.model.state.resolved import AssertionKind, ResolvedAssertion, ResolvedOrchestration

_MAX_TRANSITIONS: Final = 10_000
"""The number of state changes that are kept for one probe on one node. Later changes are ignored."""
_ANALYST_TIMEOUT_MS: Final = 80_000
"""The longest wait for the analysts to examine the metrics of the last minute in which faults were active."""

_GOOD = "good"
_BAD = "bad"
_UNKNOWN = "unknown"


class AssertionEvaluator:
    """Collects the samples for the assertions of one task, and evaluates them."""

    def __init__(self, orchestration: ResolvedOrchestration, started_ms: int) -> None:
        self._assertions = orchestration.assertions
        probe_indexes = {probe.name: index for index, probe in enumerate(orchestration.steady_state)}
        self._transitions = {
            probe_indexes[assertion.subject]: _ProbeTransitions()
            for assertion in self._assertions
            if assertion.kind is AssertionKind.DETECTS
        }
        self._probe_indexes = probe_indexes
        # If the task has a load, ignore the traffic from before the task started. That traffic lacks the load's
        # requests, so it is not comparable.
        rates_since_ms = started_ms if orchestration.load else 0
        self._request_rates = {
            index: RequestRateSeries(assertion.subject, rates_since_ms)
            for index, assertion in enumerate(self._assertions)
            if assertion.kind in (AssertionKind.AMPLIFICATION, AssertionKind.BREAKER)
        }
        self._write_audits = {
            index: WriteAuditEvaluator(orchestration, assertion.subject)
            for index, assertion in enumerate(self._assertions)
            if assertion.kind is AssertionKind.AUDIT
        }
        job_loads = {load.name for load in orchestration.load if load.parameters.command is not None}
        self._job_ledgers = {
            audit.load: JobLedgerEvaluator(audit) for audit in self._write_audits.values() if audit.load in job_loads
        }
        self._analyst_samples: dict[str, ProbeSample] = {}  # The latest sample of each node.
        self._waiting_since_ms = 0  # When the task began to wait for enough baseline data.

    def on_sample(self, node: str, task_sample: TaskSample) -> None:
        """Record a sample that a node took for this task."""
        match task_sample.source:
            case ProbeSource(index) if index in self._transitions:
                self._transitions[index].on_sample(node, task_sample.sample)
            case AssertionSource(index) if index in self._request_rates:
                self._request_rates[index].on_sample(task_sample.sample)
            case AssertionSource(index) if index in self._write_audits and task_sample.sample.write_audit is not None:
                self._write_audits[index].on_status(node, task_sample.sample.at_ms, task_sample.sample.write_audit)
            case AssertionSource(index) if index < len(self._assertions):
                self._analyst_samples[node] = task_sample.sample

    def on_pause(self, now_ms: int) -> None:
        """Restart the timeout for baseline data, because no requests are expected while the task is paused."""
        self._waiting_since_ms = now_ms

    def baseline_statuses(self, now_ms: int) -> list[SloStatus]:
        """Return whether each observed proxy and each write audit is ready for the first fault."""
        self._waiting_since_ms = self._waiting_since_ms or now_ms
        statuses = [rates.baseline_status(now_ms, self._waiting_since_ms) for rates in self._request_rates.values()]
        for audit in self._write_audits.values():
            reason, timed_out = (self._job_ledgers.get(audit.load) or audit).not_ready_reason(now_ms)
            if reason:
                statuses.append(SloStatus(False if timed_out else None, reason, is_measurable=False))
        return statuses

    def awaits_first_write(self, now_ms: int) -> bool:
        """Return whether any write audit still lacks a confirmed write."""
        reasons = (audit.not_ready_reason(now_ms) for audit in self._write_audits.values())
        return any(reason is not None for reason, _ in reasons)

    def awaits_samples(self, now_ms: int, faults_ended_ms: int, nodes: Collection[str]) -> bool:
        """Return whether a node has yet to report its results for the period that ended at `faults_ended_ms`."""
        if any(audit.awaits_comparison(now_ms, faults_ended_ms, nodes) for audit in self._write_audits.values()):
            return True
        has_timed_out = now_ms - faults_ended_ms > _ANALYST_TIMEOUT_MS
        if has_timed_out or not any(assertion.kind is AssertionKind.ANOMALIES for assertion in self._assertions):
            return False
        return bool(self._lagging_nodes(faults_ended_ms, nodes))

    def evaluate(
        self,
        period: FaultPeriod,
        nodes: Collection[str],
        probe_summaries: Collection[StoredProbeSummary],
        recovery_statuses: Mapping[str, SloStatus],
    ) -> tuple[StoredAssertionResult, ...]:
        """Return the result of each assertion, in the order in which the experiment lists them.

        Args:
            period: The time in which the faults were active.
            nodes: The nodes that have not failed.
            probe_summaries: The results of the probes over the whole task.
            recovery_statuses: The current status of each probe by name. Empty until the faults are reverted.
        """
        summary_by_probe = {summary.name: summary for summary in probe_summaries}
        results = []
        for index, assertion in enumerate(self._assertions):
            match assertion.kind:
                case AssertionKind.HOLDS:
                    outcome = _evaluate_holds(assertion, summary_by_probe[assertion.subject])
                case AssertionKind.DETECTS:
                    outcome = self._transitions[self._probe_indexes[assertion.subject]].evaluate_detects(
                        assertion, period
                    )
                case AssertionKind.RECOVERS:
                    outcome = _evaluate_recovers(assertion, period, recovery_statuses.get(assertion.subject))
                case AssertionKind.AMPLIFICATION:
                    outcome = self._request_rates[index].evaluate_amplification(period, assertion.threshold)
                case AssertionKind.BREAKER:
                    outcome = self._request_rates[index].evaluate_breaker(period, assertion.threshold)
                case AssertionKind.DRAINS:
                    outcome = self._job_ledgers[assertion.subject].evaluate_drain(period.start_ms, assertion.threshold)
                case AssertionKind.AUDIT if assertion.subject in self._job_ledgers:
                    outcome = self._job_ledgers[assertion.subject].evaluate(period.start_ms)
                case AssertionKind.AUDIT:
                    outcome = AssertionFinding(*self._write_audits[index].evaluate(period.start_ms))
                case AssertionKind.ANOMALIES:
                    outcome = self._evaluate_anomalies(assertion, period, nodes)
            results.append(StoredAssertionResult(assertion.name, str(assertion.kind), outcome.reason, outcome.held))
        return tuple(results)

    def _lagging_nodes(self, faults_ended_ms: int, nodes: Collection[str]) -> list[str]:
        """Return the nodes whose analysts have not yet examined the metrics up to `faults_ended_ms`."""
        return [
            node
            for node in nodes
            if node not in self._analyst_samples or self._analyst_samples[node].at_ms < faults_ended_ms
        ]

    def _evaluate_anomalies(
        self, assertion: ResolvedAssertion, period: FaultPeriod, nodes: Collection[str]
    ) -> AssertionFinding:
        # A sample's counts are (total, bad) pairs. An analyst puts its number of unexplained anomalies in `bad`.
        count_pairs = [sample.counts[0] for sample in self._analyst_samples.values()]
        anomaly_count = sum(unexplained for _, unexplained in count_pairs)
        examples = ((sample.failure, node) for node, sample in self._analyst_samples.items() if sample.failure)
        example, example_node = next(examples, (None, ""))
        anomalies = UnexplainedAnomalies(anomaly_count, assertion.threshold, example, example_node)
        if anomaly_count > assertion.threshold:
            return AssertionFinding(anomalies, False)
        if lagging_nodes := self._lagging_nodes(period.end_ms, nodes):
            return AssertionFinding(AnomaliesNotReported(min(lagging_nodes)))
        return AssertionFinding(anomalies, True)


def _evaluate_holds(assertion: ResolvedAssertion, summary: StoredProbeSummary) -> AssertionFinding:
    """Evaluate whether a large enough share of a probe's requests succeeded during the faults."""
    total = summary.counts_during_faults.total  # The number of requests.
    if not total:
        return AssertionFinding(NoResultsDuringFaults(assertion.subject))
    good = total - summary.counts_during_faults.failed
    return AssertionFinding(
        SuccessRate(assertion.subject, total, good / total, assertion.threshold),
        good >= assertion.threshold * total,
    )


def _evaluate_recovers(assertion: ResolvedAssertion, period: FaultPeriod, status: SloStatus | None) -> AssertionFinding:
    """Evaluate whether a probe was healthy again soon enough after the faults."""
    if status is None or not (status.holds or status.is_measurable):
        return AssertionFinding(RecoveryTimeUnknown(assertion.subject))
    if not status.holds:
        return AssertionFinding(ProbeStillFailing(assertion.subject, assertion.threshold), False)
    if not status.last_unhealthy_ms:
        return AssertionFinding(ProbeHealthyAtOnce(assertion.subject, assertion.threshold), True)
    seconds = max(0, status.healthy_since_ms - period.end_ms) / 1000
    return AssertionFinding(
        ProbeRecovered(assertion.subject, seconds, assertion.threshold), seconds <= assertion.threshold
    )


class _ProbeTransitions:
    """The times at which a probe's state changed on each node.

    The state is good if the probe passed, bad if it failed, and unknown if it could not be run.
    """

    def __init__(self) -> None:
        self._by_node: dict[str, list[tuple[int, str]]] = {}

    def on_sample(self, node: str, sample: ProbeSample) -> None:
        total, bad = sample.counts[0]
        if bad:
            state = _BAD
        elif total:
            state = _GOOD
        else:
            state = _UNKNOWN
        transitions = self._by_node.setdefault(node, [])
        _, last_state = transitions[-1] if transitions else (0, None)
        if last_state != state and len(transitions) < _MAX_TRANSITIONS:
            transitions.append((sample.at_ms, state))

    def evaluate_detects(self, assertion: ResolvedAssertion, period: FaultPeriod) -> AssertionFinding:
        """Evaluate whether the probe detected the faults, by failing soon enough after the first fault began."""
        # A frequent probe can notice a fault before its node has reported the fault as active.
        fault_free_ms = period.granted_ms or period.start_ms
        if _BAD in self._states_at(fault_free_ms):
            return AssertionFinding(AlarmBeforeFaults(assertion.subject))
        first_alarm_ms = min(
            (
                at_ms
                for transitions in self._by_node.values()
                for at_ms, state in transitions
                if state == _BAD and at_ms > fault_free_ms
            ),
            default=None,
        )
        if first_alarm_ms is not None:
            delay_seconds = max(0, first_alarm_ms - period.start_ms) / 1000
            return AssertionFinding(
                FaultDetected(assertion.subject, delay_seconds, assertion.threshold),
                delay_seconds <= assertion.threshold,
            )
        if _GOOD not in self._states_at(period.start_ms + int(assertion.threshold * 1000)):
            return AssertionFinding(DetectorCouldNotRun(assertion.subject))
        if period.duration_seconds < assertion.threshold:
            return AssertionFinding(FaultsTooShortToDetect(assertion.subject, period.duration_seconds))
        return AssertionFinding(FaultNotDetected(assertion.subject, assertion.threshold), False)

    def _states_at(self, at_ms: int) -> set[str]:
        """Return the states that the probe had on the nodes at a given time."""
        states = set()
        for transitions in self._by_node.values():
            if count := bisect_right(transitions, at_ms, key=lambda transition: transition[0]):
                _, state = transitions[count - 1]
                states.add(state)
        return states

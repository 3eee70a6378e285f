"""Route the samples of a task to the evaluators of its assertions, and collect their results."""

from collections.abc import Collection, Iterable, Mapping

from raftchaos.cluster.state.evaluation import StoredAssertionResult
from raftchaos.common.records.record import MAX_INT64
from raftchaos.experiments.probe_summaries import StoredProbeSummary
from raftchaos.experiments.resolved import AssertionKind, ResolvedOrchestration
from raftchaos.verdicts.evaluation.assertions.anomalies import AnomalyCounts
from raftchaos.verdicts.evaluation.assertions.probes import ProbeTransitions, evaluate_recovery, evaluate_success_rate
from raftchaos.verdicts.evaluation.expectation_status import ExpectationStatus
from raftchaos.verdicts.evaluation.retry_analysis import AssertionFinding, FaultPeriod, RequestRateSeries
from raftchaos.verdicts.evaluation.samples import AssertionSource, ProbeSource, TaskSample
from raftchaos.verdicts.evaluation.write_audit import WriteAuditEvaluator


class AssertionEvaluator:
    """Collects the samples for the assertions of one task, and evaluates them."""

    def __init__(self, orchestration: ResolvedOrchestration, started_ms: int) -> None:
        self._assertions = orchestration.assertions
        probe_indexes = {probe.name: index for index, probe in enumerate(orchestration.steady_state)}
        self._transitions = {
            probe_indexes[assertion.subject]: ProbeTransitions()
            for assertion in self._assertions
            if assertion.kind is AssertionKind.MAX_DETECTION_SECONDS
        }
        self._probe_indexes = probe_indexes
        # If the task has a load, ignore the traffic from before the task started. That traffic lacks the load's
        # requests, so it is not comparable.
        rates_since_ms = started_ms if orchestration.load else 0
        self._request_rates = {
            index: RequestRateSeries(assertion.subject, rates_since_ms)
            for index, assertion in enumerate(self._assertions)
            if assertion.kind in (AssertionKind.MAX_RETRY_AMPLIFICATION, AssertionKind.MAX_BREAKER_TRIP_SECONDS)
        }
        self._write_audits = {
            index: WriteAuditEvaluator(orchestration, assertion.subject)
            for index, assertion in enumerate(self._assertions)
            if assertion.kind is AssertionKind.AUDIT
        }
        self._anomalies = AnomalyCounts()
        self._waiting_since_ms = 0  # When the task began to wait for enough baseline data.

    def on_sample(self, node: str, task_sample: TaskSample) -> None:
        """Record a sample that a node took for this task."""
        match task_sample.source:
            case ProbeSource(index) if index in self._transitions:
                self._transitions[index].on_sample(node, task_sample.sample)
            case AssertionSource(index) if index in self._request_rates:
                self._request_rates[index].on_sample(task_sample.sample)
            case AssertionSource(index) if index in self._write_audits and (status := task_sample.sample.write_audit):
                if status.task in ("", task_sample.task):
                    self._write_audits[index].on_status(node, task_sample.sample.at_ms, status)
            case AssertionSource(index) if index < len(self._assertions):
                self._anomalies.on_sample(node, task_sample.sample)

    def on_pause(self, now_ms: int) -> None:
        """Restart the timeout for baseline data, because no requests are expected while the task is paused."""
        self._waiting_since_ms = now_ms

    def baseline_statuses(self, now_ms: int) -> list[ExpectationStatus]:
        """Return whether each observed proxy and each write audit is ready for the first fault."""
        self._waiting_since_ms = self._waiting_since_ms or now_ms
        statuses = [rates.baseline_status(now_ms, self._waiting_since_ms) for rates in self._request_rates.values()]
        return statuses + [audit.baseline_status(now_ms) for audit in self._write_audits.values()]

    def job_statuses(
        self, now_ms: int, since_ms: int, probe_statuses: Iterable[ExpectationStatus], limit_ms: int = MAX_INT64
    ) -> list[ExpectationStatus]:
        """Return for each audit that follows jobs whether they have been finishing since a time.

        Args:
            probe_statuses: What the probes say about the same recovery.
            limit_ms: The time without a finished job that is a failure, if that is less than the time to recover.
        """
        has_other_signs = not all(status.holds for status in probe_statuses)
        statuses = (
            audit.recovery_status(now_ms, since_ms, has_other_signs=has_other_signs, limit_ms=limit_ms)
            for audit in self._write_audits.values()
        )
        return [status for status in statuses if status is not None]

    def awaits_first_write(self, now_ms: int) -> bool:
        """Return whether any write audit still lacks a confirmed write."""
        return not all(audit.first_write_status(now_ms).holds for audit in self._write_audits.values())

    def last_job_done_ms(self) -> int | None:
        """Return the latest time after which some job of every audit is known to have finished.

        The result is 0 if an audit has seen none, and None if there is no audit. It lags by up to about 7 s.
        """
        return min((audit.last_done_ms for audit in self._write_audits.values()), default=None)

    def awaits_samples(self, now_ms: int, faults_ended_ms: int, nodes: Collection[str]) -> bool:
        """Return whether a node has yet to report its results for the period that ended at `faults_ended_ms`."""
        if any(audit.awaits_comparison(now_ms, faults_ended_ms, nodes) for audit in self._write_audits.values()):
            return True
        asserts_anomalies = any(
            assertion.kind is AssertionKind.MAX_UNEXPECTED_ANOMALIES for assertion in self._assertions
        )
        return asserts_anomalies and self._anomalies.awaits_samples(now_ms, faults_ended_ms, nodes)

    def evaluate(
        self,
        period: FaultPeriod,
        nodes: Collection[str],
        probe_summaries: Collection[StoredProbeSummary],
        recovery_statuses: Mapping[str, ExpectationStatus],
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
                case AssertionKind.MIN_SUCCESS_RATE:
                    outcome = evaluate_success_rate(assertion, summary_by_probe[assertion.subject])
                case AssertionKind.MAX_DETECTION_SECONDS:
                    outcome = self._transitions[self._probe_indexes[assertion.subject]].evaluate_detection(
                        assertion, period
                    )
                case AssertionKind.MAX_RECOVERY_SECONDS:
                    outcome = evaluate_recovery(assertion, period, recovery_statuses.get(assertion.subject))
                case AssertionKind.MAX_RETRY_AMPLIFICATION:
                    outcome = self._request_rates[index].evaluate_amplification(period, assertion.threshold)
                case AssertionKind.MAX_BREAKER_TRIP_SECONDS:
                    outcome = self._request_rates[index].evaluate_breaker(period, assertion.threshold)
                case AssertionKind.AUDIT:
                    outcome = AssertionFinding(*self._write_audits[index].evaluate(period.start_ms, period.end_ms))
                case AssertionKind.MAX_UNEXPECTED_ANOMALIES:
                    outcome = self._anomalies.evaluate(assertion, period, nodes)
            results.append(StoredAssertionResult(assertion.name, str(assertion.kind), outcome.reason, outcome.passed))
        return tuple(results)

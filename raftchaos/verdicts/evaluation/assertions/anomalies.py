"""Evaluate the assertion about anomalies that no fault explains.

A sample from a node's analyst gives the time up to which the analyst has examined the metrics, and the number of
unexplained anomalies since the first fault.
"""

from collections.abc import Collection
from typing import Final

from raftchaos.experiments.reasons.assertions import AnomaliesNotReported, UnexplainedAnomalies
from raftchaos.experiments.resolved import ResolvedAssertion
from raftchaos.verdicts.evaluation.retry_analysis import AssertionFinding, FaultPeriod
from raftchaos.verdicts.evaluation.samples import ProbeSample

_ANALYST_TIMEOUT_MS: Final = 80_000
"""The longest wait for the analysts to examine the metrics of the last minute in which faults were active."""


class AnomalyCounts:
    """The latest sample of each node's analyst."""

    def __init__(self) -> None:
        self._analyst_samples: dict[str, ProbeSample] = {}

    def on_sample(self, node: str, sample: ProbeSample) -> None:
        """Replace the node's previous sample."""
        self._analyst_samples[node] = sample

    def awaits_samples(self, now_ms: int, faults_ended_ms: int, nodes: Collection[str]) -> bool:
        """Return whether an analyst has yet to examine the end of the faults, and still has time to do so."""
        has_timed_out = now_ms - faults_ended_ms > _ANALYST_TIMEOUT_MS
        return not has_timed_out and bool(self._lagging_nodes(faults_ended_ms, nodes))

    def _lagging_nodes(self, faults_ended_ms: int, nodes: Collection[str]) -> list[str]:
        """Return the nodes whose analysts have not yet examined the metrics up to `faults_ended_ms`."""
        return [
            node
            for node in nodes
            if node not in self._analyst_samples or self._analyst_samples[node].at_ms < faults_ended_ms
        ]

    def evaluate(self, assertion: ResolvedAssertion, period: FaultPeriod, nodes: Collection[str]) -> AssertionFinding:
        """Evaluate whether all nodes together saw few enough unexplained anomalies."""
        anomaly_count = sum(sample.unexplained_anomalies for sample in self._analyst_samples.values())
        examples = ((sample.failure, node) for node, sample in self._analyst_samples.items() if sample.failure)
        example, example_node = next(examples, (None, ""))
        anomalies = UnexplainedAnomalies(anomaly_count, assertion.threshold, example, example_node)
        if anomaly_count > assertion.threshold:
            return AssertionFinding(anomalies, False)
        if lagging_nodes := self._lagging_nodes(period.end_ms, nodes):
            return AssertionFinding(AnomaliesNotReported(min(lagging_nodes)))
        return AssertionFinding(anomalies, True)

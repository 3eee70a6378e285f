"""Evaluate the assertions about a probe: its success rate, and how soon it detects a fault and recovers from it."""

from bisect import bisect_right
from typing import Final

from raftchaos.experiments.probe_summaries import StoredProbeSummary
from raftchaos.experiments.reasons.assertions import (
    AlarmBeforeFaults,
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
)
from raftchaos.experiments.resolved import ResolvedAssertion
from raftchaos.verdicts.evaluation.expectation_status import ExpectationStatus
from raftchaos.verdicts.evaluation.retry_analysis import AssertionFinding, FaultPeriod
from raftchaos.verdicts.evaluation.samples import ProbeSample

_MAX_TRANSITIONS: Final = 10_000
"""The number of state changes that are kept for one probe on one node. Later changes are ignored."""

_GOOD = "good"
_BAD = "bad"
_UNKNOWN = "unknown"


def evaluate_success_rate(assertion: ResolvedAssertion, summary: StoredProbeSummary) -> AssertionFinding:
    """Evaluate whether a large enough share of a probe's requests succeeded during the faults."""
    total = summary.counts_during_faults.total
    if not total:
        return AssertionFinding(NoResultsDuringFaults(assertion.subject))
    good = total - summary.counts_during_faults.failed
    return AssertionFinding(
        SuccessRate(assertion.subject, total, good / total, assertion.threshold),
        good >= assertion.threshold * total,
    )


def evaluate_recovery(
    assertion: ResolvedAssertion, period: FaultPeriod, status: ExpectationStatus | None
) -> AssertionFinding:
    """Evaluate whether a probe was healthy again soon enough after the faults."""
    if status is None or not (status.holds or status.is_measurable):
        return AssertionFinding(RecoveryTimeUnknown(assertion.subject))
    if not status.holds:
        return AssertionFinding(ProbeStillFailing(assertion.subject, assertion.threshold), False)
    deadline_ms = period.end_ms + 1000 * assertion.threshold
    if status.lag_ms and status.last_unhealthy_ms <= deadline_ms < status.healthy_since_ms:
        return AssertionFinding(RecoveryTimeUnknown(assertion.subject))  # The deadline lies between two samples.
    if not status.last_unhealthy_ms:
        return AssertionFinding(ProbeHealthyAtOnce(assertion.subject, assertion.threshold), True)
    seconds = max(0, status.healthy_since_ms - period.end_ms) / 1000
    return AssertionFinding(
        ProbeRecovered(assertion.subject, seconds, assertion.threshold), seconds <= assertion.threshold
    )


class ProbeTransitions:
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

    def evaluate_detection(self, assertion: ResolvedAssertion, period: FaultPeriod) -> AssertionFinding:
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

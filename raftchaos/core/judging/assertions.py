"""Evaluate the assertions of a task. The leader does so at the end of the task, from the samples of the nodes.

The samples depend on the kind of assertion. For one about a proxy, they count the requests and connections that clients
started in each second (see `raftchaos.core.judging.arrivals`). For one about anomalies, they give the time up to which
the node's analyst has searched, and the number of anomalies since the first fault that no fault explains. An assertion
without enough data remains undecided.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection, Mapping
from typing import Final

from raftchaos.core.judging.arrivals import Active, Arrivals, Found
from raftchaos.core.judging.ledger import LedgerWatch
from raftchaos.core.judging.promises import Standing
from raftchaos.core.judging.readings import (
    AssertionSource,
    ProbeSource,
    Reading,
    Sent,
)
from raftchaos.model.judged import Asserted, ProbeSeen
from raftchaos.model.reasons.assertions import (
    AlarmBeforeFaults,
    AnomaliesNotReported,
    DetectorCouldNotRun,
    FaultDetected,
    FaultNotDetected,
    FaultsTooShortToDetect,
    GoodAnswerShare,
    NoAnswersDuringFaults,
    ProbeHealthyAtOnce,
    ProbeRecovered,
    ProbeStillFailing,
    RecoveryTimeUnknown,
    UnexplainedAnomalies,
)
from raftchaos.model.resolved import Claim, ResolvedAssertion, ResolvedOrchestration

_CHANGES: Final = 10_000
"""The number of state changes that are kept for one probe on one node. Later changes are ignored."""
_ANALYSED: Final = 80_000
"""The longest wait for the analysts to examine the last minute under faults."""

_GOOD = "good"
_BAD = "bad"
_UNKNOWN = "unknown"


class AssertionWatch:
    """Collects the samples for the assertions of one task, and evaluates them."""

    def __init__(self, orchestration: ResolvedOrchestration) -> None:
        self._wanted = orchestration.assertions
        probe_indexes = {probe.name: index for index, probe in enumerate(orchestration.steady_state)}
        self._answers = {
            probe_indexes[assertion.of]: _Answers() for assertion in self._wanted if assertion.claim is Claim.DETECTS
        }
        self._places = probe_indexes
        self._arrivals = {
            index: Arrivals(assertion.of)
            for index, assertion in enumerate(self._wanted)
            if assertion.claim in (Claim.AMPLIFICATION, Claim.BREAKER)
        }
        self._ledgers = {
            index: LedgerWatch(orchestration, assertion.of)
            for index, assertion in enumerate(self._wanted)
            if assertion.claim is Claim.LEDGER
        }
        self._analysed: dict[str, Reading] = {}  # The latest sample of each node.
        self._began_ms = 0  # The start of the wait for the baseline.

    def hear(self, node: str, task_sample: Sent) -> None:
        """Record a sample that a node took for this task."""
        match task_sample.source:
            case ProbeSource(index) if index in self._answers:
                self._answers[index].hear(node, task_sample.reading)
            case AssertionSource(index) if index in self._arrivals:
                self._arrivals[index].hear(task_sample.reading)
            case AssertionSource(index) if index in self._ledgers and task_sample.reading.tally is not None:
                self._ledgers[index].hear(node, task_sample.reading.at_ms, task_sample.reading.tally)
            case AssertionSource(index) if index < len(self._wanted):
                self._analysed[node] = task_sample.reading

    def rest(self, now_ms: int) -> None:
        """Restart the wait for the baseline, because no requests are expected while the task is paused."""
        self._began_ms = now_ms

    def before(self, now_ms: int) -> list[Standing]:
        """Return whether each observed proxy and each write audit is ready for the first fault."""
        self._began_ms = self._began_ms or now_ms
        statuses = [rates.standing(now_ms, self._began_ms) for rates in self._arrivals.values()]
        for audit in self._ledgers.values():
            reason, timed_out = audit.unready(now_ms)
            if reason:
                statuses.append(Standing(False if timed_out else None, reason, known=False))
        return statuses

    def waits(self, now_ms: int, off_ms: int, nodes: Collection[str]) -> bool:
        """Return whether any of the nodes has yet to report on the time up to `off_ms`, when the faults ended."""
        if any(audit.waits(now_ms, off_ms, nodes) for audit in self._ledgers.values()):
            return True
        if now_ms - off_ms > _ANALYSED or not any(assertion.claim is Claim.ANOMALIES for assertion in self._wanted):
            return False
        return bool(self._silent(off_ms, nodes))

    def judged(
        self,
        period: Active,
        nodes: Collection[str],
        probe_summaries: Collection[ProbeSeen],
        recovery_statuses: Mapping[str, Standing],
    ) -> tuple[Asserted, ...]:
        """Return the result of each assertion, in the order of the document.

        Args:
            period: The time in which the faults were active.
            nodes: The nodes that have not failed.
            probe_summaries: The results of the probes over the whole task.
            recovery_statuses: The current status of each probe by name. Empty until the faults are reverted.
        """
        results = []
        for index, assertion in enumerate(self._wanted):
            match assertion.claim:
                case Claim.HOLDS:
                    outcome = _holds(
                        assertion, next(summary for summary in probe_summaries if summary.name == assertion.of)
                    )
                case Claim.DETECTS:
                    outcome = self._answers[self._places[assertion.of]].detects(assertion, period)
                case Claim.RECOVERS:
                    outcome = _recovers(assertion, period, recovery_statuses.get(assertion.of))
                case Claim.AMPLIFICATION:
                    outcome = self._arrivals[index].amplification(period, assertion.bound)
                case Claim.BREAKER:
                    outcome = self._arrivals[index].breaker(period, assertion.bound)
                case Claim.LEDGER:
                    outcome = Found(*self._ledgers[index].judged(period.on_ms))
                case Claim.ANOMALIES:
                    outcome = self._anomalies(assertion, period, nodes)
            results.append(Asserted(assertion.name, str(assertion.claim), outcome.reason, outcome.held))
        return tuple(results)

    def _silent(self, off_ms: int, nodes: Collection[str]) -> list[str]:
        """Return the nodes whose analysts have not yet examined the time up to `off_ms`."""
        return [node for node in nodes if node not in self._analysed or self._analysed[node].at_ms < off_ms]

    def _anomalies(self, assertion: ResolvedAssertion, period: Active, nodes: Collection[str]) -> Found:
        count = sum(sample.counts[0][1] for sample in self._analysed.values())
        examples = ((sample.failure, node) for node, sample in self._analysed.items() if sample.failure)
        example, example_node = next(examples, (None, ""))
        anomalies = UnexplainedAnomalies(count, assertion.bound, example, example_node)
        if count > assertion.bound:
            return Found(anomalies, False)
        if lagging_nodes := self._silent(period.off_ms, nodes):
            return Found(AnomaliesNotReported(min(lagging_nodes)))
        return Found(anomalies, True)


def _holds(assertion: ResolvedAssertion, summary: ProbeSeen) -> Found:
    """Evaluate whether a large enough share of a probe's requests was good under the faults."""
    total = summary.under.asked
    if not total:
        return Found(NoAnswersDuringFaults(assertion.of))
    good = total - summary.under.bad
    return Found(GoodAnswerShare(assertion.of, total, good / total, assertion.bound), good >= assertion.bound * total)


def _recovers(assertion: ResolvedAssertion, period: Active, status: Standing | None) -> Found:
    """Evaluate whether a probe was healthy again soon enough after the faults."""
    if status is None or not (status.holds or status.known):
        return Found(RecoveryTimeUnknown(assertion.of))
    if not status.holds:
        return Found(ProbeStillFailing(assertion.of, assertion.bound), False)
    if not status.ill_ms:
        return Found(ProbeHealthyAtOnce(assertion.of, assertion.bound), True)
    seconds = max(0, status.since_ms - period.off_ms) / 1000
    return Found(ProbeRecovered(assertion.of, seconds, assertion.bound), seconds <= assertion.bound)


class _Answers:
    """The times at which a probe changed between good, bad and unknown on each node."""

    def __init__(self) -> None:
        self._nodes: dict[str, list[tuple[int, str]]] = {}

    def hear(self, node: str, sample: Reading) -> None:
        total, bad = sample.counts[0]
        if bad:
            state = _BAD
        elif total:
            state = _GOOD
        else:
            state = _UNKNOWN
        transitions = self._nodes.setdefault(node, [])
        if (not transitions or transitions[-1][1] != state) and len(transitions) < _CHANGES:
            transitions.append((sample.at_ms, state))

    def detects(self, assertion: ResolvedAssertion, period: Active) -> Found:
        """Evaluate whether the probe, acting as an alarm, failed soon enough after the first fault began."""
        if _BAD in self._at(period.on_ms):
            return Found(AlarmBeforeFaults(assertion.of))
        first_alarm_ms = min(
            (
                at_ms
                for transitions in self._nodes.values()
                for at_ms, state in transitions
                if state == _BAD and at_ms > period.on_ms
            ),
            default=None,
        )
        if first_alarm_ms is not None:
            delay_seconds = (first_alarm_ms - period.on_ms) / 1000
            return Found(FaultDetected(assertion.of, delay_seconds, assertion.bound), delay_seconds <= assertion.bound)
        if _GOOD not in self._at(period.on_ms + int(assertion.bound * 1000)):
            return Found(DetectorCouldNotRun(assertion.of))
        if period.seconds < assertion.bound:
            return Found(FaultsTooShortToDetect(assertion.of, period.seconds))
        return Found(FaultNotDetected(assertion.of, assertion.bound), False)

    def _at(self, at_ms: int) -> set[str]:
        """Return the states that the probe had on the nodes at a given time."""
        states = set()
        for transitions in self._nodes.values():
            if count := bisect_right(transitions, at_ms, key=lambda transition: transition[0]):
                _, state = transitions[count - 1]
                states.add(state)
        return states

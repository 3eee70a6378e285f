"""Whether the assertions of a task hold: the leader decides at its end, on what nodes have seen.

For an assertion about a proxy, a node sends what its clients began in each second (`arrivals`). For one about
anomalies it says until when its analyst has looked, and how many it has found since the first fault that no fault
explains. Nobody who has seen nothing is asked to guess: such an assertion is not decided.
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

_CHANGES: Final = 10_000  # of the answers of a probe at a node; one that changes more often is judged by its first ones
_ANALYSED: Final = 80_000
"""Milliseconds after which the analysts have looked at the last minute with faults, or do not answer."""

_GOOD, _BAD, _UNKNOWN = "good", "bad", "unknown"


class AssertionWatch:
    """What the leader has heard for the assertions of one task."""

    def __init__(self, wanted: ResolvedOrchestration) -> None:
        self._wanted = wanted.assertions
        places = {probe.name: place for place, probe in enumerate(wanted.steady_state)}
        self._answers = {places[one.of]: _Answers() for one in self._wanted if one.claim is Claim.DETECTS}
        self._places = places
        self._arrivals = {
            place: Arrivals(one.of)
            for place, one in enumerate(self._wanted)
            if one.claim in (Claim.AMPLIFICATION, Claim.BREAKER)
        }
        self._ledgers = {
            place: LedgerWatch(wanted, one.of) for place, one in enumerate(self._wanted) if one.claim is Claim.LEDGER
        }
        self._analysed: dict[str, Reading] = {}  # the newest of each node
        self._began_ms = 0  # when it was first asked, or the task was paused last

    def hear(self, node: str, sent: Sent) -> None:
        """A reading of a node for this task."""
        match sent.source:
            case ProbeSource(index) if index in self._answers:
                self._answers[index].hear(node, sent.reading)
            case AssertionSource(index) if index in self._arrivals:
                self._arrivals[index].hear(sent.reading)
            case AssertionSource(index) if index in self._ledgers and sent.reading.tally is not None:
                self._ledgers[index].hear(node, sent.reading.at_ms, sent.reading.tally)
            case AssertionSource(index) if index < len(self._wanted):
                self._analysed[node] = sent.reading

    def rest(self, now_ms: int) -> None:
        """The task is paused: nobody needs to send requests."""
        self._began_ms = now_ms

    def before(self, now_ms: int) -> list[Standing]:
        """Whether enough is known of each proxy and ledger for the first fault to begin."""
        self._began_ms = self._began_ms or now_ms
        unready = (ledger.unready(now_ms) for ledger in self._ledgers.values())
        writes = [Standing(False if given_up else None, reason, known=False) for reason, given_up in unready if reason]
        return [arrivals.standing(now_ms, self._began_ms) for arrivals in self._arrivals.values()] + writes

    def waits(self, now_ms: int, off_ms: int, nodes: Collection[str]) -> bool:
        """Whether some of these nodes will still say something about the time until the last fault was reverted."""
        if any(ledger.waits(now_ms, off_ms, nodes) for ledger in self._ledgers.values()):
            return True
        if now_ms - off_ms > _ANALYSED or not any(one.claim is Claim.ANOMALIES for one in self._wanted):
            return False
        return bool(self._silent(off_ms, nodes))

    def judged(
        self, active: Active, nodes: Collection[str], seen: Collection[ProbeSeen], after: Mapping[str, Standing]
    ) -> tuple[Asserted, ...]:
        """All of them, in their order. `nodes` are those that work, `seen` is what the probes have seen in the whole
        task, `after` whether each holds now that the faults are reverted; empty before that."""
        found = []
        for place, one in enumerate(self._wanted):
            match one.claim:
                case Claim.HOLDS:
                    result = _holds(one, next(probe for probe in seen if probe.name == one.of))
                case Claim.DETECTS:
                    result = self._answers[self._places[one.of]].detects(one, active)
                case Claim.RECOVERS:
                    result = _recovers(one, active, after.get(one.of))
                case Claim.AMPLIFICATION:
                    result = self._arrivals[place].amplification(active, one.bound)
                case Claim.BREAKER:
                    result = self._arrivals[place].breaker(active, one.bound)
                case Claim.LEDGER:
                    result = Found(*self._ledgers[place].judged(active.on_ms))
                case Claim.ANOMALIES:
                    result = self._anomalies(one, active, nodes)
            found.append(Asserted(one.name, str(one.claim), result.reason, result.held))
        return tuple(found)

    def _silent(self, off_ms: int, nodes: Collection[str]) -> list[str]:
        return [node for node in nodes if node not in self._analysed or self._analysed[node].at_ms < off_ms]

    def _anomalies(self, assertion: ResolvedAssertion, active: Active, nodes: Collection[str]) -> Found:
        count = sum(reading.counts[0][1] for reading in self._analysed.values())
        examples = ((reading.failure, node) for node, reading in self._analysed.items() if reading.failure)
        example, example_node = next(examples, (None, ""))
        anomalies = UnexplainedAnomalies(count, assertion.bound, example, example_node)
        if count > assertion.bound:
            return Found(anomalies, False)
        if silent := self._silent(active.off_ms, nodes):
            return Found(AnomaliesNotReported(min(silent)))
        return Found(anomalies, True)


def _holds(assertion: ResolvedAssertion, seen: ProbeSeen) -> Found:
    total = seen.under.asked
    if not total:
        return Found(NoAnswersDuringFaults(assertion.of))
    good = total - seen.under.bad
    return Found(GoodAnswerShare(assertion.of, total, good / total, assertion.bound), good >= assertion.bound * total)


def _recovers(assertion: ResolvedAssertion, active: Active, after: Standing | None) -> Found:
    if after is None or not (after.holds or after.known):
        return Found(RecoveryTimeUnknown(assertion.of))
    if not after.holds:
        return Found(ProbeStillFailing(assertion.of, assertion.bound), False)
    if not after.ill_ms:
        return Found(ProbeHealthyAtOnce(assertion.of, assertion.bound), True)
    seconds = max(0, after.since_ms - active.off_ms) / 1000
    return Found(ProbeRecovered(assertion.of, seconds, assertion.bound), seconds <= assertion.bound)


class _Answers:
    """When the answers of a probe changed, node by node."""

    def __init__(self) -> None:
        self._nodes: dict[str, list[tuple[int, str]]] = {}

    def hear(self, node: str, reading: Reading) -> None:
        asked, bad = reading.counts[0]
        found = _BAD if bad else _GOOD if asked else _UNKNOWN
        changes = self._nodes.setdefault(node, [])
        if (not changes or changes[-1][1] != found) and len(changes) < _CHANGES:
            changes.append((reading.at_ms, found))

    def detects(self, wanted: ResolvedAssertion, active: Active) -> Found:
        """Whether an answer was bad soon enough after the first fault began."""
        if _BAD in self._at(active.on_ms):
            return Found(AlarmBeforeFaults(wanted.of))
        first = min(
            (at for changes in self._nodes.values() for at, found in changes if found == _BAD and at > active.on_ms),
            default=None,
        )
        if first is not None:
            took = (first - active.on_ms) / 1000
            return Found(FaultDetected(wanted.of, took, wanted.bound), took <= wanted.bound)
        if _GOOD not in self._at(active.on_ms + int(wanted.bound * 1000)):
            return Found(DetectorCouldNotRun(wanted.of))
        if active.seconds < wanted.bound:
            return Found(FaultsTooShortToDetect(wanted.of, active.seconds))
        return Found(FaultNotDetected(wanted.of, wanted.bound), False)

    def _at(self, at_ms: int) -> set[str]:
        """What its last answer was at that time, at each node."""
        places = ((changes, bisect_right(changes, at_ms, key=lambda one: one[0])) for changes in self._nodes.values())
        return {changes[place - 1][1] for changes, place in places if place}

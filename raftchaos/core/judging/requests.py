"""What a node counts for a probe of traffic, second by second: a pair for each promise, in the order errorShareBelow,
latency, requestsPerSecondAbove. The leader adds up the pairs of all nodes, and judges them (`promises`)."""

from __future__ import annotations

from typing import NamedTuple, Self

from raftchaos.core.judging.readings import Reading
from raftchaos.core.measures.cells import ALL, Totals, endpoint_of_load, totals
from raftchaos.model.probes.traffic import TrafficExpected, TrafficParameters
from raftchaos.model.resolved import ResolvedProbe
from raftchaos.records.record import from_plain


class TrafficProbe(NamedTuple):
    """What a probe of the type `traffic` asks and expects."""

    parameters: TrafficParameters
    expect: TrafficExpected

    @classmethod
    def of(cls, probe: ResolvedProbe) -> Self:
        """The probe of a document. Raises ValueError."""
        return cls(from_plain(probe.parameters, TrafficParameters), from_plain(probe.expect, TrafficExpected))


def reading_of(at_ms: int, cell: bytes, probe: TrafficProbe) -> Reading:
    """What a node tells the leader of one second, which ended at this time. A request counts in the second in which it
    ended. Raises UsageError if this is no cell."""
    seen = _seen(cell, probe.parameters)
    took_ms = int(seen.latencies.quantile(1.0)) if seen.answered else 0
    return Reading(at_ms, _counts(seen, probe.expect), waiting=seen.waiting, took_ms=took_ms, failed=seen.errors)


def _seen(cell: bytes, parameters: TrafficParameters) -> Totals:
    endpoint = endpoint_of_load(parameters.load) if parameters.load else parameters.endpoint or ALL
    return totals(cell, endpoint, parameters.proxy)


def _counts(seen: Totals, expect: TrafficExpected) -> tuple[tuple[int, int], ...]:
    pairs = []
    if expect.error_share_below is not None:
        pairs.append((seen.requests, seen.errors))
    if expect.latency is not None:
        slow = seen.answered - min(seen.latencies.at_most([expect.latency.below_ms])[0], seen.answered)
        # An answer may be slow and an error: nobody counts which, so this takes them for the same ones.
        unanswered = seen.requests - seen.answered
        pairs.append((seen.requests, unanswered + max(slow, seen.errors - unanswered)))
    if expect.requests_per_second_above is not None:
        pairs.append((seen.requests, seen.errors))
    return tuple(pairs)

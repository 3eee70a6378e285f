"""On each node, `sample_from_bucket` turns one second of traffic into a sample for a traffic probe.

The sample has a pair (total, bad) for each objective, in the order `errorShareBelow`, `latency`,
`requestsPerSecondAbove`.
"""

from __future__ import annotations

from typing import NamedTuple, Self

from raftchaos.core.judging.readings import ProbeSample
from raftchaos.core.measures.cells import ALL_ENDPOINTS, RequestTotals, decode_totals, endpoint_of_load
from raftchaos.model.probes.traffic import TrafficExpected, TrafficParameters
from raftchaos.model.resolved import ResolvedProbe
from raftchaos.records.record import from_plain


class TrafficProbe(NamedTuple):
    """The parsed parameters and objectives of a probe of the type `traffic`."""

    parameters: TrafficParameters
    expect: TrafficExpected

    @classmethod
    def of(cls, probe: ResolvedProbe) -> Self:
        """Parse a probe of a document.

        Raises:
            ValueError: The parameters or the objectives are invalid.
        """
        return cls(from_plain(probe.parameters, TrafficParameters), from_plain(probe.expect, TrafficExpected))


def sample_from_bucket(at_ms: int, bucket: bytes, probe: TrafficProbe) -> ProbeSample:
    """Return the sample for the second that ended at `at_ms`. A request counts in the second in which it ended.

    Raises:
        UsageError: `bucket` is not an encoded traffic bucket.
    """
    traffic = _matching_totals(bucket, probe.parameters)
    slowest_ms = int(traffic.latencies.quantile(1.0)) if traffic.answered else 0
    return ProbeSample(
        at_ms,
        _counts_per_objective(traffic, probe.expect),
        waiting=traffic.waiting,
        duration_ms=slowest_ms,
        failed=traffic.errors,
    )


def _matching_totals(bucket: bytes, parameters: TrafficParameters) -> RequestTotals:
    endpoint = endpoint_of_load(parameters.load) if parameters.load else parameters.endpoint or ALL_ENDPOINTS
    return decode_totals(bucket, endpoint, parameters.proxy)


def _counts_per_objective(traffic: RequestTotals, expect: TrafficExpected) -> tuple[tuple[int, int], ...]:
    pairs = []
    if expect.error_share_below is not None:
        pairs.append((traffic.requests, traffic.errors))
    if expect.latency is not None:
        slow = traffic.answered - min(
            traffic.latencies.cumulative_counts([expect.latency.below_ms])[0], traffic.answered
        )
        # A response can be both slow and an error. The overlap is not recorded, so the largest possible one is assumed.
        unanswered = traffic.requests - traffic.answered
        pairs.append((traffic.requests, unanswered + max(slow, traffic.errors - unanswered)))
    if expect.requests_per_second_above is not None:
        pairs.append((traffic.requests, traffic.errors))
    return tuple(pairs)

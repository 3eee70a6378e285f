"""Per-second accounting of client traffic, both through the proxies and from the loads of a task.

The module has three parts:

- `sample_from_bucket` runs on each node, and turns one second of traffic into a sample for a traffic probe. The sample
  has a pair (total, bad) for each expectation, in the order `maxErrorRate`, `latency`, `minRequestsPerSecond`.
- `ClientTraffic` is the leader's record of all requests. It describes what clients experienced in a task that has no
  probes, and shows when their connection pools have recovered.
- `StragglerTracker` estimates the *stragglers*: requests that were sent under a fault and end after it. An exact count
  is impossible, because a sample says only how many requests are pending, and how old the oldest one is.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from statistics import median_low
from typing import Final, NamedTuple, Self

from raftchaos.common.records.record import from_plain
from raftchaos.experiments.reasons.steady_state import (
    ClientRequestCount,
    ClientsAllFailed,
    ClientSummary,
    ClientsUnanswered,
)
from raftchaos.measurements.traffic_bucket import (
    ALL_ENDPOINTS,
    PendingRequests,
    RequestTotals,
    decode_totals,
    endpoint_of_load,
)
from raftchaos.probes.catalog.traffic import TrafficExpected, TrafficParameters
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.evaluation.samples import ProbeSample
from raftchaos.verdicts.evaluation.windows import FaultWindow, WindowKey

_MAX_STORED_SECONDS: Final = 6 * 3600

_LONG_POLL_SECONDS: Final = 10.0
"""A service whose requests wait this long without any fault is assumed to use long polling."""
_BACKLOG_BASELINE_SECONDS: Final = 5
"""The number of seconds before a window from which the usual number of pending requests is taken."""


class ClientTraffic:
    """The number of requests, failures and open connections in each second, summed over all nodes."""

    def __init__(self) -> None:
        self._counts_by_second: dict[int, tuple[int, int]] = {}
        # The seconds in which, on at least one node, requests were pending and no request ended.
        self._stalled_seconds: set[int] = set()
        self._connections_by_second: dict[int, int] = {}
        self._reported_until_ms: dict[str, int] = {}

    def on_sample(self, node: str, sample: ProbeSample) -> None:
        """Add one node's traffic for one second."""
        self._reported_until_ms[node] = sample.at_ms
        second = sample.at_ms // 1000
        total, bad = sample.counts[0]
        other_total, other_bad = self._counts_by_second.get(second, (0, 0))
        self._counts_by_second[second] = (other_total + total, other_bad + bad)
        if sample.is_stalled:
            self._stalled_seconds.add(second)
        if (connections := sample.open_connections) is not None:
            self._connections_by_second[second] = self._connections_by_second.get(second, 0) + connections

    def has_samples_until(self, nodes: Iterable[str], until_ms: int) -> bool:
        """Return whether each of the nodes has reported up to `until_ms`. Nodes that never reported are ignored."""
        return all(self._reported_until_ms.get(node, until_ms) >= until_ms for node in nodes)

    def forget_before(self, wall_ms: int) -> None:
        """Discard the seconds before `wall_ms`, and the oldest ones beyond the storage limit."""
        while self._counts_by_second and (
            (oldest := next(iter(self._counts_by_second))) < wall_ms // 1000
            or len(self._counts_by_second) > _MAX_STORED_SECONDS
        ):
            del self._counts_by_second[oldest]
            self._connections_by_second.pop(oldest, None)
            self._stalled_seconds.discard(oldest)

    def has_reconnected(self, first_ms: int, faults_ended_ms: int) -> bool:
        """Return whether, at any time since the faults ended, clients had as many open connections as at `first_ms`.

        Until then, a connection pool may still hold dead connections. The pool discovers a dead connection only by
        using it, which causes another failure.
        """
        initial_connections = self._connections_by_second.get(first_ms // 1000, 0)
        later_counts = (
            connections
            for second, connections in self._connections_by_second.items()
            if second > faults_ended_ms // 1000
        )
        return not initial_connections or any(connections >= initial_connections for connections in later_counts)

    def counts_between(self, first_ms: int, last_ms: int) -> tuple[list[tuple[int, int]], int]:
        """Return the (total, failed) requests of each second in a period, and the number of stalled seconds.

        In a stalled second, requests were pending and none ended. The list is empty if no node has sent a sample for
        the period.
        """
        span = range(first_ms // 1000 + 1, last_ms // 1000 + 1)
        counts_per_second = []
        if not self._counts_by_second.keys().isdisjoint(span):
            counts_per_second = [self._counts_by_second.get(second, (0, 0)) for second in span]
        stalled_seconds = 0
        for second in self._stalled_seconds.intersection(span):
            ended_requests, _ = self._counts_by_second[second]
            if not ended_requests:
                stalled_seconds += 1
        return counts_per_second, stalled_seconds


def summarize_clients(
    counts_per_second: Sequence[tuple[int, int]], unanswered_seconds: int = 0
) -> ClientSummary | None:
    """Return the summary that best explains the failures of the clients, or None if there are no counts.

    Args:
        counts_per_second: The number of requests and of failed requests in each second.
        unanswered_seconds: The number of stalled seconds, in which requests were pending and none ended.
    """
    if not counts_per_second:
        return None
    total = sum(requests for requests, _ in counts_per_second)
    failed = sum(failures for _, failures in counts_per_second)
    # Prefer a specific summary if it accounts for more than half of the failures. For this comparison, a stalled second
    # counts as one failure.
    if unanswered_seconds * 2 > failed:
        return ClientsUnanswered(unanswered_seconds, len(counts_per_second))
    failures_per_outage_second = [
        failures for requests, failures in counts_per_second if requests and requests == failures
    ]
    if sum(failures_per_outage_second) * 2 > failed:
        return ClientsAllFailed(len(failures_per_outage_second), len(counts_per_second))
    return ClientRequestCount(total, failed)


class TrafficProbe(NamedTuple):
    """The parsed parameters and expectations of a probe of the type `traffic`."""

    parameters: TrafficParameters
    expect: TrafficExpected

    @classmethod
    def of(cls, probe: ResolvedProbe) -> Self:
        """Parse a probe from an experiment document.

        Raises:
            ValueError: The parameters or the expectations are invalid.
        """
        return cls(from_plain(probe.parameters, TrafficParameters), from_plain(probe.expect, TrafficExpected))


def sample_from_bucket(at_ms: int, bucket: bytes, probe: TrafficProbe) -> ProbeSample:
    """Return the sample for the second that ended at `at_ms`.

    `bucket` is the encoded statistics of that second's traffic. A request counts in the second in which it ended.

    Raises:
        UsageError: `bucket` is not an encoded traffic bucket.
    """
    traffic = _matching_totals(bucket, probe.parameters)
    slowest_ms = int(traffic.latencies.quantile(1.0)) if traffic.answered else 0
    return ProbeSample(
        at_ms,
        _counts_per_expectation(traffic, probe.expect),
        pending_requests=traffic.waiting,
        duration_ms=slowest_ms,
        failed=traffic.errors,
        statuses=traffic.statuses,
    )


def _matching_totals(bucket: bytes, parameters: TrafficParameters) -> RequestTotals:
    endpoint = endpoint_of_load(parameters.load) if parameters.load else parameters.endpoint or ALL_ENDPOINTS
    return decode_totals(bucket, endpoint, parameters.proxy)


def _counts_per_expectation(traffic: RequestTotals, expect: TrafficExpected) -> tuple[tuple[int, int], ...]:
    """Return a pair (total requests, bad requests) for each expectation. A bad request failed or was too slow."""
    pairs = []
    if expect.max_error_rate is not None:
        pairs.append((traffic.requests, traffic.errors))
    if expect.latency is not None:
        fast = traffic.latencies.cumulative_counts([expect.latency.max_latency_ms])[0]
        slow = traffic.answered - min(fast, traffic.answered)
        # A response can be both slow and an error. The number of such responses is not recorded, so the overlap is
        # assumed to be as large as possible.
        unanswered = traffic.requests - traffic.answered
        pairs.append((traffic.requests, unanswered + max(slow, traffic.errors - unanswered)))
    if expect.min_requests_per_second is not None:
        pairs.append((traffic.requests, traffic.errors))
    return tuple(pairs)


class _Backlog(NamedTuple):
    """The pending requests that are attributed to one fault window."""

    baseline: int
    """The usual number of pending requests before the window."""
    has_long_polls: bool
    """Whether some request had already been pending for `_LONG_POLL_SECONDS` before the window began."""
    excess: int = 0
    """The number of requests beyond `baseline` that were pending at the fault's end and may still be pending."""
    interval_end_ms: int = 0
    """The end of the latest interval in which the window's faults were active."""


class StragglerTracker:
    """Tracks the stragglers of each fault window for one traffic probe."""

    def __init__(self) -> None:
        self._recent_pending = deque([PendingRequests()], maxlen=_BACKLOG_BASELINE_SECONDS)
        self._backlogs: dict[WindowKey, _Backlog] = {}
        self._oldest_sent_ms = 0

    @property
    def pending(self) -> PendingRequests:
        """The requests that were pending at the end of the last second."""
        return self._recent_pending[-1]

    def observe(
        self, at_ms: int, sample: ProbeSample, windows: Iterable[FaultWindow]
    ) -> list[tuple[FaultWindow, int, int]]:
        """Record the next second, which ends at `at_ms`, and return the stragglers that ended in it.

        While a window has stragglers, every bad (failed or slow) request is assumed to be one of them.

        Returns:
            For each affected window: the window, the number of its stragglers that ended, and an upper bound on how
            many of those were bad.
        """
        ended_by_window = []
        previous_backlogs = self._backlogs
        self._backlogs = {}
        self._oldest_sent_ms = int(at_ms - 1000 * sample.pending_requests.oldest_age_seconds)
        for window in windows:
            interval = window.interval_for(at_ms - 1000, 0, good=False)
            backlog = previous_backlogs.get(window.key)
            if backlog is None:
                if interval is None:
                    continue
                backlog = self._new_backlog()
            excess = max(0, sample.pending_requests.requests - backlog.baseline)
            if interval is not None:
                self._backlogs[window.key] = backlog._replace(excess=excess, interval_end_ms=interval[1])
                continue
            max_bad = min(backlog.excess, max(bad for _, bad in sample.counts))
            # No straggler remains if even the oldest pending request was sent after the fault.
            remaining = min(excess, backlog.excess - max_bad) if self._oldest_sent_ms < backlog.interval_end_ms else 0
            if remaining < backlog.excess:
                completed, _ = sample.counts[0]
                ended_by_window.append((window, min(backlog.excess - remaining, completed), max_bad))
            self._backlogs[window.key] = backlog._replace(excess=remaining)
        self._recent_pending.append(sample.pending_requests)
        return ended_by_window

    def _new_backlog(self) -> _Backlog:
        return _Backlog(
            baseline=median_low(pending.requests for pending in self._recent_pending),
            has_long_polls=max(pending.oldest_age_seconds for pending in self._recent_pending) >= _LONG_POLL_SECONDS,
        )

    def has_stragglers(self, window: FaultWindow) -> bool:
        """Return whether any requests that were sent during a finished window are still pending."""
        backlog = self._backlogs.get(window.key)
        return backlog is not None and backlog.excess > 0 and self._oldest_sent_ms < window.end_ms

    def give_up(self, window: FaultWindow) -> int:
        """Stop waiting for a window's stragglers, and return how many count as failed (none if they are long polls)."""
        if not self.has_stragglers(window):
            return 0
        backlog = self._backlogs.pop(window.key)
        return 0 if backlog.has_long_polls else backlog.excess

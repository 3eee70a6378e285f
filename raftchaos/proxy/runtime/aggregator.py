"""Aggregates the counters of all proxies into one traffic bucket per second.

A traffic bucket (`raftchaos.measurements.traffic_bucket`) holds the request counts, errors and latency histograms of
one second. The aggregator also keeps running totals since their last reset. Buckets and totals both limit the
number of distinct names, such as those of endpoints, and count the rest as `OTHER`.

A bucket counts these events: requests, connections that switch protocols, and actions of faults. It counts them by
dimension, such as type, status or endpoint.

*Outcomes* are request counts by status and latency; the status 0 means that there was no response.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from typing import Final

from raftchaos.common import limits
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.measurements.operations import OTHER_OPERATIONS, Operation, merge_operations, sort_by_requests
from raftchaos.measurements.traffic_bucket import (
    ALL_ENDPOINTS,
    CONTROL,
    NO_STATUS_COUNTS,
    OTHER,
    RATE_LIMITED,
    REQUEST,
    SAMPLED,
    PendingRequests,
    RequestGroup,
    RequestTotals,
    StatusCounts,
    TrafficBucket,
)
from raftchaos.measurements.traffic_totals import TrafficTotals, status_class
from raftchaos.proxy.faults import FAULTS
from raftchaos.proxy.measurement.counters import STATUS_STRIDE, OutcomeCounts, SecondCounters, is_failure
from raftchaos.proxy.measurement.effects import Effects

CONNECTION_EVENT_TYPE: Final = "connection"
"""The event type of a connection that turned out to speak HTTP/2 or became a WebSocket."""
_NOT_MODIFIED_STATUS: Final = 304
_REDIRECT_STATUSES: Final = frozenset(range(300, 400)) - {_NOT_MODIFIED_STATUS}
_CLIENT_ERROR_STATUSES: Final = range(400, 500)


class TrafficAggregator:
    """Builds the traffic bucket of each second. It has no clock: the caller says when a second is over."""

    def __init__(self) -> None:
        self._counters_by_proxy: dict[str, SecondCounters] = {}
        self._removed_proxies: set[str] = set()
        self._previous_effects: dict[str, Effects] = {}
        self._fault_types: dict[str, str] = {}
        self.traffic = TrafficTotals()
        """The totals of all buckets since the start or `reset_totals`."""
        # For each endpoint in `traffic.affected_by_endpoint`, the last second in which a fault affected it.
        self._last_affected_at: dict[str, int] = {}
        self._operation_last_seen_at: dict[tuple[str, str], int] = {}  # The key is the proxy and the operation's name.

    def counters_for(self, name: str) -> SecondCounters:
        """Return the counters of a proxy, creating them if necessary."""
        self._removed_proxies.discard(name)
        return self._counters_by_proxy.setdefault(name, SecondCounters())

    def remove_proxy(self, name: str) -> None:
        """Forget a proxy at the end of the current second. The bucket of this second still includes its counts."""
        self._removed_proxies.add(name)

    def reset_totals(self) -> None:
        """Begin the totals at zero, without the names of any endpoint or operation."""
        delays = self.traffic.injected_delays  # The faults add to this very object.
        delays.counts.clear()
        self.traffic = TrafficTotals(injected_delays=delays)
        self._last_affected_at.clear()
        self._operation_last_seen_at.clear()

    def register_fault(self, key: str, fault_type: str) -> None:
        """Remember the type of an injected fault, so that its effects can be counted as events."""
        self._fault_types[key] = fault_type

    def close_second(
        self, at: int, effects: Mapping[str, Effects], pending_ages: Mapping[str, Sequence[float]] | None = None
    ) -> TrafficBucket:
        """Return the bucket of the second that has just ended, and reset the counters.

        Args:
            at: The wall-clock time at which the second began.
            effects: The cumulative effects of all faults, by key.
            pending_ages: For each proxy, the age in seconds of the oldest unanswered request of each connection.
        """
        bucket = TrafficBucket(at)
        endpoints: dict[str, OutcomeCounts] = {}
        outcomes_by_membership: dict[bool, OutcomeCounts] = {}
        operations: list[Operation] = []
        requests_by_endpoint_and_proxy: dict[str, Counter[str]] = defaultdict(Counter)
        for name, counts in self._counters_by_proxy.items():
            self._add_proxy(bucket, name, counts, (pending_ages or {}).get(name, ()))
            opaque_outcomes = {
                f"{protocol.upper()} {name}": outcomes for protocol, outcomes in counts.opaque.items() if outcomes
            }
            for endpoint, outcomes in (counts.by_endpoint | opaque_outcomes).items():
                _merge_outcomes(endpoints.setdefault(endpoint, defaultdict(int)), outcomes)
                requests_by_endpoint_and_proxy[endpoint][name] = sum(outcomes.values())
            for is_in_sample, outcomes in counts.by_sample_membership.items():
                _merge_outcomes(outcomes_by_membership.setdefault(is_in_sample, defaultdict(int)), outcomes)
            for endpoint, count in counts.affected_by_endpoint.items():
                self._update_affected_totals(endpoint, count, at)
            operations += (
                Operation(name, operation_name, *_summarize(outcomes))
                for operation_name, outcomes in counts.operations.items()
            )
            counts.clear()
        for name in self._removed_proxies:
            self._counters_by_proxy.pop(name, None)
            self.traffic.request_latencies.pop(name, None)
        self._removed_proxies.clear()
        _add_endpoints(bucket, endpoints)
        bucket.endpoints_by_proxy = {name: [] for name in list(self._counters_by_proxy)[: limits.MAX_PROXIES]}
        for endpoint in bucket.counts.get("endpoint", {}):
            for name, _ in requests_by_endpoint_and_proxy[endpoint].most_common(1):
                bucket.endpoints_by_proxy.get(name, []).append(endpoint)
        self._add_fault_events(bucket, effects)
        self._update_totals(bucket)
        self._add_operations(bucket, sort_by_requests(operations))
        bucket.groups = {
            SAMPLED if is_in_sample else CONTROL: _summarize(outcomes)
            for is_in_sample, outcomes in outcomes_by_membership.items()
        }
        request_count, _ = bucket.counts.get("type", {}).get(REQUEST, (0, 0))
        bucket.unsampled = request_count - len(bucket.samples)
        return bucket

    def _add_proxy(
        self, bucket: TrafficBucket, name: str, counts: SecondCounters, pending_ages: Sequence[float]
    ) -> None:
        """Add the requests of one proxy to the bucket."""
        http_outcomes: OutcomeCounts = defaultdict(int)
        for outcomes in counts.by_endpoint.values():
            _merge_outcomes(http_outcomes, outcomes)
        for key, count in http_outcomes.items():
            status = key // STATUS_STRIDE
            self.traffic.requests[status_class(status)] += count
            if status:
                _add_count(bucket, "status", _status_label(bucket, status), count, count if is_failure(status) else 0)
        requests, errors, latencies = _summarize(http_outcomes)
        http2_requests, http2_errors = counts.http2_calls
        counts_by_protocol = {
            "http": (requests - http2_requests, errors - http2_errors),
            "http2": (http2_requests, http2_errors),
        }
        for protocol, outcomes in counts.opaque.items():
            exchanges, failures, opaque_latencies = _summarize(outcomes)
            requests += exchanges
            errors += failures
            latencies.merge(opaque_latencies)
            counts_by_protocol[protocol] = (exchanges, failures)
        for protocol, (events, failures) in counts_by_protocol.items():
            if events:
                _add_count(bucket, "protocol", protocol, events, failures)
        for protocol, count in counts.upgrades.items():
            _add_count(bucket, "type", CONNECTION_EVENT_TYPE, count)
            _add_count(bucket, "protocol", protocol, count)
        self._update_latency_totals(name, latencies)
        if requests or pending_ages:
            pending = PendingRequests.from_ages(pending_ages)
            totals = RequestTotals(requests, errors, latencies, pending, _count_statuses(http_outcomes))
            # Recently removed proxies can push the number above the limit.
            if len(bucket.proxies) < limits.MAX_PROXIES:
                bucket.proxies[name] = totals
                bucket.call_units[name] = counts.call_unit
            # `waiting` summarizes the requests that are still unanswered.
            bucket.waiting = bucket.waiting.plus(totals.waiting)
        remaining_capacity = limits.MAX_BUCKET_SAMPLES - len(bucket.samples)
        bucket.samples += [{**sample, "at": float(bucket.at)} for sample in counts.samples[:remaining_capacity]]

    def _update_totals(self, bucket: TrafficBucket) -> None:
        traffic = self.traffic
        traffic.oldest_pending_seconds = bucket.waiting.oldest_age_seconds
        for protocol, (count, _) in bucket.counts.get("protocol", {}).items():
            traffic.protocols[protocol] = traffic.protocols.get(protocol, 0) + count
        rate_limited_count, _ = bucket.counts.get("type", {}).get(RATE_LIMITED, (0, 0))
        traffic.rate_limited += rate_limited_count

    def _update_latency_totals(self, proxy: str, latencies: LogHistogram) -> None:
        """Add to a proxy's latencies. An idle proxy gets a histogram too, since a rate needs an earlier sample."""
        totals = self.traffic.request_latencies
        has_own_total = proxy in totals or len(totals) < limits.MAX_EVENT_PROXIES
        totals.setdefault(proxy if has_own_total else OTHER, LogHistogram()).merge(latencies)

    def _update_affected_totals(self, endpoint: str, count: int, at: int) -> None:
        """Add `count` to an endpoint's total of requests that faults have affected.

        The number of endpoints with such a total is limited. At the limit, a new endpoint replaces the least recently
        affected endpoint, if no fault has affected that one for `limits.EVENT_NAME_IDLE_TIMEOUT`. Otherwise, the new
        endpoint counts as `OTHER`.
        """
        affected_counts = self.traffic.affected_by_endpoint
        last_affected_at = self._last_affected_at
        if endpoint not in last_affected_at and len(last_affected_at) >= limits.MAX_ENDPOINT_SERIES:
            least_recent_endpoint = min(last_affected_at, key=last_affected_at.__getitem__)
            if at - last_affected_at[least_recent_endpoint] < limits.EVENT_NAME_IDLE_TIMEOUT:
                endpoint = OTHER
            else:
                del last_affected_at[least_recent_endpoint], affected_counts[least_recent_endpoint]
        if endpoint != OTHER:
            last_affected_at[endpoint] = at
        affected_counts[endpoint] = affected_counts.get(endpoint, 0) + count

    def _add_operations(self, bucket: TrafficBucket, operations: Sequence[Operation]) -> None:
        """Add the operations to the bucket and to the totals.

        When the totals have reached their limit of names, operations that have not occurred for a long time are
        evicted. The statements of a past database migration are an example.
        """
        if not operations:
            return
        bucket.operations = merge_operations(operations)
        last_seen_at = (
            self._operation_last_seen_at
            | {(operation.proxy, operation.name): bucket.at for operation in operations}
            | {(OTHER_OPERATIONS, OTHER_OPERATIONS): bucket.at}
        )
        retained_operations = self.traffic.operations
        if len(retained_operations) >= limits.MAX_OPERATION_NAMES:
            retained_operations = [
                operation
                for operation in retained_operations
                if bucket.at - last_seen_at[operation.proxy, operation.name] < limits.EVENT_NAME_IDLE_TIMEOUT
            ]
        self.traffic.operations = merge_operations(retained_operations, operations)
        self._operation_last_seen_at = {
            (operation.proxy, operation.name): last_seen_at[operation.proxy, operation.name]
            for operation in self.traffic.operations
        }

    def _add_fault_events(self, bucket: TrafficBucket, effects: Mapping[str, Effects]) -> None:
        """Count the events that each fault has caused since the previous bucket, from the increase of its effect."""
        self._fault_types = {key: fault_type for key, fault_type in self._fault_types.items() if key in effects}
        for key, fault_type in self._fault_types.items():
            count = _event_count(fault_type, effects[key]) - _event_count(
                fault_type, self._previous_effects.get(key, {})
            )
            if count > 0:
                _add_count(bucket, "type", FAULTS[fault_type].event_type, count)
                _add_count(bucket, "fault", fault_type, count)
        self._previous_effects = dict(effects)


def _add_endpoints(bucket: TrafficBucket, endpoints: Mapping[str, OutcomeCounts]) -> None:
    """Add the busiest endpoints to the bucket by name, and the rest as `OTHER`."""
    busiest_first = sorted(endpoints.items(), key=lambda item: -sum(item[1].values()))
    all_latencies = LogHistogram()
    for rank, (endpoint, outcomes) in enumerate(busiest_first):
        name = endpoint if rank < limits.MAX_EVENT_ENDPOINTS else OTHER
        requests, errors, latencies = _summarize(outcomes)
        _add_count(bucket, "type", REQUEST, requests, errors)
        _add_count(bucket, "endpoint", name, requests, errors)
        all_latencies.merge(latencies)
        if latencies.counts:
            bucket.latencies.setdefault(name, LogHistogram()).merge(latencies)
        statuses = _count_statuses(outcomes)
        if any(statuses):
            for key in (name, ALL_ENDPOINTS):
                bucket.statuses[key] = bucket.statuses.get(key, NO_STATUS_COUNTS).plus(statuses)
    if all_latencies.counts:
        bucket.latencies[ALL_ENDPOINTS] = all_latencies


def _merge_outcomes(total: OutcomeCounts, outcomes: OutcomeCounts) -> None:
    for key, count in outcomes.items():
        total[key] += count


def _summarize(outcomes: OutcomeCounts) -> RequestGroup:
    """Return the number of requests, the number of errors and the latency histogram of the outcomes."""
    requests = errors = 0
    latencies = LogHistogram()
    for key, count in outcomes.items():
        status, latency_bucket = divmod(key, STATUS_STRIDE)
        requests += count
        if is_failure(status):
            errors += count
        if status:
            latencies.counts[latency_bucket] = latencies.counts.get(latency_bucket, 0) + count
    return RequestGroup(requests, errors, latencies)


def _count_statuses(outcomes: OutcomeCounts) -> StatusCounts:
    redirects = client_errors = 0
    for key, count in outcomes.items():
        status = key // STATUS_STRIDE
        if status in _CLIENT_ERROR_STATUSES:
            client_errors += count
        elif status in _REDIRECT_STATUSES:
            redirects += count
    return StatusCounts(redirects, client_errors)


def _add_count(bucket: TrafficBucket, dimension: str, name: str, events: int, errors: int = 0) -> None:
    counts = bucket.counts.setdefault(dimension, {})
    previous_events, previous_errors = counts.get(name, (0, 0))
    counts[name] = (previous_events + events, previous_errors + errors)


def _status_label(bucket: TrafficBucket, status: int) -> str:
    """Return the name under which to count a status, which is `OTHER` once the bucket has too many statuses."""
    status_counts = bucket.counts.get("status", {})
    name = str(status)
    return name if name in status_counts or len(status_counts) < limits.MAX_EVENT_STATUSES else OTHER


def _event_count(fault_type: str, effect: Mapping[str, int]) -> int:
    """Return the value of the effect counter that holds the number of events for this type of fault."""
    return effect.get(FAULTS[fault_type].event_counter, 0)

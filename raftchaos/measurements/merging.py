"""Adds up the traffic statistics of several proxy processes, so that their readers see those of a single one.

After an upgrade, a peer has one process that accepts new connections, and others that relay the older connections.
Statistics are also added up when several endpoints or operations are renamed to the same name.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import reduce

from msgspec import structs

from raftchaos.common import limits
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.measurements.call_log import MAX_SLOTS, CallLog, CallSlot
from raftchaos.measurements.operations import Operation, merge_operations
from raftchaos.measurements.traffic_bucket import (
    ALL_ENDPOINTS,
    DIMENSIONS,
    OTHER,
    RequestGroup,
    RequestTotals,
    StatusCounts,
    TrafficBucket,
    decode_start_time,
)
from raftchaos.measurements.traffic_totals import TrafficTotals


class BucketMerger:
    """Merges the encoded buckets of other processes into those of the main source, so that each second has one."""

    def __init__(self) -> None:
        self._waiting: deque[TrafficBucket] = deque(maxlen=limits.MAX_QUEUED_BUCKETS)
        self._last_start = 0
        self.dropped_buckets = 0
        """The number of other buckets that were dropped because the main source sent none for too long."""

    def add_others(self, buckets: Sequence[bytes]) -> None:
        """Keep buckets until the main source reaches their second. Raises UsageError if one is invalid."""
        self.dropped_buckets += max(0, len(self._waiting) + len(buckets) - limits.MAX_QUEUED_BUCKETS)
        self._waiting.extend(map(TrafficBucket.decode, buckets))

    def merge(self, buckets: Iterable[bytes]) -> list[bytes]:
        """Return the next buckets of the main source with the waiting ones added, oldest first.

        The main source is never held up. A bucket whose second has already been returned counts in the next one.

        Raises:
            UsageError: A bucket is invalid.
        """
        merged: list[bytes] = []
        for bucket in buckets:
            start = decode_start_time(bucket)
            merged += self._merge_second(bucket, start) if self._waiting else [bucket]
            self._last_start = start
        return merged

    def _merge_second(self, bucket: bytes, start: int) -> list[bytes]:
        """Return the bucket with its additions, preceded by the seconds of which the main source has no bucket."""
        buckets_by_start = {start: [TrafficBucket.decode(bucket)]}
        for _ in range(len(self._waiting)):
            other = self._waiting.popleft()
            if other.at > start:
                self._waiting.append(other)
            else:
                buckets_by_start.setdefault(other.at if other.at > self._last_start else start, []).append(other)
        return [reduce(merge_buckets, buckets_by_start[second]).encode() for second in sorted(buckets_by_start)]


def merge_buckets(first: TrafficBucket, second: TrafficBucket) -> TrafficBucket:
    """Return the sum of two buckets of proxy processes, within the limits of one bucket.

    The first bucket decides the time, and which ports were open.
    """
    counts = {
        dimension: _limit_names(
            _merge_by_name(first.counts.get(dimension, {}), second.counts.get(dimension, {}), _add_pairs), limit
        )
        for dimension, limit in DIMENSIONS.items()
        if dimension in first.counts or dimension in second.counts
    }
    endpoints = {ALL_ENDPOINTS, *counts.get("endpoint", ())}
    all_samples = [*first.samples, *second.samples]
    samples = all_samples[: limits.MAX_BUCKET_SAMPLES]
    proxies = dict(list(_merge_by_name(first.proxies, second.proxies, _add_totals).items())[: limits.MAX_PROXIES])
    return TrafficBucket(
        at=first.at,
        step=first.step,
        counts=counts,
        latencies=_merge_by_endpoint(first.latencies, second.latencies, endpoints, _add_histograms),
        samples=samples,
        unsampled=first.unsampled + second.unsampled + len(all_samples) - len(samples),
        groups=_merge_by_name(first.groups, second.groups, _add_groups),
        waiting=first.waiting.plus(second.waiting),
        arrivals={name: _add_pairs(pair, second.arrivals.get(name, (0, 0))) for name, pair in first.arrivals.items()},
        proxies=proxies,
        open_connections=first.open_connections + second.open_connections,
        operations=merge_operations(first.operations, second.operations),
        call_log=_merge_call_logs(first.call_log, second.call_log),
        statuses=_merge_by_endpoint(first.statuses, second.statuses, endpoints, StatusCounts.plus),
        call_units={name: unit for name, unit in (second.call_units | first.call_units).items() if name in proxies},
        endpoints_by_proxy=_merge_endpoints_by_proxy(first, second, endpoints),
    )


def merge_totals(first: TrafficTotals, second: TrafficTotals) -> TrafficTotals:
    """Return the sum of the totals of two proxy processes."""
    return TrafficTotals(
        requests=_merge_by_name(first.requests, second.requests, int.__add__),
        protocols=_merge_by_name(first.protocols, second.protocols, int.__add__),
        affected_by_endpoint=_merge_by_name(first.affected_by_endpoint, second.affected_by_endpoint, int.__add__),
        rate_limited=first.rate_limited + second.rate_limited,
        oldest_pending_seconds=max(first.oldest_pending_seconds, second.oldest_pending_seconds),
        request_latencies=_merge_by_name(first.request_latencies, second.request_latencies, _add_histograms),
        injected_delays=_add_histograms(first.injected_delays, second.injected_delays),
        operations=merge_operations(first.operations, second.operations),
    )


def subtract_totals(later: TrafficTotals, earlier: TrafficTotals) -> TrafficTotals:
    """Return the traffic of one process between two of its totals, without the names that had none."""
    earlier_operations = {(operation.proxy, operation.name): operation for operation in earlier.operations}
    operations = []
    for operation in later.operations:
        before = earlier_operations.get((operation.proxy, operation.name))
        if before is None:
            operations.append(operation)
        elif operation.requests > before.requests:
            operations.append(
                operation._replace(
                    requests=operation.requests - before.requests,
                    failed=max(0, operation.failed - before.failed),
                    latencies=_subtract_histograms(operation.latencies, before.latencies),
                )
            )
    return TrafficTotals(
        requests=_subtract_counts(later.requests, earlier.requests),
        protocols=_subtract_counts(later.protocols, earlier.protocols),
        affected_by_endpoint=_subtract_counts(later.affected_by_endpoint, earlier.affected_by_endpoint),
        rate_limited=later.rate_limited - earlier.rate_limited,
        oldest_pending_seconds=later.oldest_pending_seconds,
        request_latencies={
            proxy: _subtract_histograms(latencies, earlier.request_latencies.get(proxy, LogHistogram()))
            for proxy, latencies in later.request_latencies.items()
        },
        injected_delays=_subtract_histograms(later.injected_delays, earlier.injected_delays),
        operations=operations,
    )


def rename_in_bucket(bucket: TrafficBucket, rename: Callable[[str], str]) -> TrafficBucket:
    """Return a bucket with new names for its endpoints and operations."""

    def rename_endpoint(name: str) -> str:
        return name if name == ALL_ENDPOINTS else rename(name)

    counts = dict(bucket.counts)
    if "endpoint" in counts:
        counts["endpoint"] = _rename_keys(counts["endpoint"], rename, _add_pairs)
    renamed = structs.replace(
        bucket,
        counts=counts,
        latencies=_rename_keys(bucket.latencies, rename_endpoint, _add_histograms),
        statuses=_rename_keys(bucket.statuses, rename_endpoint, StatusCounts.plus),
        samples=[{**sample, "endpoint": rename(sample["endpoint"])} for sample in bucket.samples],
        operations=_rename_operations(bucket.operations, rename),
    )
    if bucket.endpoints_by_proxy is not None:
        renamed.endpoints_by_proxy = {}
        unlisted = set(counts.get("endpoint", ()))
        for proxy, endpoints in bucket.endpoints_by_proxy.items():
            renamed.endpoints_by_proxy[proxy] = sorted(unlisted.intersection(map(rename, endpoints)))
            unlisted.difference_update(renamed.endpoints_by_proxy[proxy])
    return renamed


def rename_in_totals(totals: TrafficTotals, rename: Callable[[str], str]) -> TrafficTotals:
    """Return totals with new names for their endpoints and operations."""
    return structs.replace(
        totals,
        affected_by_endpoint=_rename_keys(totals.affected_by_endpoint, rename, int.__add__),
        operations=_rename_operations(totals.operations, rename),
    )


def _rename_operations(operations: Iterable[Operation], rename: Callable[[str], str]) -> list[Operation]:
    return merge_operations(operation._replace(name=rename(operation.name)) for operation in operations)


def _rename_keys[T](values: Mapping[str, T], rename: Callable[[str], str], add: Callable[[T, T], T]) -> dict[str, T]:
    renamed: dict[str, T] = {}
    for old_name, value in values.items():
        name = rename(old_name)
        renamed[name] = add(renamed[name], value) if name in renamed else value
    return renamed


def _merge_by_name[T](first: Mapping[str, T], second: Mapping[str, T], add: Callable[[T, T], T]) -> dict[str, T]:
    merged = dict(first)
    for name, value in second.items():
        merged[name] = add(merged[name], value) if name in merged else value
    return merged


def _merge_by_endpoint[T](
    first: Mapping[str, T], second: Mapping[str, T], endpoints: set[str], add: Callable[[T, T], T]
) -> dict[str, T]:
    """Add up values by endpoint. Those of an endpoint that is not in `endpoints` count as `OTHER`."""
    merged = _merge_by_name(first, second, add)
    return _rename_keys(merged, lambda endpoint: endpoint if endpoint in endpoints else OTHER, add)


def _merge_endpoints_by_proxy(
    first: TrafficBucket, second: TrafficBucket, endpoints: set[str]
) -> dict[str, list[str]] | None:
    """List each of `endpoints` under one proxy. If the buckets disagree, the first one decides."""
    if first.endpoints_by_proxy is None or second.endpoints_by_proxy is None:
        return first.endpoints_by_proxy or second.endpoints_by_proxy
    merged: dict[str, list[str]] = {}
    unlisted = set(endpoints)
    for proxy, own_endpoints in (*first.endpoints_by_proxy.items(), *second.endpoints_by_proxy.items()):
        merged.setdefault(proxy, []).extend(endpoint for endpoint in own_endpoints if endpoint in unlisted)
        unlisted.difference_update(own_endpoints)
    return dict(list(merged.items())[: limits.MAX_PROXIES])


def _limit_names(counts: Mapping[str, tuple[int, int]], limit: int) -> dict[str, tuple[int, int]]:
    """Keep the `limit` names with the most events, and count the rest as `OTHER`."""
    busiest_first = sorted((name for name in counts if name != OTHER), key=lambda name: -counts[name][0])
    limited = {name: counts[name] for name in busiest_first[:limit]}
    if rest := [pair for name, pair in counts.items() if name not in limited]:
        limited[OTHER] = reduce(_add_pairs, rest)
    return limited


def _add_pairs(first: tuple[int, int], second: tuple[int, int]) -> tuple[int, int]:
    return first[0] + second[0], first[1] + second[1]


def _add_histograms(first: LogHistogram, second: LogHistogram) -> LogHistogram:
    total = LogHistogram()
    total.merge(first)
    total.merge(second)
    return total


def _subtract_counts[K](later: Mapping[K, int], earlier: Mapping[K, int]) -> dict[K, int]:
    """Return the positive differences. A count can fall if the process has evicted its name and met it again."""
    return dict(Counter(later) - Counter(earlier))


def _subtract_histograms(later: LogHistogram, earlier: LogHistogram) -> LogHistogram:
    return LogHistogram(_subtract_counts(later.counts, earlier.counts))


def _add_groups(first: RequestGroup, second: RequestGroup) -> RequestGroup:
    return RequestGroup(
        requests=first.requests + second.requests,
        errors=first.errors + second.errors,
        latencies=_add_histograms(first.latencies, second.latencies),
    )


def _add_totals(first: RequestTotals, second: RequestTotals) -> RequestTotals:
    return RequestTotals(
        requests=first.requests + second.requests,
        errors=first.errors + second.errors,
        latencies=_add_histograms(first.latencies, second.latencies),
        waiting=first.waiting.plus(second.waiting),
        statuses=first.statuses.plus(second.statuses),
    )


def _merge_call_logs(first: CallLog | None, second: CallLog | None) -> CallLog | None:
    """Return the calls of both logs, in the period of the first.

    The logs of one second begin and end within milliseconds of each other. If the second log is of another second,
    the times of its proxies' calls are marked as unknown.
    """
    if first is None or second is None:
        return first or second
    shift_ms = second.start_ms - first.start_ms
    duration_ms = first.end_ms - first.start_ms
    is_same_second = abs(shift_ms) < duration_ms / 2
    slots_by_proxy = dict(first.slots_by_proxy)
    for proxy, other_slots in second.slots_by_proxy.items():
        own_slots = slots_by_proxy.get(proxy, [])
        if own_slots is None or other_slots is None or not is_same_second:
            slots_by_proxy[proxy] = None
            continue
        shifted_slots = [
            structs.replace(slot, offset_ms=min(max(0, slot.offset_ms + shift_ms), duration_ms)) for slot in other_slots
        ]
        slots_by_proxy[proxy] = _add_slots([*own_slots, *shifted_slots])
    free_slots = MAX_SLOTS
    for proxy, slots in sorted(slots_by_proxy.items(), key=lambda entry: len(entry[1] or ())):
        free_slots -= len(slots or ())
        if free_slots < 0:
            slots_by_proxy[proxy] = None
    return first._replace(slots_by_proxy=dict(list(slots_by_proxy.items())[: limits.MAX_PROXIES]))


def _add_slots(slots: Iterable[CallSlot]) -> list[CallSlot]:
    """Return one slot for each millisecond, in ascending order."""
    calls: Counter[int] = Counter()
    overlapping: Counter[int] = Counter()
    affected: Counter[int] = Counter()
    for slot in slots:
        calls[slot.offset_ms] += slot.calls
        overlapping[slot.offset_ms] += slot.overlapping
        affected[slot.offset_ms] += slot.affected
    return [CallSlot(offset, calls[offset], overlapping[offset], affected[offset]) for offset in sorted(calls)]

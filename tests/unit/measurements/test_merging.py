"""Tests of adding up the traffic of several proxy processes."""

from collections import Counter
from collections.abc import Iterable

import msgspec

from raftchaos.common import limits
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.measurements.call_log import CallLog, CallSlot
from raftchaos.measurements.merging import BucketMerger, merge_buckets, merge_totals, subtract_totals
from raftchaos.measurements.operations import Operation, merge_operations
from raftchaos.measurements.traffic_bucket import OTHER, TrafficBucket
from raftchaos.measurements.traffic_totals import TrafficTotals
from raftchaos.proxy.runtime.aggregator import TrafficAggregator

Request = tuple[str, str, int, float]
"""The proxy, the endpoint, the status and the duration in seconds."""


def bucket_of(requests: Iterable[Request], at: int = 100) -> TrafficBucket:
    """Return the bucket that one proxy process makes of these requests."""
    aggregator = TrafficAggregator()
    for proxy, endpoint, status, seconds in requests:
        aggregator.counters_for(proxy).record_request_line(endpoint.encode(), status, seconds)
    return aggregator.close_second(at, {}, {})


def requests_by_second(buckets: Iterable[bytes]) -> list[tuple[int, int]]:
    return [(bucket.at, bucket.events) for bucket in map(TrafficBucket.decode, buckets)]


def one_request(at: int) -> bytes:
    return bucket_of([("web", "GET /", 200, 0.01)], at).encode()


def test_two_processes_give_the_bucket_of_one_that_had_all_requests() -> None:
    first = [("web", "GET /", 200, 0.01), ("web", "GET /cart", 503, 0.2), ("search", "GET /find", 404, 0.03)]
    second = [("web", "GET /", 302, 0.5), ("web", "GET /cart", 200, 0.2), ("mail", "POST /", 500, 0.04)]
    merged = merge_buckets(bucket_of(first), bucket_of(second))
    expected = bucket_of([*first, *second])
    assert merged.unsampled + len(merged.samples) == expected.events  # Each process chooses its own samples.
    for field in set(TrafficBucket.__struct_fields__) - {"samples", "unsampled"}:
        assert plain(getattr(merged, field)) == plain(getattr(expected, field)), field


def plain(value: object) -> object:
    return msgspec.to_builtins(value, enc_hook=lambda histogram: histogram.counts)


def letters(number: int) -> str:
    """Return a path segment that is not taken for an ID."""
    return "".join(chr(ord("g") + int(digit)) for digit in str(number))


def test_the_sum_of_two_full_buckets_is_a_valid_bucket() -> None:
    first, second = (
        bucket_of(("web", f"GET /{prefix}{letters(number)}", 200, 0.01) for number in range(limits.MAX_EVENT_ENDPOINTS))
        for prefix in "ab"
    )
    merged = TrafficBucket.decode(merge_buckets(first, second).encode())
    assert merged.counts["endpoint"][OTHER] == (limits.MAX_EVENT_ENDPOINTS, 0)
    assert merged.latencies[OTHER].count == limits.MAX_EVENT_ENDPOINTS


def test_calls_keep_their_times_unless_they_are_of_another_second() -> None:
    first = TrafficBucket(100, call_log=CallLog(5000, 6000, {"db": [CallSlot(10, 1, 0)]}))
    same_second = TrafficBucket(100, call_log=CallLog(5002, 6001, {"db": [CallSlot(8, 2, 1), CallSlot(20, 1, 0)]}))
    earlier_second = TrafficBucket(99, call_log=CallLog(4000, 5000, {"db": [CallSlot(8, 2, 1)]}))
    expected_slots = [CallSlot(10, 3, 1), CallSlot(22, 1, 0)]
    assert merge_buckets(first, same_second).call_log == CallLog(5000, 6000, {"db": expected_slots})
    assert merge_buckets(first, earlier_second).call_log == CallLog(5000, 6000, {"db": None})


def test_each_second_has_one_bucket_and_no_request_is_lost() -> None:
    merger = BucketMerger()
    merger.add_others([one_request(at) for at in (98, 99, 100, 101)])
    assert requests_by_second(merger.merge([one_request(100)])) == [(98, 1), (99, 1), (100, 2)]
    assert requests_by_second(merger.merge([one_request(101), one_request(102)])) == [(101, 2), (102, 1)]
    merger.add_others([one_request(102), one_request(103)])
    assert requests_by_second(merger.merge([one_request(103)])) == [(103, 3)]


def totals_of(requests: Iterable[Request]) -> TrafficTotals:
    """Return the totals of a process that has relayed these requests, and an operation named after each endpoint."""
    aggregator = TrafficAggregator()
    operations = []
    for proxy, endpoint, status, seconds in requests:
        aggregator.counters_for(proxy).record_request_line(endpoint.encode(), status, seconds)
        latencies = LogHistogram()
        latencies.add(1000 * seconds)
        operations.append(Operation(proxy, endpoint, 1, int(status >= 500), latencies))
    aggregator.close_second(100, {}, {})
    affected_by_endpoint = dict(Counter(operation.name for operation in operations))
    totals = msgspec.structs.replace(aggregator.traffic, affected_by_endpoint=affected_by_endpoint)
    totals.operations = sorted(merge_operations(operations), key=lambda operation: operation.name)
    return totals


def test_the_difference_of_totals_has_only_the_later_traffic_and_its_names() -> None:
    earlier = [("web", "GET /secret", 200, 0.5), ("web", "GET /cart", 500, 0.01), ("web", "GET /cart", 200, 0.02)]
    later = [("web", "GET /cart", 500, 0.02), ("web", "GET /new", 404, 2.0)]
    difference = subtract_totals(totals_of(earlier + later), totals_of(earlier))
    assert (difference.requests, difference.protocols) == ({"4xx": 1, "5xx": 1}, {"http": 2})
    assert merge_totals(TrafficTotals(), difference).to_builtins() == totals_of(later).to_builtins()

"""Traffic buckets: the events of one time interval, aggregated into counts and latency histograms.

An *event* is a request or another occurrence, such as a rate limit being hit. A bucket counts events by dimension
(type, endpoint, status and so on) and holds a latency histogram per endpoint. The data plane (the proxy process)
produces one bucket per second. The main process forwards each encoded bucket unchanged to the analyst, which adds the
buckets up. Nodes also exchange recorded traffic in the form of buckets.

`BucketClock` converts the timestamps of another process's buckets to the clock of the replicated log.
"""

from collections.abc import Collection
from typing import Annotated, Any, Final, NamedTuple, Self

import msgspec
from msgspec import Meta, Raw, Struct, field

from raftchaos.common import limits
from raftchaos.common.counters.histogram import MAX_COUNT, LogHistogram
from raftchaos.common.errors import UsageError
from raftchaos.measurements.call_log import CallLog, RequestPeriod
from raftchaos.measurements.call_units import CallUnit
from raftchaos.measurements.failure_counts import FailureCounts
from raftchaos.measurements.operations import Operation, Operations

MAX_EVENT_TYPES: Final = 31
"""The maximum number of event types that are counted separately. The rest share one counter."""
_MAX_FAULT_NAMES: Final = 63
_MAX_PROTOCOL_NAMES: Final = 15
_MAX_NODE_NAMES: Final = 63
_MAX_STEP_SECONDS: Final = 86_400

DIMENSIONS: Final = {
    "type": MAX_EVENT_TYPES,
    "fault": _MAX_FAULT_NAMES,
    "endpoint": limits.MAX_EVENT_ENDPOINTS,
    "protocol": _MAX_PROTOCOL_NAMES,
    "node": _MAX_NODE_NAMES,
    "status": limits.MAX_EVENT_STATUSES,
    "proxy": limits.MAX_EVENT_PROXIES,
}
"""The dimensions by which events are counted, each with its limit of distinct names. Further names count as OTHER.

A recording stores its counts in this order, so a new dimension goes at the end. In a bucket, the counts by proxy are in
`proxies` instead of `counts`.
"""
OTHER: Final = "other"
ALL_ENDPOINTS: Final = ""
"""The pseudo-endpoint that stands for all endpoints together."""
REQUEST: Final = "request"
LOAD: Final = "load"
"""The event type of a load's requests, as measured by the client.

Loads have buckets of their own, in which the endpoint is "load <name>".
"""
SAMPLED: Final = "sampled"
"""The group of requests that a sampling fault selected. A *sampling fault* affects only a fraction of requests."""
CONTROL: Final = "control"
"""The control group: the requests that a sampling fault did not select."""
RATE_LIMITED: Final = "rate_limited"
SHAPED: Final = "shaped"
"""The event type for traffic that a fault delayed or throttled."""
HUNG_AFTER_SECONDS: Final = 1.0
"""A request that has waited this long suggests that the service hangs."""
_MAX_TIMESTAMP: Final = 2**35  # Seconds since the epoch, in the year 3058.
_ENDPOINT_LIMIT: Final = Meta(max_length=limits.MAX_EVENT_ENDPOINTS + 2)

_Count = Annotated[int, Meta(ge=0, le=MAX_COUNT)]
_Name = Annotated[str, Meta(max_length=limits.MAX_EVENT_NAME_LENGTH)]
EventCounts = dict[_Name, tuple[_Count, _Count]]
"""The number of events and the number of errors among them, by name."""

PROXY_BUCKET_LAG_MS: Final = 2_000
"""The average time from the start of a bucket in the data plane until the main process receives the bucket."""
LOAD_BUCKET_LAG_MS: Final = 1_000
"""The average time from the start of a load's bucket until the main process receives the bucket."""
_MAX_OFFSET_JITTER_MS: Final = 3_000
"""The largest change in `BucketClock`'s measured offset that is ignored as jitter.

A larger change is taken to mean that one of the two clocks was adjusted.
"""
_NEGLIGIBLE_OFFSET_MS: Final = 1_500
"""`BucketClock` treats an offset up to this size as zero, since its two clocks nearly always agree."""


def endpoint_of_load(name: str) -> str:
    """Return the pseudo-endpoint under which a load's requests are counted."""
    return f"{LOAD} {name}"


class PendingRequests(NamedTuple):
    """The requests that have not received any part of a response at the end of a bucket.

    A pending request is added to the request counts later, in the bucket in which it ends.
    """

    requests: _Count = 0
    oldest_age_seconds: Annotated[float, Meta(ge=0, lt=_MAX_TIMESTAMP)] = 0.0
    """The age of the oldest pending request in seconds, or 0 if there is none."""

    @classmethod
    def from_ages(cls, ages: Collection[float]) -> PendingRequests:
        """Summarize pending requests, given the age of each in seconds."""
        return cls(len(ages), max(ages, default=0.0))

    def plus(self, other: PendingRequests) -> PendingRequests:
        """Return the combination of both sets of pending requests."""
        return PendingRequests(self.requests + other.requests, max(self.oldest_age_seconds, other.oldest_age_seconds))


class StatusCounts(NamedTuple):
    """The numbers of HTTP responses that are neither successes nor errors, and so may be good or bad.

    `raftchaos.verdicts.evaluation.baseline.statuses` judges them by how common they were before the first fault.
    """

    redirects: _Count = 0
    """The responses with a 3xx status other than 304 Not Modified, which is a success."""
    client_errors: _Count = 0
    """The responses with a 4xx status."""

    def plus(self, other: StatusCounts) -> StatusCounts:
        """Return the sum of both counts."""
        return StatusCounts(self.redirects + other.redirects, self.client_errors + other.client_errors)


NO_STATUS_COUNTS: Final = StatusCounts()


class RequestTotals(NamedTuple):
    """The totals of the requests that ended during a bucket, for one proxy, one endpoint, or all traffic.

    For protocols that the proxy does not parse, each exchange of data counts as a request.
    """

    requests: _Count
    errors: _Count
    """The number of requests that got a status of 500 or above, or no complete response."""
    latencies: LogHistogram
    """The latencies of the answered requests, in milliseconds."""
    waiting: PendingRequests
    """The requests that were still pending at the end of the bucket."""
    statuses: StatusCounts = NO_STATUS_COUNTS

    @property
    def answered(self) -> int:
        """The number of requests that got a complete response, whatever its status."""
        return min(self.latencies.count, self.requests)

    @property
    def is_hung(self) -> bool:
        """Whether no request ended although one had been waiting for at least a second."""
        return not self.requests and self.waiting.oldest_age_seconds >= HUNG_AFTER_SECONDS


class RequestGroup(NamedTuple):
    """The totals of the requests in the group `SAMPLED` or `CONTROL`."""

    requests: _Count
    errors: _Count
    latencies: LogHistogram
    """The latencies of the answered requests, in milliseconds."""


Arrivals = Annotated[dict[_Name, tuple[_Count, _Count]], Meta(max_length=limits.MAX_PROXIES)]
"""The numbers of new HTTP requests and new connections from clients, by proxy.

If clients sent data but opened no connection, the number of connections is reported as 1. A proxy that refuses
connections is omitted, because attempts to connect to it cannot be observed.
"""


_CallUnits = Annotated[dict[_Name, CallUnit], Meta(max_length=limits.MAX_PROXIES)]
_EndpointsByProxy = Annotated[dict[_Name, Annotated[list[_Name], _ENDPOINT_LIMIT]], Meta(max_length=limits.MAX_PROXIES)]


class TrafficBucket(Struct):
    """The aggregated events of one interval, which starts at `at` (seconds since the epoch) and lasts `step` seconds.

    Every event has exactly one type, so the counts by type add up to the total. `samples` holds the details of a few
    individual events. `unsampled` is the number of events that were counted but left out of `samples`. Neither field is
    related to the group `SAMPLED`.
    """

    at: Annotated[int, Meta(ge=0, le=_MAX_TIMESTAMP)]
    step: Annotated[int, Meta(ge=1, le=_MAX_STEP_SECONDS)] = 1
    counts: dict[str, EventCounts] = field(default_factory=dict)
    latencies: Annotated[dict[_Name, LogHistogram], _ENDPOINT_LIMIT] = field(default_factory=dict)
    samples: Annotated[list[dict[str, Any]], Meta(max_length=limits.MAX_BUCKET_SAMPLES)] = field(default_factory=list)
    unsampled: _Count = 0
    groups: Annotated[dict[_Name, RequestGroup], Meta(max_length=2)] = field(default_factory=dict)
    """The requests of the groups `SAMPLED` and `CONTROL`.

    A request is in `SAMPLED` if any sampling fault selected it. It is in `CONTROL` if sampling faults could have
    selected it but none did. Other requests are in neither group.
    """
    waiting: PendingRequests = field(default_factory=PendingRequests)
    arrivals: Arrivals = field(default_factory=dict)
    proxies: Annotated[dict[_Name, RequestTotals], Meta(max_length=limits.MAX_PROXIES)] = field(default_factory=dict)
    """The totals of each proxy that had clients."""
    open_connections: _Count = 0
    """The number of client connections that stayed open throughout the bucket, mostly those of connection pools."""
    operations: Operations = field(default_factory=list)
    """Statistics of database and broker commands, by proxy and name. `counts` also includes them, as requests."""
    call_log: CallLog | None = None
    """When calls went through the proxies, on the boot clock. Only the buckets of the data plane have this."""
    request_periods: list[RequestPeriod] = field(default_factory=list)
    """In a load's bucket, when the requests that have ended were in progress, on the boot clock."""
    statuses: Annotated[dict[_Name, StatusCounts], _ENDPOINT_LIMIT] = field(default_factory=dict)
    """The HTTP redirects and client errors of each endpoint that had any, and of `ALL_ENDPOINTS`."""
    call_units: _CallUnits = field(default_factory=dict)
    """What the requests of each entry of `proxies` are."""
    failures: FailureCounts = ()
    """In a load's bucket, how its requests failed."""
    endpoints_by_proxy: _EndpointsByProxy | None = None
    """Every open proxy, even an idle one, with its endpoints in `counts`. Only the buckets of the data plane have this.

    An endpoint that several proxies share is listed under the one that had most of its requests.
    """

    @property
    def events(self) -> int:
        """The total number of events."""
        return sum(events for events, _ in self.counts.get("type", {}).values())

    def encode(self) -> bytes:
        """Serialize the bucket with MessagePack, to send it to another process."""
        return msgspec.msgpack.encode(self, enc_hook=LogHistogram.pack)

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Deserialize a bucket from another process, and validate its contents and size.

        Raises:
            UsageError: The data is not a valid bucket.
        """
        bucket = _decode(data, cls)
        for dimension, counts in bucket.counts.items():
            if len(counts) > DIMENSIONS.get(dimension, -1) + 1:
                raise UsageError(f"the traffic bucket has too many names ({len(counts)}) for {dimension!r:.40}")
            _validate_counts(counts)
        for totals_by_name in (bucket.groups, bucket.proxies):
            _validate_counts({name: (totals.requests, totals.errors) for name, totals in totals_by_name.items()})
        return bucket


class _LazyCounts(Struct):
    type: EventCounts = field(default_factory=dict)
    endpoint: Raw = Raw(b"\x80")
    """Decoded only when a single endpoint is requested. The default is an empty MessagePack map."""


class _LazyBucket(Struct):
    """The fields of a bucket that `decode_totals` needs. `Raw` fields are decoded on demand."""

    counts: _LazyCounts
    latencies: dict[str, Raw]
    waiting: PendingRequests
    proxies: dict[str, Raw] = field(default_factory=dict)
    statuses: dict[str, StatusCounts] = field(default_factory=dict)


def decode_totals(data: bytes, endpoint: str = ALL_ENDPOINTS, proxy: str | None = None) -> RequestTotals:
    """Return the request totals of an encoded bucket, optionally for just one endpoint or one proxy.

    The other endpoints and proxies are not decoded, because that would be slow. Pending requests are not recorded by
    endpoint, so the totals for a single endpoint omit them. The exception is a load's bucket, in which all pending
    requests belong to the load's pseudo-endpoint.

    Raises:
        UsageError: The data is not a valid bucket.
    """
    bucket = _decode(data, _LazyBucket)
    if proxy is not None:
        empty = RequestTotals(0, 0, LogHistogram(), PendingRequests())
        return _decode(bucket.proxies[proxy], RequestTotals) if proxy in bucket.proxies else empty
    histogram = _decode(bucket.latencies[endpoint], LogHistogram) if endpoint in bucket.latencies else LogHistogram()
    statuses = bucket.statuses.get(endpoint, NO_STATUS_COUNTS)
    if endpoint == ALL_ENDPOINTS:
        _validate_counts(bucket.counts.type)
        return RequestTotals(*bucket.counts.type.get(REQUEST, (0, 0)), histogram, bucket.waiting, statuses)
    endpoint_counts = _decode(bucket.counts.endpoint, EventCounts)
    pending = bucket.waiting if LOAD in bucket.counts.type and endpoint in endpoint_counts else PendingRequests()
    return RequestTotals(*endpoint_counts.get(endpoint, (0, 0)), histogram, pending, statuses)


class BucketArrivals(Struct):
    """The fields of a bucket that describe client activity: new requests and connections, and open connections."""

    at: int
    arrivals: Arrivals = field(default_factory=dict)
    open_connections: _Count = 0

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Decode these fields from an encoded bucket. Raises UsageError if it is invalid."""
        return _decode(data, cls)


class BucketTimings(Struct):
    """The fields of a bucket that say when calls and requests took place."""

    call_log: CallLog | None = None
    request_periods: list[RequestPeriod] = field(default_factory=list)

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Decode these fields from an encoded bucket. Raises UsageError if it is invalid."""
        return _decode(data, cls)


class _BucketOperations(Struct):
    operations: Operations = field(default_factory=list)


def decode_operations(data: bytes) -> list[Operation]:
    """Return the command and query statistics of an encoded bucket. Raises UsageError if it is invalid."""
    return _decode(data, _BucketOperations).operations


class _BucketCalls(Struct):
    proxies: Annotated[dict[_Name, RequestTotals], Meta(max_length=limits.MAX_PROXIES)] = field(default_factory=dict)
    call_units: _CallUnits = field(default_factory=dict)


def decode_proxy_totals(data: bytes) -> dict[str, RequestTotals]:
    """Return the totals of each proxy that had clients in an encoded bucket. Raises UsageError if it is invalid."""
    totals_by_proxy = _decode(data, _BucketCalls).proxies
    _validate_counts({name: (totals.requests, totals.errors) for name, totals in totals_by_proxy.items()})
    return totals_by_proxy


def decode_proxy_calls(data: bytes) -> list[Operation]:
    """Return the calls through each proxy as one operation, which is named after their `CallUnit`.

    Raises:
        UsageError: The data is not a valid bucket.
    """
    bucket = _decode(data, _BucketCalls)
    return [
        Operation(proxy, bucket.call_units.get(proxy, CallUnit.CALLS), totals.requests, totals.errors, totals.latencies)
        for proxy, totals in bucket.proxies.items()
        if totals.requests
    ]


class _BucketFailures(Struct):
    failures: FailureCounts = ()


def decode_failures(data: bytes) -> FailureCounts:
    """Return how the requests of a load's encoded bucket failed. Raises UsageError if the bucket is invalid."""
    return _decode(data, _BucketFailures).failures


def decode_start_time(data: bytes) -> int:
    """Return the start of an encoded bucket in seconds since the epoch. Raises UsageError if it is invalid."""
    return BucketArrivals.decode(data).at


def _decode[T](data: bytes | Raw, target_type: type[T]) -> T:
    if len(memoryview(data)) > limits.MAX_BUCKET_BYTES:
        raise UsageError(
            f"the traffic bucket has {len(memoryview(data))} bytes, but the limit is {limits.MAX_BUCKET_BYTES}"
        )
    try:
        return msgspec.msgpack.decode(data, type=target_type, dec_hook=LogHistogram.decode_hook)
    except (msgspec.DecodeError, RecursionError) as error:
        raise UsageError(f"not a valid traffic bucket: {error}") from None


def _validate_counts(counts: EventCounts) -> None:
    for name, (events, errors) in counts.items():
        if errors > events:
            raise UsageError(f"{name!r} has more errors ({errors}) than events ({events})")


class BucketClock:
    """Converts the start times of one process's traffic buckets to the clock of the replicated log.

    The offset between the clocks is measured at the first bucket and kept until a clock is adjusted. The converted
    times therefore stay one second apart even if buckets arrive late.
    """

    def __init__(self, lag_ms: int) -> None:
        """Create a converter for buckets that typically arrive `lag_ms` milliseconds after their start time."""
        self._lag_ms = lag_ms
        self.offset_ms = 0
        """The offset that converts the other process's time to the log's time."""
        self._has_offset = False

    def start_ms(self, now_ms: int, at: int) -> int:
        """Return the start of a bucket on the log's clock, in milliseconds.

        Args:
            now_ms: The current time on the log's clock.
            at: The bucket's own start time (`TrafficBucket.at`), in seconds.
        """
        offset_ms = now_ms - self._lag_ms - 1000 * at
        # A bucket can be late but not early, so the offset may have been measured on the backlog of a restart.
        was_measured_late = self.offset_ms > 0 and offset_ms < self.offset_ms - _NEGLIGIBLE_OFFSET_MS
        if not self._has_offset or was_measured_late or abs(offset_ms - self.offset_ms) > _MAX_OFFSET_JITTER_MS:
            self._has_offset = True
            self.offset_ms = 0 if abs(offset_ms) <= _NEGLIGIBLE_OFFSET_MS else offset_ms
        return 1000 * at + self.offset_ms

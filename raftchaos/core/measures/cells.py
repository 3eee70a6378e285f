"""Traffic buckets: the events of one time interval, aggregated into counts and latency histograms.

An *event* is a request or another occurrence, such as a rate limit being hit. A bucket counts events by *dimension*
(type, endpoint, status and so on) and holds a latency histogram per endpoint. The data plane produces one bucket per
second, the main process forwards its bytes unchanged, and the analyst adds the buckets up. Recordings are also
exchanged between peers as buckets.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Annotated, Any, Final, NamedTuple, Self, TypeVar

import msgspec
from msgspec import Meta, Raw, Struct, field

from raftchaos import limits
from raftchaos.core.measures.histogram import COUNT_MOST, LogHistogram
from raftchaos.core.measures.operations import Operation, Operations
from raftchaos.errors import UsageError

_EVENT_FAULTS: Final = 63
_EVENT_PROTOCOLS: Final = 15
_EVENT_NODES: Final = 63
_CELL_STEP: Final = 86_400

DIMENSIONS: Final = {
    "type": limits.EVENT_TYPES,
    "fault": _EVENT_FAULTS,
    "endpoint": limits.EVENT_ENDPOINTS,
    "protocol": _EVENT_PROTOCOLS,
    "node": _EVENT_NODES,
    "status": limits.EVENT_STATUSES,
}
"""The dimensions by which events are counted, each with its limit of distinct names. Further names count as OTHER."""
OTHER: Final = "other"
ALL: Final = ""
"""The pseudo-endpoint that stands for all endpoints together."""
REQUEST: Final = "request"
LOAD: Final = "load"
"""The event type of a load's requests, as measured by the client. Loads have buckets of their own, in which the
endpoint is "load <name>".
"""
SAMPLED: Final = "sampled"
"""The group of requests that a fault's sampling selected."""
CONTROL: Final = "control"
"""The group of requests that a fault's sampling left out."""
RATE_LIMITED: Final = "rate_limited"
SHAPED: Final = "shaped"
HUNG: Final = 1.0
"""A request that has waited this long suggests that the service hangs."""
_LATEST: Final = 2**35  # Seconds since the epoch, in the year 3058.
_ENDPOINTS: Final = Meta(max_length=limits.EVENT_ENDPOINTS + 2)

_Count = Annotated[int, Meta(ge=0, le=COUNT_MOST)]
_Name = Annotated[str, Meta(max_length=limits.EVENT_NAME)]
Counts = dict[_Name, tuple[_Count, _Count]]
"""The number of events and the number of errors among them, by name."""
T = TypeVar("T")


def endpoint_of_load(name: str) -> str:
    """Return the pseudo-endpoint under which a load's requests are counted."""
    return f"{LOAD} {name}"


class Waiting(NamedTuple):
    """The requests that have not received any part of a response at the end of a bucket.

    Each is counted as a request only in the bucket in which it ends.
    """

    requests: _Count = 0
    oldest: Annotated[float, Meta(ge=0, lt=_LATEST)] = 0.0
    """The age of the oldest pending request in seconds, or 0 if there is none."""

    @classmethod
    def of(cls, ages: Collection[float]) -> Waiting:
        """Summarize pending requests, given the age of each in seconds."""
        return cls(len(ages), max(ages, default=0.0))

    def plus(self, other: Waiting) -> Waiting:
        """Return the combination of both sets of pending requests."""
        return Waiting(self.requests + other.requests, max(self.oldest, other.oldest))


class Totals(NamedTuple):
    """The requests that the clients of one proxy, or of all proxies, completed.

    For protocols that the proxy does not parse, each exchange of data counts as a request.
    """

    requests: _Count
    errors: _Count
    """The requests that got a status of 500 or above, or no complete response."""
    latencies: LogHistogram
    """The latencies of the answered requests, in milliseconds."""
    waiting: Waiting
    """The requests that were still pending at the end."""

    @property
    def answered(self) -> int:
        """The number of requests that got a complete response, whatever its status."""
        return min(self.latencies.count, self.requests)

    @property
    def hung(self) -> bool:
        """Whether no request ended although one had been waiting for at least a second."""
        return not self.requests and self.waiting.oldest >= HUNG


class Group(NamedTuple):
    """The requests that the sampling of faults either selected or left out."""

    requests: _Count
    errors: _Count
    latencies: LogHistogram
    """The latencies of the answered requests, in milliseconds."""


Arrivals = Annotated[dict[_Name, tuple[_Count, _Count]], Meta(max_length=limits.PROXIES)]
"""The number of HTTP requests and of connections that clients started, by proxy.

Clients that only sent data on existing connections count as one. A proxy that refuses connections is omitted, because
attempts to connect to it cannot be observed.
"""


class Cell(Struct):
    """The aggregated events of the `step` seconds that start at `at`, in seconds since the epoch.

    Every event has exactly one type, so the counts by type add up to the total. `samples` holds some individual events
    as maps, and `unsampled` is the number of events that were only counted.
    """

    at: Annotated[int, Meta(ge=0, le=_LATEST)]
    step: Annotated[int, Meta(ge=1, le=_CELL_STEP)] = 1
    counts: dict[str, Counts] = field(default_factory=dict)
    latencies: Annotated[dict[_Name, LogHistogram], _ENDPOINTS] = field(default_factory=dict)
    samples: Annotated[list[dict[str, Any]], Meta(max_length=limits.CELL_SAMPLES)] = field(default_factory=list)
    unsampled: _Count = 0
    groups: Annotated[dict[_Name, Group], Meta(max_length=2)] = field(default_factory=dict)
    """`SAMPLED` holds the requests that some fault's sampling selected, and `CONTROL` those that every sampling left
    out. Other requests are in neither group.
    """
    waiting: Waiting = field(default_factory=Waiting)
    arrivals: Arrivals = field(default_factory=dict)
    proxies: Annotated[dict[_Name, Totals], Meta(max_length=limits.PROXIES)] = field(default_factory=dict)
    """The totals of each proxy that had clients."""
    kept: _Count = 0
    """The number of client connections that stayed open throughout the bucket, mostly those of connection pools."""
    operations: Operations = field(default_factory=list)
    """Statistics of commands and queries, by proxy and name. They add no events, since their exchanges already count as
    requests.
    """

    @property
    def events(self) -> int:
        """The total number of events."""
        return sum(events for events, _ in self.counts.get("type", {}).values())

    def encode(self) -> bytes:
        """Serialize the bucket with MessagePack, to send it to another process."""
        return msgspec.msgpack.encode(self, enc_hook=LogHistogram.packed)

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Deserialize a bucket from another process, and validate its contents and size.

        Raises:
            UsageError: The data is not a valid bucket.
        """
        bucket = _decoded(data, cls)
        for dimension, counts in bucket.counts.items():
            if len(counts) > DIMENSIONS.get(dimension, -1) + 1:
                raise UsageError(f"found {len(counts)} counts by {dimension!r:.40}, which are too many for a cell")
            _check(counts)
        for totals_by_name in (bucket.groups, bucket.proxies):
            _check({name: entry[:2] for name, entry in totals_by_name.items()})
        return bucket


class _Dimensions(Struct):
    type: Counts = field(default_factory=dict)
    endpoint: Raw = Raw(b"\x80")
    """Decoded only when a single endpoint is requested. The default is an empty MessagePack map."""


class _Summary(Struct):
    """The fields of a bucket that `decode_totals` needs. `Raw` fields are decoded on demand."""

    counts: _Dimensions
    latencies: dict[str, Raw]
    waiting: Waiting
    proxies: dict[str, Raw] = field(default_factory=dict)


def totals(data: bytes, endpoint: str = ALL, proxy: str | None = None) -> Totals:
    """Return the request totals of an encoded bucket, optionally for just one endpoint or one proxy.

    The other endpoints and proxies are not decoded, because that would be slow. Pending requests have no endpoint yet,
    so they are included only for ALL_ENDPOINTS, or for the load that the bucket belongs to.

    Raises:
        UsageError: The data is not a valid bucket.
    """
    bucket = _decoded(data, _Summary)
    if proxy is not None:
        empty = Totals(0, 0, LogHistogram(), Waiting())
        return _decoded(bucket.proxies[proxy], Totals) if proxy in bucket.proxies else empty
    histogram = _decoded(bucket.latencies[endpoint], LogHistogram) if endpoint in bucket.latencies else LogHistogram()
    if endpoint == ALL:
        _check(bucket.counts.type)
        return Totals(*bucket.counts.type.get(REQUEST, (0, 0)), histogram, bucket.waiting)
    endpoint_counts = _decoded(bucket.counts.endpoint, Counts)
    pending = bucket.waiting if LOAD in bucket.counts.type and endpoint in endpoint_counts else Waiting()
    return Totals(*endpoint_counts.get(endpoint, (0, 0)), histogram, pending)


class Arrived(Struct):
    """The fields of a bucket that describe client activity: new requests and connections, and open connections."""

    at: int
    arrivals: Arrivals = field(default_factory=dict)
    kept: _Count = 0

    @classmethod
    def of(cls, data: bytes) -> Self:
        """Decode these fields from an encoded bucket. Raises UsageError if it is invalid."""
        return _decoded(data, cls)


class _Operated(Struct):
    operations: Operations = field(default_factory=list)


def operations_of(data: bytes) -> list[Operation]:
    """Return the command and query statistics of an encoded bucket. Raises UsageError if it is invalid."""
    return _decoded(data, _Operated).operations


def second_of(data: bytes) -> int:
    """Return the start of an encoded bucket in seconds since the epoch. Raises UsageError if it is invalid."""
    return Arrived.of(data).at


def _decoded(data: bytes | Raw, target_type: type[T]) -> T:
    if len(memoryview(data)) > limits.CELL:
        raise UsageError(f"found a cell of {len(memoryview(data))} bytes, expected at most {limits.CELL}")
    try:
        return msgspec.msgpack.decode(data, type=target_type, dec_hook=LogHistogram.from_packed)
    except (msgspec.DecodeError, RecursionError) as error:
        raise UsageError(f"not a valid cell: {error}") from None


def _check(counts: Counts) -> None:
    for name, (events, errors) in counts.items():
        if errors > events:
            raise UsageError(f"found {errors} errors of {events} events for {name!r}, expected no more errors")

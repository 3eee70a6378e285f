"""The events of one span of time, summed up: counts by dimension, and latencies by endpoint.

The data plane makes one a second, main passes their bytes on unchanged, and analytics adds them up. Peers also send
each other their recordings as cells.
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
"""What events are counted by, and how many names of each are kept apart; the rest are counted as OTHER."""
OTHER: Final = "other"
ALL: Final = ""
"""In place of an endpoint: the latencies of all."""
REQUEST: Final = "request"
LOAD: Final = "load"
"""The type of the requests of a load, which sees them as their client. They have cells of their own, in which the name
of the load, behind this word, stands for their endpoint."""
SAMPLED: Final = "sampled"
CONTROL: Final = "control"
"""The two groups of a fault that takes a sample."""
RATE_LIMITED: Final = "rate_limited"
SHAPED: Final = "shaped"
HUNG: Final = 1.0  # seconds
_LATEST: Final = 2**35  # seconds since the epoch: the year 3058
_ENDPOINTS: Final = Meta(max_length=limits.EVENT_ENDPOINTS + 2)

_Count = Annotated[int, Meta(ge=0, le=COUNT_MOST)]
_Name = Annotated[str, Meta(max_length=limits.EVENT_NAME)]
Counts = dict[_Name, tuple[_Count, _Count]]
"""Events, and how many of them were errors, by name."""
T = TypeVar("T")


def endpoint_of_load(name: str) -> str:
    """What stands for the endpoint of its requests."""
    return f"{LOAD} {name}"


class Waiting(NamedTuple):
    """Requests that have had no part of an answer yet, at the end of a cell. They count as requests in the cell in
    which they end, and in no other."""

    requests: _Count = 0
    oldest: Annotated[float, Meta(ge=0, lt=_LATEST)] = 0.0
    """For how long the oldest one has, seconds; 0 if none waits."""

    @classmethod
    def of(cls, waited: Collection[float]) -> Waiting:
        """Requests that have waited for these numbers of seconds."""
        return cls(len(waited), max(waited, default=0.0))

    def plus(self, other: Waiting) -> Waiting:
        """Both together."""
        return Waiting(self.requests + other.requests, max(self.oldest, other.oldest))


class Totals(NamedTuple):
    """What the clients of one proxy got, or those of all: requests, and exchanges in protocols that nobody reads."""

    requests: _Count
    errors: _Count
    """Those that failed: with a status of 500 or above, or without a whole response."""
    latencies: LogHistogram
    """Of those that were answered, ms."""
    waiting: Waiting
    """What was open at the end."""

    @property
    def answered(self) -> int:
        """Those that got a whole response, whatever its status."""
        return min(self.latencies.count, self.requests)

    @property
    def hung(self) -> bool:
        """Whether nobody was answered, though somebody had waited for a second or longer."""
        return not self.requests and self.waiting.oldest >= HUNG


class Group(NamedTuple):
    """Requests that faults with a sample have checked."""

    requests: _Count
    errors: _Count
    latencies: LogHistogram
    """Of those that were answered, ms."""


Arrivals = Annotated[dict[_Name, tuple[_Count, _Count]], Meta(max_length=limits.PROXIES)]
"""What clients began, by proxy: requests over HTTP, and connections; clients that only continued to send something on
old connections count as one. A proxy that refuses connections is left out, since nobody sees who tries."""


class Cell(Struct):
    """Events of the span of `step` seconds that begins at `at`, seconds since the epoch.

    Every event has one type, so the events of all types are all events. `samples` are single events, as maps;
    `unsampled` is how many others were only counted.
    """

    at: Annotated[int, Meta(ge=0, le=_LATEST)]
    step: Annotated[int, Meta(ge=1, le=_CELL_STEP)] = 1
    counts: dict[str, Counts] = field(default_factory=dict)
    latencies: Annotated[dict[_Name, LogHistogram], _ENDPOINTS] = field(default_factory=dict)
    samples: Annotated[list[dict[str, Any]], Meta(max_length=limits.CELL_SAMPLES)] = field(default_factory=list)
    unsampled: _Count = 0
    groups: Annotated[dict[_Name, Group], Meta(max_length=2)] = field(default_factory=dict)
    """`SAMPLED` is what the sample of a fault took in, `CONTROL` what every sample left out; the rest is in neither."""
    waiting: Waiting = field(default_factory=Waiting)
    arrivals: Arrivals = field(default_factory=dict)
    proxies: Annotated[dict[_Name, Totals], Meta(max_length=limits.PROXIES)] = field(default_factory=dict)
    """By proxy, those that anybody used."""
    kept: _Count = 0
    """Connections that clients had open for all of it: mostly those of pools."""
    operations: Operations = field(default_factory=list)
    """Commands and queries, by proxy and name. They are no events: their exchanges are counted as requests."""

    @property
    def events(self) -> int:
        """All events."""
        return sum(events for events, _ in self.counts.get("type", {}).values())

    def encode(self) -> bytes:
        """As bytes, for another process."""
        return msgspec.msgpack.encode(self, enc_hook=LogHistogram.packed)

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """A cell from another process, validated and bounded. Raises UsageError."""
        cell = _decoded(data, cls)
        for dimension, names in cell.counts.items():
            if len(names) > DIMENSIONS.get(dimension, -1) + 1:
                raise UsageError(f"found {len(names)} counts by {dimension!r:.40}, which are too many for a cell")
            _check(names)
        for parts in (cell.groups, cell.proxies):
            _check({name: part[:2] for name, part in parts.items()})
        return cell


class _Dimensions(Struct):
    type: Counts = field(default_factory=dict)
    endpoint: Raw = Raw(b"\x80")
    """Read for a single one only; by default an empty map."""


class _Summary(Struct):
    """What `totals` needs of a cell; the rest is passed over."""

    counts: _Dimensions
    latencies: dict[str, Raw]
    waiting: Waiting
    proxies: dict[str, Raw] = field(default_factory=dict)


def totals(data: bytes, endpoint: str = ALL, proxy: str | None = None) -> Totals:
    """The requests of an encoded cell, or only those of one endpoint or one proxy; decodes no other, which would take
    long. What waits has no endpoint yet, so it counts with ALL only, or with the load of the cell. Raises UsageError.
    """
    cell = _decoded(data, _Summary)
    if proxy is not None:
        nothing = Totals(0, 0, LogHistogram(), Waiting())
        return _decoded(cell.proxies[proxy], Totals) if proxy in cell.proxies else nothing
    histogram = _decoded(cell.latencies[endpoint], LogHistogram) if endpoint in cell.latencies else LogHistogram()
    if endpoint == ALL:
        _check(cell.counts.type)
        return Totals(*cell.counts.type.get(REQUEST, (0, 0)), histogram, cell.waiting)
    names = _decoded(cell.counts.endpoint, Counts)
    waiting = cell.waiting if LOAD in cell.counts.type and endpoint in names else Waiting()
    return Totals(*names.get(endpoint, (0, 0)), histogram, waiting)


class Arrived(Struct):
    """Of a cell, what clients began in it, and the connections that they kept."""

    at: int
    arrivals: Arrivals = field(default_factory=dict)
    kept: _Count = 0

    @classmethod
    def of(cls, data: bytes) -> Self:
        """That of an encoded cell. Raises UsageError."""
        return _decoded(data, cls)


class _Operated(Struct):
    operations: Operations = field(default_factory=list)


def operations_of(data: bytes) -> list[Operation]:
    """The commands and queries of an encoded cell. Raises UsageError."""
    return _decoded(data, _Operated).operations


def second_of(data: bytes) -> int:
    """When an encoded cell began, seconds since the epoch. Raises UsageError."""
    return Arrived.of(data).at


def _decoded(data: bytes | Raw, kind: type[T]) -> T:
    if len(memoryview(data)) > limits.CELL:
        raise UsageError(f"found a cell of {len(memoryview(data))} bytes, expected at most {limits.CELL}")
    try:
        return msgspec.msgpack.decode(data, type=kind, dec_hook=LogHistogram.from_packed)
    except (msgspec.DecodeError, RecursionError) as error:
        raise UsageError(f"not a valid cell: {error}") from None


def _check(names: Counts) -> None:
    for name, (events, errors) in names.items():
        if errors > events:
            raise UsageError(f"found {errors} errors of {events} events for {name!r}, expected no more errors")

"""The requests for metrics that the main process makes of the query process, and their results.

Times are in seconds since the epoch. Readings are packed, so the main process can pass them on without reading them.
"""

from array import array
from collections.abc import Mapping
from typing import Final

from raftchaos.common.records.record import Count, Record
from raftchaos.measurements.probe_failure_text import describe_failure
from raftchaos.measurements.probe_failures import LimitUnreachable, ProbeFailure
from raftchaos.probes.catalog.prometheus import PrometheusExpected, PrometheusParameters

MAX_QUERY_READINGS: Final = 200_000
"""The limit on the series of one result times the readings of each."""
MAX_RESPONSE_BYTES: Final = 8 * 1024 * 1024
"""The size limit of a response. A reading takes up to 40 bytes of JSON."""
QUERY_TIMEOUT_SECONDS: Final = 30.0


class _Query(Record, frozen=True, tag=True):
    parameters: PrometheusParameters


class RangeQuery(_Query, frozen=True):
    """A request for the values at `start`, `start + step` and so on, up to and including `end`."""

    start: Count
    end: Count
    step: Count
    max_series: Count

    def __post_init__(self) -> None:
        if self.step < 1 or not 1 <= self.reading_count <= MAX_QUERY_READINGS:
            raise ValueError(
                f"found the range {self.start} to {self.end} with the step {self.step}, "
                f"expected 1 to {MAX_QUERY_READINGS} readings"
            )

    @property
    def reading_count(self) -> int:
        """The number of readings in each series of the result."""
        return (self.end - self.start) // self.step + 1


class InstantQuery(_Query, frozen=True):
    """A request for the values at the latest time for which the server evaluates queries."""

    max_series: Count


class TimingQuery(_Query, frozen=True):
    """A request for the `DataTiming` of a query."""


class CounterNamesQuery(_Query, frozen=True):
    """A request for the server's `CounterNames`. The query in the parameters is not used."""


class RawCounterQuery(_Query, frozen=True):
    """A request for the `RawCounter` of a query."""


class LimitQuery(_Query, frozen=True):
    """A request for the `LimitCheck` of a query."""

    limits: PrometheusExpected


MetricQuery = RangeQuery | RawCounterQuery | LimitQuery | InstantQuery | TimingQuery | CounterNamesQuery


class _Outcome(Record, frozen=True, tag=True, tag_field="code"):
    """The base of the results. They have the tag field of probe failures, so that one union can hold both."""


class PackedSeries(Record, frozen=True):
    """One series of a result."""

    labels: Mapping[str, str]
    """The labels, including `__name__` if the query preserves it."""
    values: bytes
    """A 64-bit float in this machine's byte order for each step.

    NaN stands for a missing value, and in the result of a range query also for an infinite one.
    """

    def readings(self) -> array[float]:
        """Return the unpacked values."""
        return array("d", self.values)


class RangeResult(_Outcome, frozen=True):
    """The series that a query has returned, which may be none. Their first value is that at `start`."""

    start: Count
    step: Count
    series: tuple[PackedSeries, ...]
    lag: Count = 0
    """The seconds by which the result of an instant query lies behind the server's clock."""


class DataTiming(_Outcome, frozen=True):
    """How the samples behind a query are spaced, and whether they still arrive."""

    interval_ms: Count
    """The time between two new values, or 0 if the query selects no samples."""
    window_ms: Count
    """For how long an event affects the query's value."""
    is_stale: bool = False
    """Whether the samples have stopped. A long window or `or vector(0)` gives the query a value even then."""


class CounterNames(_Outcome, frozen=True):
    """The names of the metrics that the server's targets declare as counters."""

    names: frozenset[str]
    gauges: frozenset[str] = frozenset()
    """The names of those that they declare as gauges, whatever their names suggest."""


class RawCounter(_Outcome, frozen=True):
    """The name of a counter whose total a query returns instead of its rate, or None if it has no such counter."""

    name: str | None


class LimitCheck(_Outcome, frozen=True):
    """A limit that a query cannot reach, or None if it may reach all of them."""

    unreachable: LimitUnreachable | None


class TooManySeries(_Outcome, frozen=True, tag="tooManySeries"):
    """A query has returned more series than its caller, or the limit on readings, allows."""

    found: Count
    limit: Count


QueryFailure = ProbeFailure | TooManySeries
QueryResult = RangeResult | DataTiming | CounterNames | RawCounter | LimitCheck
QueryOutcome = QueryResult | QueryFailure


def describe_query_failure(failure: QueryFailure) -> str:
    """Return a phrase that tells a user why a query has no result."""
    if isinstance(failure, TooManySeries):
        return f"the query returned {failure.found:,} series, expected at most {failure.limit:,}"
    return describe_failure(failure)

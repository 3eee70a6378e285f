"""Parses metric names, and computes the values of a metric from the time buckets of a ring.

| metric | value for a bucket |
|---|---|
| `total_events`, `events.<type>` | the number of events, of all types or of one type |
| `requests` | the number of events of type `request`; with a label, of events with that label |
| `errors` | the number of failed events |
| `error_ratio` | failed requests divided by requests; with a label, errors divided by events |
| `latency_p50`, `latency_p95`, `latency_p99` | a quantile of the latencies in milliseconds, within 1% |
| `cpu_percent`, `memory_percent`, `disk_percent`, `open_files` | the mean of the gauge's samples |
| `disk_percent{mountpoint="/var"}` | the same for one file system |
| `inode_percent{mountpoint="/var"}` | the same for its inodes |
| `oldest_request_seconds` | the mean age of the oldest unanswered request, sampled every second |

A label restricts a metric to one value of a dimension, as in `errors{node="n1"}`.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from raftchaos.analytics.recording.buckets import Ring
from raftchaos.analytics.recording.columns import ERRORS, EVENTS, Columns
from raftchaos.analytics.recording.histogram import Ints, quantile
from raftchaos.analytics.recording.latencies import FIRST_PROXY_OWNER
from raftchaos.analytics.series import Floats
from raftchaos.common.errors import NotFound
from raftchaos.common.events import EventType
from raftchaos.common.runs import RunStatus
from raftchaos.measurements.traffic_bucket import ALL_ENDPOINTS, DIMENSIONS, REQUEST

# An event type or a label value may contain any character.
_METRIC_PATTERN = re.compile(r'(events\..+|[a-z0-9_]+)(?:\{(\w+)="(.*)"\})?', re.ASCII | re.DOTALL)
_QUANTILE_METRICS: Final = {"latency_p50": 0.50, "latency_p95": 0.95, "latency_p99": 0.99}
_COUNT_METRICS: Final = ("total_events", "requests", "errors", "error_ratio")
_EVENT_METRICS: Final = (*_COUNT_METRICS, *_QUANTILE_METRICS)
"""The metrics that are computed from events. All others are gauges."""

CLUSTER_EVENT_METRICS: Final = frozenset(
    f"events.{name}" for name in (*EventType, *(f"run_{status}" for status in RunStatus))
)
"""The metrics that count the cluster's own events, such as an experiment starting or a change of leader.

Every member of the cluster records all of these events.
"""


@dataclass(frozen=True, slots=True)
class MetricSource:
    """The stored data that a metric is computed from, and the statistic to compute."""

    key: str
    """The canonical name shared by all metrics that are computed from the same data.

    For example, every latency quantile has the key `latency_p50`.
    """
    quantile: float | None = None
    """The quantile to take from the histograms of `key`, or None if the metric is computed from counts."""
    statistic: str = "events"
    """The statistic to take from the counts: `events`, `errors`, or `share`, which is errors divided by events."""


def _parse_source(name: str) -> MetricSource | None:
    match = _METRIC_PATTERN.fullmatch(name)
    if match is None:
        return None
    base_name = match[1]
    if not (base_name in _EVENT_METRICS or base_name.startswith("events.")):
        return None
    label = name[len(base_name) :]
    if base_name in _QUANTILE_METRICS:
        return MetricSource(f"latency_p50{label}", quantile=_QUANTILE_METRICS[base_name])
    statistic = {"errors": "errors", "error_ratio": "share"}.get(base_name, "events")
    if base_name in ("requests", "error_ratio") or (label and base_name in _COUNT_METRICS):
        return MetricSource(f"requests{label}", statistic=statistic)
    return MetricSource("total_events" if base_name in _COUNT_METRICS else name, statistic=statistic)


def locate_source(key: str, columns: Columns) -> int | None:
    """Return where the data for a `MetricSource.key` is stored, or None if the key is unknown.

    For counts, the result is the column that counts the events. For latencies, it is the owner of the histograms to
    read; see the module `latencies`.
    """
    match = _METRIC_PATTERN.fullmatch(key)
    if match is None:
        return None
    base_name, dimension, label_value = match.groups()
    if base_name in _QUANTILE_METRICS:
        return 0 if dimension is None else _histogram_owner(dimension, label_value, columns)
    if base_name.startswith("events.") and dimension is None:
        return _event_column("type", base_name.removeprefix("events."), columns)
    if dimension is not None:
        return _event_column(dimension, label_value, columns)
    return _event_column("type", REQUEST, columns) if base_name == "requests" else EVENTS


MetricReader = Callable[[Ring, Ints], Floats]
"""A function that computes n values of a metric from a ring and an array of slots.

The array has the shape (n, buckets per value). A slot of -1 stands for a bucket without data.
"""


def metric_reader(name: str, columns: Columns, gauges: Sequence[str]) -> MetricReader:
    """Return the reader for a metric. An unknown metric raises NotFound, which lists the known ones."""
    if name in gauges:
        return _gauge_reader(gauges.index(name))
    source = _parse_source(name)
    location = None if source is None else locate_source(source.key, columns)
    if source is None or location is None:
        names = metric_names(columns, gauges)
        raise NotFound(
            f"there is no metric {name!r:.100}; expected one of {', '.join(names[:40])}",
            hint='a label narrows a metric, as in errors{node="n1"}; labels are ' + ", ".join(DIMENSIONS),
            details={"known": names},
        )
    if source.quantile is not None:
        return _quantile_reader(location, source.quantile)
    if source.statistic == "share":
        return _ratio_reader(location)
    # The column that counts errors is at the offset `ERRORS` from the column that counts the events.
    return _count_reader(location + (ERRORS if source.statistic == "errors" else 0))


def metric_names(columns: Columns, gauges: Sequence[str]) -> list[str]:
    """Return the names of all available metrics: first those without a label, then those for each label value."""
    labels = [(dimension, label_value) for dimension, label_value, _ in columns.named_columns() if dimension != "type"]
    event_type_metrics = [f"events.{event_type}" for event_type in columns.dimensions["type"].names.names]
    unlabeled = [*_COUNT_METRICS, *_QUANTILE_METRICS, *gauges, *event_type_metrics]
    return unlabeled + [
        f'{metric}{{{dimension}="{label_value}"}}'
        for dimension, label_value in labels
        for metric in (_EVENT_METRICS if dimension == "proxy" else _COUNT_METRICS)
    ]


def _event_column(dimension: str, value: str, columns: Columns) -> int | None:
    """Return the column that counts the events with this value of a dimension, or None if either is unknown."""
    dimension_layout = columns.dimensions.get(dimension)
    if dimension_layout is None:
        return None
    value_id = dimension_layout.names.find(value)
    return None if value_id is None or value_id < 0 else dimension_layout.column(value_id)


def _histogram_owner(dimension: str, value: str, columns: Columns) -> int | None:
    """Return the number that identifies the histograms of an endpoint or a proxy, or None if it is unknown."""
    if dimension == "proxy":
        proxy_names = columns.dimensions["proxy"].names
        proxy_id = proxy_names.find(value)
        return None if proxy_id is None or proxy_id < 0 else FIRST_PROXY_OWNER + proxy_names.serials[proxy_id]
    endpoint_names = columns.dimensions["endpoint"].names
    endpoint_id = endpoint_names.find(value) if dimension == "endpoint" and value != ALL_ENDPOINTS else None
    return None if not endpoint_id else endpoint_names.serials[endpoint_id]


def column_sums(ring: Ring, column: int, slots: Ints) -> Floats:
    """Return the sum of a column over each row of `slots`; see `MetricReader`."""
    is_occupied = slots >= 0
    sums: Floats = np.where(is_occupied, ring.counts[column, np.where(is_occupied, slots, 0)], 0).sum(
        axis=1, dtype=np.float64
    )
    return sums


def _divide_or_nan(numerators: Floats, denominators: Floats) -> Floats:
    """Divide element by element, with NaN where the denominator is 0."""
    quotients: Floats = np.divide(
        numerators, denominators, out=np.full(len(denominators), np.nan), where=denominators > 0
    )
    return quotients


def _count_reader(column: int) -> MetricReader:
    return lambda ring, slots: column_sums(ring, column, slots)


def _ratio_reader(event_column: int) -> MetricReader:
    def values(ring: Ring, slots: Ints) -> Floats:
        events = column_sums(ring, event_column, slots)
        return _divide_or_nan(column_sums(ring, event_column + ERRORS, slots), events)

    return values


def _gauge_reader(row: int) -> MetricReader:
    def values(ring: Ring, slots: Ints) -> Floats:
        safe_slots = np.where(slots >= 0, slots, 0)
        is_occupied = slots >= 0
        counts = np.where(is_occupied, ring.gauge_counts[row, safe_slots], 0).sum(axis=1)
        sums = np.where(is_occupied, ring.gauge_sums[row, safe_slots], 0.0).sum(axis=1)
        return _divide_or_nan(sums, counts.astype(np.float64))

    return values


def _quantile_reader(owner: int, q: float) -> MetricReader:
    def values(ring: Ring, slots: Ints) -> Floats:
        quantiles = np.full(len(slots), np.nan)
        for row in np.flatnonzero((slots >= 0).any(axis=1)):
            bucket_numbers = ring.numbers[slots[row][slots[row] >= 0]].tolist()
            histograms = [
                counts for number in bucket_numbers if (counts := ring.latencies.read(number, owner)) is not None
            ]
            if histograms:
                quantiles[row] = quantile(np.sum(histograms, axis=0), q)
        return quantiles

    return values

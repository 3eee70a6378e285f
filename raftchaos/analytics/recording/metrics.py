"""Parses metric names, and computes the values of a metric from the time buckets of a ring.

| metric | value for a bucket |
|---|---|
| `total_events`, `events.<type>` | the number of events, of all types or of one type |
| `requests` | the number of events of type `request`; with a label, of events with that label |
| `errors` | the number of failed events |
| `error_ratio` | failed requests divided by requests; with a label, errors divided by events |
| `latency_p50`, `latency_p95`, `latency_p99` | a quantile of the latencies in milliseconds, within 1% |
| `cpu_percent`, `memory_percent`, `disk_percent`, `open_files` | the mean of the gauge's samples |
| `oldest_request_seconds` | the mean age of the oldest unanswered request, sampled every second |

A label restricts a metric to one name of a dimension, as in `errors{node="n1"}`.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import numpy as np

from raftchaos.analytics.recording.buckets import GAUGES, Ring
from raftchaos.analytics.recording.columns import ERRORS, EVENTS, Columns
from raftchaos.analytics.recording.histogram import Ints, quantile
from raftchaos.analytics.series import Floats
from raftchaos.core.measures.cells import ALL, DIMENSIONS, REQUEST
from raftchaos.errors import NotFound
from raftchaos.model.events import EventType
from raftchaos.model.runs import RunStatus

# An event type or a label value may contain any character.
_NAME = re.compile(r'(events\..+|[a-z0-9_]+)(?:\{(\w+)="(.*)"\})?', re.ASCII | re.DOTALL)
_QUANTILES: Final = {"latency_p50": 0.50, "latency_p95": 0.95, "latency_p99": 0.99}
_COUNTS: Final = ("total_events", "requests", "errors", "error_ratio")
_SUMMED: Final = (*_COUNTS, *_QUANTILES)
"""The metrics that are computed from events. All others are gauges."""

OWN: Final = frozenset(f"events.{name}" for name in (*EventType, *(f"run_{status}" for status in RunStatus)))
"""The metrics of the cluster's own events (tasks, runs, leaders, nodes). Every peer records all of these events."""


def bounds(name: str) -> tuple[float, float]:
    """Return the lowest and highest value that a metric can have."""
    stem = name.partition("{")[0]
    if stem == "error_ratio":
        return 0.0, 1.0
    if stem.endswith("_percent"):
        return 0.0, 100.0
    return 0.0, math.inf


@dataclass(frozen=True, slots=True)
class Source:
    """The stored data that a metric is computed from, identified by `key`, and the statistic to compute."""

    key: str
    quantile: float | None = None
    """The quantile to take from the histograms of `key`, or None if the metric is computed from counts."""
    part: str = "events"
    """The statistic to take from the counts: `events`, `errors`, or the `share` of errors."""


def _source(name: str) -> Source | None:
    match = _NAME.fullmatch(name)
    if match is None:
        return None
    stem = match[1]
    if not (stem in _SUMMED or stem.startswith("events.")):
        return None
    label = name[len(stem) :]
    if stem in _QUANTILES:
        return Source(f"latency_p50{label}", quantile=_QUANTILES[stem])
    statistic = {"errors": "errors", "error_ratio": "share"}.get(stem, "events")
    if stem in ("requests", "error_ratio") or (label and stem in _COUNTS):
        return Source(f"requests{label}", part=statistic)
    return Source("total_events" if stem in _COUNTS else name, part=statistic)


def place_of(key: str, columns: Columns) -> int | None:
    """Return the event column or the histogram owner of a source's key, or None if the recording lacks it."""
    match = _NAME.fullmatch(key)
    if match is None:
        return None
    stem, dimension, label_value = match.groups()
    if stem in _QUANTILES:
        return 0 if dimension is None else _owner(dimension, label_value, columns)
    if stem.startswith("events.") and dimension is None:
        return _pair("type", stem.removeprefix("events."), columns)
    if dimension is not None:
        return _pair(dimension, label_value, columns)
    return _pair("type", REQUEST, columns) if stem == "requests" else EVENTS


Metric = Callable[[Ring, Ints], Floats]
"""Computes n values of a metric from a ring and slots of shape (n, buckets per value). Slot -1 is an empty bucket."""


def find(name: str, columns: Columns) -> Metric:
    """Return the reader for a metric. Raises NotFound, which lists the known metrics, if there is none."""
    if name in GAUGES:
        return _gauge(GAUGES.index(name))
    source = _source(name)
    location = None if source is None else place_of(source.key, columns)
    if source is None or location is None:
        names = known(columns)
        raise NotFound(
            f"found no metric {name!r:.100}, expected one of {', '.join(names[:40])}",
            hint='a label narrows a metric, as in errors{node="n1"}; labels are ' + ", ".join(DIMENSIONS),
            details={"known": names},
        )
    if source.quantile is not None:
        return _latency(location, source.quantile)
    if source.part == "share":
        return _ratio(location)
    return _count(location + (ERRORS if source.part == "errors" else 0))


def known(columns: Columns) -> list[str]:
    """Return the names of all available metrics: first those without a label, then one set per recorded name."""
    labels = [(dimension, name) for dimension, name, _ in columns.named() if dimension != "type"]
    types = [f"events.{name}" for name in columns.dimensions["type"].names.names]
    unlabeled = [*_COUNTS, *_QUANTILES, *GAUGES, *types]
    return unlabeled + [f'{metric}{{{dimension}="{name}"}}' for dimension, name in labels for metric in _COUNTS]


def _pair(dimension: str, value: str, columns: Columns) -> int | None:
    """Return the column that counts the events of a name, or None if the name is unknown."""
    table = columns.dimensions.get(dimension)
    name_id = None if table is None else table.names.find(value)
    return None if table is None or name_id is None or name_id < 0 else table.column(name_id)


def _owner(dimension: str, value: str, columns: Columns) -> int | None:
    """Return the owner of an endpoint's histograms, or None if the label is not a known endpoint."""
    names = columns.dimensions["endpoint"].names
    name_id = names.find(value) if dimension == "endpoint" and value != ALL else None
    return None if not name_id else names.serials[name_id]


def _sums(ring: Ring, column: int, slots: Ints) -> Floats:
    occupied = slots >= 0
    sums: Floats = np.where(occupied, ring.counts[column, np.where(occupied, slots, 0)], 0).sum(
        axis=1, dtype=np.float64
    )
    return sums


def _divided(numerators: Floats, denominators: Floats) -> Floats:
    """Divide element by element, with NaN where the denominator is 0."""
    quotients: Floats = np.divide(
        numerators, denominators, out=np.full(len(denominators), np.nan), where=denominators > 0
    )
    return quotients


def _count(column: int) -> Metric:
    return lambda ring, slots: _sums(ring, column, slots)


def _ratio(event_column: int) -> Metric:
    def values(ring: Ring, slots: Ints) -> Floats:
        events = _sums(ring, event_column, slots)
        return _divided(_sums(ring, event_column + ERRORS, slots), events)

    return values


def _gauge(row: int) -> Metric:
    def values(ring: Ring, slots: Ints) -> Floats:
        safe_slots = np.where(slots >= 0, slots, 0)
        occupied = slots >= 0
        counts = np.where(occupied, ring.gauge_counts[row, safe_slots], 0).sum(axis=1)
        sums = np.where(occupied, ring.gauge_sums[row, safe_slots], 0.0).sum(axis=1)
        return _divided(sums, counts)

    return values


def _latency(owner: int, q: float) -> Metric:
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

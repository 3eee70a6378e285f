"""The names of metrics, and what each is in the buckets of a ring.

| metric | value of a bucket |
|---|---|
| `total_events`, `events.<type>` | how many events, of all types or of one |
| `requests` | events of type `request`; with a label, events with that label |
| `errors` | events that failed |
| `error_ratio` | failed requests by requests; with a label, errors by events |
| `latency_p50`, `latency_p95`, `latency_p99` | quantile of the latencies in ms, within 1 % |
| `cpu_percent`, `memory_percent`, `disk_percent`, `open_files` | mean of the readings |
| `oldest_request_seconds` | mean of how long the oldest open request had had no answer, each second |

A label narrows it: `errors{node="n1"}`.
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

_NAME = re.compile(r'(events\..+|[a-z0-9_]+)(?:\{(\w+)="(.*)"\})?', re.ASCII | re.DOTALL)  # names hold anything
_QUANTILES: Final = {"latency_p50": 0.50, "latency_p95": 0.95, "latency_p99": 0.99}
_COUNTS: Final = ("total_events", "requests", "errors", "error_ratio")
_SUMMED: Final = (*_COUNTS, *_QUANTILES)
"""The metrics that are computed from events. The others are readings of the machine."""

OWN: Final = frozenset(f"events.{name}" for name in (*EventType, *(f"run_{status}" for status in RunStatus)))
"""What the cluster does itself (tasks, runs, leaders, nodes): every peer records all of it."""


def bounds(name: str) -> tuple[float, float]:
    """Between which values a metric of this recording can only be: none is negative, a share is 1 at most."""
    stem = name.partition("{")[0]
    return 0.0, 1.0 if stem == "error_ratio" else 100.0 if stem.endswith("_percent") else math.inf


@dataclass(frozen=True, slots=True)
class Source:
    """What a metric is told by: the sums of `key` and how."""

    key: str
    quantile: float | None = None
    """Of the histograms of `key`; None if its counts tell the metric."""
    part: str = "events"
    """Which of the counts: `events`, `errors`, or the `share` of errors."""


def _source(name: str) -> Source | None:
    parsed = _NAME.fullmatch(name)
    if parsed is None or not (parsed[1] in _SUMMED or parsed[1].startswith("events.")):
        return None
    label = name[len(parsed[1]) :]
    if parsed[1] in _QUANTILES:
        return Source(f"latency_p50{label}", quantile=_QUANTILES[parsed[1]])
    part = {"errors": "errors", "error_ratio": "share"}.get(parsed[1], "events")
    if parsed[1] in ("requests", "error_ratio") or (label and parsed[1] in _COUNTS):
        return Source(f"requests{label}", part=part)
    return Source("total_events" if parsed[1] in _COUNTS else name, part=part)


def place_of(key: str, columns: Columns) -> int | None:
    """Where the sums of a source's key are: the first of its two columns, or whose histograms they are; None if this
    recording knows nothing of it."""
    parsed = _NAME.fullmatch(key)
    if parsed is None:
        return None
    if parsed[1] in _QUANTILES:
        return 0 if parsed[2] is None else _owner(parsed[2], parsed[3], columns)
    if parsed[1].startswith("events.") and parsed[2] is None:
        return _pair("type", parsed[1].removeprefix("events."), columns)
    if parsed[2] is not None:
        return _pair(parsed[2], parsed[3], columns)
    return _pair("type", REQUEST, columns) if parsed[1] == "requests" else EVENTS


Metric = Callable[[Ring, Ints], Floats]
"""The values of rows of places in a ring, one a row; a place of -1 is an empty bucket."""


def find(name: str, columns: Columns) -> Metric:
    """The metric of this name. Raises NotFound, with the known ones."""
    if name in GAUGES:
        return _gauge(GAUGES.index(name))
    told = _source(name)
    place = None if told is None else place_of(told.key, columns)
    if told is None or place is None:
        names = known(columns)
        raise NotFound(
            f"found no metric {name!r:.100}, expected one of {', '.join(names[:40])}",
            hint='a label narrows a metric, as in errors{node="n1"}; labels are ' + ", ".join(DIMENSIONS),
            details={"known": names},
        )
    if told.quantile is not None:
        return _latency(place, told.quantile)
    return _ratio(place) if told.part == "share" else _count(place + (ERRORS if told.part == "errors" else 0))


def known(columns: Columns) -> list[str]:
    """The metrics that there are: those without a label, then those of every name that was recorded."""
    named = [(dimension, name) for dimension, name, _ in columns.named() if dimension != "type"]
    types = [f"events.{name}" for name in columns.dimensions["type"].names.names]
    plain = [*_COUNTS, *_QUANTILES, *GAUGES, *types]
    return plain + [f'{metric}{{{dimension}="{name}"}}' for dimension, name in named for metric in _COUNTS]


def _pair(dimension: str, value: str, columns: Columns) -> int | None:
    """The first of the two columns of a name."""
    table = columns.dimensions.get(dimension)
    number = None if table is None else table.names.find(value)
    return None if table is None or number is None or number < 0 else table.column(number)


def _owner(dimension: str, value: str, columns: Columns) -> int | None:
    """Whose histogram it is."""
    names = columns.dimensions["endpoint"].names
    number = names.find(value) if dimension == "endpoint" and value != ALL else None
    return None if not number else names.serials[number]


def _sums(ring: Ring, column: int, places: Ints) -> Floats:
    there = places >= 0
    sums: Floats = np.where(there, ring.counts[column, np.where(there, places, 0)], 0).sum(axis=1, dtype=np.float64)
    return sums


def _divided(parts: Floats, wholes: Floats) -> Floats:
    """NaN where there is no whole."""
    quotients: Floats = np.divide(parts, wholes, out=np.full(len(wholes), np.nan), where=wholes > 0)
    return quotients


def _count(column: int) -> Metric:
    return lambda ring, places: _sums(ring, column, places)


def _ratio(pair: int) -> Metric:
    def values(ring: Ring, places: Ints) -> Floats:
        events = _sums(ring, pair, places)
        return _divided(_sums(ring, pair + ERRORS, places), events)

    return values


def _gauge(row: int) -> Metric:
    def values(ring: Ring, places: Ints) -> Floats:
        at, there = np.where(places >= 0, places, 0), places >= 0
        counts = np.where(there, ring.gauge_counts[row, at], 0).sum(axis=1)
        sums = np.where(there, ring.gauge_sums[row, at], 0.0).sum(axis=1)
        return _divided(sums, counts)

    return values


def _latency(owner: int, q: float) -> Metric:
    def values(ring: Ring, places: Ints) -> Floats:
        found = np.full(len(places), np.nan)
        for row in np.flatnonzero((places >= 0).any(axis=1)):
            numbers = ring.numbers[places[row][places[row] >= 0]].tolist()
            histograms = [counts for number in numbers if (counts := ring.latencies.read(number, owner)) is not None]
            if histograms:
                found[row] = quantile(np.sum(histograms, axis=0), q)
        return found

    return values

"""Turns the raw series of a Prometheus into series whose level means something.

A counter never returns to an earlier value, so its rate is compared. Many counters lack the suffix `_total`, and some
have no declared type either. Their readings must then show what they are.

A leak and a counter of rare events have the same shape. Only a declared type, a known name or rises without a fault
tell them apart. Without any of these, the report says so.
"""

import math
import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from raftchaos.analytics.moved.comparison import MIN_HISTORY_READINGS, Candidate, Timeline
from raftchaos.analytics.results.moved import Quantity

_COUNTER_NAME: Final = re.compile(r".*_total|node_netstat_(?!Tcp_CurrEstab).*|node_vmstat_(?!nr_).*")
"""The conventional suffix, and the kernel's counters, to which the node exporter gives no type."""
_GAUGE_NAME: Final = re.compile(r"up|process_.*(_fds|_memory_bytes)|node_netstat_Tcp_CurrEstab")
"""Standard gauges, for servers that have no metadata."""
_MIN_RISES: Final = 3
"""An untyped series that rose this often without a fault, and never fell, is a counter."""
_RESET_SHARE: Final = 0.1
"""A fall below this share of the previous reading may be the restart of a counter."""
_MIN_RISES_PER_RESET: Final = 10
"""A series that falls to zero more often is a gauge, such as the length of a queue."""


class RawSeries(NamedTuple):
    """A series as Prometheus stores it, with one reading for each step of a `Timeline`, and NaN for gaps."""

    name: str
    labels: Mapping[str, str]
    readings: Sequence[float]


class DeclaredTypes(NamedTuple):
    """The names of the metrics whose targets declare a type."""

    counters: Collection[str] = ()
    gauges: Collection[str] = ()


def family_name(name: str) -> str:
    """Return the name that the sum and the count of a histogram or summary share. Other names are unchanged."""
    return re.sub(r"_(sum|count)$", "", name)


def to_candidates(raw_series: Sequence[RawSeries], types: DeclaredTypes, timeline: Timeline) -> Iterator[Candidate]:
    """Yield a comparable series for each raw series of one job."""
    by_identity = {(series.name, frozenset(series.labels.items())): series for series in raw_series}
    by_target: dict[str | None, list[RawSeries]] = defaultdict(list)
    for series in raw_series:
        by_target[series.labels.get("instance")].append(series)
    for target_series in by_target.values():
        first_scrape = min((_first_known(series) for series in target_series if series.name != "up"), default=0)
        for series in target_series:
            family = family_name(series.name)
            labels = frozenset(series.labels.items())
            sums = by_identity.get((f"{family}_sum", labels))
            counts = by_identity.get((f"{family}_count", labels))
            if series is sums and counts is not None:
                yield Candidate(family, series.labels, _means(series, counts), Quantity.MEAN)
            elif (series is counts and sums is not None) or _is_counter(series, types, timeline):
                # Many libraries create a counter of errors only with the first error.
                readings = list(series.readings)
                for index in range(first_scrape, _first_known(series)):
                    readings[index] = 0.0
                yield Candidate(series.name, series.labels, _rates(readings, timeline.step), Quantity.RATE)
            else:
                may_be_counter = not _is_known_gauge(series.name, types) and _only_rises(series.readings)
                yield Candidate(series.name, series.labels, series.readings, Quantity.VALUE, may_be_counter)


def _is_known_gauge(name: str, types: DeclaredTypes) -> bool:
    return name in types.gauges or _GAUGE_NAME.fullmatch(name) is not None


def _is_counter(series: RawSeries, types: DeclaredTypes, timeline: Timeline) -> bool:
    is_gauge = _is_known_gauge(series.name, types)
    if not is_gauge and (series.name in types.counters or _COUNTER_NAME.fullmatch(series.name)):
        return True
    if not _only_rises(series.readings):
        return False
    # Rises under faults do not count, because a leak has those too.
    rises = 0
    unchanged = 0
    for period in timeline.history:
        for earlier, later in pairwise(series.readings[period]):
            rises += later > earlier
            unchanged += later == earlier
    if is_gauge:
        return rises >= max(MIN_HISTORY_READINGS, unchanged)  # Exporters declare even an uptime as a gauge.
    return rises >= _MIN_RISES


def _only_rises(readings: Sequence[float]) -> bool:
    """Return whether the readings never fall, apart from rare resets."""
    rises = 0
    resets = 0
    for earlier, later in pairwise(filter(math.isfinite, readings)):
        if later >= earlier:
            rises += later > earlier
        elif 0 <= later < _RESET_SHARE * earlier:
            resets += 1
        else:
            return False
    return rises >= _MIN_RISES_PER_RESET * resets


def _first_known(series: RawSeries) -> int:
    return next((index for index, reading in enumerate(series.readings) if math.isfinite(reading)), 0)


def _rates(readings: Sequence[float], step: int) -> list[float]:
    """Return the increase per second up to each reading. It is spread evenly over a gap, and unknown at a reset."""
    rates = [math.nan] * len(readings)
    known_indexes = [index for index, reading in enumerate(readings) if math.isfinite(reading)]
    for earlier, later in pairwise(known_indexes):
        increase = readings[later] - readings[earlier]
        if increase >= 0:
            steps = later - earlier
            rates[earlier + 1 : later + 1] = [increase / (steps * step)] * steps
    return rates


def _means(sums: RawSeries, counts: RawSeries) -> list[float]:
    increases = zip(_rates(sums.readings, step=1), _rates(counts.readings, step=1), strict=True)
    return [total / count if count > 0 else math.nan for total, count in increases]

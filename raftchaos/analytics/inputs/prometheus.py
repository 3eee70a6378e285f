"""Reads the series of a PromQL query from a Prometheus server.

At a step below the scrape interval, Prometheus repeats each sample, so that noise looks like a sequence of jumps. A
coarse query therefore first finds out when there is data, and the interval is measured there.
"""

import itertools
import json
import math
from statistics import median
from typing import Final

from raftchaos.common.errors import UsageError
from raftchaos.measurements.probe_failures import MonitoringFailed, QueryRejected
from raftchaos.probes.access.interface import ProbeUnavailableError
from raftchaos.probes.metrics.client import PrometheusClient
from raftchaos.probes.metrics.promql import (
    MIN_CHANGES_PER_RESET,
    PromQlError,
    find_raw_selectors,
    find_selectors,
    name_selector,
    quote_label,
)
from raftchaos.probes.metrics.responses import Series

_MAX_POINTS: Final = 11_000  # Prometheus refuses a range with more steps.
_STEPS: Final = (15, 60, 300, 900, 3600, 21_600, 86_400)  # Each divides a day, so that seasons are whole steps.
_SCRAPE_STEPS: Final = sorted({*_STEPS, 1, 2, 5, 10, 20, 30, 120, 180, 600, 1800, 7200, 43_200})
_LOOKBACK_SECONDS: Final = 300  # By default, a sample is current for this long, so this step misses no series.
_DEFAULT_SCRAPE_SECONDS: Final = 60  # The default of Prometheus is assumed where the interval cannot be measured.
_COUNT_WINDOWS: Final = (1_200, 86_400, 20 * 86_400)  # In seconds. Samples are counted in the first that has enough.
_MIN_COUNT_WINDOW: Final = 10  # In seconds. A shorter window is empty at the usual scrape intervals.
_MIN_COUNTED_SAMPLES: Final = 10
_COUNT_TOLERANCE: Final = 0.9  # A window may lack a sample.
_COUNT_TIMES: Final = 10  # The median of this many counts is not affected by an outage.
_MAX_SERIES: Final = 100  # Four weeks of this many fit into a response.

Readings = list[tuple[float, float]]
"""Pairs of a time, in seconds since the epoch, and a value."""


FEWER_SERIES_HINT: Final = "select fewer series by their labels, or combine them with sum by (...) or max by (...)"


async def read_series(
    client: PrometheusClient, query: str, *, start: float | None, end: float | None, step: int | None, span: float
) -> tuple[int, dict[str, Readings]]:
    """Return the step that was used, in seconds, and the readings of each series by its name.

    Without a `step`, the shortest one is chosen with which the server can return all of its data in the range. The
    step is never shorter than the interval of the samples.

    Args:
        end: The end of the range, which is the server's present at the latest.
        span: The length of the range, in seconds, if it has no `start`.

    Raises:
        UsageError: The query returns no series, too many, or a raw counter.
        ProbeUnavailableError: A request has failed.
    """
    present = (await client.server_time()).evaluation_ms / 1000
    end = present if end is None else min(end, present)
    start = max(0, end - span if start is None else start)
    if start > end:
        raise UsageError(
            "the time range begins after the newest data that Prometheus has", hint="use an earlier --since"
        )
    coarse_step = max(step or 0, _shortest_step(end - start), _LOOKBACK_SECONDS)
    vectors = await _query(client, query, start, end, coarse_step)
    last_time = max(vector.values[-1][0] for vector in vectors)
    data_start = max(start, min(vector.values[0][0] for vector in vectors) - coarse_step)
    step = max(step or _shortest_step(last_time - data_start), await _data_step(client, query, data_start, last_time))
    if step != coarse_step:
        # Rare samples are visible only shortly after their time, so the steps are aligned with one that had a value.
        vectors = await _query(client, query, data_start, last_time, step)
    readings_by_name = {}
    for vector in vectors:
        name = query if len(vectors) == 1 else _series_name(query, vector.metric)
        readings_by_name[name] = [(time, float(value)) for time, value in vector.values]
    await _refuse_counter(client, query, list(readings_by_name.values()))
    return step, readings_by_name


def _series_name(query: str, labels: dict[str, str]) -> str:
    names = sorted(labels.keys() - {"__name__"})
    pairs = [f"{quote_label(name)}={json.dumps(labels[name], ensure_ascii=False)}" for name in names]
    return f"{labels.get('__name__', query)}{{{','.join(pairs)}}}"


async def _data_step(client: PrometheusClient, query: str, start: float, end: float) -> int:
    """Return the shortest step at which all selectors of a query have new samples."""
    try:
        selectors = find_selectors(query)
    except PromQlError:
        return _DEFAULT_SCRAPE_SECONDS
    intervals = []
    for selector in selectors:
        offset = selector.offset_ms / 1000
        if interval := await _sample_interval(client, selector.text, start - offset, end - offset):
            intervals.append(max(interval, selector.step_ms / 1000))
    interval = max(intervals, default=_DEFAULT_SCRAPE_SECONDS)
    return next((step for step in _SCRAPE_STEPS if step >= _COUNT_TOLERANCE * interval), math.ceil(interval))


async def _sample_interval(client: PrometheusClient, selector: str, start: float, end: float) -> float | None:
    """Return the seconds between the samples of a selector's slowest series, or None if they cannot be counted."""
    interval = None
    longest_window = max(1, int(end - start) // 4)
    for window in sorted({min(window, longest_window) for window in _COUNT_WINDOWS}):
        samples = f"{selector}[{window}s]"
        # Only a series that also exists before and after the window has all of its samples in it.
        query = (
            f"min(count_over_time({samples} offset {window}s) and count_over_time({samples}) "
            f"and count_over_time({samples} offset {2 * window}s))"
        )
        step = max(1, int(end - start) // _COUNT_TIMES)
        try:
            counts = await client.query_range(query, start=int(start), end=int(end), step=step)
        except ProbeUnavailableError as error:
            if not isinstance(error.failure, QueryRejected | MonitoringFailed):
                raise
            continue  # The window holds more samples than the server reads for one query.
        if counts and counts[0].values:
            count = median(float(value) for _, value in counts[0].values)
            interval = window / count
            if count >= _MIN_COUNTED_SAMPLES:
                break
    if interval is None and _MIN_COUNT_WINDOW < longest_window < _COUNT_WINDOWS[0]:
        # The start is known only to a coarse step, so a new series may cover just the end of a short range.
        return await _sample_interval(client, selector, (start + end) / 2, end)
    return interval


def _shortest_step(seconds: float) -> int:
    return next((step for step in _STEPS if seconds / step < _MAX_POINTS), _STEPS[-1])


async def _query(client: PrometheusClient, query: str, start: float, end: float, step: int) -> list[Series]:
    """Return the series that have values, at steps that end with `end`."""
    if (end - start) / step > _MAX_POINTS:
        raise UsageError(
            f"the range has {(end - start) / step:,.0f} steps of {step} s, and Prometheus allows {_MAX_POINTS:,}",
            hint="use a longer --step or a later --since",
        )
    first_time = int(end) - int(end - start) // step * step
    result = await client.query_range(query, start=first_time, end=int(end), step=step)
    vectors = [vector for vector in result if vector.values]
    if len(vectors) > _MAX_SERIES:
        raise UsageError(
            f"the query returned {len(vectors):,} series, expected at most {_MAX_SERIES}", hint=FEWER_SERIES_HINT
        )
    if not vectors:
        raise UsageError(
            "the query returned no numbers, expected a series", hint="check the metric's name, its labels and --since"
        )
    return vectors


async def _refuse_counter(client: PrometheusClient, query: str, all_readings: list[Readings]) -> None:
    """Raise UsageError if a query only combines metrics that are named or declared as counters, and accumulates."""
    try:
        names = [selector.name for selector in find_raw_selectors(query)]
    except PromQlError:
        return  # The query is in a dialect that only its server understands.
    if not names or not all(names) or not any(map(_accumulates, all_readings)):
        return
    for name in names:
        if not name.endswith("_total") and (await client.metric_types(name)).get(name) != "counter":
            return
    raise UsageError(
        f"the query uses the counter {names[0]!r:.100}, which only accumulates",
        hint=f"analyze its rate, such as rate({name_selector(names[0]):.100}[5m])",
    )


def _accumulates(readings: Readings) -> bool:
    changes = [after - before for (_, before), (_, after) in itertools.pairwise(readings) if after != before]
    return len(changes) > MIN_CHANGES_PER_RESET * sum(change < 0 for change in changes)

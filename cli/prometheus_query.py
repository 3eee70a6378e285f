"""Reads the series of a PromQL query from a Prometheus server.

At a step below the scrape interval, Prometheus repeats each sample, so that noise looks like a sequence of jumps. A
coarse query therefore first finds out when there is data, and the interval is measured there.
"""

from __future__ import annotations

import base64
import itertools
import json
import math
import os
import ssl
from statistics import median
from typing import Annotated, Final
from urllib.parse import unquote, urlencode, urlsplit

import msgspec

from raftchaos.analytics.results.resources import SeriesValue
from raftchaos.common.errors import UsageError
from raftchaos.common.network.blocking_http import HttpEndpoint, ResponseTooLargeError, fetch
from raftchaos.probes.metrics.promql import MIN_CHANGES_PER_RESET, PromQlError, find_raw_selectors, find_selectors

TOKEN_VARIABLE: Final = "RAFTCHAOS_PROMETHEUS_TOKEN"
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
_TIMEOUT_SECONDS: Final = 130.0  # By default, Prometheus gives up on a query after two minutes.
_MAX_RESPONSE_BYTES: Final = 32 * 1024 * 1024
_NUMBER_PATTERN: Final = r"^[-+]?(NaN|Inf|\d+(\.\d+)?(e[-+]?\d+)?)$"
_FEWER_SERIES_HINT: Final = "select fewer series by their labels, or combine them with sum by (...) or max by (...)"


Readings = list[tuple[float, float]]
"""Pairs of a time, in seconds since the epoch, and a value."""


_Sample = tuple[float, Annotated[str, msgspec.Meta(pattern=_NUMBER_PATTERN)]]


class _RangeVector(msgspec.Struct):
    metric: dict[str, str]
    values: list[_Sample] = []
    value: _Sample | None = None
    """The only sample, in the result of an instant query."""


class _Data(msgspec.Struct):
    result: list[_RangeVector] = []


class _Response(msgspec.Struct):
    status: str
    data: _Data | None = None
    error: str = ""


def query_range(url: str, query: str, start: float, end: float, step: int | None) -> tuple[int, dict[str, Readings]]:
    """Return the step that was used, in seconds, and the readings of each series by its name.

    Without a `step`, the shortest one is chosen with which the server can return all of its data in the range. The
    step is never shorter than the interval of the samples.

    Raises:
        UsageError: The server cannot be reached, refuses the query, or returns no series, too many, or a raw counter.
    """
    coarse_step = max(step or 0, _shortest_step(end - start), _LOOKBACK_SECONDS)
    vectors = _query(url, query, start, end, coarse_step)
    last_time = max(vector.values[-1][0] for vector in vectors)
    data_start = max(start, min(vector.values[0][0] for vector in vectors) - coarse_step)
    step = max(step or _shortest_step(last_time - data_start), _data_step(url, query, data_start, last_time))
    if step != coarse_step:
        # Rare samples are visible only shortly after their time, so the steps are aligned with one that had a value.
        vectors = _query(url, query, data_start, last_time, step)
    readings_by_name = {}
    for vector in vectors:
        name = query if len(vectors) == 1 else _series_name(query, vector.metric)
        readings_by_name[name] = [(time, float(value)) for time, value in vector.values]
        _refuse_counter(query, readings_by_name[name])
    return step, readings_by_name


def query_now(url: str, query: str) -> list[SeriesValue]:
    """Return the present, finite values of a query. Raises UsageError if the server is unreachable or refuses it."""
    vectors = _result_of(_request(url, {"query": query}, endpoint="query"))
    values = [SeriesValue(vector.metric, float(vector.value[1])) for vector in vectors if vector.value is not None]
    return [value for value in values if math.isfinite(value.value)]


def _result_of(response: _Response) -> list[_RangeVector]:
    if response.status != "success" or response.data is None:
        raise UsageError(f"Prometheus refused the query: {response.error!r:.300}", hint="correct the query")
    return response.data.result


def _series_name(query: str, labels: dict[str, str]) -> str:
    pairs = [f"{name}={json.dumps(labels[name], ensure_ascii=False)}" for name in sorted(labels) if name != "__name__"]
    return f"{labels.get('__name__', query)}{{{','.join(pairs)}}}"


def _data_step(url: str, query: str, start: float, end: float) -> int:
    """Return the shortest step at which all selectors of a query have new samples."""
    try:
        selectors = find_selectors(query)
    except PromQlError:
        return _DEFAULT_SCRAPE_SECONDS
    intervals = []
    for selector in selectors:
        offset = selector.offset_ms / 1000
        if interval := _sample_interval(url, selector.text, start - offset, end - offset):
            intervals.append(max(interval, selector.step_ms / 1000))
    interval = max(intervals, default=_DEFAULT_SCRAPE_SECONDS)
    return next((step for step in _SCRAPE_STEPS if step >= _COUNT_TOLERANCE * interval), math.ceil(interval))


def _sample_interval(url: str, selector: str, start: float, end: float) -> float | None:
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
        response = _request(url, {"query": query, "start": int(start), "end": int(end), "step": step})
        if response.data is not None and response.data.result:
            count = median(float(value) for _, value in response.data.result[0].values)
            interval = window / count
            if count >= _MIN_COUNTED_SAMPLES:
                break
    if interval is None and _MIN_COUNT_WINDOW < longest_window < _COUNT_WINDOWS[0]:
        # The start is known only to a coarse step, so a new series may cover just the end of a short range.
        return _sample_interval(url, selector, (start + end) / 2, end)
    return interval


def _shortest_step(seconds: float) -> int:
    return next((step for step in _STEPS if seconds / step < _MAX_POINTS), _STEPS[-1])


def _query(url: str, query: str, start: float, end: float, step: int) -> list[_RangeVector]:
    """Return the series that have values, at steps that end with `end`."""
    if (end - start) / step > _MAX_POINTS:
        raise UsageError(
            f"the range has {(end - start) / step:,.0f} steps of {step} s, and Prometheus allows {_MAX_POINTS:,}",
            hint="use a longer --step or a later --since",
        )
    first_time = int(end) - int(end - start) // step * step
    response = _request(url, {"query": query, "start": first_time, "end": int(end), "step": step})
    vectors = [vector for vector in _result_of(response) if vector.values]
    if len(vectors) > _MAX_SERIES:
        raise UsageError(
            f"the query returned {len(vectors):,} series, expected at most {_MAX_SERIES}", hint=_FEWER_SERIES_HINT
        )
    if not vectors:
        raise UsageError(
            "the query returned no numbers, expected a series", hint="check the metric's name, its labels and --since"
        )
    return vectors


def _refuse_counter(query: str, readings: Readings) -> None:
    """Raise UsageError if a query only combines metrics that are named like counters, and its values accumulate."""
    try:
        names = [selector.name for selector in find_raw_selectors(query)]
    except PromQlError:
        return  # The query is in a dialect that only its server understands.
    changes = [after - before for (_, before), (_, after) in itertools.pairwise(readings) if after != before]
    accumulates = len(changes) > MIN_CHANGES_PER_RESET * sum(change < 0 for change in changes)
    if names and all(name.endswith("_total") for name in names) and accumulates:
        raise UsageError(
            f"the query uses the counter {names[0]!r:.100}, which only accumulates", hint="analyze its rate(...[5m])"
        )


def _request(url: str, parameters: dict[str, object], endpoint: str = "query_range") -> _Response:
    # No message quotes the URL, since it may contain a password.
    hint = f"give the server's address, such as http://localhost:9090; {TOKEN_VARIABLE} may hold a bearer token"
    try:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise UsageError("--prometheus must begin with http:// or https:// and a host", hint=hint)
        credentials, _, address = parts.netloc.rpartition("@")
        status, body = fetch(
            HttpEndpoint(address, ssl.create_default_context() if parts.scheme == "https" else None),
            "GET",
            f"{parts.path.rstrip('/')}/api/v1/{endpoint}?{urlencode(parameters)}",
            timeout=_TIMEOUT_SECONDS,
            max_bytes=_MAX_RESPONSE_BYTES,
            headers=_authorization(credentials),
        )
    except ResponseTooLargeError as error:
        raise UsageError(f"cannot query Prometheus: {error}", hint=_FEWER_SERIES_HINT) from error
    except OSError as error:
        raise UsageError(f"cannot query Prometheus: {error}", hint=hint) from error
    except ValueError:
        raise UsageError("the address or the token for Prometheus is malformed", hint=hint) from None
    try:
        return msgspec.json.decode(body, type=_Response)
    except msgspec.DecodeError:
        raise UsageError(f"found status {status} at {address}, and no response of Prometheus' API", hint=hint) from None


def _authorization(credentials: str) -> dict[str, str]:
    if credentials:
        return {"Authorization": f"Basic {base64.b64encode(unquote(credentials).encode()).decode()}"}
    token = os.environ.get(TOKEN_VARIABLE, "").strip()
    return {"Authorization": f"Bearer {token}"} if token else {}

"""Answers a `MetricQuery` by asking a Prometheus-compatible server. This module runs in the sandboxed query process."""

import asyncio
import math
from array import array
from collections.abc import Sequence
from typing import Final

from raftchaos.measurements.probe_failures import (
    MeasurementTimeout,
    NonNumericSample,
    QueryNotUnderstood,
    RecordingRuleUnknown,
    SeriesNotScraped,
)
from raftchaos.probes.access.cpu_limit import call_with_cpu_limit
from raftchaos.probes.access.interface import ProbeAccess, ProbeUnavailableError
from raftchaos.probes.metrics.client import Pauses, PrometheusClient, RequestLimits
from raftchaos.probes.metrics.inspector import QueryInspector
from raftchaos.probes.metrics.limit_check import find_unreachable_limit
from raftchaos.probes.metrics.promql import (
    MIN_CHANGES_PER_RESET,
    PromQlError,
    Selector,
    find_raw_selectors,
    find_selectors,
)
from raftchaos.probes.metrics.queries import (
    MAX_QUERY_READINGS,
    MAX_RESPONSE_BYTES,
    QUERY_TIMEOUT_SECONDS,
    CounterNames,
    CounterNamesQuery,
    DataTiming,
    InstantQuery,
    LimitCheck,
    LimitQuery,
    MetricQuery,
    PackedSeries,
    QueryOutcome,
    RangeQuery,
    RangeResult,
    RawCounter,
    RawCounterQuery,
    TimingQuery,
    TooManySeries,
)
from raftchaos.probes.metrics.responses import Sample

_LOOKBACK_MS: Final = 300_000
"""By default, Prometheus regards a sample as current for this long."""
_MAX_COUNTED_SELECTORS: Final = 8
"""Each selector whose samples are counted costs two requests."""
_COUNTER_SUFFIXES: Final = ("_total", "_count", "_sum", "_bucket")
_REQUEST_LIMITS: Final = RequestLimits(QUERY_TIMEOUT_SECONDS, MAX_RESPONSE_BYTES, max_wait_seconds=3.0)
"""A query waits out a short pause, so that a history gets through a limit on the requests per second."""


class QueryHandler:
    """Answers one query, with the secrets, the TLS settings and the address policy of a probe."""

    def __init__(self, key: str, query: MetricQuery, access: ProbeAccess, pauses: Pauses) -> None:
        self._client = PrometheusClient(query.parameters, access, _REQUEST_LIMITS, pauses)
        self._client.key = key
        self._query = query
        self._promql = query.parameters.query

    async def run(self) -> QueryOutcome:
        """Return the result of the query or its failure, within `QUERY_TIMEOUT_SECONDS`."""
        try:
            async with asyncio.timeout(QUERY_TIMEOUT_SECONDS):
                match self._query:
                    case RangeQuery():
                        return await self._read_range(self._query)
                    case InstantQuery():
                        return await self._read_instant(self._query)
                    case TimingQuery():
                        return await self._read_timing()
                    case RawCounterQuery():
                        return await self._find_raw_counter()
                    case LimitQuery():
                        return await self._check_limits(self._query)
                    case CounterNamesQuery():
                        return await self._read_counter_names()
        except ProbeUnavailableError as error:
            return error.failure
        except TimeoutError:
            return MeasurementTimeout(QUERY_TIMEOUT_SECONDS, self._client.pending_operation)

    async def _read_range(self, query: RangeQuery) -> QueryOutcome:
        all_series = await self._client.query_range(self._promql, start=query.start, end=query.end, step=query.step)
        max_series = min(query.max_series, MAX_QUERY_READINGS // query.reading_count)
        if len(all_series) > max_series:
            return TooManySeries(len(all_series), max_series)
        packed = tuple(PackedSeries(series.metric, _pack_range(series.values, query)) for series in all_series)
        return RangeResult(query.start, query.step, packed)

    async def _read_instant(self, query: InstantQuery) -> QueryOutcome:
        server_time = await self._client.server_time()
        all_series = await self._client.query(self._promql, server_time.evaluation_ms)
        if len(all_series) > query.max_series:
            return TooManySeries(len(all_series), query.max_series)
        packed = []
        for series in all_series:
            if series.value is None:
                return NonNumericSample("histogram")
            readings = array("d", [float(series.value[1])])
            packed.append(PackedSeries(series.metric, readings.tobytes()))
        return RangeResult(server_time.evaluation_ms // 1000, 1, tuple(packed), lag=server_time.lag_ms // 1000)

    async def _evaluation_ms(self) -> int:
        return (await self._client.server_time()).evaluation_ms

    async def _read_timing(self) -> DataTiming:
        try:
            inspection = await QueryInspector(self._promql, self._client).inspect(await self._evaluation_ms())
        except ProbeUnavailableError as error:
            if not isinstance(error.failure, SeriesNotScraped | RecordingRuleUnknown):
                raise
            return await self._estimate_timing(lacks_current_samples=isinstance(error.failure, SeriesNotScraped))
        if isinstance(inspection.problem, SeriesNotScraped):
            return await self._estimate_timing(lacks_current_samples=True)
        timing = inspection.reading.timing
        return DataTiming(timing.interval_ms, timing.window_ms)

    async def _estimate_timing(self, *, lacks_current_samples: bool) -> DataTiming:
        """Estimate the interval from the number of recent samples, where the inspector cannot measure it.

        Samples that are further apart than the server's lookback, such as hourly ones, are rarely current. That does
        not make them stale.
        """
        try:
            selectors = call_with_cpu_limit(find_selectors, self._promql)
        except PromQlError as error:
            raise ProbeUnavailableError(QueryNotUnderstood(str(error))) from None
        now_ms = await self._evaluation_ms()
        window_ms = max(selector.window_ms for selector in selectors)
        span_ms = 2 * max(window_ms, _LOOKBACK_MS)
        interval_ms = 0
        for selector in selectors[:_MAX_COUNTED_SELECTORS]:
            counts: list[float] = []
            # A series that has begun or ended recently fills only one of these two spans.
            for end_ms in (now_ms, now_ms - window_ms):
                result = await self._client.values(f"max(count_over_time({selector.text}[{span_ms}ms]))", end_ms)
                counts += result.values()
            if counts:
                interval_ms = max(interval_ms, round(span_ms / max(counts)))
        is_sparse = _LOOKBACK_MS < interval_ms <= window_ms
        return DataTiming(interval_ms, window_ms, is_stale=lacks_current_samples and not is_sparse)

    async def _read_counter_names(self) -> CounterNames:
        types_by_name = await self._client.metric_types()
        return CounterNames(
            names=frozenset(name for name, metric_type in types_by_name.items() if metric_type == "counter"),
            gauges=frozenset(name for name, metric_type in types_by_name.items() if metric_type == "gauge"),
        )

    async def _find_raw_counter(self) -> RawCounter:
        try:
            selectors = call_with_cpu_limit(find_raw_selectors, self._promql)
        except PromQlError:
            return RawCounter(None)  # The query is in a dialect that only its server understands.
        for selector in selectors[:_MAX_COUNTED_SELECTORS]:
            if not selector.name or not await self._is_counter(selector):
                return RawCounter(None)
        return RawCounter(selectors[0].name if selectors else None)

    async def _check_limits(self, query: LimitQuery) -> LimitCheck:
        at_ms = await self._evaluation_ms()
        return LimitCheck(await find_unreachable_limit(self._promql, query.limits, self._client, at_ms))

    async def _is_counter(self, selector: Selector) -> bool:
        """Return whether a metric is declared as a counter, or else is named and behaves like one."""
        declared_type = (await self._client.metric_types(selector.name)).get(selector.name)
        if declared_type == "counter":
            return True
        if declared_type == "gauge" or not selector.name.endswith(_COUNTER_SUFFIXES):
            return False
        samples = f"{selector.text}[6h]"
        accumulates = f"sum(changes({samples})) > {MIN_CHANGES_PER_RESET} * sum(resets({samples}))"
        return bool(await self._client.values(accumulates, await self._evaluation_ms()))


def _pack_range(samples: Sequence[Sample], query: RangeQuery) -> bytes:
    """Put each sample at its nearest step, because some compatible servers align the steps to suit their caches."""
    readings = array("d", [math.nan]) * query.reading_count
    for time, value in samples:
        index = round((time - query.start) / query.step)
        if 0 <= index < len(readings):
            reading = float(value)
            readings[index] = reading if math.isfinite(reading) else math.nan
    return readings.tobytes()

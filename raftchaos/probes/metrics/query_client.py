"""Answers a `MetricQuery` by asking a Prometheus-compatible server. This module runs in the sandboxed query process."""

from __future__ import annotations

import asyncio
import math
from array import array
from collections.abc import Iterable, Sequence
from http import HTTPStatus
from typing import Annotated, Final, Literal

import msgspec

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
from raftchaos.probes.probers.base import ProbeAccess, ProbeUnavailableError, call_with_cpu_limit
from raftchaos.probes.probers.prometheus import MonitoringClient, parse_prometheus_data
from raftchaos.probes.results.probe_failures import (
    InvalidMonitoringResponse,
    MeasurementTimeout,
    MonitoringResponseTooLarge,
    NonNumericSample,
    QueryNotUnderstood,
    QueryRejected,
    RecordingRuleUnknown,
    SeriesNotScraped,
    UnsupportedResultType,
    excerpt,
)

_LOOKBACK_MS: Final = 300_000
"""By default, Prometheus regards a sample as current for this long."""
_MAX_COUNTED_SELECTORS: Final = 8
"""Each selector whose samples are counted costs two requests."""
_COUNTER_SUFFIXES: Final = ("_total", "_count", "_sum", "_bucket")

_Sample = tuple[Annotated[float, msgspec.Meta(ge=0, le=2**32)], str]
"""A time, and a value as text."""


class _Series(msgspec.Struct):
    metric: dict[str, str] = {}
    value: _Sample | None = None
    values: list[_Sample] = []


class _Matrix(msgspec.Struct, tag_field="resultType", tag="matrix"):
    result: list[_Series] | None = None


class _Vector(msgspec.Struct, tag_field="resultType", tag="vector"):
    result: list[_Series] | None = None


class _Scalar(msgspec.Struct, tag_field="resultType", tag="scalar"):
    result: _Sample


class _String(msgspec.Struct, tag_field="resultType", tag="string"):
    pass


class _Metadata(msgspec.Struct):
    type: str


class _Response[T](msgspec.Struct):
    status: Literal["success"]
    data: T


class QueryClient(MonitoringClient):
    """The client for one query. It has the secrets, the TLS settings and the address policy of a probe."""

    def __init__(self, key: str, query: MetricQuery, access: ProbeAccess) -> None:
        super().__init__(query.parameters, access)
        self.key = key
        self._query = query
        self._promql = query.parameters.query
        self._timeout_seconds = QUERY_TIMEOUT_SECONDS

    async def run(self) -> QueryOutcome:
        """Return the result of the query or its failure, within `QUERY_TIMEOUT_SECONDS`."""
        try:
            async with asyncio.timeout(self._timeout_seconds):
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
            return MeasurementTimeout(self._timeout_seconds, self.pending_operation())

    async def _read_range(self, query: RangeQuery) -> QueryOutcome:
        arguments = [
            ("query", self._promql),
            ("start", str(query.start)),
            ("end", str(query.end)),
            ("step", str(query.step)),
        ]
        matrix = await self._get("api/v1/query_range", arguments, _Response[_Matrix])
        all_series = matrix.result or []
        max_series = min(query.max_series, MAX_QUERY_READINGS // query.reading_count)
        if len(all_series) > max_series:
            return TooManySeries(len(all_series), max_series)
        packed = tuple(PackedSeries(series.metric, _pack_range(series.values, query)) for series in all_series)
        return RangeResult(query.start, query.step, packed)

    async def _read_instant(self, query: InstantQuery) -> QueryOutcome:
        arguments = [("query", self._promql)]
        data = await self._get("api/v1/query", arguments, _Response[_Vector | _Scalar | _Matrix | _String])
        if isinstance(data, _Matrix | _String):
            return UnsupportedResultType(str(data.__struct_config__.tag))
        all_series = [_Series(value=data.result)] if isinstance(data, _Scalar) else data.result
        if not all_series:
            return RangeResult(await self._server_time_ms() // 1000, 1, ())
        if len(all_series) > query.max_series:
            return TooManySeries(len(all_series), query.max_series)
        packed = []
        for series in all_series:
            if series.value is None:
                return NonNumericSample("histogram")
            server_time, value = series.value
            readings = array("d", [_parse_value(value)])
            packed.append(PackedSeries(series.metric, readings.tobytes()))
        return RangeResult(int(server_time), 1, tuple(packed))

    async def _read_timing(self) -> DataTiming:
        try:
            inspection = await self._inspect(QueryInspector(self._promql, self))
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
        now_ms = await self._server_time_ms()
        window_ms = max(selector.window_ms for selector in selectors)
        span_ms = 2 * max(window_ms, _LOOKBACK_MS)
        interval_ms = 0
        for selector in selectors[:_MAX_COUNTED_SELECTORS]:
            counts: list[float] = []
            # A series that has begun or ended recently fills only one of these two spans.
            for end_ms in (now_ms, now_ms - window_ms):
                result = await self.values(f"max(count_over_time({selector.text}[{span_ms}ms]))", end_ms)
                counts += result.values()
            if counts:
                interval_ms = max(interval_ms, round(span_ms / max(counts)))
        is_sparse = _LOOKBACK_MS < interval_ms <= window_ms
        return DataTiming(interval_ms, window_ms, is_stale=lacks_current_samples and not is_sparse)

    async def _read_counter_names(self, arguments: Iterable[tuple[str, str]] = ()) -> CounterNames:
        metadata = await self._get("api/v1/metadata", arguments, _Response[dict[str, list[_Metadata]]])
        types_by_name = {name: {entry.type for entry in entries} for name, entries in metadata.items()}
        return CounterNames(
            names=frozenset(name for name, types in types_by_name.items() if types == {"counter"}),
            gauges=frozenset(name for name, types in types_by_name.items() if types == {"gauge"}),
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
        return LimitCheck(await find_unreachable_limit(self._promql, query.limits, self, await self._server_time_ms()))

    async def _is_counter(self, selector: Selector) -> bool:
        """Return whether a metric is declared as a counter, or else is named and behaves like one."""
        try:
            declared = await self._read_counter_names([("metric", selector.name)])
        except ProbeUnavailableError as error:
            if not isinstance(error.failure, InvalidMonitoringResponse | QueryRejected | MonitoringResponseTooLarge):
                raise
            declared = CounterNames(frozenset())  # Not every compatible server has metadata.
        if selector.name in declared.names:
            return True
        if selector.name in declared.gauges or not selector.name.endswith(_COUNTER_SUFFIXES):
            return False
        samples = f"{selector.text}[6h]"
        accumulates = f"sum(changes({samples})) > {MIN_CHANGES_PER_RESET} * sum(resets({samples}))"
        return bool(await self.values(accumulates, await self._server_time_ms()))

    async def _get[T](self, path: str, arguments: Iterable[tuple[str, str]], response_type: type[_Response[T]]) -> T:
        """Return the `data` of a response. Raises `ProbeUnavailableError`."""
        response = await self._fetch(path, arguments, MAX_RESPONSE_BYTES)
        try:
            return msgspec.json.decode(response.text, type=response_type).data
        except msgspec.DecodeError, RecursionError:
            parse_prometheus_data(response)  # This raises the server's own error, if it has sent one.
            raise ProbeUnavailableError(InvalidMonitoringResponse(response.status, excerpt(response.text))) from None


def _pack_range(samples: Sequence[_Sample], query: RangeQuery) -> bytes:
    """Put each sample at its nearest step, because some compatible servers align the steps to suit their caches."""
    readings = array("d", [math.nan]) * query.reading_count
    for time, value in samples:
        index = round((time - query.start) / query.step)
        if 0 <= index < len(readings):
            reading = _parse_value(value)
            readings[index] = reading if math.isfinite(reading) else math.nan
    return readings.tobytes()


def _parse_value(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        raise ProbeUnavailableError(InvalidMonitoringResponse(HTTPStatus.OK.value, excerpt(text))) from None

"""The `prometheus` probe, which checks the values of an instant query.

If the monitoring server fails or has no data, nothing is known about the service. The prober then raises
`ProbeUnavailableError`, which means that the probe has neither passed nor failed.

A value of unknown age can fail a check, but cannot pass it, because it may describe the time before a fault.
"""

import math
import time
from collections.abc import Iterable
from typing import Final, Literal

from msgspec.structs import replace

from raftchaos.measurements.probe_failures import (
    EmptyQueryResult,
    LimitUnreachable,
    MetricOutOfRange,
    NonNumericSample,
    PendingOperation,
    ProbeFailure,
    RangeTooShort,
    ScrapeIntervalUnknown,
)
from raftchaos.probes.access.interface import ProbeAccess, ProbeUnavailableError
from raftchaos.probes.catalog.base import WebParameters
from raftchaos.probes.catalog.prometheus import PrometheusExpected, PrometheusParameters
from raftchaos.probes.metrics.client import PrometheusClient, RequestLimits, ServerTime
from raftchaos.probes.metrics.inspector import QueryInspector
from raftchaos.probes.metrics.limit_check import find_unreachable_limit
from raftchaos.probes.metrics.promql import format_labels
from raftchaos.probes.metrics.responses import Series
from raftchaos.probes.probers.base import Prober
from raftchaos.probes.results.metric_timing import MetricReading

_EMPTY_CAUSES: Final = (RangeTooShort, ScrapeIntervalUnknown)  # These explain an empty result.
_LIMIT_CHECK_INTERVAL_SECONDS: Final = 5.0
"""Whether a query can reach its limits is checked again after this time, because new series may have other buckets."""


class MonitoringProber(Prober):
    """The base class of the probers that ask a monitoring server."""

    def __init__(self, server: WebParameters, access: ProbeAccess) -> None:
        self._client = PrometheusClient(server, access, RequestLimits(timeout_seconds=math.inf))

    async def prepare(self, timeout_seconds: float) -> None:
        """Apply the timeout of the check to each request."""
        self._client.key = self.key
        self._client.request_limits = RequestLimits(timeout_seconds)

    def pending_operation(self) -> PendingOperation:
        return self._client.pending_operation


class PrometheusProber(MonitoringProber):
    """The prober for `prometheus` probes, which run an instant query and report which times its value describes."""

    def __init__(self, parameters: PrometheusParameters, expect: PrometheusExpected, access: ProbeAccess) -> None:
        super().__init__(parameters, access)
        self._query = parameters.query
        self._expect = expect
        self._inspector = QueryInspector(parameters.query, self._client)
        self._inspected: tuple[MetricReading, ServerTime] | None = None
        self._inspection_failure: ProbeFailure | None = None
        self._inspected_at = 0.0
        self._unreachable_limit: LimitUnreachable | None = None
        self._limit_check_due_at = -math.inf

    async def prepare(self, timeout_seconds: float) -> None:
        """Ask the server for its time, the age of the query's samples, and whether the query can reach its limits.

        A failure is kept for `check`, because a value that is out of range counts even if its age is unknown.
        """
        await super().prepare(timeout_seconds)
        self._inspected = None
        self._inspection_failure = None
        self._inspected_at = time.monotonic()
        try:
            server_time = await self._client.server_time()
            inspection = await self._inspector.inspect(server_time.evaluation_ms)
            self._inspected = inspection.reading, server_time
            await self._check_limits(server_time.evaluation_ms)
            self._inspection_failure = self._unreachable_limit or inspection.problem
        except ProbeUnavailableError as error:
            self._inspection_failure = error.failure

    async def _check_limits(self, at_ms: int) -> None:
        if time.monotonic() >= self._limit_check_due_at:
            self._unreachable_limit = await find_unreachable_limit(self._query, self._expect, self._client, at_ms)
            self._limit_check_due_at = time.monotonic() + _LIMIT_CHECK_INTERVAL_SECONDS

    async def check(self) -> ProbeFailure | None:
        """Run the query and check its values."""
        at_ms = None
        if self._inspected is not None:
            reading, server_time = self._inspected
            at_ms = server_time.evaluation_ms
            elapsed_ms = round(1000 * (time.monotonic() - self._inspected_at))
            lag_ms = server_time.lag_ms
            timing = replace(reading.timing, delay_ms=reading.timing.delay_ms + lag_ms, lag_ms=lag_ms)
            self.metric_reading = replace(reading, timing=timing, now_ms=server_time.now_ms + elapsed_ms)
        result = await self._client.query(self._query, at_ms)
        if not result and isinstance(self._inspection_failure, _EMPTY_CAUSES):
            raise ProbeUnavailableError(self._inspection_failure)
        values = labelled_values(result)
        _labels, self.measured_value = values[0]
        if self._unreachable_limit is not None and all(math.isnan(value) for _, value in values):
            raise ProbeUnavailableError(self._unreachable_limit)  # Unlike NaN, this does not end with more traffic.
        failure = check_values(self._expect, values)
        if failure is None and self._inspection_failure is not None:
            raise ProbeUnavailableError(self._inspection_failure)
        return failure


def labelled_values(result: Iterable[Series]) -> list[tuple[str, float]]:
    """Return the labels and the value of each series in the result of an instant query.

    Raises:
        ProbeUnavailableError: The result is empty or not numeric.
    """
    values = []
    for series in result:
        labels = format_labels(series.metric)
        if series.value is None:
            raise ProbeUnavailableError(NonNumericSample("histogram", labels))
        values.append((labels, float(series.value[1])))
    if not values:
        raise ProbeUnavailableError(EmptyQueryResult())
    return values


def check_values(expected: PrometheusExpected, values: Iterable[tuple[str, float]]) -> MetricOutOfRange | None:
    """Return a failure for the first value that is out of range.

    Raises:
        ProbeUnavailableError: No value is out of range, but one is NaN.
    """
    nan_sample = None
    for labels, value in values:
        if math.isnan(value):
            nan_sample = NonNumericSample("nan", labels)
        elif failure := _check_value(expected, labels, value):
            return failure
    if nan_sample is not None:
        raise ProbeUnavailableError(nan_sample)
    return None


def _check_value(expected: PrometheusExpected, labels: str, value: float) -> MetricOutOfRange | None:
    actual: float | Literal["inf", "-inf"] = value
    if math.isinf(value):
        actual = "inf" if value > 0 else "-inf"
    if expected.above is not None and value <= expected.above:
        return MetricOutOfRange(actual, "above", expected.above, labels)
    if expected.below is not None and value >= expected.below:
        return MetricOutOfRange(actual, "below", expected.below, labels)
    if expected.equals is not None and value != expected.equals:
        return MetricOutOfRange(actual, "equals", expected.equals, labels)
    return None


PROBER = PrometheusProber

"""The `prometheus` and `alert` probes, which query a Prometheus server or an Alertmanager.

A *probe* is a repeated check of a service, and a *prober* is the object that performs the checks of one probe.

If the monitoring server fails or has no data, nothing is known about the service. The prober then raises
`ProbeUnavailableError`, which means that the probe has neither passed nor failed.
"""

from __future__ import annotations

import asyncio
import json
import math
import time
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from functools import partial
from typing import Any, Final, Literal
from urllib.parse import quote, urlencode

from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.probes.catalog.alert import AlertExpected, AlertParameters
from raftchaos.probes.catalog.base import WebParameters
from raftchaos.probes.catalog.prometheus import PrometheusExpected, PrometheusParameters
from raftchaos.probes.http.response import HttpResponse, read_response
from raftchaos.probes.http.service_client import ServiceClient, ServiceUnreachableError
from raftchaos.probes.metrics.inspector import Inspection, QueryInspector, RecordingRule
from raftchaos.probes.metrics.limit_check import find_unreachable_limit
from raftchaos.probes.metrics.promql import format_labels
from raftchaos.probes.probers.base import ProbeAccess, Prober, ProbeUnavailableError, call_with_cpu_limit
from raftchaos.probes.results.metric_timing import MetricReading, QueryTiming
from raftchaos.probes.results.probe_failures import (
    AlertExpired,
    AlertFiring,
    AlertFlapping,
    AlertRuleBroken,
    AlertRuleMissing,
    EmptyQueryResult,
    InvalidMonitoringResponse,
    LimitUnreachable,
    MeasurementTimeout,
    MetricOutOfRange,
    MonitoringResponseTooLarge,
    MonitoringUnreachable,
    NonNumericSample,
    PendingOperation,
    ProbeFailure,
    QueryRejected,
    RangeTooShort,
    ScrapeIntervalUnknown,
    UnsupportedResultType,
    excerpt,
)

Labels = Mapping[str, str]

_FLAPPING_THRESHOLD: Final = 3  # An alert that becomes pending this many times is reported as flapping.
_MAX_TRACKED_ALERTS: Final = 1000  # This bounds the memory that the detection of flapping uses.
_EMPTY_CAUSES: Final = (RangeTooShort, ScrapeIntervalUnknown)  # These explain an empty result.
_DEFAULT_INTERVAL_MS: Final = 60_000
"""Prometheus's default interval of scrapes and of rules. It is assumed where the real one cannot be determined."""
_LIMIT_CHECK_INTERVAL_SECONDS: Final = 5.0
"""Whether a query can reach its limits is checked again after this time, because new series may have other buckets."""


class MonitoringClient:
    """The base class of everything that queries a monitoring server."""

    key: str
    """The ID under which the secrets for the requests are obtained."""

    def __init__(self, parameters: WebParameters, access: ProbeAccess) -> None:
        self._parameters = parameters
        self._client = ServiceClient(access)
        self._timeout_seconds = 0.0

    def pending_operation(self) -> PendingOperation:
        """Return the operation to which a timeout is attributed.

        This is never None, because a slow monitoring server is not a failure of the monitored service.
        """
        return self._client.pending_operation or "monitoring"

    async def _fetch(
        self, path: str, query: Iterable[tuple[str, str]], max_bytes: int = limits.MAX_PROBE_BODY_BYTES
    ) -> HttpResponse:
        url = f"{self._parameters.url.rstrip('/')}/{path}?{urlencode(list(query), quote_via=quote)}"
        try:
            response = await self._client.fetch(
                self._parameters, url, key=self.key, read=partial(read_response, max_bytes=max_bytes)
            )
        except ServiceUnreachableError as error:
            raise ProbeUnavailableError(MonitoringUnreachable(error.failure)) from None
        if not response.is_complete:
            raise ProbeUnavailableError(MonitoringResponseTooLarge(max_bytes))
        return response

    async def values(self, query: str, at_ms: int) -> Mapping[str, float]:
        """Evaluate a query of the inspector (see `MetricsServer`)."""
        return {labels.get("fact", ""): value for labels, value in await self.series(query, at_ms)}

    async def series(self, query: str, at_ms: int) -> Sequence[tuple[Labels, float]]:
        """Evaluate a query of the check of limits (see `SeriesServer`)."""
        response = await self._fetch_in_time("api/v1/query", [("query", query), _time_argument(at_ms)])
        return call_with_cpu_limit(_parse_series, response)

    async def recording_rules(self, names: Sequence[str]) -> Sequence[RecordingRule]:
        """Return the server's recording rules (see `MetricsServer`). Older servers ignore the names."""
        arguments = [("type", "record"), *(("rule_name[]", name) for name in names)]
        try:
            response = await self._fetch_in_time("api/v1/rules", arguments)
        except ProbeUnavailableError as error:
            if isinstance(error.failure, MonitoringResponseTooLarge):
                return ()
            raise
        return call_with_cpu_limit(_parse_recording_rules, response)

    async def _fetch_in_time(self, path: str, query: Iterable[tuple[str, str]]) -> HttpResponse:
        try:
            async with asyncio.timeout(self._timeout_seconds):
                return await self._fetch(path, query)
        except TimeoutError:
            raise ProbeUnavailableError(MeasurementTimeout(self._timeout_seconds, self.pending_operation())) from None

    async def _inspect(self, inspector: QueryInspector) -> Inspection:
        """Inspect a query at the server's present time. Raises `ProbeUnavailableError`."""
        return await inspector.inspect(await self._server_time_ms())

    async def _server_time_ms(self) -> int:
        response = await self._fetch_in_time("api/v1/query", [("query", "time()")])
        ((_, server_seconds),) = call_with_cpu_limit(parse_query_values, response)
        return round(1000 * server_seconds)


class PrometheusProber(MonitoringClient, Prober):
    """The prober for `prometheus` probes, which run an instant query and report which times its value describes."""

    def __init__(self, parameters: PrometheusParameters, expect: PrometheusExpected, access: ProbeAccess) -> None:
        super().__init__(parameters, access)
        self._query = parameters.query
        self._expect = expect
        self._inspector = QueryInspector(parameters.query, self)
        self._inspection: Inspection | None = None
        self._inspection_failure: ProbeFailure | None = None
        self._inspected_at = 0.0
        self._unreachable_limit: LimitUnreachable | None = None
        self._limit_check_due_at = -math.inf

    async def prepare(self, timeout_seconds: float) -> None:
        """Ask the server for its time, the age of the query's samples, and whether the query can reach its limits.

        The timeout applies to each request. A failure is kept for `check`, because a value that is out of range counts
        even if its age is unknown.
        """
        self._timeout_seconds = timeout_seconds
        self._inspection = None
        self._inspection_failure = None
        self._inspected_at = time.monotonic()
        try:
            self._inspection = await self._inspect(self._inspector)
            await self._check_limits(self._inspection.reading.now_ms)
            self._inspection_failure = self._unreachable_limit or self._inspection.problem
        except ProbeUnavailableError as error:
            self._inspection_failure = error.failure

    async def _check_limits(self, at_ms: int) -> None:
        if time.monotonic() >= self._limit_check_due_at:
            self._unreachable_limit = await find_unreachable_limit(self._query, self._expect, self, at_ms)
            self._limit_check_due_at = time.monotonic() + _LIMIT_CHECK_INTERVAL_SECONDS

    async def check(self) -> ProbeFailure | None:
        """Run the query and check its values."""
        arguments = [("query", self._query)]
        if self._inspection is not None:
            reading = self._inspection.reading
            arguments.append(_time_argument(reading.now_ms))
            elapsed_ms = round(1000 * (time.monotonic() - self._inspected_at))
            self.metric_reading = replace(reading, now_ms=reading.now_ms + elapsed_ms)
        try:
            values = call_with_cpu_limit(parse_query_values, await self._fetch("api/v1/query", arguments))
        except ProbeUnavailableError as error:
            if isinstance(error.failure, EmptyQueryResult) and isinstance(self._inspection_failure, _EMPTY_CAUSES):
                raise ProbeUnavailableError(self._inspection_failure) from None
            raise
        _labels, self.measured_value = values[0]
        if self._unreachable_limit is not None and all(math.isnan(value) for _, value in values):
            raise ProbeUnavailableError(self._unreachable_limit)  # Unlike NaN, this does not end with more traffic.
        failure = check_values(self._expect, values)
        if failure is None and self._inspection_failure is not None:
            raise ProbeUnavailableError(self._inspection_failure)
        return failure


class AlertProber(MonitoringClient, Prober):
    """The prober for `alert` probes, which check that none of the alerts selected by name and labels is firing.

    The prober reads a Prometheus server's alerting rules rather than only its alerts. It can thus detect a misspelled
    alert name, which matches no rule. If the server has no rules endpoint, the prober assumes that it is an
    Alertmanager and reads its alerts instead.

    An event shows in an alert only after the next scrape and the next evaluation of the rule. A check that finds no
    alert firing or pending reports this delay in `metric_reading`.
    """

    def __init__(self, parameters: AlertParameters, _expect: AlertExpected, access: ProbeAccess) -> None:
        super().__init__(parameters, access)
        self._names = parameters.names or []
        self._labels = parameters.labels or {}
        self._alert_expires_at = 0.0
        """The time at which the Alertmanager expires the firing alert, unless Prometheus sends the alert again."""
        self._pending_start_times: dict[tuple[str, str], set[str]] = {}
        """The distinct times at which each alert became pending, by the alert's name and labels."""
        self._rule_queries: list[str] = []
        self._rule_interval_ms = _DEFAULT_INTERVAL_MS
        self._query_delay_ms: int | None = None
        """The longest time from an event until the queries of the rules can show it, or None while it is unknown."""

    async def prepare(self, timeout_seconds: float) -> None:
        """Measure the delay of the rules that the previous check has found, unless it is known already."""
        self._timeout_seconds = timeout_seconds
        if self._query_delay_ms is not None or not self._rule_queries:
            return
        inspector = QueryInspector("\nor\n".join(self._rule_queries), self)
        try:
            inspection = await self._inspect(inspector)
        except ProbeUnavailableError:
            return  # The alerts can still be checked, and the default interval applies meanwhile.
        self._query_delay_ms = inspection.reading.timing.delay_ms

    async def check(self) -> ProbeFailure | None:
        """Check that none of the alerts is firing."""
        rules_response = await self._fetch(
            "api/v1/rules", [("type", "alert"), *(("rule_name[]", name) for name in self._names)]
        )
        if rules_response.status != 404:
            failure = call_with_cpu_limit(find_firing_alert, rules_response, self._names, self._labels)
            if failure is not None:
                return failure
            self._rule_queries, self._rule_interval_ms = call_with_cpu_limit(
                find_alerting_rules, rules_response, self._names, self._labels
            )
            pending_alerts = call_with_cpu_limit(list_pending_alerts, rules_response, self._names, self._labels)
            self._detect_flapping(pending_alerts)
            if not pending_alerts:
                self._report_delay()
            return None
        alerts_response = await self._fetch("api/v2/alerts", [("silenced", "false"), ("inhibited", "false")])
        failure, expires_at, updated_at = call_with_cpu_limit(
            evaluate_alertmanager_alerts, alerts_response, self._names, self._labels
        )
        # If Prometheus has updated no alert since this one expired, Prometheus may be down. The absence of the alert
        # then does not prove that it was resolved.
        if failure is None and updated_at < self._alert_expires_at <= time.time():
            raise ProbeUnavailableError(AlertExpired())
        self._alert_expires_at = expires_at
        if failure is None:
            self._report_delay()
        return failure

    def _report_delay(self) -> None:
        """Report the time up to which no event has raised an alert. Only the differences of the times matter."""
        query_delay_ms = _DEFAULT_INTERVAL_MS if self._query_delay_ms is None else self._query_delay_ms
        timing = QueryTiming(interval_ms=self._rule_interval_ms, delay_ms=query_delay_ms + self._rule_interval_ms)
        now_ms = round(1000 * time.time())
        self.metric_reading = MetricReading(
            timing=timing, now_ms=now_ms, begin_ms=0, complete_until_ms=now_ms - timing.delay_ms, newest_ms=now_ms
        )

    def _detect_flapping(self, pending_alerts: Iterable[tuple[tuple[str, str], str]]) -> None:
        """Raise ProbeUnavailableError if an alert keeps becoming pending.

        An alert whose condition is only intermittently true may never fire, even though the service is unhealthy. The
        probe therefore must not pass. It must not fail either, because a failure means that an alert has fired. The
        result is thus unknown.
        """
        for alert, pending_since in pending_alerts:
            if alert in self._pending_start_times or len(self._pending_start_times) < _MAX_TRACKED_ALERTS:
                start_times = self._pending_start_times.setdefault(alert, set())
                if len(start_times) < _FLAPPING_THRESHOLD:
                    start_times.add(pending_since)
        for (name, labels), start_times in self._pending_start_times.items():
            if len(start_times) >= _FLAPPING_THRESHOLD:
                raise ProbeUnavailableError(AlertFlapping(name, labels, _FLAPPING_THRESHOLD))


def parse_query_values(response: HttpResponse) -> list[tuple[str, float]]:
    """Return the labels and the value of each series in a query result.

    Raises:
        ProbeUnavailableError: The query failed, or its result is empty or not numeric.
    """
    data = parse_prometheus_data(response)
    result_type = data.get("resultType")
    result = data.get("result")
    if result_type == "scalar":
        samples = [("", result)]
    elif result_type == "vector":
        samples = [(format_labels(series.get("metric", {})), series.get("value")) for series in result]
    else:
        raise ProbeUnavailableError(UnsupportedResultType(str(result_type)))
    if not samples:
        raise ProbeUnavailableError(EmptyQueryResult())
    for labels, sample in samples:
        if sample is None:
            raise ProbeUnavailableError(NonNumericSample("histogram", labels))
    return [(labels, float(sample[1])) for labels, sample in samples]


def _time_argument(at_ms: int) -> tuple[str, str]:
    return "time", f"{at_ms / 1000:.3f}"


def _parse_series(response: HttpResponse) -> list[tuple[Labels, float]]:
    data = parse_prometheus_data(response)
    if data.get("resultType") != "vector":
        return []
    return [(series["metric"], float(series["value"][1])) for series in data["result"] if "value" in series]


def _parse_recording_rules(response: HttpResponse) -> list[RecordingRule]:
    """Return the recording rules in a response, or none if the server has no such API or does not allow its use."""
    try:
        groups = parse_prometheus_data(response)["groups"]
    except ProbeUnavailableError:
        return []
    return [
        RecordingRule(rule["name"], rule["query"], round(1000 * group["interval"]))
        for group in groups or ()
        for rule in group["rules"]
        if rule["type"] == "recording"
    ]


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


def find_firing_alert(response: HttpResponse, names: list[str], labels: Labels) -> AlertFiring | None:
    """Return the first selected alert that is firing according to the rules of a Prometheus server.

    Raises:
        ProbeUnavailableError: An alert in `names` has no rule, or Prometheus cannot evaluate its rule.
    """
    rules = [
        rule
        for group in parse_prometheus_data(response)["groups"]
        for rule in group["rules"]
        if rule["type"] == "alerting"
    ]
    rule_names = {rule["name"] for rule in rules}
    if missing_names := [name for name in names if name not in rule_names]:
        raise ProbeUnavailableError(AlertRuleMissing(tuple(missing_names)))
    selected_rules = [rule for rule in rules if not names or rule["name"] in names]
    for rule in selected_rules:
        for alert in rule["alerts"]:
            if alert["state"] == "firing" and _is_selected(alert["labels"], names, labels):
                return AlertFiring(*_alert_identity(alert["labels"]))
    for rule in selected_rules:
        if names and rule.get("health") == "err":
            raise ProbeUnavailableError(AlertRuleBroken(rule["name"], str(rule.get("lastError"))))
    return None


def find_alerting_rules(response: HttpResponse, names: list[str], labels: Labels) -> tuple[list[str], int]:
    """Return the queries of the rules that can raise a selected alert, and their longest interval in milliseconds."""
    queries = []
    intervals_ms = []
    for group in parse_prometheus_data(response)["groups"]:
        for rule in group["rules"]:
            if rule["type"] == "alerting" and _can_raise_selected_alert(rule, names, labels):
                queries.append(rule["query"])
                intervals_ms.append(round(1000 * group["interval"]))
    return queries, max(intervals_ms, default=_DEFAULT_INTERVAL_MS)


def _can_raise_selected_alert(rule: Mapping[str, Any], names: list[str], labels: Labels) -> bool:
    """Return whether a rule fits the selection. A label that it omits, or fills from a template, can have any value."""
    if names and rule["name"] not in names:
        return False
    for label, rule_value in (rule.get("labels") or {}).items():
        if label in labels and labels[label] != rule_value and "{{" not in rule_value:
            return False
    return True


def list_pending_alerts(response: HttpResponse, names: list[str], labels: Labels) -> list[tuple[tuple[str, str], str]]:
    """Return the name and labels of each selected pending alert, and the time at which it became pending."""
    rules = [
        rule
        for group in parse_prometheus_data(response)["groups"]
        for rule in group["rules"]
        if rule["type"] == "alerting"
    ]
    alerts = [alert for rule in rules for alert in rule["alerts"] if alert["state"] == "pending"]
    return [
        (_alert_identity(alert["labels"]), alert["activeAt"])
        for alert in alerts
        if _is_selected(alert["labels"], names, labels)
    ]


def evaluate_alertmanager_alerts(
    response: HttpResponse, names: list[str], labels: Labels
) -> tuple[AlertFiring | None, float, float]:
    """Find a selected alert in an Alertmanager's response. Raises ProbeUnavailableError if it is not JSON.

    Returns:
        A tuple of the first selected alert (or None), that alert's expiry time, and the time of the latest update of
        any alert. An alert expires unless Prometheus sends it again. Times are seconds since the epoch, or 0 if there
        is no such alert.
    """
    alerts = _parse_json(response)
    updated_at = max((_parse_timestamp(alert["updatedAt"]) for alert in alerts), default=0.0)
    for alert in alerts:
        if _is_selected(alert["labels"], names, labels):
            return AlertFiring(*_alert_identity(alert["labels"])), _parse_timestamp(alert["endsAt"]), updated_at
    return None, 0.0, updated_at


def _parse_timestamp(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


def parse_prometheus_data(response: HttpResponse) -> Any:
    """Return the `data` field of a Prometheus API response.

    Raises:
        ProbeUnavailableError: The response reports an error, or does not come from Prometheus.
    """
    body = _parse_json(response)
    if not isinstance(body, dict) or body.get("status") != "success":
        error_message = body.get("error") if isinstance(body, dict) else None
        raise ProbeUnavailableError(QueryRejected(str(error_message or excerpt(response.text))))
    return body["data"]


def _parse_json(response: HttpResponse) -> Any:
    try:
        return json.loads(response.text)
    except ValueError, RecursionError:
        raise ProbeUnavailableError(InvalidMonitoringResponse(response.status, excerpt(response.text))) from None


def _is_selected(alert_labels: Labels, names: list[str], labels: Labels) -> bool:
    return (not names or alert_labels.get("alertname") in names) and labels.items() <= alert_labels.items()


def _alert_identity(alert_labels: Labels) -> tuple[str, str]:
    """Return the name of an alert and its other labels."""
    return str(alert_labels.get("alertname")), format_labels(alert_labels)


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

"""The `prometheus` and `alert` probes, which query a Prometheus server or an Alertmanager.

If the monitoring server fails or has no data, the result is unknown, because that says nothing about the service.
"""

from __future__ import annotations

import json
import math
import time
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any, Final, Literal
from urllib.parse import quote, urlencode

from raftchaos import limits
from raftchaos.model.probe_failures import (
    AlertExpired,
    AlertFiring,
    AlertFlapping,
    AlertRuleBroken,
    AlertRuleMissing,
    EmptyQueryResult,
    InvalidMonitoringResponse,
    MetricOutOfRange,
    MonitoringResponseTooLarge,
    MonitoringUnreachable,
    NonNumericSample,
    PendingOperation,
    ProbeFailure,
    QueryRejected,
    UnsupportedResultType,
    excerpt,
)
from raftchaos.model.probes.alert import AlertExpected, AlertParameters
from raftchaos.model.probes.base import WebParameters
from raftchaos.model.probes.prometheus import PrometheusExpected, PrometheusParameters
from raftchaos.probes.answers import Answer
from raftchaos.probes.asking import CannotAsk, Means, Question, judged
from raftchaos.probes.reaching import Unreached, Way

Labels = Mapping[str, str]

_AGAIN: Final = 3  # An alert that becomes pending this many times is reported as flapping.
_WATCHED: Final = 1000  # This bounds the memory that the detection of flapping uses.


class _Monitoring(Question):
    """The base class of the probers that query a monitoring server."""

    def __init__(self, parameters: WebParameters, access: Means) -> None:
        self._parameters = parameters
        self._way = Way(access)

    def pending_operation(self) -> PendingOperation:
        """Blame a timeout on the monitoring server or on this machine, never on the service."""
        return self._way.pending_operation or "monitoring"

    async def _fetch(self, path: str, query: Iterable[tuple[str, str]]) -> Answer:
        url = f"{self._parameters.url.rstrip('/')}/{path}?{urlencode(list(query), quote_via=quote)}"
        try:
            response = await self._way.fetch(self._parameters, url, key=self.key)
        except Unreached as error:
            raise CannotAsk(MonitoringUnreachable(error.failure)) from None
        if not response.whole:
            raise CannotAsk(MonitoringResponseTooLarge(limits.PROBE_BODY))
        return response


class PrometheusQuestion(_Monitoring):
    """The prober for `prometheus` probes, which run an instant query."""

    def __init__(self, parameters: PrometheusParameters, expect: PrometheusExpected, access: Means) -> None:
        super().__init__(parameters, access)
        self._query = parameters.query
        self._expect = expect

    async def ask(self) -> ProbeFailure | None:
        """Run the query and check its values."""
        values = judged(values_of, await self._fetch("api/v1/query", [("query", self._query)]))
        self.found = values[0][1]
        return check_values(self._expect, values)


class AlertQuestion(_Monitoring):
    """The prober for `alert` probes, which check that no selected alert is firing.

    It reads the rules of a Prometheus server, because they reveal a misspelled alert name. A server that has no rules
    endpoint is assumed to be an Alertmanager, whose alerts are read instead.
    """

    def __init__(self, parameters: AlertParameters, _expect: AlertExpected, access: Means) -> None:
        super().__init__(parameters, access)
        self._names = parameters.names or []
        self._labels = parameters.labels or {}
        self._until = 0.0
        """The time at which the Alertmanager considers the firing alert resolved, unless Prometheus repeats it."""
        self._pending: dict[tuple[str, str], set[str]] = {}
        """The distinct times at which each alert became pending, by the alert's name and labels."""

    async def ask(self) -> ProbeFailure | None:
        """Check that none of the alerts is firing."""
        rules = await self._fetch("api/v1/rules", [("type", "alert"), *(("rule_name[]", name) for name in self._names)])
        if rules.status != 404:
            failure = judged(firing, rules, self._names, self._labels)
            if failure is None:
                self._detect_flapping(rules)
            return failure
        alerts = await self._fetch("api/v2/alerts", [("silenced", "false"), ("inhibited", "false")])
        failure, expires_at, updated_at = judged(active, alerts, self._names, self._labels)
        if failure is None and updated_at < self._until <= time.time():
            raise CannotAsk(AlertExpired())
        self._until = expires_at
        return failure

    def _detect_flapping(self, rules: Answer) -> None:
        """Raise ProbeUnavailableError if an alert keeps becoming pending.

        An alert whose condition comes and goes never fires, however unhealthy the service is, so the probe must not
        pass. It must not fail either, because that would mean that the monitoring has noticed the problem.
        """
        for alert, pending_since in judged(pending, rules, self._names, self._labels):
            if alert in self._pending or len(self._pending) < _WATCHED:
                start_times = self._pending.setdefault(alert, set())
                if len(start_times) < _AGAIN:
                    start_times.add(pending_since)
        for (name, labels), start_times in self._pending.items():
            if len(start_times) >= _AGAIN:
                raise CannotAsk(AlertFlapping(name, labels, _AGAIN))


def values_of(response: Answer) -> list[tuple[str, float]]:
    """Return the labels and the value of each series in a query result.

    Raises:
        ProbeUnavailableError: The query failed, or its result is empty or not numeric.
    """
    data = data_of(response)
    result_type = data.get("resultType")
    result = data.get("result")
    if result_type == "scalar":
        samples = [("", result)]
    elif result_type == "vector":
        samples = [(_format_labels(series.get("metric", {})), series.get("value")) for series in result]
    else:
        raise CannotAsk(UnsupportedResultType(str(result_type)))
    if not samples:
        raise CannotAsk(EmptyQueryResult())
    for labels, sample in samples:
        if sample is None:
            raise CannotAsk(NonNumericSample("histogram", labels))
    return [(labels, float(sample[1])) for labels, sample in samples]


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
        raise CannotAsk(nan_sample)
    return None


def firing(response: Answer, names: list[str], labels: Labels) -> AlertFiring | None:
    """Return the first selected alert that is firing according to the rules of a Prometheus server.

    Raises:
        ProbeUnavailableError: A name has no rule, or its rule cannot be evaluated.
    """
    rules = [rule for group in data_of(response)["groups"] for rule in group["rules"] if rule["type"] == "alerting"]
    rule_names = {rule["name"] for rule in rules}
    if missing_names := [name for name in names if name not in rule_names]:
        raise CannotAsk(AlertRuleMissing(tuple(missing_names)))
    selected_rules = [rule for rule in rules if not names or rule["name"] in names]
    for rule in selected_rules:
        for alert in rule["alerts"]:
            if alert["state"] == "firing" and _is_selected(alert["labels"], names, labels):
                return AlertFiring(*_identify(alert["labels"]))
    for rule in selected_rules:
        if names and rule.get("health") == "err":
            raise CannotAsk(AlertRuleBroken(rule["name"], str(rule.get("lastError"))))
    return None


def pending(response: Answer, names: list[str], labels: Labels) -> list[tuple[tuple[str, str], str]]:
    """Return the name and labels of each selected pending alert, and the time at which it became pending."""
    rules = [rule for group in data_of(response)["groups"] for rule in group["rules"] if rule["type"] == "alerting"]
    alerts = [alert for rule in rules for alert in rule["alerts"] if alert["state"] == "pending"]
    return [
        (_identify(alert["labels"]), alert["activeAt"])
        for alert in alerts
        if _is_selected(alert["labels"], names, labels)
    ]


def active(response: Answer, names: list[str], labels: Labels) -> tuple[AlertFiring | None, float, float]:
    """Evaluate the alerts of an Alertmanager. Raises ProbeUnavailableError if the response is not JSON.

    Returns:
        The first selected alert or None, the time at which it expires unless Prometheus repeats it, and the time of the
        latest update of any alert. Times are seconds since the epoch, or 0.
    """
    alerts = _json(response)
    updated_at = max((_time(alert["updatedAt"]) for alert in alerts), default=0.0)
    for alert in alerts:
        if _is_selected(alert["labels"], names, labels):
            return AlertFiring(*_identify(alert["labels"])), _time(alert["endsAt"]), updated_at
    return None, 0.0, updated_at


def _time(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


def data_of(response: Answer) -> Any:
    """Return the `data` field of a Prometheus API response.

    Raises:
        ProbeUnavailableError: The response reports an error, or does not come from Prometheus.
    """
    body = _json(response)
    if not isinstance(body, dict) or body.get("status") != "success":
        error_message = body.get("error") if isinstance(body, dict) else None
        raise CannotAsk(QueryRejected(str(error_message or excerpt(response.text))))
    return body["data"]


def _json(response: Answer) -> Any:
    try:
        return json.loads(response.text)
    except (ValueError, RecursionError):
        raise CannotAsk(InvalidMonitoringResponse(response.status, excerpt(response.text))) from None


def _is_selected(alert_labels: Labels, names: list[str], labels: Labels) -> bool:
    return (not names or alert_labels.get("alertname") in names) and labels.items() <= alert_labels.items()


def _identify(alert_labels: Labels) -> tuple[str, str]:
    """Return the name of an alert and its other labels."""
    return str(alert_labels.get("alertname")), _format_labels(alert_labels)


def _format_labels(labels: Labels) -> str:
    pairs = ", ".join(f'{name}="{value}"' for name, value in labels.items() if name not in ("__name__", "alertname"))
    return f"{{{pairs}}}" if pairs else ""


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

"""The probes prometheus and alert. What the monitoring cannot say is unknown: it is not the service."""

from __future__ import annotations

import json
import math
import time
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any, Final
from urllib.parse import quote, urlencode

from raftchaos import limits
from raftchaos.model.probes.alert import AlertExpected, AlertParameters
from raftchaos.model.probes.base import WebParameters
from raftchaos.model.probes.prometheus import PrometheusExpected, PrometheusParameters
from raftchaos.probes.answers import Answer
from raftchaos.probes.asking import CannotAsk, Means, Question, judged, shown
from raftchaos.probes.reaching import Unreached, Way

Labels = Mapping[str, str]

_AGAIN: Final = 3  # times that an alert is pending before that is reported
_WATCHED: Final = 1000  # pending alerts that are remembered


class _Monitoring(Question):
    """Asks a server that watches the service."""

    def __init__(self, parameters: WebParameters, means: Means) -> None:
        self._parameters, self._way = parameters, Way(means)

    def excuse(self) -> str:
        """It is not the service that is late."""
        return self._way.excuse or "the monitoring did not answer in time"

    async def _fetch(self, path: str, query: Iterable[tuple[str, str]]) -> Answer:
        url = f"{self._parameters.url.rstrip('/')}/{path}?{urlencode(list(query), quote_via=quote)}"
        try:
            answer = await self._way.fetch(self._parameters, url, key=self.key)
        except Unreached as error:
            raise CannotAsk(f"the monitoring does not answer: {error}") from None
        if not answer.whole:
            raise CannotAsk(f"the monitoring answered with more than {limits.PROBE_BODY:,} bytes, expected fewer")
        return answer


class PrometheusQuestion(_Monitoring):
    """Asks an instant query."""

    def __init__(self, parameters: PrometheusParameters, expect: PrometheusExpected, means: Means) -> None:
        super().__init__(parameters, means)
        self._query, self._expect = parameters.query, expect

    async def ask(self) -> str:
        """The query once, and which value is wrong."""
        values = judged(values_of, await self._fetch("api/v1/query", [("query", self._query)]))
        self.found = values[0][1]
        return wrong_value(self._expect, values)


class AlertQuestion(_Monitoring):
    """Asks which alerts fire: a Prometheus by its rules, which tell a wrong name, an Alertmanager by its alerts."""

    def __init__(self, parameters: AlertParameters, _expect: AlertExpected, means: Means) -> None:
        super().__init__(parameters, means)
        self._names, self._labels = parameters.names or [], parameters.labels or {}
        self._until = 0.0  # when the Alertmanager takes an alert for over, unless it hears of it again
        self._pending: dict[str, set[str]] = {}  # by alert: since when, for each time

    async def ask(self) -> str:
        """Which of the alerts fires."""
        rules = await self._fetch("api/v1/rules", [("type", "alert"), *(("rule_name[]", name) for name in self._names)])
        if rules.status != 404:
            return judged(firing, rules, self._names, self._labels) or self._quiet(rules)
        alerts = await self._fetch("api/v2/alerts", [("silenced", "false"), ("inhibited", "false")])
        told, until, heard = judged(active, alerts, self._names, self._labels)
        if not told and heard < self._until <= time.time():
            raise CannotAsk("the Alertmanager has not heard that the alert is over: the Prometheus may be down")
        self._until = until
        return told

    def _quiet(self, rules: Answer) -> str:
        """An alert whose condition comes and goes never fires, however bad the service is. That is no wrong answer,
        which would mean that the monitoring has noticed, and no good one. Raises CannotAsk."""
        for alert, since in judged(pending, rules, self._names, self._labels):
            if alert in self._pending or len(self._pending) < _WATCHED:
                times = self._pending.setdefault(alert, set())
                times |= {since} if len(times) < _AGAIN else set()
        if again := next((alert for alert, times in self._pending.items() if len(times) >= _AGAIN), ""):
            raise CannotAsk(f"the alert {again} was pending {_AGAIN} times: its `for` may hide a service that flaps")
        return ""


def values_of(answer: Answer) -> list[tuple[str, float]]:
    """The values of a query's result, at least one, each with its series for people. Raises CannotAsk."""
    data = data_of(answer)
    kind, result = data.get("resultType"), data.get("result")
    if kind == "scalar":
        values = [("", result)]
    elif kind == "vector":
        values = [(_series(one.get("metric", {})), one.get("value")) for one in result]
    else:
        raise CannotAsk(f"the query gives a {kind}, expected a scalar or an instant vector")
    if not values:
        raise CannotAsk("the query finds no series, expected at least one; `or vector(0)` says what none means")
    for series, pair in values:
        if pair is None:
            raise CannotAsk(f"the query gives a histogram{series}, expected numbers")
    return [(series, float(pair[1])) for series, pair in values]


def wrong_value(expected: PrometheusExpected, values: Iterable[tuple[str, float]]) -> str:
    """The first value that is not as expected; "" if all are. Raises CannotAsk."""
    unknown = ""
    for series, value in values:
        if math.isnan(value):
            unknown = f"the query gives NaN{series}, expected a number: perhaps nothing was there to divide by"
        elif wrong := _wrong(expected, value):
            return f"found {value:g}{series}, expected {wrong}"
    if unknown:
        raise CannotAsk(unknown)
    return ""


def firing(answer: Answer, names: list[str], labels: Labels) -> str:
    """Which of the alerts fires by the rules of a Prometheus. Raises CannotAsk, also for a name that no rule has."""
    rules = [rule for group in data_of(answer)["groups"] for rule in group["rules"] if rule["type"] == "alerting"]
    known = {rule["name"] for rule in rules}
    if lacking := [name for name in names if name not in known]:
        raise CannotAsk(f"the monitoring has no alert {' and no '.join(lacking)}, expected the name of a rule")
    meant = [rule for rule in rules if not names or rule["name"] in names]
    told = _first(
        (alert["labels"] for rule in meant for alert in rule["alerts"] if alert["state"] == "firing"), names, labels
    )
    for rule in meant:
        if not told and names and rule.get("health") == "err":
            raise CannotAsk(f"the monitoring cannot evaluate the alert {rule['name']}: {rule.get('lastError')}")
    return told


def pending(answer: Answer, names: list[str], labels: Labels) -> list[tuple[str, str]]:
    """The alerts of a Prometheus that are pending, each with the time since which it is. Raises CannotAsk."""
    rules = [rule for group in data_of(answer)["groups"] for rule in group["rules"] if rule["type"] == "alerting"]
    alerts = [alert for rule in rules for alert in rule["alerts"] if alert["state"] == "pending"]
    return [
        (f"{alert['labels'].get('alertname')}{_series(alert['labels'])}", alert["activeAt"])
        for alert in alerts
        if _first([alert["labels"]], names, labels)
    ]


def active(answer: Answer, names: list[str], labels: Labels) -> tuple[str, float, float]:
    """Which of the alerts an Alertmanager has; when it will take it for over unless it hears of it again; and when it
    heard of any alert last. Raises CannotAsk."""
    alerts = _json(answer)
    found = [(told, _time(each["endsAt"])) for each in alerts if (told := _first([each["labels"]], names, labels))]
    told, until = found[0] if found else ("", 0.0)
    return told, until, max((_time(each["updatedAt"]) for each in alerts), default=0.0)


def _time(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


def data_of(answer: Answer) -> Any:
    """What a Prometheus found. Raises CannotAsk if it found an error, or is no Prometheus."""
    said = _json(answer)
    if not isinstance(said, dict) or said.get("status") != "success":
        found = said.get("error") if isinstance(said, dict) else None
        raise CannotAsk(f"the monitoring answered with an error: {found or shown(answer.text)}")
    return said["data"]


def _json(answer: Answer) -> Any:
    try:
        return json.loads(answer.text)
    except (ValueError, RecursionError):
        raise CannotAsk(
            f"found {shown(answer.text)} (status {answer.status}), expected the JSON of a Prometheus or an Alertmanager"
        ) from None


def _first(alerts: Iterable[Labels], names: list[str], labels: Labels) -> str:
    for alert in alerts:
        if (not names or alert.get("alertname") in names) and labels.items() <= alert.items():
            return f"found the alert {alert.get('alertname')}{_series(alert)} firing, expected none"
    return ""


def _series(labels: Labels) -> str:
    told = ", ".join(f'{name}="{value}"' for name, value in labels.items() if name not in ("__name__", "alertname"))
    return f" for {{{told}}}" if told else ""


def _wrong(expected: PrometheusExpected, value: float) -> str:
    if expected.above is not None and value <= expected.above:
        return f"above {expected.above:g}"
    if expected.below is not None and value >= expected.below:
        return f"below {expected.below:g}"
    return f"{expected.equals:g}" if expected.equals is not None and value != expected.equals else ""

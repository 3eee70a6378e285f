"""The `alert` probe, which reads the rules of Prometheus or of a relative, or else the alerts of an Alertmanager.

Silence is evidence only if a working rule could have broken it. Otherwise the prober raises `ProbeUnavailableError`,
which means that the probe has neither passed nor failed.
"""

import time
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from raftchaos.measurements.probe_failures import (
    AlertExpired,
    AlertFiring,
    AlertFlapping,
    AlertRuleBroken,
    AlertRuleMissing,
    NoMatchingAlertRule,
    ProbeFailure,
)
from raftchaos.probes.access.interface import ProbeAccess, ProbeUnavailableError
from raftchaos.probes.catalog.alert import AlertExpected, AlertParameters
from raftchaos.probes.metrics.inspector import QueryInspector
from raftchaos.probes.metrics.promql import format_labels
from raftchaos.probes.metrics.responses import Alert, Answer, Labels, ManagedAlert, Rule, RuleGroup, RuleGroups
from raftchaos.probes.probers.prometheus import MonitoringProber
from raftchaos.probes.results.metric_timing import MetricReading, QueryTiming

_FLAPPING_THRESHOLD: Final = 3  # An alert that becomes pending this many times is reported as flapping.
_MAX_TRACKED_ALERTS: Final = 1000  # This bounds the memory that the detection of flapping uses.
_DEFAULT_INTERVAL_MS: Final = 60_000
"""Prometheus's default interval of scrapes and of rules. It is assumed where the real one cannot be determined."""


class AlertSelection(NamedTuple):
    """The alerts that a probe watches: those with one of the names, if there are any, and with all of the labels."""

    names: Sequence[str]
    labels: Labels

    def includes(self, alert_labels: Labels) -> bool:
        """Return whether an alert with these labels is watched."""
        has_name = not self.names or alert_labels.get("alertname") in self.names
        return has_name and self.labels.items() <= alert_labels.items()

    def may_come_from(self, rule: Rule) -> bool:
        """Return whether a rule can raise a watched alert. A label that it omits or templates can have any value."""
        if rule.is_paused or (self.names and rule.name not in self.names):
            return False
        fixed_labels = {name: value for name, value in _labels_of(rule).items() if "{{" not in value}
        return all(fixed_labels.get(name, value) == value for name, value in self.labels.items())

    def alerts_of(self, rule: Rule) -> list[Alert]:
        """Return the watched alerts that a rule has at present."""
        return [alert for alert in rule.alerts or () if self.includes(alert.labels)]


class AlertProber(MonitoringProber):
    """The prober for `alert` probes, which check that none of the alerts selected by name and labels is firing.

    The prober reads a server's alerting rules rather than only its alerts. It can thus detect a misspelled name or
    label, which matches no rule. In a list of alerts, that name would look like an alert that never fires, and the
    probe would always pass. If the server has no rules endpoint, the prober assumes that it is an Alertmanager and
    reads its alerts instead.

    An event shows in an alert only after the next scrape and the next evaluation of the rule. A check that finds no
    alert firing or pending reports this delay in `metric_reading`.
    """

    def __init__(self, parameters: AlertParameters, _expect: AlertExpected, access: ProbeAccess) -> None:
        super().__init__(parameters, access)
        self._selection = AlertSelection(parameters.names or [], parameters.labels or {})
        self._alert_expires_at = 0.0
        """The time at which the Alertmanager expires the firing alert, unless Prometheus sends the alert again."""
        self._pending_start_times: dict[tuple[str, str], set[str | None]] = {}
        """The distinct times at which each alert became pending, by the alert's name and labels."""
        self._rules: list[tuple[RuleGroup, Rule]] = []
        """The rules that can raise a selected alert, according to the last check."""
        self._query_delay_ms: int | None = None
        """The longest time from an event until the queries of the rules can show it, or None while it is unknown."""

    async def prepare(self, timeout_seconds: float) -> None:
        """Measure the delay of the rules that the previous check has found, unless it is known already."""
        await super().prepare(timeout_seconds)
        if self._query_delay_ms is not None or not self._rules:
            return
        inspector = QueryInspector("\nor\n".join(rule.query for _, rule in self._rules), self._client)
        try:
            server_time = await self._client.server_time()
            inspection = await inspector.inspect(server_time.evaluation_ms)
        except ProbeUnavailableError:
            return  # The alerts can still be checked, and the default interval applies meanwhile.
        self._query_delay_ms = inspection.reading.timing.delay_ms

    async def check(self) -> ProbeFailure | None:
        """Check that none of the alerts is firing."""
        answer = await self._client.alerting_rules(self._selection.names)
        if answer is None:
            return self._check_managed_alerts(await self._client.managed_alerts())
        return self._check_rules(answer)

    def _check_rules(self, answer: Answer[RuleGroups]) -> AlertFiring | None:
        if failure := find_firing_alert(answer.data, self._selection):
            return failure
        self._rules = find_watching_rules(answer.complete(), self._selection)
        alerts = [alert for _, rule in self._rules for alert in self._selection.alerts_of(rule)]
        pending_alerts = [alert for alert in alerts if alert.is_pending]
        self._detect_flapping(pending_alerts)
        if not pending_alerts and all(rule.is_evaluated for _, rule in self._rules):
            self._report_delay()
        return None

    def _check_managed_alerts(self, alerts: Sequence[ManagedAlert]) -> AlertFiring | None:
        for alert in alerts:
            if self._selection.includes(alert.labels):
                self._alert_expires_at = alert.ends_at.timestamp()
                return AlertFiring(*_identity(alert.labels))
        # If Prometheus has updated no alert since this one expired, Prometheus may be down. The absence of the alert
        # then does not prove that it was resolved.
        updated_at = max((alert.updated_at.timestamp() for alert in alerts), default=0.0)
        if updated_at < self._alert_expires_at <= time.time():
            raise ProbeUnavailableError(AlertExpired())
        self._alert_expires_at = 0.0
        self._report_delay()
        return None

    def _report_delay(self) -> None:
        """Report the time up to which no event has raised an alert. Only the differences of the times matter."""
        interval_ms = max((round(1000 * group.interval) for group, _ in self._rules), default=_DEFAULT_INTERVAL_MS)
        lag_ms = max((round(1000 * group.evaluation_lag(rule)) for group, rule in self._rules), default=0)
        query_delay_ms = _DEFAULT_INTERVAL_MS if self._query_delay_ms is None else self._query_delay_ms
        timing = QueryTiming(interval_ms=interval_ms, delay_ms=query_delay_ms + lag_ms + interval_ms, lag_ms=lag_ms)
        now_ms = round(1000 * time.time())
        self.metric_reading = MetricReading(
            timing=timing, now_ms=now_ms, begin_ms=0, complete_until_ms=now_ms - timing.delay_ms, newest_ms=now_ms
        )

    def _detect_flapping(self, pending_alerts: Iterable[Alert]) -> None:
        """Raise ProbeUnavailableError if an alert keeps becoming pending.

        An alert whose condition is only intermittently true may never fire, even though the service is unhealthy. The
        probe therefore must not pass. It must not fail either, because a failure means that an alert has fired. The
        result is thus unknown.
        """
        for alert in pending_alerts:
            identity = _identity(alert.labels)
            if identity in self._pending_start_times or len(self._pending_start_times) < _MAX_TRACKED_ALERTS:
                start_times = self._pending_start_times.setdefault(identity, set())
                if len(start_times) < _FLAPPING_THRESHOLD:
                    start_times.add(alert.active_at)
        for (name, labels), start_times in self._pending_start_times.items():
            if len(start_times) >= _FLAPPING_THRESHOLD:
                raise ProbeUnavailableError(AlertFlapping(name, labels, _FLAPPING_THRESHOLD))


def find_firing_alert(groups: RuleGroups, selection: AlertSelection) -> AlertFiring | None:
    """Return the first selected alert that is firing."""
    for _, rule in groups.of_type("alerting"):
        for alert in selection.alerts_of(rule):
            if alert.is_firing:
                return AlertFiring(*_identity(alert.labels))
    return None


def find_watching_rules(groups: RuleGroups, selection: AlertSelection) -> list[tuple[RuleGroup, Rule]]:
    """Return the rules that can raise a selected alert, each with its group.

    Raises:
        ProbeUnavailableError: A name has no rule, no rule fits the labels, or the server cannot evaluate a rule.
    """
    all_rules = groups.of_type("alerting")
    active_names = {rule.name for _, rule in all_rules if not rule.is_paused}
    if missing_names := [name for name in selection.names if name not in active_names]:
        raise ProbeUnavailableError(AlertRuleMissing(tuple(missing_names)))
    candidates = [(group, rule) for group, rule in all_rules if selection.may_come_from(rule)]
    if not candidates:
        raise ProbeUnavailableError(NoMatchingAlertRule(format_labels(selection.labels), len(all_rules)))
    # Where some rules state the labels, a broken one that merely does not exclude them is unlikely to be meant.
    rules = [rule for _, rule in candidates]
    stating_rules = [rule for rule in rules if selection.names or selection.labels.keys() <= _labels_of(rule).keys()]
    for rule in stating_rules or rules:
        if rule.is_broken:
            raise ProbeUnavailableError(AlertRuleBroken(rule.name, rule.last_error or rule.health))
    return candidates


def _labels_of(rule: Rule) -> Labels:
    return {**(rule.labels or {}), "alertname": rule.name}


def _identity(alert_labels: Labels) -> tuple[str, str]:
    """Return the name of an alert and its other labels."""
    return str(alert_labels.get("alertname")), format_labels(alert_labels)


PROBER = AlertProber

"""Groups the signals of detectors into incidents, and records which injected faults explain them.

The signals of an incident (an `Anomaly` in the API) have the same type, metric, node and service. One event usually
shows in the metric of a proxy and in those of its endpoints. Their signals form a single incident, which lists the
metrics in `affected`.
"""

import hashlib
from collections import OrderedDict
from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from raftchaos.analytics.anomalies.signal import Signal
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.results.objective_cascades import CASCADE_ACTIONS
from raftchaos.analytics.results.recorded_metrics import base_name, proxy_of
from raftchaos.analytics.results.views import Anomaly, AnomalyType

CLOSE_AFTER_SECONDS: Final = 300.0
"""An incident is closed after this long without a signal."""
_SAME_ONSET_SECONDS: Final = 120.0  # The detectors of several endpoints notice one event within this time.
MAX_OPEN_INCIDENTS: Final = 1_000
"""At this limit, opening another incident first closes the one that has gone longest without a signal."""
MAX_CLOSED_INCIDENTS: Final = 1_000

SUGGESTED_ACTIONS: Final[dict[AnomalyType, tuple[str, ...]]] = {
    AnomalyType.EVENT_SPIKE: (
        "check which event type, endpoint or client accounts for the increase",
        "look for retries, which often follow errors and timeouts",
    ),
    AnomalyType.UNEXPECTED_QUIET: (
        "check that the source of the events is running and can reach its target",
        "look for a deployment or a routing change at that time",
    ),
    AnomalyType.LATENCY: (
        "compare with CPU, disk and connection saturation on the same node",
        "check whether the service's dependencies became slow first",
    ),
    AnomalyType.HIGH_ERROR_RATE: (
        "check which statuses and endpoints fail",
        "roll back the last deployment if the errors began with it",
    ),
    AnomalyType.RESOURCE_EXHAUSTION: (
        "free or add capacity before the resource runs out",
        "check which process uses the resource; `raftchaos node show` describes the node",
    ),
    AnomalyType.CASCADING_FAILURE: CASCADE_ACTIONS,
}


class IncidentTracker:
    """Tracks the open and recently closed incidents of one process.

    A method that opens, updates or closes incidents returns the incidents that it changed.

    An incident is *expected* as long as an injected fault explains each of its signals. An incident that starts before
    the fault or outlasts the fault is unexpected.
    """

    def __init__(self) -> None:
        self._open: OrderedDict[tuple[str, ...], Anomaly] = OrderedDict()
        self._closed: OrderedDict[str, Anomaly] = OrderedDict()

    def observe(
        self, signal: Signal, faults: Iterable[KnownFault] = (), *, node: str = "", service: str = ""
    ) -> list[Anomaly]:
        """Add a signal to the open incident to which it belongs, or open a new incident."""
        changed = self.advance(signal.time)
        if signal.type is AnomalyType.CASCADING_FAILURE:
            services = signal.affected
        else:
            services = (service,) if service else ()
        nodes = (node,) if node else ()
        suspects = () if signal.excludes_faults else faults
        causes = tuple(sorted(fault.id for fault in suspects if fault.explains(signal.time, nodes, services)))
        key = self._incident_key(signal, node, service, is_expected=bool(causes))
        if signal.excludes_faults and key in self._open and self._open[key].expected:
            # Repeated faults can keep an incident open for hours. Its start and severity say nothing about this signal.
            changed.append(self._close(key))
            key = self._incident_key(signal, node, service, is_expected=False)
        existing = self._open.pop(key, None)
        if existing is None:
            while len(self._open) >= MAX_OPEN_INCIDENTS:
                changed.append(self._close(next(iter(self._open))))
            incident = new_incident(signal, causes, node, service)
        else:
            incident = _updated_incident(existing, signal, causes)
        self._open[key] = incident
        return [*changed, incident]

    def advance(self, now: float) -> list[Anomaly]:
        """Close the incidents that have had no signal for five minutes. Each ends at the time of its last signal."""
        expired_keys = [key for key, incident in self._open.items() if now - incident.updated_at > CLOSE_AFTER_SECONDS]
        return [self._close(key) for key in expired_keys]

    def on_clock_set_back(self, now: float) -> list[Anomaly]:
        """Close the incidents whose last signal is later than `now`, after the clock was set back.

        These incidents would otherwise not expire on time.
        """
        return [self._close(key) for key, incident in list(self._open.items()) if incident.updated_at > now]

    def since(self, time: float) -> list[Anomaly]:
        """Return the incidents that were open at `time` or later, in the order of their `urgency`."""
        closed = [
            incident
            for incident in self._closed.values()
            if incident.closed_at is not None and incident.closed_at >= time
        ]
        return sorted([*self._open.values(), *closed], key=lambda incident: incident.urgency)

    def _incident_key(self, signal: Signal, node: str, service: str, *, is_expected: bool) -> tuple[str, ...]:
        """Return the key of the open incident to which a signal belongs, or a new key."""
        own_key = (signal.type, signal.metric, node, service)
        if own_key in self._open:
            return own_key
        of_other_metrics = {
            key: incident
            for key, incident in self._open.items()
            if (incident.type, incident.node) == (signal.type, node)
            and incident.metric != signal.metric
            and _total_of(incident.metric) == _total_of(signal.metric)
        }
        for key, incident in of_other_metrics.items():
            if signal.metric in incident.affected:
                return key
        onset = signal.time if signal.since is None else signal.since
        # The longer a rise took to be noticed, the less certain is its onset.
        tolerance = max(_SAME_ONSET_SECONDS, (signal.time - onset) / 2)
        for key, incident in of_other_metrics.items():
            began_together = onset - incident.opened_at <= tolerance
            are_both_parts = (service and incident.service) or (proxy_of(signal.metric) and proxy_of(incident.metric))
            is_total_and_its_first_part = len(incident.affected) == 1 and not are_both_parts
            if incident.expected == is_expected and (began_together or is_total_and_its_first_part):
                return key
        return own_key

    def _close(self, key: tuple[str, ...]) -> Anomaly:
        incident = self._open.pop(key)
        closed = replace(incident, closed_at=incident.updated_at)
        self._closed[closed.id] = closed
        while len(self._closed) > MAX_CLOSED_INCIDENTS:
            self._closed.popitem(last=False)
        return closed


def _total_of(metric: str) -> str:
    """Return the metric that covers `metric` together with those of all other proxies, endpoints or event types."""
    return "total_events" if metric.startswith(("events.", "requests")) else base_name(metric)


def new_incident(signal: Signal, causes: tuple[str, ...], node: str, service: str) -> Anomaly:
    """Return the incident that a signal opens. `causes` are the IDs of the faults that explain it."""
    opened_at = signal.time if signal.since is None else min(signal.since, signal.time)
    identity = "\0".join((signal.type, signal.metric, node, service, repr(signal.time)))
    return Anomaly(
        id=hashlib.sha256(identity.encode()).hexdigest()[:16],
        type=signal.type,
        metric=signal.metric,
        node=node,
        service=service,
        opened_at=opened_at,
        updated_at=signal.time,
        severity=signal.severity,
        expected=bool(causes),
        explained_by=causes,
        affected=signal.affected or (signal.metric,),
        evidence=dict(signal.evidence),
        actions=SUGGESTED_ACTIONS[signal.type],
    )


def _updated_incident(incident: Anomaly, signal: Signal, causes: tuple[str, ...]) -> Anomaly:
    is_expected = incident.expected and bool(causes)
    is_most_severe = signal.severity >= incident.severity
    if signal.type is AnomalyType.CASCADING_FAILURE:
        # The union of two paths would have no meaningful order.
        affected = signal.affected if is_most_severe else incident.affected
    else:
        affected = tuple(dict.fromkeys((*incident.affected, signal.metric)))
    return replace(
        incident,
        updated_at=max(incident.updated_at, signal.time),
        severity=max(incident.severity, signal.severity),
        expected=is_expected,
        explained_by=tuple(sorted({*incident.explained_by, *causes})) if is_expected else (),
        affected=affected,
        evidence=dict(signal.evidence) if is_most_severe else incident.evidence,
    )

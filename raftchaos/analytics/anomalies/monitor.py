"""Follows the incidents of one series of an objective.

A peer monitors hundreds of series, so a monitor keeps no readings and no model. Each update searches the whole history
with `retrospective`, which takes milliseconds, and matches the result with the incidents that are already known.
"""

import dataclasses
import math
from collections.abc import Iterator, Sequence
from typing import Final

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.anomalies.deviations import MIN_READINGS, adaptation_steps
from raftchaos.analytics.anomalies.exhaustion import CONFIRMATION_MINUTES, ExhaustionDetector
from raftchaos.analytics.anomalies.incidents import new_incident
from raftchaos.analytics.anomalies.retrospective import MERGE_SECONDS, find_anomalies, steps_during
from raftchaos.analytics.anomalies.signal import Signal
from raftchaos.analytics.recording.faults import KnownFault, TimeRange
from raftchaos.analytics.results.objective_cascades import STEP_EVIDENCE
from raftchaos.analytics.results.views import Anomaly, AnomalyType, SeriesAnomaly
from raftchaos.analytics.series import Mask, Series
from raftchaos.analytics.spec.objective import ObjectiveKind

MAX_INCIDENTS: Final = 20
"""The number of incidents that a monitor keeps."""
_MIN_SEVERITY: Final = 0.1  # In a very smooth series, a change of a few percent is unusual, but harms nobody.
_SEVERITY_AT_LIMIT: Final = 0.5
_CLOSE_AFTER_STEPS: Final = 2  # One good or missing reading is not yet a recovery.
_TYPE_OF_DEGRADATION: Final = {
    ObjectiveKind.ERRORS: AnomalyType.HIGH_ERROR_RATE,
    ObjectiveKind.LATENCY: AnomalyType.LATENCY,
    ObjectiveKind.SATURATION: AnomalyType.RESOURCE_EXHAUSTION,
}


class SeriesMonitor:
    """Detects the types of anomaly that suit an objective's kind, in its series `metric`.

    Traffic can be too high or too low. For the other kinds only a rise counts, or only a fall if the objective's sole
    limit is `above`, as for free space or a share of successes. Saturation is also extrapolated to its limit. The
    incidents name the objective as their service.
    """

    def __init__(
        self,
        metric: str,
        kind: ObjectiveKind,
        *,
        objective: str,
        node: str = "",
        below: float | None = None,
        above: float | None = None,
    ) -> None:
        self._metric = metric
        self._kind = kind
        self._objective = objective
        self._node = node
        self._below = below
        self._above = above
        self._incidents: list[Anomaly] = []  # In order of their start.
        self._analyzed_until = -math.inf
        self.has_searched = False
        """Whether a series with enough readings has been analyzed. Until then, no incident means nothing."""

    def update(self, series: Series, faults: Sequence[KnownFault] = ()) -> bool:
        """Analyze the series, and return whether an incident has changed.

        Args:
            series: The whole history up to the present, including the readings during faults.
            faults: The injected faults, each with an end that includes its recovery.
        """
        if not len(series):
            return False
        incidents = {incident.id: incident for incident in self._incidents}
        for detected in self._detect(series.bounded(), faults):
            stored = next((incident for incident in incidents.values() if _is_same_incident(incident, detected)), None)
            # Later readings change the scores of old ones a little, which must not rewrite the past.
            is_recent = detected.updated_at > self._analyzed_until - MERGE_SECONDS
            if stored is None and is_recent:
                incidents[detected.id] = detected
            elif stored is not None and (is_recent or detected.expected):
                incidents[stored.id] = _continued(stored, detected)
        closed_until = series.end - _CLOSE_AFTER_STEPS * series.step
        latest = sorted(incidents.values(), key=lambda incident: incident.updated_at)[-MAX_INCIDENTS:]
        previous = self._incidents
        self._incidents = [
            replace(incident, closed_at=incident.updated_at if incident.updated_at <= closed_until else None)
            for incident in sorted(latest, key=lambda incident: incident.opened_at)
        ]
        # Readings that are missing at the end may still arrive.
        self._analyzed_until = float(series.times[np.isfinite(series.values)].max(initial=-math.inf))
        return self._incidents != previous

    def since(self, time: float) -> list[Anomaly]:
        """Return the incidents that were open at `time` or later, oldest first."""
        return [incident for incident in self._incidents if incident.closed_at is None or incident.closed_at >= time]

    def _detect(self, series: Series, faults: Sequence[KnownFault]) -> Iterator[Anomaly]:
        fault_periods = [_period(fault) for fault in faults]
        in_fault = steps_during(series, fault_periods)
        # This comes first, so that the time that is left becomes the evidence of an incident that both detect.
        if self._kind is ObjectiveKind.SATURATION and (signal := self._exhaustion_signal(series, in_fault)):
            yield self._incident(signal, series.step, faults)
        if np.isfinite(series.values[~in_fault]).sum() >= MIN_READINGS:
            self.has_searched = True
            for anomaly in find_anomalies(series, fault_periods):
                if signal := self._deviation_signal(anomaly, series.step):
                    yield self._incident(signal, series.step, faults if anomaly.expected else ())

    def _deviation_signal(self, anomaly: SeriesAnomaly, step: float) -> Signal | None:
        is_rise = anomaly.value > anomaly.usual
        anomaly_type = self._type_of(is_rise=is_rise)
        severity = _severity(anomaly, self._below if is_rise else self._above)
        if anomaly_type is None or severity < _MIN_SEVERITY:
            return None
        return Signal(
            type=anomaly_type,
            metric=self._metric,
            since=anomaly.start,
            time=anomaly.start + step * adaptation_steps(step) if anomaly.end is None else anomaly.end,
            severity=severity,
            evidence={"value": anomaly.value, "usual": anomaly.usual, "score": anomaly.score},
        )

    def _type_of(self, *, is_rise: bool) -> AnomalyType | None:
        if self._kind is ObjectiveKind.TRAFFIC:
            return AnomalyType.EVENT_SPIKE if is_rise else AnomalyType.UNEXPECTED_QUIET
        is_higher_worse = self._below is not None or self._above is None
        return _TYPE_OF_DEGRADATION[self._kind] if is_rise == is_higher_worse else None

    def _exhaustion_signal(self, series: Series, in_fault: Mask) -> Signal | None:
        """Return the signal of the detector of exhaustion for the latest step."""
        limit = self._above if self._below is None else self._below
        if limit is None:
            return None
        sign = -1 if self._below is None else 1
        # An active fault may exhaust the resource, but one that has ended is no part of a trend.
        usages = sign * (series.values if in_fault[-1] else np.where(in_fault, np.nan, series.values))
        # The user's limit already has a margin.
        detector = ExhaustionDetector(self._metric, sign * limit, step=series.step, exhausted_fraction=1.0)
        history = usages[:-CONFIRMATION_MINUTES]
        detector.set_history(history[np.isfinite(history)])
        signal = None
        for index in range(len(history), len(series)):
            signal = detector.update(float(series.times[index]), float(usages[index]))
        if signal is None:
            return None
        evidence = {**signal.evidence, "used": float(series.values[-1]), "limit": limit}
        return dataclasses.replace(signal, since=float(series.times[-1]), evidence=evidence)

    def _incident(self, signal: Signal, step: float, suspects: Sequence[KnownFault]) -> Anomaly:
        start = signal.time if signal.since is None else signal.since
        causes = sorted(fault.id for fault in suspects if fault.start < signal.time and start < _period(fault)[1])
        incident = new_incident(signal, tuple(causes), self._node, self._objective)
        return replace(incident, evidence={**incident.evidence, STEP_EVIDENCE: step})


def _period(fault: KnownFault) -> TimeRange:
    return fault.start, math.inf if fault.end is None else fault.end


def _severity(anomaly: SeriesAnomaly, limit: float | None) -> float:
    """Return the relative change, or more if the change uses up much of the distance to the limit."""
    change = anomaly.value - anomaly.usual
    if change == 0:
        return 0.0
    severity = min(1.0, abs(change) / max(abs(anomaly.value), abs(anomaly.usual)))
    if limit is not None and limit != anomaly.usual:
        severity = max(severity, _SEVERITY_AT_LIMIT * min(1.0, change / (limit - anomaly.usual)))
    return severity


def _is_same_incident(stored: Anomaly, detected: Anomaly) -> bool:
    gap = max(stored.opened_at, detected.opened_at) - min(stored.updated_at, detected.updated_at)
    return stored.type is detected.type and gap < MERGE_SECONDS


def _continued(stored: Anomaly, detected: Anomaly) -> Anomaly:
    """Return a known incident with what was found of it now. A fault does not explain one that began before it."""
    is_expected = detected.expected and (stored.expected or detected.opened_at <= stored.opened_at)
    has_worsened = detected.updated_at > stored.updated_at and detected.severity >= stored.severity
    return replace(
        detected if has_worsened else stored,
        id=stored.id,
        opened_at=min(stored.opened_at, detected.opened_at),
        updated_at=max(stored.updated_at, detected.updated_at),
        expected=is_expected,
        explained_by=tuple(sorted({*stored.explained_by, *detected.explained_by})) if is_expected else (),
    )

"""Keeps the model, the insight and the anomalies of one series of an objective current.

Models and trends see only the readings that no fault affected. A breach is judged by all readings, and needs no model:
the user has set the limit, and the service's clients suffer whatever the cause is.
"""

from __future__ import annotations

import math
from typing import Final

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.anomalies.monitor import SeriesMonitor
from raftchaos.analytics.forecasts.preparation import MIN_READINGS
from raftchaos.analytics.insights.assessment import assess, assess_without_model, has_left_interval
from raftchaos.analytics.insights.metric_model import MetricModel, Subject
from raftchaos.analytics.insights.thresholds import baseline_with_limits
from raftchaos.analytics.insights.transitions import DECISIVE_SHORT_READINGS, ShortWindow
from raftchaos.analytics.insights.wording import with_wording
from raftchaos.analytics.objectives.readings import FaultPeriods, Readings, usable_part
from raftchaos.analytics.results.metric_descriptor import MetricDescriptor
from raftchaos.analytics.results.objective_cascades import STEP_EVIDENCE
from raftchaos.analytics.results.objectives import OUTLOOK_SECONDS, OutlookPoint, SeriesAnalysis
from raftchaos.analytics.results.views import Anomaly, Insight, InsightStatus, Limit, NoInsightReason
from raftchaos.analytics.series import Series
from raftchaos.analytics.spec.objective import Objective
from raftchaos.common.errors import RaftchaosError

MODEL_LIFETIME_SECONDS: Final = 3600.0
"""Each series is fitted again within this time."""
_ASSESSMENT_INTERVAL_SECONDS: Final = 300.0
"""A series that follows its forecast is assessed this often. Each new reading is compared with the limits at once."""
_PROMPT_ASSESSMENT_INTERVAL_SECONDS: Final = 55.0  # With each minute's reading, even if that comes a little early.
_STALE_STEPS: Final = 2  # A series is stale if its newest reading is older than this many steps plus the delay below.
_COLLECTION_DELAY_SECONDS: Final = 120.0
_MAX_BREACH_DELAY_SECONDS: Final = 180  # With long steps, fewer readings confirm a breach.
_MAX_FAULT_FREE_AGE_SECONDS: Final = 900.0  # Readings from before a longer fault do not show that all is well.
_REGIME_READINGS: Final = 90  # The current regime is looked for in this many readings.
_NEAR_CROSSING_SECONDS: Final = 86_400.0  # Such a warning may rest on a rise that has ended since the fit.
_OUTGROWN_FACTOR: Final = 2.0  # A history that has grown by this factor supports a much better model.


class TrackedSeries:
    """One series of an objective. Times are in seconds since the epoch."""

    def __init__(self, metric: str, objective: Objective, node: str, readings: Readings) -> None:
        self.metric = metric
        self.readings = readings
        self._monitor = SeriesMonitor(
            metric, objective.kind, objective=objective.name, node=node, below=objective.below, above=objective.above
        )
        self.analysis: SeriesAnalysis | None = None
        """The result of the last `refresh`."""
        self.fit_attempted_at: float | None = None
        self.is_outdated = False
        """Whether a new fit would help: the last one failed, the readings left or outgrew it, or a limit is near."""
        self.can_be_fitted = False
        self.headroom = math.inf
        """The distance to the nearest limit, as a multiple of the range of the history."""
        self._objective = objective
        self._limits = _limits_of(objective)
        self._model: MetricModel | None = None
        self._fitted_at: float | None = None
        self._outgrown_at = math.inf
        self._insight: Insight | None = None
        self._last_warning: str | None = None
        self._had_left_forecast = False
        self._assessed_at = -math.inf
        self._precise_starts: dict[float, float | None] = {}
        self._monitored: tuple[float, FaultPeriods] | None = None  # The end of the history that the monitor has seen.

    def is_stale(self, now: float) -> bool:
        """Return whether the newest reading is too old to describe the present."""
        return now - self.readings.newest_at > _STALE_STEPS * self.readings.step + _COLLECTION_DELAY_SECONDS

    def was_last_at_risk(self) -> bool:
        """Return whether the series had a warning, or had reached a limit, at its newest reading."""
        newest = self.readings.recent().readings[-1:].tolist()
        has_reached_limit = any(limit.excess(reading) >= 0 for limit in self._limits for reading in newest)
        return has_reached_limit or self._last_warning is not None

    def descriptor(self) -> MetricDescriptor:
        """Return the properties of the series. It is non-negative, unless a reading or limit suggests otherwise."""
        may_be_negative = (self.readings.since().readings < 0).any() or any(limit.value <= 0 for limit in self._limits)
        return MetricDescriptor(
            name=self.metric,
            label=self.metric,
            kind=self._objective.kind,
            unit="",
            bounds=(-math.inf if may_be_negative else 0.0, math.inf),
            objective=self._objective.name,
        )

    def anomalies(self, since: float) -> list[Anomaly]:
        """Return the anomalies that were open at `since` or later.

        They are found in the history, whose steps are too long to show the order of a cascade. Their starts therefore
        come from the recent readings.
        """
        anomalies = []
        for incident in self._monitor.since(since):
            start = self._precise_starts.get(incident.opened_at)
            if start is None:
                anomalies.append(incident)
            else:
                evidence = {**incident.evidence, STEP_EVIDENCE: float(self.readings.step)}
                anomalies.append(replace(incident, opened_at=start, evidence=evidence))
        return anomalies

    def open_anomalies(self) -> list[Anomaly]:
        """Return the anomalies that have not ended."""
        return [anomaly for anomaly in self.anomalies(0.0) if anomaly.closed_at is None]

    def start_fit(self, faults: FaultPeriods, now: float) -> Subject | None:
        """Return what `fit_all` needs, or None if there are too few fault-free readings."""
        series = self._training_series(faults)
        if series is None:
            self.can_be_fitted = False
            return None
        if self._may_end_in_dip(series):
            series = usable_part(series.between(0, series.times[-1]))
        self._outgrown_at = series.times[0] + _OUTGROWN_FACTOR * (now - series.times[0])
        descriptor = self.descriptor()
        return Subject(
            descriptor=descriptor,
            series=series,
            baseline=baseline_with_limits(descriptor, series, self._limits),
            now=now,
            lifetime_seconds=MODEL_LIFETIME_SECONDS,
        )

    def finish_fit(self, result: MetricModel | RaftchaosError, now: float) -> None:
        """Store the outcome of a fit. After an error, the previous model serves for another lifetime at most."""
        self.fit_attempted_at = now
        self._assessed_at = -math.inf
        if isinstance(result, MetricModel):
            self._model = result
            self._fitted_at = now
        elif self._fitted_at is not None and now - self._fitted_at > 2 * MODEL_LIFETIME_SECONDS:
            self._model = None
            self._fitted_at = None

    def refresh(self, faults: FaultPeriods, now: float, *, has_history: bool) -> None:
        """Renew `analysis`. `has_history` says whether all earlier readings have arrived."""
        # Until the first fit, the time is better spent on the series that also wait for theirs.
        if self.fit_attempted_at is not None:
            self._monitor_anomalies(faults, now)
        if self.is_stale(now):
            self._insight = None
            self.can_be_fitted = False
            self.analysis = self.unknown(NoInsightReason.NO_RECENT_READINGS)
            return
        raw = self.readings.recent()
        current = float(raw.values[-1])
        if has_history and not self.can_be_fitted:
            self._prepare_fit(faults, current)
        outcome = self._assess(raw, faults, now) or self._reason_without_model(has_history=has_history)
        self._insight = outcome if isinstance(outcome, Insight) else None
        self._last_warning = self._insight.summary if self._insight and self._insight.is_alerting else None
        model = self._model
        severities = [anomaly.severity for anomaly in self.open_anomalies() if not anomaly.expected]
        self.analysis = SeriesAnalysis(
            metric=self.metric,
            current=current,
            last_reading_at=self.readings.newest_at,
            insight=self._insight,
            missing=outcome if isinstance(outcome, NoInsightReason) else None,
            fitted_at=self._fitted_at,
            components=None if model is None else model.components_at(self.readings.newest_at, current),
            trend_per_hour=None if model is None else 3600 * model.long_range.drift_per_second,
            outlook=() if model is None else _outlook(model, now),
            anomaly_severity=max(severities, default=0.0),
        )

    def unknown(self, reason: NoInsightReason) -> SeriesAnalysis:
        """Return an analysis that says nothing about the present."""
        return SeriesAnalysis(
            metric=self.metric,
            current=None,
            last_reading_at=self.readings.newest_at,
            missing=reason,
            last_warning=self._last_warning,
        )

    def _training_series(self, faults: FaultPeriods) -> Series | None:
        for raw in (self.readings.since(), self.readings.recent()):
            series = usable_part(faults.removed_from(raw))
            if series.reading_count > MIN_READINGS:
                return series
        return None

    def _may_end_in_dip(self, series: Series) -> bool:
        """Return whether the last reading improves on a warning. A fit would take it for the new level."""
        insight = self._insight
        if insight is None or insight.limit is None or insight.status is not InsightStatus.APPROACHING:
            return False
        earlier, last = map(insight.limit.excess, series.readings[-2:].tolist())
        return last < earlier and series.reading_count > 2 * MIN_READINGS

    def _prepare_fit(self, faults: FaultPeriods, current: float) -> None:
        series = self._training_series(faults)
        self.can_be_fitted = series is not None
        if series is not None and (value_range := float(np.ptp(series.readings))):
            self.headroom = min((-limit.excess(current) / value_range for limit in self._limits), default=math.inf)

    def _reason_without_model(self, *, has_history: bool) -> NoInsightReason:
        if has_history and not self.can_be_fitted:
            has_enough_with_faults = self._training_series(FaultPeriods()) is not None
            return NoInsightReason.FAULT_ACTIVE if has_enough_with_faults else NoInsightReason.TOO_FEW_READINGS
        return NoInsightReason.MODEL_PENDING if self.fit_attempted_at is None else NoInsightReason.MODEL_FAILED

    def _assess(self, raw: Series, faults: FaultPeriods, now: float) -> Insight | NoInsightReason | None:
        """Return the insight, or why the model gives none. Return None if there is neither a breach nor a model."""
        decisive_count = max(1, min(DECISIVE_SHORT_READINGS, _MAX_BREACH_DELAY_SECONDS // self.readings.step))
        decisive_times = raw.times[np.isfinite(raw.values)][-decisive_count:]
        newest = raw.between(decisive_times[0], raw.end)
        model = self._model
        breach = assess_without_model(model.descriptor if model else self.descriptor(), self._limits, newest, now)
        if model is None:
            self.is_outdated = True
            return breach
        recent = self._fault_free_recent(raw, faults)
        if recent is None:
            return breach or NoInsightReason.TOO_FEW_READINGS
        insight = self._assess_with_model(model, recent, raw, now)
        if breach is not None and insight.status is not InsightStatus.BREACHED:
            return breach
        # A warning from before a fault still holds, but a breach from then may have ended.
        is_confirmed = breach is not None or insight.status is InsightStatus.APPROACHING
        if raw.end - recent.end > _MAX_FAULT_FREE_AGE_SECONDS and not is_confirmed:
            return NoInsightReason.FAULT_ACTIVE
        if insight.status is not InsightStatus.OK:
            return insight
        # A change during a fault may be its effect, or the start of a rise that the model does not get to see.
        is_masked = faults.removed_from(newest).reading_count < newest.reading_count
        if self._limits and is_masked and has_left_interval(model.forecast, raw):
            return NoInsightReason.FAULT_ACTIVE
        # The assessment may be minutes old, but the value that it quotes should not be.
        reading = float(recent.readings[-1])
        is_within_limits = all(limit.excess(reading) < 0 for limit in self._limits)
        return with_wording(replace(insight, current=reading)) if is_within_limits else insight

    def _assess_with_model(self, model: MetricModel, recent: Series, raw: Series, now: float) -> Insight:
        """Return a new insight if one is due, and else the previous one, since an assessment takes milliseconds."""
        has_left_forecast = has_left_interval(model.forecast, recent)
        self.is_outdated = has_left_forecast or now > self._outgrown_at or self._fitted_at != self.fit_attempted_at
        previous = self._insight
        if previous is not None:
            if previous.status is InsightStatus.APPROACHING:
                self.is_outdated |= (previous.seconds_to_limit(now) or 0.0) < _NEAR_CROSSING_SECONDS
            is_urgent = has_left_forecast or previous.is_imminent or previous.is_beyond_limit(float(raw.values[-1]))
            is_urgent |= self._had_left_forecast
            interval = _PROMPT_ASSESSMENT_INTERVAL_SECONDS if is_urgent else _ASSESSMENT_INTERVAL_SECONDS
            if 0 <= now - self._assessed_at < interval:
                return previous
        self._assessed_at = now
        self._had_left_forecast = has_left_forecast
        short_window = ShortWindow(
            model.descriptor, lambda seconds: raw.between(raw.end - seconds, raw.end), self.readings.step
        )
        return assess(model, recent, short_window, now, None if previous is None else previous.status)

    def _fault_free_recent(self, raw: Series, faults: FaultPeriods) -> Series | None:
        """Return the steps up to the newest fault-free reading, from the history if the recent ones have too few."""
        series = faults.removed_from(raw)
        if series.reading_count <= MIN_READINGS:
            series = faults.removed_from(self.readings.history())
        times = series.times[np.isfinite(series.values)][-_REGIME_READINGS:]
        return series.between(times[0], times[-1] + series.step) if len(times) > MIN_READINGS else None

    def _monitor_anomalies(self, faults: FaultPeriods, now: float) -> None:
        series = self.readings.since()
        if self.is_stale(now):
            # The gap ends the open incidents.
            gap = np.full(min(len(series), int((now - series.end) // series.step) + 1), np.nan)
            series = Series.regular(series.times[0], series.step, np.append(series.values, gap))
        if self._monitored != (series.end, faults):
            self._monitored = (series.end, faults)
            self._monitor.update(series, faults.faults)
            recent = self.readings.recent()
            self._precise_starts = {
                incident.opened_at: self._precise_starts.get(incident.opened_at) or _precise_start(incident, recent)
                for incident in self._monitor.since(0.0)
            }


def _outlook(model: MetricModel, now: float) -> tuple[OutlookPoint, ...]:
    lowest, _ = model.descriptor.bounds
    points = []
    for seconds in OUTLOOK_SECONDS:
        if now + seconds <= model.long_range.end:
            value, low, high = (max(lowest, number) for number in model.long_range.at(now + seconds))
            points.append(OutlookPoint(seconds, value, low, high))
    return tuple(points)


def _precise_start(incident: Anomaly, recent: Series) -> float | None:
    """Return when the recent readings passed halfway to an incident's first reading, or None if they do not tell."""
    step = float(incident.evidence[STEP_EVIDENCE])
    onset = recent.between(incident.opened_at - step, incident.opened_at + recent.step)
    if onset.reading_count <= step / recent.step:
        return None
    is_nearer_to_incident = np.abs(onset.values - onset.values[-1]) < np.abs(onset.values - onset.values[0])
    return float(onset.times[is_nearer_to_incident.argmax()]) if is_nearer_to_incident.any() else None


def _limits_of(objective: Objective) -> tuple[Limit, ...]:
    limits = []
    if objective.below is not None:
        limits.append(Limit(objective.below, "upper", "objective"))
    if objective.above is not None:
        limits.append(Limit(objective.above, "lower", "objective"))
    return tuple(limits)

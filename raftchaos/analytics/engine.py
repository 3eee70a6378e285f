"""`AdvancedAnalyticsEngine`, the facade for anomalies, trends, forecasts, impact and health of one recording.

A *recording* (`ChaosAnalytics`) stores the metrics at several resolutions, and keeps the finer ones for a shorter time.
This module selects the time range and the *step* (the seconds per value) to read, and passes the resulting series to
the subpackages that do the statistics.

An *insight* is a forecast for half an hour ahead, together with a recommendation. It is *pending* until that half hour
has passed and the actual value is known, and is then *due*. A *task* is one execution of a chaos experiment, and its
*impact* is the change in latency and errors that its faults caused.
"""

from __future__ import annotations

import contextlib
import math
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

import numpy as np

from raftchaos import limits
from raftchaos.analytics.forecasts.decomposition import decompose, periods_in_steps
from raftchaos.analytics.forecasts.model_cache import CachedModel
from raftchaos.analytics.forecasts.results import to_decomposition, to_forecast, to_insight, with_outcome
from raftchaos.analytics.incident_detector import RESOURCE_LIMITS, IncidentDetector
from raftchaos.analytics.recording.buckets import GAUGES, RESOLUTIONS
from raftchaos.analytics.recording.events import MAX_TIMESTAMP
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.recording.metrics import value_bounds
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.analytics.relations.baseline import TimeRange, baseline_start, find_disturbances, mask_disturbances
from raftchaos.analytics.relations.control_groups import ControlGroups
from raftchaos.analytics.relations.impact import impact_by_control, impact_by_time
from raftchaos.analytics.series import Series
from raftchaos.analytics.trends.trend import find_trend
from raftchaos.core.ports.analyst_report import (
    FORECAST_FAILURE_REASONS,
    FORECAST_METRICS,
    MODEL_FIT_FAILED,
    TOO_FEW_MINUTES,
    TOO_MANY_GAPS,
    LatestComponents,
)
from raftchaos.core.stats.health import compute_health
from raftchaos.errors import UsageError
from raftchaos.model.api.analytics import (
    Anomaly,
    Decomposition,
    Forecast,
    HealthScore,
    Impact,
    Insight,
    MetricSeries,
    Trend,
)

MINUTE: Final = 60
HEALTH_WINDOW_SECONDS: Final = 300.0
"""The health score covers this much of the most recent data."""
DAY: Final = 86_400.0
MIN_FORECAST_MINUTES: Final = 30
"""A metric needs this many recorded minutes before it is forecast."""
HORIZON_MINUTES: Final = 30
"""The horizon of insights, and the default horizon of forecasts."""
MAX_INSIGHTS: Final = 500
"""The maximum number of pending insights that are kept. The same limit applies separately to due insights."""
COMPONENT_STEP: Final = 300
"""Seconds per step of `latest_components`. It is fixed, since a count per step would change with the step's length."""
MAX_CACHED_MODELS: Final = 32
"""The size of the model cache, which has one entry per metric and horizon."""
LATENCY_METRICS: Final = ("latency_p50", "latency_p95", "latency_p99")
DEFAULT_IMPACT_METRICS: Final = ("latency_p95", "error_ratio")
_MIN_BASELINE_SECONDS: Final = 600.0
_MIN_BASELINE_STEPS: Final = 15.0
_MAX_BASELINE_LOOKBACK_FACTOR: Final = 6
"""The search for a fault-free baseline goes back at most this many times the baseline's length."""


class ImpactWindow(NamedTuple):
    """The range around a task that is read to estimate its impact, in seconds since the epoch."""

    start: float
    end: float
    step: int
    disturbances: list[TimeRange]
    """The intervals that other faults may have affected."""


class AdvancedAnalyticsEngine:
    """Detects anomalies, finds trends, forecasts metrics and estimates impact in one recording.

    Times are in seconds since the epoch. Anomalies and forecasts are based on whole minutes.
    """

    def __init__(self, analytics: ChaosAnalytics, node: str = "") -> None:
        """Analyze the recording `analytics`. `node` names the node that recorded it, for use in the results."""
        self.analytics = analytics
        self.control_groups = ControlGroups()
        """The last hour of request outcomes, split into requests that got a fault and those that did not."""
        self._incident_detector = IncidentDetector(analytics, node)
        self._models: dict[tuple[str, int], CachedModel] = {}
        self._usual_latency_ms = math.nan
        # When the usual latency was last computed, in minutes since the epoch.
        self._usual_latency_minute = -1
        self._pending_insights: list[Insight] = []
        self._due_insights: deque[Insight] = deque(maxlen=MAX_INSIGHTS)
        self.failures: dict[str, str] = {}
        """The error message of each metric whose latest forecast failed."""
        self.failure_counts = dict.fromkeys(FORECAST_FAILURE_REASONS, 0)
        """Counts of the insights that could not be generated and the models that could not be fitted, by reason."""

    def register_faults(self, faults: Iterable[KnownFault]) -> None:
        """Register active or past faults, so that the anomalies they explain count as expected.

        Only the most recent faults are kept.
        """
        self.analytics.faults.update(faults)

    # ---- Anomalies

    def get_anomalies(self, since: float) -> list[Anomaly]:
        """Return the anomalies that were open at `since` or later: unexpected ones first, then the most severe.

        Raises:
            UsageError: `since` is not a time in seconds since the epoch.
        """
        _validate_timestamp(since)
        self._incident_detector.advance()
        return self._incident_detector.incidents.since(since)

    @property
    def analyzed_until(self) -> float:
        """The end of the last minute that was searched for anomalies."""
        return self._incident_detector.analyzed_until

    # ---- Trends and forecasts

    def series(self, metric: str, start: float, end: float, step: int | None = None) -> MetricSeries:
        """Return the recorded values of a metric, by default at the finest step that is still stored for `start`.

        Raises:
            NotFound: The metric is unknown.
            UsageError: The range or the step is invalid.
        """
        if step is None:
            start = self.clamp_start(start, end)
        return to_metric_series(self.analytics.series(metric, start, end, step or self.finest_step(start)), start)

    def analyze_trend(self, metric: str, start: float, end: float) -> Trend:
        """Return the trend of a metric from `start` to `end`. See `find_trend` for the method.

        Raises:
            NotFound: The metric is unknown. The error lists the known metrics.
            UsageError: The range is invalid, for example because it ends before it starts.
        """
        start = self.clamp_start(start, end)
        return find_trend(self.analytics.series(metric, start, end, self.finest_step(start)), metric)

    def decompose(
        self, metric: str, start: float, end: float, step: int | None = None, periods: Sequence[float] = ()
    ) -> Decomposition:
        """Split a metric into trend, seasons and remainder with STL or MSTL. Times with faults are included.

        Args:
            metric: The name of a recorded metric.
            start: The start of the range in seconds since the epoch.
            end: The end of the range. An incomplete last step is left out.
            step: Seconds per reading. The default is a minute, or the finest step that is still stored for `start`.
            periods: The lengths of the seasons in seconds. By default they are detected.

        Raises:
            NotFound: The metric is unknown.
            UsageError: The series has too many gaps, or is too short; the message gives the length that is needed.
        """
        start = self.clamp_start(start, end)
        step = step or max(MINUTE, self.finest_step(start))
        series = self.analytics.series(metric, start, end, step, whole=True).between(
            0, self.analytics.complete_until(step)
        )
        return to_decomposition(metric, decompose(series, periods_in_steps(periods, step)))

    def latest_components(self) -> dict[str, LatestComponents]:
        """Decompose the last week of each metric in `FORECAST_METRICS`, and return the components of the last step.

        A step lasts five minutes. A metric is left out if its series is too short, has too many gaps, or has no reading
        in the last step.
        """
        end = self.analytics.complete_until(COMPONENT_STEP)
        latest = {}
        for metric in FORECAST_METRICS:
            try:
                decomposition = self.decompose(metric, end - limits.DECOMPOSITION_SECONDS, end, COMPONENT_STEP)
            except UsageError:
                continue
            observed = decomposition.observed[-1]
            remainder = decomposition.remainder[-1]
            is_current = decomposition.start + len(decomposition.trend) * COMPONENT_STEP >= end
            if is_current and observed is not None and remainder is not None:
                seasonal = math.fsum(season.values[-1] for season in decomposition.seasons)
                latest[metric] = LatestComponents(observed, decomposition.trend[-1], seasonal, remainder)
        return latest

    def forecast(self, metric: str, horizon: int = HORIZON_MINUTES) -> Forecast:
        """Forecast the next `horizon` minutes of a metric. The model is cached, and updated with new readings.

        Raises:
            NotFound: The metric is unknown.
            UsageError: There are too few readings, or the horizon is invalid.
        """
        cached = self._cached_model(metric, horizon)
        prediction = cached.update(self._forecast_history(metric))
        assert cached.model is not None
        return to_forecast(metric, cached.model, prediction, value_bounds(metric))

    def generate_insights(self) -> list[Insight]:
        """Forecast the metrics in `FORECAST_METRICS` half an hour ahead, and return the insights, most urgent first.

        Metrics with too little data are omitted, and `failures` gives the reason. Each insight is stored. Once it is
        due, the `insights` method reports how accurate it was.
        """
        self._evaluate_due_insights()
        new_insights = []
        for metric in FORECAST_METRICS:
            cached = self._cached_model(metric, HORIZON_MINUTES)
            failure_reason = TOO_FEW_MINUTES
            previous_fit_count = cached.fit_count
            try:
                history = self._forecast_history(metric)
                failure_reason = TOO_MANY_GAPS
                prediction = cached.update(history)
            except UsageError as error:
                self.failures[metric] = error.message
                self.failure_counts[failure_reason] += 1
                continue
            if cached.model is not None and cached.fit_count > previous_fit_count:
                self.failure_counts[MODEL_FIT_FAILED] += len(cached.model.failures)
            self.failures.pop(metric, None)
            new_insights.append(
                to_insight(metric, prediction, limit=RESOURCE_LIMITS.get(metric), bounds=value_bounds(metric))
            )
        self._pending_insights = [*self._pending_insights, *new_insights][-MAX_INSIGHTS:]
        return sorted(new_insights, key=lambda insight: -(insight.crossing_probability or 0.0))

    def insights(self) -> list[Insight]:
        """Return all stored insights, newest first. Those that are due include their actual outcome."""
        self._evaluate_due_insights()
        return sorted(
            [*self._pending_insights, *self._due_insights], key=lambda insight: (-insight.made_at, insight.metric)
        )

    # ---- Impact

    def impact(
        self,
        start: float,
        end: float,
        metrics: Sequence[str] = DEFAULT_IMPACT_METRICS,
        faults: Iterable[TimeRange] = (),
    ) -> list[Impact]:
        """Estimate the impact on `metrics` of a task whose faults were active from `start` to `end`.

        If the faults applied to only a random sample of the requests, that sample is compared with the remaining
        requests (the control group). Otherwise the period of the faults is compared with a baseline, which consists of
        one period before the faults and one after them. Each baseline period is as long as the faults lasted, but at
        least ten minutes. The step is five or ten seconds, unless only coarser data is still stored.

        Times at which unrelated faults were active are excluded from the comparison. These times come from the
        recording and from the `faults` argument, which lists the intervals of faults on other nodes. A metric is
        omitted if it has no readings in the baseline, or none during the task's faults.
        """
        groups = self.control_groups.between(start, end)
        if groups is not None:
            return [impact for impact in impact_by_control(*groups, seed=int(start)) if impact.metric in metrics]
        window = self.impact_window(start, end, faults)
        series_by_metric = {
            metric: self.analytics.series(metric, window.start, window.end, window.step) for metric in metrics
        }
        return impacts_by_time(series_by_metric, start, end, window.disturbances)

    def impact_window(self, start: float, end: float, faults: Iterable[TimeRange]) -> ImpactWindow:
        """Choose the range and the step for estimating the impact of faults from `start` to `end`."""
        disturbances = find_disturbances(
            [*self._fault_intervals(), *((fault_start, fault_end) for fault_start, fault_end in faults)], start, end
        )
        stored_step = self.finest_step(start - max(_MIN_BASELINE_SECONDS, end - start))
        # A short task needs a finer step, so that whole steps fit between its start and its end.
        step = max(5 if end - start < MINUTE else 10, stored_step)
        baseline_seconds = max(_MIN_BASELINE_SECONDS, end - start, _MIN_BASELINE_STEPS * step)
        ring_size = next(ring.size for ring in RESOLUTIONS if ring.step == stored_step)
        stored_seconds_before_start = stored_step * ring_size - (self.analytics.present - start)
        max_lookback_seconds = max(
            baseline_seconds, min(_MAX_BASELINE_LOOKBACK_FACTOR * baseline_seconds, stored_seconds_before_start)
        )
        window_start = baseline_start(disturbances, start, baseline_seconds, max_lookback_seconds)
        return ImpactWindow(window_start, end + baseline_seconds, step, disturbances)

    # ---- Health

    def calculate_health_score(self) -> HealthScore | None:
        """Return the health score of the last five minutes, or None if nothing was recorded in that time.

        The score (see `raftchaos.core.stats.health`) uses errors, latency, the age of the oldest unanswered request,
        resource saturation and anomalies. Unlike the score that a peer computes for itself, it does not cover whether
        fault targets are reachable or whether faults could be reverted.
        """
        present = self.analytics.present
        usual_ms = self.usual_latency()
        measurements = {
            "errors": self._error_ratio(present - HEALTH_WINDOW_SECONDS, present),
            "latency": self._mean("latency_p95", present - HEALTH_WINDOW_SECONDS, present) / usual_ms
            if usual_ms > 0
            else math.nan,
            "waiting": self._mean("oldest_request_seconds", present - HEALTH_WINDOW_SECONDS, present),
            "saturation": max(
                (
                    self._mean(name, present - HEALTH_WINDOW_SECONDS, present) / limit
                    for name, limit in RESOURCE_LIMITS.items()
                ),
                key=_nan_as_lowest,
            ),
        }
        if math.isnan(measurements["errors"]) and measurements["waiting"] >= limits.LATE_REQUEST_SECONDS:
            measurements["availability"] = 0.0  # Requests are waiting, but none has completed.
        known_measurements = {name: value for name, value in measurements.items() if not math.isnan(value)}
        if known_measurements:
            known_measurements["anomalies"] = self.max_severity(expected=False)
        return compute_health(self._incident_detector.node or "recording", known_measurements)

    def max_severity(self, *, expected: bool = True) -> float:
        """Return the highest severity among the open anomalies, from 0 to 1.

        With `expected=False`, anomalies that a fault explains are ignored.
        """
        open_anomalies = [
            anomaly for anomaly in self.get_anomalies(self.analytics.present) if anomaly.closed_at is None
        ]
        return max((anomaly.severity for anomaly in open_anomalies if expected or not anomaly.expected), default=0.0)

    # ---- Helpers

    def _fault_intervals(self) -> list[TimeRange]:
        """Return the intervals in which the recorded faults were active."""
        present = self.analytics.present
        return [(fault.start, present if fault.end is None else fault.end) for fault in self.analytics.faults]

    def _cached_model(self, metric: str, horizon: int) -> CachedModel:
        """Return the model for a metric and horizon from the LRU cache, and create it if it is missing."""
        key = (metric, horizon)
        cached = self._models.pop(key, None) or CachedModel(horizon)
        self._models[key] = cached
        while len(self._models) > MAX_CACHED_MODELS:
            del self._models[next(iter(self._models))]
        return cached

    def clamp_start(self, start: float, end: float) -> float:
        """Return `start`, or the beginning of the recording if that is later. The result is not moved past `end`.

        Old data is kept only in coarse steps, so an earlier start would needlessly coarsen a short recording.

        Raises:
            UsageError: `start` or `end` is not a time in seconds since the epoch.
        """
        return max(_validate_timestamp(start), min(self.analytics.start_time, _validate_timestamp(end)))

    def finest_step(self, start: float) -> int:
        """Return the step of the finest resolution that still stores the time `start`."""
        age = self.analytics.present - start
        return next((ring.step for ring in RESOLUTIONS if age <= ring.step * ring.size + MINUTE), RESOLUTIONS[-1].step)

    def _forecast_history(self, metric: str) -> Series:
        """Return the completed, fault-free minutes of the last two days. Raise UsageError if there are too few."""
        end = self.analytics.complete_until(MINUTE)
        start = max(math.floor(self.analytics.start_time / MINUTE) * MINUTE, end - 2 * DAY)
        return require_forecast_history(
            metric, self.mask_faults(metric, self.analytics.series(metric, start, max(start, end), MINUTE, whole=True))
        )

    def mask_faults(self, metric: str, series: Series) -> Series:
        """Replace the readings that faults affected with gaps, so that a forecast does not learn from them.

        Gauges, such as disk usage, are returned unchanged: even if a fault filled the disk, the space is really in use.

        Raises:
            UsageError: Faults affected more than a third of the readings, or they affected the latest reading, from
                which a forecast would have to continue.
        """
        if metric in GAUGES:
            return series
        # These helpers ignore the faults within a given range. An empty range at infinity makes them use all faults.
        disturbances = find_disturbances(self._fault_intervals(), math.inf, math.inf)
        masked = mask_disturbances(series, disturbances, math.inf, math.inf)
        affected = np.isfinite(series.values) & np.isnan(masked.values)
        is_latest_affected = affected[-1:].any()
        if is_latest_affected or 3 * affected.sum() > len(affected):
            raise UsageError(
                f"cannot forecast {metric}: faults affected {affected.sum()} of {len(affected)} minutes; "
                "a forecast needs at least two thirds of the minutes, including the latest one, to be free of faults",
                hint="try again a few minutes after the last fault",
            )
        return masked

    def _evaluate_due_insights(self) -> None:
        """Compare the insights that have become due with the recorded values."""
        complete_until = self.analytics.complete_until(MINUTE)
        still_pending = []
        for insight in self._pending_insights:
            if insight.due_at + MINUTE > complete_until:
                still_pending.append(insight)
                continue
            values = self.analytics.series(
                insight.metric, insight.due_at, insight.due_at + MINUTE, MINUTE, whole=True
            ).values
            if len(values) and math.isfinite(values[0]):
                self._due_insights.append(with_outcome(insight, float(values[0])))
        self._pending_insights = still_pending

    def _mean(self, metric: str, start: float, end: float) -> float:
        values = self.analytics.series(metric, max(0.0, start), end, MINUTE).values
        finite = values[np.isfinite(values)]
        return float(finite.mean()) if len(finite) else math.nan

    def _error_ratio(self, start: float, end: float) -> float:
        """Return the fraction of all requests in a range that failed, or NaN if there were none."""
        requests, error_ratios = (
            self.analytics.series(metric, max(0.0, start), end, MINUTE).values for metric in ("requests", "error_ratio")
        )
        total = float(np.nansum(requests))
        return float(np.nansum(requests * error_ratios)) / total if total else math.nan

    def usual_latency(self) -> float:
        """Return the usual 95th percentile of latency in milliseconds, or NaN if it is unknown.

        This is the median over the day that ended `HEALTH_WINDOW_SECONDS` ago, excluding times with faults.
        """
        present = self.analytics.present
        minute = math.floor(present / MINUTE)
        if self._usual_latency_minute != minute:
            start = max(self.analytics.start_time, present - HEALTH_WINDOW_SECONDS - DAY)
            latency_series = self.analytics.series(
                "latency_p95", start, max(start, present - HEALTH_WINDOW_SECONDS), 5 * MINUTE
            )
            undisturbed = mask_disturbances(
                latency_series, find_disturbances(self._fault_intervals(), math.inf, math.inf), math.inf, math.inf
            ).values
            finite = undisturbed[np.isfinite(undisturbed)]
            self._usual_latency_ms = float(np.median(finite)) if len(finite) else math.nan
            self._usual_latency_minute = minute
        return self._usual_latency_ms


def _validate_timestamp(at: float) -> float:
    """Return `at` if it is in seconds since the epoch, and raise UsageError otherwise.

    A datetime or a time in milliseconds is rejected, since a query with it would silently find nothing.
    """
    try:
        is_valid = at < MAX_TIMESTAMP
    except TypeError:
        is_valid = False
    if not is_valid:
        raise UsageError(
            f"found the time {str(at)!r:.60}, expected seconds since the epoch",
            hint="convert a datetime with its `timestamp()` method",
        )
    return at


def to_metric_series(series: Series, start: float) -> MetricSeries:
    """Convert a series to its API type, with None for gaps. `start` is used only if the series is empty."""
    values = tuple(value if math.isfinite(value) else None for value in series.values.tolist())
    return MetricSeries(float(series.times[0]) if values else start, series.step, values)


def impacts_by_time(
    series_by_metric: Mapping[str, Series], start: float, end: float, disturbances: Sequence[TimeRange]
) -> list[Impact]:
    """Estimate each metric's impact by comparing the period from `start` to `end` with the time before and after it.

    Times within `disturbances` are excluded from the baseline. A metric is omitted if it has too few readings.
    """
    estimates = []
    for metric, series in series_by_metric.items():
        with contextlib.suppress(UsageError):
            masked = mask_disturbances(series, disturbances, start, end)
            estimates.append(impact_by_time(metric, "ms" if metric in LATENCY_METRICS else "", masked, start, end))
    return estimates


def require_forecast_history(metric: str, series: Series) -> Series:
    """Return a series of minutes if it is long enough to forecast from, and raise UsageError otherwise."""
    recorded_minutes = int(np.isfinite(series.values).sum())
    if recorded_minutes < MIN_FORECAST_MINUTES:
        raise UsageError(
            f"found {recorded_minutes} minutes of {metric}, but a forecast needs at least {MIN_FORECAST_MINUTES}",
            hint="try again when enough has been recorded",
        )
    return series


def _nan_as_lowest(value: float) -> float:
    return -math.inf if math.isnan(value) else value

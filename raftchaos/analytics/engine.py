"""`AdvancedAnalyticsEngine`, the facade for anomalies, trends, forecasts, impact and health of one recording.

A recording (`ChaosAnalytics`) stores the metrics at several resolutions, and keeps the finer ones for a shorter time.
This module selects the time range and the step to read, and passes the resulting series to the subpackages that do the
statistics.
"""

import contextlib
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.analyses import MIN_FORECAST_READINGS, MIN_FORECAST_STEP, decompose_metric, forecast_metric
from raftchaos.analytics.anomalies.drift import Degradation
from raftchaos.analytics.forecasts.decomposition import requested_periods
from raftchaos.analytics.health import compute_health, latency_factor, lowest_health, slowdown_factor
from raftchaos.analytics.history import History
from raftchaos.analytics.impact.baseline import baseline_start, find_other_faults, mask_other_faults
from raftchaos.analytics.impact.control_groups import ControlGroups
from raftchaos.analytics.impact.estimate import impact_by_control, impact_by_time
from raftchaos.analytics.incident_detector import IncidentDetector
from raftchaos.analytics.insights.recorded import RecordedInsights
from raftchaos.analytics.insights.tracker import InsightTracker
from raftchaos.analytics.recording.buckets import RESOLUTIONS, retention_seconds
from raftchaos.analytics.recording.events import MAX_TIMESTAMP
from raftchaos.analytics.recording.faults import KnownFault, TimeRange
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.analytics.results.recorded_metrics import (
    FULL_PERCENT,
    base_name,
    describe,
    parse_objectives,
    recorded_objectives,
    with_proxy,
)
from raftchaos.analytics.results.views import (
    Anomaly,
    Decomposition,
    Forecast,
    HealthScore,
    Impact,
    Insight,
    MetricSeries,
    Trend,
)
from raftchaos.analytics.series import Series
from raftchaos.analytics.trends.trend import find_trend
from raftchaos.common import limits
from raftchaos.common.errors import UsageError

MINUTE: Final = 60
HEALTH_WINDOW_SECONDS: Final = 300.0
"""The health score covers this much of the most recent data."""
DAY: Final = 86_400.0
DEFAULT_HORIZON_MINUTES: Final = 30
LATENCY_METRICS: Final = ("latency_p50", "latency_p95", "latency_p99")
DEFAULT_IMPACT_METRICS: Final = ("latency_p95", "error_ratio")
_TREND_HISTORY_STEPS: Final = 2880  # Two days of minutes, which can show a daily season.
_COMPARISON_SECONDS: Final = 3600  # Without a warning, the worst proxy is the one with the highest mean in this time.
_MAX_INSIGHT_AGE_SECONDS: Final = 60  # An insight is older only after a pause of the analyst, or in a library.
_MIN_BASELINE_SECONDS: Final = 600.0
_MIN_BASELINE_STEPS: Final = 15.0
_MAX_BASELINE_LOOKBACK_FACTOR: Final = 6
"""The search for a fault-free baseline goes back at most this many times the baseline's length."""


class ImpactWindow(NamedTuple):
    """The range around a task that is read to estimate its impact, in seconds since the epoch."""

    start: float
    end: float
    step: int
    other_faults: list[TimeRange]
    """The intervals that other faults may have affected."""


class AdvancedAnalyticsEngine:
    """Detects anomalies, finds trends, forecasts metrics and estimates impact in one recording.

    Times are in seconds since the epoch. Trends, decompositions, forecasts and insights leave out the traffic that
    registered faults affected, and report counts per minute.

    Each proxy is judged by itself. If there are several, an analysis of errors or latency without a label describes the
    worst of them, and names it in its result.

    The methods whose names begin with `plan_` read the recording, and return the slow rest of an analysis as a function
    that can be pickled and called in another process.
    """

    def __init__(
        self,
        analytics: ChaosAnalytics,
        node: str = "",
        *,
        objectives: Mapping[str, float] | None = None,
    ) -> None:
        """Create the engine of a recording.

        Args:
            analytics: The recording.
            node: The name of the node that recorded it, for use in the results.
            objectives: Upper limits for insights by metric, such as `{"latency_p95": 300}`. One without a label holds
                for each proxy.

        Raises:
            UsageError: An objective is invalid.
        """
        self.analytics = analytics
        self.control_groups = ControlGroups()
        """The last hour of request outcomes, split into requests that got a fault and those that did not."""
        self._incident_detector = IncidentDetector(analytics, node)
        self.affected_periods = self._incident_detector.affected_periods
        self.insight_tracker = InsightTracker()
        self.insights = RecordedInsights(
            self.insight_tracker, self.affected_periods, recorded_objectives(parse_objectives(objectives or {}))
        )
        """The current and past insights, and the reason why a metric has none."""
        self._usual_latency_by_proxy: dict[str | None, float] = {}
        # When the usual latency was last computed, in minutes since the epoch.
        self._usual_latency_minute = -1

    def register_faults(self, faults: Iterable[KnownFault]) -> None:
        """Register active or past faults, so that analyses leave them out and their anomalies count as expected.

        Only the most recent faults are kept.
        """
        self.analytics.faults.update(faults)

    # ---- Anomalies

    def get_anomalies(self, since: float) -> list[Anomaly]:
        """Return the anomalies that were open at `since` or later, in the order of their `urgency`.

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

    @property
    def has_analyzed(self) -> bool:
        """Whether a minute has been searched for anomalies. Until then, it means nothing that none was found."""
        return self.analyzed_until > self.analytics.start_time

    # ---- Trends and forecasts

    def series(self, metric: str, start: float, end: float, step: int | None = None) -> MetricSeries:
        """Return the recorded values of a metric, by default at the finest step that is still stored for `start`.

        Raises:
            NotFound: The metric is unknown.
            UsageError: The range or the step is invalid.
        """
        if step is None:
            start = self.clamp_start(start, end)
        return to_metric_series(
            self.analytics.series(metric, start, end, step or self.analytics.finest_step(start)), start
        )

    def history(self) -> History:
        """Return the recording without the traffic that the faults have affected so far."""
        return History.without_faults(self.affected_periods)

    def analyze_trend(
        self, metric: str, start: float, end: float, step: int | None = None, periods: Sequence[float] = ()
    ) -> Trend:
        """Return the trend of a metric. See `decompose` for the arguments, and `find_trend` for the method.

        Raises:
            NotFound: The metric is unknown. The error lists the known metrics.
            UsageError: The range is invalid, for example because it ends before it starts.
        """
        return self.plan_trend(metric, start, end, step, periods)()

    def plan_trend(
        self, metric: str, start: float, end: float, step: int | None = None, periods: Sequence[float] = ()
    ) -> Callable[[], Trend]:
        """Return a function that computes the result of `analyze_trend`."""
        history = self.history()
        metric = self._of_worst_proxy(metric, history)
        # A slope can be estimated across gaps of any length.
        series = history.prepare(metric, self.clamp_start(start, end), end, step, max_missing_share=1.0)
        if len(series):
            # Within a short range, the flank of a season looks like a trend. Earlier readings reveal the season.
            start = float(series.times[0])
            step = int(series.step)
            stored_since = self.analytics.present - retention_seconds(step)
            history_start = max(self.analytics.start_time, stored_since, series.end - _TREND_HISTORY_STEPS * step)
            series = history.prepare(metric, min(start, history_start), end, step, max_missing_share=1.0)
        return partial(
            find_trend, series, metric, requested_periods(series, periods), start, unit=describe(metric).unit
        )

    def decompose(
        self, metric: str, start: float, end: float, step: int | None = None, periods: Sequence[float] = ()
    ) -> Decomposition:
        """Split a metric into trend, seasons and remainder with STL or MSTL. Faults appear only in the remainder.

        Args:
            metric: The name of a recorded metric.
            start: The start of the range in seconds since the epoch.
            end: The end of the range. An incomplete last step is left out.
            step: Seconds per reading. By default it is chosen from the data.
            periods: The lengths of the seasons in seconds. By default they are detected.

        Raises:
            NotFound: The metric is unknown.
            UsageError: The series is too short; the message gives the length that is needed.
        """
        return self.plan_decomposition(metric, start, end, step, periods)()

    def plan_decomposition(
        self, metric: str, start: float, end: float, step: int | None = None, periods: Sequence[float] = ()
    ) -> Callable[[], Decomposition]:
        """Return a function that computes the result of `decompose`."""
        history = self.history()
        metric = self._of_worst_proxy(metric, history)
        series = history.prepare(metric, self.clamp_start(start, end), end, step)
        faults = [(since, until) for since, until in history.excluded_from(metric) if since < end]
        return partial(decompose_metric, describe(metric), series, history.raw(metric, series), periods, faults)

    def forecast(
        self,
        metric: str,
        horizon: int = DEFAULT_HORIZON_MINUTES,
        *,
        start: float | None = None,
        end: float | None = None,
        step: int | None = None,
        periods: Sequence[float] = (),
    ) -> Forecast:
        """Forecast what a metric would be without faults, for `horizon` minutes after `end`.

        A metric that has an insight gets the path behind it; see `current_forecast`. Otherwise, or if any other
        argument selects the history as for `decompose`, a model is fitted. Its default history is the last week.

        Raises:
            NotFound: The metric is unknown.
            UsageError: There are too few readings, they ended too long ago, or the horizon is invalid.
        """
        has_own_history = start is not None or end is not None or step is not None or periods
        current = None if has_own_history or horizon < 1 else self.current_forecast(metric, horizon)
        return current or self.plan_forecast(metric, horizon, start=start, end=end, step=step, periods=periods)()

    def current_forecast(self, metric: str, horizon: int) -> Forecast | None:
        """Return the next `horizon` minutes of the path behind a metric's insight, or None if it has none."""
        metric = self._of_worst_proxy(metric, self.history())
        series = self.insights.series_of(metric)
        if series is None or series.model is None:
            return None
        if abs(series.now() - series.refreshed_at) > _MAX_INSIGHT_AGE_SECONDS:
            self.insight_tracker.refresh(series)
        forecast = series.forecast(horizon * MINUTE)
        return forecast and replace(forecast, metric=metric)

    def plan_forecast(
        self,
        metric: str,
        horizon: int = DEFAULT_HORIZON_MINUTES,
        *,
        start: float | None = None,
        end: float | None = None,
        step: int | None = None,
        periods: Sequence[float] = (),
    ) -> Callable[[], Forecast]:
        """Return a function that computes the result of `forecast`."""
        if horizon < 1:
            raise UsageError(f"found a horizon of {horizon} minutes, expected at least 1")
        complete_until = max(0, self.analytics.complete_until(1))
        end = complete_until if end is None else min(_validate_timestamp(end), complete_until)
        start = self.clamp_start(end - limits.DECOMPOSITION_SECONDS if start is None else start, end)
        history = self.history()
        metric = self._of_worst_proxy(metric, history)
        series = history.prepare(metric, start, end, step, min_step=MIN_FORECAST_STEP)
        if series.reading_count < MIN_FORECAST_READINGS:
            raise UsageError(
                f"found {series.reading_count} readings of {metric} without faults, "
                f"but a forecast needs at least {MIN_FORECAST_READINGS}",
                hint="try again after five more minutes of readings",
            )
        if end - series.end > len(series) * series.step:
            raise UsageError(
                f"the last reading of {metric} without faults is {(end - series.end) / MINUTE:.0f} minutes old, "
                "which is longer than its whole history",
                hint="try again after five more minutes of readings",
            )
        own_limits = self.insights.limits_of_resource(metric, series)
        return partial(forecast_metric, describe(metric), series, end, horizon * MINUTE, periods, own_limits)

    def generate_insights(self) -> list[Insight]:
        """Compare the forecasts of traffic, errors, latency and resources with their limits, most urgent first.

        Metrics with too little data are omitted; `insights.missing` gives the reasons.
        """
        self.insights.begin_round()
        self.insight_tracker.run_fits()
        self.insights.end_round()
        return self.insights.current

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
        least ten minutes. The step is five or ten seconds, unless only coarser data is still stored. If there are
        several proxies, this comparison is made for each of them.

        Times at which unrelated faults were active are excluded from the comparison. These times come from the
        recording and from the `faults` argument, which lists the intervals of faults on other nodes. A metric is
        omitted if it has no readings in the baseline, or none during the task's faults.
        """
        groups = self.control_groups.between(start, end)
        if groups is not None:
            return [impact for impact in impact_by_control(*groups, seed=int(start)) if impact.metric in metrics]
        window = self.impact_window(start, end, faults)
        series_by_metric = {
            name: self.analytics.series(name, window.start, window.end, window.step)
            for metric in metrics
            for name in self._by_proxy(metric)
        }
        return impacts_by_time(series_by_metric, start, end, window.other_faults)

    def impact_window(self, start: float, end: float, faults: Iterable[TimeRange]) -> ImpactWindow:
        """Choose the range and the step for estimating the impact of faults from `start` to `end`."""
        other_faults = find_other_faults(
            [
                *self.analytics.faults.intervals(self.analytics.present),
                *((fault_start, fault_end) for fault_start, fault_end in faults),
            ],
            start,
            end,
        )
        stored_step = self.analytics.finest_step(start - max(_MIN_BASELINE_SECONDS, end - start))
        # A short task needs a finer step, so that whole steps fit between its start and its end.
        step = max(5 if end - start < MINUTE else 10, stored_step)
        baseline_seconds = max(_MIN_BASELINE_SECONDS, end - start, _MIN_BASELINE_STEPS * step)
        ring_size = next(ring.size for ring in RESOLUTIONS if ring.step == stored_step)
        stored_seconds_before_start = stored_step * ring_size - (self.analytics.present - start)
        max_lookback_seconds = max(
            baseline_seconds, min(_MAX_BASELINE_LOOKBACK_FACTOR * baseline_seconds, stored_seconds_before_start)
        )
        window_start = baseline_start(other_faults, start, baseline_seconds, max_lookback_seconds)
        return ImpactWindow(window_start, end + baseline_seconds, step, other_faults)

    # ---- Health

    def calculate_health_score(self) -> HealthScore | None:
        """Return the health score of the worst proxy in the last five minutes, or None if nothing was recorded.

        The score (see `raftchaos.analytics.health`) uses errors, latency, the age of the oldest unanswered request,
        resource saturation, anomalies and a lasting slowdown. Unlike the score that a peer computes for itself, it does
        not cover whether fault targets are reachable or whether faults could be reverted.
        """
        return lowest_health(self._health_of(proxy) for proxy in self.analytics.traffic_sources() or [None])

    def _health_of(self, proxy: str | None) -> HealthScore | None:
        present = self.analytics.present
        latency_ms = self._mean(with_proxy("latency_p95", proxy), present - HEALTH_WINDOW_SECONDS, present)
        measurements = {
            "errors": self._error_ratio(proxy, present - HEALTH_WINDOW_SECONDS, present),
            "latency": latency_factor(latency_ms, self.usual_latency(proxy)),
            "waiting": self._mean("oldest_request_seconds", present - HEALTH_WINDOW_SECONDS, present),
            "saturation": max(
                (
                    self._mean(name, present - HEALTH_WINDOW_SECONDS, present) / FULL_PERCENT
                    for name in self.analytics.resources()
                ),
                key=_nan_as_lowest,
            ),
        }
        has_no_response = math.isnan(self._error_ratio(None, present - HEALTH_WINDOW_SECONDS, present))
        if has_no_response and measurements["waiting"] >= limits.LATE_REQUEST_SECONDS:
            measurements["availability"] = 0.0  # Requests are waiting, but none has completed.
        known_measurements = {name: value for name, value in measurements.items() if not math.isnan(value)}
        if known_measurements:
            severity = self.max_severity(expected=False)
            known_measurements["anomalies"] = severity if self.has_analyzed else math.nan
            known_measurements["slowdown"] = self.slowdown(proxy)
        return compute_health(self._incident_detector.node or "recording", known_measurements, proxy)

    def slowdown(self, proxy: str | None = None) -> float:
        """Return the factor of a lasting rise in a proxy's latency that no fault explains, or 1 if there is none.

        An anomaly or a current warning confirms a rise. The warning usually comes first. `proxy` is one of the
        recording's `traffic_sources`.
        """
        factors = [
            slowdown_factor(insight.current, insight.usual)
            for insight in self.insights.current
            if insight.metric == with_proxy("latency_p95", proxy)
            and insight.status.is_warning
            and self.analytics.present - insight.made_at <= HEALTH_WINDOW_SECONDS
        ]
        if degradation := self._latency_degradation(proxy):
            factors.append(slowdown_factor(degradation.level, degradation.usual))
        return max(factors, default=1.0)

    def max_severity(self, *, expected: bool = True) -> float:
        """Return the highest severity among the open anomalies, from 0 to 1.

        With `expected=False`, anomalies that a fault explains are ignored.
        """
        open_anomalies = [
            anomaly for anomaly in self.get_anomalies(self.analytics.present) if anomaly.closed_at is None
        ]
        return max((anomaly.severity for anomaly in open_anomalies if expected or not anomaly.expected), default=0.0)

    # ---- Helpers

    def clamp_start(self, start: float, end: float) -> float:
        """Return `start`, or the beginning of the recording if that is later. The result is not moved past `end`.

        Old data is kept only in coarse steps, so an earlier start would needlessly coarsen a short recording.

        Raises:
            UsageError: `start` or `end` is not a time in seconds since the epoch.
        """
        return max(_validate_timestamp(start), min(self.analytics.start_time, _validate_timestamp(end)))

    def _by_proxy(self, metric: str) -> list[str]:
        """Return a metric for each proxy if it would mix the errors or latencies of several, or else itself."""
        proxies = self.analytics.proxies()
        if len(proxies) > 1 and metric in ("error_ratio", *LATENCY_METRICS):
            return [with_proxy(metric, proxy) for proxy in proxies]
        return [metric]

    def _of_worst_proxy(self, metric: str, history: History) -> str:
        """Narrow a metric that mixes proxies to the one with the worst warning, or else the highest recent values."""
        candidates = self._by_proxy(metric)
        if len(candidates) == 1:
            return metric
        for insight in self.insights.current:
            if insight.status.is_warning and insight.metric in candidates:
                return insight.metric
        present = self.analytics.present

        def recent_mean(candidate: str) -> float:
            readings = history.read(candidate, max(0.0, present - _COMPARISON_SECONDS), present, MINUTE).readings
            return float(readings.mean()) if len(readings) else -math.inf

        return max(candidates, key=recent_mean)

    def _latency_degradation(self, proxy: str | None) -> Degradation | None:
        self._incident_detector.advance()
        return self._incident_detector.latency_degradation(proxy)

    def _mean(self, metric: str, start: float, end: float) -> float:
        values = self.analytics.series(metric, max(0.0, start), end, MINUTE).values
        finite = values[np.isfinite(values)]
        return float(finite.mean()) if len(finite) else math.nan

    def _error_ratio(self, proxy: str | None, start: float, end: float) -> float:
        """Return the fraction of a proxy's requests in a range that failed, or NaN if there were none."""
        requests, error_ratios = (
            self.analytics.series(with_proxy(metric, proxy), max(0.0, start), end, MINUTE).values
            for metric in ("requests", "error_ratio")
        )
        total = float(np.nansum(requests))
        return float(np.nansum(requests * error_ratios)) / total if total else math.nan

    def usual_latency(self, proxy: str | None = None) -> float:
        """Return the usual 95th percentile of a proxy's latency in milliseconds, or NaN if it is unknown.

        This is the median over the day that ended `HEALTH_WINDOW_SECONDS` ago, excluding times with faults. During
        a lasting rise, which that median would follow, it is the latency before the rise.
        """
        degradation = self._latency_degradation(proxy)
        if degradation is not None:
            return degradation.usual
        present = self.analytics.present
        minute = math.floor(present / MINUTE)
        if self._usual_latency_minute != minute:
            self._usual_latency_by_proxy.clear()
            self._usual_latency_minute = minute
        if proxy not in self._usual_latency_by_proxy:
            start = max(self.analytics.start_time, present - HEALTH_WINDOW_SECONDS - DAY)
            end = max(start, present - HEALTH_WINDOW_SECONDS)
            excluded = self.affected_periods.measure()
            # In a short recording, a longer step would reach into the time that is being judged.
            step = MINUTE if end - start < 60 * MINUTE else 5 * MINUTE
            readings = self.analytics.series(
                with_proxy("latency_p95", proxy), start, end, step, excluded=excluded
            ).readings
            self._usual_latency_by_proxy[proxy] = float(np.median(readings)) if len(readings) else math.nan
        return self._usual_latency_by_proxy[proxy]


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
    values = series.optional_values()
    return MetricSeries(float(series.times[0]) if values else start, series.step, values)


def impacts_by_time(
    series_by_metric: Mapping[str, Series], start: float, end: float, other_faults: Sequence[TimeRange]
) -> list[Impact]:
    """Estimate each metric's impact by comparing the period from `start` to `end` with the time before and after it.

    Times within `other_faults` are excluded from the baseline. A metric is omitted if it has too few readings.
    """
    estimates = []
    for metric, series in series_by_metric.items():
        with contextlib.suppress(UsageError):
            masked = mask_other_faults(series, other_faults, start, end)
            estimates.append(
                impact_by_time(metric, "ms" if base_name(metric) in LATENCY_METRICS else "", masked, start, end)
            )
    return estimates


def _nan_as_lowest(value: float) -> float:
    return -math.inf if math.isnan(value) else value

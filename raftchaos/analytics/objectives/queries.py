"""Answers a user's request for the values, trend, decomposition or forecast of one series of an objective."""

import math
from collections.abc import Callable, Sequence
from functools import partial

import numpy as np

from raftchaos.analytics.analyses import decompose_metric, forecast_metric
from raftchaos.analytics.engine import MINUTE, to_metric_series
from raftchaos.analytics.forecasts.decomposition import requested_periods
from raftchaos.analytics.forecasts.preparation import MIN_READINGS
from raftchaos.analytics.history import recent_part
from raftchaos.analytics.objectives.assigned import TrackedObjective
from raftchaos.analytics.objectives.objective_series import ObjectiveSeries
from raftchaos.analytics.objectives.readings import at_step, usable_part
from raftchaos.analytics.results.metric_descriptor import MetricDescriptor
from raftchaos.analytics.results.objectives import select_series
from raftchaos.analytics.results.views import Decomposition, Forecast, MetricSeries, Trend
from raftchaos.analytics.series import Series
from raftchaos.analytics.trends.trend import find_trend
from raftchaos.common.errors import UsageError


class ObjectiveQueries:
    """The counterparts of the methods of `AdvancedAnalyticsEngine` with the same names, for one objective.

    A `metric` needs only as many labels as select one series. All methods raise NotFound if it selects none, and
    UsageError if it selects several. The analyses also raise it for a short series, and all but the decomposition for
    a stale one.
    """

    def __init__(self, objective: TrackedObjective) -> None:
        self._objective = objective

    def series(self, metric: str, start: float, end: float, step: int | None = None) -> MetricSeries:
        """Return the readings of a series, including those that faults affected."""
        readings = self._find(metric).readings.since(start).between(start, end)
        return to_metric_series(at_step(readings, step), start)

    def plan_trend(
        self, metric: str, start: float, end: float, step: int | None = None, periods: Sequence[float] = ()
    ) -> Callable[[], Trend]:
        """Return a function that finds the trend from `start` to `end`."""
        tracked = self._find(metric)
        # Within a short range, the flank of a season looks like a trend. Earlier readings reveal the season.
        _check_current(tracked, end)
        series = self._fault_free(tracked, -math.inf, end, step)
        if series.between(start, end).reading_count < MIN_READINGS:
            series = self._fault_free(tracked, start, end, step)
        return partial(
            find_trend,
            series,
            tracked.metric,
            requested_periods(series, periods),
            start,
            unit=tracked.descriptor().unit,
        )

    def plan_decomposition(
        self, metric: str, start: float, end: float, step: int | None = None, periods: Sequence[float] = ()
    ) -> Callable[[], Decomposition]:
        """Return a function that splits the series into trend, seasons and remainder."""
        tracked = self._find(metric)
        series = self._fault_free(tracked, start, end, step)
        if self._objective.query.objective.is_countdown:
            return partial(_decompose_countdown, tracked.descriptor(), series)
        raw = at_step(tracked.readings.since(start).between(start, end), int(series.step))
        faults = sorted(
            (fault.start, end if fault.end is None else fault.end)
            for fault in tracked.fault_periods.faults
            if fault.start < end
        )
        return partial(decompose_metric, tracked.descriptor(), series, raw, periods, faults)

    def current_forecast(self, metric: str, horizon: int) -> Forecast | None:
        """Return the next `horizon` minutes of the path behind a series' insight, or None if it has none."""
        return self._find(metric).forecast(horizon * MINUTE)

    def plan_forecast(
        self,
        metric: str,
        horizon: int,
        *,
        start: float,
        end: float,
        step: int | None = None,
        periods: Sequence[float] = (),
    ) -> Callable[[], Forecast]:
        """Return a function that forecasts the `horizon` minutes after `end`."""
        tracked = self._find(metric)
        _check_current(tracked, end)
        series = self._fault_free(tracked, start, end, step)
        return partial(forecast_metric, tracked.descriptor(), series, end, horizon * MINUTE, periods, tracked.limits)

    def _find(self, metric: str) -> ObjectiveSeries:
        by_name = {series.metric: series for series in self._objective.active_series}
        names = select_series(metric, list(by_name))
        if len(names) > 1:
            raise UsageError(
                f"found {len(names)} series for {metric}, expected one", hint=f"add labels, as in '{names[0]}'"
            )
        return by_name[names[0]]

    def _fault_free(self, tracked: ObjectiveSeries, start: float, end: float, step: int | None) -> Series:
        if not self._objective.query.history_count:
            raise UsageError(f"the history of {tracked.metric} is still being fetched", hint="try again in a minute")
        raw = tracked.readings.since(start).between(start, end)
        fault_free = tracked.fault_periods.removed_from(raw)
        series = usable_part(fault_free) if step is None else recent_part(at_step(fault_free, step))
        if series.reading_count < MIN_READINGS:
            raise UsageError(
                f"found {series.reading_count} readings of {tracked.metric} without faults, "
                f"expected at least {MIN_READINGS}",
                hint="if the series is new, wait, or analyze its query with --prometheus URL; "
                "otherwise, use a longer time range or a shorter step",
            )
        return series


def _check_current(tracked: ObjectiveSeries, end: float) -> None:
    """Raise `UsageError` for a stale series, since its trend or its forecast would be taken for the present one."""
    if tracked.is_stale(end):
        age_minutes = (end - tracked.readings.newest_at) / MINUTE
        raise UsageError(
            f"{tracked.metric} is stale: its last reading is {age_minutes:.0f} minutes old",
            hint="`raftchaos analytics insights` says why",
        )


def _decompose_countdown(metric: MetricDescriptor, series: Series) -> Decomposition:
    """Return a countdown as its own trend. A search for seasons would find only the rounding of its readings."""
    observed = series.optional_values()
    trend = np.interp(series.times, series.times[np.isfinite(series.values)], series.readings)
    return Decomposition(
        metric=metric.name,
        start=float(series.times[0]),
        step_seconds=series.step,
        observed=observed,
        trend=tuple(trend.tolist()),
        seasons=(),
        remainder=tuple(None if value is None else 0.0 for value in observed),
        unit=metric.unit,
    )

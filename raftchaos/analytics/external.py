"""Analyzes readings that come from outside a recording, such as a file or Prometheus, and keeps their calendar.

Months and years differ in length, but the statistics need equal steps. Monthly, quarterly and yearly readings are
therefore analyzed on a grid of average months, and the times in the results are converted back to dates.
"""

import math
from calendar import monthrange
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final, NamedTuple

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.anomalies.retrospective import find_anomalies
from raftchaos.analytics.forecasts.decomposition import decompose, requested_periods
from raftchaos.analytics.forecasts.imputation import resample
from raftchaos.analytics.forecasts.model import MAX_HORIZON, fit_model
from raftchaos.analytics.forecasts.preparation import MIN_READINGS, prepare, trim_gaps
from raftchaos.analytics.forecasts.results import UNBOUNDED, to_decomposition, to_forecast, with_depletion
from raftchaos.analytics.forecasts.wording import duration
from raftchaos.analytics.results.views import MONTH_SECONDS, Decomposition, Forecast, Limit, SeriesAnomaly, Trend
from raftchaos.analytics.series import Series
from raftchaos.analytics.trends.trend import find_trend
from raftchaos.common.errors import UsageError

_MONTH_TOLERANCE: Final = 0.1  # In months. A calendar month begins within three days of an average one.
_LAST_FORECAST_TIME: Final = datetime(9000, 1, 1, tzinfo=UTC).timestamp()  # Dates end with the year 9999.
_DEFAULT_HORIZON_SHARE: Final = 1 / 7  # A week of readings gives a forecast of a day.
_DAY: Final = 86_400
_COARSER_STEPS: Final = (60, 300, 900, 3_600, 21_600, _DAY)  # Each divides a day, so that seasons are whole steps.
_ENDED_AFTER_STEPS: Final = 3
_ENDED_AFTER_SECONDS: Final = 600.0  # Readings may arrive some minutes late, however short their step is.


class AnomalySearch(NamedTuple):
    """The important and the minor incidents of a series, and how much was searched."""

    anomalies: list[SeriesAnomaly]
    step_count: int
    step_seconds: float
    unit: str = ""


def recorded_anomalies(decomposition: Decomposition, periods: Sequence[float]) -> AnomalySearch:
    """Search the readings that a peer has returned. `periods` are in seconds. Raises UsageError if they are too few."""
    series = Series.regular(decomposition.start, decomposition.step_seconds, np.array(decomposition.observed, float))
    period_steps = requested_periods(series, periods) or ()
    anomalies = find_anomalies(series, decomposition.fault_periods, period_steps, with_minor=True)
    return AnomalySearch(anomalies, len(series), series.step, decomposition.unit)


class ExternalSeries:
    """A named series of readings. `periods` are the lengths of its seasons in seconds; by default they are detected.

    All methods raise UsageError if the series is too short, has too many gaps, or does not fit the periods.
    """

    def __init__(
        self, name: str, readings: Sequence[tuple[float, float]], step: float | None, periods: Sequence[float]
    ) -> None:
        """Put the `readings`, pairs of a time and a value, on a grid of `step` seconds; see `resample`."""
        times = [time for time, _ in readings]
        self.name = name
        self.last_reading_at = max((time for time, value in readings if math.isfinite(value)), default=-math.inf)
        self._first_time = min(times, default=0.0)
        months = (np.array(times) - self._first_time) / MONTH_SECONDS
        whole_months = np.round(months).astype(int)
        has_one_time_per_month = len(set(whole_months)) == len(set(times)) > 1
        self._is_monthly = has_one_time_per_month and bool(np.abs(months - whole_months).max() < _MONTH_TOLERANCE)
        if self._is_monthly:
            # The latest day is 31 for readings at the end of each month.
            self._day_of_month = max(datetime.fromtimestamp(time, UTC).day for time in times)
            self._times_by_month = dict(zip(whole_months.tolist(), times, strict=True))
            times = (self._first_time + MONTH_SECONDS * whole_months).tolist()
        self._series = resample(times, [value for _, value in readings], step)
        self._period_seconds = periods

    @property
    def _periods(self) -> list[int] | None:
        return requested_periods(self._series, self._period_seconds)

    @property
    def _bounds(self) -> tuple[float, float]:
        """The values that the series can have. Without negative readings, it gets no negative estimates."""
        return UNBOUNDED if (self._series.readings < 0).any() else (0.0, math.inf)

    def has_ended(self, present: float) -> bool:
        """Return whether several readings are overdue at the time `present`."""
        return present - self.last_reading_at > max(_ENDED_AFTER_STEPS * self._series.step, _ENDED_AFTER_SECONDS)

    def anomalies(self) -> AnomalySearch:
        """Return the ranked incidents of the series."""
        periods: Sequence[int] = self._periods or ()
        if not periods and self._series.step >= _DAY:  # The default seasons, a day and a week, do not suit such steps.
            periods = prepare(trim_gaps(self._series)).periods
        anomalies = [
            replace(
                anomaly,
                start=self._calendar_time(anomaly.start),
                end=None if anomaly.end is None else self._calendar_time(anomaly.end),
            )
            for anomaly in find_anomalies(self._series, periods=periods, with_minor=True)
        ]
        return AnomalySearch(anomalies, len(self._series), self._series.step)

    def decompose(self) -> Decomposition:
        """Split the series into trend, seasons and remainder."""
        result = to_decomposition(self.name, decompose(self._series, self._periods), self._bounds)
        if not self._is_monthly:
            return result
        times = tuple(map(self._calendar_time, result.step_times()))
        return replace(result, start=times[0], times=times)

    def trend(self) -> Trend:
        """Return the direction and the rate of the series' change."""
        if self._series.reading_count < MIN_READINGS:
            raise UsageError(
                f"the series is too short: it has {self._series.reading_count} readings, "
                f"and at least {MIN_READINGS} are needed",
                hint="use a longer time range or a shorter step",
            )
        trend = find_trend(self._series, self.name, self._periods)
        changes = tuple(replace(change, at=self._calendar_time(change.at)) for change in trend.change_points)
        since = None if trend.since is None else self._calendar_time(trend.since)
        return replace(trend, since=since, change_points=changes)

    def forecast(self, seconds: float | None, limits: Sequence[Limit] = ()) -> Forecast:
        """Forecast the `seconds` after the last reading, as for a resource if it builds up to one of the `limits`."""
        series = self._series if seconds is None else self._series_for_horizon(seconds)
        if seconds is None:
            horizon = min(MAX_HORIZON, max(1, round(_DEFAULT_HORIZON_SHARE * len(self._series))))
        else:
            horizon = round(seconds / series.step)
            if horizon < 1:
                raise UsageError(
                    f"found a horizon of {duration(seconds)}, "
                    f"expected at least one step of {duration(self._series.step)}",
                    hint="give --horizon with a unit, such as 24h, 30d or 12mo",
                )
        model = fit_model(series, horizon, requested_periods(series, self._period_seconds))
        forecast = to_forecast(self.name, model, model.predict(horizon), self._bounds)
        forecast = with_depletion(forecast, model, series, limits, self._bounds)
        if forecast.points[-1].at > _LAST_FORECAST_TIME:
            raise UsageError("the forecast would end after the year 9000", hint="use a shorter --horizon")
        points = tuple(replace(point, at=self._calendar_time(point.at)) for point in forecast.points)
        notes = list(forecast.notes)
        if series is not self._series:
            notes.append(f"For this horizon, the readings were averaged over {duration(series.step)}.")
        if len(points) > len(series):
            history = duration(len(series) * series.step)
            notes.append(f"The horizon is longer than the history of {history}, so the intervals may be too narrow.")
        return replace(forecast, points=points, notes=tuple(notes))

    def _series_for_horizon(self, seconds: float) -> Series:
        """Return the series at a step with which a model can look `seconds` ahead."""
        series = self._series
        if seconds <= MAX_HORIZON * series.step:
            return series
        step = next((step for step in _COARSER_STEPS if seconds <= MAX_HORIZON * step), None)
        if step is None or len(series) * series.step < MIN_READINGS * step:
            raise UsageError(
                f"the series is too short for a horizon of {duration(seconds)}",
                hint="use a shorter --horizon or a longer time range",
            )
        return resample(series.times.tolist(), series.values.tolist(), step)

    def _calendar_time(self, grid_time: float) -> float:
        if not self._is_monthly:
            return grid_time
        months = round((grid_time - self._first_time) / MONTH_SECONDS)
        if months in self._times_by_month:
            return float(self._times_by_month[months])
        first = datetime.fromtimestamp(self._first_time, UTC)
        year, month_index = divmod(12 * first.year + first.month - 1 + months, 12)
        _, days_in_month = monthrange(year, month_index + 1)
        return first.replace(year=year, month=month_index + 1, day=min(self._day_of_month, days_in_month)).timestamp()

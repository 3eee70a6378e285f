"""Analyzes readings that come from outside a recording, such as a file or Prometheus, and keeps their calendar.

Months and years differ in length, but the statistics need equal steps. Monthly, quarterly and yearly readings are
therefore analyzed on a grid of average months, and the times in the results are converted back to dates.
"""

from __future__ import annotations

import math
from calendar import monthrange
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.forecasts.decomposition import decompose, requested_periods
from raftchaos.analytics.forecasts.imputation import resample
from raftchaos.analytics.forecasts.model import MAX_HORIZON, fit_model
from raftchaos.analytics.forecasts.preparation import MIN_READINGS
from raftchaos.analytics.forecasts.results import UNBOUNDED, to_decomposition, to_forecast
from raftchaos.analytics.forecasts.wording import duration
from raftchaos.analytics.results.views import MONTH_SECONDS, Decomposition, Forecast, Trend
from raftchaos.analytics.trends.trend import find_trend
from raftchaos.common.errors import UsageError

_MONTH_TOLERANCE: Final = 0.1  # In months. A calendar month begins within three days of an average one.
_LAST_FORECAST_TIME: Final = datetime(9000, 1, 1, tzinfo=UTC).timestamp()  # Dates end with the year 9999.
_DEFAULT_HORIZON_SHARE: Final = 1 / 7  # A week of readings gives a forecast of a day.


class ExternalSeries:
    """A named series of readings. `periods` are the lengths of its seasons in seconds; by default they are detected.

    All methods raise UsageError if the series is too short, has too many gaps, or does not fit the periods.
    """

    def __init__(
        self, name: str, readings: Sequence[tuple[float, float]], step: float | None, periods: Sequence[float]
    ) -> None:
        """Put the `readings`, pairs of a time and a value, on a grid of `step` seconds; see `resample`."""
        times = [time for time, _ in readings]
        self._name = name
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
        self._periods = requested_periods(self._series, periods)

    def decompose(self) -> Decomposition:
        """Split the series into trend, seasons and remainder."""
        result = to_decomposition(self._name, decompose(self._series, self._periods))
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
        trend = find_trend(self._series, self._name, self._periods)
        changes = tuple(replace(change, at=self._calendar_time(change.at)) for change in trend.change_points)
        since = None if trend.since is None else self._calendar_time(trend.since)
        return replace(trend, since=since, change_points=changes)

    def forecast(self, seconds: float | None) -> Forecast:
        """Forecast the `seconds` after the last reading. A series without negative readings gets no negative values."""
        if seconds is None:
            horizon = min(MAX_HORIZON, max(1, round(_DEFAULT_HORIZON_SHARE * len(self._series))))
        else:
            horizon = round(seconds / self._series.step)
            if horizon < 1:
                raise UsageError(
                    f"found a horizon of {duration(seconds)}, "
                    f"expected at least one step of {duration(self._series.step)}",
                    hint="give --horizon with a unit, such as 24h, 30d or 12mo",
                )
        model = fit_model(self._series, horizon, self._periods)
        bounds = (0.0, math.inf) if self._series.readings.min() >= 0 else UNBOUNDED
        forecast = to_forecast(self._name, model, model.predict(horizon), bounds)
        if forecast.points[-1].at > _LAST_FORECAST_TIME:
            raise UsageError("the forecast would end after the year 9000", hint="use a shorter --horizon")
        points = tuple(replace(point, at=self._calendar_time(point.at)) for point in forecast.points)
        return replace(forecast, points=points)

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

"""Estimates seasons as the median of the latest cycles, and selects those that win a backtest.

A *profile* is one cycle of such a season. Unlike the weighted mean of STL, a median needs no search for outliers, and
takes so little time that it can be estimated again at every origin of a backtest.
"""

import itertools
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np
lazy from scipy.ndimage import median_filter, uniform_filter1d

from raftchaos.analytics.forecasts.blocks import blocks, row_medians
from raftchaos.analytics.forecasts.seasonality import interpolated
from raftchaos.analytics.regression.significance import average_ranks
from raftchaos.analytics.series import Floats

_CYCLES: Final = 7  # of a daily season, so that each day of the week counts once
_SHORT_SEASON_DAYS: Final = 2  # a short season uses all cycles of this many days
_WEEK_DAYS: Final = 7
_MIN_TESTED_DAYS: Final = 2  # after the first week, before a weekly season is tried
_MAX_ERROR_RATIO: Final = 0.98  # of a backtest with a season to the best one with fewer or smoother seasons
_MIN_CORRELATION: Final = 0.3  # for a lag to be tried as a period
_MIN_OTHER_CYCLES: Final = 4  # of a period outside the calendar
_SHARP_DETAIL: Final = 8.0  # smoothing keeps what is this many times as large as the mean detail, such as a nightly job
_INCIDENT_SHARE: Final = 0.05  # a briefer extreme that only one cycle shows is not repeated; eight hours of a week
_NEGLIGIBLE_ERROR: Final = 0.05  # of the mean error; keeps one perfect forecast from deciding a geometric mean


class SeasonShape(NamedTuple):
    """A candidate season. Both lengths are in steps."""

    period: int
    smoothing: int = 1
    """The width of the running median that is applied to the profile."""


@dataclass(frozen=True, eq=False, kw_only=True)
class SeasonEstimator:
    """A series without drift and its smooth trend, both of shape (n,), with the steps in an hour and in a day."""

    values: Floats
    trend: Floats
    hour: int
    day: int

    def seasons(self, shapes: Sequence[SeasonShape], origin: int, horizon: int) -> dict[int, Floats]:
        """Estimate each season from the readings before `origin`. Return it by period, of shape (origin + horizon,)."""
        remaining = self.values[:origin]
        seasons = {}
        for shape in shapes:
            steps = max(_CYCLES * shape.period, _SHORT_SEASON_DAYS * self.day)
            profile = _profile(remaining[-steps:] - self._level(remaining, shape.period)[-steps:], shape)
            seasons[shape.period] = profile[np.arange(-origin, horizon) % shape.period]
            remaining = remaining - seasons[shape.period][:origin]
        return seasons

    def select(self, origins: Sequence[int], periods: Sequence[int] | None) -> tuple[SeasonShape, ...]:
        """Return the seasons that best predict the day after each origin, shortest first.

        `periods` are the candidates in steps. By default they are an hour, a day, a week and the most correlated lag.
        """
        best: tuple[SeasonShape, ...] = ()
        errors = self._errors(best, origins)
        if not errors.any():
            return best
        negligible = _NEGLIGIBLE_ERROR * errors.mean(axis=0).min()

        def score(errors: Floats) -> float:
            return float(np.exp(np.log(errors + negligible + np.finfo(float).tiny).mean(axis=0).min()))

        best_score = score(errors)
        for period in self._candidate_periods() if periods is None else sorted(set(periods), reverse=True):
            for shapes in self._extensions(best, period):
                candidate_score = score(self._errors(shapes, origins))
                if candidate_score < _MAX_ERROR_RATIO * best_score:
                    best = shapes
                    best_score = candidate_score
        return best

    def _extensions(self, shapes: tuple[SeasonShape, ...], period: int) -> list[tuple[SeasonShape, ...]]:
        """Return the ways to add a period. A shorter season may replace a longer one, or only its fine detail."""
        smoothing = self.hour // 2 * 2 + 1
        shorter = [shape for shape in shapes if shape.period < period]
        longer = [shape for shape in shapes if shape.period > period]
        smoothed = [SeasonShape(shape.period, smoothing) for shape in longer]
        widths = (smoothing, 1) if period >= self.day else (1,)
        is_part_of_longer = all(shape.period % period == 0 for shape in longer)
        options = itertools.product(widths, ([], smoothed) if is_part_of_longer else ([], longer))
        return list(dict.fromkeys((*shorter, SeasonShape(period, width), *rest) for width, rest in options))

    def _level(self, values: Floats, period: int) -> Floats:
        """Return the level around which a season is measured. It follows whatever is slower than the season."""
        trend = self.trend[: len(values)]
        if period < self.day:
            return np.asarray(uniform_filter1d(interpolated(values), period))
        return trend if period == self.day else np.full(len(trend), np.median(trend))

    def _errors(self, shapes: Sequence[SeasonShape], origins: Sequence[int]) -> Floats:
        """Return the error from each origin; shape (origins, 2).

        It is the mean absolute error plus the root mean square error, without which a brief job would not count.
        The columns take the last hour and the last day as the level, in place of ARIMA, which would take too long.
        """
        errors = np.zeros((len(origins), 2))
        for row, origin in enumerate(origins):
            values = self.values[: origin + self.day]
            adjusted = values - sum(self.seasons(shapes, origin, len(values) - origin).values())
            past, future = (part[np.isfinite(part)] for part in (adjusted[:origin], adjusted[origin:]))
            distances = np.abs(future - [[np.median(past[-steps:])] for steps in (self.hour, self.day)])
            errors[row] = distances.mean(axis=1) + np.sqrt((distances**2).mean(axis=1))
        return errors

    def _candidate_periods(self) -> list[int]:
        periods = [self.day, self._most_correlated_lag(), self.hour]
        if len(self.values) >= (_WEEK_DAYS + _MIN_TESTED_DAYS) * self.day:
            periods.append(_WEEK_DAYS * self.day)
        return [period for period in dict.fromkeys(periods) if period is not None and period > 1]

    def _most_correlated_lag(self) -> int | None:
        """Return the highest peak of the rank autocorrelation, unless it is weak or about a whole number of days."""
        filled = interpolated(self.values)
        ranks = average_ranks(filled - uniform_filter1d(filled, 2 * self.day))
        power = np.abs(np.fft.rfft(ranks - ranks.mean(), 2 * len(ranks))) ** 2
        covariances = np.fft.irfft(power)[: len(ranks) // _MIN_OTHER_CYCLES]
        first_negative = int(np.argmax(covariances < 0))
        lag = first_negative + int(np.argmax(covariances[first_negative:]))
        is_whole_days = abs(lag - self.day * max(1, round(lag / self.day))) <= self.hour
        if not first_negative or is_whole_days or covariances[lag] < _MIN_CORRELATION * covariances[0]:
            return None
        return lag


def _profile(deviations: Floats, shape: SeasonShape) -> Floats:
    """Return the median cycle of the deviations from a level, beginning with the phase that follows them."""
    if len(deviations) < shape.period or np.isnan(deviations).all():
        return np.zeros(shape.period)
    by_phase = blocks(np.append(np.full(-len(deviations) % shape.period, np.nan), deviations), shape.period).T
    # The median of two readings would repeat half of an incident. With 0, it keeps only what both show.
    counts = np.isfinite(by_phase).sum(axis=1)
    profile = interpolated(row_medians(np.column_stack([by_phase, np.where(counts == 2, 0.0, np.nan)])))
    if (counts == 1).any():
        ordinary_range = np.quantile(profile, [_INCIDENT_SHARE, 1 - _INCIDENT_SHARE])
        profile = np.where(counts > 1, profile, np.clip(profile, *ordinary_range))
    if shape.smoothing == 1:
        return profile
    smoothed = median_filter(profile, shape.smoothing, mode="wrap")
    detail = np.abs(profile - smoothed)
    return np.where((counts > 1) & (detail > _SHARP_DETAIL * detail.mean()), profile, smoothed)

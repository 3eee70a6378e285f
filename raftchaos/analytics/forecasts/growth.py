"""Decides whether a series of several days has a drift, and estimates it with its uncertainty.

The error of a false drift grows with the horizon, so a drift counts only if it would have predicted the past growth
clearly better than no drift. The input is one level for each hour, without clean-ups and with NaN for gaps.

Growth is measured between whole days, so that no daily season can pass for it. Growth that is small beside the changes
from day to day, as beneath a strong weekly season, is missed.
"""

import math
from dataclasses import dataclass
from typing import Final

import numpy as np
lazy from scipy.special import ndtri, stdtrit

from raftchaos.analytics.forecasts.blocks import blocks, row_medians
from raftchaos.analytics.series import Floats

_MAX_ERROR_RATIO: Final = 0.7  # of a backtest with the drift to one without
_ALPHA: Final = 0.01
_MONOTONIC_SHARE: Final = 0.9  # of all movement; no noise or season moves this much in one direction
_MIN_DAILY_INCREMENTS: Final = 3  # with fewer, a monotonic series is measured in parts of a day
_BATCH_DAYS: Final = (2, 3)  # two weeks hold too few batches that are further apart
_MIN_BATCHES: Final = 4  # fewer may be unrelated level shifts
_MIN_BATCH_SHARE: Final = 0.5  # of the whole change
_EXCEPTIONAL_RATIO: Final = 3.0  # a day that changes this many times as much as other busy days has a level shift
_BUSY_DAY_QUANTILE: Final = 0.8
_RATE_MEMORY: Final = 3
"""The mean growth is taken to be as uncertain as a mean of this many increments, since the true rate changes too."""
_PARTS: Final = 4  # a new rate must show in this many consecutive parts; a level shift shows in at most two
_MIN_PART_HOURS: Final = 2  # faster changes are left to the detector of exhaustion
_BRIEF_HOURS: Final = 2  # a running median removes what lasts no longer, such as a temporary file
_MAX_PART_HOURS: Final = 60
_MIN_REFERENCE_DAYS: Final = 2
_MAX_SETBACK: Final = 0.15  # of the whole change at the new rate
_USUAL_QUANTILE: Final = 0.9
_NEW_RATE_RATIO: Final = 2.0  # a new rate departs from the old one by this many times as much as it did before


@dataclass(frozen=True, kw_only=True)
class Growth:
    """A drift, which may have changed once. Rates are in the unit of the series per hour."""

    rate: float
    earlier_rate: float
    hours: float
    """How long `rate` has held."""
    deviation: float
    """The standard deviation of the growth within `increment_hours`, enlarged if few increments are known."""
    increment_hours: int

    def line(self, hours_ahead: Floats) -> Floats:
        """Return the growth from the end of the series until each time, which is negative for the past."""
        return self.rate * hours_ahead + (self.earlier_rate - self.rate) * np.minimum(0, hours_ahead + self.hours)

    def deviation_at(self, hours_ahead: Floats) -> Floats:
        """Return the standard error of `line`, as for a random walk with an estimated drift."""
        increments = hours_ahead / self.increment_hours
        return np.asarray(self.deviation * np.sqrt(increments + increments**2 / _RATE_MEMORY))


def find_growth(levels: Floats, day: int) -> Growth | None:
    """Return the drift of hourly `levels`, of which `day` make a day, or None if they never had one."""
    return _changed_growth(levels, day) or _steady_growth(levels, day) or _growth_in_batches(levels, day)


def _growth_in_batches(levels: Floats, day: int) -> Growth | None:
    """Return the drift of a series that never turns around, but rests on too many days to win a daily backtest."""
    daily_levels = row_medians(blocks(levels, day))
    changes = np.diff(daily_levels[np.isfinite(daily_levels)])
    if abs(changes.sum()) <= _MONOTONIC_SHARE * np.abs(changes).sum():
        return None
    for days in _BATCH_DAYS:
        increments = _without_shifts(np.diff(daily_levels[(len(daily_levels) - 1) % days :: days]))
        if len(increments) < _MIN_BATCHES or not _wins_backtest(increments):
            continue
        # Beside one large level shift, any noise looks monotonic.
        if abs(increments.sum()) >= _MIN_BATCH_SHARE * abs(changes.sum()):
            return _constant_growth(increments, days * day, len(levels))
    return None


def _steady_growth(levels: Floats, day: int) -> Growth | None:
    is_monotonic = _is_monotonic(levels, day)
    hours = day
    increments = _daily_increments(levels, day)
    if len(increments) < _MIN_DAILY_INCREMENTS and is_monotonic:
        hours = day // _PARTS
        increments = _without_shifts(np.diff(blocks(levels, hours)[:, -1]))
    if len(increments) < 2 or not _wins_backtest(increments):
        return None
    if not is_monotonic and _t_statistic(increments) <= stdtrit(len(increments) - 1, 1 - _ALPHA / 2):
        return None
    return _constant_growth(increments, hours, len(levels))


def _constant_growth(increments: Floats, increment_hours: int, hours: int) -> Growth:
    rate = float(increments.mean()) / increment_hours
    return Growth(
        rate=rate, earlier_rate=rate, hours=hours, deviation=_deviation(increments), increment_hours=increment_hours
    )


def _daily_increments(levels: Floats, day: int) -> Floats:
    """Return the changes of the days' lowest, median or highest level, whichever are steadiest, without level shifts.

    On a disk with a nightly job, only what remains after the job shows the growth.
    """
    days = blocks(levels, day)
    pairs = np.stack([days[:-1], days[1:]])
    # Two days are compared at the hours that both have, or a gap would turn the season into a change.
    is_shared = np.isfinite(days[:-1]) & np.isfinite(days[1:])
    pairs = np.where(is_shared, pairs, np.nan)[:, is_shared.any(axis=1)]
    if pairs.shape[1] < 2:
        return np.zeros(0)
    summaries = (np.nanmedian(pairs, axis=2), np.nanmin(pairs, axis=2), np.nanmax(pairs, axis=2))
    return max((_without_shifts(later - earlier) for earlier, later in summaries), key=_t_statistic)


def _without_shifts(increments: Floats) -> Floats:
    """Return the increments that are neither unknown nor exceptionally large."""
    finite_increments = increments[np.isfinite(increments)]
    if not len(finite_increments):
        return finite_increments
    busy_size = np.quantile(np.abs(finite_increments), _BUSY_DAY_QUANTILE, method="lower")
    return np.asarray(finite_increments[np.abs(finite_increments) <= _EXCEPTIONAL_RATIO * busy_size])


def _changed_growth(levels: Floats, day: int) -> Growth | None:
    """Return the latest rate, if growth has begun, sped up or ended in a way that the earlier days never showed.

    Such growth cannot win a backtest over two weeks. It counts if `_PARTS` consecutive parts all depart from the
    earlier rate, so a rise has to last for eight hours before it is continued. The parts must also have no setback.
    Without that condition, ordinary traffic at times gets a drift, with a much larger error than that of repeating
    yesterday.
    """
    windows = np.lib.stride_tricks.sliding_window_view(np.pad(levels, _BRIEF_HOURS, mode="edge"), 2 * _BRIEF_HOURS + 1)
    smoothed = np.where(np.isfinite(levels), row_medians(windows), np.nan)
    for part, excess in _sustained_departures(smoothed, day):
        hours = _PARTS * part
        earlier = _steady_growth(levels[:-hours], day)
        earlier_rate = earlier.rate if earlier else 0.0
        if _has_setback(smoothed[-hours - 1 :] - earlier_rate * np.arange(hours + 1)):
            continue
        increments = excess + earlier_rate * part
        return Growth(
            rate=float(increments.mean()) / part if _wins_backtest(increments) else 0.0,
            earlier_rate=earlier_rate,
            hours=hours,
            deviation=_deviation(increments),
            increment_hours=part,
        )
    return None


def _sustained_departures(levels: Floats, day: int) -> list[tuple[int, Floats]]:
    """Return the lengths in hours for which the latest `_PARTS` parts all grew unusually, the clearest first.

    Each comes with the excess of these parts over the earlier growth at the same time of day.
    """
    longest = min(_MAX_PART_HOURS, (len(levels) - _MIN_REFERENCE_DAYS * day) // (_PARTS + 1))
    departures = []
    for part in range(_MIN_PART_HOURS, longest + 1):
        hours = _PARTS * part
        changes = levels[part:] - levels[:-part]
        usual_by_hour = row_medians(blocks(changes[:-hours], day).T)
        excess = changes - usual_by_hour[(np.arange(len(changes)) - len(changes) + hours) % day]
        latest = excess[part - hours - 1 :: part]
        if not ((latest > 0).all() or (latest < 0).all()) or not _wins_backtest(latest):
            continue
        margin = np.abs(latest).min() - _NEW_RATE_RATIO * _largest_usual_excess(excess[:-hours], part)
        if margin > 0:
            departures.append((margin, part, latest))
    return [(part, latest) for _, part, latest in sorted(departures, reverse=True)]


def _has_setback(levels: Floats) -> bool:
    """Return whether the levels give back much of their change on the way, as traffic does and a leak does not."""
    rising = levels[np.isfinite(levels)] * np.sign(levels[-1] - levels[0])
    return bool(np.max(np.maximum.accumulate(rising) - rising) > _MAX_SETBACK * (rising[-1] - rising[0]))


def _largest_usual_excess(excess: Floats, part: int) -> float:
    """Return how much a part often departed from the usual growth, or `_PARTS` parts in a row ever did."""
    often = float(np.nanquantile(np.abs(excess), _USUAL_QUANTILE))
    span = (_PARTS - 1) * part + 1
    if len(excess) < span:
        return often
    runs = np.lib.stride_tricks.sliding_window_view(np.nan_to_num(excess), span)[:, ::part]
    return max(often, float(runs.min(axis=1).max()), -float(runs.max(axis=1).min()))


def _wins_backtest(increments: Floats) -> bool:
    """Return whether the mean of the earlier increments predicts each one clearly better than 0 does."""
    predicted = np.cumsum(increments[:-1]) / np.arange(1, len(increments))
    return bool(np.abs(increments[1:] - predicted).sum() < _MAX_ERROR_RATIO * np.abs(increments[1:]).sum())


def _is_monotonic(levels: Floats, day: int) -> bool:
    """Return whether the level hardly ever turns around, which is evidence even if the days are too few for a test."""
    changes = np.diff(levels[np.isfinite(levels)][:: max(1, day // _PARTS)])
    limit = np.quantile(np.abs(changes), _BUSY_DAY_QUANTILE)
    changes = np.clip(changes, -limit, limit)  # one level shift must not outweigh the rest
    return bool(abs(changes.sum()) > _MONOTONIC_SHARE * np.abs(changes).sum())


def _t_statistic(increments: Floats) -> float:
    if len(increments) < 2 or not increments.any():
        return 0.0
    standard_error = float(increments.std(ddof=1)) / math.sqrt(len(increments))
    return abs(float(increments.mean())) / standard_error if standard_error else math.inf


def _deviation(increments: Floats) -> float:
    """Return the standard deviation whose normal 95 % interval is as wide as Student's for these increments."""
    return float(increments.std(ddof=1) * stdtrit(len(increments) - 1, 0.975) / ndtri(0.975))

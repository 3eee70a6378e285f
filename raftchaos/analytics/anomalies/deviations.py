"""Scores each reading of a series by how far it is from its baseline, in multiples of the usual peak deviation.

A *baseline* is a season plus a level. The season is the median of the same phase in the neighboring cycles, and the
level is a moving median of the earlier readings. The level of the last hour shows sudden changes, and that of the last
two days gradual ones. Deviations are also smoothed, so that a small, lasting one counts like a large, brief one.

Operational metrics have heavy tails, so a multiple of the standard deviation says little. The unit is instead the
*usual peak*: the 70 % quantile of the largest deviations in blocks of some hours (block maxima: E. Gumbel, Statistics
of Extremes, 1958). Unlike a high quantile of all readings, it is not raised by a long outage. Where larger deviations
recur at the same phase, as with a nightly job, they are the unit. Rises and falls each have their own.

All arrays have one value for each step, with NaN for an unknown one, and lengths are in steps.

Files, queries and objectives use these scores, which keep no state. The online `detector` needs 0.4 s and 0.7 MiB to
learn two weeks of one series. Scoring all readings anew takes 12 ms, and lets a fault that becomes known later still be
left out. Other quantiles and smoothings than the ones below only trade found incidents against false ones.

A job that runs every night is usual, but the first weekend may be reported. Gradual changes are found only after two
days of history.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from raftchaos.analytics.anomalies.windows import DAY, WEEK
from raftchaos.analytics.series import MAX_MAGNITUDE, Floats, Mask, Series

MIN_READINGS: Final = 30
"""Fewer readings do not show which deviations are usual."""
RECOVERED_SHARE: Final = 0.5
"""A metric has recovered if less than this share of its deviation remains."""
_SHORT_LEVEL_SECONDS: Final = 3_600
_MIN_LEVEL_STEPS: Final = 12
_SMOOTHING_STEPS: Final = (1, 5)
_BLOCK_SECONDS: Final = 6 * 3_600
_MIN_BLOCK_STEPS: Final = 24  # The largest of fewer readings is no peak.
_MIN_BLOCKS: Final = 6  # A short series gets shorter blocks, since one incident can touch two.
_PEAK_QUANTILE: Final = 0.7  # This is below the quarter of the blocks that a nightly job raises.
_OPPOSITE_PEAK_SHARE: Final = 0.5  # A metric with large rises does not make a tiny fall important, and vice versa.
_NEIGHBOR_BLOCKS: Final = 28  # On each side. That is a week, so the unit follows a metric that grows over months.
_NEIGHBOR_CYCLES: Final = 7  # On each side.
_MIN_REPETITIONS: Final = 3  # The median of fewer values is not robust against one incident.
_SHAPE_REACH_STEPS: Final = 5  # On each side. The broad shape of a cycle leaves out spikes of up to this length.
_PHASE_TOLERANCE: Final = 1 / 48  # Of a cycle. A nightly job may run half an hour early or late.
_MIN_PEAK_SHARE: Final = 0.002  # Of the readings' mean size. It is the unit of a series without noise.
_MEDIANS_PER_WINDOW: Final = 12  # A moving median changes slowly, so it is not computed for every step.


@dataclass(frozen=True, slots=True, eq=False)
class Deviations:
    """The scores of a series, and the baseline that gave each reading its score."""

    scores: Floats
    """The deviation in usual peaks. It is negative below the baseline, and 0 if it is unknown."""
    season: Floats
    level: Floats


def adaptation_steps(step: float) -> int:
    """Return the number of steps of `step` seconds after which a new level has become the usual one."""
    return max(round(DAY / step), _MIN_LEVEL_STEPS)


def score_deviations(series: Series, is_excluded: Mask, periods: Sequence[int] = ()) -> Deviations:
    """Score all readings of a series, which must have `MIN_READINGS` that are not excluded.

    Args:
        series: The readings, which must be `bounded`.
        is_excluded: The steps that are scored, but from which nothing is learned.
        periods: The lengths of the seasons, in steps. The default is a day and a week.
    """
    values = series.values
    learned = np.where(is_excluded, np.nan, values)
    periods = periods or [round(seconds / series.step) for seconds in (DAY, WEEK)]
    periods = sorted(period for period in periods if 1 < period < len(series))
    seasons = _seasons(learned, periods)
    block = max(_MIN_BLOCK_STEPS, round(_BLOCK_SECONDS / series.step))
    min_peak = max(_MIN_PEAK_SHARE * float(np.nanmean(np.abs(learned))), 1 / MAX_MAGNITUDE)
    level_windows = [max(round(_SHORT_LEVEL_SECONDS / series.step), _MIN_LEVEL_STEPS)]
    # Until each time of day has been seen twice, a gradual change and the daily cycle look alike.
    if len(series) >= 2 * adaptation_steps(series.step):
        level_windows.append(2 * adaptation_steps(series.step))

    best_scores = np.zeros(len(series))
    best_level = np.full(len(series), np.nan)
    for window in level_windows:
        levels = [_earlier_median(learned - season, window) for season in seasons]
        baselines = np.add(seasons, levels)
        errors = learned - baselines[0]
        if np.isfinite(errors).sum() < _MIN_BLOCKS * _MIN_REPETITIONS:
            continue
        unexplained = values - np.clip(values, np.fmin.reduce(baselines), np.fmax.reduce(baselines))
        for steps in _SMOOTHING_STEPS:
            smooth_errors = _sustained(errors, steps)
            rise = _usual_peak(np.maximum(smooth_errors, 0), block, periods)
            fall = _usual_peak(np.maximum(-smooth_errors, 0), block, periods)
            same_side_peak = np.where(unexplained > 0, rise, fall)
            larger_peak = np.maximum(rise, fall)
            peak = np.maximum(same_side_peak, _OPPOSITE_PEAK_SHARE * larger_peak)
            # An excluded deviation must not count toward the mean of the readings after it.
            without_excluded = _sustained(np.where(is_excluded, np.nan, unexplained), steps)
            scores = np.where(is_excluded, _sustained(unexplained, steps), without_excluded) / np.fmax(peak, min_peak)
            is_higher = (np.abs(scores) > np.abs(best_scores)) & np.isfinite(levels[0])
            best_scores[is_higher] = scores[is_higher]
            best_level[is_higher] = levels[0][is_higher]
    return Deviations(scores=best_scores, season=seasons[0], level=best_level)


def _seasons(values: Floats, periods: Sequence[int]) -> list[Floats]:
    """Return the season of the periods that have enough cycles, followed by an alternative for each other period.

    Last week's readings can explain a quiet Sunday. But they are no baseline by themselves, or each incident would be
    reported again a week later. A reading therefore deviates only as far as it is outside of all the alternatives.
    """
    seasons = [np.zeros(len(values))]
    for period in periods:
        adjusted = values - seasons[0]
        detrended = adjusted - _centered_median(adjusted, period)
        if np.isfinite(values).sum() > (_MIN_REPETITIONS + 1) * period:
            same_phase = _with_at_least(_MIN_REPETITIONS, _neighbors(detrended, period, _NEIGHBOR_CYCLES))
            seasons[0] = seasons[0] + _interpolated(_median(same_phase))
        else:
            # Two spikes at the same phase may be a coincidence, so only the broad shape counts.
            shape = _centered_median(detrended, 2 * min(period // 8, _SHAPE_REACH_STEPS) + 1)
            seasons.append(seasons[0] + _median(_neighbors(shape, period, _MIN_REPETITIONS)))
    return seasons


def _interpolated(season: Floats) -> Floats:
    """Fill the phases without readings, such as those of a daily experiment."""
    finite_positions = np.flatnonzero(np.isfinite(season))
    return (
        np.interp(np.arange(len(season)), finite_positions, season[finite_positions])
        if len(finite_positions)
        else np.zeros(len(season))
    )


def _sustained(deviations: Floats, steps: int) -> Floats:
    """Return the mean of the last `steps` deviations, or 0 where the latest one shows a recovery."""
    means = np.convolve(np.nan_to_num(deviations), np.full(steps, 1 / steps))[: len(deviations)]
    has_recovered = np.sign(means) * deviations < RECOVERED_SHARE * np.abs(means)
    return np.where(np.isnan(deviations), np.nan, np.where(has_recovered, 0.0, means))


def _usual_peak(sizes: Floats, block: int, periods: Sequence[int]) -> Floats:
    """Return the usual peak of the absolute deviations `sizes` around each step."""
    is_known = np.isfinite(sizes)
    count = int(is_known.sum())
    block = min(block, count // _MIN_BLOCKS)
    maxima = np.maximum.reduceat(sizes[is_known], block * np.arange(count // block))
    if block < _MIN_BLOCK_STEPS:
        # With an exponential tail, the largest value of a block grows with the logarithm of its length.
        maxima *= math.log(_MIN_BLOCK_STEPS) / math.log(block)
    others = _neighbors(maxima, 1, _NEIGHBOR_BLOCKS)
    # A metric that is mostly constant, such as a count of errors, is compared with the other times at which it moved.
    has_moved_often = (others > 0).sum(axis=1, keepdims=True) >= _MIN_REPETITIONS
    others = np.where(has_moved_often & (others == 0), np.nan, others)
    block_indices = np.clip((np.cumsum(is_known) - 1) // block, 0, len(maxima) - 1)
    peak: Floats = _lower_quantile(others, _PEAK_QUANTILE)[block_indices]
    if periods and len(sizes) >= _MIN_REPETITIONS * periods[0]:
        reach = math.ceil(_PHASE_TOLERANCE * periods[0])
        nearby = np.fmax.reduce(sliding_window_view(np.pad(sizes, reach), len(sizes)))
        peak = np.fmax(peak, _lower_quantile(_neighbors(nearby, periods[0], _NEIGHBOR_CYCLES), 0.5))
    return peak


def _neighbors(values: Floats, distance: int, count: int) -> Floats:
    """Return a row for each step, with the `count` values on each side of it at multiples of `distance`."""
    reach = count * distance
    windows = sliding_window_view(np.pad(values, reach, constant_values=np.nan), 2 * reach + 1)
    return np.delete(windows[:, ::distance], count, axis=1)


def _with_at_least(count: int, rows: Floats) -> Floats:
    """Return the rows, with those that have fewer than `count` known values made unknown."""
    return np.where(np.isfinite(rows).sum(axis=1, keepdims=True) >= count, rows, np.nan)


def _earlier_median(values: Floats, window: int) -> Floats:
    """Return the median of the `window` steps before each step, if they have enough readings.

    The first steps of the series share their median.
    """
    window = min(window, len(values))
    stride = window // _MEDIANS_PER_WINDOW
    padded = np.concatenate([np.full(window, np.nan), values])
    windows = sliding_window_view(padded, window)[_MIN_LEVEL_STEPS::stride]
    medians = _median(_with_at_least(_MIN_LEVEL_STEPS // 2, windows))
    levels: Floats = medians[np.maximum(np.arange(len(values)) - _MIN_LEVEL_STEPS, 0) // stride]
    return levels


def _centered_median(values: Floats, window: int) -> Floats:
    """Return the median of the `window` steps around each step, or near the ends that of the nearest whole window."""
    stride = max(1, window // _MEDIANS_PER_WINDOW)
    medians = _median(sliding_window_view(values, window)[::stride])
    centers = (window - 1) / 2 + stride * np.arange(len(medians))
    return np.interp(np.arange(len(values)), centers, medians)


def _lower_quantile(rows: Floats, share: float) -> Floats:
    """Return a quantile of the known values in each row. It is not interpolated, since the next value may be huge."""
    ranks = (share * (np.isfinite(rows).sum(axis=1) - 1)).astype(int)
    quantiles: Floats = np.sort(rows, axis=1)[np.arange(len(rows)), ranks]
    return quantiles


def _median(rows: Floats) -> Floats:
    """Return the median of the known values in each row. `np.nanmedian` is much slower, and warns of empty rows."""
    ordered = np.sort(rows, axis=1)
    counts = np.isfinite(ordered).sum(axis=1)
    indices = np.arange(len(ordered))
    lower = ordered[indices, (counts - 1) // 2]
    upper = ordered[indices, counts // 2]
    medians: Floats = (lower + upper) / 2
    return medians

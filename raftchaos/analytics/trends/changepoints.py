"""Finds the points where the level or slope of a series changed, as opposed to random drift of correlated noise.

The noise is modeled as a first-order autoregression, AR(1), with the lag-1 autocorrelation ρ and the standard deviation
σ. *Whitening* removes this autocorrelation. A *change point* separates two *segments*, each of which follows its own
straight line.
"""

from __future__ import annotations

import itertools
from typing import Any

import numpy as np

from raftchaos.analytics.series import MAD_TO_SIGMA, Floats
from raftchaos.analytics.trends.autocorrelation import MAX_RHO

MIN_SEGMENT_LENGTH = 8
_SEGMENT_PENALTY = 4.0
"""The penalty per segment, in units of log n, where n is the number of readings.

The value is the sum of 2 for the line's two parameters, 1 for the segment's position, and 1 as a margin because ρ and σ
are only estimates.
"""
_MEDIAN_WINDOW = 9
_CLIP_DEVIATIONS = 3.0
"""Readings are clipped at this many standard deviations from the running median."""
_ROUNDING_TOLERANCE = 1e-9
"""Variation below this fraction of the largest reading is rounding error."""


def change_points(values: Floats) -> list[int]:
    """Return the index at which each segment after the first begins, found by optimal partitioning.

    The readings are whitened as yₜ − ρ yₜ₋₁, with an estimate of ρ that is robust to level shifts. Each segment is a
    straight line, so a linear trend has no change point. The partition minimizes RSS/σ² plus a penalty of 4 log n per
    segment, where RSS is the residual sum of squares (Jackson et al. 2005, with the penalized cost of Killick et al.
    2012).

    `values` has the shape (n,) and no gaps. The running time is O(n²), so callers pass at most 1440 readings.
    """
    count = len(values)
    if count < 3 * MIN_SEGMENT_LENGTH or np.ptp(values) == 0:
        return []
    rho = robust_rho(values)
    whitened = values[1:] - rho * values[:-1]
    clipped = _clip_outliers(whitened)
    # The robust deviation is 0 if most readings are equal, as is common for error counts. Fall back to the ordinary
    # standard deviation in that case.
    deviation = _robust_deviation(np.diff(clipped))
    rounding_error = _ROUNDING_TOLERANCE * float(np.abs(values).max())
    if deviation <= rounding_error:
        deviation = float(np.std(np.diff(whitened)))
    # The difference of two independent values has twice their variance.
    deviation /= np.sqrt(2)
    if deviation <= rounding_error:
        return []
    points = _prune(
        values, [point + 1 for point in _optimal_partition(clipped / deviation, _SEGMENT_PENALTY * np.log(count))]
    )
    return [_refine_position(values, point) for point in points]


def best_split(positions: Floats, values: Floats, min_length: int) -> int:
    """Return the index that divides the readings into the two best-fitting lines of at least `min_length` readings."""
    prefix_sums = _prefix_sums(positions - positions.mean(), values - values.mean())
    splits = np.arange(min_length, len(values) - min_length + 1)
    return int(splits[np.argmin(_line_costs(prefix_sums, 0, splits) + _line_costs(prefix_sums, splits, len(values)))])


def _refine_position(values: Floats, point: int) -> int:
    """Return the index near `point` that best separates the level before the change from the level after it.

    The position needs refining for two reasons. Whitening can blur it. Also, a very recent change is placed too early
    if fewer than `MIN_SEGMENT_LENGTH` readings follow it.
    """
    is_last_possible = point == len(values) - MIN_SEGMENT_LENGTH
    nearby = range(point - 2, point + (MIN_SEGMENT_LENGTH if is_last_possible else 3))
    splits = {
        index: (values[point - MIN_SEGMENT_LENGTH : index], values[index : point + MIN_SEGMENT_LENGTH])
        for index in nearby
    }
    return min(splits, key=lambda index: sum(len(segment) * float(np.var(segment)) for segment in splits[index]))


def _prune(values: Floats, points: list[int]) -> list[int]:
    """Remove change points by backward elimination, as long as the information criterion does not get worse.

    `_information_criterion` estimates ρ again for each set of points. If ρ turns out higher than first estimated, some
    apparent changes are only random drift. Pruning removes those change points.
    """
    best_criterion = _information_criterion(values, points)
    while points:
        best_subset = min(
            ([*points[:index], *points[index + 1 :]] for index in range(len(points))),
            key=lambda subset: _information_criterion(values, subset),
        )
        if _information_criterion(values, best_subset) > best_criterion:
            break
        points = best_subset
        best_criterion = _information_criterion(values, best_subset)
    return points


def _information_criterion(values: Floats, points: list[int]) -> float:
    """Return n log Σ e², plus a penalty of 4 log n per change point. Lower is better.

    A line is fitted to each segment, and e stands for the whitened residuals of these lines.
    """
    count = len(values)
    residuals = values.copy()
    bounds = [0, *points, count]
    for begin, end in itertools.pairwise(bounds):
        offsets = np.arange(end - begin) - (end - begin - 1) / 2
        slope = float(offsets @ residuals[begin:end]) / float(offsets @ offsets)
        residuals[begin:end] -= residuals[begin:end].mean() + slope * offsets
    sum_of_squares = float(residuals @ residuals)
    rho = float(residuals[1:] @ residuals[:-1]) / sum_of_squares if sum_of_squares > 0 else 0.0
    whitened = residuals[1:] - rho * residuals[:-1]
    return count * float(np.log(whitened @ whitened + 1e-300)) + _SEGMENT_PENALTY * float(np.log(count)) * len(points)


def robust_rho(values: Floats) -> float:
    """Estimate ρ in a way that is robust to level shifts.

    The estimate is (median |yₜ₊₂ − yₜ| / median |yₜ₊₁ − yₜ|)² − 1 (Chakar et al. 2017).
    """
    lag1_change = np.median(np.abs(np.diff(values)))
    lag2_change = np.median(np.abs(values[2:] - values[:-2]))
    return float(np.clip((lag2_change / lag1_change) ** 2 - 1, 0.0, MAX_RHO)) if lag1_change > 0 else 0.0


def _robust_deviation(values: Floats) -> float:
    return float(MAD_TO_SIGMA * np.median(np.abs(values - np.median(values))))


def _clip_outliers(values: Floats) -> Floats:
    """Clip the values that are far from the running median, like a Hampel filter."""
    from scipy.ndimage import median_filter

    # The filter pads the series by repeating its end values. Smooth these values first, so that a single extreme
    # reading at the end does not look like a new level.
    smoothed_ends = values.copy()
    smoothed_ends[0] = np.median(values[:3])
    smoothed_ends[-1] = np.median(values[-3:])
    running_median = median_filter(smoothed_ends, size=_MEDIAN_WINDOW, mode="nearest")
    max_distance = _CLIP_DEVIATIONS * (
        _robust_deviation(values - running_median) or float(np.std(values - running_median))
    )
    return np.asarray(running_median + np.clip(values - running_median, -max_distance, max_distance))


def _optimal_partition(values: Floats, penalty: float) -> list[int]:
    """Return the segment starts that minimize the penalized cost, by dynamic programming."""
    count = len(values)
    prefix_sums = _prefix_sums(np.arange(count, dtype=np.float64) / count, values)
    best_cost = np.full(count + 1, np.inf)
    best_cost[0] = -penalty
    last_segment_start = np.zeros(count + 1, dtype=int)
    for end in range(MIN_SEGMENT_LENGTH, count + 1):
        starts = np.arange(0, end - MIN_SEGMENT_LENGTH + 1)
        costs = best_cost[starts] + _line_costs(prefix_sums, starts, end) + penalty
        last_segment_start[end] = int(np.argmin(costs))
        best_cost[end] = costs[last_segment_start[end]]
    points = []
    point = int(last_segment_start[count])
    while point > 0:
        points.append(point)
        point = int(last_segment_start[point])
    return points[::-1]


def _prefix_sums(x: Floats, values: Floats) -> list[Floats]:
    columns = (np.ones(len(x)), x, x**2, values, x * values, values**2)
    return [np.r_[0.0, np.cumsum(column)] for column in columns]


def _line_costs(prefix_sums: list[Floats], starts: Any, end: Any) -> Floats:
    """Return the sum of squared residuals of the least-squares line from each of `starts` to `end`."""
    size, sum_x, sum_xx, sum_y, sum_xy, sum_yy = (column[end] - column[starts] for column in prefix_sums)
    centered_xx = sum_xx - sum_x * sum_x / size
    centered_xy = sum_xy - sum_x * sum_y / size
    explained_squares = np.divide(
        centered_xy**2, centered_xx, out=np.zeros_like(centered_xx), where=centered_xx > 1e-12
    )
    return np.asarray(np.maximum(0.0, sum_yy - sum_y * sum_y / size - explained_squares))

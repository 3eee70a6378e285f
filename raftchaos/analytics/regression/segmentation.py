"""Segmented regression: describes a series as a line that jumps or bends at a few points, the *breaks*.

The breaks are selected stepwise, as the knots of Friedman's adaptive regression splines are (1991): a forward pass adds
the best one at a time, and a backward pass removes those that have become unnecessary. Both minimize the Bayesian
information criterion (BIC) of a regression with AR(1) errors. Its ρ is estimated anew for every set of breaks, so a
break must explain the readings better than slowly wandering noise does. Readings are weighted by the noise around them,
because latencies and error rates vary more when they are high.

This module needs only numpy, so the analyst can use it for every new reading without loading statsmodels.

One straight line would not do: around it, a calm followed by a rise looks like noise with ρ near 1, in which no slope
is significant. The segments are continuous unless a jump is needed, because starting at the known earlier level halves
the standard error of a young slope.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Final, NamedTuple

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from raftchaos.analytics.series import Floats

_RHOS: Final = np.array([0.0, 0.2, 0.4, 0.6, 0.75, 0.85, 0.92, 0.97, 0.99, 0.999])
"""The values of ρ whose likelihoods are compared. They are closer together where a difference matters more."""
_MIN_SEGMENT_READINGS: Final = 3  # One or two unusual readings are outliers.
_MIN_SLOPE_READINGS: Final = 5  # A line through fewer readings cannot be told from a jump.
_MAX_BREAKS: Final = 24  # This bounds the running time.
_MAX_USELESS_ADDITIONS: Final = 2  # A bump needs two jumps, and the first one alone may explain little.
_NEIGHBORS: Final = 3  # After a change, this many of the nearest breaks may move.
_NOISE_WINDOW_READINGS: Final = 17
_TRIMMED_DIFFERENCES: Final = 4  # Each of the two jumps of a bump affects two second differences.
_TRIMMED_VARIANCE_SHARE: Final = 0.45  # The mean of normal squares falls to this share without the 4 largest of 17.
_MAX_NOISE_RATIO: Final = 8.0  # The mean variance over the smallest; otherwise equal readings get all the weight.
_CLIP_DEVIATIONS: Final = 3.0
_REJECTION_RATIO: Final = 3.0  # A reading this many times as far away as the clipping allows says nothing of the level.
_PARTIAL_JUMP_RATIO: Final = 5.0  # Each part of a jump is this many times as large as the changes around the jump.
_ROUNDING_ERROR: Final = 1e-9  # Relative to the largest reading.


class BreakKind(Enum):
    """The property of a line that changes at a break."""

    JUMP = "jump"
    """The level changes at once."""
    BEND = "bend"
    """The slope changes. A bend at the first reading gives the whole series a slope."""


_PENALTIES: Final = {BreakKind.JUMP: 4.5, BreakKind.BEND: 2.75}
"""The cost of a break in the BIC, in units of log n.

A break has a size and a position, and the best of many positions is chosen. A jump costs more, so that a noisy rise is
not taken for a jump after which nothing changes.
"""
_OVERALL_SLOPE_PENALTY: Final = 1.5  # It has no position to choose.
_PENALTY_FACTORS: Final = 1 + _RHOS
"""Lines absorb part of the wandering of correlated noise, so its false breaks look more significant than they are."""


class Break(NamedTuple):
    """A change of a series. `position` is the index of the first reading after a jump, or the last before a bend."""

    position: int
    kind: BreakKind


class Estimate(NamedTuple):
    """An estimated quantity and its standard error."""

    value: float
    error: float


@dataclass(frozen=True, eq=False)
class SegmentedLine:
    """A line with breaks, fitted to n readings. Times are in steps, and all arrays have the shape (n,)."""

    steps: Floats
    """The step number of each reading."""
    breaks: tuple[Break, ...]
    """The breaks in order of their position."""
    fitted: Floats
    noise: Floats
    """The standard deviation of each reading around the line."""
    _coefficients: Floats
    _covariance: Floats

    def level(self, step: float) -> Estimate:
        """Return the value of the line at a step, which may lie in the future."""
        return self._estimate(_design(self.steps, self.breaks, np.array([step]))[0])

    def slope(self, first_step: float, last_step: float) -> Estimate:
        """Return the mean change per step between two steps, including the jumps."""
        first, last = _design(self.steps, self.breaks, np.array([first_step, last_step]))
        return self._estimate((last - first) / (last_step - first_step))

    def _estimate(self, contrast: Floats) -> Estimate:
        variance = max(0.0, float(contrast @ self._covariance @ contrast))
        return Estimate(float(contrast @ self._coefficients), math.sqrt(variance))


class SegmentedRegression:
    """Finds and fits the breaks of one series."""

    def __init__(self, steps: Floats, values: Floats) -> None:
        """Prepare at least ten `values` without gaps. `steps` has their ascending step numbers."""
        self._steps = steps
        self._unit = float(np.abs(values).max()) or 1.0  # Scaling keeps the squares finite in any unit.
        scaled = _sharpen_jumps(values / self._unit)
        self._noise, missing_variances = _local_noise(scaled)
        # The peak before a jump can pass for an outlier, and is then interpolated halfway down the jump.
        self._values = _sharpen_jumps(_clip_outliers(scaled, self._noise))
        # The whitened reading i is own[i] * y[i] - previous[i] * y[i - 1], with one row for each ρ. This is `whiten`,
        # written as coefficients so that all possible breaks can be evaluated at once.
        correlations = np.pad(_RHOS[:, np.newaxis] ** np.diff(steps), ((0, 0), (1, 0)))
        innovations = np.sqrt(1 - correlations**2)
        self._own = 1 / (innovations * self._noise)
        self._previous = correlations / (innovations * np.roll(self._noise, 1))
        self._log_determinants = 2 * np.log(innovations).sum(axis=1)
        # Equal readings would suggest that there is hardly any noise. They count as if they had the minimum.
        missing_variances = missing_variances + _ROUNDING_ERROR**2
        self._added_squares = self._own**2 @ missing_variances + self._previous**2 @ np.roll(missing_variances, 1)

    def find_breaks(self) -> list[Break]:
        """Return the breaks that minimize the BIC, as far as a stepwise search finds them."""
        best: list[Break] = []
        candidate = best
        while len(candidate) < min(len(best) + _MAX_USELESS_ADDITIONS + 1, _MAX_BREAKS):
            added = self._best_addition(candidate)
            if added is None:
                break
            candidate = self._with_neighbors_moved([*candidate, added], added)
            best = min(best, candidate, key=self._criterion)
        while best:
            removed = min(best, key=lambda item: self._criterion(_without(best, item)))
            candidate = self._with_neighbors_moved(_without(best, removed), removed)
            if self._criterion(candidate) > self._criterion(best):
                break
            best = candidate
        return _in_order(best)

    def fit(self, breaks: Sequence[Break]) -> SegmentedLine:
        """Fit a line with these breaks by generalized least squares."""
        ordered = tuple(_in_order(breaks))
        design = _design(self._steps, ordered, self._steps)
        columns = self._whiten(np.column_stack([design, self._values]))
        count = len(self._steps)
        degrees = max(1, count - design.shape[1])
        diagonals = np.abs(np.linalg.qr(columns).R.diagonal(axis1=1, axis2=2))
        squares = diagonals[:, -1] ** 2 + self._added_squares
        # Unlike the ordinary likelihood, the restricted one does not underestimate ρ (Patterson & Thompson 1971).
        deviances = degrees * np.log(squares) + self._log_determinants + 2 * np.log(diagonals[:, :-1]).sum(axis=1)
        best = int(np.argmin(deviances))
        inverse = np.linalg.pinv(columns[best, :, :-1])
        coefficients = self._unit * inverse @ columns[best, :, -1]
        deviation = self._unit * math.sqrt(squares[best] / degrees)
        return SegmentedLine(
            steps=self._steps,
            breaks=ordered,
            fitted=design @ coefficients,
            noise=deviation * self._noise,
            _coefficients=coefficients,
            _covariance=deviation**2 * inverse @ inverse.T,
        )

    def _with_neighbors_moved(self, breaks: list[Break], changed: Break) -> list[Break]:
        """Replace each of the breaks near a change by the best break, given all others."""
        for neighbor in sorted(breaks, key=lambda item: abs(item.position - changed.position))[:_NEIGHBORS][::-1]:
            others = _without(breaks, neighbor)
            breaks = [*others, self._best_addition(others) or neighbor]
        return breaks

    def _criterion(self, breaks: Sequence[Break]) -> float:
        _, residuals = self._project(breaks)
        squares = (residuals**2).sum(axis=1, keepdims=True)
        return float(self._criteria(squares, len(breaks), self._total_penalty(breaks))[0])

    def _best_addition(self, breaks: Sequence[Break]) -> Break | None:
        """Return the further break that lowers the BIC most, or None if no position is free.

        A new column lowers the sum of squares by the square of its product with the residuals, divided by the squared
        norm of its part that the other columns do not span (the Frisch-Waugh-Lovell theorem). Each column is 0 before
        its break, so suffix sums give these figures for all positions in O(n).
        """
        basis, residuals = self._project(breaks)
        vectors = np.dstack([residuals, basis])
        # Multiplying by the transpose of the whitening matrix saves whitening each candidate.
        transposed = self._own[..., np.newaxis] * vectors
        transposed[:, :-1] -= self._previous[:, 1:, np.newaxis] * vectors[:, 1:]
        times = self._steps - self._steps[-1]
        whitened_ones = self._own - self._previous
        whitened_times = self._own * times - self._previous * np.roll(times, 1)

        def later_sums(terms: Floats) -> Floats:
            return _suffix_sums(terms) - terms

        jump_products = _suffix_sums(transposed)
        products_and_norms = {
            BreakKind.JUMP: (jump_products, self._own**2 + later_sums(whitened_ones**2)),
            BreakKind.BEND: (
                _suffix_sums(times[:, np.newaxis] * transposed) - times[:, np.newaxis] * jump_products,
                later_sums(whitened_times**2)
                - 2 * times * later_sums(whitened_times * whitened_ones)
                + times**2 * later_sums(whitened_ones**2),
            ),
        }
        squares = (residuals**2).sum(axis=1, keepdims=True)
        best = None
        best_criterion = math.inf
        for kind, (products, norms) in products_and_norms.items():
            remaining_norms = norms - (products[..., 1:] ** 2).sum(axis=2)
            is_independent = remaining_norms > _ROUNDING_ERROR * norms
            gains = np.divide(products[..., 0] ** 2, remaining_norms, out=np.zeros_like(norms), where=is_independent)
            criteria = self._criteria(
                np.maximum(squares - gains, _ROUNDING_ERROR * squares),
                len(breaks) + 1,
                self._total_penalty(breaks) + self._penalties(kind),
            )
            criteria[~self._is_free(breaks, kind)] = np.inf
            if criteria.min() < best_criterion:
                best = Break(int(np.argmin(criteria)), kind)
                best_criterion = float(criteria.min())
        return best

    def _is_free(self, breaks: Sequence[Break], kind: BreakKind) -> np.typing.NDArray[np.bool_]:
        """Return a mask of the positions at which a break leaves enough readings in the segments around it."""
        positions = np.arange(len(self._steps))
        length = _MIN_SEGMENT_READINGS if kind is BreakKind.JUMP else _MIN_SLOPE_READINGS
        is_free = (positions >= length) & (positions <= len(positions) - length)
        is_free[0] = kind is BreakKind.BEND
        for other in breaks:
            distances = np.abs(positions - other.position)
            if other.kind is kind:
                is_free &= distances >= length
            else:
                is_free &= (distances >= _MIN_SEGMENT_READINGS) | (distances == 0)
        return is_free

    def _penalties(self, kind: BreakKind) -> Floats:
        penalties = np.full(len(self._steps), _PENALTIES[kind])
        penalties[0] = _OVERALL_SLOPE_PENALTY
        return np.asarray(penalties * math.log(len(penalties)))

    def _total_penalty(self, breaks: Sequence[Break]) -> float:
        return float(sum(self._penalties(kind)[position] for position, kind in breaks))

    def _criteria(self, squares: Floats, break_count: int, penalties: Floats | float) -> Floats:
        """Return the BIC of several models at their best ρ. `squares` has the shape (number of ρ, models)."""
        count = len(self._steps)
        # The correction of Hurvich & Tsai (1989) keeps a short series from being cut into many exact pieces.
        parameter_count = 2 * break_count + 3
        correction = 2 * parameter_count * (parameter_count + 1) / max(count - parameter_count - 1, _ROUNDING_ERROR)
        deviances = count * np.log(squares.T + self._added_squares) + self._log_determinants
        return np.asarray((deviances + np.outer(penalties, _PENALTY_FACTORS)).min(axis=1) + correction)

    def _project(self, breaks: Sequence[Break]) -> tuple[Floats, Floats]:
        """Return, for each ρ, an orthonormal basis of the whitened design and the whitened residuals."""
        columns = self._whiten(np.column_stack([_design(self._steps, breaks, self._steps), self._values]))
        basis, triangle = np.linalg.qr(columns)
        return basis[..., :-1], basis[..., -1] * triangle[:, -1:, -1]

    def _whiten(self, columns: Floats) -> Floats:
        """Return the whitened columns for each ρ, with the shape (number of ρ, n, columns)."""
        previous_columns = np.roll(columns, 1, axis=0)
        return np.asarray(self._own[..., np.newaxis] * columns - self._previous[..., np.newaxis] * previous_columns)


def _design(steps: Floats, breaks: Sequence[Break], at: Floats) -> Floats:
    """Return the regressors at the steps `at`: a constant, and one column for each break."""
    columns = [np.ones(len(at))]
    for position, kind in breaks:
        elapsed = at - steps[position]
        columns.append((elapsed >= 0).astype(np.float64) if kind is BreakKind.JUMP else np.maximum(elapsed, 0.0))
    return np.column_stack(columns)


def _without(breaks: Sequence[Break], removed: Break) -> list[Break]:
    return [item for item in breaks if item != removed]


def _in_order(breaks: Sequence[Break]) -> list[Break]:
    return sorted(breaks, key=lambda item: (item.position, item.kind.value))


def _suffix_sums(terms: Floats) -> Floats:
    return np.asarray(np.cumsum(terms[:, ::-1], axis=1)[:, ::-1])


def _sharpen_jumps(values: Floats) -> Floats:
    """Give a reading that lies partway through a jump the value before it.

    A jump rarely falls between two steps, so one reading averages both levels. It would tilt the line after the jump.
    """
    radius = _MIN_SEGMENT_READINGS - 1
    changes = sliding_window_view(np.pad(np.diff(values), radius, mode="constant"), 2 * radius + 2)
    into = changes[:, radius]
    out_of = changes[:, radius + 1]
    surrounding = np.abs(np.delete(changes, [radius, radius + 1], axis=1)).max(axis=1)
    usual = np.maximum(surrounding, np.abs(np.diff(values)).mean() / _PARTIAL_JUMP_RATIO)
    is_partway = (into * out_of > 0) & (np.minimum(np.abs(into), np.abs(out_of)) > _PARTIAL_JUMP_RATIO * usual)
    return np.where(np.pad(is_partway, 1), np.roll(values, 1), values)


def _local_noise(values: Floats) -> tuple[Floats, Floats]:
    """Estimate the noise around each reading from second differences, which no slope affects (Gasser et al. 1986).

    Return the standard deviations, and the variances that were added to raise them to a common minimum.
    """
    # The second difference of independent readings has six times their variance.
    variances = np.diff(values, 2) ** 2 / 6
    width = min(_NOISE_WINDOW_READINGS, len(variances))
    windows = np.sort(sliding_window_view(variances, width), axis=1)
    local = windows[:, :-_TRIMMED_DIFFERENCES].mean(axis=1) / _TRIMMED_VARIANCE_SHARE
    padding = len(values) - len(local)
    local = np.pad(local, (padding // 2, padding - padding // 2), mode="edge")
    typical = float(np.median(local))
    # If most readings are equal, as those of a low error rate are, the few others are the noise.
    overall = variances.mean() if typical <= _ROUNDING_ERROR**2 else local.mean() / _MAX_NOISE_RATIO
    minimum = max(float(overall), _ROUNDING_ERROR**2)
    floor = max(typical, minimum)
    floored: Floats = np.maximum(local, floor)
    shortfalls: Floats = minimum - local
    return np.sqrt(floored), np.maximum(0.0, shortfalls)


def _clip_outliers(values: Floats, noise: Floats) -> Floats:
    """Clip runs of one or two readings that are far from the running median (a Hampel filter).

    Those of an outage are interpolated instead, because two clipped readings still look like a jump and a fall. The
    last readings are only clipped, as they may begin a lasting change.
    """
    radius = _MIN_SEGMENT_READINGS - 1
    # On a slope, a running median cuts the corners at the jumps and at the ends of the series.
    slopes = _running_median(np.diff(values, prepend=values[0]), 2 * radius)
    margins = _CLIP_DEVIATIONS * noise + radius * np.abs(slopes)
    medians = _running_median(values, radius)
    clipped = np.clip(values, medians - margins, medians + margins)
    kept = np.flatnonzero(np.abs(values - medians) <= _REJECTION_RATIO * margins)
    interpolated = np.interp(np.arange(len(values)), kept, clipped[kept], left=np.nan, right=np.nan)
    return np.where(np.isnan(interpolated), clipped, interpolated)


def _running_median(values: Floats, radius: int) -> Floats:
    return np.pad(np.median(sliding_window_view(values, 2 * radius + 1), axis=1), radius, mode="edge")

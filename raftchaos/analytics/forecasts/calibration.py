"""Derives prediction intervals from the errors of a backtest (normalized conformal prediction, Lei et al. 2018).

The intervals of an ARIMA model are too narrow on real series. They assume normally distributed errors of the same size
at every time of day, and they treat the estimated seasons as exact. Empirical intervals need no such assumptions
(Williams & Goodman 1971), but a series has too few independent errors for a quantile at every step ahead. The scores of
`backtest` are therefore described by three factors:

1. Their mean size at each step ahead.
2. Their mean size at each phase of each season, since a shop's orders vary by day and not by night.
3. One distribution of what remains, whose quantiles give the bounds.

Each estimate from n observations is shrunk toward a simpler one, with the weight n/(n + k) of credibility theory
(Bühlmann 1967). A short series thus gets about the intervals of its model, and a long one those of its errors.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt
lazy from scipy.ndimage import uniform_filter1d
lazy from scipy.special import ndtri, stdtrit

from raftchaos.analytics.forecasts.backtest import Backtest
from raftchaos.analytics.series import Floats

_PRIOR_OBSERVATIONS: Final = 4.0  # the k of the weight n/(n + k); a mean size from fewer is off by 40 % or more
_PRIOR_OBSERVATIONS_TO_NARROW: Final = 20.0  # a calm stretch proves little: one error in 20 is outside the interval
_ASYMMETRY_WEIGHT: Final = 0.5  # one tail has half of the evidence, so its quantile is averaged with that of both
_PHASE_WINDOWS: Final = 12  # phases are pooled within this fraction of the shortest season
_MIN_HALF_LIFE: Final = 50  # steps; the half-life of an error's weight is otherwise half of the backtest's length
_QUANTILE_EFFICIENCY: Final = 0.55  # of a 95 % quantile of normal errors, relative to their standard deviation


@dataclass(frozen=True, eq=False)
class Calibration:
    """The distribution of a model's errors, in units of the standard deviation that it predicts."""

    step_scales: Floats
    """The mean size of the scores at each step ahead. The last one also applies to later steps."""
    phase_scales: tuple[Floats, ...]
    """For each season, the relative size of the scores in the cycle that follows the series."""
    residuals: Floats
    """The scores divided by both scales; a flat array."""
    weights: Floats
    """The weight of each residual. Recent ones count more, as a series changes (Barber et al. 2023)."""
    effective_size: float
    """The number of independent errors that the overlapping forecasts are equivalent to."""

    def multipliers(self, level: float, model_quantile: float, horizon: int) -> Floats:
        """Return how many standard deviations an interval reaches below and above the forecast; shape (2, horizon).

        Args:
            level: The probability that the interval contains a reading, from 0 to 1.
            model_quantile: The multiplier that would be right if the model were.
            horizon: The number of steps.
        """
        upper_level = (1 + level) / 2
        below = -self._quantile(self.residuals, 1 - upper_level)
        above = self._quantile(self.residuals, upper_level)
        both = self._quantile(np.abs(self.residuals), level)
        quantiles = _ASYMMETRY_WEIGHT * np.maximum(0, [below, above]) + (1 - _ASYMMETRY_WEIGHT) * both
        # An estimated scale needs a wider interval than a known one, as in Student's distribution.
        degrees = max(_QUANTILE_EFFICIENCY * self.effective_size, _PRIOR_OBSERVATIONS)
        quantiles *= stdtrit(degrees, upper_level) / ndtri(upper_level)
        empirical = np.outer(quantiles, self.step_scales[np.minimum(np.arange(horizon), len(self.step_scales) - 1)])
        prior = np.where(empirical > model_quantile, _PRIOR_OBSERVATIONS, _PRIOR_OBSERVATIONS_TO_NARROW)
        multipliers = (self.effective_size * empirical + prior * model_quantile) / (self.effective_size + prior)
        for scales in self.phase_scales:
            multipliers *= np.resize(scales, horizon)
        return np.asarray(multipliers)

    def _quantile(self, values: Floats, level: float) -> float:
        order = np.argsort(values)
        weights = self.weights[order]
        return float(np.interp(level * weights.sum(), np.cumsum(weights) - weights / 2, values[order]))


def calibrate(backtest: Backtest, periods: Sequence[int], length: int) -> Calibration | None:
    """Estimate the distribution of a model's errors. Return None if the backtest has no errors to learn from.

    `periods` are those of the model's seasons, shortest first, and `length` is the number of steps of the series.
    """
    is_scored = np.isfinite(backtest.scores)
    scores = backtest.scores[is_scored]
    if not scores.any():
        return None
    origin_rows, steps = np.nonzero(is_scored)
    targets = backtest.targets[is_scored]
    target_count = len(np.unique(targets))
    weights = 0.5 ** ((targets.max() - targets) / max(_MIN_HALF_LIFE, np.ptp(targets) / 2))

    # Forecasts h steps ahead overlap unless their origins are h steps apart.
    counts = np.bincount(steps)
    independent_counts = target_count * counts / counts.max() / np.arange(1, len(counts) + 1)
    sizes = np.bincount(steps, weights * np.abs(scores)) / np.where(counts, np.bincount(steps, weights), 1)
    step_scales = _shrunk(sizes * independent_counts, independent_counts, np.average(np.abs(scores), weights=weights))
    residuals = scores / step_scales[steps]

    phase_scales = []
    for period in periods:
        width = 2 * (periods[0] // _PHASE_WINDOWS // 2) + 1
        scales, scales_without_own_cycle = _phase_scales(np.abs(residuals), targets, period, width, length)
        residuals = residuals / scales_without_own_cycle
        phase_scales.append(np.roll(scales, -length))

    # The errors of one forecast are correlated, like the members of a cluster sample (the design effect of Kish 1965).
    cluster_sizes = np.bincount(origin_rows)
    origin_means = np.bincount(origin_rows, residuals)[origin_rows] / cluster_sizes[origin_rows]
    correlation = float(np.mean(origin_means**2) / np.mean(residuals**2))
    return Calibration(
        step_scales=step_scales,
        phase_scales=tuple(phase_scales),
        residuals=residuals,
        weights=weights,
        effective_size=target_count / (1 + (int(cluster_sizes.max()) - 1) * correlation),
    )


def _phase_scales(
    sizes: Floats, targets: npt.NDArray[np.int_], period: int, width: int, length: int
) -> tuple[Floats, Floats]:
    """Return the relative size of the errors at each phase, and for each error the same from the other cycles alone.

    An error that is divided by a scale to which it has contributed would seem smaller than future errors will be.
    """
    counts = np.bincount(targets, minlength=length)
    mean_sizes = np.bincount(targets, sizes, length) / np.maximum(counts, 1)
    is_target = (counts > 0).astype(np.float64)
    overall = float(mean_sizes.sum() / is_target.sum())
    phases = np.arange(length) % period
    totals = [np.bincount(phases, column, period) for column in (mean_sizes, is_target)]
    all_cycles = uniform_filter1d(totals, width, mode="wrap")
    other_cycles = all_cycles[:, phases] - uniform_filter1d([mean_sizes, is_target], width, mode="constant")
    return (
        _shrunk(all_cycles[0], all_cycles[1], overall) / overall,
        _shrunk(other_cycles[0], other_cycles[1], overall)[targets] / overall,
    )


def _shrunk(totals: Floats, counts: Floats, prior_mean: float) -> Floats:
    """Return the means `totals` / `counts`, each moved toward `prior_mean` by more the smaller its count is."""
    return (totals + _PRIOR_OBSERVATIONS * prior_mean) / (counts + _PRIOR_OBSERVATIONS)

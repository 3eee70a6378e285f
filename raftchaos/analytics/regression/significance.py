"""Tests for a linear trend: generalized least squares, Mann-Kendall, and a test for drift.

All tests assume first-order autoregressive, or AR(1), errors with the lag-1 autocorrelation ρ. *Whitening* transforms
readings so that their errors become independent.
"""

from dataclasses import dataclass

import numpy as np
lazy from scipy.special import stdtr, stdtrit

from raftchaos.analytics.regression.autocorrelation import Autocorrelation, estimate_autocorrelation, whiten
from raftchaos.analytics.regression.regime import Regime
from raftchaos.analytics.regression.segmentation import Estimate
from raftchaos.analytics.series import Floats


@dataclass(frozen=True)
class SlopeTest:
    """The result of a test for a trend."""

    slope: float
    """The slope per step. For the Mann-Kendall test, this is the Theil-Sen estimator."""
    low: float
    """The lower bound of the slope's 95% confidence interval."""
    high: float
    """The upper bound of the slope's 95% confidence interval."""
    statistic: float
    """The test statistic, which has a t distribution if there is no trend."""
    autocorrelation: Autocorrelation
    residuals: Floats
    """The readings minus the fitted line, with the shape (n,)."""

    @property
    def probability_rising(self) -> float:
        """The posterior probability that the slope is positive, under a flat prior."""
        return float(stdtr(self.autocorrelation.degrees_of_freedom, self.statistic))

    @property
    def p_value(self) -> float:
        """The two-sided p-value."""
        return 2 * min(self.probability_rising, 1 - self.probability_rising)

    def probability_within(self, limit: float) -> float:
        """Return the probability that the slope lies within ±`limit`, as implied by its confidence interval."""
        if self.low == self.high:
            return float(abs(self.slope) <= limit)
        degrees = self.autocorrelation.degrees_of_freedom
        standard_error = (self.high - self.low) / 2 / stdtrit(degrees, 0.975)
        below, above = stdtr(degrees, (np.array([-limit, limit]) - (self.low + self.high) / 2) / standard_error)
        return float(above - below)


def _t_test(slope: Estimate, autocorrelation: Autocorrelation, residuals: Floats) -> SlopeTest:
    """Test an estimated slope per step, with the degrees of freedom that the autocorrelation leaves."""
    margin = float(stdtrit(autocorrelation.degrees_of_freedom, 0.975)) * slope.error
    return SlopeTest(
        slope=slope.value,
        low=slope.value - margin,
        high=slope.value + margin,
        statistic=_test_statistic(slope.value, slope.error),
        autocorrelation=autocorrelation,
        residuals=residuals,
    )


def regime_test(regime: Regime, values: Floats) -> SlopeTest:
    """Test the slope of the current regime of `values`. The earlier regimes help to estimate the noise."""
    line = regime.line
    residuals = _zero_if_rounding_error(values - line.fitted, values)
    parameter_count = 1 + 2 * len(line.breaks)  # Each break has a position and a size.
    autocorrelation = estimate_autocorrelation(_expand_to_grid(line.steps, residuals / line.noise), parameter_count)
    return _t_test(regime.slope, autocorrelation, residuals[regime.start :])


def least_squares(positions: Floats, values: Floats) -> SlopeTest:
    """Fit a line with AR(1) errors by feasible generalized least squares, and test its slope.

    ρ is estimated from the residuals of an ordinary fit. The line is then fitted again to the whitened readings. The t
    statistic has (n − 2)(1 − ρ)/(1 + ρ) degrees of freedom.

    Args:
        positions: The ascending step number of each reading, with the shape (n,).
        values: The readings, with the shape (n,) and without gaps.
    """
    design = np.column_stack([np.ones_like(positions), positions - positions.mean()])
    residuals = _zero_if_rounding_error(values - design @ np.linalg.lstsq(design, values, rcond=None)[0], values)
    autocorrelation = estimate_autocorrelation(_expand_to_grid(positions, residuals))
    whitened_design = whiten(design, positions, autocorrelation.rho)
    whitened_values = whiten(values, positions, autocorrelation.rho)
    inverse_gram = np.linalg.inv(whitened_design.T @ whitened_design)
    coefficients = inverse_gram @ (whitened_design.T @ whitened_values)
    variance = float(np.sum((whitened_values - whitened_design @ coefficients) ** 2)) / (len(values) - 2)
    standard_error = float(np.sqrt(variance * inverse_gram[1, 1]))
    fitted_change = _zero_if_rounding_error(coefficients[1] * (positions - positions[0]), values)[-1]
    slope = float(fitted_change / (positions[-1] - positions[0]))
    return _t_test(Estimate(slope, standard_error), autocorrelation, values - design @ coefficients)


def mann_kendall(positions: Floats, values: Floats) -> SlopeTest:
    """Run the Mann-Kendall test with a correction for autocorrelation, and estimate the Theil-Sen slope.

    The statistic is S = Σ sign(yⱼ − yᵢ) over i < j (Mann 1945, Kendall 1975). Its variance is n (n − 1)(2n + 5)/18,
    reduced for ties. The variance is then multiplied by (1 + ρ)/(1 − ρ), where ρ is the autocorrelation of the ranks of
    the residuals. This is the correction of von Storch (1995), applied to the variance instead of the readings.

    For the slope's confidence interval, the N slopes between all pairs of readings are sorted. The bounds are the
    slopes at the ranks (N ± t √var S)/2, where t is the 97.5% quantile of the t distribution (Sen 1968).

    `positions` and `values` are as for `least_squares`.
    """
    count = len(values)
    first, second = np.triu_indices(count, 1)
    differences = values[second] - values[first]
    slopes = np.sort(differences / (positions[second] - positions[first]))
    slope = float(np.median(slopes))
    residuals = values - slope * positions
    residuals = _zero_if_rounding_error(residuals - np.median(residuals), values)
    ranks = average_ranks(residuals)
    autocorrelation = estimate_autocorrelation(_expand_to_grid(positions, ranks - ranks.mean()))
    ties = np.unique(values, return_counts=True)[1]
    variance_numerator = count * (count - 1) * (2 * count + 5) - float(np.sum(ties * (ties - 1) * (2 * ties + 5)))
    score_deviation = float(np.sqrt(max(variance_numerator, 0.0) / 18 * autocorrelation.variance_inflation))
    score = float(np.sum(np.sign(differences)))
    score -= np.sign(score)  # The continuity correction.
    interval_width_in_ranks = float(stdtrit(autocorrelation.degrees_of_freedom, 0.975)) * score_deviation
    low_rank = int(np.clip(np.floor((len(slopes) - interval_width_in_ranks) / 2), 0, len(slopes) - 1))
    high_rank = int(np.clip(np.ceil((len(slopes) + interval_width_in_ranks) / 2), 0, len(slopes) - 1))
    return SlopeTest(
        slope=slope,
        low=float(slopes[low_rank]),
        high=float(slopes[high_rank]),
        statistic=_test_statistic(score, score_deviation),
        autocorrelation=autocorrelation,
        residuals=residuals,
    )


def average_ranks(values: Floats) -> Floats:
    """Return the rank of each finite value, from 1. Equal values share the mean of their ranks.

    This is `scipy.stats.rankdata`, whose import takes longer than most analyses.
    """
    _, groups, sizes = np.unique(values, return_inverse=True, return_counts=True)
    return np.asarray((np.cumsum(sizes) - (sizes - 1) / 2)[groups])


def drift_test(increments: Floats) -> SlopeTest:
    """Test whether the mean of a series' first differences, `increments`, differs from 0.

    This test suits a series that behaves like a random walk, such as a counter or the usage of a disk that is filling
    up. If a line is fitted to such a series, the residuals are too correlated for a test. The increments are much less
    correlated. In the result, `residuals` holds the increments minus their mean.
    """
    slope = float(increments.mean())
    residuals = _zero_if_rounding_error(increments - slope, increments)
    # A strictly monotonic series clearly has a trend, so the autocorrelation of its increments is ignored.
    is_monotonic = increments.min() * increments.max() > 0
    autocorrelation = Autocorrelation(0.0, len(increments)) if is_monotonic else estimate_autocorrelation(residuals)
    standard_error = float(np.std(residuals, ddof=2)) * float(
        np.sqrt(autocorrelation.variance_inflation / len(increments))
    )
    return _t_test(Estimate(slope, standard_error), autocorrelation, residuals)


def random_walk_p_value(increments: Floats) -> float:
    """Return the two-sided p-value of a t-test that the mean of independent `increments` is 0.

    This is `drift_test` without its allowance for autocorrelation, which would hide the rise of a curve.
    """
    # `Autocorrelation` counts n − 2 degrees of freedom. That is one too few for a mean, which errs toward no trend.
    standard_error = float(np.std(increments, ddof=2) / np.sqrt(len(increments)))
    mean = Estimate(float(increments.mean()), standard_error)
    return _t_test(mean, Autocorrelation(0.0, len(increments)), increments).p_value


def _test_statistic(estimate: float, standard_error: float) -> float:
    """Return `estimate / standard_error`. If the standard error is 0, return 1e6 times the sign of `estimate`."""
    return estimate / standard_error if standard_error > 0 else float(np.sign(estimate)) * 1e6


def _zero_if_rounding_error(residuals: Floats, values: Floats) -> Floats:
    """Return `residuals`, or zeros if the residuals are negligible compared with `values`.

    Such residuals are only the rounding errors of a perfect fit, and would appear to be autocorrelated.
    """
    return residuals if np.abs(residuals).max() > 1e-9 * np.abs(values).max() else np.zeros_like(residuals)


def _expand_to_grid(positions: Floats, values: Floats) -> Floats:
    """Return an array with each value at its step number, and NaN for the missing steps."""
    indices = np.round(positions - positions[0]).astype(int)
    grid = np.full(int(indices[-1]) + 1, np.nan)
    grid[indices] = values
    return grid

"""Estimates lag-1 autocorrelation, and from it the amount of independent information in a series.

All trend tests assume first-order autoregressive, or AR(1), errors with the lag-1 autocorrelation ρ. Two alternatives
to this model were evaluated: Hamed-Rao corrections, and heteroskedasticity- and autocorrelation-consistent (HAC)
variances. On autocorrelated series, both gave wrong results several times as often as the AR(1) model.
"""

from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from raftchaos.analytics.series import Floats

MAX_RHO = 0.99
"""The upper limit for estimates of ρ.

With a higher ρ, even the longest series that raftchaos analyzes has too little independent information for a test.
"""
MIN_RHO = -0.9


@dataclass(frozen=True)
class Autocorrelation:
    """The lag-1 autocorrelation ρ of a series of `count` readings."""

    rho: float
    count: int

    @property
    def effective_size(self) -> float:
        """The equivalent number of independent readings for a mean or slope: n (1 − ρ)/(1 + ρ), at most n."""
        return self.count / self.variance_inflation

    @property
    def variance_inflation(self) -> float:
        """The factor by which autocorrelation increases the variance of a slope: (1 + ρ)/(1 − ρ), at least 1."""
        return max(1.0, (1 + self.rho) / (1 - self.rho))

    @property
    def degrees_of_freedom(self) -> float:
        """The degrees of freedom of a slope's t statistic: (n − 2)(1 − ρ)/(1 + ρ), at most n − 2."""
        return (self.count - 2) / self.variance_inflation


def estimate_autocorrelation(residuals: Floats, parameter_count: int = 2) -> Autocorrelation:
    """Estimate ρ from the residuals of a fitted line. `residuals` has the shape (n,), with NaN for gaps.

    For a line with p parameters, the sample autocorrelation r₁ of such residuals is too small by about
    (p + (p + 2)ρ)/n, so the estimate is (n r₁ + p)/(n − p − 2). Marriott & Pope (1954) derive the bias for the
    residuals of a fitted mean, where p is 1. The formula here extends their derivation.
    """
    has_reading = np.isfinite(residuals)
    count = int(has_reading.sum())
    mean_square = float(np.mean(residuals[has_reading] ** 2)) if count else 0.0
    has_pair = has_reading[1:] & has_reading[:-1]
    if count <= parameter_count + 2 or mean_square <= 0 or not has_pair.any():
        return Autocorrelation(0.0, count)
    # Unlike the mean product of neighbors, their mean squared difference hardly depends on where the gaps are.
    sample_rho = 1 - float(np.mean(np.diff(residuals)[has_pair] ** 2)) / (2 * mean_square)
    rho = (count * sample_rho + parameter_count) / (count - parameter_count - 2)
    return Autocorrelation(float(np.clip(rho, MIN_RHO, MAX_RHO)), count)


def whiten(columns: Floats, positions: Floats, rho: float) -> Floats:
    """Transform rows so that their AR(1) errors become independent (Prais & Winsten 1954).

    If row i comes k steps after its predecessor, it becomes (rowᵢ − ρᵏ rowᵢ₋₁)/√((1 − ρ²ᵏ)/(1 − ρ²)), which allows for
    gaps (Savin & White 1978). The first row is multiplied by √(1 − ρ²).

    Args:
        columns: The data, with the shape (n,) or (n, columns). The result has the same shape.
        positions: The ascending step number of each row, with the shape (n,).
        rho: The lag-1 autocorrelation.
    """
    if rho == 0:
        return columns
    scales, lagged_rho = _whitening_factors(positions, rho)
    shape = (-1, *[1] * (columns.ndim - 1))
    whitened = columns.astype(np.float64)
    whitened[1:] -= lagged_rho.reshape(shape) * columns[:-1]
    whitened *= scales.reshape(shape)
    return whitened


def without_group_offsets(columns: Floats, groups: npt.NDArray[np.intp], positions: Floats, rho: float) -> Floats:
    """Fit one offset per group to each column by generalized least squares, and return the whitened residuals.

    This is a regression on the whitened indicators of the groups. Each of their rows has only two entries, for its own
    group and for that of its predecessor, so the normal equations are summed up without building that matrix.

    Args:
        columns: The data, with the shape (n, columns). The result has the same shape.
        groups: The group of each row, with the shape (n,). They are numbered from 0, and none is empty.
        positions: See `whiten`.
        rho: The lag-1 autocorrelation.
    """
    group_count = int(groups.max()) + 1
    scales, lagged_rho = _whitening_factors(positions, rho)
    entries = ((groups, scales), (np.roll(groups, 1), -scales * np.r_[0.0, lagged_rho]))
    whitened = whiten(columns, positions, rho)
    gram = np.zeros(group_count**2)
    moments = np.zeros((group_count, columns.shape[1]))
    for indices, weights in entries:
        moments += np.column_stack([np.bincount(indices, weights * column) for column in whitened.T])
        for other_indices, other_weights in entries:
            gram += np.bincount(indices * group_count + other_indices, weights * other_weights, len(gram))
    offsets = np.linalg.solve(gram.reshape(group_count, group_count), moments)
    return whiten(columns - offsets[groups], positions, rho)


def _whitening_factors(positions: Floats, rho: float) -> tuple[Floats, Floats]:
    """Return the scale of each row, shape (n,), and the ρᵏ of each row after the first; see `whiten`."""
    first_row_scale = np.sqrt(1 - rho**2)
    steps = np.diff(positions)
    lagged_rho = np.full(len(steps), rho, dtype=np.float64)
    follows_gap = steps != 1  # Powers are slow, and most rows need none.
    gap_steps = steps[follows_gap]
    signs = np.sign(rho) ** gap_steps
    lagged_rho[follows_gap] = signs * np.abs(rho) ** gap_steps
    return first_row_scale / np.r_[1.0, np.sqrt(1 - lagged_rho**2)], lagged_rho

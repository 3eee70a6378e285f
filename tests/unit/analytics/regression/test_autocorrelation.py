"""Tests of regressions with AR(1) errors."""

import numpy as np
import pytest

from raftchaos.analytics.regression.autocorrelation import whiten, without_group_offsets


@pytest.mark.parametrize("rho", [-0.5, 0.0, 0.99])
def test_group_offsets_equal_a_regression_on_whitened_indicators(rho: float) -> None:
    random = np.random.default_rng(1)
    steps = np.cumsum(random.integers(1, 7, 80))
    positions = steps.astype(np.float64)
    groups = steps % 5
    columns = random.normal(size=(80, 2))
    design = whiten(np.eye(5)[groups], positions, rho)
    targets = whiten(columns, positions, rho)
    expected = targets - design @ np.linalg.lstsq(design, targets)[0]
    assert without_group_offsets(columns, groups, positions, rho) == pytest.approx(expected)

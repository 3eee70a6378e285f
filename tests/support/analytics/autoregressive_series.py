"""Generates autocorrelated noise with a first-order autoregressive process, AR(1)."""

from itertools import accumulate

import numpy as np

from raftchaos.analytics.series import Floats

_BURN_IN_SAMPLES = 200
"""The number of initial samples that are discarded, so that the series does not depend on its first value."""


def ar1(count: int, rho: float, seed: int) -> Floats:
    """Return `count` samples with mean 0 and lag-1 autocorrelation `rho`."""
    shocks = np.random.default_rng(seed).normal(size=count + _BURN_IN_SAMPLES).tolist()
    samples = accumulate(shocks, lambda previous, shock: rho * previous + shock)
    return np.array(list(samples))[_BURN_IN_SAMPLES:]

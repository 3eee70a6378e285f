"""Series in which each reading remembers the one before."""

from __future__ import annotations

from itertools import accumulate

import numpy as np

from raftchaos.analytics.series import Floats


def ar1(count: int, rho: float, seed: int) -> Floats:
    """So many readings around 0, whose neighbours correlate by `rho`."""
    shocks = np.random.default_rng(seed).normal(size=count + 200).tolist()
    return np.array(list(accumulate(shocks, lambda before, shock: rho * before + shock)))[200:]

"""Arrival times of requests that are cheap to record."""

import numpy as np
from numpy.typing import NDArray

_BURST_OFFSETS = np.array([1.0, 20.0, 40.0, 59.0])


def arrivals_in_a_minute(generator: np.random.Generator, count: int) -> NDArray[np.float64]:
    """Return `count` random offsets within a minute, in seconds and in ascending order.

    The requests come in four bursts, because recording takes time for each distinct second. This suits tests that
    analyze whole minutes.
    """
    burst_indices: NDArray[np.int64] = np.sort(generator.uniform(0, len(_BURST_OFFSETS), count)).astype(int)
    return _BURST_OFFSETS[burst_indices]

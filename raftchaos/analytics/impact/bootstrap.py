"""Bootstrap confidence intervals for data in which adjacent seconds are correlated.

Requests that are close in time are not independent. The data is therefore grouped into *blocks* of time, such as
seconds, and resampled in *sequences* of adjacent blocks. The sequences are drawn with replacement (the circular block
bootstrap: Politis & Romano 1992). With n blocks, each sequence is n^(1/3) blocks long (Hall, Horowitz & Jing 1995). The
confidence interval is the central 95% of the resampled statistics (the percentile method: Efron 1979).
"""

import math
from typing import Final

import numpy as np
import numpy.typing as npt

from raftchaos.analytics.series import Floats

CountMatrix = npt.NDArray[np.float64]
RESAMPLES: Final = 1000
MIN_BLOCKS: Final = 10
"""The minimum number of time blocks for which a confidence interval is computed."""
_MIN_DEFINED_FRACTION: Final = 0.9
"""The minimum fraction of resamples whose statistic must be a number rather than NaN."""


def resampled_sums(blocks: CountMatrix, generator: np.random.Generator) -> CountMatrix:
    """Resample the rows of `blocks`, and return the column sums of each resample.

    `blocks` has the shape (time blocks, columns), and the result has the shape (RESAMPLES, columns).
    """
    count = len(blocks)
    sequence_length = max(1, round(count ** (1 / 3)))
    starts = generator.integers(0, count, size=(RESAMPLES, math.ceil(count / sequence_length)))
    block_indices = (starts[:, :, None] + np.arange(sequence_length)).reshape(RESAMPLES, -1)[:, :count] % count
    weights = np.zeros((RESAMPLES, count))
    np.add.at(weights, (np.arange(RESAMPLES)[:, None], block_indices), 1.0)
    return np.asarray(weights @ blocks)


def row_quantiles(counts: CountMatrix, values: Floats, q: float) -> Floats:
    """Return the q-quantile of each histogram in `counts`, or NaN for an empty one.

    `counts` has the shape (histograms, buckets), and `values` holds the ascending value of each bucket.
    """
    total = counts.sum(axis=1)
    reaches_quantile = np.cumsum(counts, axis=1) >= np.maximum(total * q, 1e-12)[:, None]
    buckets = np.argmax(reaches_quantile, axis=1)
    quantiles = values[buckets]
    return np.where(total > 0, quantiles, np.nan)


def percentile_interval(differences: Floats) -> tuple[float, float] | None:
    """Return the central 95% of the resampled differences, or None if more than a tenth of them are NaN."""
    defined_differences = differences[~np.isnan(differences)]
    if len(defined_differences) < len(differences) * _MIN_DEFINED_FRACTION:
        return None
    low, high = np.quantile(defined_differences, [0.025, 0.975])
    return float(low), float(high)

"""Answers many queries for ranks and order statistics in ranges of an array at once, such as in its sliding windows.

The data structure is a *wavelet matrix* (F. Claude, G. Navarro & A. Ordóñez, Information Systems 47, 2015). Each value
is replaced by its *code*, which is its position among the distinct values. There is one level for each bit of the
codes, from the highest. A level moves the codes in which its bit is 0 before the others, and keeps the order within
both groups. The codes of a range thus form two ranges on the next level, and a query follows one of them. Its cost
depends on the number of bits, and not on the length of its range.
"""

import numpy as np

from raftchaos.analytics.series import Floats, Indices


class WaveletMatrix:
    """An index of finite numbers. A query is about `values[start:stop]`, for each pair of `starts` and `stops`."""

    def __init__(self, values: Floats) -> None:
        self._distinct_values, self._codes = np.unique(values, return_inverse=True)
        self._levels: list[tuple[int, Indices]] = []
        """Each bit, with the number of codes before each position of its level in which the bit is 0."""
        codes = self._codes
        for bit in reversed(range((len(self._distinct_values) - 1).bit_length())):
            is_zero = codes & (1 << bit) == 0
            self._levels.append((bit, np.cumulative_sum(is_zero, include_initial=True)))
            codes = np.concatenate([codes.compress(is_zero), codes.compress(~is_zero)])

    def count_smaller(self, starts: Indices, stops: Indices, positions: Indices) -> Indices:
        """Return how many values of each range are smaller than the value at the corresponding position."""
        codes = self._codes[positions]
        bounds = np.stack([starts, stops])
        counts = np.zeros_like(starts)
        for bit, zeros_before in self._levels:
            zero_bounds = zeros_before.take(bounds)
            bits = (codes >> bit) & 1
            counts += bits * (zero_bounds[1] - zero_bounds[0])
            bounds = _next_bounds(bounds, zero_bounds, zeros_before[-1], bits)
        return counts

    def select(self, starts: Indices, stops: Indices, ranks: Indices) -> Floats:
        """Return the value that each range would have at the corresponding rank, from 0, if it were sorted."""
        bounds = np.stack([starts, stops])
        codes = np.zeros_like(starts)
        for bit, zeros_before in self._levels:
            zero_bounds = zeros_before.take(bounds)
            zero_counts = zero_bounds[1] - zero_bounds[0]
            bits = (ranks >= zero_counts).astype(np.intp)
            ranks = ranks - bits * zero_counts
            codes += bits << bit
            bounds = _next_bounds(bounds, zero_bounds, zeros_before[-1], bits)
        return self._distinct_values[codes]


def _next_bounds(bounds: Indices, zero_bounds: Indices, zero_count: int, bits: Indices) -> Indices:
    """Return the ranges on the next level that hold those codes of the given ranges whose bit equals `bits`."""
    one_bounds = zero_count + bounds - zero_bounds
    # Multiplying is faster than `np.where`, whose branches are unpredictable here.
    return zero_bounds + bits * (one_bounds - zero_bounds)

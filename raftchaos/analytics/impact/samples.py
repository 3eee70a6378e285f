"""Compares the latency quantiles and error ratios of two groups of requests, with bootstrap intervals."""

from dataclasses import dataclass

import numpy as np

from raftchaos.analytics.impact.bootstrap import (
    MIN_BLOCKS,
    CountMatrix,
    percentile_interval,
    resampled_sums,
    row_quantiles,
)
from raftchaos.analytics.results.views import Estimate
from raftchaos.analytics.series import Floats
from raftchaos.common.errors import UsageError


@dataclass(frozen=True, slots=True, eq=False)
class RequestSample:
    """The latencies and errors of a group of requests, in blocks of time such as seconds.

    Attributes:
        values: The ascending latency of each histogram bucket in milliseconds, with the shape (buckets,).
        counts: The latency histogram of each block, with the shape (blocks, buckets).
        errors: The number of failed requests in each block, with the shape (blocks,).
        requests: The number of requests in each block, with the shape (blocks,).
    """

    values: Floats
    counts: CountMatrix
    errors: Floats
    requests: Floats

    def __post_init__(self) -> None:
        block_counts = {len(self.counts), len(self.errors), len(self.requests)}
        if self.counts.ndim != 2 or len(block_counts) > 1 or self.counts.shape[1] != len(self.values):
            raise UsageError(
                f"found {len(self.counts)} histograms, {len(self.errors)} error counts and {len(self.requests)} "
                "request counts, expected one of each per block, and one value per histogram bucket"
            )

    def quantile(self, q: float) -> float:
        """Return the q-quantile of all latencies in milliseconds, or NaN if there are none."""
        return float(row_quantiles(self.counts.sum(axis=0, keepdims=True), self.values, q)[0])

    def error_ratio(self) -> float:
        """Return the fraction of requests that failed, or NaN if there are no requests."""
        total = float(self.requests.sum())
        return float(self.errors.sum()) / total if total else float("nan")


def quantile_change(first: RequestSample, second: RequestSample, q: float, seed: int) -> Estimate:
    """Return the q-quantile of `second` minus that of `first`, in milliseconds. Both must have the same `values`."""
    difference = second.quantile(q) - first.quantile(q)
    if min(len(first.counts), len(second.counts)) < MIN_BLOCKS:
        return Estimate(value=difference)
    generator = np.random.default_rng(seed)
    nonempty = (first.counts.sum(axis=0) + second.counts.sum(axis=0)) > 0
    first_quantiles, second_quantiles = (
        row_quantiles(resampled_sums(sample.counts[:, nonempty], generator), sample.values[nonempty], q)
        for sample in (first, second)
    )
    return _with_interval(difference, second_quantiles - first_quantiles)


def error_ratio_change(first: RequestSample, second: RequestSample, seed: int) -> Estimate:
    """Return the error ratio of `second` minus that of `first`, from -1 to 1."""
    difference = second.error_ratio() - first.error_ratio()
    if min(len(first.requests), len(second.requests)) < MIN_BLOCKS:
        return Estimate(value=difference)
    generator = np.random.default_rng(seed)
    ratios = []
    for sample in (first, second):
        errors, requests = resampled_sums(np.column_stack([sample.errors, sample.requests]), generator).T
        ratios.append(np.where(requests > 0, errors / np.maximum(requests, 1.0), np.nan))
    first_ratios, second_ratios = ratios
    return _with_interval(difference, second_ratios - first_ratios)


def _with_interval(difference: float, resampled_differences: Floats) -> Estimate:
    bounds = percentile_interval(resampled_differences)
    if bounds is None:
        return Estimate(value=difference)
    low, high = bounds
    return Estimate(value=difference, low=low, high=high)

"""Latency histograms that need no numpy, for the data plane and the main process.

`FixedBucketHistogram` has caller-defined upper bounds, like a Prometheus histogram.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence


class FixedBucketHistogram:
    """A Prometheus-style histogram: the number of observations up to each bound, and their sum."""

    def __init__(self, bounds: Sequence[float]) -> None:
        self.bounds = tuple(bounds)
        self._counts = [0] * (len(self.bounds) + 1)
        self.total = 0.0

    def observe(self, value: float) -> None:
        """Record an observation. A negative one, which two readings of a clock can produce, counts as 0."""
        value = max(value, 0.0)
        self._counts[bisect_left(self.bounds, value)] += 1
        self.total += value

    def cumulative(self) -> list[int]:
        """Return the number of observations at or below each bound, followed by the total count."""
        cumulative_counts = []
        running_count = 0
        for count in self._counts:
            running_count += count
            cumulative_counts.append(running_count)
        return cumulative_counts

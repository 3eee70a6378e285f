"""Latency histograms that need no numpy, for the proxy process and the main process.

`FixedBucketHistogram` has caller-defined upper bounds, like a Prometheus histogram.

`LogHistogram` has logarithmic buckets and a relative error of 1%. The buckets are those of DDSketch (Masson, Rim & Lee,
"DDSketch: a fast and fully-mergeable quantile sketch with relative error guarantees", VLDB 2019). Bucket b > 0 holds
the values in (m γ^(b-1), m γ^b], with m = 0.001, α = 0.01 and γ = (1 + α) / (1 - α). Every value in that bucket is
reported as 2 m γ^b / (γ + 1), so its relative error is at most α. The boundaries are fixed, so adding the counts of two
histograms merges them exactly. Any unit works; raftchaos uses milliseconds.
"""

import math
from bisect import bisect_left
from collections.abc import Mapping, Sequence
from typing import Any, Final, Self

from raftchaos.common.errors import UsageError

RELATIVE_ERROR: Final = 0.01
"""The relative error α of a quantile, for values above MIN_VALUE and up to MAX_VALUE."""
MIN_VALUE: Final = 1e-3
"""Values up to this one are counted in bucket 0 and reported as 0."""
MAX_VALUE: Final = 1e9
"""Larger values are counted as this value."""
GAMMA: Final = (1 + RELATIVE_ERROR) / (1 - RELATIVE_ERROR)
"""The ratio γ between the bounds of consecutive buckets."""
INDEX_SCALE: Final = 1 / math.log(GAMMA)
"""The factor that converts a natural logarithm to a logarithm to the base γ."""
BUCKET_COUNT: Final = math.ceil(math.log(MAX_VALUE / MIN_VALUE) * INDEX_SCALE) + 1
"""The number of buckets, which are numbered from 0."""
MAX_COUNT: Final = 2**53
"""The largest count accepted from another process. JSON and float64 hold integers up to this one exactly."""
_INDEX_OFFSET: Final = -math.log(MIN_VALUE) * INDEX_SCALE
"""The term that shifts bucket indexes so that MIN_VALUE has the index 0."""


class FixedBucketHistogram:
    """A Prometheus-style histogram: the number of observations up to each bound, and the sum of all observations."""

    def __init__(self, bounds: Sequence[float]) -> None:
        self.bounds = tuple(bounds)
        self._counts = [0] * (len(self.bounds) + 1)
        self.total = 0.0

    def observe(self, value: float) -> None:
        """Record an observation. A negative value, which subtracting two clock readings can produce, counts as 0."""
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


def bucket_index(value: float) -> int:
    """Return the index of the bucket that holds `value`, which must not be NaN."""
    if value <= MIN_VALUE:
        return 0
    if value >= MAX_VALUE:
        return BUCKET_COUNT - 1
    return math.ceil(math.log(value) * INDEX_SCALE + _INDEX_OFFSET)


def bucket_value(bucket: int) -> float:
    """Return the value that represents a bucket."""
    return 0.0 if bucket == 0 else min(2 * MIN_VALUE * GAMMA**bucket / (GAMMA + 1), MAX_VALUE)


def quantile_rank(q: float, count: int) -> int:
    """Return the 1-based rank of the q-quantile among `count` sorted values.

    This is the nearest-rank method: type 1 in Hyndman & Fan, "Sample quantiles in statistical packages", 1996.
    """
    # Without the tolerance, a floating-point error in `q * count` could raise the rank by one.
    return max(1, math.ceil(q * count - 1e-9))


class LogHistogram:
    """A sparse histogram with logarithmic buckets. `counts` maps a bucket's index to its count."""

    __slots__ = ("counts",)

    def __init__(self, counts: Mapping[int, int] | None = None) -> None:
        self.counts: dict[int, int] = dict(counts or {})

    def add(self, value: float) -> None:
        """Count one value, which must not be NaN."""
        bucket = bucket_index(value)
        self.counts[bucket] = self.counts.get(bucket, 0) + 1

    def merge(self, other: LogHistogram) -> None:
        """Add the counts of another histogram to this one."""
        for bucket, count in other.counts.items():
            self.counts[bucket] = self.counts.get(bucket, 0) + count

    def merge_packed(self, numbers: Sequence[int]) -> None:
        """Add the counts of a trusted histogram in the form that `pack` returns.

        This skips most of the validation in `unpack` and is much faster, which matters when merging hours of data.

        Raises:
            UsageError: A bucket index is out of range.
        """
        counts = self.counts
        bucket = 0
        number_iterator = iter(numbers)
        for index_delta, count in zip(number_iterator, number_iterator, strict=False):
            bucket += index_delta
            counts[bucket] = counts.get(bucket, 0) + count
        if bucket >= BUCKET_COUNT:
            raise UsageError(f"histogram bucket {bucket} is out of range: indexes must be below {BUCKET_COUNT}")

    @property
    def count(self) -> int:
        """The number of recorded values."""
        return sum(self.counts.values())

    def quantile(self, q: float) -> float:
        """Return the q-quantile (0 ≤ q ≤ 1) with an error of at most 1%, or NaN if the histogram is empty."""
        remaining = quantile_rank(q, self.count)
        for bucket in sorted(self.counts):
            remaining -= self.counts[bucket]
            if remaining <= 0:
                return bucket_value(bucket)
        return math.nan

    def cumulative_counts(self, bounds: Sequence[float]) -> list[int]:
        """Return the number of values at or below each of the ascending `bounds`, followed by the total count."""
        cumulative = []
        running_count = 0
        remaining_buckets = sorted(self.counts)
        for bound in bounds:
            while remaining_buckets and bucket_value(remaining_buckets[0]) <= bound:
                running_count += self.counts[remaining_buckets.pop(0)]
            cumulative.append(running_count)
        return [*cumulative, self.count]

    @property
    def total(self) -> float:
        """The sum of all values, each approximated by the value of its bucket."""
        return sum(bucket_value(bucket) * count for bucket, count in self.counts.items())

    def pack(self) -> list[int]:
        """Return the histogram as a flat list of (index delta, count) pairs, in ascending order of bucket index.

        Each delta is the bucket's index minus the index of the previous bucket in the list.
        """
        numbers: list[int] = []
        previous_bucket = 0
        for bucket in sorted(self.counts):
            numbers += (bucket - previous_bucket, self.counts[bucket])
            previous_bucket = bucket
        return numbers

    @staticmethod
    def decode_hook(kind: type, data: Any) -> LogHistogram:
        """Adapt `unpack` to the signature of a msgspec `dec_hook`. `kind` is ignored."""
        return LogHistogram.unpack(data)

    @classmethod
    def unpack(cls, data: Any) -> Self:
        """Rebuild a histogram from the packed form that another process sent. Raises UsageError if it is invalid."""
        if not isinstance(data, list) or len(data) % 2 or len(data) > 2 * BUCKET_COUNT:
            raise UsageError(f"invalid histogram: expected a list of at most {2 * BUCKET_COUNT} numbers, in pairs")
        if not all(type(number) is int and 0 <= number <= MAX_COUNT for number in data):
            raise UsageError(f"invalid histogram: all numbers must be integers from 0 to {MAX_COUNT}")
        histogram = cls()
        bucket = 0
        for offset in range(0, len(data), 2):
            bucket += data[offset]
            if bucket >= BUCKET_COUNT or bucket in histogram.counts:
                raise UsageError(
                    f"histogram bucket {bucket} is invalid: indexes must increase and be below {BUCKET_COUNT}"
                )
            histogram.counts[bucket] = data[offset + 1]
        return histogram

"""Sliding windows in which detectors keep their history: sorted by value, or grouped by time of day or week."""

from __future__ import annotations

from array import array
from bisect import bisect_left, insort_left
from itertools import chain

DAY = 86_400
WEEK = 7 * DAY


class SortedWindow:
    """A window of the last `capacity` numbers. `values` holds them in ascending order. Each number takes 16 bytes."""

    __slots__ = ("_capacity", "_oldest", "_recent", "values")

    def __init__(self, capacity: int) -> None:
        self.values = array("d")
        self._recent = array("d")  # A ring buffer in order of arrival.
        self._oldest = 0
        self._capacity = capacity

    def __len__(self) -> int:
        return len(self.values)

    def add(self, value: float, rank: int | None = None) -> None:
        """Add a finite number, and evict the oldest one if the window is full.

        `rank` is the count of stored values that are smaller than `value`. Passing it saves a binary search.
        """
        insert_at = bisect_left(self.values, value) if rank is None else rank
        if len(self._recent) < self._capacity:
            self._recent.append(value)
            self.values.insert(insert_at, value)
            return
        remove_at = bisect_left(self.values, self._recent[self._oldest])
        self._recent[self._oldest] = value
        self._oldest = (self._oldest + 1) % self._capacity
        values = memoryview(self.values)
        if insert_at <= remove_at:  # Shift only the values between the two positions.
            values[insert_at + 1 : remove_at + 1] = values[insert_at:remove_at]
        else:
            insert_at -= 1
            values[remove_at:insert_at] = values[remove_at + 1 : insert_at + 1]
        self.values[insert_at] = value


class SeasonalMedian:
    """A running median for each phase of a period, such as each quarter hour of the day.

    The period is divided into `bins` equal bins, each of which keeps its last `bin_capacity` readings. The median for a
    bin is computed from the readings of that bin and its two neighbors. Anomalies barely affect a median as long as
    they make up less than half of the readings (P. Huber, Robust Statistics, 1981).
    """

    __slots__ = (
        "_bin_capacity",
        "_bins",
        "_cached_bin",
        "_cached_readings",
        "_min_readings",
        "_oldest_positions",
        "_period",
    )

    def __init__(self, period: int, bins: int, bin_capacity: int, min_readings: int = 12) -> None:
        self._period = period
        self._min_readings = min_readings
        self._bin_capacity = bin_capacity
        self._bins = [array("d") for _ in range(bins)]
        self._oldest_positions = [0] * bins  # The position of the oldest reading in each full bin.
        self._cached_bin = -1
        self._cached_readings: list[float] = []  # The sorted readings of the cached bin and its neighbors.

    def expected(self, time: float) -> float | None:
        """Return the median for `time`, in seconds since the epoch.

        Return None if the bin of `time` and its neighbors hold fewer than `min_readings` readings in total.
        """
        readings = self._neighborhood(self._bin_index(time))
        count = len(readings)
        return None if count < self._min_readings else readings[(count - 1) // 2] / 2 + readings[count // 2] / 2

    def learn(self, time: float, value: float) -> None:
        """Add a finite reading, replacing the oldest one in its bin if the bin is full."""
        bin_index = self._bin_index(time)
        neighborhood = self._neighborhood(bin_index)
        readings = self._bins[bin_index]
        if len(readings) < self._bin_capacity:
            readings.append(value)
        else:
            oldest = self._oldest_positions[bin_index]
            del neighborhood[bisect_left(neighborhood, readings[oldest])]
            readings[oldest] = value
            self._oldest_positions[bin_index] = (oldest + 1) % self._bin_capacity
        insort_left(neighborhood, value)

    def _neighborhood(self, bin_index: int) -> list[float]:
        """Return the sorted readings of a bin and its neighbors. They are cached until another bin is requested."""
        if bin_index != self._cached_bin:
            bin_count = len(self._bins)
            self._cached_bin = bin_index
            self._cached_readings = sorted(
                chain(self._bins[bin_index - 1], self._bins[bin_index], self._bins[(bin_index + 1) % bin_count])
            )
        return self._cached_readings

    def _bin_index(self, time: float) -> int:
        return int(time % self._period * len(self._bins) / self._period) % len(self._bins)

"""Sliding windows in which detectors keep their history: in order of arrival or of value, or by time of day or week."""

from array import array
from bisect import bisect_left, insort_left
from itertools import chain

import numpy as np

from raftchaos.analytics.series import Floats

DAY = 86_400
WEEK = 7 * DAY


class RecentValues:
    """The last `capacity` numbers of a stream that arrives in batches."""

    def __init__(self, capacity: int) -> None:
        self._capacity = capacity
        self._values: Floats = np.empty(0)

    def __len__(self) -> int:
        return len(self._values)

    def extend(self, batch: Floats) -> Floats:
        """Add a batch. Return the numbers that were stored before, followed by the batch."""
        joined = np.concatenate([self._values, batch])
        self._values = joined[max(0, len(joined) - self._capacity) :].copy()
        return joined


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

    def add(self, value: float) -> None:
        """Add a finite number, and evict the oldest one if the window is full."""
        insert_at = bisect_left(self.values, value)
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
        "_cached_time",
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
        self._cached_time: float | None = None
        self._cached_bin = -1
        self._cached_readings: list[float] = []  # The sorted readings of the cached bin and its neighbors.

    def expected(self, time: float) -> float | None:
        """Return the median for `time`, in seconds since the epoch.

        Return None if the bin of `time` and its neighbors hold fewer than `min_readings` readings in total.
        """
        readings = self._neighborhood(time)
        count = len(readings)
        return None if count < self._min_readings else readings[(count - 1) // 2] / 2 + readings[count // 2] / 2

    def learn(self, time: float, value: float) -> None:
        """Add a finite reading, replacing the oldest one in its bin if the bin is full."""
        neighborhood = self._neighborhood(time)
        bin_index = self._cached_bin
        readings = self._bins[bin_index]
        if len(readings) < self._bin_capacity:
            readings.append(value)
        else:
            oldest = self._oldest_positions[bin_index]
            del neighborhood[bisect_left(neighborhood, readings[oldest])]
            readings[oldest] = value
            self._oldest_positions[bin_index] = (oldest + 1) % self._bin_capacity
        insort_left(neighborhood, value)

    def _neighborhood(self, time: float) -> list[float]:
        """Return the sorted readings of a time's bin and its neighbors. They are cached until another bin is needed."""
        if time == self._cached_time:
            return self._cached_readings
        self._cached_time = time
        bin_count = len(self._bins)
        bin_index = int(time % self._period * bin_count / self._period) % bin_count
        if bin_index != self._cached_bin:
            self._cached_bin = bin_index
            self._cached_readings = sorted(
                chain(self._bins[bin_index - 1], self._bins[bin_index], self._bins[(bin_index + 1) % bin_count])
            )
        return self._cached_readings

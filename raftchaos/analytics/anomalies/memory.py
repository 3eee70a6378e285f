"""What detectors remember: the last numbers in order of size, and the readings of the same time of day or week."""

from __future__ import annotations

from array import array
from bisect import bisect_left, insort_left
from itertools import chain

DAY = 86_400
WEEK = 7 * DAY


class Ordered:
    """The last `most` numbers in ascending order, 16 bytes each. The oldest leaves when one more comes."""

    __slots__ = ("_most", "_oldest", "_recent", "values")

    def __init__(self, most: int) -> None:
        self.values = array("d")
        self._recent = array("d")  # a ring in order of arrival
        self._oldest = 0
        self._most = most

    def __len__(self) -> int:
        return len(self.values)

    def add(self, value: float, place: int | None = None) -> None:
        """Remember a finite number. `place`: how many are smaller, if the caller knows."""
        comes = bisect_left(self.values, value) if place is None else place
        if len(self._recent) < self._most:
            self._recent.append(value)
            self.values.insert(comes, value)
            return
        leaves = bisect_left(self.values, self._recent[self._oldest])
        self._recent[self._oldest] = value
        self._oldest = (self._oldest + 1) % self._most
        values = memoryview(self.values)
        if comes <= leaves:  # only what lies between the two places moves
            values[comes + 1 : leaves + 1] = values[comes:leaves]
        else:
            comes -= 1
            values[leaves:comes] = values[leaves + 1 : comes + 1]
        self.values[comes] = value


class SeasonalMedian:
    """The median of the last `kept` readings at each of `bins` times of a period, with those of the bins beside it.

    A median is not moved by what is unusual as long as that is less than half (P. Huber, Robust Statistics, 1981).
    """

    __slots__ = ("_bins", "_kept", "_least", "_near", "_near_bin", "_next", "_period")

    def __init__(self, period: int, bins: int, kept: int, least: int = 12) -> None:
        self._period = period
        self._least = least
        self._kept = kept
        self._bins = [array("d") for _ in range(bins)]
        self._next = [0] * bins  # where the oldest of a full bin lies
        self._near_bin = -1
        self._near: list[float] = []  # the readings of that bin and those beside it, ascending

    def expected(self, time: float) -> float | None:
        """The usual reading at a time (seconds since the epoch), or None before `least` readings can tell it."""
        near = self._around(self._bin(time))
        count = len(near)
        return None if count < self._least else near[(count - 1) // 2] / 2 + near[count // 2] / 2

    def learn(self, time: float, value: float) -> None:
        """Remember a finite reading, in place of the oldest of its bin."""
        here = self._bin(time)
        near, readings = self._around(here), self._bins[here]
        if len(readings) < self._kept:
            readings.append(value)
        else:
            oldest = self._next[here]
            del near[bisect_left(near, readings[oldest])]
            readings[oldest] = value
            self._next[here] = (oldest + 1) % self._kept
        insort_left(near, value)

    def _around(self, here: int) -> list[float]:
        """Sorted once for as long as readings fall into the same bin."""
        if here != self._near_bin:
            bins = len(self._bins)
            self._near_bin = here
            self._near = sorted(chain(self._bins[here - 1], self._bins[here], self._bins[(here + 1) % bins]))
        return self._near

    def _bin(self, time: float) -> int:
        return int(time % self._period * len(self._bins) / self._period) % len(self._bins)

"""Ring buffers of time buckets, whose memory is bounded whatever the number, order and timestamps of events.

A *ring* holds the newest buckets of one resolution, as in RRDtool. A *time bucket* holds the event counts, latency
histograms and gauges of one step of time. Each count is stored in a *column*; see `columns`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import numpy as np
import numpy.typing as npt

from raftchaos import limits
from raftchaos.analytics.recording.histogram import Ints
from raftchaos.analytics.recording.latencies import LatencyStore
from raftchaos.analytics.recording.packing import compress_array, decompress_into
from raftchaos.analytics.series import Floats
from raftchaos.core.stats.histogram import MAX_COUNT, LogHistogram
from raftchaos.core.stats.traffic_bucket import TrafficBucket

GAUGES: Final = ("cpu_percent", "memory_percent", "disk_percent", "open_files", "oldest_request_seconds")
"""The metrics that are sampled instead of counted. A bucket reports the mean of their samples."""


class Resolution(NamedTuple):
    """A ring's layout: `size` buckets of `step` seconds, and its `share` of the memory for histograms."""

    step: int
    size: int
    memory_share: float


RESOLUTIONS: Final = (
    Resolution(1, 3600, 0.16),  # an hour
    Resolution(60, 2880, 0.34),  # two days
    Resolution(300, 2016, 0.32),  # seven days
    Resolution(3600, 720, 0.12),  # thirty days
    Resolution(86_400, 366, 0.06),  # a year
)
_MIN_UINT64_STEP_SECONDS: Final = 3600  # Buckets of at least this step may count more than 2^32 events.
_EMPTY: Final = -1


class Ring:
    """The newest time buckets of one resolution.

    A bucket's *number* is its start time divided by the step, and its *slot* is the number modulo `size`. `numbers`, of
    shape (size,), holds the bucket in each slot. `counts` has the shape (columns, size), so that a series is contiguous
    in memory and an unused column takes no physical memory. The gauge arrays have the shape (len(GAUGES), size).
    """

    def __init__(self, resolution: Resolution, columns: int) -> None:
        self.step = resolution.step
        self.size = resolution.size
        self.numbers = np.full(self.size, _EMPTY, dtype=np.int64)
        self.counts = np.zeros(
            (columns, self.size), dtype=np.uint64 if self.step >= _MIN_UINT64_STEP_SECONDS else np.uint32
        )
        self.gauge_sums = np.zeros((len(GAUGES), self.size))
        self.gauge_counts = np.zeros((len(GAUGES), self.size), dtype=np.uint32)
        self.latencies = LatencyStore()
        self.share = resolution.memory_share
        self._max_count = min(int(np.iinfo(self.counts.dtype).max), MAX_COUNT)  # Counts saturate at this value.

    def retains(self, numbers: Ints, present: float) -> npt.NDArray[np.bool_]:
        """Return a mask of the bucket numbers that are neither expired nor too far in the future at `present`."""
        return (numbers > present // self.step - self.size) & (
            numbers <= (present + limits.MAX_EVENT_CLOCK_SKEW) // self.step
        )

    def claim_slot(self, at: float, present: float) -> int | None:
        """Return the slot for time `at`, or None if that time is outside the retained range.

        The slot is cleared if it holds an older bucket. It is also cleared if its bucket is more than
        `limits.MAX_EVENT_CLOCK_SKEW` in the future, since a wrong clock must have written that bucket.
        """
        number = int(at // self.step)
        slot = number % self.size
        occupant = int(self.numbers[slot])
        oldest = present // self.step - self.size + 1
        newest = (present + limits.MAX_EVENT_CLOCK_SKEW) // self.step
        if not oldest <= number <= newest or number < occupant <= newest:
            return None
        if occupant != number:
            if occupant != _EMPTY:
                # Writing zeros to unused columns would allocate their memory.
                self.counts[np.flatnonzero(self.counts[:, slot]), slot] = 0
                self.gauge_sums[:, slot] = 0
                self.gauge_counts[:, slot] = 0
                self.latencies.drop(occupant)
            self.numbers[slot] = number
        return slot

    def add(self, slot: int, columns: Ints, counts: Ints, histogram_indices: Ints, histogram_counts: Ints) -> None:
        """Add to the columns and the histograms of the bucket in `slot`. See `LatencyStore.add`."""
        sums = self.counts[columns, slot].astype(np.float64) + counts
        self.counts[columns, slot] = np.minimum(sums, self._max_count)
        if len(histogram_indices):
            self.latencies.add(int(self.numbers[slot]), histogram_indices, histogram_counts)

    def add_gauges(self, slot: int, values: Floats) -> None:
        """Add one sample per gauge. `values` has the shape (len(GAUGES),), with NaN for a missing sample."""
        is_sampled = ~np.isnan(values)
        self.gauge_sums[is_sampled, slot] += values[is_sampled]
        self.gauge_counts[is_sampled, slot] += 1

    @property
    def column_bytes(self) -> int:
        """The memory that one column in use takes."""
        return int(self.counts[0].nbytes)

    def move_column(self, column: int, into: int) -> None:
        """Add the counts of `column` to the column `into`, and clear `column`."""
        self.counts[into] += self.counts[column]
        self.counts[column] = 0

    def find_slots(self, numbers: Ints, present: float) -> Ints:
        """Return the slot of each bucket number, or -1 for a bucket that is empty or not retained."""
        slots = numbers % self.size
        return np.where((self.numbers[slots] == numbers) & self.retains(numbers, present), slots, _EMPTY)

    def to_traffic_bucket(
        self, slot: int, names: Sequence[tuple[str, str, int]], owners: Mapping[int, str]
    ) -> TrafficBucket:
        """Return the contents of a slot as a traffic bucket.

        Args:
            slot: The position of the time bucket in the ring.
            names: The dimension, name and event column of every name.
            owners: The name of each endpoint that has a histogram, by serial number.
        """
        number = int(self.numbers[slot])
        traffic = TrafficBucket(number * self.step, self.step)
        counts = self.counts[:, slot].tolist()
        for dimension, name, column in names:
            if counts[column]:
                traffic.counts.setdefault(dimension, {})[name] = (counts[column], counts[column + 1])
        for histogram in self.latencies.histograms(number):
            if histogram.owner in owners:
                pairs = zip(histogram.buckets.tolist(), histogram.counts.tolist(), strict=True)
                traffic.latencies[owners[histogram.owner]] = LogHistogram(dict(pairs))
        return traffic

    def snapshot(self) -> dict[str, Any]:
        """Return the ring as plain data, without its empty columns."""
        self.latencies.pack_open_buckets()
        used = np.flatnonzero(self.counts.any(axis=1))
        return {
            "step": self.step,
            "numbers": compress_array(self.numbers),
            "used": used.tolist(),
            "counts": compress_array(self.counts[used]),
            "gaugeSums": compress_array(self.gauge_sums),
            "gaugeCounts": compress_array(self.gauge_counts),
            "latencies": dict(self.latencies.packed),
        }

    def restore(self, data: Any) -> None:
        """Restore a snapshot. Raises ValueError, KeyError, TypeError or DataCorrupt if it is invalid."""
        if data["step"] != self.step:
            raise ValueError(f"found buckets of {data['step']!r} s, expected {self.step} s")
        used = np.array(data["used"], dtype=np.int64)
        if used.ndim != 1 or not ((used >= 0) & (used < len(self.counts))).all():
            raise ValueError("the snapshot refers to columns that do not exist")
        decompress_into(self.numbers, data["numbers"])
        counts = np.zeros((len(used), self.size), dtype=self.counts.dtype)
        decompress_into(counts, data["counts"])
        self.counts[used] = counts
        decompress_into(self.gauge_sums, data["gaugeSums"])
        decompress_into(self.gauge_counts, data["gaugeCounts"])
        self.latencies.restore({int(number): bytes(blob) for number, blob in data["latencies"].items()})

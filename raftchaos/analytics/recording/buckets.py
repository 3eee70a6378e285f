"""Ring buffers of time buckets. Their memory use is bounded, regardless of the events that are recorded.

Each counter, such as the errors of one endpoint, has one value per bucket; see the module `columns`. The bound on
memory holds for any number, order and timestamps of events.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import numpy as np
import numpy.typing as npt

from raftchaos.analytics.recording.histogram import Ints
from raftchaos.analytics.recording.latencies import FIRST_PROXY_OWNER, LatencyStore
from raftchaos.analytics.recording.packing import compress_array, decompress_into
from raftchaos.analytics.results.recorded_metrics import MAX_FILE_SYSTEM_METRICS
from raftchaos.analytics.series import Floats
from raftchaos.common import limits
from raftchaos.common.counters.histogram import MAX_COUNT, LogHistogram
from raftchaos.measurements.traffic_bucket import PendingRequests, RequestTotals, TrafficBucket

GAUGES: Final = ("cpu_percent", "memory_percent", "disk_percent", "open_files", "oldest_request_seconds")
"""The metrics that are sampled instead of counted. A bucket reports the mean of their samples."""


class Resolution(NamedTuple):
    """A ring's layout: `size` buckets of `step` seconds.

    `memory_share` is the ring's fraction of the memory budget for latency histograms.
    """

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
GAUGE_ARCHIVE: Final = Resolution(300, 4032, 0.0)
"""A further ring keeps only the gauges, for the two weeks that a forecast of thirty days needs."""
_GAUGE_ROWS: Final = len(GAUGES) + MAX_FILE_SYSTEM_METRICS
# Buckets this long or longer need 64-bit counters, as counts can exceed 2^32.
_MIN_UINT64_STEP_SECONDS: Final = 3600
_EMPTY: Final = -1


def retention_seconds(step: int) -> int:
    """Return for how long a series with a step of `step` seconds can be read."""
    return max(resolution.step * resolution.size for resolution in RESOLUTIONS if step % resolution.step == 0)


class Ring:
    """The newest time buckets of one resolution.

    A bucket's *number* is its start time divided by the step. Its *slot* is its position in the ring: the number modulo
    `size`. `numbers`, of shape (size,), holds the number of the bucket in each slot. `counts` has the shape (columns,
    size), so that a series is contiguous in memory and an unused column takes no physical memory. The gauge arrays have
    one row of `size` values for each gauge; see the module `gauges`.
    """

    def __init__(self, resolution: Resolution, columns: int) -> None:
        self.step = resolution.step
        self.size = resolution.size
        self.numbers = np.full(self.size, _EMPTY, dtype=np.int64)
        self.counts = np.zeros(
            (columns, self.size), dtype=np.uint64 if self.step >= _MIN_UINT64_STEP_SECONDS else np.uint32
        )
        self.gauge_sums = np.zeros((_GAUGE_ROWS, self.size))
        self.gauge_counts = np.zeros((_GAUGE_ROWS, self.size), dtype=np.uint32)
        self.latencies = LatencyStore()
        self.memory_share = resolution.memory_share
        self._max_count = min(int(np.iinfo(self.counts.dtype).max), MAX_COUNT)  # Counts saturate at this value.

    def retains(self, numbers: Ints, present: float) -> npt.NDArray[np.bool_]:
        """Return a mask of the bucket numbers that are neither expired nor too far in the future.

        `present` is the current time in seconds since the epoch.
        """
        return (numbers > present // self.step - self.size) & (
            numbers <= (present + limits.MAX_EVENT_CLOCK_SKEW) // self.step
        )

    def claim_slot(self, at: float, present: float) -> int | None:
        """Return the slot for time `at`, or None if the ring does not retain that time. `present` is the current time.

        The slot is cleared if it holds an older bucket. It is also cleared if its bucket is more than
        `limits.MAX_EVENT_CLOCK_SKEW` in the future, since such a bucket was written while the clock was wrong. An event
        for an older bucket than the one in its slot is late. Together, these rules are enough to handle jumps of the
        clock.
        """
        number = int(at // self.step)
        slot = number % self.size
        stored_number = int(self.numbers[slot])
        oldest = present // self.step - self.size + 1
        newest = (present + limits.MAX_EVENT_CLOCK_SKEW) // self.step
        holds_newer_bucket = number < stored_number <= newest
        if not oldest <= number <= newest or holds_newer_bucket:
            return None
        if stored_number != number:
            if stored_number != _EMPTY:
                # Clear only the nonzero values, because writing to an unused column would allocate its memory.
                for table in (self.counts, self.gauge_sums, self.gauge_counts):
                    stored = table[:, slot]
                    stored[stored.nonzero()] = 0
                self.latencies.drop(stored_number)
            self.numbers[slot] = number
        return slot

    def add(self, slot: int, columns: Ints, counts: Ints, histogram_indices: Ints, histogram_counts: Ints) -> None:
        """Add to the columns and the histograms of the bucket in `slot`. See `LatencyStore.add`."""
        stored = self.counts[:, slot]  # An index array is much faster on one axis than on two.
        sums = stored[columns].astype(np.float64) + counts
        stored[columns] = np.minimum(sums, self._max_count)
        if len(histogram_indices):
            self.latencies.add(int(self.numbers[slot]), histogram_indices, histogram_counts)

    def add_gauges(self, slot: int, values: Floats) -> None:
        """Add one sample per gauge. `values` has a value for each row in use, with NaN for a missing sample."""
        sampled_rows = np.flatnonzero(~np.isnan(values))
        self.gauge_sums[sampled_rows, slot] += values[sampled_rows]
        self.gauge_counts[sampled_rows, slot] += 1

    def clear_gauge(self, row: int) -> None:
        """Discard all samples of a gauge."""
        self.gauge_sums[row] = 0
        self.gauge_counts[row] = 0

    @property
    def column_bytes(self) -> int:
        """The bytes of memory that one column occupies once it is in use."""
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
        """Return the contents of a slot as a `TrafficBucket`, the form in which processes exchange counts.

        Args:
            slot: The position of the time bucket in the ring.
            names: One (dimension, name, column) tuple for each counted name, such as `("endpoint", "/cart", 4)`.
                `column` holds the name's event count, and `column + 1` holds its error count.
            owners: The names of endpoints and proxies, keyed by the `owner` of their histograms.
        """
        number = int(self.numbers[slot])
        traffic = TrafficBucket(number * self.step, self.step)
        counts = self.counts[:, slot].tolist()
        for dimension, name, column in names:
            if counts[column]:
                traffic.counts.setdefault(dimension, {})[name] = (counts[column], counts[column + 1])
        latencies_by_proxy: dict[str, LogHistogram] = {}
        for histogram in self.latencies.histograms(number):
            if histogram.owner in owners:
                pairs = zip(histogram.buckets.tolist(), histogram.counts.tolist(), strict=True)
                latencies = latencies_by_proxy if histogram.owner >= FIRST_PROXY_OWNER else traffic.latencies
                latencies[owners[histogram.owner]] = LogHistogram(dict(pairs))
        traffic.proxies = {
            name: RequestTotals(requests, errors, latencies_by_proxy.get(name, LogHistogram()), PendingRequests())
            for name, (requests, errors) in traffic.counts.pop("proxy", {}).items()
        }
        return traffic

    def snapshot(self, gauge_count: int) -> dict[str, Any]:
        """Return the ring as plain data, with its first `gauge_count` gauges and without its empty columns."""
        self.latencies.pack_open_buckets()
        used_columns = np.flatnonzero(self.counts.any(axis=1))
        return {
            "step": self.step,
            "numbers": compress_array(self.numbers),
            "used": used_columns.tolist(),
            "counts": compress_array(self.counts[used_columns]),
            "gaugeSums": compress_array(self.gauge_sums[:gauge_count]),
            "gaugeCounts": compress_array(self.gauge_counts[:gauge_count]),
            "latencies": dict(self.latencies.packed),
        }

    def restore(self, data: Any, gauge_count: int) -> None:
        """Restore a snapshot. Raises ValueError, KeyError, TypeError or DataCorrupt if it is invalid."""
        if data["step"] != self.step:
            raise ValueError(f"found buckets of {data['step']!r} s, expected {self.step} s")
        used_columns = np.array(data["used"], dtype=np.int64)
        if used_columns.ndim != 1 or not ((used_columns >= 0) & (used_columns < len(self.counts))).all():
            raise ValueError("the snapshot refers to columns that do not exist")
        decompress_into(self.numbers, data["numbers"])
        counts = np.zeros((len(used_columns), self.size), dtype=self.counts.dtype)
        decompress_into(counts, data["counts"])
        self.counts[used_columns] = counts
        decompress_into(self.gauge_sums[:gauge_count], data["gaugeSums"])
        decompress_into(self.gauge_counts[:gauge_count], data["gaugeCounts"])
        self.latencies.restore({int(number): bytes(blob) for number, blob in data["latencies"].items()})

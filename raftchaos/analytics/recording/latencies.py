"""The latency histograms of one ring: dense arrays for the time buckets being written, compressed for the rest.

A time bucket is *open* while it is being written, and *packed* (compressed) otherwise. Time buckets are unrelated to
*histogram buckets*, each of which covers a range of latencies. A packed histogram takes 80 bytes for 100 values, and
370 bytes for 20,000.

A histogram's owner is the serial number of the endpoint whose latencies it holds, or that of a proxy plus
`FIRST_PROXY_OWNER`. The histogram of all events has the owner 0.
"""

from collections import OrderedDict
from collections.abc import Sequence
from typing import Final

import numpy as np

from raftchaos.analytics.recording.histogram import Ints, SparseHistogram, pack, unpack
from raftchaos.common import limits
from raftchaos.common.counters.histogram import BUCKET_COUNT

HISTOGRAM_ROWS: Final = 1 + limits.MAX_LATENCY_ENDPOINTS + limits.MAX_EVENT_PROXIES + 1
"""The maximum number of histograms per time bucket.

Row 0 covers all events. The next rows cover one of the busiest endpoints each. Those after them cover one proxy each,
in the order of the proxies' IDs.
"""
FIRST_PROXY_OWNER: Final = 2**31
"""Owners from this number on are proxies. The serial numbers of endpoints never get this high."""
_MAX_OPEN_BUCKETS: Final = 2
"""The current time bucket is kept open, and so is the previous one, which may still receive late events."""
_MAX_CACHED_BUCKETS: Final = 96
"""The maximum number of time buckets in the cache of decompressed histograms.

Insights and anomaly detection read the same one-minute time buckets, up to 90 of them, once for each owner.
"""
_ENTRY_OVERHEAD_BYTES: Final = 150
"""The memory that a packed time bucket needs in addition to its compressed bytes."""


class _OpenBucket:
    """A time bucket that is being written.

    `rows` has the shape (owners, BUCKET_COUNT), with one row per current owner. `former_owners` holds the
    histograms of endpoints that are no longer among the busiest.
    """

    __slots__ = ("former_owners", "rows")

    def __init__(self, owner_count: int) -> None:
        self.rows = np.zeros((owner_count, BUCKET_COUNT), dtype=np.int64)
        self.former_owners: dict[int, SparseHistogram] = {}


class LatencyStore:
    """Latency histograms, indexed by the number of a time bucket and by owner.

    When the compressed histograms exceed the memory budget, the oldest time bucket is evicted.
    """

    def __init__(self) -> None:
        self.packed: dict[int, bytes] = {}
        self._budget_bytes = 0
        self._used_bytes = 0
        self._open_buckets: dict[int, _OpenBucket] = {}
        self._unpacked_cache: OrderedDict[int, list[SparseHistogram]] = OrderedDict()
        self._owners: tuple[int, ...] = (0,)

    def set_owners(self, owners: Sequence[int]) -> None:
        """Set the owners of the rows after row 0, in row order."""
        if self._owners != (0, *owners):
            self.pack_open_buckets()
            self._owners = (0, *owners)

    def add(self, number: int, flat_indices: Ints, counts: Ints) -> None:
        """Add counts to the histograms of a time bucket.

        `flat_indices` are distinct values of `row * BUCKET_COUNT + histogram bucket`, and `counts` has the same shape.
        """
        if number not in self._open_buckets:
            self._reopen(number)
        self._open_buckets[number].rows.reshape(-1)[flat_indices] += counts

    def read(self, number: int, owner: int) -> Ints | None:
        """Return an owner's histogram with the shape (BUCKET_COUNT,), or None if the time bucket has none."""
        for histogram in self.histograms(number):
            if histogram.owner == owner:
                counts = np.zeros(BUCKET_COUNT, dtype=np.int64)
                counts[histogram.buckets] = histogram.counts
                return counts
        return None

    def histograms(self, number: int) -> list[SparseHistogram]:
        """Return all histograms of a time bucket."""
        if number in self._open_buckets:
            return self._sparse_histograms(self._open_buckets[number])
        histograms = self._unpacked_cache.get(number)
        if histograms is None:
            blob = self.packed.get(number)
            histograms = self._unpacked_cache[number] = [] if blob is None else unpack(blob)
            if len(self._unpacked_cache) > _MAX_CACHED_BUCKETS:
                self._unpacked_cache.popitem(last=False)
        return histograms

    def set_budget(self, budget_bytes: int) -> None:
        """Set the memory budget, and evict the oldest time buckets until the rest fit into it."""
        self._budget_bytes = budget_bytes
        self._enforce_budget()

    def drop(self, number: int) -> None:
        """Delete the histograms of a time bucket."""
        self._open_buckets.pop(number, None)
        self._unpacked_cache.pop(number, None)
        blob = self.packed.pop(number, None)
        if blob is not None:
            self._used_bytes -= len(blob) + _ENTRY_OVERHEAD_BYTES

    def pack_open_buckets(self) -> None:
        """Compress all time buckets that are open for writing."""
        for number in list(self._open_buckets):
            self._pack(number)

    def restore(self, packed: dict[int, bytes]) -> None:
        """Restore a saved value of the `packed` attribute. Raises DataCorrupt if any of its entries is damaged."""
        for blob in packed.values():
            unpack(blob)
        self.packed = dict(sorted(packed.items()))
        self._unpacked_cache.clear()
        self._used_bytes = sum(len(blob) + _ENTRY_OVERHEAD_BYTES for blob in packed.values())
        self._enforce_budget()

    def _sparse_histograms(self, bucket: _OpenBucket) -> list[SparseHistogram]:
        """Return the histograms of all events, of the proxies, and of the busiest endpoints in this time bucket."""
        by_owner = dict(bucket.former_owners)
        for owner, row in zip(self._owners, bucket.rows, strict=True):
            (nonzero,) = (row != 0).nonzero()  # numpy searches booleans much faster than integers.
            if len(nonzero):
                by_owner[owner] = SparseHistogram(owner, nonzero, row[nonzero])
        overall = [by_owner.pop(0)] if 0 in by_owner else []
        busiest_first = sorted(by_owner.values(), key=lambda histogram: (-int(histogram.counts.sum()), histogram.owner))
        of_proxies = [histogram for histogram in busiest_first if histogram.owner >= FIRST_PROXY_OWNER]
        of_endpoints = [histogram for histogram in busiest_first if histogram.owner < FIRST_PROXY_OWNER]
        return overall + of_proxies[: limits.MAX_EVENT_PROXIES + 1] + of_endpoints[: limits.MAX_LATENCY_ENDPOINTS]

    def _reopen(self, number: int) -> None:
        """Open a time bucket for writing, starting from its packed histograms if it has any."""
        while len(self._open_buckets) >= _MAX_OPEN_BUCKETS:
            self._pack(next(iter(self._open_buckets)))
        bucket = _OpenBucket(len(self._owners))
        for histogram in self.histograms(number):
            if histogram.owner in self._owners:
                bucket.rows[self._owners.index(histogram.owner), histogram.buckets] = histogram.counts
            else:
                bucket.former_owners[histogram.owner] = histogram
        self.drop(number)
        self._open_buckets[number] = bucket

    def _pack(self, number: int) -> None:
        histograms = self._sparse_histograms(self._open_buckets.pop(number))
        self.packed[number] = pack(histograms)
        self._unpacked_cache.pop(number, None)
        self._used_bytes += len(self.packed[number]) + _ENTRY_OVERHEAD_BYTES
        self._enforce_budget()

    def _enforce_budget(self) -> None:
        while self._used_bytes > self._budget_bytes:
            self.drop(min(self.packed))

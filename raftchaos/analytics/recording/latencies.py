"""The latency histograms of one ring: dense arrays for the time buckets being written, compressed for the rest."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Sequence
from typing import Final

import numpy as np

from raftchaos import limits
from raftchaos.analytics.recording.histogram import Ints, Part, pack, unpack
from raftchaos.core.measures.histogram import BUCKETS

ROWS: Final = 1 + limits.EVENT_BUSIEST
"""The histograms per time bucket. Row 0 covers all events, and each other row one of the busiest endpoints."""
_OPEN: Final = 2
"""The current time bucket stays writable, and so does the previous one for late events."""
_READ: Final = 60
"""The size of the cache of decompressed buckets. Anomaly detection reads an hour of minutes once per owner."""
_OVERHEAD: Final = 150
"""The memory that a compressed bucket needs in addition to its blob."""


class _Open:
    """A time bucket that is being written.

    `rows` has the shape (HISTOGRAM_ROWS, BUCKET_COUNT), with one row per current owner. `former_owners` holds the
    histograms of endpoints that are no longer among the busiest.
    """

    __slots__ = ("former", "rows")

    def __init__(self) -> None:
        self.rows = np.zeros((ROWS, BUCKETS), dtype=np.int64)
        self.former: dict[int, Part] = {}


class Latencies:
    """Latency histograms, indexed by the number of a time bucket and by owner.

    A histogram's *owner* is the serial number of an endpoint, or 0 for all events. When the compressed histograms
    exceed the memory budget, the oldest time bucket is evicted and counted in `evicted_buckets`.
    """

    def __init__(self) -> None:
        self.packed: dict[int, bytes] = {}
        self.forgotten = 0
        self._room = 0
        self._bytes = 0
        self._open: dict[int, _Open] = {}
        self._unpacked: OrderedDict[int, list[Part]] = OrderedDict()
        self._owners: tuple[int, ...] = (0,)

    def set_owners(self, owners: Sequence[int]) -> None:
        """Set the endpoints that own the rows after row 0, in row order."""
        self.close()
        self._owners = (0, *owners)

    def add(self, number: int, flat_indices: Ints, counts: Ints) -> None:
        """Add counts to the histograms of a time bucket.

        `flat_indices` are distinct values of `row * BUCKET_COUNT + histogram bucket`, and `counts` has the same shape.
        """
        if number not in self._open:
            self._reopen(number)
        self._open[number].rows.reshape(-1)[flat_indices] += counts

    def read(self, number: int, owner: int) -> Ints | None:
        """Return an owner's histogram with the shape (BUCKET_COUNT,), or None if the time bucket has none."""
        for histogram in self.parts(number):
            if histogram.owner == owner:
                counts = np.zeros(BUCKETS, dtype=np.int64)
                counts[histogram.buckets] = histogram.counts
                return counts
        return None

    def parts(self, number: int) -> list[Part]:
        """Return all histograms of a time bucket."""
        if number in self._open:
            return self._collected(self._open[number])
        histograms = self._unpacked.get(number)
        if histograms is None:
            blob = self.packed.get(number)
            histograms = self._unpacked[number] = [] if blob is None else unpack(blob)
            if len(self._unpacked) > _READ:
                self._unpacked.popitem(last=False)
        return histograms

    def set_room(self, budget_bytes: int) -> None:
        """Set the memory budget, and evict the oldest time buckets that exceed it."""
        self._room = budget_bytes
        self._make_room()

    def drop(self, number: int) -> None:
        """Delete the histograms of a time bucket."""
        self._open.pop(number, None)
        self._unpacked.pop(number, None)
        blob = self.packed.pop(number, None)
        if blob is not None:
            self._bytes -= len(blob) + _OVERHEAD

    def close(self) -> None:
        """Compress all time buckets that are open for writing."""
        for number in list(self._open):
            self._pack(number)

    def restore(self, packed: dict[int, bytes]) -> None:
        """Restore a saved value of `packed`. Raises DataCorrupt if a blob is damaged."""
        for blob in packed.values():
            unpack(blob)
        self.packed = dict(sorted(packed.items()))
        self._unpacked.clear()
        self._bytes = sum(len(blob) + _OVERHEAD for blob in packed.values())
        self._make_room()

    def _collected(self, bucket: _Open) -> list[Part]:
        """Return the histogram of all events, followed by those of the busiest endpoints in this time bucket."""
        by_owner = dict(bucket.former)
        for owner, row in zip(self._owners, bucket.rows, strict=False):
            (nonzero,) = np.nonzero(row)
            if len(nonzero):
                by_owner[owner] = Part(owner, nonzero, row[nonzero])
        overall = [by_owner.pop(0)] if 0 in by_owner else []
        endpoints = sorted(by_owner.values(), key=lambda histogram: (-int(histogram.counts.sum()), histogram.owner))
        return overall + endpoints[: limits.EVENT_BUSIEST]

    def _reopen(self, number: int) -> None:
        while len(self._open) >= _OPEN:
            self._pack(next(iter(self._open)))
        bucket = _Open()
        for histogram in self.parts(number):
            if histogram.owner in self._owners:
                bucket.rows[self._owners.index(histogram.owner), histogram.buckets] = histogram.counts
            else:
                bucket.former[histogram.owner] = histogram
        self.drop(number)
        self._open[number] = bucket

    def _pack(self, number: int) -> None:
        histograms = self._collected(self._open.pop(number))
        self.packed[number] = pack(histograms)
        self._unpacked.pop(number, None)
        self._bytes += len(self.packed[number]) + _OVERHEAD
        self._make_room()

    def _make_room(self) -> None:
        while self._bytes > self._room:
            self.drop(min(self.packed))
            self.forgotten += 1

"""Vectorized operations on logarithmic latency histograms, and a compact binary format for them.

The histogram buckets are those of `raftchaos.common.counters.histogram`.
"""

import zlib
from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np
import numpy.typing as npt

from raftchaos.analytics.series import Floats
from raftchaos.common.counters.histogram import (
    BUCKET_COUNT,
    INDEX_SCALE,
    MAX_VALUE,
    MIN_VALUE,
    bucket_value,
    quantile_rank,
)
from raftchaos.common.errors import DataCorrupt

Ints = npt.NDArray[np.int64]
_INDEX_OFFSET: Final = -np.log(MIN_VALUE) * INDEX_SCALE
BUCKET_VALUES: Final = np.array([bucket_value(bucket) for bucket in range(BUCKET_COUNT)])
_EMPTY_ARRAY: Final[Ints] = np.zeros(0, dtype=np.int64)
_MAX_HISTOGRAMS: Final = 64
# The number of histograms takes 4 bytes, and each header 8. Each bucket takes 2 for its index and 8 for its count.
_MAX_UNPACKED_BYTES: Final = 4 + _MAX_HISTOGRAMS * (8 + BUCKET_COUNT * 10)


def bucket_indices(values: Floats) -> Ints:
    """Return the index of the histogram bucket for each value. No value may be NaN."""
    clipped = np.clip(values, MIN_VALUE, MAX_VALUE)
    np.log(clipped, out=clipped)
    clipped *= INDEX_SCALE
    clipped += _INDEX_OFFSET
    return np.clip(np.ceil(clipped), 0, BUCKET_COUNT - 1).astype(np.int64)


def quantile(counts: Ints, q: float) -> float:
    """Return the q-quantile of a histogram with a relative error of at most 1%, or NaN if the histogram is empty.

    `counts` has the shape (BUCKET_COUNT,).
    """
    cumulative = np.cumsum(counts)
    total = int(cumulative[-1])
    return float(BUCKET_VALUES[np.searchsorted(cumulative, quantile_rank(q, total))]) if total else float("nan")


class SparseHistogram(NamedTuple):
    """A histogram that stores only the ascending indices of its nonempty buckets, and their counts.

    `owner` identifies the endpoint or proxy whose latencies the histogram holds; see the module `latencies`.
    """

    owner: int
    buckets: Ints
    counts: Ints


def pack(histograms: Sequence[SparseHistogram]) -> bytes:
    """Serialize and compress histograms.

    The data consists of the number of histograms, the owner and size of each, the deltas between bucket indices, and
    the counts. Deltas and counts are stored in *byte planes*: the first byte of every number, then the second byte of
    every number, and so on. Most planes contain only zeros, and so compress well.
    """
    headers = np.array([[histogram.owner, len(histogram.buckets)] for histogram in histograms], dtype="<u4").reshape(
        -1, 2
    )
    deltas = np.concatenate([_deltas(histogram.buckets) for histogram in histograms] or [_EMPTY_ARRAY]).astype("<u2")
    counts = np.concatenate([histogram.counts for histogram in histograms] or [_EMPTY_ARRAY]).astype("<u8")
    planes = (deltas.view("u1").reshape(-1, 2).T.tobytes(), counts.view("u1").reshape(-1, 8).T.tobytes())
    return zlib.compress(np.array(len(histograms), dtype="<u4").tobytes() + headers.tobytes() + b"".join(planes), 1)


def _deltas(values: Ints) -> Ints:
    """Return `np.diff(values, prepend=0)`, which takes ten times as long for a short array."""
    deltas = values.copy()
    deltas[1:] -= values[:-1]
    return deltas


def unpack(blob: bytes) -> list[SparseHistogram]:
    """Return the histograms that `pack` serialized. Raises DataCorrupt if the blob is damaged."""
    try:
        inflater = zlib.decompressobj()
        data = inflater.decompress(blob, _MAX_UNPACKED_BYTES)
        if inflater.unconsumed_tail or not inflater.eof:
            raise ValueError("the data is truncated or too large")
        histogram_count = int(np.frombuffer(data, "<u4", 1)[0])
        headers = np.frombuffer(data, "<u4", 2 * histogram_count, 4).reshape(-1, 2)
        bucket_total = int(headers[:, 1].sum())
        planes_offset = 4 + 8 * histogram_count
        if histogram_count > _MAX_HISTOGRAMS or len(data) != planes_offset + 10 * bucket_total:
            raise ValueError(f"the size of {len(data)} bytes does not match the headers")
        planes = np.frombuffer(data, "u1", offset=planes_offset)
        deltas = np.ascontiguousarray(planes[: 2 * bucket_total].reshape(2, -1).T).view("<u2").ravel().astype(np.int64)
        counts = np.ascontiguousarray(planes[2 * bucket_total :].reshape(8, -1).T).view("<u8").ravel().astype(np.int64)
    except (ValueError, zlib.error) as error:
        raise DataCorrupt(f"histograms are damaged: {error}") from None
    histograms = []
    begin = 0
    for owner, size in headers.tolist():
        buckets = np.cumsum(deltas[begin : begin + size])
        if size and (buckets[-1] >= BUCKET_COUNT or (deltas[begin + 1 : begin + size] == 0).any()):
            raise DataCorrupt("histograms are damaged: the bucket indices are not ascending or are out of range")
        histograms.append(SparseHistogram(owner, buckets, counts[begin : begin + size]))
        begin += size
    return histograms

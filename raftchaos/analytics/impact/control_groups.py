"""Stores, second by second, the results of the sampled requests and of the control group."""

from collections import deque
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import msgpack
import numpy as np

from raftchaos.analytics.impact.samples import RequestSample
from raftchaos.common.counters.histogram import LogHistogram, bucket_value
from raftchaos.measurements.traffic_bucket import CONTROL, SAMPLED, TrafficBucket

_MAX_SECONDS: Final = 3_600  # An hour of both groups takes 2 MiB.


class _Second(NamedTuple):
    at: int
    groups: Mapping[str, tuple[int, int, bytes]]
    """The request count, error count and packed latency histogram of each group."""


class ControlGroups:
    """The request outcomes of both groups, for the most recent seconds in which a fault was sampling requests.

    The data is kept in memory only. If several such faults are active, a request is in the sampled group if any of the
    faults selected it.
    """

    def __init__(self) -> None:
        self._seconds: deque[_Second] = deque(maxlen=_MAX_SECONDS)

    def add(self, traffic: TrafficBucket) -> None:
        """Store the groups in `traffic`, if it has any. `traffic` holds the aggregated requests of one second."""
        if traffic.groups:
            packed = {
                name: (requests, errors, msgpack.packb(latencies.pack()))
                for name, (requests, errors, latencies) in traffic.groups.items()
            }
            self._seconds.append(_Second(traffic.at, packed))

    def between(self, start: float, end: float) -> tuple[RequestSample, RequestSample] | None:
        """Return the sampled group and the control group from `start` to `end`, each with one row of counts per second.

        Times are in seconds since the epoch. Return None if either group has no requests.
        """
        seconds = [second for second in self._seconds if start <= second.at < end]
        rows = {name: [_unpack_group(second, name) for second in seconds] for name in (SAMPLED, CONTROL)}
        if not all(any(requests for requests, _, _ in group_rows) for group_rows in rows.values()):
            return None
        latency_buckets = sorted(
            {bucket for group_rows in rows.values() for _, _, latencies in group_rows for bucket in latencies.counts}
        )
        return _to_sample(rows[SAMPLED], latency_buckets), _to_sample(rows[CONTROL], latency_buckets)


def _unpack_group(second: _Second, name: str) -> tuple[int, int, LogHistogram]:
    if name not in second.groups:
        return 0, 0, LogHistogram()
    requests, errors, packed = second.groups[name]
    return requests, errors, LogHistogram.unpack(msgpack.unpackb(packed))


def _to_sample(rows: Sequence[tuple[int, int, LogHistogram]], buckets: Sequence[int]) -> RequestSample:
    """Convert one group's per-second rows to a `RequestSample`. `buckets` lists the histogram buckets to include."""
    counts = [[latencies.counts.get(bucket, 0) for bucket in buckets] for _, _, latencies in rows]
    return RequestSample(
        values=np.array([bucket_value(bucket) for bucket in buckets]),
        counts=np.array(counts, dtype=np.float64).reshape(len(rows), len(buckets)),
        errors=np.array([errors for _, errors, _ in rows], dtype=np.float64),
        requests=np.array([requests for requests, _, _ in rows], dtype=np.float64),
    )

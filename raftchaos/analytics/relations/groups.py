"""Stores, second by second, the requests that faults sampled and the control group that they left out."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import msgpack
import numpy as np

from raftchaos.analytics.relations.measured import Requests
from raftchaos.core.measures.cells import CONTROL, SAMPLED, Cell
from raftchaos.core.measures.histogram import LogHistogram, value_of

_GROUP_CELLS: Final = 3_600  # An hour of both groups takes 2 MiB.


class _Second(NamedTuple):
    at: int
    groups: Mapping[str, tuple[int, int, bytes]]
    """The request count, error count and packed latency histogram of each group."""


class ControlGroups:
    """The most recent seconds in which a fault sampled requests. They are kept in memory only.

    If several such faults are active, a request is in the sampled group if any of them selected it.
    """

    def __init__(self) -> None:
        self._seconds: deque[_Second] = deque(maxlen=_GROUP_CELLS)

    def add(self, traffic: Cell) -> None:
        """Store the groups of a one-second traffic bucket, if it has any."""
        if traffic.groups:
            packed = {
                name: (requests, errors, msgpack.packb(latencies.packed()))
                for name, (requests, errors, latencies) in traffic.groups.items()
            }
            self._seconds.append(_Second(traffic.at, packed))

    def between(self, start: float, end: float) -> tuple[Requests, Requests] | None:
        """Return the sampled group and the control group from `start` to `end`, in blocks of one second.

        Times are in seconds since the epoch. Return None if either group has no requests.
        """
        seconds = [second for second in self._seconds if start <= second.at < end]
        rows = {name: [_read(second, name) for second in seconds] for name in (SAMPLED, CONTROL)}
        if not all(any(requests for requests, _, _ in group_rows) for group_rows in rows.values()):
            return None
        buckets = sorted(
            {bucket for group_rows in rows.values() for _, _, latencies in group_rows for bucket in latencies.counts}
        )
        return _requests(rows[SAMPLED], buckets), _requests(rows[CONTROL], buckets)


def _read(second: _Second, name: str) -> tuple[int, int, LogHistogram]:
    if name not in second.groups:
        return 0, 0, LogHistogram()
    requests, errors, packed = second.groups[name]
    return requests, errors, LogHistogram.unpacked(msgpack.unpackb(packed))


def _requests(rows: Sequence[tuple[int, int, LogHistogram]], buckets: Sequence[int]) -> Requests:
    counts = [[latencies.counts.get(bucket, 0) for bucket in buckets] for _, _, latencies in rows]
    return Requests(
        values=np.array([value_of(bucket) for bucket in buckets]),
        counts=np.array(counts, dtype=np.float64).reshape(len(rows), len(buckets)),
        errors=np.array([errors for _, errors, _ in rows], dtype=np.float64),
        requests=np.array([requests for requests, _, _ in rows], dtype=np.float64),
    )

"""The writing half of `ChaosAnalytics`, with the buffer for single events.

Counting an event by itself would cost many times as much as counting it in a batch, so `record_event` only buffers it.
A query must nevertheless see every event that was recorded before it. `Recorder` guarantees that by being the only
owner of the tables: its subclass can reach them only through `_tables`, which counts the buffered events first.
"""

import math
from collections.abc import Mapping
from typing import Any, Final

import numpy.typing as npt
from msgspec.structs import replace

from raftchaos.analytics.recording.events import Batch, ChaosEvent, NameColumn
from raftchaos.analytics.recording.tables import Tables
from raftchaos.analytics.results.recorded_metrics import file_system_readings
from raftchaos.common.system.clock import Clock, SystemClock
from raftchaos.measurements.traffic_bucket import TrafficBucket

_MAX_PENDING_EVENTS: Final = 8_192
"""Events that are recorded individually are buffered, and counted in batches of this size."""
_MAX_BATCH_EVENTS: Final = 131_072
"""A larger batch is counted in pieces of this many events."""


class Recorder:
    """Records events and gauges in its tables.

    Only methods that write belong here. They leave the buffer alone, since data may arrive in any order, and so a mix
    of single events and other data is still counted in large batches.
    """

    def __init__(self, clock: Clock | None = None) -> None:
        # The two underscores hide these from a subclass, which could otherwise read tables that lack events.
        self.__clock = clock or SystemClock()
        self.__tables = Tables(self.__clock, uses_event_time=clock is None)
        self.__pending: list[ChaosEvent] = []

    @property
    def _tables(self) -> Tables:
        """The tables, with every event that has been recorded so far. Do not keep them beyond one query."""
        if self.__pending:
            self.__count_pending()
        return self.__tables

    def record_event(
        self,
        type: str,
        *,
        at: float | None = None,
        fault: str = "",
        endpoint: str = "",
        protocol: str = "",
        node: str = "",
        status: int = 0,
        latency_ms: float = math.nan,
        error: bool = False,
        proxy: str = "",
    ) -> None:
        """Record one event (see `ChaosEvent`), by default at the current time. Raises UsageError if it is invalid."""
        timestamp = self.__clock.wall() if at is None else at
        event = ChaosEvent(
            at=timestamp,
            type=type,
            fault=fault,
            endpoint=endpoint,
            protocol=protocol,
            node=node,
            status=status,
            latency_ms=latency_ms,
            error=error,
            proxy=proxy,
        ).validated()
        self.__pending.append(event)
        if len(self.__pending) >= _MAX_PENDING_EVENTS:
            self.__count_pending()

    def record_events(self, at: npt.ArrayLike, type: NameColumn, **columns: Any) -> None:
        """Record a batch of events.

        `at` has the shape (n,). The other columns have the names of `record_event`'s parameters, and each holds either
        one value for all events or n values.

        Raises:
            UsageError: A column is invalid. Nothing is recorded in that case.
        """
        batch = Batch.from_columns(at, {"type": type, **columns})
        for begin in range(0, len(batch.at), _MAX_BATCH_EVENTS):
            self.__tables.add_batch(batch.rows(begin, begin + _MAX_BATCH_EVENTS))

    def record_bucket(self, traffic: TrafficBucket, node: str = "") -> None:
        """Record a traffic bucket that was aggregated elsewhere.

        If the bucket has no counts by node, its events are attributed to `node`. The data plane sends a bucket for
        every second, so once one of those has been recorded, the seconds without one are unknown instead of empty.

        Raises:
            UsageError: A sample in the bucket is invalid. Nothing is recorded in that case.
        """
        samples = [ChaosEvent.from_mapping(sample) for sample in traffic.samples]
        if node and "node" not in traffic.counts:
            errors = sum(errors for _, errors in traffic.counts.get("type", {}).values())
            traffic = replace(traffic, counts={**traffic.counts, "node": {node: (traffic.events, errors)}})
        self.__tables.add_bucket(traffic, samples)

    def record_reading(self, at: float, **values: float) -> None:
        """Record the values of gauges at time `at`.

        The host's gauges are `cpu_percent`, `memory_percent`, `disk_percent` and `open_files`. `oldest_request_seconds`
        is the age of the oldest unanswered request.

        Raises:
            UsageError: A gauge is unknown, or a number is not finite.
        """
        self.__tables.add_reading(at, values)

    def record_file_systems(
        self, at: float, usage: Mapping[str, float | None], inodes: Mapping[str, float] | None = None
    ) -> None:
        """Record the usage of all mounted file systems in percent, by mount point. None is a missing reading.

        `usage` is that of the blocks. `inodes` has only the file systems whose number of files is limited.

        Raises:
            UsageError: There are too many, or a number is not finite.
        """
        readings = file_system_readings(usage, inodes or {})
        self.__tables.set_mounted(readings, at)
        self.record_reading(at, **{metric: percent for metric, percent in readings.items() if percent is not None})

    def __count_pending(self) -> None:
        pending = self.__pending
        self.__pending = []
        self.__tables.add_events(pending)

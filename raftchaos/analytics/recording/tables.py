"""The data of a recording, and the counting that keeps its parts consistent.

Every event is added to all rings. Each change is complete when its method returns: nothing is buffered here.
"""

import math
from collections import deque
from collections.abc import Mapping, Sequence
from typing import Any, Final

import numpy as np

from raftchaos.analytics.recording.buckets import GAUGE_ARCHIVE, RESOLUTIONS, Ring
from raftchaos.analytics.recording.cardinality import BusiestEndpoints
from raftchaos.analytics.recording.columns import Columns
from raftchaos.analytics.recording.events import Batch, ChaosEvent
from raftchaos.analytics.recording.faults import FaultHistory, SavedFault
from raftchaos.analytics.recording.gauges import GaugeRows, RecordedFileSystem
from raftchaos.analytics.recording.ingest import Increment, batch_increments, traffic_bucket_increment
from raftchaos.analytics.recording.latencies import FIRST_PROXY_OWNER
from raftchaos.analytics.recording.proxies import ProxyDirectory
from raftchaos.analytics.recording.uptime import Uptime
from raftchaos.common import limits
from raftchaos.common.errors import DataCorrupt, UsageError
from raftchaos.common.records import formats
from raftchaos.common.records.record import from_plain, to_plain
from raftchaos.common.schema.fault_type import Storage
from raftchaos.common.system.clock import Clock
from raftchaos.measurements.traffic_bucket import TrafficBucket

_MAX_RECENT_EVENTS: Final = 1_000
"""The number of individual events that are kept for users to inspect."""
_MEMORY_BUDGET_BYTES: Final = 50 * 1024 * 1024
"""The memory budget for counts and compressed histograms.

The uncompressed histograms are outside this budget. With them, the store uses up to 64 MiB.
"""

_VERSION: Final = formats.RECORDING.version


class Tables:
    """The rings of a recording, with the names of their columns and gauges, and the periods that they cover.

    `ChaosAnalytics` documents the attributes that it passes on to users.
    """

    def __init__(self, clock: Clock, *, uses_event_time: bool) -> None:
        self._clock = clock
        self._uses_event_time = uses_event_time
        self.uptime = Uptime()
        self.columns = Columns(self._move_column)
        self.endpoints = self.columns.dimensions["endpoint"].names
        self.proxies = self.columns.dimensions["proxy"].names
        self.proxy_directory = ProxyDirectory()
        self.busiest = BusiestEndpoints(limits.MAX_EVENT_ENDPOINTS + 1, self._update_histogram_owners, self.present)
        self.rings = [Ring(resolution, self.columns.count) for resolution in RESOLUTIONS]
        self.gauges = GaugeRows()
        self.gauge_archive = Ring(GAUGE_ARCHIVE, columns=0)
        self._columns_used = 0
        self._rebalance_memory()
        self.seconds_known_since = 0.0
        self.faults = FaultHistory()
        self.recent: deque[ChaosEvent] = deque(maxlen=_MAX_RECENT_EVENTS)
        self.dropped = {"late": 0, "ahead": 0, "unsampled": 0}

    def present(self) -> float:
        """Return the time that the recording treats as now, in seconds since the epoch."""
        return self.uptime.newest if self._uses_event_time else self._clock.wall()

    def proxy_owners(self) -> list[int]:
        """Return the number by which each proxy owns its latency histograms, in the order of `proxies.names`."""
        return [FIRST_PROXY_OWNER + serial for serial in self.proxies.serials]

    # ---- Counting

    def add_events(self, events: Sequence[ChaosEvent]) -> None:
        """Count valid events, and keep the newest of them individually."""
        self.recent.extend(events[-_MAX_RECENT_EVENTS:])
        self.add_batch(Batch.from_events(events))

    def add_batch(self, batch: Batch) -> None:
        """Count the events of a batch."""
        self.proxy_directory.assign(batch.distinct_pairs("endpoint", "proxy"))
        for increment in batch_increments(batch, self.columns, self.busiest):
            self._apply_increment(increment, increment.at)
        self.columns.replace_idle_names(self.uptime.newest)

    def add_bucket(self, traffic: TrafficBucket, samples: Sequence[ChaosEvent]) -> None:
        """Count a traffic bucket, and keep its validated `samples` individually."""
        self._apply_increment(
            traffic_bucket_increment(traffic, self.columns, self.busiest), traffic.at + traffic.step - 1
        )
        self.columns.replace_idle_names(traffic.at)
        if traffic.step > 1:
            self.seconds_known_since = max(self.seconds_known_since, traffic.at + traffic.step)
        if traffic.endpoints_by_proxy is not None:
            self.proxy_directory.update(traffic.at, traffic.endpoints_by_proxy)
            if not self._is_in_future(traffic.at):
                self.uptime.advance_watermark(traffic.at, traffic.at + traffic.step)
        self.dropped["unsampled"] += traffic.unsampled
        self.recent.extend(samples)

    def add_reading(self, at: float, values: Mapping[str, float]) -> None:
        """Add the values of gauges at time `at`. Raises UsageError if a gauge is unknown, or a number is not finite."""
        unknown_gauges = set(values) - set(self.gauges.names)
        if unknown_gauges or not all(math.isfinite(value) for value in (at, *values.values())):
            raise UsageError(
                f"invalid reading {values} at {at}: all numbers must be finite, "
                f"and the valid gauges are {', '.join(self.gauges.names)}"
            )
        gauge_values = np.array([values.get(name, math.nan) for name in self.gauges.names])
        if not self._is_in_future(at):
            present = self._note_arrival(at)
            for ring in (*self.rings, self.gauge_archive):
                slot = ring.claim_slot(at, present)
                if slot is not None:
                    ring.add_gauges(slot, gauge_values)

    def set_mounted(self, readings: Mapping[str, float | None], at: float) -> None:
        """Give a gauge to each metric of the file systems that are mounted at time `at`."""
        for row in self.gauges.set_mounted(readings, at):
            for ring in (*self.rings, self.gauge_archive):
                ring.clear_gauge(row)

    # ---- Snapshots

    def snapshot(self) -> dict[str, Any]:
        """Return everything that is saved, as plain data."""
        return {
            "version": _VERSION,
            "names": {
                dimension_key: dimension.names.snapshot()
                for dimension_key, dimension in self.columns.dimensions.items()
            },
            "weights": self.busiest.weights.tolist(),
            "rings": [ring.snapshot(len(self.gauges.names)) for ring in self.rings],
            "gaugeArchive": self.gauge_archive.snapshot(len(self.gauges.names)),
            "fileSystems": to_plain(self.gauges.file_systems),
            "spans": self.uptime.snapshot(self.present()),
            "faults": to_plain(self.faults.snapshot(self.present())),
            "faultStorage": {fault.id: sorted(fault.moved_storage) for fault in self.faults},
            "dropped": dict(self.dropped),
        }

    def restore(self, data: Mapping[str, Any]) -> None:
        """Fill empty tables from a snapshot. If that is invalid, the tables are unusable afterwards.

        Raises:
            DataCorrupt: The snapshot is invalid.
        """
        try:
            if data["version"] != _VERSION:
                raise ValueError(f"unsupported version {data['version']!r}")
            for dimension_key, dimension in self.columns.dimensions.items():
                dimension.names.restore(data["names"][dimension_key])
            self._rebalance_memory()
            self.gauges = GaugeRows(from_plain(data["fileSystems"], list[RecordedFileSystem]))
            for ring, ring_data in zip(self.rings, data["rings"], strict=True):
                ring.restore(ring_data, len(self.gauges.names))
            if data["gaugeArchive"] is not None:
                self.gauge_archive.restore(data["gaugeArchive"], len(self.gauges.names))
            self.uptime.restore(data["spans"])
            self.busiest.restore(data["weights"], self.uptime.newest)
            storage_by_id = from_plain(data.get("faultStorage", {}), dict[str, frozenset[Storage]])
            self.faults.restore(from_plain(data["faults"], list[SavedFault]), storage_by_id)
            self.dropped.update({reason: int(data["dropped"][reason]) for reason in self.dropped})
        except (ValueError, KeyError, TypeError, AttributeError, IndexError, OverflowError) as error:
            raise DataCorrupt(f"the recording is damaged: its snapshot is invalid ({error!r})") from None

    # ---- Internals

    def _is_in_future(self, at: float) -> bool:
        latest_plausible = self._clock.wall() + limits.MAX_EVENT_CLOCK_SKEW
        if at > latest_plausible:
            # Without a clock, accept a future event if the recording is empty or already extends into the future.
            return not self._uses_event_time or 0 < self.uptime.newest <= latest_plausible
        return False

    def _note_arrival(self, at: float) -> float:
        """Record that data for time `at` has arrived, and return the updated present."""
        self.uptime.extend(at)
        return self.present()

    def _apply_increment(self, increment: Increment, last_second: float) -> None:
        """Apply an increment to every ring that can hold it. `last_second` is the latest second that it covers."""
        if self._is_in_future(increment.at):
            self.dropped["ahead"] += increment.events
            return
        self._note_arrival(increment.at)
        present = self._note_arrival(last_second)
        self._update_histogram_owners()  # The increment may be the first of a proxy.
        is_stored = False
        for ring in self.rings:
            slot = ring.claim_slot(increment.at, present) if ring.step % increment.step == 0 else None
            if slot is not None:
                ring.add(
                    slot, increment.columns, increment.counts, increment.histogram_indices, increment.histogram_counts
                )
                is_stored = True
        if not is_stored:
            self.dropped["late"] += increment.events
        self.columns.mark_used(increment.columns, increment.at)
        self._rebalance_memory()

    def _rebalance_memory(self) -> None:
        """Give the histograms all of the memory budget that the counts do not need."""
        used_column_count = self.columns.used_count
        if used_column_count != self._columns_used:
            self._columns_used = used_column_count
            histogram_bytes = _MEMORY_BUDGET_BYTES - used_column_count * sum(ring.column_bytes for ring in self.rings)
            for ring in self.rings:
                ring.latencies.set_budget(int(histogram_bytes * ring.memory_share))

    def _update_histogram_owners(self) -> None:
        """Tell every ring which endpoints and proxies have their own latency histograms."""
        owners = [self.endpoints.serials[endpoint_id] for endpoint_id in self.busiest.selected]
        owners += self.proxy_owners()
        for ring in self.rings:
            ring.latencies.set_owners(owners)

    def _move_column(self, column: int, into: int) -> None:
        """Move the counts of `column` to the column `into`, because `column` is about to be reused for another name."""
        for ring in self.rings:
            ring.move_column(column, into)
        endpoint_dimension = self.columns.dimensions["endpoint"]
        endpoint_id, is_error_column = divmod(column - endpoint_dimension.first_column, 2)
        if 0 < endpoint_id < len(endpoint_dimension.names) and not is_error_column:
            self.busiest.forget(endpoint_id)

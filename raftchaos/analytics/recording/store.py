"""`ChaosAnalytics`, the in-memory time series store for events and gauges.

A *gauge* is a sampled measurement such as CPU usage. For each resolution, the store keeps one *ring*, a circular buffer
of time buckets. Every event is added to all rings. A *slot* is a position in a ring, and a *column* is one of a time
bucket's counters.

Events are counted by *dimension*, such as endpoint or status, and a *name* is one value of a dimension. A *traffic
bucket* holds counts that another process has already aggregated, and a few individual events as *samples*.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping, Sequence
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from raftchaos.analytics.recording import metrics
from raftchaos.analytics.recording.buckets import GAUGE_ARCHIVE, RESOLUTIONS, Ring
from raftchaos.analytics.recording.cardinality import BusiestEndpoints
from raftchaos.analytics.recording.columns import EVENTS, Columns
from raftchaos.analytics.recording.events import Batch, ChaosEvent, NameColumn
from raftchaos.analytics.recording.faults import FaultHistory, KnownFault, TimeRange
from raftchaos.analytics.recording.gauges import GaugeRows, RecordedFileSystem
from raftchaos.analytics.recording.histogram import Ints
from raftchaos.analytics.recording.ingest import Increment, batch_increments, traffic_bucket_increment
from raftchaos.analytics.recording.latencies import FIRST_PROXY_OWNER
from raftchaos.analytics.recording.proxies import ProxyDirectory
from raftchaos.analytics.recording.uptime import Uptime
from raftchaos.analytics.results.recorded_metrics import PER_MINUTE, file_system_readings, unit_of
from raftchaos.analytics.series import Floats, Series
from raftchaos.common import limits
from raftchaos.common.errors import DataCorrupt, UsageError
from raftchaos.common.records import formats
from raftchaos.common.records.record import from_plain, to_plain
from raftchaos.common.system.clock import Clock, SystemClock
from raftchaos.measurements.traffic_bucket import OTHER, REQUEST, TrafficBucket

_MAX_PENDING_EVENTS: Final = 8_192
"""Events that are recorded individually are buffered, and counted in batches of this size."""
_MAX_BATCH_EVENTS: Final = 131_072
"""A larger batch is counted in pieces of this many events."""
_MAX_RECENT_EVENTS: Final = 1_000
"""The number of individual events that are kept for users to inspect."""
_MAX_SERIES_LENGTH: Final = 1_000_000
_MIN_KEPT_SHARE: Final = 1 / 3  # A smaller part of a step does not represent it.
_RETENTION_TOLERANCE_SECONDS: Final = 60  # A query for "the last hour" arrives a little after it was made.
_MEMORY_BUDGET_BYTES: Final = 50 * 1024 * 1024
"""The memory budget for counts and compressed histograms.

The uncompressed histograms are outside this budget. With them, the store uses up to 64 MiB.
"""

_VERSION: Final = formats.RECORDING.version


class ChaosAnalytics:
    """A recording of events and gauges in time buckets, in bounded memory.

    There are five resolutions: a second (kept for an hour), a minute (two days), five minutes (seven days), an hour
    (thirty days) and a day (a year). Events may arrive late and in any order. An event is added to every resolution
    whose retention period still includes the event's timestamp. Gauges keep their five-minute steps for two weeks.

    The *present* is the time that the store treats as now. With a `clock`, the present is the clock's time. Events more
    than five minutes ahead of the clock are dropped, so temporarily wrong timestamps do no lasting damage.

    Without a `clock`, the present is the timestamp of the newest event, so data from any period can be analyzed. Events
    more than five minutes ahead of the system clock are dropped in this mode too, unless the recording is empty or
    already contains such events.
    """

    def __init__(self, clock: Clock | None = None) -> None:
        self._clock = clock or SystemClock()
        self._uses_event_time = clock is None
        self._uptime = Uptime()
        self._columns = Columns(self._move_column)
        self._endpoints = self._columns.dimensions["endpoint"].names
        self._proxies = self._columns.dimensions["proxy"].names
        self.proxy_directory = ProxyDirectory()
        self._busiest = BusiestEndpoints(limits.MAX_EVENT_ENDPOINTS + 1, self._update_histogram_owners, self._present)
        self._rings = [Ring(resolution, self._columns.count) for resolution in RESOLUTIONS]
        self._gauges = GaugeRows()
        self._gauge_archive = Ring(GAUGE_ARCHIVE, columns=0)
        self._columns_used = 0
        self._rebalance_memory()
        self._pending: list[ChaosEvent] = []
        self.seconds_known_since = 0.0
        """The end of the newest traffic bucket that was longer than a second. The ring of seconds lacks its events."""
        self.faults = FaultHistory()
        self.recent: deque[ChaosEvent] = deque(maxlen=_MAX_RECENT_EVENTS)
        """Recent individual events, newest last: the samples of traffic buckets, and events from `record_event`."""
        self.dropped = {"late": 0, "ahead": 0, "unsampled": 0}
        """The number of dropped events, by reason.

        `late` events were older than every retained bucket. `ahead` events had a timestamp too far in the future.
        `unsampled` events are included in the counts of a traffic bucket, but were not kept individually as samples.
        """

    # ---- Recording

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
        timestamp = self._clock.wall() if at is None else at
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
        self._pending.append(event)
        if len(self._pending) >= _MAX_PENDING_EVENTS:
            self._count_pending()

    def record_events(self, at: npt.ArrayLike, type: NameColumn, **columns: Any) -> None:
        """Record a batch of events.

        `at` has the shape (n,). The other columns have the names of `record_event`'s parameters, and each holds either
        one value for all events or n values.

        Raises:
            UsageError: A column is invalid. Nothing is recorded in that case.
        """
        batch = Batch.from_columns(at, {"type": type, **columns})
        for begin in range(0, len(batch.at), _MAX_BATCH_EVENTS):
            self._count_batch(batch.rows(begin, begin + _MAX_BATCH_EVENTS))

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
            traffic.counts["node"] = {node: (traffic.events, errors)}
        self._apply_increment(
            traffic_bucket_increment(traffic, self._columns, self._busiest), traffic.at + traffic.step - 1
        )
        self._columns.replace_idle_names(traffic.at)
        if traffic.step > 1:
            self.seconds_known_since = max(self.seconds_known_since, traffic.at + traffic.step)
        if traffic.endpoints_by_proxy is not None:
            self.proxy_directory.update(traffic.at, traffic.endpoints_by_proxy)
            if not self._is_in_future(traffic.at):
                self._uptime.advance_watermark(traffic.at, traffic.at + traffic.step)
        self.dropped["unsampled"] += traffic.unsampled
        self.recent.extend(samples)

    def record_reading(self, at: float, **values: float) -> None:
        """Record the values of gauges at time `at`.

        The host's gauges are `cpu_percent`, `memory_percent`, `disk_percent` and `open_files`. `oldest_request_seconds`
        is the age of the oldest unanswered request.

        Raises:
            UsageError: A gauge is unknown, or a number is not finite.
        """
        unknown_gauges = set(values) - set(self._gauges.names)
        if unknown_gauges or not all(math.isfinite(value) for value in (at, *values.values())):
            raise UsageError(
                f"invalid reading {values} at {at}: all numbers must be finite, "
                f"and the valid gauges are {', '.join(self._gauges.names)}"
            )
        gauge_values = np.array([values.get(name, math.nan) for name in self._gauges.names])
        if not self._is_in_future(at):
            present = self._note_arrival(at)
            for ring in (*self._rings, self._gauge_archive):
                slot = ring.claim_slot(at, present)
                if slot is not None:
                    ring.add_gauges(slot, gauge_values)

    def record_file_systems(
        self, at: float, usage: Mapping[str, float | None], inodes: Mapping[str, float] | None = None
    ) -> None:
        """Record the usage of all mounted file systems in percent, by mount point. None is a missing reading.

        `usage` is that of the blocks. `inodes` has only the file systems whose number of files is limited.

        Raises:
            UsageError: There are too many, or a number is not finite.
        """
        readings = file_system_readings(usage, inodes or {})
        for row in self._gauges.set_mounted(readings, at):
            for ring in (*self._rings, self._gauge_archive):
                ring.clear_gauge(row)
        self.record_reading(at, **{metric: percent for metric, percent in readings.items() if percent is not None})

    # ---- Queries

    def resources(self) -> list[str]:
        """Return the metrics of what can run out: CPU, memory, and each mounted file system or else `disk_percent`."""
        return ["cpu_percent", "memory_percent", *(self._gauges.mounted or ["disk_percent"])]

    def metrics(self) -> list[str]:
        """Return the names of all available metrics."""
        self._count_pending()
        return metrics.metric_names(self._columns, self._gauges.names)

    def counts(self, start: float, end: float, step: int = 60) -> dict[str, dict[str, int]]:
        """Return the event counts by dimension and name, over the buckets of `step` seconds from `start` to `end`."""
        ring, bucket_numbers, present = self._resolve_query(start, end, step)
        slots = ring.find_slots(bucket_numbers, present)
        sums = ring.counts[:, slots[slots >= 0]].sum(axis=1)
        counts: dict[str, dict[str, int]] = {}
        for dimension, name, column in self._columns.named_columns():
            if sums[column]:
                counts.setdefault(dimension, {})[name] = int(sums[column])
        return counts

    def series(
        self,
        metric: str,
        start: float,
        end: float,
        step: int = 60,
        *,
        complete_steps_only: bool = False,
        excluded: Sequence[TimeRange] = (),
    ) -> Series:
        """Return a metric as a series with a step of `step` seconds.

        The series runs from the step that contains `start` to the last step that begins before `end`. It is read from
        the coarsest ring whose step divides `step`.

        A count is 0 where nothing happened, and NaN where nothing was being recorded or the bucket has expired. Ratios,
        quantiles and gauges are NaN where there was nothing to measure. If `complete_steps_only` is true, steps that
        were only partly recorded are NaN too, since their counts would be too low. That does not apply to gauges.

        The `excluded` periods, which must be sorted and disjoint, are left out at the finest resolution that is still
        stored. Counts are scaled up to the whole step. A step is NaN if less than a third of it is left.

        Raises:
            NotFound: The metric is unknown. The error lists the known metrics.
            UsageError: The range or the step is invalid.
        """
        self._count_pending()
        read_values = metrics.metric_reader(metric, self._columns, self._gauges.names)
        ring, bucket_numbers, present = self._resolve_query(start, end, step)
        slots = ring.find_slots(bucket_numbers, present)
        was_recorded = self._uptime.covers(bucket_numbers * ring.step, ring.step, present)
        was_recorded &= ring.retains(bucket_numbers, present)
        buckets_per_step = step // ring.step
        step_starts = bucket_numbers[::buckets_per_step] * ring.step
        step_slots = slots.reshape(-1, buckets_per_step)
        is_affected = _overlaps(step_starts, step, excluded)
        values = np.empty(len(step_starts))
        values[~is_affected] = read_values(ring, step_slots[~is_affected])
        if is_affected.any():
            event_counts = metrics.column_sums(ring, EVENTS, step_slots[is_affected])
            values[is_affected] = self._read_outside(metric, step_starts[is_affected], step, event_counts, excluded)
        if metric not in self._gauges.names:
            has_events = metrics.column_sums(ring, EVENTS, step_slots) > 0
            values[~(was_recorded.reshape(-1, buckets_per_step).any(axis=1) | has_events)] = np.nan
            if complete_steps_only:
                values[~self._uptime.covers_completely(step_starts, step, present)] = np.nan
        elif ring.step == GAUGE_ARCHIVE.step:
            is_archived = ~ring.retains(step_starts // ring.step, present) & ~is_affected
            archive_slots = self._gauge_archive.find_slots(bucket_numbers, present).reshape(-1, buckets_per_step)
            values[is_archived] = read_values(self._gauge_archive, archive_slots[is_archived])
        return Series.regular(float(bucket_numbers[0] * ring.step) if len(bucket_numbers) else start, step, values)

    def traffic_buckets(self, start: float, end: float, step: int = 60) -> list[TrafficBucket]:
        """Export a range as traffic buckets, which another recording can merge with `record_bucket`.

        `step` must be the step of one of the rings.
        """
        ring, bucket_numbers, present = self._resolve_query(start, end, step)
        if ring.step != step:
            raise UsageError(f"found a step of {step} s, expected one of {', '.join(str(r.step) for r in self._rings)}")
        named_columns = list(self._columns.named_columns())
        owners = dict(zip(self._endpoints.serials, self._endpoints.names, strict=True)) | {0: ""}
        owners |= dict(zip(self._proxy_owners(), self._proxies.names, strict=True))
        slots = ring.find_slots(bucket_numbers, present)
        return [ring.to_traffic_bucket(int(slot), named_columns, owners) for slot in slots[slots >= 0]]

    def mark_gap(self) -> None:
        """Mark the time since the last event as unrecorded, so that its buckets count as unknown instead of empty."""
        self._count_pending()
        self._uptime.end(self._present())

    def resume(self, proxy_directory: ProxyDirectory) -> None:
        """Continue a recording that was just restored without a gap, since all data of the meantime will follow."""
        self.proxy_directory = proxy_directory
        self._uptime.reopen()

    # ---- Snapshots and state

    def snapshot(self) -> dict[str, Any]:
        """Return the whole recording as plain data, which can be saved to disk or sent to another process."""
        self._count_pending()
        return {
            "version": _VERSION,
            "names": {
                dimension_key: dimension.names.snapshot()
                for dimension_key, dimension in self._columns.dimensions.items()
            },
            "weights": self._busiest.weights.tolist(),
            "rings": [ring.snapshot(len(self._gauges.names)) for ring in self._rings],
            "gaugeArchive": self._gauge_archive.snapshot(len(self._gauges.names)),
            "fileSystems": to_plain(self._gauges.file_systems),
            "spans": self._uptime.snapshot(self._present()),
            "faults": to_plain(self.faults.snapshot(self._present())),
            "dropped": dict(self.dropped),
        }

    @classmethod
    def from_snapshot(cls, data: Mapping[str, Any], clock: Clock | None = None) -> ChaosAnalytics:
        """Restore a recording from a snapshot. The time since the snapshot is treated as unrecorded.

        Raises:
            DataCorrupt: The snapshot is invalid.
        """
        self = cls(clock)
        try:
            if data["version"] != _VERSION:
                raise ValueError(f"unsupported version {data['version']!r}")
            for dimension_key, dimension in self._columns.dimensions.items():
                dimension.names.restore(data["names"][dimension_key])
            self._rebalance_memory()
            self._gauges = GaugeRows(from_plain(data["fileSystems"], list[RecordedFileSystem]))
            for ring, ring_data in zip(self._rings, data["rings"], strict=True):
                ring.restore(ring_data, len(self._gauges.names))
            if data["gaugeArchive"] is not None:
                self._gauge_archive.restore(data["gaugeArchive"], len(self._gauges.names))
            self._uptime.restore(data["spans"])
            self._busiest.restore(data["weights"], self._uptime.newest)
            self.faults.update(from_plain(data["faults"], list[KnownFault]))
            self.dropped.update({reason: int(data["dropped"][reason]) for reason in self.dropped})
        except (ValueError, KeyError, TypeError, AttributeError, IndexError, OverflowError) as error:
            raise DataCorrupt(f"the recording is damaged: its snapshot is invalid ({error!r})") from None
        return self

    @property
    def present(self) -> float:
        """The time that the store treats as now, in seconds since the epoch. See the class's docstring."""
        self._count_pending()
        return self._present()

    def complete_until(self, step: int) -> int:
        """Return the end of the newest interval of `step` seconds for which all data has arrived.

        The result is in seconds since the epoch.
        """
        return math.floor(self._uptime.complete_until(self.present) / step) * step

    @property
    def start_time(self) -> float:
        """The earliest recorded timestamp in seconds since the epoch, or the present if the recording is empty."""
        self._count_pending()
        return self._uptime.oldest if self._uptime.newest else self._present()

    @property
    def end_time(self) -> float:
        """The latest recorded timestamp in seconds since the epoch, or 0 if the recording is empty."""
        self._count_pending()
        return self._uptime.newest

    def finest_step(self, start: float) -> int:
        """Return the step of the finest resolution that stores the time `start`, or did so a minute ago."""
        age = self.present - start - _RETENTION_TOLERANCE_SECONDS
        return next((ring.step for ring in self._rings if age <= ring.step * ring.size), self._rings[-1].step)

    def busiest_endpoints(self) -> list[str]:
        """Return the endpoints that have their own latency histograms, busiest first."""
        self._count_pending()
        names = self._endpoints.names
        endpoint_ids = sorted(self._busiest.selected, key=lambda endpoint_id: -self._busiest.weights[endpoint_id])
        return [names[endpoint_id] for endpoint_id in endpoint_ids]

    def proxies(self) -> list[str]:
        """Return the proxies that have had traffic and have not been removed, sorted by name.

        Those beyond `limits.MAX_EVENT_PROXIES` are recorded together, and are listed as `other`.
        """
        self._count_pending()
        names = [name for name in self._proxies.names[1:] if not self.proxy_directory.is_removed(name)]
        other_seen_at = self._proxies.last_event_times[0]
        if other_seen_at and self._present() - other_seen_at < limits.EVENT_NAME_IDLE_TIMEOUT:
            names.append(OTHER)
        return sorted(names)

    def traffic_sources(self) -> Sequence[str | None]:
        """Return the parts of the traffic that are judged separately, as arguments for `with_proxy`.

        They are the `proxies`. Requests that were recorded without the names of proxies are one part, which is None.
        A recording without requests has no parts.
        """
        proxies = self.proxies()
        if proxies or len(self._proxies) > 1:
            return proxies
        types = self._columns.dimensions["type"]
        has_requests = self._rings[-1].counts[types.column(types.names.id_for(REQUEST))].any()
        return [None] if has_requests else []

    def proxy_of(self, endpoint: str) -> str | None:
        """Return the proxy under which an endpoint's traffic was last recorded, or None if that is unknown."""
        self._count_pending()
        proxy = self.proxy_directory.proxy_of(endpoint)
        return OTHER if proxy is not None and not self._proxies.find(proxy) else proxy

    # ---- Internals

    def _present(self) -> float:
        return self._uptime.newest if self._uses_event_time else self._clock.wall()

    def _read_outside(
        self, metric: str, starts: Ints, step: int, event_counts: Floats, excluded: Sequence[TimeRange]
    ) -> Floats:
        """Return a metric for the steps that begin at `starts`, from their buckets outside the `excluded` periods.

        Each step is read from the finest ring that has all of its `event_counts`. A ring lacks the events that were
        merged in at a coarser resolution.
        """
        present = self._present()
        read_values = metrics.metric_reader(metric, self._columns, self._gauges.names)
        values = np.full(len(starts), np.nan)
        is_unread = np.ones(len(starts), dtype=np.bool_)
        for ring in (ring for ring in self._rings if step % ring.step == 0):
            rows = np.flatnonzero(is_unread & ring.retains(starts // ring.step, present))
            bucket_numbers = starts[rows, np.newaxis] // ring.step + np.arange(step // ring.step)
            slots = ring.find_slots(bucket_numbers, present)
            is_kept = ~_overlaps(bucket_numbers * ring.step, ring.step, excluded)
            kept_shares = is_kept.mean(axis=1)
            has_all_events = metrics.column_sums(ring, EVENTS, slots) == event_counts[rows]
            is_usable = has_all_events & (kept_shares >= _MIN_KEPT_SHARE)
            ring_values = read_values(ring, np.where(is_kept, slots, -1)[is_usable])
            if unit_of(metric) == PER_MINUTE:
                ring_values /= kept_shares[is_usable]
            values[rows[is_usable]] = ring_values
            is_unread[rows[has_all_events]] = False
        return values

    def _is_in_future(self, at: float) -> bool:
        latest_plausible = self._clock.wall() + limits.MAX_EVENT_CLOCK_SKEW
        if at > latest_plausible:
            # Without a clock, accept a future event if the recording is empty or already extends into the future.
            return not self._uses_event_time or 0 < self._uptime.newest <= latest_plausible
        return False

    def _note_arrival(self, at: float) -> float:
        """Record that data for time `at` has arrived, and return the updated present."""
        self._uptime.extend(at)
        return self._present()

    def _count_pending(self) -> None:
        if self._pending:
            pending = self._pending
            self._pending = []
            self.recent.extend(pending[-_MAX_RECENT_EVENTS:])
            self._count_batch(Batch.from_events(pending))

    def _count_batch(self, batch: Batch) -> None:
        self.proxy_directory.assign(batch.distinct_pairs("endpoint", "proxy"))
        for increment in batch_increments(batch, self._columns, self._busiest):
            self._apply_increment(increment, increment.at)
        self._columns.replace_idle_names(self._uptime.newest)

    def _apply_increment(self, increment: Increment, last_second: float) -> None:
        """Apply an increment to every ring that can hold it. `last_second` is the latest second that it covers."""
        if self._is_in_future(increment.at):
            self.dropped["ahead"] += increment.events
            return
        self._note_arrival(increment.at)
        present = self._note_arrival(last_second)
        self._update_histogram_owners()  # The increment may be the first of a proxy.
        is_stored = False
        for ring in self._rings:
            slot = ring.claim_slot(increment.at, present) if ring.step % increment.step == 0 else None
            if slot is not None:
                ring.add(
                    slot, increment.columns, increment.counts, increment.histogram_indices, increment.histogram_counts
                )
                is_stored = True
        if not is_stored:
            self.dropped["late"] += increment.events
        self._columns.mark_used(increment.columns, increment.at)
        self._rebalance_memory()

    def _rebalance_memory(self) -> None:
        """Give the histograms all of the memory budget that the counts do not need."""
        used_column_count = self._columns.used_count
        if used_column_count != self._columns_used:
            self._columns_used = used_column_count
            histogram_bytes = _MEMORY_BUDGET_BYTES - used_column_count * sum(ring.column_bytes for ring in self._rings)
            for ring in self._rings:
                ring.latencies.set_budget(int(histogram_bytes * ring.memory_share))

    def _update_histogram_owners(self) -> None:
        """Tell every ring which endpoints and proxies have their own latency histograms."""
        owners = [self._endpoints.serials[endpoint_id] for endpoint_id in self._busiest.selected]
        owners += self._proxy_owners()
        for ring in self._rings:
            ring.latencies.set_owners(owners)

    def _proxy_owners(self) -> list[int]:
        return [FIRST_PROXY_OWNER + serial for serial in self._proxies.serials]

    def _move_column(self, column: int, into: int) -> None:
        """Move the counts of `column` to the column `into`, because `column` is about to be reused for another name."""
        for ring in self._rings:
            ring.move_column(column, into)
        endpoint_dimension = self._columns.dimensions["endpoint"]
        endpoint_id, is_error_column = divmod(column - endpoint_dimension.first_column, 2)
        if 0 < endpoint_id < len(endpoint_dimension.names) and not is_error_column:
            self._busiest.forget(endpoint_id)

    def _resolve_query(self, start: float, end: float, step: int) -> tuple[Ring, npt.NDArray[np.int64], float]:
        """Validate a query, and return the ring to read, the numbers of its buckets to read, and the present.

        The buckets cover a whole number of steps.
        """
        self._count_pending()
        if not (math.isfinite(start) and math.isfinite(end) and 0 <= start <= end):
            raise UsageError(
                f"invalid range {start} to {end}: expected seconds since the epoch, with the end not before the start"
            )
        if type(step) is not int or step < 1:
            raise UsageError(f"found a step of {step!r} s, expected a positive whole number of seconds")
        if (end - start) / step > _MAX_SERIES_LENGTH:
            steps = (end - start) / step
            raise UsageError(f"found a range of {steps:.0f} steps, expected at most {_MAX_SERIES_LENGTH}")
        ring = [ring for ring in self._rings if step % ring.step == 0][-1]
        first_step = int(start // step)
        end_step = math.ceil(end / step)
        buckets_per_step = step // ring.step
        return (
            ring,
            np.arange(first_step * buckets_per_step, end_step * buckets_per_step, dtype=np.int64),
            self._present(),
        )


def _overlaps(starts: Ints, step: int, periods: Sequence[TimeRange]) -> npt.NDArray[np.bool_]:
    """Return a mask of the intervals of `step` seconds that overlap one of the sorted, disjoint `periods`."""
    period_starts, period_ends = np.reshape(periods, (-1, 2)).T
    begun_counts = np.searchsorted(period_starts, starts + step, side="left")
    ended_counts = np.searchsorted(period_ends, starts, side="right")
    return begun_counts > ended_counts

"""`ChaosAnalytics`, the in-memory time series store for events and gauges, and its queries.

A *gauge* is a sampled measurement such as CPU usage. The store keeps one ring for each resolution. Every event is added
to all rings.

Besides its counts, a traffic bucket holds a few individual events as samples.
"""

import math
from collections import deque
from collections.abc import Mapping, Sequence
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from raftchaos.analytics.recording import metrics
from raftchaos.analytics.recording.buckets import GAUGE_ARCHIVE, Ring
from raftchaos.analytics.recording.columns import EVENTS
from raftchaos.analytics.recording.events import ChaosEvent
from raftchaos.analytics.recording.faults import FaultHistory, TimeRange
from raftchaos.analytics.recording.histogram import Ints
from raftchaos.analytics.recording.proxies import ProxyDirectory
from raftchaos.analytics.recording.recorder import Recorder
from raftchaos.analytics.results.recorded_metrics import PER_MINUTE, unit_of
from raftchaos.analytics.series import Floats, Series
from raftchaos.common import limits
from raftchaos.common.errors import UsageError
from raftchaos.common.system.clock import Clock
from raftchaos.measurements.traffic_bucket import OTHER, REQUEST, TrafficBucket

_MAX_SERIES_LENGTH: Final = 1_000_000
_MIN_KEPT_SHARE: Final = 1 / 3  # A smaller part of a step does not represent it.
_RETENTION_TOLERANCE_SECONDS: Final = 60  # A query for "the last hour" arrives a little after it was made.


class ChaosAnalytics(Recorder):
    """A recording of events and gauges in time buckets, in bounded memory.

    There are five resolutions: a second (kept for an hour), a minute (two days), five minutes (seven days), an hour
    (thirty days) and a day (a year). Events may arrive late and in any order. An event is added to every resolution
    whose retention period still includes the event's timestamp. Gauges keep their five-minute steps for two weeks.

    The *present* is the time that the store treats as now. With a `clock`, the present is the clock's time. Events more
    than five minutes ahead of the clock are dropped, so temporarily wrong timestamps do no lasting damage.

    Without a `clock`, the present is the timestamp of the newest event, so data from any period can be analyzed. Events
    more than five minutes ahead of the system clock are dropped in this mode too, unless the recording is empty or
    already contains such events.

    The methods that record data are inherited from `Recorder`. Every query sees all that was recorded before it.
    """

    # ---- Queries

    def resources(self) -> list[str]:
        """Return the metrics of what can run out: CPU, memory, and each mounted file system or else `disk_percent`."""
        return ["cpu_percent", "memory_percent", *(self._tables.gauges.mounted or ["disk_percent"])]

    def metrics(self) -> list[str]:
        """Return the names of all available metrics."""
        tables = self._tables
        return metrics.metric_names(tables.columns, tables.gauges.names)

    def counts(self, start: float, end: float, step: int = 60) -> dict[str, dict[str, int]]:
        """Return the event counts by dimension and name, over the buckets of `step` seconds from `start` to `end`."""
        ring, bucket_numbers, present = self._resolve_query(start, end, step)
        slots = ring.find_slots(bucket_numbers, present)
        sums = ring.counts[:, slots[slots >= 0]].sum(axis=1)
        counts: dict[str, dict[str, int]] = {}
        for dimension, name, column in self._tables.columns.named_columns():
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
        tables = self._tables
        read_values = metrics.metric_reader(metric, tables.columns, tables.gauges.names)
        ring, bucket_numbers, present = self._resolve_query(start, end, step)
        slots = ring.find_slots(bucket_numbers, present)
        was_recorded = tables.uptime.covers(bucket_numbers * ring.step, ring.step, present)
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
        if metric not in tables.gauges.names:
            has_events = metrics.column_sums(ring, EVENTS, step_slots) > 0
            values[~(was_recorded.reshape(-1, buckets_per_step).any(axis=1) | has_events)] = np.nan
            if complete_steps_only:
                values[~tables.uptime.covers_completely(step_starts, step, present)] = np.nan
        elif ring.step == GAUGE_ARCHIVE.step:
            is_archived = ~ring.retains(step_starts // ring.step, present) & ~is_affected
            archive_slots = tables.gauge_archive.find_slots(bucket_numbers, present).reshape(-1, buckets_per_step)
            values[is_archived] = read_values(tables.gauge_archive, archive_slots[is_archived])
        return Series.regular(float(bucket_numbers[0] * ring.step) if len(bucket_numbers) else start, step, values)

    def traffic_buckets(self, start: float, end: float, step: int = 60) -> list[TrafficBucket]:
        """Export a range as traffic buckets, which another recording can merge with `record_bucket`.

        `step` must be the step of one of the rings.
        """
        tables = self._tables
        ring, bucket_numbers, present = self._resolve_query(start, end, step)
        if ring.step != step:
            raise UsageError(
                f"found a step of {step} s, expected one of {', '.join(str(r.step) for r in tables.rings)}"
            )
        named_columns = list(tables.columns.named_columns())
        owners = dict(zip(tables.endpoints.serials, tables.endpoints.names, strict=True)) | {0: ""}
        owners |= dict(zip(tables.proxy_owners(), tables.proxies.names, strict=True))
        slots = ring.find_slots(bucket_numbers, present)
        return [ring.to_traffic_bucket(int(slot), named_columns, owners) for slot in slots[slots >= 0]]

    def busiest_endpoints(self) -> list[str]:
        """Return the endpoints that have their own latency histograms, busiest first."""
        tables = self._tables
        names = tables.endpoints.names
        endpoint_ids = sorted(tables.busiest.selected, key=lambda endpoint_id: -tables.busiest.weights[endpoint_id])
        return [names[endpoint_id] for endpoint_id in endpoint_ids]

    def proxies(self) -> list[str]:
        """Return the proxies that have had traffic and have not been removed, sorted by name.

        Those beyond `limits.MAX_EVENT_PROXIES` are recorded together, and are listed as `other`.
        """
        tables = self._tables
        names = [name for name in tables.proxies.names[1:] if not tables.proxy_directory.is_removed(name)]
        other_seen_at = tables.proxies.last_event_times[0]
        if other_seen_at and tables.present() - other_seen_at < limits.EVENT_NAME_IDLE_TIMEOUT:
            names.append(OTHER)
        return sorted(names)

    def traffic_sources(self) -> Sequence[str | None]:
        """Return the parts of the traffic that are judged separately, as arguments for `with_proxy`.

        They are the `proxies`. Requests that were recorded without the names of proxies are one part, which is None.
        A recording without requests has no parts.
        """
        tables = self._tables
        proxies = self.proxies()
        if proxies or len(tables.proxies) > 1:
            return proxies
        types = tables.columns.dimensions["type"]
        has_requests = tables.rings[-1].counts[types.column(types.names.id_for(REQUEST))].any()
        return [None] if has_requests else []

    def proxy_of(self, endpoint: str) -> str | None:
        """Return the proxy under which an endpoint's traffic was last recorded, or None if that is unknown."""
        tables = self._tables
        proxy = tables.proxy_directory.proxy_of(endpoint)
        return OTHER if proxy is not None and not tables.proxies.find(proxy) else proxy

    @property
    def proxy_directory(self) -> ProxyDirectory:
        """The open proxies, and the proxy of each endpoint."""
        return self._tables.proxy_directory

    @property
    def faults(self) -> FaultHistory:
        """The periods in which faults were active."""
        return self._tables.faults

    @property
    def recent(self) -> deque[ChaosEvent]:
        """Recent individual events, newest last: the samples of traffic buckets, and events from `record_event`."""
        return self._tables.recent

    @property
    def dropped(self) -> dict[str, int]:
        """The number of dropped events, by reason.

        `late` events were older than every retained bucket. `ahead` events had a timestamp too far in the future.
        `unsampled` events are included in the counts of a traffic bucket, but were not kept individually as samples.
        """
        return self._tables.dropped

    # ---- Time

    @property
    def present(self) -> float:
        """The time that the store treats as now, in seconds since the epoch. See the class's docstring."""
        return self._tables.present()

    def complete_until(self, step: int) -> int:
        """Return the end of the newest interval of `step` seconds for which all data has arrived.

        The result is in seconds since the epoch.
        """
        return math.floor(self._tables.uptime.complete_until(self.present) / step) * step

    @property
    def start_time(self) -> float:
        """The earliest recorded timestamp in seconds since the epoch, or the present if the recording is empty."""
        tables = self._tables
        return tables.uptime.oldest if tables.uptime.newest else tables.present()

    @property
    def end_time(self) -> float:
        """The latest recorded timestamp in seconds since the epoch, or 0 if the recording is empty."""
        return self._tables.uptime.newest

    @property
    def seconds_known_since(self) -> float:
        """The end of the newest traffic bucket that was longer than a second. The ring of seconds lacks its events."""
        return self._tables.seconds_known_since

    def finest_step(self, start: float) -> int:
        """Return the step of the finest resolution that stores the time `start`, or did so a minute ago."""
        tables = self._tables
        age = self.present - start - _RETENTION_TOLERANCE_SECONDS
        return next((ring.step for ring in tables.rings if age <= ring.step * ring.size), tables.rings[-1].step)

    def mark_gap(self) -> None:
        """Mark the time since the last event as unrecorded, so that its buckets count as unknown instead of empty."""
        tables = self._tables
        tables.uptime.end(tables.present())

    def resume(self, proxy_directory: ProxyDirectory) -> None:
        """Continue a recording that was just restored without a gap, since all data of the meantime will follow."""
        tables = self._tables
        tables.proxy_directory = proxy_directory
        tables.uptime.reopen()

    # ---- Snapshots

    def snapshot(self) -> dict[str, Any]:
        """Return the whole recording as plain data, which can be saved to disk or sent to another process."""
        return self._tables.snapshot()

    @classmethod
    def from_snapshot(cls, data: Mapping[str, Any], clock: Clock | None = None) -> ChaosAnalytics:
        """Restore a recording from a snapshot. The time since the snapshot is treated as unrecorded.

        Raises:
            DataCorrupt: The snapshot is invalid.
        """
        self = cls(clock)
        self._tables.restore(data)
        return self

    # ---- Internals

    def _read_outside(
        self, metric: str, starts: Ints, step: int, event_counts: Floats, excluded: Sequence[TimeRange]
    ) -> Floats:
        """Return a metric for the steps that begin at `starts`, from their buckets outside the `excluded` periods.

        Each step is read from the finest ring that has all of its `event_counts`. A ring lacks the events that were
        merged in at a coarser resolution.
        """
        tables = self._tables
        present = tables.present()
        read_values = metrics.metric_reader(metric, tables.columns, tables.gauges.names)
        values = np.full(len(starts), np.nan)
        is_unread = np.ones(len(starts), dtype=np.bool_)
        for ring in (ring for ring in tables.rings if step % ring.step == 0):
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

    def _resolve_query(self, start: float, end: float, step: int) -> tuple[Ring, npt.NDArray[np.int64], float]:
        """Validate a query, and return the ring to read, the numbers of its buckets to read, and the present.

        The buckets cover a whole number of steps.
        """
        tables = self._tables
        if not (math.isfinite(start) and math.isfinite(end) and 0 <= start <= end):
            raise UsageError(
                f"invalid range {start} to {end}: expected seconds since the epoch, with the end not before the start"
            )
        if type(step) is not int or step < 1:
            raise UsageError(f"found a step of {step!r} s, expected a positive whole number of seconds")
        if (end - start) / step > _MAX_SERIES_LENGTH:
            steps = (end - start) / step
            raise UsageError(f"found a range of {steps:.0f} steps, expected at most {_MAX_SERIES_LENGTH}")
        ring = [ring for ring in tables.rings if step % ring.step == 0][-1]
        first_step = int(start // step)
        end_step = math.ceil(end / step)
        buckets_per_step = step // ring.step
        return (
            ring,
            np.arange(first_step * buckets_per_step, end_step * buckets_per_step, dtype=np.int64),
            tables.present(),
        )


def _overlaps(starts: Ints, step: int, periods: Sequence[TimeRange]) -> npt.NDArray[np.bool_]:
    """Return a mask of the intervals of `step` seconds that overlap one of the sorted, disjoint `periods`."""
    period_starts, period_ends = np.reshape(periods, (-1, 2)).T
    begun_counts = np.searchsorted(period_starts, starts + step, side="left")
    ended_counts = np.searchsorted(period_ends, starts, side="right")
    return begun_counts > ended_counts

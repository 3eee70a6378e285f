"""Reads the series from which every decomposition, trend, forecast and insight of a recorded metric starts.

The series leaves out the readings that injected faults can have moved, and has the step that suits the data. Counts
are converted to a rate per minute, so that results do not depend on that step.
"""

import functools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np

from raftchaos.analytics.recording.buckets import retention_seconds
from raftchaos.analytics.recording.faults import TimeRange
from raftchaos.analytics.recording.recovery import AffectedPeriods
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.analytics.results.recorded_metrics import (
    EXHAUSTIBLE_RESOURCES,
    PER_MINUTE,
    base_name,
    proxy_of,
    storage_of,
    unit_of,
)
from raftchaos.analytics.series import Series
from raftchaos.common.schema.fault_type import ALL_STORAGE, Storage

_MINUTE: Final = 60
_MIN_SPAN_BY_STEP: Final = {
    # A step above a minute is used only for a span that the next finer resolution does not store.
    86_400: retention_seconds(3600),
    3600: retention_seconds(300),
    300: retention_seconds(60),
    # Below that, the longest step that gives about 45 readings is best, because its readings have the least noise.
    **{step: 45 * step for step in (60, 30, 10, 5, 1)},
}
"""The steps to choose from, longest first, each with the span of readings above which it is chosen. Both in seconds."""
_MIN_RESOURCE_STEP: Final = 10  # A peer reads its host this often, so shorter steps would look like gaps.
_MAX_MISSING_SHARE: Final = 0.5
"""Models are fitted to the longest recent part of a series in which at most this share of the readings is missing."""


@dataclass(frozen=True)
class History:
    """A view of a recording without some periods, which are sorted and disjoint."""

    recording: ChaosAnalytics
    excluded: Sequence[TimeRange] = ()
    """The periods that are left out of the traffic and of other loads."""
    excluded_by_storage: Mapping[Storage, Sequence[TimeRange]] = field(default_factory=dict)

    @classmethod
    def without_faults(cls, affected_periods: AffectedPeriods) -> History:
        """Return the view of a recording without the readings that faults can have moved so far."""
        by_storage = {storage: affected_periods.measure(storage) for storage in ALL_STORAGE}
        return cls(affected_periods.recording, affected_periods.measure(), by_storage)

    def excluded_from(self, metric: str) -> Sequence[TimeRange]:
        """Return the periods that are left out of a metric."""
        storage = storage_of(metric)
        return self.excluded if storage is None else self.excluded_by_storage.get(storage, ())

    def read(self, metric: str, start: float, end: float, step: int) -> Series:
        """Return the completed steps from `start` to `end`, in the unit `unit_of(metric)`.

        Raises:
            NotFound: The metric is unknown.
            UsageError: The range or the step is invalid.
        """
        excluded = self.excluded_from(metric)
        series = self.recording.series(metric, start, end, step, complete_steps_only=True, excluded=excluded)
        series = series.between(0, self.recording.complete_until(step))
        if unit_of(metric) == PER_MINUTE:
            return Series(series.times, series.values * (_MINUTE / step), step)
        return series

    def raw(self, metric: str, series: Series) -> Series:
        """Return the steps of `series` as they were recorded, including the effects of faults."""
        if not (self.excluded_from(metric) and len(series)):
            return series
        return History(self.recording).read(metric, series.times[0], series.end, int(series.step))

    def prepare(
        self,
        metric: str,
        start: float,
        end: float,
        step: int | None = None,
        *,
        min_step: int = 1,
        max_missing_share: float = _MAX_MISSING_SHARE,
    ) -> Series:
        """Return a series to analyze, which begins and ends with a reading unless it is empty.

        The counts of a proxy begin with its first complete step of traffic, since it may not have existed before.

        Args:
            metric: The name of a recorded metric.
            start: The start of the range in seconds since the epoch.
            end: The end of the range.
            step: Seconds per reading. By default it is chosen from the data, and is at least `min_step`.
            min_step: The shortest step that may be chosen.
            max_missing_share: Older readings are left out until the share of gaps is no higher than this.

        Raises:
            NotFound: The metric is unknown.
            UsageError: The range or the step is invalid.
        """

        def usable_part(series: Series) -> Series:
            if proxy_of(metric) and unit_of(metric) == PER_MINUTE:
                series = _without_leading_zeros(series)
            return recent_part(series, max_missing_share)

        if step is not None:
            return usable_part(self.read(metric, start, end, step))

        @functools.cache
        def read_at(candidate_step: int) -> Series:
            stored_since = self.recording.present - retention_seconds(candidate_step)
            series = self.read(metric, max(start, min(stored_since, end)), end, candidate_step)
            return usable_part(series)

        if base_name(metric) in EXHAUSTIBLE_RESOURCES:
            min_step = max(min_step, _MIN_RESOURCE_STEP)
        steps = [candidate_step for candidate_step in _MIN_SPAN_BY_STEP if candidate_step >= min_step]
        for candidate_step in steps:
            min_span = _MIN_SPAN_BY_STEP[candidate_step]
            if end - start > min_span and len(read_at(candidate_step)) * candidate_step > min_span:
                return read_at(candidate_step)
        return max(map(read_at, steps), key=lambda series: series.reading_count)


def _without_leading_zeros(series: Series) -> Series:
    """Drop the zeros at the start of a series of counts, and the step after them, which is only partly filled."""
    if not series.readings.any() or series.readings[0]:
        return series
    return series.between(series.times[np.argmax(series.values > 0)] + series.step, series.end)


def recent_part(series: Series, max_missing_share: float = _MAX_MISSING_SHARE) -> Series:
    """Return the longest part that begins with a reading, ends with the last one, and has few enough gaps."""
    positions = np.flatnonzero(np.isfinite(series.values))
    if not len(positions):
        return series.between(0, 0)
    readings_from_here = np.arange(len(positions), 0, -1)
    steps_from_here = positions[-1] + 1 - positions
    first = positions[np.argmax(readings_from_here >= (1 - max_missing_share) * steps_from_here)]
    return series.between(series.times[first], series.times[positions[-1]] + series.step)

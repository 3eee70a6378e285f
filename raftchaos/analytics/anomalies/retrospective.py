"""Merges the unusual readings of a series into incidents, and ranks them by the scores of `deviations`.

An incident begins with a high score. The moving baseline soon follows an outage, so the incident's extent is measured
against the level at its start: it lasts until the metric has recovered, and stayed so for half an hour. If that takes
more than a day, it is a *level shift*.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import numpy as np

from raftchaos.analytics.anomalies.deviations import (
    MIN_READINGS,
    RECOVERED_SHARE,
    Deviations,
    adaptation_steps,
    score_deviations,
)
from raftchaos.analytics.recording.faults import TimeRange
from raftchaos.analytics.results.views import SeriesAnomaly
from raftchaos.analytics.series import Mask, Series
from raftchaos.common.errors import UsageError

IMPORTANT_SCORE: Final = 2.7
"""The score of an important incident. Healthy production metrics reach it about once in five days."""
_MINOR_SCORE: Final = 1.2
_RECOVERY_DISTANCE: Final = 2 / 3
"""A reading is part of a recovery if it is less than this times as far from the old level as from its baseline."""
MERGE_SECONDS: Final = 1_800
"""Unusual readings that are at most this far apart belong to one incident."""


class _Extent(NamedTuple):
    """The steps of an incident, from `first` to `last` inclusive, and the level before it."""

    first: int
    last: int
    level: float
    sign: float
    """1 for a rise, and -1 for a fall."""


def find_anomalies(
    series: Series, fault_periods: Sequence[TimeRange] = (), periods: Sequence[int] = (), *, with_minor: bool = False
) -> list[SeriesAnomaly]:
    """Return the incidents of a series: those that no fault explains first, and then by descending score.

    Args:
        series: The readings, including those during faults.
        fault_periods: The times that injected faults affected. Nothing is learned from them.
        periods: The lengths of the seasons, in steps. The default is a day and a week.
        with_minor: Whether to include the incidents that are not important.

    Raises:
        UsageError: There are fewer than `MIN_READINGS` readings outside of the faults.
    """
    series = series.bounded()
    in_fault = steps_during(series, fault_periods)
    count = int(np.isfinite(series.values[~in_fault]).sum())
    if count < MIN_READINGS:
        raise UsageError(
            f"the series is too short: it has {count} readings, and at least {MIN_READINGS} are needed",
            hint="use a longer time range or a shorter step",
        )
    search = _IncidentSearch(series, score_deviations(series, in_fault, periods), in_fault)
    anomalies = list(search.incidents(IMPORTANT_SCORE))
    if with_minor:
        anomalies += search.incidents(_MINOR_SCORE)
    return sorted(anomalies, key=rank)


def rank(anomaly: SeriesAnomaly) -> tuple[bool, float]:
    """Return the key that sorts incidents, also those of different series, from the most important one."""
    return anomaly.expected, -anomaly.score


def steps_during(series: Series, periods: Sequence[TimeRange]) -> Mask:
    """Return which steps of a series overlap one of the periods."""
    overlaps = np.zeros(len(series), dtype=bool)
    for start, end in periods:
        overlaps[series.times.searchsorted(start - series.step, side="right") : series.times.searchsorted(end)] = True
    return overlaps


class _IncidentSearch:
    """Assigns the unusual readings of a series to incidents, each reading at most once."""

    def __init__(self, series: Series, deviations: Deviations, in_fault: Mask) -> None:
        self._series = series
        self._deviations = deviations
        self._in_fault = in_fault
        self._adjusted = series.values - deviations.season
        self._unassigned_scores = deviations.scores.copy()
        self._merge_steps = max(1, round(MERGE_SECONDS / series.step))
        self._shift_steps = adaptation_steps(series.step)
        self._range = (float(series.readings.min()), float(series.readings.max()))
        self._latest = int(np.flatnonzero(np.isfinite(series.values))[-1])

    def incidents(self, min_score: float) -> Iterator[SeriesAnomaly]:
        """Yield the incidents that reach a score, and that no earlier call has yielded."""
        for index in np.flatnonzero(np.abs(self._unassigned_scores) >= min_score).tolist():
            if self._unassigned_scores[index]:
                extent = self._extent(index, min_score)
                yield self._describe(extent)
                self._assign(extent)

    def _extent(self, first: int, min_score: float) -> _Extent:
        level = float(self._deviations.level[first])
        sign = float(np.sign(self._unassigned_scores[first]))
        ahead = slice(first, first + 2 * self._shift_steps)
        sizes = sign * (self._adjusted[ahead] - level)
        is_unusual = sign * self._unassigned_scores[ahead] >= min_score
        is_away = sizes >= RECOVERED_SHARE * sizes[0]
        last = 0
        for offset in np.flatnonzero(is_unusual | is_away).tolist():
            # Noise often reaches half of a small deviation, so such a reading only continues an unbroken run.
            readings_between = int(np.isfinite(sizes[last + 1 : offset]).sum())
            if readings_between >= self._merge_steps:
                break
            if is_unusual[offset] or readings_between == 0:
                last = offset
        return _Extent(first=first, last=first + last, level=level, sign=sign)

    def _assign(self, extent: _Extent) -> None:
        """Take the readings of an incident, and those of its recovery, which surprise a baseline that has followed."""
        steps = extent.last + 1 - extent.first
        nearby = slice(extent.first, extent.last + 1 + steps + self._merge_steps)
        adjusted = self._adjusted[nearby]
        scores = self._unassigned_scores[nearby]
        from_baseline = np.abs(adjusted - self._deviations.level[nearby])
        scores[np.abs(adjusted - extent.level) < _RECOVERY_DISTANCE * from_baseline] = 0
        during = scores[:steps]
        is_same_side = extent.sign * (adjusted[:steps] - extent.level) >= 0
        if steps > self._shift_steps:
            # The new level may have incidents of its own.
            new_level = np.nanmedian(adjusted[:steps])
            is_same_side &= np.abs(adjusted[:steps] - new_level) < RECOVERED_SHARE * from_baseline[:steps]
            is_same_side[: self._shift_steps] = True
        else:
            is_partial_recovery = (extent.sign * scores < 0) & (extent.sign * (adjusted - extent.level) >= 0)
            scores[is_partial_recovery] = 0
        during[is_same_side] = 0

    def _describe(self, extent: _Extent) -> SeriesAnomaly:
        steps = slice(extent.first, extent.last + 1)
        is_shift = extent.last - extent.first >= self._shift_steps
        sizes = extent.sign * (self._adjusted[steps] - extent.level)
        reported_index = extent.first if is_shift else extent.first + int(np.nanargmax(sizes))
        scores = extent.sign * self._unassigned_scores[steps]
        score = float(scores.max())
        is_important = score >= IMPORTANT_SCORE
        is_unusual = scores >= (IMPORTANT_SCORE if is_important else _MINOR_SCORE)
        ends_with_fault = self._in_fault[steps][-self._merge_steps :].any()
        usual = np.clip(extent.level + self._deviations.season[reported_index], *self._range)
        return SeriesAnomaly(
            type="levelShift" if is_shift else "outlier",
            start=float(self._series.times[extent.first]),
            end=None if is_shift else float(self._series.times[extent.last] + self._series.step),
            value=float(self._series.values[reported_index]),
            usual=float(usual),
            expected=bool(ends_with_fault and self._in_fault[steps][is_unusual].all()),
            score=round(score, 2),
            important=is_important,
            ongoing=not is_shift and extent.last == self._latest,
        )

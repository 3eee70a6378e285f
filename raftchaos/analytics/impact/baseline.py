"""Finds the baseline against which a task's impact is measured: earlier time that no other fault affected.

A task's *impact* is the change in a metric that its faults caused. A *disturbance* is an interval that the faults of
other tasks may have affected. Disturbances are left out when the impact is estimated.

In all functions, `start` and `end` are the start and end of the task's own faults, in seconds since the epoch.
"""

from __future__ import annotations

from collections.abc import Iterable

import numpy as np

from raftchaos.analytics.recording.faults import AFTERMATH_SECONDS, TimeRange
from raftchaos.analytics.series import Series

_CLOCK_SKEW_SECONDS: float = 5.0
"""The margin by which a task's own faults may appear to extend beyond the task, because the nodes' clocks differ."""


def find_disturbances(faults: Iterable[TimeRange], start: float, end: float) -> list[TimeRange]:
    """Return the sorted, disjoint intervals that faults of other tasks may have affected.

    Each interval extends `AFTERMATH_SECONDS` beyond the end of its fault. Faults between `start` and `end` belong to
    the task itself, and are ignored.
    """
    disturbances: list[TimeRange] = []
    for fault_start, fault_end in sorted(faults):
        if fault_start >= start - _CLOCK_SKEW_SECONDS and fault_end <= end + _CLOCK_SKEW_SECONDS:
            continue
        disturbance_end = fault_end + AFTERMATH_SECONDS
        if disturbances:
            previous_start, previous_end = disturbances[-1]
            if fault_start <= previous_end:
                disturbances[-1] = previous_start, max(previous_end, disturbance_end)
                continue
        disturbances.append((fault_start, disturbance_end))
    return disturbances


def baseline_start(
    disturbances: Iterable[TimeRange], start: float, needed_seconds: float, max_lookback: float
) -> float:
    """Return the time at which the baseline must begin to have `needed_seconds` of undisturbed time before `start`.

    The result is at most `max_lookback` seconds before `start`.
    """
    cursor = start
    for disturbance_start, disturbance_end in sorted(disturbances, reverse=True):
        if disturbance_start >= cursor:
            continue
        undisturbed_seconds = max(0.0, cursor - disturbance_end)
        if undisturbed_seconds >= needed_seconds:
            break
        needed_seconds = needed_seconds - undisturbed_seconds
        cursor = disturbance_start
    return max(cursor - needed_seconds, start - max_lookback, 0.0)


def mask_disturbances(series: Series, disturbances: Iterable[TimeRange], start: float, end: float) -> Series:
    """Return a copy of the series with gaps (NaN) where there were disturbances before `start` or after `end`.

    Each value of the series covers one *step* of time. A step that straddles `start` or `end` also becomes a gap,
    because it mixes time with and without the task's faults. As an exception, the step that straddles `end` is kept if
    no step with a value lies entirely between `start` and `end`.
    """
    values = series.values.copy()
    step_ends = series.times + series.step
    values[(series.times < start) & (step_ends > start)] = np.nan
    has_full_step_in_task = ((series.times >= start) & (step_ends <= end) & np.isfinite(values)).any()
    if has_full_step_in_task:
        values[(series.times < end) & (step_ends > end)] = np.nan
    outside_task = (series.times < start) | (series.times >= end)
    for disturbance_start, disturbance_end in disturbances:
        values[outside_task & (step_ends > disturbance_start) & (series.times < disturbance_end)] = np.nan
    return Series(series.times, values, series.step)

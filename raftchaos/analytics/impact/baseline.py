"""Finds the baseline against which a task's impact is measured: earlier time that no other fault affected.

A task's *impact* is the change in a metric that its faults caused. The intervals that the faults of other tasks may
have affected (`other_faults`) are left out when the impact is estimated.

In all functions, `start` and `end` are the start and end of the task's own faults, in seconds since the epoch.
"""

from collections.abc import Iterable

import numpy as np

from raftchaos.analytics.recording.faults import AFTER_FAULT_SECONDS, TimeRange
from raftchaos.analytics.series import Series

_CLOCK_SKEW_SECONDS: float = 5.0
"""The margin by which a task's own faults may appear to extend beyond the task, because the nodes' clocks differ."""


def find_other_faults(faults: Iterable[TimeRange], start: float, end: float) -> list[TimeRange]:
    """Return the sorted, disjoint intervals that faults of other tasks may have affected.

    Each interval extends `AFTER_FAULT_SECONDS` beyond the end of its fault. Faults between `start` and `end` belong to
    the task itself, and are ignored.
    """
    other_faults: list[TimeRange] = []
    for fault_start, fault_end in sorted(faults):
        if fault_start >= start - _CLOCK_SKEW_SECONDS and fault_end <= end + _CLOCK_SKEW_SECONDS:
            continue
        affected_end = fault_end + AFTER_FAULT_SECONDS
        if other_faults:
            previous_start, previous_end = other_faults[-1]
            if fault_start <= previous_end:
                other_faults[-1] = previous_start, max(previous_end, affected_end)
                continue
        other_faults.append((fault_start, affected_end))
    return other_faults


def baseline_start(
    other_faults: Iterable[TimeRange], start: float, needed_seconds: float, max_lookback: float
) -> float:
    """Return the time at which the baseline must begin to have `needed_seconds` of fault-free time before `start`.

    The result is at most `max_lookback` seconds before `start`.
    """
    cursor = start
    for affected_start, affected_end in sorted(other_faults, reverse=True):
        if affected_start >= cursor:
            continue
        fault_free_seconds = max(0.0, cursor - affected_end)
        if fault_free_seconds >= needed_seconds:
            break
        needed_seconds = needed_seconds - fault_free_seconds
        cursor = affected_start
    return max(cursor - needed_seconds, start - max_lookback, 0.0)


def mask_other_faults(series: Series, other_faults: Iterable[TimeRange], start: float, end: float) -> Series:
    """Return a copy of the series with gaps (NaN) for the other faults before `start` or after `end`.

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
    for affected_start, affected_end in other_faults:
        values[outside_task & (step_ends > affected_start) & (series.times < affected_end)] = np.nan
    return Series(series.times, values, series.step)

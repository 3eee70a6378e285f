"""Finds the anomalies of a complete series: the outliers and level shifts that remain once its seasons are removed."""

from __future__ import annotations

import numpy as np

from raftchaos.analytics.forecasts.outliers import find_outliers, level_shifts
from raftchaos.analytics.results.views import Decomposition, SeriesAnomaly


def find_anomalies(decomposition: Decomposition) -> list[SeriesAnomaly]:
    """Return the anomalies of a decomposed series in order of time. Consecutive outliers are one anomaly."""
    observed = np.array(decomposition.observed, dtype=np.float64)
    seasonal = sum((np.array(season.values) for season in decomposition.seasons), np.zeros(len(observed)))
    usual = seasonal + decomposition.trend
    times = decomposition.step_times()
    times.append(times[-1] + decomposition.step_seconds)

    def overlaps_fault(start: float, end: float) -> bool:
        return any(since < end and start < until for since, until in decomposition.fault_periods)

    anomalies = []
    is_outlier = find_outliers(observed - seasonal)
    positions = np.flatnonzero(np.isfinite(observed))
    for run in np.split(positions, np.flatnonzero(np.diff(is_outlier[positions])) + 1):
        if is_outlier[run[0]]:
            worst = run[np.argmax(np.abs(observed[run] - usual[run]))]
            start = times[run[0]]
            end = times[run[-1] + 1]
            anomalies.append(
                SeriesAnomaly(
                    type="outlier",
                    start=start,
                    end=end,
                    value=float(observed[worst]),
                    usual=float(usual[worst]),
                    expected=overlaps_fault(start, end),
                )
            )
    levels = level_shifts(np.where(is_outlier, np.nan, observed - seasonal))
    for position, jump in zip(positions[1:], np.diff(levels[positions]).tolist(), strict=True):
        if jump:
            value = float(observed[position])
            is_expected = overlaps_fault(times[position - 1], times[position + 1])
            anomalies.append(
                SeriesAnomaly(
                    type="levelShift",
                    start=times[position],
                    end=None,
                    value=value,
                    usual=value - jump,
                    expected=is_expected,
                )
            )
    return sorted(anomalies, key=lambda anomaly: anomaly.start)

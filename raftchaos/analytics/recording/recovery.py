"""Measures how long the traffic stayed affected after each injected fault.

Requests that a fault held up finish after it, and clients retry or work off a backlog. How long that takes depends on
the service. A fixed margin would be too short for some services, and would discard most of the data of the others. A
margin of two minutes would turn faults during 4 % of the time into gaps in 42 % of the minutes.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np

from raftchaos.analytics.recording.faults import TimeRange
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.analytics.results.recorded_metrics import TRAFFIC_METRICS, base_name, with_proxy
from raftchaos.common.schema.fault_type import Storage

MAX_RECOVERY_SECONDS: Final = 300
"""A change that outlasts its fault by this long is the service's new state, which the analyses must show."""
_BASELINE_SECONDS: Final = 600
_REPORTING_DELAY_SECONDS: Final = 1.0  # A fault is reported as active just after it has been injected.
_FINEST_STEP: Final = 5  # Shorter steps hold too few requests to compare.
_NORMAL_SECONDS: Final = 15  # The traffic has recovered once its readings have been normal for this long.
_BASELINE_QUANTILES: Final = (0.1, 0.9)
_TOLERANCE_FACTOR: Final = 1.3  # A trend or a season may move a reading this far beyond the baseline's range.
_NEGLIGIBLE_CHANGES: Final = {"latency_p95": 5.0, "error_ratio": 0.01, "requests": 3.0, "oldest_request_seconds": 1.0}
"""The metrics that must return to normal at every proxy, each with a change that does not matter, in its unit."""


class _Recovery(NamedTuple):
    at: float
    is_final: bool
    """Whether later readings cannot change the time."""


class AffectedPeriods:
    """The periods in which injected faults affected the traffic of a recording."""

    def __init__(self, recording: ChaosAnalytics) -> None:
        self.recording = recording
        # Finished measurements are kept, because the per-second data behind them expires after an hour.
        self._recovered_at: dict[Storage | None, dict[TimeRange, float]] = {}

    def measure(self, storage: Storage | None = None) -> list[TimeRange]:
        """Return the sorted, disjoint periods from the start of each fault until the traffic had recovered.

        With `storage`, only the faults that can move it count.
        """
        present = self.recording.present
        faults = self._merged_faults(present, storage)
        next_starts = [*(start for start, _ in faults[1:]), present]
        periods: list[TimeRange] = []
        finished = {}
        sources = self.recording.traffic_sources()
        metrics = [
            "oldest_request_seconds",
            *(with_proxy(name, proxy) for name in TRAFFIC_METRICS for proxy in sources),
        ]
        for fault, next_start in zip(faults, next_starts, strict=False):
            start, end = fault
            recovered_at = self._recovered_at.get(storage, {}).get(fault)
            is_final = recovered_at is not None or present > end + 2 * MAX_RECOVERY_SECONDS
            if end >= present:
                recovered_at = end  # The fault is still active.
            elif recovered_at is None:
                recoveries = [self._return_to_normal(metric, fault, next_start, periods) for metric in metrics]
                recovered_at = max(recovery.at for recovery in recoveries)
                is_final = is_final or all(recovery.is_final for recovery in recoveries)
            if is_final:
                finished[fault] = recovered_at
            periods.append((start, recovered_at))
        self._recovered_at[storage] = finished
        return periods

    def _merged_faults(self, present: float, storage: Storage | None) -> list[TimeRange]:
        merged: list[TimeRange] = []
        for fault_start, end in sorted(self.recording.faults.intervals(present, storage)):
            start = max(0.0, fault_start - _REPORTING_DELAY_SECONDS)
            if merged and start <= merged[-1][1]:
                previous_start, previous_end = merged.pop()
                merged.append((previous_start, max(previous_end, end)))
            elif start < end:
                merged.append((start, end))
        return merged

    def _return_to_normal(
        self, metric: str, fault: TimeRange, observed_until: float, earlier_periods: Sequence[TimeRange]
    ) -> _Recovery:
        """Return when a metric was back in the range that it had before a fault.

        The result is the end of the fault if there is nothing to compare with, or if the change has lasted.
        """
        start, end = fault
        baseline_start = max(0.0, start - _BASELINE_SECONDS)
        step = max(_FINEST_STEP, self.recording.finest_step(max(baseline_start, self.recording.start_time)))
        recent_periods = [period for period in earlier_periods if period[1] > baseline_start]
        deadline = end + MAX_RECOVERY_SECONDS
        series = self.recording.series(
            metric,
            baseline_start,
            min(observed_until, deadline),
            step,
            complete_steps_only=True,
            excluded=[*recent_periods, fault],
        )
        baseline = series.between(baseline_start, start).values
        if np.isnan(baseline).all():
            return _Recovery(end, is_final=True)
        low, high = np.nanquantile(baseline, _BASELINE_QUANTILES)
        name = base_name(metric)
        highest_normal = high * _TOLERANCE_FACTOR + _NEGLIGIBLE_CHANGES[name]
        lowest_normal = low / _TOLERANCE_FACTOR - _NEGLIGIBLE_CHANGES[name] if name == "requests" else 0.0

        afterwards = series.between(end // step * step, deadline)
        recovered_at = end
        normal_seconds = 0
        for time, value in zip(afterwards.times.tolist(), afterwards.values.tolist(), strict=True):
            if lowest_normal <= value <= highest_normal:
                normal_seconds += step
                if normal_seconds >= _NORMAL_SECONDS:
                    return _Recovery(recovered_at, is_final=True)
            elif not np.isnan(value):
                recovered_at = min(time + step, observed_until)
                normal_seconds = 0
        # Once the next fault has begun, no more readings count than those that are still in transit.
        has_all_readings = self.recording.complete_until(step) >= observed_until
        return _Recovery(end if recovered_at > deadline - _NORMAL_SECONDS else recovered_at, is_final=has_all_readings)

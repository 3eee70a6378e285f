"""Percentiles of a probe's response times before, during and after an experiment's faults."""

import math
from collections.abc import Iterable, Sequence
from typing import Final

from raftchaos.cluster.state.runs import Run
from raftchaos.experiments.probe_summaries import ResponseTimePercentiles
from raftchaos.verdicts.evaluation.active_intervals import Interval, merge_intervals

_BEFORE: Final = 0
_DURING: Final = 1
_AFTER: Final = 2


def response_times(
    requests: Iterable[tuple[int, int]], runs: Iterable[Run]
) -> tuple[ResponseTimePercentiles | None, ...]:
    """Return the percentiles of the response times before, during and after the faults, in that order.

    Requests that were sent between two faults belong to none of the three phases.

    Args:
        requests: The start time and the latency of each request, both in milliseconds.
        runs: The runs that injected the faults. Each run's faults were
            active from the timestamp `active_ms` until the timestamp `faults_ended_ms`.
    """
    intervals = merge_intervals((run.active_ms, run.faults_ended_ms) for run in runs if run.active_ms and run.ended_ms)
    latencies_by_phase: tuple[list[int], ...] = [], [], []
    for at_ms, latency_ms in requests:
        phase = _phase_at(at_ms, intervals)
        if phase is not None:
            latencies_by_phase[phase].append(latency_ms)
    return tuple(_percentiles(sorted(latencies)) for latencies in latencies_by_phase)


def _phase_at(at_ms: int, fault_intervals: Sequence[Interval]) -> int | None:
    if not fault_intervals:
        return _BEFORE
    first_start_ms, _ = fault_intervals[0]
    _, last_end_ms = fault_intervals[-1]
    if at_ms < first_start_ms:
        return _BEFORE
    if at_ms >= last_end_ms:
        return _AFTER
    if any(active_from_ms <= at_ms < active_until_ms for active_from_ms, active_until_ms in fault_intervals):
        return _DURING
    return None


def _percentiles(sorted_latencies: Sequence[int]) -> ResponseTimePercentiles | None:
    """Return the nearest-rank p50, p95 and p99, or None if there are no latencies above 0.

    All latencies are 0 for probes that take no measurable time, such as health probes.
    """
    if not sorted_latencies or not sorted_latencies[-1]:
        return None
    ranks = (math.ceil(len(sorted_latencies) * percent / 100) for percent in (50, 95, 99))
    return ResponseTimePercentiles(*(sorted_latencies[rank - 1] for rank in ranks))

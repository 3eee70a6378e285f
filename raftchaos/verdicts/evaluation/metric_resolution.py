"""The limits of what a query of metrics can show, given its timing. A dry run and a verdict use the same rules.

`raftchaos.probes.results.metric_timing` defines the terms. Times are in milliseconds.
"""

from math import ceil
from typing import Final

from raftchaos.experiments.reasons.observations import MetricsTooSparse, WindowTooLong
from raftchaos.probes.results.metric_timing import QueryTiming
from raftchaos.probes.spec.resolved import ResolvedProbe

TIMING_TOLERANCE_MS: Final = 1_000
"""The error of a time that is converted from the monitoring server's clock, or taken from the replicated log."""
ONE_SHOT_OBSERVATION_MS: Final = 10_000
"""For how long after its run a one-shot fault, such as a kill, must be observed."""
MIN_GAUGE_OUTAGE_SAMPLES: Final = 2
"""A single bad sample of a gauge says nothing about the length of an outage."""

MAX_WINDOW_PER_FAULT: Final = 10
"""How many times longer than the faults a window may be.

A total outage then moves a ratio by at least a tenth, which is more than the usual limits on errors allow.
"""


def sampling_interval_ms(probe: ResolvedProbe, timing: QueryTiming) -> int:
    """Return the time between two values that the probe sees."""
    return max(timing.interval_ms, round(1000 * probe.interval_seconds))


def is_outage(probe: ResolvedProbe, timing: QueryTiming, first_to_last_ms: int) -> bool:
    """Return whether consecutive values that are out of range describe more time than the probe tolerates.

    A value with a window describes that whole window. The query has averaged already, so one value can be enough.
    """
    return first_to_last_ms + timing.window_ms > 1000 * probe.max_outage_seconds


def find_coarseness(
    probe: ResolvedProbe, timing: QueryTiming, faults_ms: int
) -> MetricsTooSparse | WindowTooLong | None:
    """Return why the query cannot show that a service survives faults that are active for `faults_ms`, or None."""
    interval_ms = sampling_interval_ms(probe, timing)
    unobserved_ms = interval_ms - timing.covered_ms
    if unobserved_ms > max(1000 * probe.max_outage_seconds, TIMING_TOLERANCE_MS):
        return MetricsTooSparse(probe.name, interval_ms, unobserved_ms, probe.max_outage_seconds)
    min_faults_ms = timing.window_ms // MAX_WINDOW_PER_FAULT
    if faults_ms + TIMING_TOLERANCE_MS < min_faults_ms:
        return WindowTooLong(probe.name, timing.window_ms, faults_ms, min_faults_ms)
    return None


def max_abort_delay_ms(probe: ResolvedProbe, timing: QueryTiming) -> int:
    """Return the longest time from the moment at which a service breaks the query's limit until the step is ended."""
    interval_ms = sampling_interval_ms(probe, timing)
    unproven_ms = 1000 * probe.max_outage_seconds - timing.window_ms
    further_samples = 0 if unproven_ms < 0 else unproven_ms // interval_ms + 1
    further_samples = max(further_samples, early_breach_samples(probe, timing) - 1)
    return timing.delay_ms + round(1000 * probe.interval_seconds) + further_samples * interval_ms


def early_breach_samples(probe: ResolvedProbe, timing: QueryTiming) -> int:
    """Return how many consecutive bad samples are needed to end a step early.

    `failureThreshold` counts checks. If samples are rarer than checks, fewer of them take the same time, and waiting
    for more would only prolong the outage. The samples of a query with a window overlap, so they confirm little.
    """
    if timing.window_ms:
        return 1
    threshold_ms = (probe.failure_threshold - 1) * 1000 * probe.interval_seconds
    return max(MIN_GAUGE_OUTAGE_SAMPLES, 1 + ceil(threshold_ms / sampling_interval_ms(probe, timing)))

"""Detect a service that fails at regular intervals, with or without faults.

A short healthy period before the faults cannot rule out periodic outages, because it may fall between two outages. If
the outages continue at the same intervals after the last fault, however, the faults did not cause them.
"""

from collections.abc import Sequence
from itertools import groupby, pairwise
from typing import Final, NamedTuple

from raftchaos.verdicts.evaluation.window_stats import Measurement

_MAX_PERIOD_RATIO: Final = 1.25
"""Outages count as periodic if the longest gap between their starts is at most this multiple of the shortest gap."""
_MIN_OUTAGES_AFTER_FAULTS: Final = 2
"""The number of outages after the last fault that are needed to show that the faults were not the cause.

A single outage may still be an aftereffect of the faults.
"""


class Periodicity(NamedTuple):
    """A pattern of outages at regular intervals."""

    period_ms: int
    next_outage_by_ms: int
    """The latest time at which the next outage begins if the pattern continues."""
    continues_without_faults: bool
    """Whether the pattern has continued after the last fault."""


def detect_periodicity(measurements: Sequence[Measurement], faults_ended_ms: int) -> Periodicity | None:
    """Return the periodic pattern of the outages, or None if there is none.

    The outages do not count as periodic if the healthy time before the first outage was clearly longer than the period.

    Args:
        measurements: The results of one probe (a repeated check of the service), in chronological order.
        faults_ended_ms: The time at which the last fault ended.
    """
    with_requests = (measurement for measurement in measurements if measurement.total)
    groups = groupby(with_requests, lambda measurement: measurement.is_served)
    outage_starts_ms = [next(group).begin_ms for is_served, group in groups if not is_served]
    spacings_ms = [later - earlier for earlier, later in pairwise(outage_starts_ms)]
    if not spacings_ms or outage_starts_ms[0] > faults_ended_ms:
        return None
    period_ms = min(spacings_ms)
    initially_healthy_ms = outage_starts_ms[0] - measurements[0].begin_ms
    if max(*spacings_ms, initially_healthy_ms) > _MAX_PERIOD_RATIO * period_ms:
        return None
    outages_after_faults = sum(start_ms > faults_ended_ms for start_ms in outage_starts_ms)
    return Periodicity(
        period_ms,
        outage_starts_ms[-1] + int(_MAX_PERIOD_RATIO * period_ms),
        outages_after_faults >= _MIN_OUTAGES_AFTER_FAULTS,
    )

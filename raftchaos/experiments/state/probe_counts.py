"""The counters that summarize a probe's results while faults were active.

A *traffic probe* evaluates observed requests instead of sending its own.

The counters are not defined in `raftchaos.experiments.state.evaluation`, because that module imports
`raftchaos.experiments.reasons`. API clients can thus use the counters without importing that package.
"""

from __future__ import annotations

from raftchaos.common.records.record import Count, Record


class CountsDuringFaults(Record, frozen=True, array_like=True):
    """The results of a probe while faults were active."""

    total: Count = 0
    """The total number of results. For a traffic probe, the total number of requests."""
    failed: Count = 0
    """The number of failed results or requests."""
    outage_ms: Count = 0
    """The longest period in which no request was served."""

    def plus(self, other: CountsDuringFaults) -> CountsDuringFaults:
        """Combine these counts with `other`, by adding the counts and keeping the longer outage."""
        return CountsDuringFaults(
            self.total + other.total, self.failed + other.failed, max(self.outage_ms, other.outage_ms)
        )

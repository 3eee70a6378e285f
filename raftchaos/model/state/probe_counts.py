"""The counters that summarize a probe's results while faults were active.

A *probe* is a repeated check of a service's health. A *traffic probe* evaluates observed requests instead of sending
its own.

The counters are not defined in `raftchaos.model.state.evaluation`, because that module imports
`raftchaos.model.reasons`. API clients can thus use the counters without importing that package.
"""

from __future__ import annotations

from raftchaos.records.record import Count, Record


class CountsUnderFaults(Record, frozen=True, array_like=True):
    """The results of a probe while faults were active."""

    asked: Count = 0
    """The total number of results. For a traffic probe, the total number of requests."""
    bad: Count = 0
    """The number of failed results or requests."""
    outage_ms: Count = 0
    """The longest period in which no request was served."""

    def plus(self, other: CountsUnderFaults) -> CountsUnderFaults:
        """Combine these counts with `other`, by adding the counts and keeping the longer outage."""
        return CountsUnderFaults(self.asked + other.asked, self.bad + other.bad, max(self.outage_ms, other.outage_ms))

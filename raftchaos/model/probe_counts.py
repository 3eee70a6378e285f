"""The counts of a probe under faults. They are separate from `judged`, so that clients need not import all reasons."""

from __future__ import annotations

from raftchaos.records.record import Count, Record


class Under(Record, frozen=True, array_like=True):
    """What a probe has seen while faults were active."""

    asked: Count = 0
    """How many answers there were; of traffic, requests."""
    bad: Count = 0
    outage_ms: Count = 0
    """How long nobody was served at a time, at most."""

    def plus(self, other: Under) -> Under:
        """Both together."""
        return Under(self.asked + other.asked, self.bad + other.bad, max(self.outage_ms, other.outage_ms))

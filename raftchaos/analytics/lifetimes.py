"""Recognizes a series of a query that has gone on under other labels, as when a volume's pod moves to another node.

Prometheus does not link the two series. The only evidence is that one began at about the time when the other ended.
"""

from __future__ import annotations

from typing import Final

from raftchaos.common.records.record import Record

_MAX_OVERLAP_SECONDS: Final = 900.0  # A new pod usually starts before the old one ends.
_MAX_PAUSE_SECONDS: Final = 86_400.0  # A volume may be detached for hours.


class Lifetime(Record, frozen=True):
    """The times of the first and the last reading of a series, in seconds since the epoch."""

    first_at: float
    last_at: float

    @property
    def seconds(self) -> float:
        """The time between the two."""
        return self.last_at - self.first_at

    @property
    def earliest_succession(self) -> float:
        """The time after which a successor begins. Series that began at about the same time do not count."""
        return self.last_at - min(_MAX_OVERLAP_SECONDS, self.seconds / 2)

    def may_continue_as(self, other: Lifetime) -> bool:
        """Return whether another series began at about the end of this one, or soon afterwards."""
        return self.earliest_succession < other.first_at <= self.last_at + _MAX_PAUSE_SECONDS

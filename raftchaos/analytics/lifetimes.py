"""Recognizes a series of a query that has gone on under other labels, as when a volume's pod moves to another node.

Prometheus does not link the two series. The only evidence is that one began at about the time when the other ended.
"""

import math
from collections.abc import Mapping
from typing import Final

from raftchaos.common.records.record import Record
from raftchaos.probes.metrics.queries import PackedSeries, RangeResult

_MAX_OVERLAP_SECONDS: Final = 900.0  # A new pod usually starts before the old one ends.
_MAX_PAUSE_SECONDS: Final = 86_400.0  # A volume may be detached for hours.
_MAX_COMPARED_SERIES: Final = 20  # Each is compared with thousands, and most have changed in the same way.


class Lifetime(Record, frozen=True):
    """The times of the first and the last reading of a series, in seconds since the epoch."""

    first_at: float
    last_at: float

    @property
    def seconds(self) -> float:
        """The time from the first reading to the last."""
        return self.last_at - self.first_at

    @property
    def earliest_succession(self) -> float:
        """The time after which a successor begins. Series that began at about the same time do not count."""
        return self.last_at - min(_MAX_OVERLAP_SECONDS, self.seconds / 2)

    def may_continue_as(self, other: Lifetime) -> bool:
        """Return whether another series began at about the end of this one, or soon afterwards."""
        return self.earliest_succession < other.first_at <= self.last_at + _MAX_PAUSE_SECONDS


def lifetime_in(result: RangeResult, series: PackedSeries) -> Lifetime | None:
    """Return the lifetime of a series within the range of a result, or None if it has no reading there."""
    positions = [position for position, value in enumerate(series.readings()) if not math.isnan(value)]
    if not positions:
        return None
    return Lifetime(result.start + result.step * positions[0], result.start + result.step * positions[-1])


def find_changed_labels(result: RangeResult, end: float) -> list[str]:
    """Return the labels in which series that last until `end` differ from their most similar predecessors."""
    lifetimes = [(series.labels, lifetime) for series in result.series if (lifetime := lifetime_in(result, series))]
    ended = [(labels, lifetime) for labels, lifetime in lifetimes if lifetime.last_at < end]
    present = [(labels, lifetime) for labels, lifetime in lifetimes if lifetime.last_at >= end]
    youngest_first = sorted(present, key=lambda item: item[1].seconds)
    changed_labels: set[str] = set()
    for labels, lifetime in youngest_first[:_MAX_COMPARED_SERIES]:
        differences = [
            _differing_labels(labels, other) for other, earlier in ended if earlier.may_continue_as(lifetime)
        ]
        if differences:
            fewest_differences = min(differences, key=len)
            changed_labels.update(fewest_differences)
    return sorted(changed_labels)


def _differing_labels(first: Mapping[str, str], second: Mapping[str, str]) -> list[str]:
    return [label for label in {*first, *second} if first.get(label) != second.get(label)]

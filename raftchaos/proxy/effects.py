"""What faults have done, as counts by name, and sums of those. Main needs these, but nothing else of the engine."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

Effects = dict[str, int]


def merged(effects: Iterable[Mapping[str, int]]) -> Effects:
    """The sum of several effects."""
    total: Effects = {}
    for effect in effects:
        for name, amount in effect.items():
            total[name] = total.get(name, 0) + amount
    return total

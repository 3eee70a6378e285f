"""What faults have done, as counts by name, and sums of those. Main needs these, but nothing else of the engine."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

Effects = dict[str, int]

SEEN: Final = "seen"
"""How many connections a fault saw in a process where it counted nothing, though it may have in others."""


def merged(effects: Iterable[Mapping[str, int]]) -> Effects:
    """The sum of several effects."""
    total: Effects = {}
    for effect in effects:
        for name, amount in effect.items():
            total[name] = total.get(name, 0) + amount
    return total


def of_all_processes(effects: Iterable[Mapping[str, int]]) -> Effects:
    """The effect of one fault, as a single process would report it."""
    total = merged(effects)
    seen = total.pop(SEEN, 0)
    return {**total, "connections": seen} if seen and not any(total.values()) else total

"""The effects of faults: named counters of what a fault has done.

This module is separate so that the main process can add up effects without importing the rest of the proxy code.
"""

from collections.abc import Iterable, Mapping

Effects = dict[str, int]
"""The counters of one fault by name, such as `delayedMs` or `affected` (the amount of traffic affected)."""


def merge_effects(effects: Iterable[Mapping[str, int]]) -> Effects:
    """Return the sum of several effects, counter by counter."""
    total: Effects = {}
    for effect in effects:
        for name, amount in effect.items():
            total[name] = total.get(name, 0) + amount
    return total


def merge_effects_by_key(sources: Iterable[Mapping[str, Effects]]) -> dict[str, Effects]:
    """Return the sum of the effects of each fault in several tables, by the fault's key."""
    totals: dict[str, Effects] = {}
    for effects_by_key in sources:
        for key, effects in effects_by_key.items():
            totals[key] = merge_effects([totals.get(key, {}), effects])
    return totals

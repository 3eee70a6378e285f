"""Arithmetic on effect counters, which record what a fault did to its targets.

An *effect* maps the names of counters to their values. The counter `touched` says how many things (such as packets or
processes) a fault affected, so it is zero if the fault did nothing.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence


def touched_count(effect: Mapping[str, int]) -> int:
    """Return the counter `touched`. If it is missing, use the largest counter that is not a size or a time."""
    if "touched" in effect:
        return effect["touched"]
    return max((count for name, count in effect.items() if not name.endswith(("bytes", "_ms"))), default=0)


def add(total: dict[str, int], effect: Mapping[str, int]) -> None:
    """Add the counters of one target to the fault's `total` in place, always including `touched`."""
    counters = {**effect, "touched": touched_count(effect)}
    for name, count in counters.items():
        total[name] = total.get(name, 0) + int(count)


def sum_per_fault(
    first: Sequence[Mapping[str, int]], second: Sequence[Mapping[str, int]]
) -> tuple[dict[str, int], ...]:
    """Sum the counters of the same faults over two periods that do not overlap."""
    total: list[dict[str, int]] = [{} for _ in range(max(len(first), len(second)))]
    for effects in (first, second):
        for index, effect in enumerate(effects):
            add(total[index], effect)
    return tuple(total)


def max_per_fault(
    first_snapshot: tuple[dict[str, int], ...], second_snapshot: tuple[dict[str, int], ...]
) -> tuple[dict[str, int], ...]:
    """Merge two snapshots of the same faults' counters. Counters only grow, so the larger value is newer."""
    size = max(len(first_snapshot), len(second_snapshot))
    merged: list[dict[str, int]] = []
    for index in range(size):
        first = first_snapshot[index] if index < len(first_snapshot) else {}
        second = second_snapshot[index] if index < len(second_snapshot) else {}
        merged.append({name: max(first.get(name, 0), second.get(name, 0)) for name in sorted({*first, *second})})
    return tuple(merged)

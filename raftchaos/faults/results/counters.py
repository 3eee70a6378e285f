"""Arithmetic on effect counters, which record what a fault did to its targets.

The counter `affected` says how many things (such as packets or processes) a fault affected, so it is zero if the fault
did nothing.
"""

from collections.abc import Mapping, Sequence
from typing import Final

CLOSED_OTHERS_COUNTER: Final = "closed_others"
"""The connections to other dependencies that the parameter `reconnect` has closed. They do not count as affected."""


def affected_count(effect: Mapping[str, int]) -> int:
    """Return the counter `affected`. If it is missing, return the largest counter that is not a size or a duration."""
    if "affected" in effect:
        return effect["affected"]
    return max((count for name, count in effect.items() if not name.endswith(("bytes", "_ms"))), default=0)


def add(total: dict[str, int], effect: Mapping[str, int]) -> None:
    """Add the counters of one target to the fault's `total` in place, always including `affected`."""
    counters = {**effect, "affected": affected_count(effect)}
    for name, count in counters.items():
        total[name] = total.get(name, 0) + int(count)


def sum_per_fault(
    first: Sequence[Mapping[str, int]], second: Sequence[Mapping[str, int]]
) -> tuple[dict[str, int], ...]:
    """Add two sequences of effects element by element.

    Each sequence has one effect per fault, in the same order. The two must cover periods that do not overlap.
    """
    totals: list[dict[str, int]] = [{} for _ in range(max(len(first), len(second)))]
    for effects in (first, second):
        for index, effect in enumerate(effects):
            add(totals[index], effect)
    return tuple(totals)


def max_per_fault(
    first_snapshot: tuple[dict[str, int], ...], second_snapshot: tuple[dict[str, int], ...]
) -> tuple[dict[str, int], ...]:
    """Merge two snapshots, each of which has one effect per fault, by taking the maximum of each counter.

    Counters only grow, so the larger value is the more recent one.
    """
    fault_count = max(len(first_snapshot), len(second_snapshot))
    merged: list[dict[str, int]] = []
    for index in range(fault_count):
        first = first_snapshot[index] if index < len(first_snapshot) else {}
        second = second_snapshot[index] if index < len(second_snapshot) else {}
        merged.append({name: max(first.get(name, 0), second.get(name, 0)) for name in sorted({*first, *second})})
    return tuple(merged)

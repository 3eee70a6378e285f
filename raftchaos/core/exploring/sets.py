"""Operations on sets of faults, and the search space that all endpoints share.

A fault is an index into `Exploration.candidates`, and a set of faults is a sorted tuple of such indexes.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from itertools import combinations

from raftchaos.model.weak_spots import RISK, Exploration, Faults


def parts(faults: Faults, max_size: int) -> Iterator[Faults]:
    """Yield all subsets of 1 to `max_size` faults, smallest first."""
    for size in range(1, min(max_size, len(faults)) + 1):
        yield from combinations(faults, size)


def within(faults: Faults, superset: Collection[int]) -> bool:
    """Return whether `superset` contains all of `faults`."""
    return all(fault in superset for fault in faults)


def plus(faults: Faults, fault: int) -> Faults:
    """Return the set with `fault` added."""
    return tuple(sorted((*faults, fault)))


def minus(faults: Faults, fault: int | None) -> Faults:
    """Return the set with `fault` removed."""
    return tuple(other for other in faults if other != fault)


class Bans:
    """A collection of fault sets, indexed to find quickly whether another set contains one of them."""

    def __init__(self, sets: Iterable[Faults] = ()) -> None:
        self.sets: list[Faults] = []
        self._with: dict[int, list[frozenset[int]]] = {}
        for faults in sets:
            self.add(faults)

    def add(self, faults: Faults) -> None:
        """Add a set to the index."""
        self.sets.append(faults)
        for fault in faults:
            self._with.setdefault(fault, []).append(frozenset(faults) - {fault})

    def completes(self, faults: Faults, fault: int) -> bool:
        """Return whether `faults` plus `fault` contains an indexed set that includes `fault`."""
        return any(remainder.issubset(faults) for remainder in self._with.get(fault, ()))

    def hit(self, faults: Faults) -> bool:
        """Return whether `faults` contains an indexed set."""
        return any(self.completes(faults, fault) for fault in faults if fault in self._with)


class Field:
    """The candidate faults, and the sets that are settled for all endpoints."""

    def __init__(self, exploration: Exploration) -> None:
        self.exploration = exploration
        self.proxy = [candidate.proxy for candidate in exploration.candidates]
        """The proxy of each fault."""
        self.at: dict[str, list[int]] = {}
        """The faults of each proxy."""
        for fault, proxy in enumerate(self.proxy):
            self.at.setdefault(proxy, []).append(fault)
        self.everybody = frozenset(
            fault for fault, candidate in enumerate(exploration.candidates) if candidate.everybody
        )
        """The faults that cannot be limited to single requests."""
        self.broken = Bans(exploration.known)
        """The weak spots, whether found by the search or accepted by the document."""
        self.odd = Bans()
        """The sets that are confirmed to cause suspicious responses."""
        fault_count = len(self.proxy)
        pair_count = (fault_count**2 - sum(len(faults) ** 2 for faults in self.at.values())) // 2
        self.goal = (fault_count + (pair_count if exploration.at_once > 1 else 0)) / RISK
        """The e-value that proves that a set holds, with a Bonferroni correction for all single faults and pairs."""

    def turn_of(self, faults: Faults) -> int | None:
        """Return the global fault in a set, or None if it has none."""
        return next((fault for fault in faults if fault in self.everybody), None) if self.everybody else None

    def fits(self, faults: Faults, fault: int) -> bool:
        """Return whether `fault` can join a set, which may have one fault per proxy and one global fault."""
        if fault in self.everybody and self.turn_of(faults) is not None:
            return False
        return all(self.proxy[other] != self.proxy[fault] for other in faults)

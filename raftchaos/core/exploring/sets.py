"""Sets of faults: what they consist of, and which must not be drawn."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from itertools import combinations

from raftchaos.model.weak_spots import RISK, Exploration, Faults


def parts(faults: Faults, largest: int) -> Iterator[Faults]:
    """All sets within this one of 1 to `largest` faults, the smaller ones first."""
    for size in range(1, min(largest, len(faults)) + 1):
        yield from combinations(faults, size)


def within(part: Faults, whole: Collection[int]) -> bool:
    """Whether the second has all faults of the first."""
    return all(fault in whole for fault in part)


def plus(faults: Faults, fault: int) -> Faults:
    """The set with one more."""
    return tuple(sorted((*faults, fault)))


def minus(faults: Faults, fault: int | None) -> Faults:
    """The set without this one."""
    return tuple(one for one in faults if one != fault)


class Bans:
    """Sets that no other may contain."""

    def __init__(self, sets: Iterable[Faults] = ()) -> None:
        self.sets: list[Faults] = []
        self._with: dict[int, list[frozenset[int]]] = {}
        for faults in sets:
            self.add(faults)

    def add(self, faults: Faults) -> None:
        """Ban one more."""
        self.sets.append(faults)
        for fault in faults:
            self._with.setdefault(fault, []).append(frozenset(faults) - {fault})

    def completes(self, faults: Faults, fault: int) -> bool:
        """Whether these with one more contain a banned set that has this one."""
        return any(rest.issubset(faults) for rest in self._with.get(fault, ()))

    def hit(self, faults: Faults) -> bool:
        """Whether these contain a banned set."""
        return any(self.completes(faults, fault) for fault in faults if fault in self._with)


class Field:
    """What all endpoints share: the candidates, and the sets that are settled for all."""

    def __init__(self, exploration: Exploration) -> None:
        self.exploration = exploration
        self.proxy = [candidate.proxy for candidate in exploration.candidates]
        """Of each fault."""
        self.at: dict[str, list[int]] = {}
        """The faults of each proxy."""
        for fault, proxy in enumerate(self.proxy):
            self.at.setdefault(proxy, []).append(fault)
        self.everybody = frozenset(fault for fault, one in enumerate(exploration.candidates) if one.everybody)
        self.broken = Bans(exploration.known)
        self.odd = Bans()
        """Sets whose responses look like errors."""
        count = len(self.proxy)
        pairs = (count**2 - sum(len(faults) ** 2 for faults in self.at.values())) // 2
        self.goal = (count + (pairs if exploration.at_once > 1 else 0)) / RISK
        """The money that proves that a set holds: all cells share the risk."""

    def turn_of(self, faults: Faults) -> int | None:
        """The fault among these that everybody has to get."""
        return next((fault for fault in faults if fault in self.everybody), None) if self.everybody else None

    def fits(self, faults: Faults, fault: int) -> bool:
        """Whether one request can have these and one more."""
        if fault in self.everybody and self.turn_of(faults) is not None:
            return False
        return all(self.proxy[one] != self.proxy[fault] for one in faults)

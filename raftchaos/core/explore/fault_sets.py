"""Operations on sets of faults, and the space of sets in which raftchaos searches for weak spots.

A *weak spot* is a minimal set of faults that breaks a service. `Exploration` holds the settings of the search. A fault
is an index into `Exploration.candidates`, and a set of faults is a sorted tuple of such indexes. Each fault is injected
by one proxy. A *global fault* cannot be limited to single requests, so it affects all of them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from itertools import combinations

from raftchaos.model.explore.findings import ALPHA, Exploration, FaultSet


def subsets(faults: FaultSet, max_size: int) -> Iterator[FaultSet]:
    """Yield all subsets of 1 to `max_size` faults, smallest first."""
    for size in range(1, min(max_size, len(faults)) + 1):
        yield from combinations(faults, size)


def is_subset(faults: FaultSet, superset: Collection[int]) -> bool:
    """Return whether `superset` contains all of `faults`."""
    return all(fault in superset for fault in faults)


def with_fault(faults: FaultSet, fault: int) -> FaultSet:
    """Return the set with `fault` added."""
    return tuple(sorted((*faults, fault)))


def without_fault(faults: FaultSet, fault: int | None) -> FaultSet:
    """Return the set with `fault` removed."""
    return tuple(other for other in faults if other != fault)


class FaultSetIndex:
    """A collection of fault sets that can quickly tell whether any of them is a subset of a given set."""

    def __init__(self, sets: Iterable[FaultSet] = ()) -> None:
        self.sets: list[FaultSet] = []
        # For each fault, the indexed sets that include it, each with that fault removed.
        self._remainders_by_fault: dict[int, list[frozenset[int]]] = {}
        for faults in sets:
            self.add(faults)

    def add(self, faults: FaultSet) -> None:
        """Add a set to the index."""
        self.sets.append(faults)
        for fault in faults:
            self._remainders_by_fault.setdefault(fault, []).append(frozenset(faults) - {fault})

    def matches_with(self, faults: FaultSet, fault: int) -> bool:
        """Return whether adding `fault` to `faults` would complete an indexed set that includes `fault`."""
        return any(remainder.issubset(faults) for remainder in self._remainders_by_fault.get(fault, ()))

    def matches(self, faults: FaultSet) -> bool:
        """Return whether any indexed set is a subset of `faults`."""
        return any(self.matches_with(faults, fault) for fault in faults if fault in self._remainders_by_fault)


class SearchSpace:
    """The candidate faults, and the results that apply to all HTTP endpoints of the service."""

    def __init__(self, exploration: Exploration) -> None:
        self.exploration = exploration
        self.proxy_by_fault = [candidate.proxy for candidate in exploration.candidates]
        """The proxy of each fault."""
        self.faults_by_proxy: dict[str, list[int]] = {}
        """The faults of each proxy."""
        for fault, proxy in enumerate(self.proxy_by_fault):
            self.faults_by_proxy.setdefault(proxy, []).append(fault)
        self.global_faults = frozenset(
            fault
            for fault, candidate in enumerate(exploration.candidates)
            if candidate.everybody  # `everybody` is true for a global fault.
        )
        """The faults that cannot be limited to single requests."""
        self.weak_spots = FaultSetIndex(exploration.known)
        """The sets that break the service, whether found by the search or listed as known in the experiment."""
        self.suspicious_sets = FaultSetIndex()
        """The sets that are confirmed to cause responses that look like errors."""
        fault_count = len(self.proxy_by_fault)
        pair_count = (fault_count**2 - sum(len(faults) ** 2 for faults in self.faults_by_proxy.values())) // 2
        self.hold_threshold = (fault_count + (pair_count if exploration.at_once > 1 else 0)) / ALPHA
        """The e-value (a measure of statistical evidence) at which a set is proven harmless.

        It includes a Bonferroni correction for testing all single faults and pairs. Pairs count only if
        `exploration.at_once`, the maximum size of a weak spot, is above 1.
        """

    def global_fault_in(self, faults: FaultSet) -> int | None:
        """Return the global fault in a set, or None if it has none."""
        return next((fault for fault in faults if fault in self.global_faults), None) if self.global_faults else None

    def can_add(self, faults: FaultSet, fault: int) -> bool:
        """Return whether `fault` can be added to `faults`.

        A set may have at most one fault per proxy, and at most one global fault.
        """
        if fault in self.global_faults and self.global_fault_in(faults) is not None:
            return False
        return all(self.proxy_by_fault[other] != self.proxy_by_fault[fault] for other in faults)

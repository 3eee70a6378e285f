"""The search for the minimal sets of faults under which something fails.

Sets are tried in order of size, and a set is tried only if all of its subsets have passed, as in the Apriori algorithm.
The search also applies the *dynamic reduction* of Filibuster (Meiklejohn et al., SoCC 2021): if a request passes under
some faults without reaching a dependency, a further fault at that dependency cannot change the outcome.

The search has no state. Its caller runs the sets that it returns as untried, and calls it again with their results.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import combinations

FaultSet = tuple[str, ...]
"""The names of some faults, in the order in which the search was given them."""


@dataclass(frozen=True)
class SetResult:
    """The result of running under a set of faults."""

    passed: bool
    reached_dependencies: frozenset[str]


@dataclass
class SearchState:
    """The conclusions from the results so far, smallest sets first. The search has ended if nothing is untried."""

    failing: list[FaultSet] = field(default_factory=list)
    """The minimal failing sets."""
    untried: list[FaultSet] = field(default_factory=list)
    """The sets that can be run next, in any order."""


def search_minimal_sets(
    dependency_by_fault: Mapping[str, str],
    results: Mapping[FaultSet, SetResult],
    max_size: int,
) -> SearchState:
    """Return the minimal failing sets that `results` show, and the sets that remain to be tried.

    Args:
        dependency_by_fault: The faults by name, each with its dependency. No set has two faults at one dependency.
        results: The results so far. They must include the empty set, which has passed.
        max_size: The largest number of faults in a set.
    """
    state = SearchState()
    reached_by_passing_set: dict[FaultSet, frozenset[str]] = {(): results[()].reached_dependencies}
    for size in range(1, max_size + 1):
        for faults in combinations(dependency_by_fault, size):
            subset_without = {
                dependency_by_fault[omitted]: tuple(fault for fault in faults if fault != omitted) for omitted in faults
            }
            if len(subset_without) < size:
                continue
            if not all(subset in reached_by_passing_set for subset in subset_without.values()):
                continue
            equivalent_subsets = [
                subset
                for dependency, subset in subset_without.items()
                if dependency not in reached_by_passing_set[subset]
            ]
            if equivalent_subsets:
                reached_by_passing_set[faults] = reached_by_passing_set[equivalent_subsets[0]]
            elif faults not in results:
                state.untried.append(faults)
            elif results[faults].passed:
                reached_by_passing_set[faults] = results[faults].reached_dependencies
            else:
                state.failing.append(faults)
    return state

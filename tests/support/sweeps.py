"""Split a sweep over many simulated cases between `make test` and the full tier."""

from collections.abc import Collection, Iterable

import pytest


def sweep[Case](cases: Iterable[Case], *, quick: Collection[Case]) -> list[object]:
    """Return the values for `pytest.mark.parametrize`, with the marker `simulation` on all but the quick cases.

    Args:
        cases: The values of a single argument, such as seeds, or tuples with the values of several arguments.
        quick: The cases that `make test` runs. Choose a few that together reach the lines that the whole sweep reaches.

    Raises:
        ValueError: A quick case is not among the cases.
    """
    all_cases = list(cases)
    if unknown := [case for case in quick if case not in all_cases]:
        raise ValueError(f"the quick cases {unknown} are not part of the sweep; remove them or correct their names")
    return [case if case in quick else _slow(case) for case in all_cases]


def _slow(case: object) -> object:
    values = case if isinstance(case, tuple) else (case,)
    return pytest.param(*values, marks=pytest.mark.simulation)

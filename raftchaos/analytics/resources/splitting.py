"""Divides the series of a query into parts, by a binary decision tree over the characters of their labels.

Each decision is a regular expression, which one branch must match and the other must not. So every series belongs to
exactly one part, also a series that appears only later. Lists of values would miss those, and outgrow a query.
"""

from __future__ import annotations

import string
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

Labels = Mapping[str, str]

_BOUNDARIES: Final = sorted(string.digits + string.ascii_letters)
"""The characters at which a range may end. They need no escaping."""
_MIN_BRANCH_SHARE: Final = 1 / 3
"""The first decision that leaves this much to each branch is taken. The best one would change with every new series."""


class _Decision(NamedTuple):
    """Whether the character at a position of a label's value is in the range from "0" to `last`."""

    label: str
    position: int
    last: str

    def matches(self, labels: Labels) -> bool:
        return "0" <= labels.get(self.label, "")[self.position : self.position + 1] <= self.last

    def matcher(self, operator: str) -> str:
        return f'{self.label}{operator}".{{{self.position}}}[0-{self.last}].*"'


def split(series: Sequence[Labels], max_size: int) -> list[tuple[str, ...]] | None:
    """Return the PromQL matchers of each part, or None if the labels do not tell enough of the series apart.

    If there are at most `max_size` series, they form one part without matchers.
    """
    if len(series) <= max_size:
        return [()]
    decision = _choose_decision(series)
    if decision is None:
        return None
    matching = split([labels for labels in series if decision.matches(labels)], max_size)
    others = split([labels for labels in series if not decision.matches(labels)], max_size)
    if matching is None or others is None:
        return None
    parts = [(decision.matcher("=~"), *part) for part in matching]
    return parts + [(decision.matcher("!~"), *part) for part in others]


def _choose_decision(series: Sequence[Labels]) -> _Decision | None:
    best = None
    best_size = 0
    for decision, match_count in _decisions(series):
        smaller_size = min(match_count, len(series) - match_count)
        if smaller_size >= _MIN_BRANCH_SHARE * len(series):
            return decision
        if smaller_size > best_size:
            best = decision
            best_size = smaller_size
    return best


def _decisions(series: Sequence[Labels]) -> Iterator[tuple[_Decision, int]]:
    """Yield the possible decisions in a fixed order, each with the number of series that match it."""
    for label in sorted({label for labels in series for label in labels}):
        values = [labels.get(label, "") for labels in series]
        for position in range(max(map(len, values))):
            character_counts = Counter(value[position : position + 1] for value in values)
            for last in _BOUNDARIES:
                match_count = sum(count for character, count in character_counts.items() if "0" <= character <= last)
                yield _Decision(label, position, last), match_count

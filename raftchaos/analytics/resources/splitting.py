"""Divides the series of a query into parts, by a binary decision tree over the characters of their labels.

Each decision is a regular expression, which one branch must match and the other must not. So every series belongs to
exactly one part, also a series that appears only later. Lists of values would miss those, and outgrow a query.

A changed query loses its readings and its warnings, so a tree keeps its decisions, and only grows at its leaves.

The matchers of a part go into every selector of its query, so that Prometheus reads each series only once.
"""

import re
import string
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

Labels = Mapping[str, str]
Part = tuple[str, ...]
"""The PromQL matchers that select a part, one for each decision from the root of the tree."""

_MATCHER: Final = re.compile(r'(?P<label>\w+)[=!]~"\.\{(?P<position>\d+)\}\[0-(?P<last>\w)\]\.\*"')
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


def split(series: Sequence[Labels], max_size: int, earlier: Sequence[Part] = ()) -> list[Part] | None:
    """Return the parts, or None if the labels do not tell enough of the series apart.

    The decisions of the `earlier` parts stay, even if a part is now empty. Without any, at most `max_size` series form
    one part that has no matchers.
    """
    earlier_matcher = next((part[0] for part in earlier if part), None)
    if earlier_matcher is None and len(series) <= max_size:
        return [()]
    decision = _choose_decision(series) if earlier_matcher is None else _decision_of(earlier_matcher)
    if decision is None:
        return None
    parts = []
    for matcher in (decision.matcher("=~"), decision.matcher("!~")):
        earlier_in_branch = [part[1:] for part in earlier if part[:1] == (matcher,)]
        branch = split(select(series, (matcher,)), max_size, earlier_in_branch)
        if branch is None:
            return None
        parts += [(matcher, *part) for part in branch]
    return parts


def select(series: Sequence[Labels], part: Part) -> Sequence[Labels]:
    """Return the series that belong to a part."""
    for matcher in part:
        decision = _decision_of(matcher)
        must_match = matcher == decision.matcher("=~")
        series = [labels for labels in series if decision.matches(labels) == must_match]
    return series


def part_of(query: str) -> Part:
    """Return the matchers of `split` that were added to a query."""
    return tuple(dict.fromkeys(match[0] for match in _MATCHER.finditer(query)))


def _decision_of(matcher: str) -> _Decision:
    (match,) = _MATCHER.finditer(matcher)
    return _Decision(match["label"], int(match["position"]), match["last"])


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

"""Derives the unit of a query from the names of its metrics, by Prometheus' conventions for naming them.

A wrong unit is worse than none, so a query that does anything unknown with its values has none.
"""

import functools
from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Final

from raftchaos.analytics.spec.objective import Objective, PrometheusSource
from raftchaos.common import limits
from raftchaos.probes.metrics.promql import PromQlError, Selector, find_selectors, tokenize

_UNIT_BY_SUFFIX: Final[Mapping[str, str]] = {
    "seconds": "s",
    "milliseconds": "ms",
    "ms": "ms",
    "bytes": "bytes",
    "ratio": "ratio",
    "percent": "%",
}
_RATE_UNITS: Final = {"": "per second", "bytes": "bytes per second"}
_ACCUMULATING_SUFFIXES: Final = ("total", "sum", "bucket")
_FUNCTIONS_THAT_KEEP_UNITS: Final = frozenset(
    {
        *("sum", "avg", "min", "max", "abs", "topk", "bottomk", "quantile", "histogram_quantile"),
        *("clamp", "clamp_min", "clamp_max", "vector", "rate", "irate", "increase", "delta"),
        *("avg_over_time", "min_over_time", "max_over_time", "last_over_time", "quantile_over_time"),
        *("by", "without", "on", "ignoring", "group_left", "group_right", "and", "or", "unless"),
    }
)
"""These, and the keywords that a parenthesis can follow."""


def unit_of_objective(objective: Objective) -> str:
    """Return the unit of an objective's values, as in `Decomposition`, or an empty string if it is unknown."""
    if objective.is_countdown:
        return "days"
    if objective.unit is not None:
        return objective.unit
    if objective.maximum == 1:
        return "ratio"
    return _unit_of_query(objective.source.query) if isinstance(objective.source, PrometheusSource) else ""


@functools.lru_cache(limits.MAX_CLUSTER_OBJECTIVES)
def _unit_of_query(query: str) -> str:
    tokens = list(tokenize(query))
    words = [token.text.lower() for token in tokens]
    functions = {name.text.lower() for name, after in pairwise(tokens) if name.kind == "name" and after.text == "("}
    if functions - _FUNCTIONS_THAT_KEEP_UNITS or {"bool", "count", "^", "%"} & set(words):
        return ""
    factors = [words[max(0, index - 1) : index + 2] for index, word in enumerate(words) if word == "*"]
    is_percentage = len(factors) == 1 and "100" in factors[0]
    if factors and not is_percentage:
        return ""
    divisions = [token.position for token in tokens if token.text == "/"]
    try:
        if not divisions:
            unit = _unit_of_selectors(find_selectors(query), is_quantile="histogram_quantile" in functions)
        elif len(divisions) == 1:
            unit = _unit_of_quotient(query, divisions[0])
        else:
            return ""
    except PromQlError:
        return ""
    if is_percentage:
        return "%" if unit == "ratio" else ""
    return unit


def _unit_of_selectors(selectors: Sequence[Selector], *, is_quantile: bool = False) -> str:
    """Return the unit that all selectors share."""
    units = set()
    for selector in selectors:
        unit = _unit_in_name(selector.name)
        if not is_quantile:
            unit = "" if selector.name.endswith("_bucket") else unit  # A bucket counts events.
            unit = _RATE_UNITS.get(unit, "") if selector.function in ("rate", "irate") else unit
        units.add(unit)
    return units.pop() if len(units) == 1 else ""


def _unit_of_quotient(query: str, slash_position: int) -> str:
    """Return the unit of a mean, as in `a_seconds_sum / a_seconds_count`, or of a share of bytes or of events."""
    selectors = find_selectors(query)
    numerator = [selector for selector in selectors if selector.name in _names_in(query[:slash_position])]
    denominator = [selector for selector in selectors if selector.name in _names_in(query[slash_position:])]
    if not numerator or not denominator:
        return ""
    if len(selectors) == 2 and numerator[0].name.removesuffix("_sum") + "_count" == denominator[0].name:
        return _unit_in_name(numerator[0].name)
    are_bytes = all(_unit_in_name(selector.name) == "bytes" for selector in selectors)
    are_events = all(map(_counts_events, selectors))
    return "ratio" if (are_bytes or are_events) and len({selector.function for selector in selectors}) == 1 else ""


def _counts_events(selector: Selector) -> bool:
    return selector.is_counter_rate and (selector.name.endswith("_bucket") or not _unit_in_name(selector.name))


def _names_in(text: str) -> set[str]:
    return {token.text for token in tokenize(text) if token.kind == "name"}


def _unit_in_name(name: str) -> str:
    words = name.lower().split("_")
    if len(words) > 1 and words[-1] in _ACCUMULATING_SUFFIXES:
        words.pop()
    return _UNIT_BY_SUFFIX.get(words[-1], "")

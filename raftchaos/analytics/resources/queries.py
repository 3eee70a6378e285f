"""The PromQL of an entry of the catalog.

An entry names only a usage and a capacity, and one template makes the query. So every entry drops the labels that would
cut a history, and the capacities that stand for none.
"""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.analytics.resources.catalog import ResourceEntry
from raftchaos.analytics.spec.objective import DAY_SECONDS
from raftchaos.probes.metrics.promql import add_matchers, find_selectors

_UNLIMITED: Final = "1e18"
"""A capacity of this size stands for none, as the largest 64-bit integer does in Linux. So do 0 and -1."""
_LAST_KNOWN_RANGES: Final = ("[15m:15s]", "[15d:15m]")
"""The subqueries for a last value, finest first. The second covers the history that a peer reads."""


def objective_query(entry: ResourceEntry, matchers: Sequence[str] = ()) -> str:
    """Return the query for the used share, or the days left, of each resource that has a limit.

    A resource whose target fails is NaN, which tells it from one that has been removed. A range in the query could also
    tell a full MySQL from a removed one. But it would be read every 15 seconds, and would extend each fault by its
    length. With NaN, the analyst has the last value, and a restart finds it in the history.

    Args:
        matchers: Label matchers such as `pod=~"a.*"`, which select a part of the resources.

    Raises:
        PromQlError: An expression of the entry cannot be read.
    """
    query = _value_query(entry)
    if entry.failing is not None:
        query += f" or max by ({', '.join(entry.labels)}) ({entry.failing}) * NaN"
    return add_matchers(query, matchers)


def last_known_query(entry: ResourceEntry) -> str:
    """Return the query for what the resources whose targets fail last reported. The entry must have `failing`."""

    def last_known(expression: str | None) -> str | None:
        if expression is None or not find_selectors(expression):
            return expression
        return " or ".join(f"last_over_time(({expression}){span})" for span in _LAST_KNOWN_RANGES)

    earlier = replace(
        entry, used=last_known(entry.used), capacity=last_known(entry.capacity), expires=last_known(entry.expires)
    )
    labels = ", ".join(entry.labels)
    return f"({_value_query(earlier)}) and on ({labels}) ({entry.failing}) unless ({_value_query(entry)})"


def _value_query(entry: ResourceEntry) -> str:
    labels = ", ".join(entry.labels)
    if entry.expires is not None:
        return f"(min by ({labels}) (({entry.expires}) > 0) - time()) / {DAY_SECONDS}"
    if entry.capacity is not None and find_selectors(entry.capacity):
        return f"max by ({labels}) ({entry.used}) / (max by ({labels}) ({entry.capacity}) > 0 < {_UNLIMITED})"
    return f"max by ({labels}) ({entry.used}) / ({entry.capacity})"


def count_query(entry: ResourceEntry) -> str:
    """Return the query for the number of resources, with or without a limit. It has no series if there are none."""
    return f"count(count by ({', '.join(entry.labels)}) ({entry.expires or entry.used}))"

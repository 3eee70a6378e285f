"""The PromQL of an entry of the catalog."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftchaos.analytics.resources.catalog import ResourceEntry
from raftchaos.analytics.spec.objective import DAY_SECONDS
from raftchaos.probes.metrics.promql import add_matchers, find_selectors

_UNLIMITED: Final = "1e18"
"""A capacity of this size stands for none, as the largest 64-bit integer does in Linux. So do 0 and -1."""


def objective_query(entry: ResourceEntry, matchers: Sequence[str] = ()) -> str:
    """Return the query for the used share, or the days left, of each resource that has a limit.

    Args:
        matchers: Label matchers such as `pod=~"a.*"`, which select a part of the resources.

    Raises:
        PromQlError: An expression of the entry cannot be read.
    """
    labels = ", ".join(entry.labels)
    if entry.expires is not None:
        query = f"(min by ({labels}) (({entry.expires}) > 0) - time()) / {DAY_SECONDS}"
    elif entry.capacity is not None and find_selectors(entry.capacity):
        query = f"max by ({labels}) ({entry.used}) / (max by ({labels}) ({entry.capacity}) > 0 < {_UNLIMITED})"
    else:
        query = f"max by ({labels}) ({entry.used}) / ({entry.capacity})"
    return add_matchers(query, matchers)


def count_query(entry: ResourceEntry) -> str:
    """Return the query for the number of resources, with or without a limit. It has no series if there are none."""
    return f"count(count by ({', '.join(entry.labels)}) ({entry.expires or entry.used}))"

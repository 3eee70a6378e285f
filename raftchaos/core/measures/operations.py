"""The commands and queries that clients of databases and brokers sent, by proxy and name: how many, how they ended."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated, Final, NamedTuple

from msgspec import Meta

from raftchaos import limits
from raftchaos.core.measures.histogram import COUNT_MOST, LogHistogram
from raftchaos.model.api.faults import OperationView

REST: Final = "other"
"""Proxy and name of all operations that have no room of their own."""

_Count = Annotated[int, Meta(ge=0, le=COUNT_MOST)]
_Name = Annotated[str, Meta(max_length=limits.EVENT_NAME)]


class Operation(NamedTuple):
    """All commands or queries of one name on one proxy."""

    proxy: _Name
    name: _Name
    """Without any value: `GET`, `update orders`."""
    requests: _Count
    failed: _Count
    """Those that were answered with an error, or not at all."""
    latencies: LogHistogram
    """Of those that were answered, ms."""

    def view(self) -> OperationView:
        """As the API shows it."""
        times = (round(self.latencies.quantile(q), 3) if self.latencies.counts else None for q in (0.5, 0.95, 0.99))
        return OperationView(self.proxy, self.name, self.requests, self.failed, *times)


Operations = Annotated[list[Operation], Meta(max_length=limits.OPERATIONS + 1)]


def together(*parts: Iterable[Operation]) -> list[Operation]:
    """Those of the same proxy and name added up, in new histograms. The first `limits.OPERATIONS` names are kept apart,
    so a sum that is given first keeps its names; the others count as REST."""
    sums: dict[tuple[str, str], Operation] = {}
    rest = REST, REST
    for one in (one for part in parts for one in part):
        key = one.proxy, one.name
        if key not in sums and len(sums) - (rest in sums) >= limits.OPERATIONS:
            key = rest
        known = sums.get(key) or Operation(*key, 0, 0, LogHistogram())
        known.latencies.merge(one.latencies)
        sums[key] = Operation(*key, known.requests + one.requests, known.failed + one.failed, known.latencies)
    return list(sums.values())


def busiest(operations: Iterable[Operation]) -> list[Operation]:
    """Those with the most requests first."""
    return sorted(operations, key=lambda one: (-one.requests, one.proxy, one.name))

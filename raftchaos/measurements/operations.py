"""Request counts, failure counts and latencies of the commands and queries sent to databases and message brokers.

The statistics are grouped by the proxy that relayed the command and by the command's name.
"""

from collections.abc import Iterable
from itertools import chain
from typing import Annotated, Final, NamedTuple

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.counters.histogram import MAX_COUNT, LogHistogram
from raftchaos.measurements.operation_view import OperationView

OTHER_OPERATIONS: Final = "other"
"""The proxy name and operation name under which operations are counted once there are too many distinct names."""

_Count = Annotated[int, Meta(ge=0, le=MAX_COUNT)]
_Name = Annotated[str, Meta(max_length=limits.MAX_EVENT_NAME_LENGTH)]


class Operation(NamedTuple):
    """The statistics of all commands or queries with the same name on one proxy."""

    proxy: _Name
    name: _Name
    """The name without any argument values, such as `GET` or `update orders`."""
    requests: _Count
    failed: _Count
    """The number of requests that got an error or no response."""
    latencies: LogHistogram
    """The latencies of the answered requests, in milliseconds."""

    def view(self) -> OperationView:
        """Return the API representation, with the p50, p95 and p99 latencies."""
        p50, p95, p99 = (
            round(self.latencies.quantile(q), 3) if self.latencies.counts else None for q in (0.5, 0.95, 0.99)
        )
        return OperationView(
            proxy=self.proxy, name=self.name, requests=self.requests, failed=self.failed, p50=p50, p95=p95, p99=p99
        )


Operations = Annotated[list[Operation], Meta(max_length=limits.MAX_OPERATION_NAMES + 1)]


def merge_operations(*sources: Iterable[Operation]) -> list[Operation]:
    """Add up the operations that have the same proxy and name, without modifying the inputs.

    The first `limits.MAX_OPERATION_NAMES` (proxy, name) pairs keep their own entries, and later ones are counted as
    OTHER_OPERATIONS. When updating a running total, pass it as the first source, so that it keeps all of its entries.
    """
    sums: dict[tuple[str, str], Operation] = {}
    overflow_key = OTHER_OPERATIONS, OTHER_OPERATIONS
    for operation in chain.from_iterable(sources):
        key = operation.proxy, operation.name
        distinct_key_count = len(sums) - 1 if overflow_key in sums else len(sums)
        if key not in sums and distinct_key_count >= limits.MAX_OPERATION_NAMES:
            key = overflow_key
        total = sums.get(key) or Operation(*key, 0, 0, LogHistogram())
        total.latencies.merge(operation.latencies)
        sums[key] = Operation(
            *key, total.requests + operation.requests, total.failed + operation.failed, total.latencies
        )
    return list(sums.values())


def sort_by_requests(operations: Iterable[Operation]) -> list[Operation]:
    """Return the operations in descending order of their number of requests."""
    return sorted(operations, key=lambda operation: (-operation.requests, operation.proxy, operation.name))

"""Timing data: when a service called its dependencies, and when requests to the service were in progress.

A call is one round trip to a dependency, whatever the protocol: an HTTP request, a query, or a pipeline of commands.
`raftchaos.verdicts.evaluation.baseline.call_attribution` compares the two kinds of data.

Times are in milliseconds. They are on the boot clock when they are recorded, and on the clock of the replicated log
when they are sent to the leader.
"""

from collections.abc import Iterable
from typing import Annotated, Final, NamedTuple

from msgspec import Meta, Struct

from raftchaos.common import limits
from raftchaos.common.records.record import Count

MAX_SLOTS: Final = 2_000
"""The maximum number of slots in one `CallLog`. A proxy needs at most 1,000 per second."""


class CallSlot(Struct, frozen=True, array_like=True, gc=False):
    """The calls to one dependency that began in the same millisecond.

    A leader may hold hundreds of thousands. As named tuples, they would make each full garbage collection take 0.1 s.
    """

    offset_ms: Count
    """The time since `CallLog.start_ms`."""
    calls: Count
    overlapping: Count
    """The number of those calls that began while the preceding call had no response yet."""
    affected: Count = 0
    """The number of calls that a fault picked out in this millisecond. They may have begun earlier."""


class CallLog(NamedTuple):
    """The calls through all proxies of a node in about one second."""

    start_ms: Count
    end_ms: Count
    slots_by_proxy: Annotated[dict[str, list[CallSlot] | None], Meta(max_length=limits.MAX_PROXIES)]
    """The calls of each proxy that had any. The value is None if they did not fit into `MAX_SLOTS`."""

    @property
    def slot_count(self) -> int:
        """The number of slots of all proxies."""
        return sum(len(slots or ()) for slots in self.slots_by_proxy.values())


class RequestPeriod(NamedTuple):
    """A period in which one or more requests of a probe or load were in progress."""

    start_ms: Count
    end_ms: Count
    requests: Count = 1
    failed: Count = 0
    """The number of those requests that failed."""

    @classmethod
    def of_request(cls, ended_at: float, seconds: float, *, failed: bool) -> RequestPeriod:
        """Return the period of one request, given its end and its duration in seconds."""
        return cls(max(0, int(1000 * (ended_at - seconds))), int(1000 * ended_at) + 1, 1, int(failed))


def merge_periods(periods: Iterable[RequestPeriod], max_gap_ms: int = 0) -> list[RequestPeriod]:
    """Merge the periods that overlap or are at most `max_gap_ms` apart, and return them in ascending order."""
    merged: list[RequestPeriod] = []
    for period in sorted(periods):
        if merged and period.start_ms <= merged[-1].end_ms + max_gap_ms:
            last = merged[-1]
            end_ms = max(last.end_ms, period.end_ms)
            merged[-1] = RequestPeriod(
                last.start_ms, end_ms, last.requests + period.requests, last.failed + period.failed
            )
        else:
            merged.append(period)
    return merged

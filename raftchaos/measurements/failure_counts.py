"""Bounded counts of the ways in which requests have failed."""

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common.records.record import Count
from raftchaos.measurements.probe_failures import ProbeFailure, SequenceFailed, UnexpectedStatus

MAX_FAILURE_KINDS: Final = 6
"""The number of kinds that are kept. A request rarely fails in more than two or three ways under one fault."""

FailureCounts = Annotated[tuple[tuple[ProbeFailure, Count], ...], Meta(max_length=MAX_FAILURE_KINDS)]
"""For each kind of failure, its first example and its number of occurrences. The most frequent kind comes first."""


def merge_failure_counts(*sources: FailureCounts) -> FailureCounts:
    """Add up counts, and keep the most frequent kinds."""
    by_kind: dict[tuple[str | int, ...], tuple[ProbeFailure, int]] = {}
    for source in sources:
        for failure, count in source:
            kind = _kind_of(failure)
            example, earlier_count = by_kind.get(kind, (failure, 0))
            by_kind[kind] = (example, earlier_count + count)
    most_frequent_first = sorted(by_kind.values(), key=lambda example_and_count: -example_and_count[1])
    return tuple(most_frequent_first[:MAX_FAILURE_KINDS])


def _kind_of(failure: ProbeFailure) -> tuple[str | int, ...]:
    """Return what failures of one kind share: the code, the status, and the position in a sequence of requests."""
    match failure:
        case SequenceFailed(number=number, cause=cause):
            return number, *_kind_of(cause)
        case UnexpectedStatus(actual=status):
            return failure.code, status
        case _:
            return (failure.code,)

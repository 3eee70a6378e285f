"""The rule for what a service holds: its connections to each server, its threads and its file descriptors.

A *leak* is a level that is higher after each outage than before it, and that stays up for all of the time to recover.
Sound services grow too, so the growth must be more than each of these explains:

- A pool may grow once, by any amount, so the largest rise is left out.
- A pool may grow a little with each outage, until it reaches its cap.
- A pool nears the size that it needs in ever smaller steps. A leak adds about as much with each outage, or each second.
- A pool may keep something for each client that has waited at the same time.
- A level may move without any fault, with the load or with the garbage collector.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import dropwhile, pairwise
from typing import Final, NamedTuple

from raftchaos.experiments.reasons.service import ServiceCause
from raftchaos.probes.results.service_activity import LinkRole
from raftchaos.verdicts.evaluation.service.records import (
    SECOND_MS,
    Evidence,
    Expectations,
    FaultPeriod,
    PeriodKind,
    Second,
    between,
)

CAUSES: Final = (ServiceCause.LEAKED_CONNECTIONS, ServiceCause.LEAKED_THREADS, ServiceCause.LEAKED_DESCRIPTORS)
_LEVEL_SECONDS: Final = 3
"""A level is the lowest count in this many records, which leaves out what single requests hold."""
_POOL_GROWTH: Final = 6
"""What a pool with the common cap of 10 can gain in three outages, without the largest of its three rises."""


class _Resource(NamedTuple):
    cause: ServiceCause
    read: Callable[[Second], int | None]
    """The function that returns how much of it is held in a second, or None if that was not counted."""
    port: int = 0

    def counts(self, seconds: Sequence[Second]) -> list[int]:
        return [count for count in map(self.read, seconds) if count is not None]


def find_leak(seconds: Sequence[Second], steps: Sequence[FaultPeriod], expectations: Expectations) -> Evidence | None:
    """Return a leak of a service that has recovered from its last step, or None if it has none.

    The cause is `STILL_OBSERVING` while suspected growth has time to go away.
    """
    # A failover leaves silent connections behind, and nothing tells the service to close those that it does not use.
    are_outages = all(step.kind is PeriodKind.TEMPORARY and not step.restarts_service for step in steps)
    if len(steps) < 2 or not (are_outages and expectations.is_last_recovery):
        return None
    own_seconds = [second for second in seconds if not second.activity.is_from_earlier_task]
    deadline_ms = steps[-1].end_ms + expectations.recovery_ms
    starts_ms = [0, *(step.end_ms for step in steps)]
    ends_ms = [*(step.onset_ms - SECOND_MS // 2 for step in steps), deadline_ms]
    pauses = [between(own_seconds, start_ms, end_ms) for start_ms, end_ms in zip(starts_ms, ends_ms, strict=True)]
    if not all(pauses) or pauses[-1][-1].activity.lasting_processes > pauses[0][-1].activity.lasting_processes:
        return None  # Further workers have their own pools.

    waiting_clients = max(map(_count_clients, own_seconds)) - min(map(_count_clients, pauses[0]))
    for resource in _resources(pauses[-1][-1]):
        counts = [resource.counts(pause) for pause in pauses]
        if not (all(counts) and _has_grown(counts, steps, waiting_clients)):
            continue
        if seconds[-1].end_ms < deadline_ms:
            return Evidence(ServiceCause.STILL_OBSERVING)
        before, *later = map(_level, counts)
        return Evidence(resource.cause, ", ".join(map(str, later)), count=before, total=resource.port)
    return None


def _resources(latest: Second) -> Iterator[_Resource]:
    """Yield what the service holds. The most telling comes first, since a connection often has a thread too."""
    for link in latest.activity.links:
        if link.role is not LinkRole.CLIENTS:
            yield _Resource(
                ServiceCause.LEAKED_CONNECTIONS, partial(_count_connections, link.role, link.port), link.port
            )
    yield _Resource(ServiceCause.LEAKED_THREADS, lambda second: second.activity.threads)
    yield _Resource(ServiceCause.LEAKED_DESCRIPTORS, _count_descriptors)


def _count_connections(role: LinkRole, port: int, second: Second) -> int:
    return second.link(role, port).open_connections


def _count_descriptors(second: Second) -> int | None:
    """Count the descriptors, without the connections that the faults do not concern.

    An outage ends the connections that the outage before it has leaked, but their sockets stay open.
    """
    if second.activity.descriptors is None:
        return None
    others = sum(link.open_connections for link in second.activity.links if link.role is not LinkRole.DEPENDENCY)
    return max(0, second.activity.descriptors - others)


def _count_clients(second: Second) -> int:
    connections = sum(link.open_connections for link in second.activity.links if link.role is LinkRole.CLIENTS)
    return max(connections, sum(route.pending for route in second.activity.routes))


def _level(counts: Sequence[int]) -> int:
    return min(counts[-_LEVEL_SECONDS:])


def _are_even(rises: Sequence[float]) -> bool:
    return 2 * min(rises) >= max(rises) > 0


def _has_grown(counts: Sequence[Sequence[int]], steps: Sequence[FaultPeriod], waiting_clients: int) -> bool:
    """Return whether the counts before, between and after the outages show growth that has not gone away so far."""
    *earlier, after = counts
    levels = [_level(pause) for pause in earlier]

    def is_leak(last_level: int, noise: int) -> bool:
        rises = [later - level for level, later in pairwise([*levels, last_level])]
        exceeds_pool = sum(rises) - max(rises) > max(_POOL_GROWTH, 2 * noise)
        rates = [rise / max(SECOND_MS, step.end_ms - step.start_ms) for rise, step in zip(rises, steps, strict=True)]
        return (_are_even(rises) or _are_even(rates)) and exceeds_pool and sum(rises) > waiting_clients

    noise_before = max(earlier[0]) - min(earlier[0])
    # The service may reconnect late, and the collector may free everything just once.
    since_rise = list(dropwhile(lambda count: not is_leak(count, noise_before), after))
    if not since_rise:
        return False
    settled = since_rise[len(since_rise) // 2 :]
    return is_leak(min(since_rise), max(noise_before, max(settled) - min(settled)))

"""The replicated state of an exploration: what it may try, and what it has found.

An *exploration* is the automatic search for weak spots. A *candidate* is one kind of fault at one proxy. A *fault set*
is a sorted tuple of indexes into `Exploration.candidates`. A *weak spot* is a minimal fault set that breaks the
service.

The *entry* is the proxy in front of the service. It selects the requests that take part, which are called
*participants*. It gives each participant a *trial token*: a header value that tells the other proxies which faults to
apply. A *global fault* cannot be limited to single requests, so it affects all of them.

A *paired test* confirms a weak spot by comparing a fault set with each subset that has one fault fewer.

`raftchaos/core/explore/DESIGN.md` explains the algorithm.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from itertools import combinations
from typing import Annotated, Any, Final

from msgspec import Meta

from raftchaos import limits
from raftchaos.records.record import Count, Finite, Record, Text

ALPHA: Final = 0.05
"""The maximum probability that an exploration reports any false weak spot.

Separately, it is also the maximum probability that any fault set is wrongly reported as tolerated.
"""
MAX_TOLERATED_FAILURE_SHARE: Final = 0.1
"""The service tolerates a fault set if less than this share of the affected requests fail."""
PROBE_HEADER: Final = "Raftchaos-Probe"
"""The header that marks requests sent by probes (health checks). Such requests never take part in an exploration."""
HEADER_MISSING_MESSAGES: Final = (
    "the header `{header}` arrives at no proxy",
    "check that {entry} is the proxy in front of the service (`explore.entry`), and let each service copy the header "
    "into its own requests",
)
"""The message and the advice to show if `Findings.header_reaches_no_proxy` is true."""
_PILE_UP_FACTOR: Final = 3
"""A fault might exhaust connection or thread pools if it multiplies concurrent requests by at least this factor."""
_PILE_UP_WAIT_MS: Final = 300
"""A fault might also exhaust connection or thread pools if it adds at least this much latency."""

FaultIndex = Annotated[int, Meta(ge=0, lt=limits.MAX_EXPLORE_FAULTS)]
"""An index into `Exploration.candidates`."""
FaultSet = Annotated[tuple[FaultIndex, ...], Meta(max_length=limits.MAX_TRIAL_FAULTS)]
"""A set of candidates, with at most one for each proxy."""
_Share = Annotated[float, Meta(ge=0, le=1)]


class Candidate(Record, frozen=True, omit_defaults=True):
    """A kind of fault at a particular proxy."""

    proxy: Annotated[str, Meta(max_length=limits.MAX_PROXY_NAME_LENGTH)]
    name: Annotated[str, Meta(max_length=limits.MAX_NAME_LENGTH)]
    """The name that the experiment document gives to this kind of fault, such as `down` or `slow`."""
    type: str
    parameters: Mapping[str, Any]
    """The fault's parameters, including defaults, keyed by their names in documents.

    The parameters that select traffic are omitted: `proxy`, `match`, `sample`, `probability` and `pulse`.
    """
    everybody: bool = False
    """Whether this is a global fault. It affects all requests, because its proxy cannot tell requests apart."""

    def __str__(self) -> str:
        return f"{self.proxy} {self.name}"


class Exploration(Record, frozen=True, omit_defaults=True):
    """The resolved configuration of an exploration: the faults that it may try, its objectives and its limits."""

    entry: Annotated[str, Meta(max_length=limits.MAX_PROXY_NAME_LENGTH)]
    """The proxy in front of the service, which selects the participants and observes their outcomes."""
    candidates: Annotated[tuple[Candidate, ...], Meta(min_length=1, max_length=limits.MAX_EXPLORE_FAULTS)]
    at_once: Annotated[int, Meta(ge=1, le=limits.MAX_WEAK_SPOT_FAULTS)] = 2
    """The maximum number of faults in a weak spot."""
    header: str = "baggage"
    """The lowercase name of the header that the services propagate."""
    known: tuple[FaultSet, ...] = ()
    """The weak spots that the user already knows and accepts. They are never tried, and do not fail the task."""
    error_share: _Share = 0.01
    """The tolerated increase in the failure rate.

    A fault set is a weak spot if its failure rate exceeds that of each of its subsets by more than this share.
    """
    late_ms: Annotated[float, Meta(gt=0, le=3_600_000)] | None = None
    """The latency above which a request counts as failed, or None if there is no latency objective."""
    error_texts: tuple[Text, ...] = ()
    """Strings that indicate an error. A response fails, whatever its status, if one of them occurs near its start."""
    customers_share: _Share = 0.05
    """The share of the requests at the entry that may take part."""
    failures_at_most: Count = 2_000
    """The limit on the total number of requests that fail under faults."""
    look_only: bool = False
    """Whether the exploration only observes the traffic, and injects no faults."""

    @property
    def mutually_exclusive_proxies(self) -> list[str]:
        """The proxies whose faults are never paired with each other, because only one global fault runs at a time.

        The list is empty if no such pair could arise: fewer than two proxies have global faults, or `at_once` is 1.
        """
        proxies = list(dict.fromkeys(candidate.proxy for candidate in self.candidates if candidate.everybody))
        return proxies if len(proxies) > 1 and self.at_once > 1 else []


class ArmResult(Record, frozen=True):
    """The results of one *arm* of a paired test. An arm is the group of requests that received the same fault set."""

    faults: FaultSet
    requests: Count
    failed: Count
    """The number of failed requests, including the late ones."""
    late: Count
    """The number of requests that exceeded the latency objective."""
    median_ms: Finite


class WeakSpot(Record, frozen=True, omit_defaults=True):
    """A fault set that breaks the service, but no longer does if any one of its faults is removed."""

    faults: FaultSet
    endpoints: tuple[Text, ...]
    """The endpoint on which the paired test ran, followed by other endpoints that failed under the fault set."""
    arms: tuple[ArmResult, ...]
    """The results for the whole set, followed by those for each subset with one fault fewer."""
    after_seconds: Finite
    """The time of the discovery, measured from the start of the exploration."""


class FaultSetState(StrEnum):
    """The current state of the search's knowledge about a fault set."""

    OPEN = "open"
    """The set has no result yet."""
    SUSPECTED = "suspected"
    """A paired test is checking whether the set is a weak spot."""
    BROKEN = "broken"
    """The set is a confirmed weak spot."""
    HELD = "held"
    """The service tolerates the set."""
    UNDECIDED = "undecided"
    """The search could not classify the set. `UndecidedReason` lists the possible reasons."""
    NEVER_TOGETHER = "neverTogether"
    """No request was seen to use all of the set's proxies."""


class UndecidedReason(StrEnum):
    """The reason why a fault set is undecided."""

    NONE = ""
    RARE = "rare"
    """Too few requests were affected by the set."""
    FAILS_SOMETIMES = "failsSometimes"
    """Some requests failed, but the failures could not be attributed to the set."""
    ERROR_TEXT = "errorText"
    """The responses have a status below 500, but look like errors when compared with responses without faults."""
    NO_EFFECT = "noEffect"
    """One of the faults left most requests unchanged."""


class FaultSetResult(Record, frozen=True, array_like=True):
    """The result for a single fault or a pair of faults, over all endpoints."""

    faults: FaultSet
    state: FaultSetState
    touched: Count
    """The number of requests that were assigned the set and reached all of its proxies."""
    failed: Count
    doubt: UndecidedReason = UndecidedReason.NONE
    """The reason why the set is undecided, if it is."""


class HeaderPropagation(StrEnum):
    """The result of propagating the header with the trial token from the entry to a proxy."""

    ARRIVES = "arrives"
    """The trial tokens reach the proxy."""
    SOMETIMES = "sometimes"
    """The trial tokens reach the proxy in some requests, but are lost or altered in others."""
    DROPPED = "dropped"
    """The proxy has seen HTTP requests, but none with a trial token."""
    REWRITTEN = "rewritten"
    """The trial tokens reach the proxy only in altered form."""
    NOT_HTTP = "notHttp"
    """The proxy has seen only protocols other than HTTP."""
    UNUSED = "unused"
    """The proxy has seen no traffic."""


class ProxyReach(Record, frozen=True):
    """The traffic that one proxy has seen, and whether trial tokens reach it."""

    proxy: Text
    passing: HeaderPropagation
    """Whether the header with the trial token reaches this proxy intact."""
    requests: Count
    marked: Count
    """The number of requests that carried a trial token."""
    calls: Count = 0
    """The number of requests that were gRPC calls."""


class LoadAmplification(Record, frozen=True):
    """The additional load that a fault causes, in retries or in concurrent requests."""

    fault: FaultIndex
    calls_without: Finite
    """The number of requests that the fault's proxy receives per customer request, while the fault is absent.

    Only customer requests that cause at least one request to that proxy are counted.
    """
    calls_with: Finite
    """The same ratio as `calls_without`, while the fault is present."""
    open_factor: Finite
    """The factor by which concurrent requests at the entry would grow if all requests had the fault."""
    wait_ms: Finite = 0.0
    """The mean additional latency of a request, at the endpoint where it is highest."""

    @property
    def may_exhaust_pools(self) -> bool:
        """Whether the fault might exhaust connection or thread pools.

        `open_factor` is relative to the normal latency, so it is too low on an overloaded host, where all requests are
        slow. `wait_ms` is an absolute time, and is therefore checked as well.
        """
        return self.open_factor >= _PILE_UP_FACTOR or self.wait_ms >= _PILE_UP_WAIT_MS


class ExplorationEndReason(StrEnum):
    """The reason why an exploration has nothing more to do."""

    NONE = ""
    SETTLED = "settled"
    """Every fault set has a result."""
    BUDGET = "budget"
    """The number of failed requests has reached `Exploration.failures_at_most`."""
    FULL = "full"
    """The findings have reached their size limit, and cannot hold any more weak spots."""
    NOTHING_REACHED = "nothingReached"
    """No request with a trial token reaches a proxy."""
    LOOKED = "looked"
    """An exploration with `look_only` has finished observing."""


class Findings(Record, frozen=True, omit_defaults=True):
    """The results of an exploration so far.

    Users see these results. If the cluster's leader changes, the new leader resumes the search from them.
    """

    seconds: Finite = 0.0
    """The time for which the exploration has been running."""
    requests: Count = 0
    """The number of requests at the entry."""
    participants: Count = 0
    failed: Count = 0
    """The number of participants that were affected by a fault and failed."""
    weak_spots: tuple[WeakSpot, ...] = ()
    """The weak spots in the order of their discovery."""
    cells: tuple[FaultSetResult, ...] = ()
    """The results for single faults and pairs. Sets that are still open are absent; see `fault_sets_to_settle`."""
    reach: tuple[ProxyReach, ...] = ()
    """For each proxy, its traffic and whether the trial tokens arrive there."""
    strains: tuple[LoadAmplification, ...] = ()
    """One entry for each fault that causes additional load."""
    unsearched: tuple[Text, ...] = ()
    """The busiest of the endpoints at which no faults were tried.

    These endpoints had too few participants, or failed too often without faults.
    """
    unsearched_share: _Share = 0.0
    """The share of all requests that went to endpoints with too few participants."""
    turn: FaultIndex | None = None
    """The global fault that is currently active."""
    remaining_seconds: Finite | None = None
    """The estimated time until every fault set has a result, or None if it is unknown."""
    ending: ExplorationEndReason = ExplorationEndReason.NONE
    memory: bytes = b""
    """The internal state of the search algorithm, which is never shown to users."""

    @property
    def header_reaches_no_proxy(self) -> bool:
        """Whether proxies see HTTP requests, but none with the header. If so, clients might be bypassing the entry."""
        irrelevant_results = {HeaderPropagation.UNUSED, HeaderPropagation.NOT_HTTP}
        results_at_http_proxies = {reach.passing for reach in self.reach} - irrelevant_results
        return results_at_http_proxies == {HeaderPropagation.DROPPED}


def fault_sets_to_settle(exploration: Exploration, findings: Findings) -> list[FaultSetResult]:
    """Return the current result of each single fault and each pair that the exploration must evaluate.

    A fault set that has no result yet is returned with the state `OPEN`. The list omits accepted weak spots, pairs that
    contain a weak spot, and pairs that are never tried: two faults at the same proxy, or two global faults.
    """
    candidates = exploration.candidates
    accepted_weak_spots = set(exploration.known)
    result_by_fault_set = {
        spot.faults: FaultSetResult(spot.faults, FaultSetState.BROKEN, 0, 0) for spot in findings.weak_spots
    }
    pairable_faults = [
        index
        for index in range(len(candidates))
        if (index,) not in accepted_weak_spots and (index,) not in result_by_fault_set
    ]
    result_by_fault_set |= {result.faults: result for result in findings.cells}
    fault_sets: list[FaultSet] = [(index,) for index in range(len(candidates))]
    if exploration.at_once > 1:
        for first_index, second_index in combinations(pairable_faults, 2):
            first = candidates[first_index]
            second = candidates[second_index]
            are_both_global = first.everybody and second.everybody
            if first.proxy != second.proxy and not are_both_global:
                fault_sets.append((first_index, second_index))
    return [
        result_by_fault_set.get(faults) or FaultSetResult(faults, FaultSetState.OPEN, 0, 0)
        for faults in fault_sets
        if faults not in accepted_weak_spots
    ]


class ExplorationRecord(Record, frozen=True, omit_defaults=True):
    """The progress of a task's exploration."""

    findings: Findings = Findings()
    end_reason: str = ""
    """The reason why the exploration has ended (see `raftchaos.core.fsm.run_reasons`), or "" while it continues."""
    absent_proxies: tuple[str, ...] = ()
    """The exploration's proxies that were not taking part on any node when it ended."""
    last_global_fault: FaultIndex | None = None
    """The most recent global fault.

    It is remembered after it ends, because the probes' results from that period are evaluated some seconds later.
    """
    global_fault_ended_ms: Count = 0
    """The time at which `last_global_fault` ended, or 0 if it was still active when the exploration ended."""

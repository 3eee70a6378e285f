"""Reasons that state the result of a search for weak spots, which are minimal sets of faults that break a service.

A *set* is a combination of faults that the search tries together, and is stored as the names of those faults. A set
*holds* if the service tolerates it. The *entry* is the proxy in front of the service.
"""

from __future__ import annotations

from typing import Literal

from raftchaos.model.explore.findings import HeaderPropagation, UndecidedReason
from raftchaos.model.reasons.assertions import AssertionReason
from raftchaos.model.reasons.base import BaseReason, NameSample
from raftchaos.model.reasons.execution import ExecutionReason
from raftchaos.model.reasons.steady_state import SteadyStateReason
from raftchaos.model.state.statuses import ReasonCategory

SetUnit = Literal["faults", "faultsAndPairs", "sets"]
"""The kind of sets that a count refers to."""
ExperimentReason = SteadyStateReason | AssertionReason | ExecutionReason
"""Any reason that is not specific to a search."""


# ---- Obstacles: why a set has no result


class EntryLost(BaseReason, frozen=True):
    """The last node with the entry proxy was lost."""

    node: str
    run_reason: str


class ProxyLeftSearch(BaseReason, frozen=True):
    """Every node that has this proxy left the search before the end."""

    proxy: str


class FindingsFull(BaseReason, frozen=True):
    """The replicated state has no space for more weak spots."""


class FailureBudgetSpent(BaseReason, frozen=True):
    """The number of failed requests has reached the experiment's limit."""

    failed_requests: int | None = None
    """The number of failed requests, or None if the search applied each set to all requests as a separate step."""


class SearchOutOfTime(BaseReason, frozen=True):
    """The deadline ended the search."""

    missing_seconds: float = 0
    """An estimate of the additional time needed, or 0 if there is no estimate."""
    samples_customers: bool = True
    """Whether only a share of the requests takes part, so that raising the share would speed the search up."""


class SetInDoubt(BaseReason, frozen=True):
    """The results prove neither that a set holds nor that it breaks the service."""

    doubt: UndecidedReason
    """The reason why the set is undecided."""


class SetRunEnded(BaseReason, frozen=True):
    """The run that tried a set ended without a result."""

    run_reason: str


class BrokenSetHadIdleFault(BaseReason, frozen=True):
    """The service broke under a set in which one fault had no effect."""


SearchObstacle = (
    EntryLost
    | ProxyLeftSearch
    | FindingsFull
    | FailureBudgetSpent
    | SearchOutOfTime
    | SetInDoubt
    | SetRunEnded
    | BrokenSetHadIdleFault
)
"""Any reason why the search could not decide a set."""


# ---- Gaps: what the search did not cover


class ProxiesNotReached(BaseReason, frozen=True):
    """The header that selects a request's faults did not reach some proxies."""

    proxies: NameSample
    passing: HeaderPropagation
    """What happened to the header on its way to these proxies."""
    header: str
    entry: str
    arrives_nowhere: bool
    """Whether the header reached no proxy at all."""


class SetsUndecided(BaseReason, frozen=True):
    """Some sets have no result."""

    count: int
    total: int
    unit: SetUnit
    example: tuple[str, ...]
    obstacle: SearchObstacle | SteadyStateReason


class SearchUnfinished(BaseReason, frozen=True):
    """The search ended before it had tried everything."""

    obstacle: SearchObstacle


class NoFaultReachedRequests(BaseReason, frozen=True):
    """No request used any of the proxies with faults."""


class RareEndpointsDominate(BaseReason, frozen=True):
    """A large share of the requests went to endpoints that were too rare to be searched."""

    share: float
    examples: tuple[str, ...]


class CandidatesTouchedNothing(BaseReason, frozen=True):
    """Some of the faults to be tried never affected a request."""

    faults: NameSample


SearchGap = (
    ProxiesNotReached
    | SetsUndecided
    | SearchUnfinished
    | NoFaultReachedRequests
    | RareEndpointsDominate
    | CandidatesTouchedNothing
)
"""Any part of the search that is missing from its result."""


# ---- Results


class WeakSpotsFound(BaseReason, frozen=True):
    """The search found weak spots that the experiment does not list as known."""

    count: int
    seconds: float
    smallest: tuple[str, ...]
    """The names of the faults in the smallest weak spot."""


class MoreWeakSpotsPossible(BaseReason, frozen=True):
    """The search found weak spots, and its gaps may hide more."""

    gaps: tuple[SearchGap, ...]


class NoWeakSpotFound(BaseReason, frozen=True):
    """The search found no new weak spot."""

    seconds: float
    has_known_weak_spots: bool
    gaps: tuple[SearchGap, ...] = ()


class AllSetsHeld(BaseReason, frozen=True):
    """The search found no new weak spot. The service tolerated every set that could affect a request."""

    seconds: float
    has_known_weak_spots: bool
    held: int
    total: int
    unit: SetUnit
    unreached_faults: int
    """The number of single faults that a request reaches only after another fault, such as at a fallback."""
    unused_combinations: int
    """The number of larger sets whose proxies no single request used together."""


class SearchCost(BaseReason, frozen=True):
    """The number of requests that took part in the search, and how many of them failed."""

    requests: int
    failed: int


class EndpointsLeftOut(BaseReason, frozen=True):
    """Some endpoints were too rare, or failed too often, to be searched."""

    endpoints: tuple[str, ...]


class NotTriedTogether(BaseReason, frozen=True):
    """Some faults were never active at the same time."""

    faults: NameSample


class TrafficSurveyed(BaseReason, frozen=True):
    """A dry run looked at the traffic without injecting faults."""

    requests: int
    seconds: float


class EntryAbsent(BaseReason, frozen=True):
    """The entry proxy never took part in the search."""

    proxy: str


class EntryIdle(BaseReason, frozen=True):
    """No request came to the entry proxy."""

    proxy: str


class SearchCrashed(BaseReason, frozen=True):
    """A defect of raftchaos ended the search."""


class SearchEndedEarly(BaseReason, frozen=True):
    """The task was ended early, for reasons that are secondary to the result of the search."""

    category: ReasonCategory | None
    reasons: tuple[ExperimentReason, ...]


class BystandersSuffered(BaseReason, frozen=True):
    """Requests that had been assigned no fault violated the steady state."""

    category: ReasonCategory | None
    """The category of `reasons`, unless it is `steadyState`."""
    reasons: tuple[ExperimentReason, ...]
    global_fault: str = ""
    """The fault that applied to all requests at that time or shortly before, if any."""
    global_fault_ended: bool = False


SearchResult = (
    WeakSpotsFound
    | MoreWeakSpotsPossible
    | NoWeakSpotFound
    | AllSetsHeld
    | SearchCost
    | EndpointsLeftOut
    | NotTriedTogether
    | TrafficSurveyed
    | EntryAbsent
    | EntryIdle
    | SearchCrashed
    | SearchEndedEarly
    | BystandersSuffered
)
"""Any statement about the search as a whole."""


SearchReason = SearchResult | SearchGap | SearchObstacle
"""Any reason that is specific to a search."""

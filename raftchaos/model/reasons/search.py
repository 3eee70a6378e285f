"""Reasons that state the result of a search for weak spots.

A *reason* is a record that explains part of an experiment's verdict. A *weak spot* is a minimal combination of faults
that breaks a service. A *set* is any combination that the search tries, and is stored as the names of its faults. A set
*holds* if the service tolerates it. The *entry* is the proxy in front of the service. It selects the requests that
*take part* in the search, and a header tells the other proxies which faults to apply to each request.

A *run* is one step of an experiment on one node. A field called `run_reason` says why a run ended.
"""

from __future__ import annotations

from typing import Literal

from raftchaos.model.explore.findings import HeaderPropagation, UndecidedReason
from raftchaos.model.reasons.assertions import AssertionReason
from raftchaos.model.reasons.base import BaseReason, NameSample
from raftchaos.model.reasons.execution import ExecutionReason
from raftchaos.model.reasons.steady_state import SteadyStateReason
from raftchaos.model.state.statuses import ReasonCategory

SetUnit = Literal["faults", "faultsAndPairs"]
"""The unit in which sets are counted: single faults, or single faults and pairs."""
ExperimentReason = SteadyStateReason | AssertionReason | ExecutionReason
"""Any reason that is not specific to a search."""


# ---- Obstacles: why a set has no result


class EntryLost(BaseReason, frozen=True):
    """The last node that ran the entry proxy became unavailable."""

    node: str
    run_reason: str


class ProxyLeftSearch(BaseReason, frozen=True):
    """Every node that runs this proxy left the search early."""

    proxy: str


class FindingsFull(BaseReason, frozen=True):
    """The cluster's replicated state is too full to store more weak spots."""


class FailureBudgetSpent(BaseReason, frozen=True):
    """The number of failed requests has reached the experiment's limit."""

    failed_requests: int


class SearchOutOfTime(BaseReason, frozen=True):
    """The deadline ended the search."""

    missing_seconds: float = 0
    """An estimate of the additional time needed, or 0 if there is no estimate."""


class SetInDoubt(BaseReason, frozen=True):
    """The results prove neither that a set holds nor that it breaks the service."""

    doubt: UndecidedReason
    """The reason why the set is undecided."""


SearchObstacle = EntryLost | ProxyLeftSearch | FindingsFull | FailureBudgetSpent | SearchOutOfTime | SetInDoubt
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
    """The names of the faults in one of the undecided sets."""
    obstacle: SearchObstacle


class SearchUnfinished(BaseReason, frozen=True):
    """The search ended before it had tried everything."""

    obstacle: SearchObstacle


class NoFaultReachedRequests(BaseReason, frozen=True):
    """No request passed through any of the proxies at which faults were to be injected."""


class RareEndpointsDominate(BaseReason, frozen=True):
    """A large share of the requests went to endpoints that each had too little traffic to be searched."""

    share: float
    examples: tuple[str, ...]


SearchGap = ProxiesNotReached | SetsUndecided | SearchUnfinished | NoFaultReachedRequests | RareEndpointsDominate
"""Any gap in what the search covered."""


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
    """The number of single faults that no request reached.

    A request would reach them only after another fault, for example because they are on a fallback path.
    """
    unused_combinations: int
    """The number of sets of several faults for which no single request passed through all of the set's proxies."""


class SearchCost(BaseReason, frozen=True):
    """The number of requests that took part in the search, and how many of them failed."""

    requests: int
    failed: int


class EndpointsLeftOut(BaseReason, frozen=True):
    """Some endpoints were not searched, because they had too little traffic or failed too often."""

    endpoints: tuple[str, ...]


class NotTriedTogether(BaseReason, frozen=True):
    """Some faults were never active at the same time."""

    faults: NameSample
    """The faults that were not combined, identified by the names of their proxies."""


class TrafficSurveyed(BaseReason, frozen=True):
    """A dry run observed the traffic without injecting faults."""

    requests: int
    seconds: float


class EntryAbsent(BaseReason, frozen=True):
    """The entry proxy never took part in the search."""

    proxy: str


class EntryIdle(BaseReason, frozen=True):
    """No request reached the entry proxy."""

    proxy: str


class SearchCrashed(BaseReason, frozen=True):
    """A bug in raftchaos ended the search."""


class SearchEndedEarly(BaseReason, frozen=True):
    """The experiment ended before the search was complete. `reasons` says why."""

    category: ReasonCategory | None
    reasons: tuple[ExperimentReason, ...]


class BystandersSuffered(BaseReason, frozen=True):
    """The service was unhealthy even for *bystanders*, the requests to which the search had assigned no fault."""

    category: ReasonCategory | None
    """The category of `reasons`, or None if that category is `steadyState`."""
    reasons: tuple[ExperimentReason, ...]
    global_fault: str = ""
    """The fault that was applied to all requests during or shortly before the failures, or "" if there was none."""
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

"""The report of a task that has ended, as the API answers it: what was done, and what was seen on all nodes."""

from __future__ import annotations

from enum import StrEnum
from typing import Literal

from msgspec import field

from raftchaos.model.api.analytics import Anomaly
from raftchaos.model.api.faults import OperationView
from raftchaos.model.api.parts import Answer, MissingNode, Part
from raftchaos.model.api.tasks import TaskView
from raftchaos.model.probe_failures import ProbeFailure
from raftchaos.model.resolved import ResolvedOrchestration

TaskPeriod = Literal["before", "faults", "after"]
"""The time before the first fault of a task, from then until its last fault ended, or after that."""

TrafficPeriod = Literal[TaskPeriod, "now"]
"""A period of a task, or the last seconds of a running task."""


class ProbeState(StrEnum):
    """What a probe found in a span of time."""

    OK = "ok"
    BAD = "bad"
    """At least one answer was not as expected; of traffic, more requests were bad than is promised."""
    UNKNOWN = "unknown"
    """It could not be asked."""


class Told(Part, frozen=True):
    """What a probe said when something was not as expected."""

    at_ms: int
    node: str
    text: str
    """The failure in words."""
    failure: ProbeFailure


class ReportedProbe(Part, frozen=True):
    """A probe of the steady state, with all that was seen of it."""

    name: str
    type: str
    asked: int
    """How often it was asked; of traffic, the requests."""
    bad: int
    """How often the answer was not as expected; of traffic, the bad requests of the promise that had most."""
    unknown: int
    """How often it could not be asked."""
    detected_ms: int | None
    """From the beginning of the first fault to the first answer that was not as expected. Null if there was none, and
    for traffic, where single requests fail all the time."""
    states: tuple[ProbeState | None, ...]
    """One for each span of `stepMs` from `startMs` on; null where it was not asked."""
    told: tuple[Told, ...]
    """The first ones of each node, oldest first."""


class TrafficPhase(Part, frozen=True):
    """All that clients saw in a part of the time."""

    seconds: float
    requests: int
    failed: int
    p50: float | None
    """Median of the latency of answered requests, ms; null if nothing was answered."""
    p95: float | None
    p99: float | None
    hung_seconds: float = 0.0
    """For how long nobody was answered, though somebody waited: stretches of five seconds or more."""


class ReportedTraffic(Part, frozen=True):
    """What the loads of the task saw, or if it has none, the clients of all proxies of the peers: one value for each
    span of `stepMs` from `startMs` on, null where no peer was there to see it."""

    requests: tuple[int | None, ...]
    failed: tuple[int | None, ...]
    """Those with a status of 500 or above, or without a whole response. A request counts when it ends."""
    p50: tuple[float | None, ...]
    """Median of the latency of answered requests, ms; null also where nothing was answered."""
    p95: tuple[float | None, ...]
    p99: tuple[float | None, ...]
    phases: dict[TrafficPeriod, TrafficPhase]
    """`before` the first fault, while `faults` were active, and `after` the last one; empty if there was none. While
    the task runs also `now`, the last seconds that all nodes have told."""
    hung: tuple[int, ...] = ()
    """The numbers of the spans, from 0, in which nobody was answered though somebody waited: stretches of five seconds
    or more."""


class ReportedNode(Part, frozen=True):
    """A node that has told what it saw."""

    name: str
    version: str
    """Release of its raftchaos."""


class ReportedWeakSpot(Part, frozen=True):
    """A weak spot, for people."""

    number: int
    """The first that was found is 1."""
    name: str
    """Its faults: `prices down + catalogue down`."""
    effect: str
    """What it does to which endpoints."""
    evidence: str
    """How many requests failed with it, and with each set that lacks one of its faults."""


class NoteKind(StrEnum):
    """What a note of a search is about."""

    RETRIES = "retries"
    WAITS = "waits"
    NOT_SEARCHED = "notSearched"
    """A proxy at which the faults of single requests cannot be injected, or not always."""
    HELD = "held"
    UNDECIDED = "undecided"
    OPEN = "open"
    NEVER_TOGETHER = "neverTogether"
    KNOWN = "known"
    OUTLOOK = "outlook"
    """What a search would meet, from one that only looked."""


class SearchNote(Part, frozen=True):
    """What a search has learned beside weak spots."""

    kind: NoteKind
    subject: str
    text: str
    advice: str = ""
    """What to do about it."""


class SearchSummary(Part, frozen=True):
    """The `findings` of a search for weak spots, for people."""

    total: str
    """How many weak spots it has found, in what time, at what cost."""
    weak_spots: tuple[ReportedWeakSpot, ...]
    warnings: tuple[SearchNote, ...]
    others: tuple[SearchNote, ...]
    """What is known of the faults and pairs that are no weak spots."""
    risk: str
    """How certain it is; empty if nothing was proved."""
    progress: str = ""
    """How far it is; empty once it has ended."""
    without_cell: tuple[tuple[int, ...], ...] = ()
    """The faults and pairs that need an answer, and of which `findings.cells` says nothing."""


class TaskReport(Answer, frozen=True, kw_only=True):
    """The report of a task."""

    task: TaskView
    """With every step, run and effect, also those that the cluster's own summary leaves out."""
    sentence: str
    """The verdict, for people."""
    experiment: ResolvedOrchestration | None
    """All that was asked for, with every default filled in, and the seed; null if no node has it any more."""
    start_ms: int
    """When `traffic` and the states of the probes begin: a minute before the first fault."""
    step_ms: int
    off_ms: int
    """When the last fault was off; 0 if there was none."""
    traffic: ReportedTraffic
    probes: tuple[ReportedProbe, ...]
    anomalies: tuple[Anomaly, ...] | None
    """Unexpected ones first. Null if unknown. A minute is analysed after its end, so a report that is made at
    once may lack the last ones."""
    nodes: tuple[ReportedNode, ...]
    missing: tuple[MissingNode, ...]
    operations: dict[TaskPeriod, tuple[OperationView, ...]] = field(default_factory=dict)
    """Commands and queries through the proxies of the peers, the busiest first: `before` the first fault, while
    `faults` were active, and `after` the last one."""
    search: SearchSummary | None = None
    """Only of a search for weak spots that has begun."""

"""What the leader makes of the service when a task ends."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.probe_counts import Under
from raftchaos.model.reasons.assertions import AssertionReason
from raftchaos.model.reasons.base import Abridged
from raftchaos.model.reasons.steady_state import SteadyStateReason
from raftchaos.records.record import Count, Finite, Record


class Times(Record, frozen=True, array_like=True):
    """Response times of a probe in a part of the time, in milliseconds."""

    p50: Count
    p95: Count
    p99: Count


class ProbeSeen(Record, frozen=True, omit_defaults=True):
    """All that a probe of the steady state has seen in the whole task."""

    name: Annotated[str, Meta(max_length=limits.NAME)]
    asked: Count = 0
    """How often it was asked; of traffic, the requests."""
    bad: Count = 0
    """How often the answer was not as expected; of traffic, the requests that failed, or were too slow."""
    unknown: Count = 0
    """How often it could not be asked."""
    found: Finite | None = None
    """The number that its last answer had, if it finds one."""
    under: Under = Under()
    """What it saw while faults were active."""
    before: Times | None = None
    """Its response times before the first fault; None: it was not asked, or has none."""
    faults: Times | None = None
    """While faults were active."""
    after: Times | None = None
    """After the last one."""
    below_ms: Count = 0
    """The longest response time that is good; 0: any."""
    whole: Under = Under()
    """What it saw from the first fault to the end, also between faults."""


class Asserted(Record, frozen=True, omit_defaults=True):
    """What became of an assertion."""

    name: Annotated[str, Meta(max_length=2 * limits.NAME)]
    """In the words of the document."""
    claim: Annotated[str, Meta(max_length=limits.NAME)]
    """The value of its `Claim`."""
    reason: AssertionReason | Abridged
    held: bool | None = None
    """None: unknown."""


class BrokeIn(Record, frozen=True, array_like=True):
    """Where a service stopped keeping its steady state."""

    step: Count
    """Index of the step that it did not survive."""
    at_ms: Count
    after_ms: Count
    """How long the faults of the step had been active then."""


class Judged(Record, frozen=True, omit_defaults=True):
    """The judgement on the service. Without `broken` and `unknown` the steady state held."""

    broken: SteadyStateReason | None = None
    """Why the service has not recovered; None if it has, or if that was not checked."""
    unknown: SteadyStateReason | None = None
    """Why it is unknown."""
    recovered_ms: Count | None = None
    """How long after the last fault the steady state held again; None if it does not, or nobody asked."""
    clients: SteadyStateReason | None = None
    """What the clients of the peers' proxies saw while the faults were active."""
    broke_in: BrokeIn | None = None
    """None: it has survived every step, or nobody can tell."""
    survived: SteadyStateReason | None = None
    """How long faults were active, and how many answers were wrong meanwhile."""
    probes: tuple[ProbeSeen, ...] = ()
    assertions: tuple[Asserted, ...] = ()
    """In the order of the document."""
    anyway: SteadyStateReason | None = None
    """Why the step that it broke in may not be the cause; None if it is."""

"""The leader's evaluation of a task's service, in the form in which it is stored in the replicated state."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.reasons.assertions import AssertionReason
from raftchaos.model.reasons.base import Abridged
from raftchaos.model.reasons.steady_state import SteadyStateReason
from raftchaos.model.state.probe_counts import CountsUnderFaults
from raftchaos.records.record import Count, Finite, Record


class ResponseTimePercentiles(Record, frozen=True, array_like=True):
    """Percentiles of a probe's response times in one phase, in milliseconds."""

    p50: Count
    p95: Count
    p99: Count


class StoredProbeSummary(Record, frozen=True, omit_defaults=True):
    """The results of one steady-state probe over the whole task."""

    name: Annotated[str, Meta(max_length=limits.MAX_NAME_LENGTH)]
    asked: Count = 0
    """The number of times that the probe ran. For traffic, the number of requests."""
    bad: Count = 0
    """The number of responses that were not as expected. For traffic, the requests that failed or were too slow."""
    unknown: Count = 0
    """The number of times that the probe could not be run."""
    found: Finite | None = None
    """The numeric value of the latest response, if the probe extracts one."""
    under: CountsUnderFaults = CountsUnderFaults()
    """The counts while faults were active."""
    before: ResponseTimePercentiles | None = None
    """The response times before the first fault, or None if there are none."""
    faults: ResponseTimePercentiles | None = None
    """The response times while faults were active."""
    after: ResponseTimePercentiles | None = None
    """The response times after the last fault."""
    below_ms: Count = 0
    """The limit on the response time, or 0 if there is none."""
    whole: CountsUnderFaults = CountsUnderFaults()
    """The counts from the first fault to the end of the task, including the time between faults."""


class StoredAssertionResult(Record, frozen=True, omit_defaults=True):
    """The result of one assertion."""

    name: Annotated[str, Meta(max_length=2 * limits.MAX_NAME_LENGTH)]
    """The name of the assertion, as the document words it."""
    claim: Annotated[str, Meta(max_length=limits.MAX_NAME_LENGTH)]
    """The kind of assertion, as a value of `AssertionKind`."""
    reason: AssertionReason | Abridged
    held: bool | None = None
    """Whether the assertion held, or None if that is unknown."""


class BreachLocation(Record, frozen=True, array_like=True):
    """The step and the time at which a service lost its steady state."""

    step: Count
    """The index of the step that the service did not survive."""
    at_ms: Count
    after_ms: Count
    """The time for which the faults of the step had been active."""


class Evaluation(Record, frozen=True, omit_defaults=True):
    """The evaluation of a task's service. If `broken`, `unknown` and `broke_in` are all None, the steady state held."""

    broken: SteadyStateReason | None = None
    """The reason why the service did not recover. None if it recovered, or if that was not checked."""
    unknown: SteadyStateReason | None = None
    """The reason why the result is inconclusive."""
    recovered_ms: Count | None = None
    """The time from the last fault until the steady state held again. None if it did not, or was not checked."""
    clients: SteadyStateReason | None = None
    """A summary of what the clients of the proxies experienced while the faults were active."""
    broke_in: BreachLocation | None = None
    """The location of the breach. None if the service survived every step, or if that is unknown."""
    survived: SteadyStateReason | None = None
    """A summary of how long the faults were active, and how many requests were bad in that time."""
    probes: tuple[StoredProbeSummary, ...] = ()
    assertions: tuple[StoredAssertionResult, ...] = ()
    """The results of the assertions, in the order of the document."""
    anyway: SteadyStateReason | None = None
    """The reason why the step in `broke_in` may not have caused the breach, or None if it did."""

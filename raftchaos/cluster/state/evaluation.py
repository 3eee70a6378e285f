"""The results of evaluating the service under test, which the cluster's leader stores in the replicated state."""

from typing import Annotated

from msgspec import Meta

from raftchaos.cluster.state.damage import TaskDamage
from raftchaos.cluster.state.dependency_calls import StoredDependencyCalls
from raftchaos.common import limits
from raftchaos.common.records.record import Count, Record
from raftchaos.common.schema.reason import Abridged
from raftchaos.experiments.probe_summaries import RequestCounts, StoredProbeSummary
from raftchaos.experiments.reasons.assertions import AssertionReason
from raftchaos.experiments.reasons.execution import Reach
from raftchaos.experiments.reasons.service import AnyServiceFinding, Suspect
from raftchaos.experiments.reasons.steady_state import Confounder, SteadyStateReason


class StoredAssertionResult(Record, frozen=True, omit_defaults=True):
    """The result of one assertion."""

    name: Annotated[str, Meta(max_length=2 * limits.MAX_NAME_LENGTH)]
    """A description of the assertion in the document's own terms."""
    kind: Annotated[str, Meta(max_length=limits.MAX_NAME_LENGTH)]
    """The kind of assertion, as a value of `AssertionKind`."""
    reason: AssertionReason | Confounder | Abridged
    """The evidence, or the confounder that keeps a violation from being attributed to the faults."""
    passed: bool | None = None
    """Whether the assertion held, or None if that is unknown."""


class BreachLocation(Record, frozen=True, array_like=True):
    """The step and the time at which a service lost its steady state."""

    step: Count
    """The index of the step during which the breach occurred."""
    at_ms: Count
    """The time of the breach, in milliseconds since the epoch."""
    after_ms: Count
    """The time from the start of the step's faults to the breach."""


class Evaluation(Record, frozen=True, omit_defaults=True):
    """The evaluation of the service during one task.

    If `recovery_failure`, `inconclusive_reason` and `breach` are all None, the steady state held.
    """

    recovery_failure: SteadyStateReason | None = None
    """The reason why the service did not recover. None if it recovered, or if recovery was not checked."""
    inconclusive_reason: SteadyStateReason | None = None
    """The reason why the result is inconclusive."""
    time_to_recovery_ms: Count | None = None
    """The time from the last fault until the steady state held again. None if no recovery was observed."""
    client_summary: SteadyStateReason | None = None
    """A summary of what the clients of the proxies experienced while the faults were active."""
    breach: BreachLocation | None = None
    """The step and time of the breach. None if no breach was observed."""
    fault_summary: SteadyStateReason | None = None
    """A summary of how long the faults were active, and how many requests failed or were too slow in that time."""
    probes: tuple[StoredProbeSummary, ...] = ()
    assertions: tuple[StoredAssertionResult, ...] = ()
    """The results of the assertions, in the order of the document."""
    alternative_cause: SteadyStateReason | None = None
    """An event other than the step's faults that could explain the breach, or None if there is none."""
    dependency_calls: Annotated[tuple[StoredDependencyCalls, ...], Meta(max_length=limits.MAX_DEPENDENCY_CALLS)] = ()
    """The calls of each probe and load to each dependency. The dependencies that get faults come first."""
    reach: Reach | None = None
    """The judged requests that a fault missed or may have missed. None if there are none, or nothing was measured."""
    service_finding: AnyServiceFinding | None = None
    """The worst finding of the task's `service` probes, or None if it has none."""
    service_suspect: Suspect | None = None
    """The likeliest reason for that finding, if the records suggest one. It shares the finding's space."""
    service_requests: RequestCounts = RequestCounts()
    """The plain HTTP requests to all instances that the probe of that finding has watched."""
    service_wait_ms: Count | None = None
    """The longest time for which one of those requests has waited, or None if none was seen."""
    connects_for_each_call: bool = False
    """Whether the service kept opening and closing connections to the dependency before the faults, and kept none."""
    is_dependency_failing: bool = False
    """Whether the dependency still failed more of the service's calls at the end than before the faults."""
    damage: TaskDamage = ()
    """What the services of those probes still lacked at the end. A finished task's summary leaves it out."""

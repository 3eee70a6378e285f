"""Reasons that describe the execution of a task's steps, and who or what ended the task.

A one-shot fault has no duration. A field called `run_reason` says why a run ended: a keyword such as `nodeFailed`, or
an error message from the node.
"""

from typing import Literal

from raftchaos.common.schema.fault_type import Resource
from raftchaos.common.schema.reason import BaseReason, NameSample
from raftchaos.experiments.reasons.steady_state import SteadyStateReason
from raftchaos.measurements.probe_failures import ProbeFailure
from raftchaos.proxy.results.coverage import Miss

StepOutcome = Literal["failed", "lost", "notRun"]
"""The outcome of an unsuccessful step."""


# ---- Failures


class StepFailed(BaseReason, frozen=True):
    """A required step failed."""

    step: str
    node: str
    """The name of the node, or an empty string if the step ran on no node."""
    outcome: StepOutcome
    run_reason: str
    may_have_happened: bool = False
    """Whether the step's one-shot fault may have been injected even though the step failed."""


class FaultNotReverted(BaseReason, frozen=True):
    """A fault could not be reverted, and may still be active."""

    run: str
    node: str
    run_reason: str


class ConditionNotEvaluated(BaseReason, frozen=True):
    """Evaluating the condition of a step raised an error."""

    step: str
    error: str


class StartHookFailed(BaseReason, frozen=True):
    """A hook failed before the first fault."""

    hook: str
    failure: ProbeFailure


class EndHookFailed(BaseReason, frozen=True):
    """A hook failed after the last fault."""

    hook: str
    failure: ProbeFailure


class EvaluationFailed(BaseReason, frozen=True):
    """The leader could not evaluate the task, because of a bug in raftchaos. The leader's log has the details."""


ExecutionFailure = (
    StepFailed | FaultNotReverted | ConditionNotEvaluated | StartHookFailed | EndHookFailed | EvaluationFailed
)
"""Any failure to carry out the experiment."""


# ---- Missing evidence


class NoNodeMatched(BaseReason, frozen=True):
    """The task had no target nodes."""


class NoConditionHeld(BaseReason, frozen=True):
    """Every step was omitted because of its condition."""


class DependencyStayedDown(BaseReason, frozen=True):
    """A restarted dependency did not accept connections again within its step, so no service could have recovered."""

    dependency: str
    step: str


class RestartFailed(BaseReason, frozen=True):
    """The command that was to restart a dependency ended with an error."""

    dependency: str
    step: str
    exit_code: int


class StepIncomplete(BaseReason, frozen=True):
    """A step failed or was skipped on one node, and the task continued."""

    step: str
    node: str
    failed: bool
    """True if the step failed, and False if it was skipped."""
    run_reason: str


class StepCutShort(BaseReason, frozen=True):
    """A step with a one-shot fault ended before the fault's target had recovered."""

    step: str
    run_reason: str


class AmountNotReached(BaseReason, frozen=True):
    """A fault consumed only part of the requested amount of a resource."""

    resource: Resource
    share: float


class TargetPartlyMissed(BaseReason, frozen=True):
    """A fault could not affect some of the connections, requests, processes or pods that it was aimed at."""

    misses: tuple[Miss, ...]


class FaultFellShort(BaseReason, frozen=True):
    """A fault missed a part of its target, or was much weaker than the experiment requested."""

    fault: str
    step: str
    node: str
    shortfall: AmountNotReached | TargetPartlyMissed
    sources: str = ""
    """The node's description of what caused the misses, such as the name of a disruption budget."""
    pods: NameSample | None = None
    """The pods on which the fault acted, or None if it acted on the node."""


class FaultAffectedNothing(BaseReason, frozen=True):
    """A fault was active, but affected no request, process or resource."""

    fault: str
    step: str
    run_reason: str = ""


class NoOpenConnection(BaseReason, frozen=True):
    """A fault for the connections that are open at its start found none, since the service connects for each call."""

    fault: str
    step: str


ClientHabit = Literal["encrypts", "onlyListens", "onlyReads", "looksUpNothing", "requiresTls", "needsNoLink"]


class ErrorsDoNotApply(BaseReason, frozen=True):
    """An observed service makes no call that a fault could answer with an error.

    As a task's main reason, it says that the event cannot happen. Otherwise it names a step that was left untested.
    """

    fault: str
    step: str
    habit: ClientHabit


MissedBecause = Literal["encrypts", "onlyReads", "looksUpNothing", "hasNoConnection"]


class FaultMissedService(BaseReason, frozen=True):
    """A fault did not reach the service, for a known cause that would not protect it from the real event."""

    fault: str
    step: str
    cause: MissedBecause


class InstanceMayBeNeeded(BaseReason, frozen=True):
    """The service did not go on without one instance of a dependency, but no other may be able to replace that."""

    dependency: str
    step: str


class DependencyNotUsed(BaseReason, frozen=True):
    """None of the requests by which the service is judged calls the dependency that got a fault."""

    fault: str
    step: str
    proxies: NameSample
    requests: NameSample
    """The requests, each as a method and path, or else as the quoted name of its probe or load."""


class DependencyUseNotShown(BaseReason, frozen=True):
    """The judged requests showed no sign of calling a dependency, and a fault on it may have hit only a poller."""

    fault: str
    step: str
    proxies: NameSample
    requests: NameSample


class OnlyOtherCallsMatched(BaseReason, frozen=True):
    """A fault that selects calls, such as writes, affected none of those that the judged requests make."""

    fault: str
    step: str
    proxies: NameSample
    requests: NameSample


RequestsNotReached = DependencyNotUsed | DependencyUseNotShown | OnlyOtherCallsMatched
"""Any reason why a fault that affected some traffic says nothing about the judged requests."""

MissingEvidence = (
    NoNodeMatched
    | NoConditionHeld
    | DependencyStayedDown
    | RestartFailed
    | StepIncomplete
    | StepCutShort
    | FaultFellShort
    | FaultAffectedNothing
    | NoOpenConnection
    | ErrorsDoNotApply
    | FaultMissedService
    | InstanceMayBeNeeded
    | RequestsNotReached
)
"""Any reason why an experiment did not test what it was meant to test."""


# ---- Early ends


class DeadlinePassed(BaseReason, frozen=True):
    """The task did not end before its deadline."""

    deadline_seconds: float


class HealthNeverEstablished(BaseReason, frozen=True):
    """The task was still waiting for its probes to show that the service is healthy."""

    obstacle: SteadyStateReason
    """The reason why the service was not considered healthy."""


class NeverApproved(BaseReason, frozen=True):
    """The task was still waiting for approval."""


class RunUnfinished(BaseReason, frozen=True):
    """The task was still waiting for a run to end."""

    run: str
    status: str
    run_reason: str


class CancelRequested(BaseReason, frozen=True):
    """A user or program cancelled the task."""

    message: str = ""


class HaltRequested(BaseReason, frozen=True):
    """A user or program halted the cluster. A halt is an emergency stop of all experiments."""

    message: str = ""


class SubmitterTokenRevoked(BaseReason, frozen=True):
    """The API token used to submit the task was revoked."""

    submitter: str


class ReplacedBySchedule(BaseReason, frozen=True):
    """The task's schedule started a newer task, which replaced this one under the concurrency policy `Replace`."""


class RestoredFromBackup(BaseReason, frozen=True):
    """The cluster was restored from a backup in which the task was unfinished."""


EarlyEnd = (
    DeadlinePassed
    | HealthNeverEstablished
    | NeverApproved
    | RunUnfinished
    | CancelRequested
    | HaltRequested
    | SubmitterTokenRevoked
    | ReplacedBySchedule
    | RestoredFromBackup
)
"""Any reason for an early end that is unrelated to the task's service and faults."""


# ---- Context


class RolloutPosition(BaseReason, frozen=True):
    """The stage that a rollout had reached. A rollout extends an experiment to more nodes in each stage."""

    stage: int
    """The number of the stage."""
    stages: int
    """The total number of stages."""
    nodes: int
    """The number of target nodes in this stage."""


class ContinuedWithoutNodes(BaseReason, frozen=True):
    """The task continued after losing nodes, because the affected steps set `continueOnFailure`."""

    nodes: NameSample


class DependencyUsedBySome(BaseReason, frozen=True):
    """Only some of the requests by which the service is judged call the dependency that got a fault."""

    proxies: NameSample
    requests: NameSample
    """The requests that do not call it."""


class DependencyUseUnknown(BaseReason, frozen=True):
    """It could not be measured whether any judged request calls the dependency that got a fault."""

    proxies: NameSample
    requests: NameSample


Reach = RequestsNotReached | DependencyUsedBySome | DependencyUseUnknown
"""Any reason about requests that a fault missed, or may have missed."""


class BreakingPoint(BaseReason, frozen=True):
    """The result of a step that searches for the strength at which a fault breaks the service."""

    step: str
    parameter: str
    """The name of the fault parameter that the search varied."""
    survives: float | None = None
    """The highest value that the service survived."""
    breaks: float | None = None
    """The lowest value that broke the service."""
    unclear: float | None = None
    """The value at which the search stopped because the result was inconclusive."""


ExecutionReason = (
    ExecutionFailure | MissingEvidence | EarlyEnd | RolloutPosition | ContinuedWithoutNodes | BreakingPoint | Reach
)
"""Any reason about the execution of a task."""

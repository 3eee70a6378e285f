"""The API's requests and responses for tasks: validating, previewing, submitting and inspecting them."""

from typing import Annotated, Any, Final, Literal

from msgspec import Meta, field

from raftchaos.cluster.state.dependency_calls import DependencyUse
from raftchaos.cluster.state.runs import Effect
from raftchaos.cluster.state.unconfirmed import UnconfirmedFault
from raftchaos.common import limits
from raftchaos.common.runs import RunStatus
from raftchaos.common.schema.api_body import ApiObject, ApiRequestBody, ApiResponse, Flag, Name, Reason
from raftchaos.common.schema.reason import BaseReason, code_of
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.experiments.reasons.service import ServiceCause, ServiceResult
from raftchaos.experiments.statuses import CoordinationMode, InterruptReason, ReasonCategory, RedirectPhase, TaskStatus
from raftchaos.experiments.validation.messages import (
    PreviewBody,
)
from raftchaos.faults.parameters.common_parameters import CommonParameters
from raftchaos.proxy.results.coverage import Coverage

MAX_CHECKED_YAML_LENGTH: Final = 64 * 1024
"""The longest YAML text that a peer parses. A longer one could occupy its CPU for seconds."""


class ScheduleBody(PreviewBody, frozen=True):
    """A request to save the schedule of an experiment."""

    may_replace: Flag = False
    """Whether the schedule replaces a different one of the same name. Otherwise, that is a conflict."""
    name: Name | None = None
    """The name of the schedule. By default, it is that of the experiment."""


class CheckBody(ApiRequestBody, frozen=True):
    """A request to validate the text of an experiment."""

    text: Annotated[
        str,
        Meta(
            max_length=MAX_CHECKED_YAML_LENGTH,
            description=f"YAML, at most {MAX_CHECKED_YAML_LENGTH:,} characters",
        ),
    ]


TaskId = Annotated[
    str,
    Meta(
        min_length=1,
        max_length=limits.MAX_TASK_ID_LENGTH,
        description=f"at most {limits.MAX_TASK_ID_LENGTH} letters, digits and the characters . _ -, "
        "starting with a letter or digit",
    ),
]


class TaskBody(PreviewBody, frozen=True):
    """A request to submit an experiment as a task."""

    id: TaskId = ""
    """The permanent ID of the task. If the caller chooses none, one is generated."""


class RerunBody(ApiRequestBody, frozen=True):
    """A request to repeat the experiment of an earlier task."""

    seed: Annotated[Literal["same", "new"], Meta(description="same or new")] = "same"
    """Whether to reuse the seed. With `new`, the experiment's random choices of targets and times are made again."""
    id: TaskId = ""
    """The ID of the new task. If the caller chooses none, one is generated."""


class CancelBody(ApiRequestBody, frozen=True):
    """A request to revert a task's active faults and end the task."""

    reason: Reason = ""


class FaultView(ApiObject, frozen=True, omit_defaults=True):
    """A fault of a step, with all parameters filled in.

    After the task has ended, long texts in the parameters may be truncated, or the parameters omitted. The task's field
    `omittedFields` lists what was removed.
    """

    type: str
    parameters: dict[str, Any]
    one_shot: bool = False
    """Whether this is a one-shot fault, which cannot be reverted."""

    @property
    def common(self) -> CommonParameters:
        """The parameters that several fault types share. Decoding them does not require the fault type's definition."""
        return CommonParameters.decode(self.parameters)


class RunView(ApiObject, frozen=True):
    """A run: one step on one node. Times are in milliseconds since the epoch, or 0 if unknown."""

    id: str
    iteration: int
    node: str
    attempt: int
    status: RunStatus
    targets: tuple[str, ...]
    planned_ms: int
    granted_ms: int
    """The time at which the cluster allowed the node to start the run."""
    active_ms: int
    ended_ms: int
    duration_seconds: float
    reason: str
    effects: tuple[Effect, ...]
    """The effect of each fault of the step. The list is empty until the run has ended."""
    message: str = ""
    """`reason` and the loss of a target in plain words."""
    coverage: tuple[Coverage, ...] = ()
    """For each of `effects`, what the fault affected, what it did not match, and what it could not affect."""
    target_lost_ms: int = 0
    """The time at which a target, such as a pod, disappeared and its fault ended with it, or 0 if none did."""
    target_loss_cause: str = ""
    """What happened to that target."""

    @property
    def faults_ended_ms(self) -> int:
        """The time from which the faults were no longer active on all targets, or 0 if they still are."""
        return self.target_lost_ms or self.ended_ms

    @property
    def has_ended_without_revert(self) -> bool:
        """Whether the run ended without a confirmed revert, so that `ended_ms` does not tell when its faults ended."""
        return self.status is RunStatus.REVERT_FAILED or self.reason == InterruptReason.NODE_FAILED


class StepDefinition(ApiObject, frozen=True, omit_defaults=True):
    """The faults and the timing of a step."""

    name: str
    scenario: str
    faults: tuple[FaultView, ...]
    duration_seconds: float
    delay_before_seconds: float
    continue_on_failure: bool


class StepView(StepDefinition, frozen=True):
    """A step of a task with its runs."""

    index: int
    status: str
    """`pending`, `running`, `notReached`, or the worst outcome among the step's runs."""
    runs: tuple[RunView, ...]
    effects: tuple[Effect, ...] | None = None
    """The effects of the step's faults across all nodes. They are present only after the task has ended."""
    pods: tuple[str, ...] = ()
    """The targeted Kubernetes pods, as NAMESPACE/NAME."""
    when: str = ""
    """The condition under which the step runs, or empty if it always runs."""


class NodeOutcome(ApiObject, frozen=True):
    """The outcome of a task on one node."""

    outcome: str
    reason: str
    runs: int
    affected: int
    """The number of times that faults took effect on the node."""
    effects: Effect


class ProbeCountsDuringFaults(ApiObject, frozen=True):
    """The results of a probe while faults were active."""

    total: int = 0
    """The number of checks. For a traffic probe, the number of requests."""
    failed: int = 0
    """The number of checks or requests that did not meet the expectation."""
    outage_ms: int = 0
    """The longest continuous period during which no client was served."""


class ResponseTimes(ApiObject, frozen=True):
    """Percentiles of the response time, in milliseconds."""

    p50: int
    p95: int
    p99: int


class ProbeOutcome(ApiObject, frozen=True):
    """The results of a steady-state probe over the whole task."""

    name: str
    total: int
    """The number of checks. For a traffic probe, the number of requests."""
    failed: int
    """The number of failed checks. For a traffic probe, the number of requests that failed or were too slow."""
    not_run: int
    """The number of times that the probe could not be run."""
    last_value: float | None = None
    """The number that the last check measured, if this type of probe measures one."""
    during_faults: ProbeCountsDuringFaults = ProbeCountsDuringFaults()
    """The results while faults were active."""
    latency_before: ResponseTimes | None = None
    """The response times before the first fault, or null if none were measured.

    Error responses that arrived quickly are excluded, so that they do not count as fast responses.
    """
    latency_during: ResponseTimes | None = None
    """The response times while faults were active."""
    latency_after: ResponseTimes | None = None
    """The response times after the last fault."""
    max_latency_ms: int = 0
    """The limit for the response time, or 0 if there is none."""


class DependencyCalls(ApiObject, frozen=True):
    """The calls that the requests of one probe or load made to one dependency before the first fault."""

    source: str
    """The name of the probe or load."""
    is_load: bool
    proxy: str
    """The name of the proxy in front of the dependency."""
    use: DependencyUse
    calls_per_request: float | None = None
    """The mean number of calls that one request causes, or null if it could not be measured."""
    background_calls_per_second: float | None = None
    """The rate of the calls that no probe or load causes, or null if it could not be measured."""
    is_sequential: bool | None = None
    """Whether each call of a request waits for the previous one. Null if that is unknown, or there is only one call."""


class ReasonView(ApiObject, frozen=True):
    """A reason for a verdict, as data and as a sentence. Later releases may add codes."""

    code: str
    """The stable identifier of this kind of reason, such as `outageTooLong`."""
    text: str
    """The reason in plain words. The wording may change between releases."""
    facts: dict[str, Any] = field(default_factory=dict)
    """The values that belong to the code. A nested reason is an object with its own `code`."""
    probes: tuple[str, ...] = ()
    """The names of the probes that the reason concerns."""

    def is_of(self, *reason_types: type[BaseReason]) -> bool:
        """Return whether this is a reason of one of these types, and has its facts."""
        return self.code in map(code_of, reason_types)

    def stands_for(self, *reason_types: type[BaseReason]) -> bool:
        """Return whether this is a reason of one of these types, or replaces one that was too large to store."""
        return self.facts.get("originalCode", self.code) in map(code_of, reason_types)


class AssertionOutcome(ApiObject, frozen=True):
    """The outcome of an assertion."""

    name: str
    """The assertion as the experiment states it."""
    passed: bool | None
    """Whether the assertion held, or null if that is unknown."""
    message: str
    """A sentence that states what was found and what was expected."""
    kind: str = ""
    """The document field that makes the assertion, such as `minSuccessRate`.

    It is `audit` for the check that confirmed writes can still be read after the faults.
    """
    reason: ReasonView | None = None
    """The code and the facts behind `message`."""


class ObservedService(ApiObject, frozen=True, kw_only=True):
    """What a `service` probe found. The task's other probes are not included."""

    probe: str
    result: ServiceResult
    cause: ServiceCause
    is_failure: bool
    """Whether the finding fails the task, unless something other than the faults may explain it."""
    text: str
    """What was seen, as a clause."""
    advice: str | None
    """What to do about it, or null if it calls for nothing."""
    requests: RequestCounts | None = None
    """The plain HTTP requests to all watched instances since the first fault, or null if none was seen."""
    restarts: int
    """How often a process of the service exited and was replaced."""
    has_unchecked_work: bool
    """Whether the service also uses the dependency outside of requests. Jobs may have been lost there unseen."""
    is_link_idle: bool = False
    """Whether the service served its requests well, and made no call to the dependency in all of the observation."""


class ServiceOutcome(ApiObject, frozen=True):
    """The outcome of a task for the service under test."""

    client_summary: str
    """A sentence about what clients experienced during the faults, or empty if there were no clients."""
    time_to_recovery_ms: int | None
    """The time from the last fault until the steady state held again.

    It is null if the service did not recover, or if recovery was not checked.
    """
    recovery_failure: str
    """The reason why the service did not recover; empty if it recovered, or was not checked."""
    inconclusive_reason: str
    """The reason why the outcome is unknown, or empty if it is known."""
    probes: tuple[ProbeOutcome, ...]
    assertions: tuple[AssertionOutcome, ...] = ()
    fault_summary: str = ""
    """A sentence that states how long faults were active and how many checks failed during that time."""
    dependency_calls: tuple[DependencyCalls, ...] = ()
    """The calls of each probe and load to each dependency. The dependencies that get faults come first."""
    observed: ObservedService | None = None
    """The worst finding of the task's `service` probes, or null if it has none."""


class BreachPoint(ApiObject, frozen=True):
    """The point at which a service lost its steady state."""

    step: int
    """The `index` of the step that the service did not survive."""
    at_ms: int
    after_ms: int
    """The time for which the faults of that step had been active when the service broke."""


class TaskRow(ApiResponse, frozen=True):
    """The summary of a task, as it appears in lists."""

    id: str
    name: str
    description: str
    coordination_mode: CoordinationMode
    status: TaskStatus
    final_status: TaskStatus | None
    """The status with which the task will end. It is already known while the task reverts its faults."""
    verdict: Verdict | None
    reason: str
    """`reasonCategory` and `reasons` as one line of text. Programs should use those two fields instead."""
    targets: tuple[str, ...]
    """The names of the nodes that the task may affect."""
    max_nodes: int
    disabled_safeguards: tuple[str, ...]
    """The safety checks that the experiment has disabled."""
    submitted_ms: int
    started_ms: int
    recovery_started_ms: int
    """The time at which the last fault ended, if the service's recovery is being observed; otherwise 0."""
    ended_ms: int
    deadline_ms: int
    step_count: int
    """The number of steps, or 0 if it is no longer known."""
    current_step: int
    progress: float
    """The completed fraction of the task, from 0 to 1."""
    failed_steps: tuple[str, ...] = ()
    """The names of the steps that failed on at least one node."""
    unconfirmed_faults: tuple[UnconfirmedFault, ...] = ()
    """The faults of the task that may still be active. The list can change after the task has ended."""
    nodes: dict[str, NodeOutcome] | None = None
    """The outcome on each node.

    This field, `outcomes`, `nodesOmitted`, `service` and `omittedFields` are present only after the task has ended.
    """
    outcomes: dict[str, int] | None = None
    """The number of nodes with each outcome."""
    nodes_omitted: int | None = None
    """The number of nodes that are omitted from `nodes`."""
    service: ServiceOutcome | None = None
    omitted_fields: tuple[str, ...] | None = None
    """The details that were omitted to limit the size of the stored task."""
    approved_by: str = ""
    """The caller that approved the task, if it needed approval."""
    breach: BreachPoint | None = None
    """The point at which the service broke; null if it survived every step, or if that is unknown.

    It is set as soon as the service breaks, and the task then ends as failed.
    """
    reason_category: ReasonCategory | None = None
    """The kind of problem with which the task ends, if any."""
    reasons: tuple[ReasonView, ...] = ()
    """The reasons for the verdict, or for ending early. The main reason comes first."""
    url: str = ""
    """The URL that the first HTTP probe or load requests, without credentials and query. It may be truncated."""
    pods: tuple[str, ...] = ()
    """The Kubernetes pods that the task's steps target, as NAMESPACE/NAME."""
    redirect_phase: RedirectPhase | None = None
    """The phase of the task's redirects, or null if it has none now."""


class TaskView(TaskRow, frozen=True, kw_only=True):
    """A task with its steps and their runs."""

    steps: tuple[StepView, ...]
    now_ms: int
    """The wall-clock time of the responding peer."""


class Tasks(ApiResponse, frozen=True):
    """A page of tasks: the unfinished ones first, then the finished ones from newest to oldest."""

    tasks: tuple[TaskRow, ...]
    next: str
    """The ID after which the next page starts, or empty on the last page."""


class PlannedRun(ApiObject, frozen=True):
    """A run that would be planned."""

    run: str
    node: str
    """The name of the node, or `*` for whichever node claims the run first."""
    duration_seconds: float


class BisectionStage(ApiObject, frozen=True):
    """A stage of a bisection. A bisection tries a fault at several strengths to find where the service breaks."""

    bisection_name: str
    """The name of the bisection. Each stage of a bisection is one step, and these steps are consecutive."""
    parameter: str
    value: float


class PlannedStep(StepDefinition, frozen=True):
    """A step in a preview."""

    runs: tuple[PlannedRun, ...]
    actions: dict[str, str] = field(default_factory=dict)
    """What the step would do on each node, such as which processes it would affect or which disk it would fill."""
    pods: tuple[str, ...] = ()
    """The Kubernetes pods that would be targeted, as NAMESPACE/NAME."""
    when: str = ""
    """The condition under which the step runs, or empty if it always runs."""
    stage: BisectionStage | None = None


class PlannedLoad(ApiObject, frozen=True):
    """A load in a preview."""

    name: str
    target: str
    """The request, such as POST http://shop.example/orders, or the address to which connections are opened."""
    requests_per_second: float
    """The total rate of all nodes."""
    nodes: tuple[str, ...]
    """The nodes that would currently send the load."""


class PlannedMetricProbe(ApiObject, frozen=True):
    """A `prometheus` probe in a preview. The times are null if its query has no usable result now."""

    name: str
    asked_from: str
    """The node that has run the query for this preview. The experiment may run it on another node."""
    failure: str | None = None
    """Why the query has no usable result or is out of range now, or null if it is within range."""
    interval_seconds: float | None = None
    """The time between two new values."""
    window_seconds: float | None = None
    """The length of the period that one value summarizes, or 0 for a single moment."""
    age_seconds: float | None = None
    """The age of the oldest of the latest samples."""
    max_abort_delay_seconds: float | None = None
    """The longest time from a breach of the query's limit until the faults are reverted.

    It is also null if the probe does not apply during the faults.
    """
    too_coarse: str | None = None
    """Why the experiment cannot pass with these metrics, and what to change. Null if it can."""


class RefusalView(ApiObject, frozen=True, omit_defaults=True):
    """A reason why a request would be refused."""

    code: str
    error: str
    hint: str = ""


class BlastRadiusView(ApiObject, frozen=True):
    """The limits on the number of nodes that may have active faults at the same time."""

    active_nodes: int
    max_nodes: int | None
    max_percent: int | None
    effective_max_nodes: int
    """The number of nodes that these limits allow to have faults at the same time."""


class PreviewResponse(ApiResponse, frozen=True):
    """A preview of what an experiment would do if it were submitted now."""

    accepted: bool
    refusals: tuple[RefusalView, ...]
    name: str
    coordination_mode: CoordinationMode
    deadline_seconds: float
    disabled_safeguards: tuple[str, ...]
    """The safety checks that the experiment disables."""
    targets: tuple[str, ...]
    """The nodes that the experiment may affect."""
    max_concurrent_nodes: int
    """The largest number of nodes that run one step at the same time."""
    limits: BlastRadiusView
    steps: tuple[PlannedStep, ...]
    load: tuple[PlannedLoad, ...] = ()
    """The loads that would be sent. They start when the task is accepted and stop when it ends."""
    stages: tuple[tuple[str, ...], ...] = ()
    """For a rollout, which extends the faults to more nodes in stages, the nodes of each stage."""
    checked_by_nodes: bool = False
    """Whether the nodes were asked if they can run the experiment.

    They are asked only in a dry run by a caller with the operator role.
    """
    metric_probes: tuple[PlannedMetricProbe, ...] = ()
    """The lag of each `prometheus` probe. Only a dry run by a caller with the operator role runs their queries."""
    redirects: tuple[dict[str, str], ...] = ()
    """For each redirect, what it would do on each node, such as how many connections it would close."""

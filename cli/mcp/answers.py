"""The result types of the MCP (Model Context Protocol) tools, which AI assistants call.

The results are condensed versions of the API's responses, because an assistant's context window is limited. Times are
in seconds. Field names are part of the tools' output, so they must stay stable.
"""

from dataclasses import dataclass, field
from typing import Any

from raftchaos.analytics.results.views import InsightWarning
from raftchaos.client.messages.cluster import NodeView
from raftchaos.client.messages.faults import FaultTypeView
from raftchaos.client.messages.reverts import RevertConfirmation
from raftchaos.client.reverts.wording import advise, describe_unconfirmed
from raftchaos.cluster.state.unconfirmed import left_behind, node_names
from raftchaos.experiments.statuses import FINAL_TASK_STATUSES
from raftchaos.verdicts.results.tasks import PlannedMetricProbe, PlannedStep, PreviewResponse, TaskRow, TaskView
from raftchaos.verdicts.wording.explanations import explain_task, explain_verdict
from raftchaos.verdicts.wording.unconfirmed_text import describe_faults


@dataclass(frozen=True)
class FaultSummary:
    """A type of fault."""

    type: str
    summary: str
    unsupported_reason: str
    """The reason why the responding peer's machine cannot inject this fault, or empty if it can."""

    @classmethod
    def from_view(cls, view: FaultTypeView) -> FaultSummary:
        return cls(view.type, view.summary, view.unsupported_reason)


@dataclass(frozen=True)
class Parameter:
    """A parameter of a fault."""

    name: str
    description: str
    required: bool
    default: Any


@dataclass(frozen=True)
class FaultExplained:
    """A type of fault with its parameters."""

    type: str
    kind: str
    """Either `continuous` (the fault is reverted) or `oneShot` (it happens once and cannot be reverted)."""
    summary: str
    parameters: list[Parameter]
    example: dict[str, Any]
    """An example with enough parameters to inject the fault."""


@dataclass(frozen=True)
class Scenario:
    """A built-in experiment that can serve as a starting point."""

    name: str
    question: str
    """The question that the experiment answers."""


@dataclass(frozen=True)
class Node:
    """A node of the cluster, as experiments name it."""

    name: str
    status: str
    drained: bool
    """Whether the node is closed to new experiments."""
    labels: dict[str, str]
    environment: str
    """The only environment for which the node accepts experiments. If empty, it accepts all."""
    proxies: list[str]
    reasons: list[str]
    """The reasons why the node is unhealthy."""

    @classmethod
    def from_view(cls, view: NodeView) -> Node:
        return cls(
            name=view.name,
            status=view.status_label,
            drained=view.drained,
            labels=view.labels,
            environment=view.environment,
            proxies=list(view.proxies),
            reasons=list(view.reasons),
        )


@dataclass(frozen=True)
class DocumentProblem:
    """A validation error at one location in a document."""

    line: int | None
    path: str
    code: str
    """The stable name of this kind of problem, such as `unknown-field`."""
    found: str
    """What the document contains at this location."""
    expected: str
    """What the document should contain instead."""
    suggestion: str | None
    """The value that the author probably intended."""


@dataclass(frozen=True)
class ValidationResult:
    """The result of validating a document without contacting the cluster."""

    valid: bool
    problems: list[DocumentProblem]


@dataclass(frozen=True)
class PlannedFault:
    """A fault with all its effective parameters."""

    type: str
    parameters: dict[str, Any]


@dataclass(frozen=True)
class Step:
    """The plan for one step of an experiment."""

    name: str
    seconds: float
    faults: list[PlannedFault]
    nodes: list[str]
    """The nodes on which the step would run. `*` stands for whichever node claims the step first."""
    pods: list[str]
    actions: list[str]
    """What each node would do in detail, such as which disk it would fill and by how much."""

    @classmethod
    def from_view(cls, step: PlannedStep) -> Step:
        return cls(
            name=step.name,
            seconds=step.duration_seconds,
            faults=[
                PlannedFault(fault.type, {name: value for name, value in fault.parameters.items() if value is not None})
                for fault in step.faults
            ],
            nodes=[run.node for run in step.runs],
            pods=list(step.pods),
            actions=[f"{node}: {activity}" for node, activity in step.actions.items()],
        )


@dataclass(frozen=True)
class Preview:
    """The result of a dry run of an experiment. Nothing was submitted."""

    accepted: bool
    checked_by_nodes: bool
    """Whether the nodes were asked if they can run the experiment. Only a caller with the operator role can ask."""
    refusals: list[str]
    ends_within_seconds: float
    steps: list[Step]
    load: list[str]
    """The requests that the experiment would send."""
    warnings: list[str]
    """How late the `prometheus` probes can abort the experiment, and why they may keep it from passing."""

    @classmethod
    def from_view(cls, preview: PreviewResponse) -> Preview:
        return cls(
            accepted=preview.accepted,
            checked_by_nodes=preview.checked_by_nodes,
            refusals=[
                f"{refusal.error} ({refusal.hint})" if refusal.hint else refusal.error for refusal in preview.refusals
            ],
            ends_within_seconds=preview.deadline_seconds,
            steps=[Step.from_view(step) for step in preview.steps],
            load=[f"{load.target}: {load.requests_per_second:g} requests per second" for load in preview.load],
            warnings=[warning for probe in preview.metric_probes for warning in _metric_warnings(probe)],
        )


def _metric_warnings(probe: PlannedMetricProbe) -> list[str]:
    warnings = []
    if probe.failure:
        warnings.append(f"{probe.name}: {probe.failure}")
    if probe.max_abort_delay_seconds is not None:
        warnings.append(f"{probe.name}: an abort can come up to {probe.max_abort_delay_seconds:.0f} s late")
    if probe.too_coarse:
        warnings.append(f"inconclusive at best: {probe.too_coarse}")
    return warnings


@dataclass(frozen=True)
class Task:
    """An experiment that the cluster has accepted."""

    id: str
    status: str
    ended: bool
    verdict: str
    """The verdict: `passed`, `failed`, `inconclusive` or `observed`. It is empty until the task ends.

    `observed` means that the experiment defines no steady state (health conditions) to check.
    """
    reason: str
    """The explanation of the verdict or, until the task ends, of the task's current status."""
    progress: float
    """The completed fraction of the task, from 0 to 1."""
    diagnoses: list[str] = field(default_factory=list)
    """Why the service failed and what to change, as far as the evidence shows. Only the tool `watch` fills this in."""
    unconfirmed_faults: list[str] = field(default_factory=list)
    """The faults that may still be active although their runs have ended. If there are any, tell a person."""

    @classmethod
    def from_view(cls, view: TaskRow | TaskView) -> Task:
        ended = view.status in FINAL_TASK_STATUSES
        explanation = explain_verdict(view) if ended else explain_task(view)
        return cls(
            id=view.id,
            status=view.status,
            ended=ended,
            verdict=view.verdict or "",
            reason=explanation,
            progress=round(view.progress, 2),
            unconfirmed_faults=describe_faults(view.unconfirmed_faults),
        )


@dataclass(frozen=True)
class NodeWarning:
    """A metric of a node that is beyond its limit, or probably soon will be."""

    node: str
    age_seconds: float
    summary: str
    recommendation: str

    @classmethod
    def from_view(cls, view: InsightWarning) -> NodeWarning:
        return cls(view.node, view.age_seconds, view.summary, view.recommendation)


@dataclass(frozen=True)
class Status:
    """A summary of the cluster's state."""

    leader: str
    """The name of the leader, or empty if there is none."""
    unsafe_reasons: list[str]
    """The reasons why no experiment should start now. The list is empty if it is safe."""
    warnings: list[NodeWarning]
    """The most urgent warnings of all nodes."""
    unchecked_nodes: list[str]
    """The nodes whose warnings are unknown."""
    unknown_objectives: list[str]
    """The objectives that could be at risk without a warning, as with stale data."""
    halts: list[str]
    """The reasons for the halts in force. No experiment starts until a person lifts the halts."""
    tasks: list[Task]
    """The unfinished tasks, followed by the most recent finished ones."""
    unconfirmed_faults: list[str]
    """The faults that may still be active although their runs have ended, including dismissed ones."""


@dataclass(frozen=True)
class Reverts:
    """Whether the nodes have confirmed that the faults are reverted."""

    reverted: bool
    """If false, faults may still be active: tell a person, unless `problems` lists only dismissed faults, and
    nodes on which no experiment has a fault.
    """
    unconfirmed_nodes: list[str]
    problems: list[str]
    """The nodes and faults that are not confirmed, and why."""
    advice: list[str]

    @classmethod
    def from_view(cls, view: RevertConfirmation | None) -> Reverts:
        if view is None:
            return cls(False, [], ["the peer stopped responding before the nodes had confirmed"], ["Try again."])
        nodes = [node.name for node in view.unconfirmed_nodes]
        nodes += node_names(left_behind(view.unchecked_faults))
        return cls(view.reverted, nodes, describe_unconfirmed(view), advise(view))


@dataclass(frozen=True)
class Cancelled:
    """A task that was cancelled."""

    task: Task
    reverts: Reverts


@dataclass(frozen=True)
class Halted:
    """A halt is in force: on the peers that know of it, nothing starts until a person resumes."""

    id: str
    notified_peers: list[str]
    """The peers to which the halt was sent."""
    reverts: Reverts

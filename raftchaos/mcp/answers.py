"""What the tools answer: less than the API, since an assistant's context is small. Times are seconds."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from raftchaos.model.api.cluster import NodeView
from raftchaos.model.api.faults import FaultTypeView
from raftchaos.model.api.tasks import PlannedStep, PreviewAnswer, TaskRow, TaskView
from raftchaos.model.explained import explain_task, verdict_words
from raftchaos.model.statuses import FINAL
from raftchaos.report.weak_spots import in_lines, summary_of


@dataclass(frozen=True)
class FaultSummary:
    """A type of fault."""

    type: str
    summary: str
    lacks: str
    """Why the peer's machine cannot do it; empty if it can."""

    @classmethod
    def of(cls, view: FaultTypeView) -> FaultSummary:
        return cls(view.type, view.summary, view.why_not)


@dataclass(frozen=True)
class Parameter:
    """A parameter of a fault."""

    name: str
    meaning: str
    required: bool
    default: Any


@dataclass(frozen=True)
class FaultExplained:
    """A type of fault with its parameters."""

    type: str
    kind: str
    """continuous: it is reverted; oneShot: it happens once and cannot be reverted."""
    summary: str
    parameters: list[Parameter]
    example: dict[str, Any]
    """Parameters that suffice."""


@dataclass(frozen=True)
class Scenario:
    """An experiment to start from."""

    name: str
    question: str
    """That it answers."""


@dataclass(frozen=True)
class Node:
    """A node of the cluster, as experiments name it."""

    name: str
    status: str
    drained: bool
    labels: dict[str, str]
    environment: str
    """It takes only experiments for this environment; empty: any."""
    proxies: list[str]
    reasons: list[str]
    """Why it is not healthy."""

    @classmethod
    def of(cls, view: NodeView) -> Node:
        return cls(
            name=view.name,
            status=view.status,
            drained=view.drained,
            labels=view.labels,
            environment=view.environment,
            proxies=list(view.proxies),
            reasons=list(view.reasons),
        )


@dataclass(frozen=True)
class Problem:
    """What is wrong at one place of a document."""

    line: int | None
    path: str
    code: str
    """The stable name of this kind of problem, such as `unknown-field`."""
    found: str
    expected: str
    suggestion: str | None
    """What was probably meant."""


@dataclass(frozen=True)
class Checked:
    """What a check without the cluster has found."""

    valid: bool
    problems: list[Problem]


@dataclass(frozen=True)
class Fault:
    """A fault with all parameters that it would have."""

    type: str
    parameters: dict[str, Any]


@dataclass(frozen=True)
class Step:
    """What a step would do."""

    name: str
    seconds: float
    faults: list[Fault]
    nodes: list[str]
    """Where it would run; * is whichever node asks first."""
    pods: list[str]
    deeds: list[str]
    """What it would do beyond what it says itself, as how much of which disk."""

    @classmethod
    def of(cls, step: PlannedStep) -> Step:
        return cls(
            name=step.name,
            seconds=step.duration_seconds,
            faults=[
                Fault(fault.type, {name: value for name, value in fault.parameters.items() if value is not None})
                for fault in step.faults
            ],
            nodes=[run.node for run in step.runs],
            pods=list(step.pods),
            deeds=[f"{node}: {deed}" for node, deed in step.deeds.items()],
        )


@dataclass(frozen=True)
class Preview:
    """What an experiment would do now. Nothing was submitted."""

    accepted: bool
    nodes_asked: bool
    """Whether the nodes said that they can run it: they are asked only for an operator."""
    refusals: list[str]
    ends_within_seconds: float
    steps: list[Step]
    load: list[str]
    """Requests that it would send."""

    @classmethod
    def of(cls, answer: PreviewAnswer) -> Preview:
        return cls(
            accepted=answer.accepted,
            nodes_asked=answer.asked,
            refusals=[f"{one.error} ({one.hint})" if one.hint else one.error for one in answer.refusals],
            ends_within_seconds=answer.deadline_seconds,
            steps=[Step.of(step) for step in answer.steps],
            load=[f"{load.target}: {load.requests_per_second:g} a second" for load in answer.load],
        )


@dataclass(frozen=True)
class Task:
    """A task: one accepted experiment."""

    id: str
    status: str
    ended: bool
    verdict: str
    """passed, failed, inconclusive, or observed if it has no steady state; empty before its end."""
    why: str
    progress: float
    """How much of it is over, 0 to 1."""
    findings: list[str]
    """What a search for weak spots has found so far, a line each; empty in a list of tasks."""

    @classmethod
    def of(cls, view: TaskRow | TaskView) -> Task:
        ended = view.status in FINAL
        why = verdict_words(view) if ended else explain_task(view)
        search = summary_of(view) if isinstance(view, TaskView) else None
        findings = in_lines(search) if search else []
        return cls(view.id, view.status, ended, view.verdict or "", why, round(view.progress, 2), findings)


@dataclass(frozen=True)
class Status:
    """The cluster at a glance."""

    leader: str
    """Empty if there is none."""
    unsafe: list[str]
    """Why no experiment should begin now; empty if one may."""
    halts: list[str]
    """Reasons of the halts that are in force: nothing starts until a person resumes."""
    tasks: list[Task]
    """Unfinished ones first, then the newest."""


@dataclass(frozen=True)
class Halted:
    """A halt is in force: all faults are being reverted, and nothing starts until a person resumes."""

    id: str
    told: list[str]
    """Peers that know it already."""

"""Tasks, as the API takes and answers them."""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

from msgspec import Meta, field

from raftchaos import limits
from raftchaos.model.api.parts import Answer, Body, Part, Reason
from raftchaos.model.mandate import Mandate
from raftchaos.model.parameters.common import CommonParameters
from raftchaos.model.runs import Effect, RunStatus
from raftchaos.model.statuses import CoordinationMode, ReasonCategory, TaskStatus, Verdict
from raftchaos.model.weak_spots import Exploration, Findings

_DOCUMENTS: Final = "#/components/schemas/"
_NAMED: Final = {"anyOf": [{"$ref": _DOCUMENTS + kind} for kind in ("ChaosScenario", "ChaosOrchestration")]}


class PreviewBody(Body, frozen=True):
    """What would an orchestration do now?"""

    document: Annotated[
        Any,
        Meta(description="a ChaosOrchestration", extra_json_schema={"$ref": f"{_DOCUMENTS}ChaosOrchestration"}),
    ]
    scenarios: Annotated[
        list[Annotated[Any, Meta(extra_json_schema=_NAMED)]],
        Meta(description="a list of the documents that its steps name: ChaosScenario and ChaosOrchestration"),
    ] = field(default_factory=list)
    mandate: Annotated[Mandate | None, Meta(description="a user of Kubernetes, and namespaces that are spared")] = None
    """Whom it is for, if its submitter only passes it on. It gives no rights: theirs must be enough, too."""


class CheckBody(Body, frozen=True):
    """Is this a valid experiment?"""

    text: Annotated[str, Meta(max_length=limits.CHECKED, description=f"YAML, at most {limits.CHECKED:,} characters")]


class ProblemView(Part, frozen=True):
    """Something that is wrong with a text."""

    line: int
    """The first is 1."""
    path: str
    """Where it is in the document: `spec.steps[1].durationSeconds`."""
    code: str
    """The stable name of this kind of problem, such as `unknown-field`."""
    found: str
    expected: str
    suggestion: str | None
    """What was probably meant."""
    message: str
    """The last three as a sentence."""


class CheckAnswer(Answer, frozen=True):
    """What is wrong with a text, or what it says."""

    problems: tuple[ProblemView, ...]
    """The first ones, by line."""
    documents: tuple[PreviewBody, ...]
    """Each experiment in it with the documents that its steps name; none while there is a problem."""


TaskId = Annotated[
    str,
    Meta(
        min_length=1,
        max_length=limits.TASK_ID,
        description=f"at most {limits.TASK_ID} letters, digits, and . _ - after the first",
    ),
]


class TaskBody(PreviewBody, frozen=True):
    """Accept an orchestration as a task."""

    id: TaskId = ""
    """Chosen by the caller, for ever; without one an id is made."""


class RerunBody(Body, frozen=True):
    """Do again what a task did."""

    seed: Annotated[Literal["same", "new"], Meta(description="same or new")] = "same"
    """With `new`, other targets and moments are drawn where the experiment leaves them to chance."""
    id: TaskId = ""
    """Of the new task, chosen by the caller; without one an id is made."""


class CancelBody(Body, frozen=True):
    """Revert what is active and end the task."""

    reason: Reason = ""


class FaultView(Part, frozen=True, omit_defaults=True):
    """A fault of a step. Its parameters are complete. Once its task has ended, long texts in them are cut short, or
    all are left out: see `shed`."""

    type: str
    parameters: dict[str, Any]
    one_shot: bool = False
    """It cannot be reverted."""

    @property
    def common(self) -> CommonParameters:
        """The parameters that can be read without the fault catalogue."""
        return CommonParameters.decode(self.parameters)


class RunView(Part, frozen=True):
    """One step on one node. Times are milliseconds since 1970, 0 where nothing is known."""

    id: str
    iteration: int
    node: str
    attempt: int
    status: RunStatus
    targets: tuple[str, ...]
    planned_ms: int
    granted_ms: int
    active_ms: int
    ended_ms: int
    duration_seconds: float
    reason: str
    effects: tuple[Effect, ...]
    """What each fault of the step did; empty until the run has ended."""
    why: str = ""
    """The reason in plain words."""


class StepPart(Part, frozen=True, omit_defaults=True):
    """What a step does."""

    name: str
    scenario: str
    faults: tuple[FaultView, ...]
    duration_seconds: float
    delay_before_seconds: float
    continue_on_failure: bool


class StepView(StepPart, frozen=True):
    """A step of a task with its runs."""

    index: int
    status: str
    """`pending`, `running`, `notReached`, or the worst that came of its runs."""
    runs: tuple[RunView, ...]
    effects: tuple[Effect, ...] | None = None
    """What its faults did on all nodes; only of a task that has ended."""
    pods: tuple[str, ...] = ()
    """The pods of Kubernetes that it is done to, as NAMESPACE/NAME."""
    when: str = ""
    """The condition on which it takes place; empty: always."""


class NodeOutcome(Part, frozen=True):
    """What came of a task at one node."""

    outcome: str
    reason: str
    runs: int
    touched: int
    effects: Effect


class UnderFaults(Part, frozen=True):
    """What a probe has seen while faults were active."""

    asked: int = 0
    """How many answers there were; of traffic, requests."""
    bad: int = 0
    """How many of them were not as expected."""
    outage_ms: int = 0
    """How long nobody was served at a time, at most."""


class ResponseTimes(Part, frozen=True):
    """Percentiles in milliseconds."""

    p50: int
    p95: int
    p99: int


class ProbeOutcome(Part, frozen=True):
    """What a probe of the steady state has seen in the whole task."""

    name: str
    asked: int
    """How often it was asked; of traffic, the requests."""
    bad: int
    """How often the answer was not as expected; of traffic, the requests that failed or were too slow."""
    unknown: int
    """How often it could not be asked."""
    found: float | None = None
    """The number that its last answer had, if it finds one."""
    under: UnderFaults = UnderFaults()
    """What it has seen while faults were active."""
    before: ResponseTimes | None = None
    """How long answers took before the first fault, errors that came in time left out; null: there was none."""
    faults: ResponseTimes | None = None
    """While faults were active."""
    after: ResponseTimes | None = None
    """After the last one."""
    below_ms: int = 0
    """How long an answer may take; 0: as long as it likes."""


class ReasonView(Part, frozen=True):
    """One reason for a verdict, as data and as a sentence. Later releases may add codes."""

    code: str
    """The stable identifier of this kind of reason, such as `outageTooLong`."""
    text: str
    """The reason in plain words. The wording may change between releases."""
    facts: dict[str, Any] = field(default_factory=dict)
    """The values that belong to the code. A nested reason is an object with its own `code`."""
    probes: tuple[str, ...] = ()
    """The names of the probes that it is about."""


class AssertionOutcome(Part, frozen=True):
    """What became of an assertion."""

    name: str
    """In the words of the experiment."""
    held: bool | None
    """Null: unknown."""
    told: str
    """What was found, and what was expected."""
    claim: str = ""
    """The field of the document that makes the assertion, such as `holdsForShare`; or `ledger`."""
    reason: ReasonView | None = None
    """The code and the facts behind `told`."""


class ServiceOutcome(Part, frozen=True):
    """What came of the service."""

    clients: str
    """What clients saw while the faults were active, as a sentence; empty if there were none."""
    recovered_ms: int | None
    """How long after the last fault the steady state held again; null if it did not, or nobody asked."""
    broken: str
    """Why it has not recovered; empty if it has, or nobody asked."""
    unknown: str
    """Why it is unknown."""
    probes: tuple[ProbeOutcome, ...]
    assertions: tuple[AssertionOutcome, ...] = ()
    survived: str = ""
    """How long faults were active, and how many answers were wrong meanwhile, as a sentence."""


class BrokeIn(Part, frozen=True):
    """Where a service stopped keeping its steady state."""

    step: int
    """The `index` of the step that it did not survive."""
    at_ms: int
    after_ms: int
    """How long the faults of the step had been active then."""


class TaskRow(Answer, frozen=True):
    """A task in a list."""

    id: str
    name: str
    description: str
    mode: CoordinationMode
    status: TaskStatus
    final: TaskStatus | None
    """What it ends as; known while it reverts."""
    verdict: Verdict | None
    reason: str
    """The category and the reasons in one line. Programs should use `reasonCategory` and `reasons`."""
    targets: tuple[str, ...]
    """Names of the nodes that it may touch."""
    max_nodes: int
    disarmed: tuple[str, ...]
    """Safety nets that it does without."""
    submitted_ms: int
    started_ms: int
    recovering_ms: int
    """When its last fault was off, if its service is watched after it; 0 otherwise."""
    ended_ms: int
    deadline_ms: int
    step_count: int
    """0 if nobody knows it any more."""
    current_step: int
    progress: float
    """How much of it is over, 0 to 1."""
    failed_steps: tuple[str, ...] = ()
    """Names of the steps that have failed at a node."""
    nodes: dict[str, NodeOutcome] | None = None
    """What came of it at each node; this and what follows only of a task that has ended."""
    outcomes: dict[str, int] | None = None
    """How many nodes had which outcome."""
    nodes_omitted: int | None = None
    """How many are not among `nodes`."""
    service: ServiceOutcome | None = None
    shed: tuple[str, ...] | None = None
    """What was left out for its size."""
    approved_by: str = ""
    """Who let it begin, if it needed approval."""
    broke_in: BrokeIn | None = None
    """Known as soon as the service has broken: the task then ends as failed. Null if it survived every step, or nobody
    can tell."""
    reason_category: ReasonCategory | None = None
    """The kind of problem with which it ends, if any."""
    reasons: tuple[ReasonView, ...] = ()
    """Why it has its verdict, or is ending early. The main reason comes first."""


class TaskView(TaskRow, frozen=True, kw_only=True):
    """A task with its steps and their runs."""

    steps: tuple[StepView, ...]
    now_ms: int
    """The wall clock of the peer."""
    exploration: Exploration | None = None
    """What it searches, if it is a search for weak spots."""
    findings: Findings | None = None
    """What that has found so far. Of a task that has ended some may be left out: see `shed`."""


class Tasks(Answer, frozen=True):
    """A page of tasks: unfinished ones first, then the newest."""

    tasks: tuple[TaskRow, ...]
    next: str
    """The id to continue after; empty at the end."""


class PlannedRun(Part, frozen=True):
    """A run that would be planned."""

    run: str
    node: str
    """`*` stands for whichever node asks first."""
    duration_seconds: float


class SearchStage(Part, frozen=True):
    """A step that is one strength of a search."""

    of: str
    """Name of the search: all of its strengths have it, and follow each other."""
    parameter: str
    value: float


class PlannedStep(StepPart, frozen=True):
    """A step of a preview."""

    runs: tuple[PlannedRun, ...]
    deeds: dict[str, str] = field(default_factory=dict)
    """What it would do beyond what it says itself, by node: how much of which disk or memory, or which processes."""
    pods: tuple[str, ...] = ()
    """The pods of Kubernetes that it would be done to, as NAMESPACE/NAME."""
    when: str = ""
    """The condition on which it takes place; empty: always."""
    stage: SearchStage | None = None


class PlannedLoad(Part, frozen=True):
    """A load of a preview."""

    name: str
    target: str
    """What gets it, as POST http://shop.example/orders, or the address that gets connections."""
    requests_per_second: float
    """Of all nodes together."""
    nodes: tuple[str, ...]
    """Those that would send it now."""


class Refusal(Part, frozen=True, omit_defaults=True):
    """Why something would be refused."""

    code: str
    error: str
    hint: str = ""


class Bounds(Part, frozen=True):
    """How many nodes may be under faults at once."""

    active_nodes: int
    max_nodes: int | None
    max_percent: int | None
    at_once: int


class PreviewAnswer(Answer, frozen=True):
    """What an orchestration would do now."""

    accepted: bool
    refusals: tuple[Refusal, ...]
    name: str
    mode: CoordinationMode
    deadline_seconds: float
    disarmed: tuple[str, ...]
    """Safety nets that it would do without."""
    targets: tuple[str, ...]
    """Nodes that it may touch."""
    takers: int
    """How many nodes each step is on at a time."""
    limits: Bounds
    steps: tuple[PlannedStep, ...]
    load: tuple[PlannedLoad, ...] = ()
    """What a service would get, from the acceptance until the end."""
    stages: tuple[tuple[str, ...], ...] = ()
    """The nodes of each stage of a rollout."""
    asked: bool = False
    """Whether the nodes were asked if they can run it; only an operator's dry run does that."""

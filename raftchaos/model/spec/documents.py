"""The two kinds of document that users write: ChaosOrchestration and ChaosScenario.

Validation, error messages and JSON schemas are all derived from these classes. Use `raftchaos.model.loader` to parse a
document: it reports all problems at once, with their locations.
"""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.explore.spec import Explore
from raftchaos.model.schema.base import Constraint, SpecModel, Validator
from raftchaos.model.schema.values import Description, Duration, Name, fits_variable_limit
from raftchaos.model.schema.violations import Violation
from raftchaos.model.spec.assertions import Assertion
from raftchaos.model.spec.hooks import Hook
from raftchaos.model.spec.load import Load
from raftchaos.model.spec.rollouts import Rollout
from raftchaos.model.spec.safety import Safety
from raftchaos.model.spec.schedule import ScheduleField
from raftchaos.model.spec.steady_state import Probe
from raftchaos.model.spec.steps import ScenarioFault, Step
from raftchaos.model.spec.targets import TargetNodes, TargetPods, TargetService, validate_pod_targets
from raftchaos.model.spec.variables import VARIABLE_RULE, is_variable_name, validate_has_value
from raftchaos.model.state.resolved import DEFAULT_RECOVER_WITHIN_SECONDS, MAX_SEED

API_VERSION: Final = "raftchaos.io/v1"


Variables = Annotated[
    dict[Annotated[str, Constraint(is_variable_name, VARIABLE_RULE)], Annotated[Any, Validator(validate_has_value)]],
    Constraint(fits_variable_limit, f"at most {limits.MAX_VARIABLES_SIZE:,} bytes, and numbers of 64 bits"),
]
"""The values of an experiment's variables, by name."""


class Metadata(SpecModel):
    """The name, namespace, labels and annotations of a document."""

    name: Annotated[Name, "Name of the document: lower-case letters, digits and inner hyphens."]
    namespace: Annotated[
        Name | None, "Namespace for pods that the document names without one; if omitted, `default`."
    ] = None
    labels: Annotated[dict[str, str], "Labels: for Kubernetes, and for people; they change nothing here."] = {}
    annotations: Annotated[
        dict[str, str], "Annotations: for Kubernetes, and for people; they change nothing here."
    ] = {}


class OrchestrationSpec(SpecModel):
    """The faults of an experiment, their targets, the conditions for passing, and the safety limits."""

    description: Annotated[Description, "The question that the experiment answers, for people."] = ""
    environment: Annotated[
        Name | None,
        "Which environment it is meant for, such as prod. Nodes whose peers were started with `--environment` "
        "accept only experiments with the same value.",
    ] = None
    coordination_mode: Annotated[
        Literal["parallel", "sequential", "leaderAssigned", "peerToPeer"],
        "parallel: all targets run a step together; sequential: one target after another runs all steps; "
        "leaderAssigned: each step is given to the least loaded target; peerToPeer: targets take the steps "
        "themselves.",
    ] = "parallel"
    target_nodes: Annotated[TargetNodes, "Which nodes; default: all active ones."] = TargetNodes()
    variables: Annotated[Variables, "Values by name; `{{ name }}` stands for one of them elsewhere."] = {}
    steady_state: Annotated[
        list[Probe],
        Meta(max_length=limits.MAX_PROBES),
        "Conditions that the service must meet before the first fault (otherwise none is injected), while the "
        "steps run (otherwise the task is aborted), and after them.",
    ] = []
    recover_within_seconds: Annotated[
        Duration,
        "How long after the last fault the service may need until the steady state holds again, in seconds, above "
        "0, at most a day; default 60.",
    ] = DEFAULT_RECOVER_WITHIN_SECONDS
    load: Annotated[
        list[Load],
        Meta(max_length=limits.MAX_LOADS),
        "Requests that a service gets from the acceptance of the task until its end.",
    ] = []
    steps: Annotated[
        list[Step], Meta(min_length=1, max_length=limits.MAX_STEPS), "The steps, which run one after another."
    ] = []
    explore: Annotated[
        Explore | None,
        "Instead of steps: a search for the smallest sets of faults that break the service, {entry, proxies, …}.",
    ] = None
    hooks: Annotated[
        list[Hook], Meta(max_length=limits.MAX_HOOKS), "What is done before the first fault and at the end."
    ] = []
    assertions: Annotated[
        list[Assertion],
        Meta(max_length=limits.MAX_PROBES),
        "What else must be true for the task to pass, decided at its end on all that was recorded.",
    ] = []
    safety: Annotated[Safety, "Safety limits."] = Safety()
    schedule: Annotated[
        ScheduleField, "When the cluster runs it by itself: a cron line, or {cron, at, meanSecondsBetween, …}."
    ] = None
    concurrency_policy: Annotated[
        Literal["Forbid", "Allow", "Replace"],
        "If it is due while its last task is unfinished: Forbid (the default) leaves it out, Allow starts one "
        "more, Replace cancels the old one first.",
    ] = "Forbid"
    max_iterations: Annotated[
        int,
        Meta(ge=1, le=limits.MAX_ITERATIONS),
        "How often the steps are run through, 1 to 1000; default 1. The first iteration with a failure is the last "
        "one.",
    ] = 1
    rollout: Annotated[
        Rollout | None,
        "Runs through the steps on a few targets first, then on more of them, as long as the steady state holds. "
        "Needs steadyState and the mode parallel.",
    ] = None
    retarget: Annotated[
        Literal["never", "replacements"],
        "What happens if a process or a pod ends while a fault affects it: never (the default): the "
        "fault ends with it; replacements: what takes its place gets the fault for the rest of the time, at most "
        f"{limits.MAX_RETARGETS} times on each node. Not in the mode peerToPeer, where any node may take the rest.",
    ] = "never"
    seed: Annotated[
        Annotated[int, Meta(ge=0, le=MAX_SEED)] | None,
        "Seed of every random choice; default: a hash of the document's name.",
    ] = None
    steps_in_parallel: Annotated[
        bool,
        "Whether the steps run side by side instead of one after another; default false. Those that do the same to "
        "one target still wait for each other.",
    ] = False
    enable_reporting: Annotated[bool, "Whether nodes keep their measurements for the report; default true."] = True
    target_pods: Annotated[
        TargetPods | None, "Instead of nodes: which pods of Kubernetes. A step may name its own."
    ] = None
    target_services: Annotated[
        list[TargetService],
        Meta(max_length=limits.MAX_STEP_SERVICES),
        "Instead of nodes: Kubernetes services whose pods are the targets. A step may name its own.",
    ] = []

    def validate(self) -> Violation | None:
        return validate_pod_targets(self.target_pods, self.target_services)


class ChaosOrchestration(SpecModel):
    """An experiment: steps that inject faults, and the nodes or pods that they target."""

    api_version: Annotated[Literal["raftchaos.io/v1"], "Version of the language: raftchaos.io/v1."]
    kind: Annotated[Literal["ChaosOrchestration"], "Kind of the document."]
    metadata: Annotated[Metadata, "Name and labels of the document."]
    spec: Annotated[OrchestrationSpec, "The faults, their targets, and the safety limits."]


class ScenarioSpec(SpecModel):
    """A group of faults that are injected together."""

    description: Annotated[Description, "What the scenario simulates, for people."] = ""
    faults: Annotated[
        list[ScenarioFault],
        Meta(min_length=1, max_length=limits.MAX_SCENARIO_FAULTS),
        "The faults, each {type, parameters}.",
    ]


class ChaosScenario(SpecModel):
    """A named group of faults with default parameters, which the steps of experiments can refer to."""

    api_version: Annotated[Literal["raftchaos.io/v1"], "Version of the language: raftchaos.io/v1."]
    kind: Annotated[Literal["ChaosScenario"], "Kind of the document."]
    metadata: Annotated[Metadata, "Name and labels of the document."]
    spec: Annotated[ScenarioSpec, "Faults that are injected together."]


DOCUMENT_KINDS: Final[dict[str, type[ChaosOrchestration] | type[ChaosScenario]]] = {
    "ChaosOrchestration": ChaosOrchestration,
    "ChaosScenario": ChaosScenario,
}
"""The model class for each value of `kind`."""

"""The kinds of document that users write: ChaosOrchestration, ChaosScenario, ChaosSuite and Application.

Validation, error messages and JSON schemas are all derived from these classes. Use
`raftchaos.experiments.validation.loader` to parse a document: it reports all problems at once, with their locations.

A node's peer is the raftchaos instance that runs there.
"""

from typing import Annotated, Any, Final, Literal

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.base import Constraint, SpecModel, Validator
from raftchaos.common.schema.values import Description, Duration, Name, fits_variable_limit
from raftchaos.common.schema.violations import Violation
from raftchaos.experiments.spec.assertions import Assertion
from raftchaos.experiments.spec.hooks import Hook
from raftchaos.experiments.spec.load import Load
from raftchaos.experiments.spec.rollouts import Rollout
from raftchaos.experiments.spec.safety import Safety
from raftchaos.experiments.spec.schedule import ScheduleField
from raftchaos.experiments.spec.steady_state import Probe
from raftchaos.experiments.spec.steps import ScenarioFault, Step
from raftchaos.experiments.spec.suite import SuiteSpec
from raftchaos.experiments.spec.targets import TargetNodes, TargetPods, TargetService, validate_pod_targets
from raftchaos.experiments.spec.variables import VARIABLE_RULE, is_variable_name, validate_has_value
from raftchaos.faults.spec.resolved import MAX_SEED
from raftchaos.probes.spec.application import ApplicationReference, ApplicationSpec

API_VERSION: Final = "raftchaos.io/v1"


Variables = Annotated[
    dict[Annotated[str, Constraint(is_variable_name, VARIABLE_RULE)], Annotated[Any, Validator(validate_has_value)]],
    Constraint(fits_variable_limit, f"at most {limits.MAX_VARIABLES_SIZE:,} bytes, with numbers that fit in 64 bits"),
]
"""The values of an experiment's variables, by name."""


class Metadata(SpecModel):
    """The name, namespace, labels and annotations of a document."""

    name: Annotated[
        Name, "Name of the document: lower-case letters, digits and hyphens, not starting or ending with a hyphen."
    ]
    namespace: Annotated[
        Name | None, "Default namespace for the pods that the document selects; if omitted, `default`."
    ] = None
    labels: Annotated[
        dict[str, str], "Labels for Kubernetes and for human readers. They do not affect the experiment."
    ] = {}
    annotations: Annotated[
        dict[str, str], "Annotations for Kubernetes and for human readers. Your own do not affect the experiment."
    ] = {}


class OrchestrationSpec(SpecModel):
    """The faults of an experiment, their targets, the conditions for passing, and the safety limits."""

    description: Annotated[Description, "Free text that states the question that the experiment answers."] = ""
    environment: Annotated[
        Name | None,
        "The environment that the experiment is meant for, such as prod. Nodes whose peers were started with "
        "`--environment` accept only experiments with the same value.",
    ] = None
    coordination_mode: Annotated[
        Literal["parallel", "sequential", "leaderAssigned", "peerToPeer"],
        "How steps are distributed among the targets. parallel: all targets run a step together; sequential: one "
        "target after another runs all steps; leaderAssigned: each step is assigned to the least loaded target; "
        "peerToPeer: targets claim steps themselves.",
    ] = "parallel"
    target_nodes: Annotated[
        TargetNodes,
        "The nodes to target; default: all active nodes. In a Kubernetes resource, traffic faults without any "
        "target act on the pods of its namespace that allow faults, and other faults need a target.",
    ] = TargetNodes()
    variables: Annotated[Variables, "Named values that other fields can refer to as `{{ name }}`."] = {}
    application: Annotated[
        ApplicationReference,
        "File with the Application whose requests the probes and loads send, relative to this file. Without "
        "steadyState, every request is probed. Only the command line reads such files.",
    ] = None
    steady_state: Annotated[
        list[Probe],
        Meta(max_length=limits.MAX_PROBES),
        "Conditions that the service must meet before the first fault (otherwise no fault is injected), while the "
        "steps run (otherwise the task is aborted), and after the steps.",
    ] = []
    recovery_timeout_seconds: Annotated[
        Duration | None,
        "Time that the service has to return to its steady state after the last fault, in seconds, above 0, at most a "
        "day; if omitted, 60, or 90 with a `service` probe.",
    ] = None
    load: Annotated[
        list[Load],
        Meta(max_length=limits.MAX_LOADS),
        "Requests that raftchaos sends to a service from the time the task is accepted until it ends.",
    ] = []
    steps: Annotated[
        list[Step], Meta(min_length=1, max_length=limits.MAX_STEPS), "The steps, which run one after another."
    ]
    hooks: Annotated[
        list[Hook],
        Meta(max_length=limits.MAX_HOOKS),
        "Actions that run before the first fault or at the end of the task.",
    ] = []
    assertions: Annotated[
        list[Assertion],
        Meta(max_length=limits.MAX_PROBES),
        "Additional conditions for the task to pass. They are evaluated at the end, over all recorded data.",
    ] = []
    safety: Annotated[Safety, "Safety limits."] = Safety()
    schedule: Annotated[
        ScheduleField,
        "When the cluster runs the experiment automatically: a cron expression, or {cron, at, meanSecondsBetween, …}.",
    ] = None
    concurrency_policy: Annotated[
        Literal["Forbid", "Allow", "Replace"],
        "What happens if a scheduled experiment is due while its previous task is unfinished. Forbid (the default): "
        "no new task starts; Allow: another task starts; Replace: the previous task is cancelled first.",
    ] = "Forbid"
    max_iterations: Annotated[
        int,
        Meta(ge=1, le=limits.MAX_ITERATIONS),
        "Number of times to run the steps, 1 to 1000; default 1. The task stops after the first iteration with a "
        "failure.",
    ] = 1
    rollout: Annotated[
        Rollout | None,
        "Runs the steps on a few targets first, and then on more as long as the steady state holds. Requires "
        "steadyState and coordinationMode: parallel.",
    ] = None
    retarget: Annotated[
        Literal["never", "replacements"] | None,
        "What happens if a process or pod exits while a fault affects it. never: the fault ends too; "
        "replacements: the fault moves to the replacement process or pod for the remaining time, at most "
        f"{limits.MAX_RETARGETS} "
        "times on each node. Not available in peerToPeer mode, where any node could claim the rest of the step. "
        "Default: replacements if it is available and a fault has `service` or `dependency`, otherwise never.",
    ] = None
    seed: Annotated[
        Annotated[int, Meta(ge=0, le=MAX_SEED)] | None,
        "Seed for all random choices; default: a hash of the document's name.",
    ] = None
    steps_in_parallel: Annotated[
        bool,
        "Whether the steps run concurrently instead of one after another; default false. Steps that inject the same "
        "fault into the same target still wait for each other.",
    ] = False
    enable_reporting: Annotated[bool, "Whether nodes keep their measurements for the report; default true."] = True
    target_pods: Annotated[
        TargetPods | None, "The Kubernetes pods to target instead of nodes. A step can override this."
    ] = None
    target_services: Annotated[
        list[TargetService],
        Meta(max_length=limits.MAX_STEP_SERVICES),
        "Kubernetes services whose pods are targeted instead of nodes. A step can override this.",
    ] = []

    def validate(self) -> Violation | None:
        return validate_pod_targets(self.target_pods, self.target_services)


class ChaosOrchestration(SpecModel):
    """An experiment: steps that inject faults, and the nodes or pods that they target."""

    api_version: Annotated[Literal["raftchaos.io/v1"], "Version of the document format: raftchaos.io/v1."]
    kind: Annotated[Literal["ChaosOrchestration"], "Kind of the document."]
    metadata: Annotated[Metadata, "Name and labels of the document."]
    spec: Annotated[OrchestrationSpec, "The faults, their targets, and the safety limits."]


class ScenarioSpec(SpecModel):
    """A group of faults that are injected together."""

    description: Annotated[Description, "Free text that describes what the scenario simulates."] = ""
    faults: Annotated[
        list[ScenarioFault],
        Meta(min_length=1, max_length=limits.MAX_SCENARIO_FAULTS),
        "The faults, each {type, parameters}.",
    ]


class ChaosScenario(SpecModel):
    """A named group of faults with default parameters, which the steps of experiments can refer to."""

    api_version: Annotated[Literal["raftchaos.io/v1"], "Version of the document format: raftchaos.io/v1."]
    kind: Annotated[Literal["ChaosScenario"], "Kind of the document."]
    metadata: Annotated[Metadata, "Name and labels of the document."]
    spec: Annotated[ScenarioSpec, "Faults that are injected together."]


class ChaosSuite(SpecModel):
    """A set of experiments that the cluster runs one after another, and reports as one result matrix."""

    api_version: Annotated[Literal["raftchaos.io/v1"], "Version of the document format: raftchaos.io/v1."]
    kind: Annotated[Literal["ChaosSuite"], "Kind of the document."]
    metadata: Annotated[Metadata, "Name and labels of the document."]
    spec: Annotated[SuiteSpec, "The experiments, and when they run."] = SuiteSpec()


class Application(SpecModel):
    """The application under test, which is described once for all experiments of a project."""

    api_version: Annotated[Literal["raftchaos.io/v1"], "Version of the document format: raftchaos.io/v1."]
    kind: Annotated[Literal["Application"], "Kind of the document."]
    metadata: Annotated[Metadata, "Name and labels of the document."]
    spec: Annotated[ApplicationSpec, "The application's address, login and requests."]


DocumentModel = ChaosOrchestration | ChaosScenario | ChaosSuite | Application

DOCUMENT_KINDS: Final[dict[str, type[DocumentModel]]] = {
    "ChaosOrchestration": ChaosOrchestration,
    "ChaosScenario": ChaosScenario,
    "ChaosSuite": ChaosSuite,
    "Application": Application,
}
"""The model class for each value of `kind`."""

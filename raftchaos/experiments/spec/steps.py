"""The `steps` of an experiment: which faults are injected, for how long, and under which condition."""

from collections.abc import Iterator, Mapping
from typing import Annotated, Any, Final, Literal

from msgspec import Meta, field

from raftchaos.common import limits
from raftchaos.common.schema.base import SchemaOverride, Shorthand, SpecModel
from raftchaos.common.schema.errors import Path
from raftchaos.common.schema.values import Delay, Duration, Name, StepName
from raftchaos.common.schema.violations import ExclusiveFields, FieldConflict, Violation
from raftchaos.experiments.spec.ramp import Ramp, StrengthRange
from raftchaos.experiments.spec.targets import TargetPods, TargetService, validate_pod_targets

_MAX_PARAMETERS: Final = 64
_DEFAULT_DURATION_SECONDS: Final = 60.0
_DEFAULT_BACKOFF_SECONDS: Final = 1.0


class ScenarioFault(SpecModel):
    """A fault and its parameters. The fault's type determines which parameters are valid."""

    type: Annotated[str, Meta(min_length=1), "A fault type, see `raftchaos fault types`."]
    parameters: Annotated[dict[str, Any], Meta(max_length=_MAX_PARAMETERS), "Parameters of the fault."] = {}


class UnconditionalStep(SpecModel):
    """A step without a condition, as it appears under `else`."""

    name: Annotated[StepName, "Name of the step, unique within the experiment."]
    scenario: Annotated[
        Annotated[str, Meta(min_length=1)] | None, "A fault type, a built-in scenario, or the name of a ChaosScenario."
    ] = None
    faults: Annotated[
        Annotated[list[ScenarioFault], Meta(min_length=1, max_length=limits.MAX_SCENARIO_FAULTS)] | None,
        "Alternative to scenario: several faults that are active together, each {type, parameters}.",
    ] = None
    orchestration: Annotated[
        Name | None,
        "Alternative to scenario: the name of another ChaosOrchestration in the same files, whose steps run in place "
        "of this step. That document may contain only `steps`, and is not run on its own.",
    ] = None
    duration_seconds: Annotated[
        Duration,
        "How long the faults last, in seconds, above 0, at most a day; default 60. A one-shot fault, such as a kill, "
        "ends earlier if its target is serving again.",
    ] = _DEFAULT_DURATION_SECONDS
    until: Annotated[
        Literal["recovered"] | None,
        "With `recovered`, the service has to recover while the faults last, as after a failover. The step ends as "
        "soon as all probes that apply `after` hold again. The service gets 130 s, or `recoveryTimeoutSeconds` or "
        "the time that its TCP keep-alive needs if that is longer, but at most `durationSeconds`.",
    ] = None
    delay_before_seconds: Annotated[Delay, "Delay before the step's faults start, in seconds; default 0."] = 0.0
    continue_on_failure: Annotated[
        bool,
        "Whether the task continues if this step fails; default false. The task can then still pass if a node was "
        "lost, but not if a fault could not be injected.",
    ] = False
    parameters: Annotated[
        dict[str, Any],
        Meta(max_length=_MAX_PARAMETERS),
        "Parameters of the faults. They override the scenario's parameters.",
    ] = {}
    retries: Annotated[
        Annotated[int, Meta(ge=0, le=limits.MAX_STEP_RETRIES)] | None,
        "Maximum number of retries, 0 to 10. A step is retried if a fault fails, or if its node is lost and another "
        "node can take over (leaderAssigned, peerToPeer). If omitted, the step is retried once if its node is lost, "
        "and never if a fault fails. A one-shot fault is never retried if it may already have happened.",
    ] = None
    backoff_seconds: Annotated[
        Delay | None,
        "Delay before the first retry after a failure, in seconds; if omitted, 1. The delay doubles with each further "
        "retry.",
    ] = None
    target_pods: Annotated[
        TargetPods | None, "The Kubernetes pods to target; if omitted, the experiment's targets."
    ] = None
    target_services: Annotated[
        list[TargetService],
        Meta(max_length=limits.MAX_STEP_SERVICES),
        "Kubernetes services whose pods are targeted; if omitted, the experiment's targets.",
    ] = []
    bisect: Annotated[
        StrengthRange | None,
        "Finds the strongest fault that the service survives: {parameter, from, to}. Requires steadyState and "
        "coordinationMode: parallel.",
    ] = None
    ramp: Annotated[Ramp | None, "Repeats the step with growing strength: {parameter, from, to, steps}."] = None

    def validate(self) -> Violation | None:
        if sum(source is not None for source in (self.scenario, self.faults, self.orchestration)) != 1:
            return FieldConflict("exactly one of scenario, faults and orchestration")
        if self.bisect is not None and self.ramp is not None:
            return ExclusiveFields(("bisect", "ramp"))
        if self.until is not None and (self.bisect is not None or self.ramp is not None):
            return FieldConflict("until only without bisect and ramp")
        if self.backoff_seconds is not None and not self.retries:
            return FieldConflict("backoffSeconds only together with retries")
        return validate_pod_targets(self.target_pods, self.target_services)

    @property
    def effective_backoff_seconds(self) -> float | None:
        """The delay before the first retry after a failure, or None if failures are not retried."""
        if not self.retries:
            return None
        return _DEFAULT_BACKOFF_SECONDS if self.backoff_seconds is None else self.backoff_seconds


def _bool_to_expression(value: Any) -> Any:
    """Convert a boolean to the expression "true" or "false". Return other values unchanged.

    Variable substitution runs before validation. If the user wrote `when: "{{ zone == 'eu' }}"`, the field therefore
    already holds a boolean instead of an expression.
    """
    return str(value).lower() if isinstance(value, bool) else value


class Step(UnconditionalStep):
    """A step: faults that are active together for a duration. Its faults determine which parameters are valid."""

    when: Annotated[
        Annotated[str, Meta(max_length=limits.MAX_EXPRESSION_LENGTH)] | None,
        Shorthand(_bool_to_expression),
        "A boolean expression. The step runs only if the expression is true.",
    ] = None
    wait_seconds: Annotated[
        Delay,
        "Maximum time to wait for `when` to become true, in seconds; default 0. Use this to wait for an event, such "
        "as the election of a new leader or the start of a rollout.",
    ] = 0.0
    else_: Annotated[
        UnconditionalStep | None,
        SchemaOverride({"type": "object"}),
        "The step that runs instead if `when` is false.",
    ] = field(default=None, name="else")

    def validate(self) -> Violation | None:
        if (self.else_ is not None or self.wait_seconds) and self.when is None:
            return FieldConflict("else and waitSeconds only together with `when`")
        return super().validate()


def iter_spec_entries(spec: Mapping[str, Any], field: str) -> Iterator[tuple[Path, Mapping[str, Any]]]:
    """Yield the path and content of each mapping in the list `spec[field]`. The spec need not be valid.

    If an entry is a step with an `else` step, the `else` step is yielded right after the entry.
    """
    elements = spec.get(field)
    for index, entry in enumerate(elements if isinstance(elements, list) else []):
        if isinstance(entry, Mapping):
            yield (field, index), entry
            if isinstance(entry.get("else"), Mapping):
                yield (field, index, "else"), entry["else"]

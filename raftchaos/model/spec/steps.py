"""The `steps` of an experiment: which faults are injected, for how long, and under which condition."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Annotated, Any, Final

from msgspec import Meta, field

from raftchaos import limits
from raftchaos.model.schema.base import SchemaOverride, Shorthand, SpecModel
from raftchaos.model.schema.errors import Path
from raftchaos.model.schema.values import Delay, Duration, Name, StepName
from raftchaos.model.schema.violations import ExclusiveFields, FieldConflict, Violation
from raftchaos.model.spec.ramp import Ramp, StrengthSearch
from raftchaos.model.spec.targets import TargetPods, TargetService, validate_pod_targets

_MAX_PARAMETERS: Final = 64
_DEFAULT_DURATION_SECONDS: Final = 60.0
_DEFAULT_BACKOFF_SECONDS: Final = 1.0


class ScenarioFault(SpecModel):
    """A fault and its parameters. The fault's type determines which parameters are valid."""

    type: Annotated[str, Meta(min_length=1), "A fault type, see `raftchaos fault types`."]
    parameters: Annotated[dict[str, Any], Meta(max_length=_MAX_PARAMETERS), "Parameters of the fault."] = {}


class UnconditionalStep(SpecModel):
    """A step without a condition, as it appears under `else`."""

    name: Annotated[StepName, "Name of the step, unique in the orchestration."]
    scenario: Annotated[
        Annotated[str, Meta(min_length=1)] | None, "A fault type, a built-in scenario, or the name of a ChaosScenario."
    ] = None
    faults: Annotated[
        Annotated[list[ScenarioFault], Meta(min_length=1, max_length=limits.MAX_SCENARIO_FAULTS)] | None,
        "Instead of scenario: several faults, active together, each {type, parameters}.",
    ] = None
    orchestration: Annotated[
        Name | None,
        "Instead of scenario: the name of another ChaosOrchestration in the same files, all steps of which are "
        "done here. It may contain only `steps`, and is not run by itself.",
    ] = None
    duration_seconds: Annotated[
        Duration,
        "How long the faults last, in seconds, above 0, at most a day; default 60. What is done once, such as a "
        "kill, is over earlier if its target serves again.",
    ] = _DEFAULT_DURATION_SECONDS
    delay_before_seconds: Annotated[
        Delay, "How long the step waits before its faults start, in seconds; default 0."
    ] = 0.0
    continue_on_failure: Annotated[
        bool,
        "Whether the task continues if this step fails; default false. "
        "It may then pass though a node was lost, but not if a fault could not be injected.",
    ] = False
    parameters: Annotated[
        dict[str, Any],
        Meta(max_length=_MAX_PARAMETERS),
        "Parameters of the faults; they replace those of the scenario.",
    ] = {}
    retries: Annotated[
        Annotated[int, Meta(ge=0, le=limits.MAX_STEP_RETRIES)] | None,
        "How many new attempts follow if a fault fails, or if its node is lost and another one can take over "
        "(leaderAssigned, peerToPeer), 0 to 10; if omitted, one after a loss, none after a failure. What cannot "
        "be reverted is never repeated once it may have happened.",
    ] = None
    backoff_seconds: Annotated[
        Delay | None,
        "How long the first new attempt after a failure waits, in seconds; each further one waits twice as long. "
        "If omitted, 1.",
    ] = None
    target_pods: Annotated[TargetPods | None, "Which Kubernetes pods; if omitted, those of the document."] = None
    target_services: Annotated[
        list[TargetService],
        Meta(max_length=limits.MAX_STEP_SERVICES),
        "Kubernetes services whose pods are the targets; if omitted, those of the document.",
    ] = []
    search: Annotated[
        StrengthSearch | None,
        "Finds the strongest fault that the service survives: {parameter, from, to}. Needs steadyState and the "
        "mode parallel.",
    ] = None
    ramp: Annotated[Ramp | None, "Repeats the step with growing strength: {parameter, from, to, steps}."] = None

    def validate(self) -> Violation | None:
        if sum(source is not None for source in (self.scenario, self.faults, self.orchestration)) != 1:
            return FieldConflict("one of scenario, faults and orchestration")
        if self.search is not None and self.ramp is not None:
            return ExclusiveFields(("search", "ramp"))
        if self.backoff_seconds is not None and not self.retries:
            return FieldConflict("retries with backoffSeconds")
        return validate_pod_targets(self.target_pods, self.target_services)

    @property
    def effective_backoff_seconds(self) -> float | None:
        """The delay before the first retry after a failure, or None if failures are not retried."""
        if not self.retries:
            return None
        return _DEFAULT_BACKOFF_SECONDS if self.backoff_seconds is None else self.backoff_seconds


def _bool_to_expression(value: Any) -> Any:
    """Turn a boolean back into an expression: substitution has already evaluated `when: "{{ zone == 'eu' }}"`."""
    return str(value).lower() if isinstance(value, bool) else value


class Step(UnconditionalStep):
    """A step: faults that are active together for a duration. Its faults determine which parameters are valid."""

    when: Annotated[
        Annotated[str, Meta(max_length=limits.MAX_EXPRESSION_LENGTH)] | None,
        Shorthand(_bool_to_expression),
        "An expression that is true or false; the step takes place only if it is true.",
    ] = None
    wait_seconds: Annotated[
        Delay,
        "How long the step waits for `when` to become true, in seconds, such as for a new leader or a rollout that "
        "has begun; default 0.",
    ] = 0.0
    else_: Annotated[
        UnconditionalStep | None,
        SchemaOverride({"type": "object"}),
        "The step that takes place instead if `when` is false.",
    ] = field(default=None, name="else")

    def validate(self) -> Violation | None:
        if (self.else_ is not None or self.wait_seconds) and self.when is None:
            return FieldConflict("when with else and waitSeconds")
        return super().validate()


def iter_spec_entries(spec: Mapping[str, Any], field: str) -> Iterator[tuple[Path, Mapping[str, Any]]]:
    """Yield the path and content of each mapping in a list field of a raw spec. An `else` follows its step."""
    elements = spec.get(field)
    for index, entry in enumerate(elements if isinstance(elements, list) else []):
        if isinstance(entry, Mapping):
            yield (field, index), entry
            if isinstance(entry.get("else"), Mapping):
                yield (field, index, "else"), entry["else"]

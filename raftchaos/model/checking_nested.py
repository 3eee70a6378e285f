"""A step with the field `orchestration` is replaced by all steps of that other, *nested* experiment."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.model.checking_faults import ValidationContext
from raftchaos.model.resolved import Condition, ResolvedOrchestration, ResolvedStep
from raftchaos.model.steps import iter_spec_entries
from raftchaos.model.strengths import StepVariant
from raftchaos.model.violations import FieldConflict, SizeLimitExceeded, UnknownReference

_NESTING_STEP_FIELDS: Final = frozenset({"name", "orchestration", "when", "else"})
"""The fields that a step may have if it refers to another experiment."""
_NESTED_SPEC_FIELDS: Final = frozenset({"description", "variables", "steps"})
"""The fields that the spec of a nested experiment may have."""


class NestedExperiment(NamedTuple):
    """An experiment as seen by others that use it as a step."""

    steps: tuple[ResolvedStep, ...]
    """The experiment's steps. Empty if it is invalid, which is reported where it is defined."""
    forbidden_fields: str = ""
    """The comma-separated fields that it uses although only a top-level experiment may."""


NestedExperiments = Mapping[str, NestedExperiment]


def as_nested_experiment(spec: Mapping[str, Any], resolved: ResolvedOrchestration | None) -> NestedExperiment:
    """Return the view of an experiment that others need in order to use it as a step."""
    if resolved is None:
        return NestedExperiment(())
    forbidden = [key for key in spec if key not in _NESTED_SPEC_FIELDS]
    conditions = ["when"] if any(step.when for step in resolved.steps) else []
    return NestedExperiment(resolved.steps, ", ".join([*forbidden, *conditions]))


def nested_experiment_names(spec: Mapping[str, Any]) -> set[str]:
    """Return the names of the experiments that a raw spec uses as steps."""
    references = (step.get("orchestration") for _, step in iter_spec_entries(spec, "steps"))
    return {name for name in references if isinstance(name, str)}


def expand_nested_step(
    context: ValidationContext, step: Mapping[str, Any], nested: NestedExperiments
) -> list[StepVariant] | None:
    """Return the faults of each step of the experiment that a raw step refers to, or None if there is a problem."""
    name = step["orchestration"]
    path = (*context.path, "orchestration")
    if extra_keys := [key for key in step if key not in _NESTING_STEP_FIELDS]:
        context.problems.add(
            context.origin,
            context.path,
            ", ".join(extra_keys),
            FieldConflict("only name, when and else together with orchestration"),
        )
        return None
    if name not in nested:
        requirement = "a ChaosOrchestration of the same files" if nested else "one of the same files"
        violation = UnknownReference(tuple(nested), requirement)
        context.problems.add(context.origin, path, f"the unknown orchestration {name}", violation, word=name)
        return None
    experiment = nested[name]
    if experiment.forbidden_fields:
        actual = f"{name}, which sets {experiment.forbidden_fields}"
        context.problems.add(
            context.origin,
            path,
            actual,
            FieldConflict("one that has only steps: everything else is set in this document"),
        )
        return None
    return [StepVariant(step.faults, None) for step in experiment.steps] or None


def embed_nested_step(name: str, step: ResolvedStep, disarm: tuple[str, ...], when: Condition | None) -> ResolvedStep:
    """Return a step of a nested experiment as it runs in place of the outer step `name`."""
    return replace(step, name=f"{name}: {step.name}", disarm=disarm, when=when)


def check_step_count(context: ValidationContext, count: int) -> None:
    """Check the number of steps after nested experiments are expanded. `context.path` is the path of the spec."""
    if count > limits.MAX_STEPS:
        actual = f"{count} steps, those of other orchestrations among them"
        context.problems.add(
            context.origin, (*context.path, "steps"), actual, SizeLimitExceeded(f"at most {limits.MAX_STEPS}")
        )

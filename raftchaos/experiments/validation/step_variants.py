"""Expands a step that has a `ramp` or a `bisect` into one variant for each strength."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from raftchaos.common.schema.validator import ignore_problem, parse_model
from raftchaos.common.schema.violations import FieldConflict
from raftchaos.experiments.spec.ramp import Ramp, StrengthRange
from raftchaos.experiments.validation.faults import ScenarioTable, ValidationContext, resolve_step_faults
from raftchaos.faults.spec.resolved import ResolvedFault


class StepVariant(NamedTuple):
    """The faults of a step at one strength.

    `strength` is None if the step has neither a ramp nor a search.
    """

    faults: tuple[ResolvedFault, ...]
    strength: float | None


def expand_step(
    context: ValidationContext, step: Mapping[str, Any], scenarios: ScenarioTable
) -> list[StepVariant] | None:
    """Return one variant of a step for each of its strengths, or report the first problem and return None.

    `step` is the unvalidated mapping from the document.
    """
    progression = _parse_bisect_or_ramp(step)
    parameters = step.get("parameters", {})
    # If `parameters` is not a mapping, `resolve_step_faults` reports that problem.
    if progression is None or not isinstance(parameters, Mapping):
        faults = resolve_step_faults(context, step, scenarios)
        return None if faults is None else [StepVariant(faults, None)]
    if progression.parameter in parameters:
        actual = f"{progression.parameter}, which is already varied from {progression.from_:g} to {progression.to:g}"
        context.problems.add(
            context.origin,
            (*context.path, "parameters", progression.parameter),
            actual,
            FieldConflict("no fixed value for this parameter"),
        )
        return None
    variants: list[StepVariant] = []
    for strength in progression.values():
        faults = resolve_step_faults(
            context, {**step, "parameters": {**parameters, progression.parameter: strength}}, scenarios
        )
        if faults is None:
            return None
        variants.append(StepVariant(faults, strength))
    return variants


def _parse_bisect_or_ramp(step: Mapping[str, Any]) -> StrengthRange | None:
    """Return the `bisect` or `ramp` of an unvalidated step, or None if that field is absent or invalid."""
    for name, model_class in (("bisect", StrengthRange), ("ramp", Ramp)):
        if step.get(name) is not None:
            return parse_model(model_class, step[name], ignore_problem)
    return None

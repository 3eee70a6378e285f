"""The fields `ramp` and `bisect`, which expand one step into a series of steps with increasing fault strength.

The *strength* is the value of one fault parameter, such as `latencyMs`. The strengths form a geometric sequence, and a
*stage* is the step at one of these strengths. A ramp runs all stages in order. A search uses bisection to find the
strength at which the service loses its *steady state*, the set of conditions that a healthy service meets.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Annotated, Any, Final, NamedTuple

from msgspec import Meta, field

from raftchaos.common.schema.base import SpecModel
from raftchaos.common.schema.validator import ignore_problem, parse_model
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.experiments.validation.faults import ScenarioTable, ValidationContext, resolve_step_faults
from raftchaos.faults.spec.resolved import ResolvedFault

_STAGE_RATIO: Final = 1.15  # A search aims for this factor between the strengths of adjacent stages.
_MAX_STAGES: Final = 24  # A search over this many stages runs at most ten of them.

_Strength = Annotated[float, Meta(gt=0)]


class StrengthRange(SpecModel):
    """A search for the strength at which a fault breaks the service.

    The search raises the strength in stages and then bisects the remaining range. A stage ends when the steady state is
    breached, or after `durationSeconds`. The next one begins once the service has recovered.
    """

    parameter: Annotated[str, Meta(min_length=1), "Name of the fault parameter to vary, such as latencyMs."]
    from_: Annotated[_Strength, "The parameter's weakest value, above 0."] = field(name="from")
    to: Annotated[
        _Strength,
        "The parameter's strongest value, above 0. It is less than `from` if smaller values make the fault stronger.",
    ]

    def validate(self) -> Violation | None:
        if self.from_ == self.to:
            return FieldConflict("different values for `from` and `to`")
        return super().validate()

    @property
    def stage_count(self) -> int:
        """The number of strengths, chosen so that adjacent ones differ by a factor of about `_STAGE_RATIO`."""
        return min(_MAX_STAGES, 1 + math.ceil(abs(math.log(self.to / self.from_)) / math.log(_STAGE_RATIO)))

    def values(self) -> list[float]:
        """Return the strengths as a geometric sequence, weakest first, rounded to three significant digits."""
        last_index = self.stage_count - 1
        exact_strengths = [
            self.from_ * (self.to / self.from_) ** (index / last_index) for index in range(last_index + 1)
        ]
        # If `from` and `to` are integers, use integer strengths, unless the bounds are too small for this many stages.
        use_integers = (
            self.from_ == int(self.from_) and self.to == int(self.to) and max(self.from_, self.to) >= 2 * last_index
        )
        rounded_strengths = [float(f"{value:.3g}") for value in exact_strengths]
        strengths = [self.from_, *rounded_strengths[1:-1], self.to]
        return list(dict.fromkeys(int(value) if use_integers else value for value in strengths))


class Ramp(StrengthRange):
    """A step that is repeated with increasing strength. A breach of the steady state ends the task as usual."""

    steps: Annotated[
        int,
        Meta(ge=2, le=_MAX_STAGES),
        "Number of values, 2 to 24; default 5. Each is stronger than the previous one by the same factor.",
    ] = 5

    @property
    def stage_count(self) -> int:
        """The number of strengths, which the document sets in `steps`."""
        return self.steps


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

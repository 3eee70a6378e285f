"""Validation and resolution of three features of steps: conditions, nested experiments, and pod targets.

A `when` condition is attached to every resolved step that it governs, and is evaluated once in advance to find errors.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from raftchaos.model.checking_faults import ValidationContext
from raftchaos.model.conditions import EarlierStep, evaluate_condition
from raftchaos.model.judged import StoredProbeSummary
from raftchaos.model.probes import probe_type
from raftchaos.model.problems import ExpressionError
from raftchaos.model.resolved import Condition, ResolvedOrchestration, ResolvedStep
from raftchaos.model.steps import Step, UnconditionalStep, iter_spec_entries
from raftchaos.model.strengths import StepVariant
from raftchaos.model.variables import MAX_EXPRESSION_CHARS_SHOWN


def iter_step_branches(
    steps: Sequence[Step], variants_by_step: Sequence[list[StepVariant]]
) -> Iterator[tuple[UnconditionalStep, list[StepVariant], Condition | None]]:
    """Yield each step, followed by its `else` step if it has one, with its variants and its condition."""
    remaining = iter(variants_by_step)
    index = 0
    for step in steps:
        when = None if step.when is None else Condition(index, step.when, wait_seconds=step.wait_seconds)
        yield step, (variants := next(remaining)), when
        index += len(variants)
        if step.else_ is not None and when is not None:
            yield step.else_, (variants := next(remaining)), replace(when, holds=False)
            index += len(variants)


def variables_in_conditions(steps: Sequence[ResolvedStep], variables: Mapping[str, Any]) -> dict[str, Any]:
    """Return the variables that conditions refer to. The others are no longer needed, and may be secret."""
    identifiers = {
        identifier for step in steps if step.when is not None for identifier in re.findall(r"\w+", step.when.expression)
    }
    return {name: value for name, value in variables.items() if name in identifiers}


def check_conditions(context: ValidationContext, spec: Mapping[str, Any], resolved: ResolvedOrchestration) -> None:
    """Evaluate each condition as if all earlier steps had succeeded, to find errors before the experiment runs.

    `context.path` is the path of the spec.
    """
    probes = [
        StoredProbeSummary(probe.name, asked=1, found=1.0 if probe_type(probe.type).found_description else None)
        for probe in resolved.steady_state
    ]
    outcomes = [EarlierStep(step.name, "succeeded", 1) for step in resolved.steps]
    step_paths = [step_path for step_path, step in iter_spec_entries(spec, "steps") if step.get("when") is not None]
    conditions = dict.fromkeys(step.when for step in resolved.steps if step.when and step.when.holds)
    for step_path, condition in zip(step_paths, conditions, strict=True):
        try:
            evaluate_condition(condition.expression, spec.get("variables", {}), outcomes[: condition.of], probes)
        except ExpressionError as error:
            actual = f"{condition.expression[:MAX_EXPRESSION_CHARS_SHOWN]}: {error.found}"
            path = (*context.path, *step_path, "when")
            context.problems.add(context.origin, path, actual, error.violation, word=error.word)

"""Validation and resolution of three features of steps: conditions, nested experiments, and pod targets.

A `when` condition is attached to every resolved step that it governs, and is evaluated once in advance to find errors.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from raftchaos.model.checking_faults import Use
from raftchaos.model.conditions import StepSeen, holds
from raftchaos.model.judged import ProbeSeen
from raftchaos.model.probes import declared
from raftchaos.model.problems import WrongExpression
from raftchaos.model.resolved import Condition, ResolvedOrchestration, ResolvedStep
from raftchaos.model.steps import Alternative, Step, entries
from raftchaos.model.strengths import Strength
from raftchaos.model.variables import SHOWN


def with_conditions(
    steps: Sequence[Step], variants_by_step: Sequence[list[Strength]]
) -> Iterator[tuple[Alternative, list[Strength], Condition | None]]:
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


def named_in(steps: Sequence[ResolvedStep], variables: Mapping[str, Any]) -> dict[str, Any]:
    """Return the variables that conditions refer to. The others are no longer needed, and may be secret."""
    identifiers = {
        identifier for step in steps if step.when is not None for identifier in re.findall(r"\w+", step.when.expression)
    }
    return {name: value for name, value in variables.items() if name in identifiers}


def check_conditions(context: Use, spec: Mapping[str, Any], resolved: ResolvedOrchestration) -> None:
    """Evaluate each condition as if all earlier steps had succeeded, to find errors before the experiment runs.

    `context.path` is the path of the spec.
    """
    probes = [
        ProbeSeen(probe.name, asked=1, found=1.0 if declared(probe.type).finds else None)
        for probe in resolved.steady_state
    ]
    outcomes = [StepSeen(step.name, "succeeded", 1) for step in resolved.steps]
    step_paths = [step_path for step_path, step in entries(spec, "steps") if step.get("when") is not None]
    conditions = dict.fromkeys(step.when for step in resolved.steps if step.when and step.when.holds)
    for step_path, condition in zip(step_paths, conditions, strict=True):
        try:
            holds(condition.expression, spec.get("variables", {}), outcomes[: condition.of], probes)
        except WrongExpression as error:
            actual = f"{condition.expression[:SHOWN]}: {error.found}"
            path = (*context.path, *step_path, "when")
            context.problems.add(context.origin, path, actual, error.violation, word=error.word)

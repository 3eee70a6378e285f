"""Checks the conditions of steps, and gives each step its own."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from raftchaos.model.checking_faults import Use
from raftchaos.model.conditions import StepSeen, holds
from raftchaos.model.judged import ProbeSeen
from raftchaos.model.probes import declared
from raftchaos.model.resolved import Condition, ResolvedOrchestration, ResolvedStep
from raftchaos.model.steps import Alternative, Step, entries
from raftchaos.model.strengths import Strength
from raftchaos.model.variables import SHOWN, WrongExpression


def with_conditions(
    steps: Sequence[Step], faults: Sequence[list[Strength]]
) -> Iterator[tuple[Alternative, list[Strength], Condition | None]]:
    """Each step with its strengths and its condition; after it that of its `else`."""
    found = iter(faults)
    index = 0
    for step in steps:
        when = None if step.when is None else Condition(index, step.when, wait_seconds=step.wait_seconds)
        yield step, (mine := next(found)), when
        index += len(mine)
        if step.else_ is not None and when is not None:
            yield step.else_, (mine := next(found)), replace(when, holds=False)
            index += len(mine)


def named_in(steps: Sequence[ResolvedStep], variables: Mapping[str, Any]) -> dict[str, Any]:
    """The variables that conditions name: the others are not needed any more, and may be secret."""
    words = {word for step in steps if step.when is not None for word in re.findall(r"\w+", step.when.expression)}
    return {name: value for name, value in variables.items() if name in words}


def check_conditions(use: Use, spec: Mapping[str, Any], resolved: ResolvedOrchestration) -> None:
    """Decides each condition once as if all had gone well, to find what nobody could decide later; `use.path` is that
    of the spec."""
    probes = [
        ProbeSeen(probe.name, asked=1, found=1.0 if declared(probe.type).finds else None)
        for probe in resolved.steady_state
    ]
    before = [StepSeen(step.name, "succeeded", 1) for step in resolved.steps]
    places = [place for place, step in entries(spec, "steps") if step.get("when") is not None]
    conditions = dict.fromkeys(step.when for step in resolved.steps if step.when and step.when.holds)
    for place, condition in zip(places, conditions, strict=True):
        try:
            holds(condition.expression, spec.get("variables", {}), before[: condition.of], probes)
        except WrongExpression as error:
            found = f"{condition.expression[:SHOWN]}: {error.found}"
            path = (*use.path, *place, "when")
            use.problems.add(use.origin, path, found, error.violation, word=error.word)

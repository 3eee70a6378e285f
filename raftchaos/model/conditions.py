"""when: whether a step takes place, from what is known when it is planned."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from raftchaos.model.judged import ProbeSeen
from raftchaos.model.problems import shown
from raftchaos.model.variables import WrongExpression
from raftchaos.model.violations import WrongType


class StepSeen(NamedTuple):
    """What came of an earlier step."""

    name: str
    status: str
    """`succeeded`, `failed` or `skipped`."""
    touched: int
    """How often its faults did something, on all nodes."""


def _known_of(probe: ProbeSeen) -> dict[str, float]:
    counts: dict[str, float] = {"asked": probe.asked, "bad": probe.bad, "unknown": probe.unknown}
    return counts if probe.found is None else {**counts, "found": probe.found}


def holds(
    expression: str, variables: Mapping[str, Any], steps: Iterable[StepSeen], probes: Iterable[ProbeSeen]
) -> bool:
    """Whether a condition holds. Raises `WrongExpression` if it is unknown."""
    from raftchaos.model.expressions import evaluate

    names = {
        **variables,
        "steps": {step.name: {"status": step.status, "touched": step.touched} for step in steps},
        "probes": {one.name: _known_of(one) for one in probes},
    }
    value = evaluate(expression, names)
    if not isinstance(value, bool):
        raise WrongExpression(shown(value), WrongType("true or false"))
    return value

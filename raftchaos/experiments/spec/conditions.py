"""Evaluation of a step's `when` condition, which decides whether the step runs.

The condition is evaluated when the step is planned, and sees the results up to that time.
"""

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from raftchaos.common.schema.errors import ExpressionError, format_value
from raftchaos.common.schema.violations import WrongType
from raftchaos.experiments.probe_summaries import StoredProbeSummary
lazy from raftchaos.common.schema.expressions import evaluate


class EarlierStep(NamedTuple):
    """The outcome of an earlier step, which a condition can refer to as `steps.NAME`."""

    name: str
    status: str
    """`succeeded`, `failed` or `skipped`."""
    affected: int
    """The number of times that the step's faults took effect, summed over all nodes."""


def _probe_variables(probe: StoredProbeSummary) -> dict[str, float]:
    """Return a probe's results under the names that conditions use, as in `probes.NAME.failed`."""
    counts: dict[str, float] = {"total": probe.total, "failed": probe.failed, "notRun": probe.not_run}
    return counts if probe.latest_value is None else {**counts, "lastValue": probe.latest_value}


def evaluate_condition(
    expression: str, variables: Mapping[str, Any], steps: Iterable[EarlierStep], probes: Iterable[StoredProbeSummary]
) -> bool:
    """Evaluate a condition, which can refer to the experiment's variables, to `steps` and to `probes`.

    Raises:
        ExpressionError: The expression cannot be evaluated, or its value is not a boolean.
    """
    scope = {
        **variables,
        "steps": {step.name: {"status": step.status, "affected": step.affected} for step in steps},
        "probes": {probe.name: _probe_variables(probe) for probe in probes},
    }
    value = evaluate(expression, scope)
    if not isinstance(value, bool):
        raise ExpressionError(format_value(value), WrongType("true or false"))
    return value

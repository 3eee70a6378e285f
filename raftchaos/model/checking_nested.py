"""A step with the field `orchestration` is replaced by all steps of that other, *nested* experiment."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.model.checking_faults import Use
from raftchaos.model.resolved import Condition, ResolvedOrchestration, ResolvedStep
from raftchaos.model.steps import entries
from raftchaos.model.strengths import Strength
from raftchaos.model.violations import FieldConflict, SizeLimitExceeded, UnknownReference

_BESIDE: Final = frozenset({"name", "orchestration", "when", "else"})
"""The fields that a step may have if it refers to another experiment."""
_SAID: Final = frozenset({"description", "variables", "steps"})
"""The fields that the spec of a nested experiment may have."""


class Inner(NamedTuple):
    """An experiment as seen by others that use it as a step."""

    steps: tuple[ResolvedStep, ...]
    """The experiment's steps. Empty if it is invalid, which is reported where it is defined."""
    more: str = ""
    """The comma-separated fields that it uses although only a top-level experiment may."""


Inners = Mapping[str, Inner]


def inner_of(spec: Mapping[str, Any], resolved: ResolvedOrchestration | None) -> Inner:
    """Return the view of an experiment that others need in order to use it as a step."""
    if resolved is None:
        return Inner(())
    forbidden = [key for key in spec if key not in _SAID]
    conditions = ["when"] if any(step.when for step in resolved.steps) else []
    return Inner(resolved.steps, ", ".join([*forbidden, *conditions]))


def names_in(spec: Mapping[str, Any]) -> set[str]:
    """Return the names of the experiments that a raw spec uses as steps."""
    references = (step.get("orchestration") for _, step in entries(spec, "steps"))
    return {name for name in references if isinstance(name, str)}


def inner_steps(context: Use, step: Mapping[str, Any], nested: Inners) -> list[Strength] | None:
    """Return the faults of each step of the experiment that a raw step refers to, or None if there is a problem."""
    name = step["orchestration"]
    path = (*context.path, "orchestration")
    if extra_keys := [key for key in step if key not in _BESIDE]:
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
    if experiment.more:
        actual = f"{name}, which sets {experiment.more}"
        context.problems.add(
            context.origin,
            path,
            actual,
            FieldConflict("one that has only steps: everything else is set in this document"),
        )
        return None
    return [Strength(step.faults, None) for step in experiment.steps] or None


def within(name: str, step: ResolvedStep, disarm: tuple[str, ...], when: Condition | None) -> ResolvedStep:
    """Return a step of a nested experiment as it runs in place of the outer step `name`."""
    return replace(step, name=f"{name}: {step.name}", disarm=disarm, when=when)


def check_number(context: Use, count: int) -> None:
    """Check the number of steps after nested experiments are expanded. `context.path` is the path of the spec."""
    if count > limits.STEPS:
        actual = f"{count} steps, those of other orchestrations among them"
        context.problems.add(
            context.origin, (*context.path, "steps"), actual, SizeLimitExceeded(f"at most {limits.STEPS}")
        )

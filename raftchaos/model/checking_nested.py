"""Steps that stand for all steps of another orchestration."""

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
_SAID: Final = frozenset({"description", "variables", "steps"})


class Inner(NamedTuple):
    """An orchestration as a step of others."""

    steps: tuple[ResolvedStep, ...]
    """Empty if it has a problem, which is told where it stands."""
    more: str = ""
    """What it says that only the outermost one may."""


Inners = Mapping[str, Inner]


def inner_of(spec: Mapping[str, Any], resolved: ResolvedOrchestration | None) -> Inner:
    """What an orchestration is as a step."""
    if resolved is None:
        return Inner(())
    more = [word for word in spec if word not in _SAID]
    conditions = ["when"] if any(step.when for step in resolved.steps) else []
    return Inner(resolved.steps, ", ".join([*more, *conditions]))


def names_in(spec: Mapping[str, Any]) -> set[str]:
    """The orchestrations that are steps of this one."""
    named = (step.get("orchestration") for _, step in entries(spec, "steps"))
    return {name for name in named if isinstance(name, str)}


def inner_steps(use: Use, step: Mapping[str, Any], inners: Inners) -> list[Strength] | None:
    """The steps of another orchestration in the place of one, `use.path` being that of the step. None if there is a
    problem."""
    name = step["orchestration"]
    path = (*use.path, "orchestration")
    if more := [word for word in step if word not in _BESIDE]:
        use.problems.add(
            use.origin, use.path, ", ".join(more), FieldConflict("nothing beside orchestration but name, when and else")
        )
        return None
    if name not in inners:
        requirement = "a ChaosOrchestration of the same files" if inners else "one of the same files"
        violation = UnknownReference(tuple(inners), requirement)
        use.problems.add(use.origin, path, f"the unknown orchestration {name}", violation, word=name)
        return None
    found = inners[name]
    if found.more:
        told = f"{name}, which says {found.more}"
        use.problems.add(use.origin, path, told, FieldConflict("one that says only steps: all else is said here"))
        return None
    return [Strength(step.faults, None) for step in found.steps] or None


def within(name: str, step: ResolvedStep, disarm: tuple[str, ...], when: Condition | None) -> ResolvedStep:
    """A step of another orchestration in the place of the step `name`."""
    return replace(step, name=f"{name}: {step.name}", disarm=disarm, when=when)


def check_number(use: Use, count: int) -> None:
    """Refuses more steps than an orchestration may have; `use.path` is that of the spec."""
    if count > limits.STEPS:
        found = f"{count} steps, those of other orchestrations among them"
        use.problems.add(use.origin, (*use.path, "steps"), found, SizeLimitExceeded(f"at most {limits.STEPS}"))

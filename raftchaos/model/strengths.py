"""ramp and search: one step of a document that stands for several of growing strength."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Annotated, Any, Final, NamedTuple

from msgspec import Meta, field

from raftchaos.model.checking_faults import Scenarios, Use, step_faults
from raftchaos.model.fitting import fitted, silent
from raftchaos.model.part import Part
from raftchaos.model.resolved import ResolvedFault
from raftchaos.model.violations import FieldConflict, Violation

_FINEST: Final = 1.15  # how much stronger a stage of a search is at least than the one before
_STAGES: Final = 24  # of a search: it runs at most ten of them

_Strength = Annotated[float, Meta(gt=0)]


class Search(Part):
    """Find the breaking point: stages of growing strength, then halving what is left. A stage ends when the steady
    state is broken, at the latest after `durationSeconds`; the next one begins once the service has recovered."""

    parameter: Annotated[str, Meta(min_length=1), "Name of the parameter that changes, such as latencyMs."]
    from_: Annotated[_Strength, "Its weakest value, above 0."] = field(name="from")
    to: Annotated[_Strength, "Its strongest value, above 0; less than `from` if less is stronger."]

    def validate(self) -> Violation | None:
        if self.from_ == self.to:
            return FieldConflict("from and to that differ")
        return super().validate()

    @property
    def stages(self) -> int:
        """How many values there are, so that each is a sixth stronger than the one before, or a little more."""
        return min(_STAGES, 1 + math.ceil(abs(math.log(self.to / self.from_)) / math.log(_FINEST)))

    def values(self) -> list[float]:
        """The strengths, the weakest first, with three digits that count: equal factors lie between them."""
        last = self.stages - 1
        exact = [self.from_ * (self.to / self.from_) ** (place / last) for place in range(last + 1)]
        whole = self.from_ == int(self.from_) and self.to == int(self.to) and max(self.from_, self.to) >= 2 * last
        short = [float(f"{value:.3g}") for value in exact]
        return list(dict.fromkeys(int(value) if whole else value for value in [self.from_, *short[1:-1], self.to]))


class Ramp(Search):
    """The same step several times, stronger each time. A breach of the steady state ends the task, as always."""

    steps: Annotated[
        int,
        Meta(ge=2, le=_STAGES),
        "How many values, each stronger than the last by the same factor, 2 to 24; default 5.",
    ] = 5

    @property
    def stages(self) -> int:
        """How many values there are."""
        return self.steps


class Strength(NamedTuple):
    """A step of a document with one strength; `value` is None if it has only one."""

    faults: tuple[ResolvedFault, ...]
    value: float | None


def strengths(use: Use, step: Mapping[str, Any], scenarios: Scenarios) -> list[Strength] | None:
    """The step for each of its strengths. None if there is a problem, which is told once."""
    growth = _growth(step)
    own = step.get("parameters", {})
    if growth is None or not isinstance(own, Mapping):  # the second is a problem, which is told there
        faults = step_faults(use, step, scenarios)
        return None if faults is None else [Strength(faults, None)]
    if growth.parameter in own:
        found = f"{growth.parameter}, which grows from {growth.from_:g} to {growth.to:g}"
        use.problems.add(
            use.origin, (*use.path, "parameters", growth.parameter), found, FieldConflict("no value of its own")
        )
        return None
    stronger: list[Strength] = []
    for value in growth.values():
        faults = step_faults(use, {**step, "parameters": {**own, growth.parameter: value}}, scenarios)
        if faults is None:
            return None
        stronger.append(Strength(faults, value))
    return stronger


def _growth(step: Mapping[str, Any]) -> Search | None:
    """What a step in a document says under `search` or `ramp`; None if nothing, or if its form is wrong, which is told
    elsewhere."""
    for name, kind in (("search", Search), ("ramp", Ramp)):
        if step.get(name) is not None:
            return fitted(kind, step[name], silent)
    return None

"""The `rollout` of an experiment, which repeats its steps on a growing number of nodes."""

from itertools import pairwise
from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.schema.base import ErrorMessage, SpecModel
from raftchaos.common.schema.values import Delay, Label, NodeCount
from raftchaos.common.schema.violations import InvalidValue, Violation
from raftchaos.experiments.resolved import ResolvedRollout

_DEFAULT_HOLD_SECONDS: Final = 60.0

_StageSize = Annotated[
    NodeCount | Annotated[str, Meta(pattern=r"^([1-9][0-9]?|100)%$")],
    ErrorMessage("a number of nodes, or a percentage such as 10%"),
    "A number of nodes, or a percentage of the targets such as 10%.",
]


class Rollout(SpecModel):
    """A staged rollout: the steps run on a few targets first, and then on more as long as the steady state holds."""

    stages: Annotated[
        list[_StageSize],
        Meta(min_length=1, max_length=limits.MAX_ROLLOUT_STAGES),
        "Number of targets in each stage, in increasing order: counts, or percentages such as 10% (rounded up). Each "
        "stage includes the targets of the previous one. A stage that adds no targets is skipped.",
    ]
    hold_seconds: Annotated[
        Delay,
        "Time for which the steady state must hold after a stage's last fault before the next stage begins, in "
        "seconds; default 60.",
    ] = _DEFAULT_HOLD_SECONDS
    group_by: Annotated[
        Label | None,
        "A label that all targets have, such as zone. Targets are added group by group, according to the label's "
        "value.",
    ] = None

    def validate(self) -> Violation | None:
        # Counts cannot be compared with percentages, so the two are checked separately for increasing order.
        for size_type in (int, str):
            sizes = [int(str(size).rstrip("%")) for size in self.stages if isinstance(size, size_type)]
            if any(earlier >= later for earlier, later in pairwise(sizes)):
                return InvalidValue("stages that grow in size")
        return super().validate()

    def resolve(self) -> ResolvedRollout:
        """Return the rollout in the form that the replicated log stores."""
        stages = (
            TargetRule(count=size) if isinstance(size, int) else TargetRule(percent=int(size.rstrip("%")))
            for size in self.stages
        )
        return ResolvedRollout(tuple(stages), self.hold_seconds, self.group_by or "")

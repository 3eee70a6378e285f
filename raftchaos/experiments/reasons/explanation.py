"""The explanation of how a task ended: a category and a list of reasons."""

from typing import Self

from raftchaos.common.records.record import Record
from raftchaos.experiments.reasons.assertions import AssertionReason
from raftchaos.experiments.reasons.execution import ExecutionReason
from raftchaos.experiments.reasons.redirect import RedirectReason
from raftchaos.experiments.reasons.steady_state import SteadyStateReason
from raftchaos.experiments.statuses import ReasonCategory

AnyReason = SteadyStateReason | AssertionReason | ExecutionReason | RedirectReason
"""Any reason that an explanation can contain."""


class Explanation(Record, frozen=True, array_like=True):
    """The reasons for a task's verdict or for its early end. The main reason comes first."""

    category: ReasonCategory | None = None
    reasons: tuple[AnyReason, ...] = ()

    @classmethod
    def of(cls, category: ReasonCategory | None, *reasons: AnyReason | None) -> Self:
        """Return an explanation with the given reasons, ignoring any that are None."""
        return cls(category, tuple(reason for reason in reasons if reason is not None))

    def extended(self, *reasons: AnyReason | None) -> Self:
        """Return a copy with the given reasons appended, ignoring any that are None."""
        return self.of(self.category, *self.reasons, *reasons)

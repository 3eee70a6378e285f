"""The reasons why a run was skipped or ended early. The planner compares them, and users read them."""

from __future__ import annotations

from typing import Final

from raftchaos.model.state import statuses
from raftchaos.model.state.statuses import InterruptReason, ReasonCategory

PAUSED: Final = str(InterruptReason.PAUSE)
NODE_FAILED: Final = str(InterruptReason.NODE_FAILED)
RESTARTED: Final = str(InterruptReason.RESTART)
LEASE_EXPIRED: Final = str(InterruptReason.LEASE)
CANCELLED: Final = str(InterruptReason.CANCEL)
HALTED: Final = str(InterruptReason.HALT)
DEADLINE: Final = str(InterruptReason.DEADLINE)
STEP_FAILED: Final = str(InterruptReason.STEP_FAILED)
STAGE_BROKE_SERVICE: Final = str(InterruptReason.BROKE)
"""A stage of a bisection was ended because the service did not survive it."""
STEADY_STATE_BREACHED: Final = str(InterruptReason.STEADY_STATE)
"""The service did not keep its steady state."""
UNHEALTHY_BASELINE: Final = str(InterruptReason.NOT_WELL)
"""The service was not healthy before the first fault."""
HEALTH_UNKNOWN: Final = str(InterruptReason.UNKNOWN)
"""The service's health could not be determined."""
NODE_DRAINED: Final = statuses.NODE_DRAINED
NODE_REMOVED: Final = statuses.NODE_REMOVED
NOT_REQUESTED: Final = statuses.NOT_REQUESTED
REPLACED: Final = "something has taken the place of its target"
"""A process was restarted or a pod was replaced. The rest of the run takes place on the new target."""
TARGET_RECOVERED: Final = "what it ended serves again"
"""The target of a one-shot fault has recovered. Such a run lasts as long as its effect."""
FAILURE_BUDGET_SPENT: Final = "too many requests have failed"
EXPLORATION_ENDED: Final = statuses.SEARCH_ENDED
NO_ENTRY: Final = "no node with the entry is left"
DEFECT: Final = "a defect of raftchaos has ended the search: see the log of the leader"
NO_TARGET: Final = "it found no target there"
CONDITION_FALSE: Final = "its condition does not hold"
"""The step's condition, or one that it inherited, does not hold."""
MAY_HAVE_HAPPENED: Final = "it may have happened: the peer ended before it could record that; it is not repeated"

LOST: Final = frozenset({NODE_FAILED, NODE_REMOVED, NOT_REQUESTED, NO_TARGET})
"""The reasons for skipping a run that was due. Such a run fails its step, as a lost node does."""


CUT_SHORT: Final = frozenset({PAUSED, REPLACED})
"""The reasons after which a run continues in a new attempt, for its remaining time."""

_BY_CATEGORY: Final[dict[ReasonCategory | None, str]] = {
    ReasonCategory.DEADLINE: DEADLINE,
    ReasonCategory.STEADY_STATE: STEADY_STATE_BREACHED,
    ReasonCategory.NOT_WELL: UNHEALTHY_BASELINE,
    ReasonCategory.UNKNOWN: HEALTH_UNKNOWN,
}


def for_category(category: ReasonCategory | None) -> str:
    """Return the reason for the runs of a task that the planner ends with this category."""
    return _BY_CATEGORY.get(category, STEP_FAILED)

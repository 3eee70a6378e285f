"""The reasons why a run (one step of a task on one node) was skipped or ended early.

The values are stored in the replicated state, compared by the planner, and shown to users. In the sentences, "it"
refers to the run.
"""

from __future__ import annotations

from typing import Final

from raftchaos.model.state import statuses
from raftchaos.model.state.statuses import InterruptReason, ReasonCategory

PAUSED: Final = str(InterruptReason.PAUSE)
"""The task was paused."""
NODE_FAILED: Final = str(InterruptReason.NODE_FAILED)
"""The leader declared the node failed."""
PEER_RESTARTED: Final = str(InterruptReason.RESTART)
"""The node's peer restarted."""
LEASE_EXPIRED: Final = str(InterruptReason.LEASE)
"""The node lost contact with the leader, so its lease expired and it reverted its faults."""
CANCELLED: Final = str(InterruptReason.CANCEL)
"""The task was canceled."""
HALTED: Final = str(InterruptReason.HALT)
"""The cluster was halted (an emergency stop)."""
DEADLINE_PASSED: Final = str(InterruptReason.DEADLINE)
"""The task's deadline passed."""
STEP_FAILED: Final = str(InterruptReason.STEP_FAILED)
"""A failed step ended the task."""
STAGE_BROKE_SERVICE: Final = str(InterruptReason.BROKE)
"""The run was part of a search for the service's breaking point, and the service did not survive it."""
STEADY_STATE_BREACHED: Final = str(InterruptReason.STEADY_STATE)
"""The service did not keep its steady state."""
UNHEALTHY_BASELINE: Final = str(InterruptReason.UNHEALTHY_BASELINE)
"""The service was not healthy before the first fault."""
HEALTH_UNKNOWN: Final = str(InterruptReason.UNKNOWN)
"""The service's health could not be determined."""
NODE_DRAINED: Final = statuses.NODE_DRAINED
"""The node was drained, and so takes no new runs."""
NODE_REMOVED: Final = statuses.NODE_REMOVED
"""The node was removed from the cluster."""
NOT_REQUESTED: Final = statuses.NOT_REQUESTED
"""No node requested the planned run in time."""
TARGET_REPLACED: Final = "something has taken the place of its target"
"""The target process was restarted or the target pod was replaced. The run continues on the new target."""
TARGET_RECOVERED: Final = "what it ended serves again"
"""The target of a one-shot fault, such as a killed process, is serving again, which completes the run."""
FAILURE_BUDGET_SPENT: Final = "too many requests have failed"
"""A search for weak spots has caused as many failed requests as the experiment allows."""
EXPLORATION_ENDED: Final = statuses.SEARCH_ENDED
"""A search for weak spots ended normally."""
ENTRY_PROXY_LOST: Final = "no node with the entry proxy is left"
"""A search for weak spots lost all nodes that run the proxy in front of the service."""
INTERNAL_ERROR: Final = "a bug in raftchaos ended the search; see the leader's log"
"""A search for weak spots ended because of an internal error."""
NO_TARGET: Final = "it found no target there"
"""The node has nothing that the step's faults could target."""
CONDITION_FALSE: Final = "the step's condition does not hold"
"""The step's condition, or one that it inherited, does not hold."""
ONE_SHOT_OUTCOME_UNKNOWN: Final = "it may have happened: the peer ended before it could record that; it is not repeated"
"""The peer exited before it could record whether a one-shot fault took effect, so the fault is not repeated."""

COUNTED_AS_LOST: Final = frozenset({NODE_FAILED, NODE_REMOVED, NOT_REQUESTED, NO_TARGET})
"""The reasons for a skipped run that count as losing the run's node, and so can fail the step."""


RESUMABLE: Final = frozenset({PAUSED, TARGET_REPLACED})
"""The reasons after which a run continues in a new attempt, for its remaining time."""

_BY_CATEGORY: Final[dict[ReasonCategory | None, str]] = {
    ReasonCategory.DEADLINE: DEADLINE_PASSED,
    ReasonCategory.STEADY_STATE: STEADY_STATE_BREACHED,
    ReasonCategory.UNHEALTHY_BASELINE: UNHEALTHY_BASELINE,
    ReasonCategory.UNKNOWN: HEALTH_UNKNOWN,
}


def for_category(category: ReasonCategory | None) -> str:
    """Return the reason to record on a task's runs when the planner ends the task with this category of reason."""
    return _BY_CATEGORY.get(category, STEP_FAILED)

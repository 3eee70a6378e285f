"""The reasons why a run was skipped or ended early.

Each reason is a string that is stored in the replicated state, compared by the planner, and shown to users. It is an
identifier even if it reads like a sentence, so it must not change. To reword one, give it a text in
`raftchaos.verdicts.wording.explanations`.
"""

from typing import Final

from raftchaos.experiments import statuses
from raftchaos.experiments.statuses import InterruptReason, ReasonCategory
from raftchaos.faults.results.early_end_reasons import NOT_ACTIVE_IN_TIME, TARGET_REPLACED

PAUSED: Final = str(InterruptReason.PAUSE)
"""The task was paused."""
NODE_FAILED: Final = str(InterruptReason.NODE_FAILED)
"""The leader declared the node failed."""
PEER_RESTARTED: Final = str(InterruptReason.RESTART)
"""The node's raftchaos process restarted."""
LEASE_EXPIRED: Final = str(InterruptReason.LEASE)
"""The node lost contact with the leader for too long, and reverted its faults as a precaution."""
CANCELLED: Final = str(InterruptReason.CANCEL)
"""The task was cancelled."""
HALTED: Final = str(InterruptReason.HALT)
"""The cluster was halted (an emergency stop)."""
DEADLINE_PASSED: Final = str(InterruptReason.DEADLINE)
"""The task's deadline passed."""
STEP_FAILED: Final = str(InterruptReason.STEP_FAILED)
"""A failed step ended the task."""
STAGE_BROKE_SERVICE: Final = str(InterruptReason.BROKE)
"""The run was one stage of a search for the fault strength that breaks the service, and the service broke."""
STEP_JUDGED: Final = "its result was known"
"""The run belongs to a step with `until: recovered` whose result is known, and has then succeeded."""
STEADY_STATE_BREACHED: Final = str(InterruptReason.STEADY_STATE)
"""The service did not keep its steady state (the conditions that a healthy service meets)."""
UNHEALTHY_BASELINE: Final = str(InterruptReason.UNHEALTHY_BASELINE)
"""The service was not healthy before the first fault."""
HEALTH_UNKNOWN: Final = str(InterruptReason.UNKNOWN)
"""The service's health could not be determined."""
NODE_DRAINED: Final = statuses.NODE_DRAINED
"""The node was drained, and so takes no new runs."""
NODE_REMOVED: Final = statuses.NODE_REMOVED
"""The node was removed from the cluster."""
NOT_REQUESTED: Final = statuses.NOT_REQUESTED
"""The run was planned, but no node asked to start it in time."""
REDIRECT_ENDED: Final = "the task no longer needs the redirect"
"""The cluster has ended a redirect. Its run lasts until then, and has then succeeded."""
NO_TARGET: Final = "it found no target there"
"""The node has nothing that the step's faults could target."""
CONDITION_FALSE: Final = "the step's condition does not hold"
"""The step's `when` condition does not hold. The condition may be shared with other steps."""
FIRST_ATTEMPT_LATE: Final = "the faults were not active in time at the first attempt"
"""The node has reported `NOT_ACTIVE_IN_TIME`, and the cluster allows a second attempt unless the service suffers."""
OTHER_NODE_LATE: Final = "the faults of another node were not active in time"
"""The run was stopped, so that all nodes of its step can begin the second attempt together."""
ONE_SHOT_OUTCOME_UNKNOWN: Final = (
    "the fault may have happened, but the peer exited before recording it; it is not repeated"
)
"""The node's raftchaos process exited before recording whether a one-shot fault took effect.

The fault is not repeated.
"""

COUNTED_AS_LOST: Final = frozenset({NODE_FAILED, NODE_REMOVED, NOT_REQUESTED, NO_TARGET})
"""If a run is skipped for one of these reasons, it is treated as if its node had been lost. This can fail the step."""


RESUMABLE: Final = frozenset({PAUSED, TARGET_REPLACED})
"""If a run ends for one of these reasons, a new run continues the step for the remaining time."""

LATE_START: Final = frozenset({FIRST_ATTEMPT_LATE, OTHER_NODE_LATE})
"""If a run ends for one of these reasons, a new run may repeat it in full, whatever the step's `retries` says."""

LATE: Final = LATE_START | {NOT_ACTIVE_IN_TIME}
"""If a run ends for one of these reasons, its faults may have acted for any part of the time since its grant."""

_BY_CATEGORY: Final[dict[ReasonCategory | None, str]] = {
    ReasonCategory.DEADLINE: DEADLINE_PASSED,
    ReasonCategory.STEADY_STATE: STEADY_STATE_BREACHED,
    ReasonCategory.UNHEALTHY_BASELINE: UNHEALTHY_BASELINE,
    ReasonCategory.UNKNOWN: HEALTH_UNKNOWN,
}


def for_category(category: ReasonCategory | None) -> str:
    """Return the reason to record on a task's runs when the planner ends the task.

    `category` classifies why the task ends.
    """
    return _BY_CATEGORY.get(category, STEP_FAILED)

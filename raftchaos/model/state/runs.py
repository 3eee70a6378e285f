"""The replicated state of a run, which is one step of a task on one node.

The Raft leader *plans* a run, and *grants* it to a node as soon as the limits on simultaneous faults permit. The run is
*active* while its faults are in effect. `raftchaos.core.apply.transitions` lists the allowed status changes.

A *one-shot* fault, such as killing a process, happens once and cannot be reverted.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final, NamedTuple

from raftchaos.errors import UsageError
from raftchaos.records.record import Count, Finite, Integer, Record

ANY_NODE = "*"
"""The placeholder for the node of a run that has not been granted yet and that any eligible node may claim.

Such runs exist only in the coordination mode `peerToPeer`.
"""
PROXY_TARGET_PREFIX = "proxy:"
"""The prefix of a target that is a proxy, as in `proxy:payments`."""


class RunId(NamedTuple):
    """The permanent identifier of a run. `iteration` and `attempt` start at 1, and `step` is a list index."""

    task: str
    iteration: Count
    step: Count
    node: str
    attempt: Count

    def __str__(self) -> str:
        return f"{self.task}/{self.iteration}/{self.step}/{self.node}/{self.attempt}"

    @classmethod
    def parse(cls, text: str) -> RunId:
        """Parse the result of `str(run_id)`, and raise `UsageError` for any other text."""
        parts = text.split("/")
        try:
            task, iteration, step, node, attempt = parts
            return cls(task, int(iteration), int(step), node, int(attempt))
        except ValueError:
            raise UsageError(f"found the run id {text!r}, expected task/iteration/step/node/attempt") from None


class RunStatus(StrEnum):
    """The status of a run. The values appear in the API and in metrics."""

    PLANNED = "planned"
    GRANTED = "granted"
    ACTIVE = "active"
    REVERTING = "reverting"
    SUCCEEDED = "succeeded"
    DONE = "done"  # The equivalent of SUCCEEDED for a step with only one-shot faults.
    FAILED = "failed"
    INTERRUPTED = "interrupted"
    REVERT_FAILED = "revertFailed"
    SKIPPED = "skipped"


class Survival(StrEnum):
    """Whether the service survived a step."""

    SURVIVED = "survived"
    BROKE = "broke"
    UNCLEAR = "unclear"
    """The outcome could not be determined."""


LIVE_RUN_STATUSES = frozenset({RunStatus.GRANTED, RunStatus.ACTIVE, RunStatus.REVERTING})
"""The statuses in which a run's faults may be active.

Such a run counts toward the limits on simultaneous faults, and occupies its targets.
"""

ENDED_RUN_STATUSES = frozenset(
    {
        RunStatus.SUCCEEDED,
        RunStatus.DONE,
        RunStatus.FAILED,
        RunStatus.INTERRUPTED,
        RunStatus.REVERT_FAILED,
        RunStatus.SKIPPED,
    }
)

Effect = dict[str, Integer]
"""The counters that measure the effect of one fault of a run. They are collected where the fault acted.

`raftchaos.model.state.coverage` classifies the counters for the verdict. The constants below name the counters that are
also read individually outside the fault's own code.
"""
AFFECTED_COUNTER: Final = "affected"
"""The counter of the requests, processes or resources that a fault affected. Zero means the fault had no effect."""
TRIAL_FAULTS_COUNTER: Final = "faults_total"
"""The number of faults that a scan has injected. It is absent if there were none."""
AWAY_MS_COUNTER: Final = "away_ms"
"""The time for which a one-shot fault made its target unavailable, or the longest such time among several targets."""

NOT_READY_MS_COUNTER: Final = "not_ready_ms"
"""The total time for which a run's pods were not ready. It is stored in the `Effect` of the run's first fault."""
RESTARTS_COUNTER: Final = "restarts"
"""The number of container restarts in a run's pods. It is stored in the `Effect` of the run's first fault."""


class Run(Record, frozen=True, array_like=True):
    """A run in the replicated state. All times are wall-clock milliseconds, as stamped by a leader."""

    id: RunId
    status: RunStatus
    node: str
    """The node that executes the run, or `ANY_NODE` until a node has claimed the run."""
    incarnation: Count = 0
    """The node's incarnation when the run was granted, or 0 before the grant. Each restart of a node increases it."""
    targets: tuple[str, ...] = ()
    """The targets that the node found for the step's faults, such as `proxy:payments`."""
    planned_ms: Count = 0
    deferred_ms: Count = 0
    """The last time that a node asked to start the run but had to wait because of a limit, or 0 if it never had to."""
    granted_ms: Count = 0
    active_ms: Count = 0
    ended_ms: Count = 0
    duration_seconds: Finite = 0.0
    """The time for which the run is to be active: the step's duration, or the remainder after a pause."""
    reason: str = ""
    """The reason why the run is waiting, was interrupted, failed or was skipped."""
    effects: tuple[Effect, ...] = ()
    """The counters of each of the step's faults, in order. Empty until the run has ended."""
    survival: Survival | None = None
    """Whether the service survived the step on all nodes together. None until the step has been evaluated."""

    @property
    def live(self) -> bool:
        """Whether the run's faults may be active, or may become active."""
        return self.status in LIVE_RUN_STATUSES

    @property
    def ended(self) -> bool:
        """Whether the run is over. Only its effects can still change."""
        return self.status in ENDED_RUN_STATUSES

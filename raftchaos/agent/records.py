"""The status of the runs on this node, and its reporting to the cluster.

A `LocalRun` is the actual state of a run, as opposed to the desired state in the log. Only the agent modifies it.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum

from raftchaos.model.state.runs import Effect, RunId, RunStatus

EXPIRED_EPOCH = -1
"""The lease epoch of a grant that may no longer be injected."""


class LocalRunPhase(StrEnum):
    """The stage of a run's life cycle on this node."""

    STARTING = "starting"
    """The run's undo record is being written and its faults are being injected."""
    ON = "on"
    REVERTING = "reverting"
    OFF = "off"
    """No fault of the run is active, and only its end remains to be reported."""


@dataclass(slots=True)
class LocalRun:
    """A run that this incarnation of the peer has started."""

    id: RunId
    targets: tuple[str, ...]
    fault_types: frozenset[str]
    duration_seconds: float
    """The time for which the faults should stay active."""
    lease_epoch: int
    """The epoch of the lease under which the run started. The run must not outlive that lease."""
    phase: LocalRunPhase = LocalRunPhase.STARTING
    started_at: float = 0.0
    """The time, in boot seconds, at which all faults had been injected."""
    status: RunStatus | None = None
    """The final status, which is set when reverting begins."""
    reason: str = ""
    effects: tuple[Effect, ...] = field(default_factory=tuple)
    stuck: bool = False
    """Whether reverting has kept failing for `limits.REVERT_GIVE_UP` seconds. It is still being retried."""
    problem: str = ""
    """The error of the latest failed attempt to revert."""
    end_reported: bool = False
    """Whether the cluster has answered the final report, which supplies the effects of a run that it ended itself."""
    irreversible: bool = False
    """Whether the faults act once and leave nothing to revert.

    Such a run needs no lease, and lasts until its targets serve again.
    """

    @property
    def may_be_active(self) -> bool:
        """Whether any of the run's faults is, or may be, active."""
        return self.phase is not LocalRunPhase.OFF

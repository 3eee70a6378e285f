"""The replicated state of a task's redirects, apart from their runs.

Each switch closes connections, so the task waits until its service has recovered from it.
"""

from raftchaos.cluster.state.runs import Survival
from raftchaos.common.records.record import Count, Record
from raftchaos.experiments.reasons.steady_state import SteadyStateReason
from raftchaos.experiments.statuses import RedirectPhase


class SwitchOutcome(Record, frozen=True, array_like=True):
    """The effect of a switch on the service."""

    survival: Survival | None = None
    """Whether the service recovered in time, or None if that was not checked."""
    errors: Count = 0
    """The number of checks and requests that failed or were too slow meanwhile."""
    evidence: SteadyStateReason | None = None
    """What was still wrong with the service at the end of the wait, or another possible cause of its errors."""


class RedirectState(Record, frozen=True, array_like=True):
    """The progress of a task's redirects. The fields are set in their order, but a task can end at any time."""

    start: SwitchOutcome | None = None
    baseline_since_ms: Count = 0
    """The time at which the service had recovered from the start. Earlier results of probes do not count."""
    ending_since_ms: Count = 0
    """The time at which the evaluation of the faults was stored, and the nodes were told to end the redirects."""
    end: SwitchOutcome | None = None

    @property
    def phase(self) -> RedirectPhase:
        """The current phase."""
        if self.ending_since_ms:
            return RedirectPhase.ENDING
        return RedirectPhase.STARTING if self.start is None else RedirectPhase.ACTIVE

    @property
    def is_starting(self) -> bool:
        """Whether the task waits for its redirects to begin, or for its service to recover from that."""
        return self.phase is RedirectPhase.STARTING

    @property
    def broke_at_start(self) -> bool:
        """Whether the service did not recover from the start in time."""
        return self.start is not None and self.start.survival is Survival.BROKE

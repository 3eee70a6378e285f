"""A run: one step on one node. Its life cycle is in `core.applying.transitions`."""

from __future__ import annotations

from enum import StrEnum
from typing import Final, NamedTuple

from raftchaos.errors import UsageError
from raftchaos.records.record import Count, Finite, Integer, Record

ANY_NODE = "*"
"""The node of an offered run (peerToPeer): the first node that is granted it is its taker."""
ON_PROXY = "proxy:"
"""How the name of a target begins that is a proxy; the name of the proxy follows."""


class RunId(NamedTuple):
    """Names a run for ever. `iteration` and `attempt` count from 1, `step` is the index in the list of steps."""

    task: str
    iteration: Count
    step: Count
    node: str
    attempt: Count

    def __str__(self) -> str:
        return f"{self.task}/{self.iteration}/{self.step}/{self.node}/{self.attempt}"

    @classmethod
    def parse(cls, text: str) -> RunId:
        """The reverse of `str()`. Raises `UsageError` for anything else."""
        parts = text.split("/")
        try:
            task, iteration, step, node, attempt = parts
            return cls(task, int(iteration), int(step), node, int(attempt))
        except ValueError:
            raise UsageError(f"found the run id {text!r}, expected task/iteration/step/node/attempt") from None


class RunStatus(StrEnum):
    """Where a run is. The words are those of the API and of the metrics."""

    PLANNED = "planned"
    GRANTED = "granted"
    ACTIVE = "active"
    REVERTING = "reverting"
    SUCCEEDED = "succeeded"
    DONE = "done"
    FAILED = "failed"
    INTERRUPTED = "interrupted"
    REVERT_FAILED = "revertFailed"
    SKIPPED = "skipped"


class Survival(StrEnum):
    """What came of the service while a step was active."""

    SURVIVED = "survived"
    BROKE = "broke"
    UNCLEAR = "unclear"
    """Nobody can tell."""


LIVE = frozenset({RunStatus.GRANTED, RunStatus.ACTIVE, RunStatus.REVERTING})
"""May be under its fault: counts for limits, targets and sequential."""

ENDED = frozenset(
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
"""What one fault of a run did, counted where it happened. The names are open, because each fault and each plug-in has
its own; those that other code reads are the constants below."""
TOUCHED: Final = "touched"
"""The count that tells whether a fault did anything."""
AWAY: Final = "away_ms"
"""The count of a one-shot fault that says how long its targets were away: of several, the longest time."""

NOT_READY: Final = "not_ready_ms"
"""A count of the first fault of a run on pods: for how long they were not ready meanwhile, added up."""
RESTARTS: Final = "restarts"
"""Another one: how often their containers started again."""


class Run(Record, frozen=True, array_like=True):
    """A run as the replicated state knows it. Times are wall-clock milliseconds that a leader stamped."""

    id: RunId
    status: RunStatus
    node: str
    """The node that runs it; ANY_NODE while it is offered."""
    incarnation: Count = 0
    """The start of the peer that it was granted to; 0 before."""
    targets: tuple[str, ...] = ()
    """What it is done to, as the node resolved it, e.g. `proxy:payments`."""
    planned_ms: Count = 0
    asked_ms: Count = 0
    """When a node last asked for it and was refused for a limit; 0 if never."""
    granted_ms: Count = 0
    active_ms: Count = 0
    ended_ms: Count = 0
    duration_seconds: Finite = 0.0
    """How long it is to be active: the step's duration, or what a pause left of it."""
    reason: str = ""
    """Why it waits, was interrupted, failed or was skipped."""
    effects: tuple[Effect, ...] = ()
    """One per fault of its step, in that order; empty until it ended."""
    survival: Survival | None = None
    """What came of the service under its step, on all nodes together; None until that is judged."""

    @property
    def live(self) -> bool:
        """Whether its fault may be active, or may become so."""
        return self.status in LIVE

    @property
    def ended(self) -> bool:
        """Whether nothing but its effect can change any more."""
        return self.status in ENDED

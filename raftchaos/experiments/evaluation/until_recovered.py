"""Decides when a step with `until: recovered` is over, and whether the service has recovered under its faults.

Such a fault, like a failover, is one that a sound service gets away from while it lasts. Only what was observed before
the revert counts, because the revert closes the old connections and so repairs a service that has kept them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from raftchaos.experiments.evaluation.slo import SloStatus, worst_status
from raftchaos.experiments.reasons.observations import Observation
from raftchaos.experiments.state.runs import Survival
from raftchaos.experiments.state.tasks import Task
from raftchaos.faults.spec.resolved import ResolvedStep

_NOTICE_SECONDS: Final = 130
"""The time that any client gets to notice. Heartbeats commonly give up after two intervals of a minute."""
_RECONNECT_MS: Final = 20_000
"""The time that a client gets after its TCP keep-alive has given up."""
_CONFIRMATION_MS: Final = 5000
"""How long the service must have been well. A pool finds its old connections only as it uses them."""


class UntilOutcome(NamedTuple):
    """The end of the wait for a recovery under the faults."""

    survival: Survival
    observation: Observation | None = None
    """Why the service is not known to have recovered, or None if it has."""


def time_limit_ms(task: Task, step: ResolvedStep, keep_alive_ms: int | None) -> int:
    """Return the time that a service gets under a step. A keep-alive counts only if the step can wait for it."""
    step_ms = int(1000 * step.duration_seconds)
    limit_ms = int(1000 * max(_NOTICE_SECONDS, task.orchestration.recovery_timeout_seconds))
    if keep_alive_ms is not None and keep_alive_ms + _RECONNECT_MS <= step_ms:
        limit_ms = max(limit_ms, keep_alive_ms + _RECONNECT_MS)
    return min(limit_ms, step_ms)


def evaluate_until_recovered(
    statuses: Sequence[SloStatus], start_ms: int, now_ms: int, limit_ms: int, *, has_ended: bool
) -> UntilOutcome | None:
    """Return the outcome of the wait, or None while it goes on.

    Args:
        statuses: The status of each probe that applies after the faults, based on the time under them.
        start_ms: The start of the faults.
        now_ms: The present or, if the faults have ended, their end.
        limit_ms: The time that the service gets.
        has_ended: Whether the faults have ended.
    """
    # The faults end a little before the log says so, and are timed from a little before it records their start.
    is_time_over = now_ms - start_ms >= limit_ms - (1000 if has_ended else 0)
    status = worst_status(statuses) if statuses else SloStatus(True)
    if status.holds:
        is_confirmed = now_ms - max(start_ms, status.healthy_since_ms) >= _CONFIRMATION_MS
        return UntilOutcome(Survival.SURVIVED) if is_confirmed or is_time_over or has_ended else None
    if not (is_time_over or has_ended):
        return None
    is_broken = is_time_over and status.holds is False
    return UntilOutcome(Survival.BROKE if is_broken else Survival.UNCLEAR, status.observation)

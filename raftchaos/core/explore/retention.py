"""Limits the size of an exploration's findings in the replicated state, and how often they are written there.

An *exploration* is a search for *weak spots*: minimal sets of faults that break a service. Its *candidates* are the
faults that it may inject. A *task* is the cluster's record of the exploration.

While the exploration runs, `is_write_due` decides when its findings are written. A change is written promptly if a new
leader of the cluster would need it to continue safely. Other changes are written at a limited byte rate.

When the summary of a finished task is too large, `without_parameters` and `truncate_findings` shrink it.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from raftchaos.model.explore.findings import Exploration, FaultSet, FaultSetState, Findings
from raftchaos.model.state.statuses import TaskStatus
from raftchaos.model.state.tasks import Task
from raftchaos.records.record import pack

MIN_WRITE_INTERVAL_SECONDS: Final = 1.0
_ROUTINE_BYTES_PER_SECOND: Final = 8 * 1024  # The rate limit for writes that only update counts.


def without_parameters(exploration: Exploration) -> Exploration:
    """Return a copy of the exploration in which the candidates have no parameters."""
    return replace(
        exploration, candidates=tuple(replace(candidate, parameters={}) for candidate in exploration.candidates)
    )


def truncate_findings(exploration: Exploration, findings: Findings, count: int) -> tuple[Exploration, Findings]:
    """Return copies that keep only the totals, the first `count` weak spots, and the candidates that these refer to.

    A set of faults is a tuple of indexes into the candidates, so the remaining sets are renumbered.
    """
    spots = findings.weak_spots[:count]
    # The `arms` of a weak spot are the sets that were compared to confirm it.
    sets = (faults for spot in spots for faults in (spot.faults, *(arm.faults for arm in spot.arms)))
    # An exploration must have at least one candidate.
    kept_indexes = sorted({index for faults in sets for index in faults}) or [0]

    def renumber(faults: FaultSet) -> FaultSet:
        return tuple(map(kept_indexes.index, faults))

    spots = tuple(
        replace(
            spot,
            faults=renumber(spot.faults),
            arms=tuple(replace(arm, faults=renumber(arm.faults)) for arm in spot.arms),
        )
        for spot in spots
    )
    candidates = tuple(exploration.candidates[index] for index in kept_indexes)
    # Drop the weak spots that the user has accepted (`known`), the result of each set (`cells`), the traffic at each
    # proxy (`reach`), the extra load that faults cause (`strains`), and the fault that is affecting all requests
    # (`turn`).
    return (
        replace(exploration, candidates=candidates, known=(), error_texts=()),
        replace(findings, weak_spots=spots, cells=(), reach=(), strains=(), turn=None),
    )


def is_write_due(task: Task, findings: Findings, age_seconds: float) -> bool:
    """Return whether `findings` should now replace the stored findings, which were written `age_seconds` ago."""
    stored = task.exploration_progress.findings
    if findings == stored or age_seconds < MIN_WRITE_INTERVAL_SECONDS:
        return False
    is_stopped = task.status is not TaskStatus.RUNNING or bool(task.exploration_progress.end_reason)
    return (
        is_stopped
        or _critical_state(findings) != _critical_state(stored)
        or len(pack(findings)) <= _ROUTINE_BYTES_PER_SECOND * age_seconds
    )


def _critical_state(findings: Findings) -> object:
    """Return the part of the findings that a new leader needs to continue safely.

    Without it, the leader might repeat harmful faults or cause too many requests to fail. `failed` counts the requests
    that failed under faults, `turn` is the fault that is affecting all requests, and `ending` is the reason why the
    exploration ended.
    """
    suspected = [cell.faults for cell in findings.cells if cell.state is FaultSetState.SUSPECTED]
    return findings.failed, len(findings.weak_spots), suspected, findings.turn, findings.ending

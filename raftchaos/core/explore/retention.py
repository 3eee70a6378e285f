"""Limits how much of a search's findings the replicated state stores, and how often they are written.

An *exploration* is a search for *weak spots*: minimal sets of faults that break a service. While the search runs,
`is_write_due` decides when its findings go into the replicated log. Changes that the next leader must know are written
promptly, and other changes are written at a limited byte rate.

When the summary of a finished task is too large, `without_parameters` and `truncate_findings` shrink it, down to the
totals and the first weak spots.

*Candidates* are the faults that the search may inject. In the findings, `cells` are the results of the fault sets,
`reach` says which proxies the search's header arrives at, `strains` are the faults that multiply retries or concurrent
requests, and `turn` is the fault that currently affects all requests.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from raftchaos.model.explore.findings import Exploration, FaultSet, FaultSetState, Findings
from raftchaos.model.state.statuses import TaskStatus
from raftchaos.model.state.tasks import Task
from raftchaos.records.record import pack

MIN_WRITE_INTERVAL_SECONDS: Final = 1.0
_ROUTINE_BYTES_PER_SECOND: Final = 8 * 1024  # This limits the writes that only update counts.


def without_parameters(exploration: Exploration) -> Exploration:
    """Return the exploration with its candidates reduced to their names and types."""
    return replace(
        exploration, candidates=tuple(replace(candidate, parameters={}) for candidate in exploration.candidates)
    )


def truncate_findings(exploration: Exploration, findings: Findings, count: int) -> tuple[Exploration, Findings]:
    """Keep only the totals, the first `count` weak spots and the candidates in them. Candidates are renumbered."""
    spots = findings.weak_spots[:count]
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
    return (
        replace(exploration, candidates=candidates, known=(), error_texts=()),
        replace(findings, weak_spots=spots, cells=(), reach=(), strains=(), turn=None),
    )


def is_write_due(task: Task, findings: Findings, age_seconds: float) -> bool:
    """Return whether `findings` should replace the task's findings, which were written `age_seconds` ago."""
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
    """Return what the next leader must know to avoid repeating harmful faults or failing too many requests."""
    suspected = [cell.faults for cell in findings.cells if cell.state is FaultSetState.SUSPECTED]
    return findings.failed, len(findings.weak_spots), suspected, findings.turn, findings.ending

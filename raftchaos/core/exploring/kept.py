"""Limits how much of a search's findings the replicated state stores.

When the summary of a finished task is too large, it keeps only the totals and the first weak spots.
"""

from __future__ import annotations

from msgspec.structs import replace

from raftchaos.model.weak_spots import Exploration, FaultSet, Findings


def without_parameters(exploration: Exploration) -> Exploration:
    """Return the exploration with its candidates reduced to their names and types."""
    return replace(
        exploration, candidates=tuple(replace(candidate, parameters={}) for candidate in exploration.candidates)
    )


def truncate_findings(exploration: Exploration, findings: Findings, count: int) -> tuple[Exploration, Findings]:
    """Keep only the totals, the first `count` weak spots and their candidates, which are renumbered."""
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

"""What the summary of a task that has ended keeps of its search, if it has no room for all."""

from __future__ import annotations

from msgspec.structs import replace

from raftchaos.model.weak_spots import Exploration, Faults, Findings


def without_parameters(exploration: Exploration) -> Exploration:
    """Its candidates by their names and types alone."""
    return replace(exploration, candidates=tuple(replace(one, parameters={}) for one in exploration.candidates))


def only(exploration: Exploration, findings: Findings, count: int) -> tuple[Exploration, Findings]:
    """The totals and the first `count` weak spots, with no other candidates than theirs, which get new places."""
    spots = findings.weak_spots[:count]
    sets = (faults for spot in spots for faults in (spot.faults, *(arm.faults for arm in spot.arms)))
    places = sorted({place for faults in sets for place in faults}) or [0]  # a search has at least one

    def moved(faults: Faults) -> Faults:
        return tuple(map(places.index, faults))

    spots = tuple(
        replace(one, faults=moved(one.faults), arms=tuple(replace(arm, faults=moved(arm.faults)) for arm in one.arms))
        for one in spots
    )
    candidates = tuple(exploration.candidates[place] for place in places)
    return (
        replace(exploration, candidates=candidates, known=(), error_texts=()),
        replace(findings, weak_spots=spots, cells=(), reach=(), strains=(), turn=None),
    )

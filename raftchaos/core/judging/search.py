"""The breaking point of a service: which stage of a search comes next, and what the search has found.

The stages of a search are steps of growing strength, written next to each other in the orchestration. They are run in
this order: the weakest, then with doubled distances until one breaks the service, then halving what is left between the
strongest that it survived and the weakest that it did not.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from raftchaos.core.progress import Progress
from raftchaos.model.reasons.execution import BreakingPoint
from raftchaos.model.resolved import ResolvedStep
from raftchaos.model.runs import Survival


class Found(NamedTuple):
    """What a search has found so far, as places of its stages."""

    survives: int
    """The strongest that the service survived; -1 if none."""
    breaks: int
    """The weakest that it did not survive; the number of stages if none."""
    unclear: int = -1
    """One of which nobody can tell; -1 if none. The search ends with it."""


def found(survivals: Sequence[Survival | None]) -> Found:
    """`survivals` says of each stage what came of the service; None if it was not run."""
    breaks = next((place for place, one in enumerate(survivals) if one is Survival.BROKE), len(survivals))
    survives = max((place for place, one in enumerate(survivals[:breaks]) if one is Survival.SURVIVED), default=-1)
    return Found(survives, breaks, next((at for at, one in enumerate(survivals) if one is Survival.UNCLEAR), -1))


def following(survivals: Sequence[Survival | None]) -> int | None:
    """The stage to run next; None if the search is over."""
    survives, breaks, unclear = found(survivals)
    if unclear >= 0 or breaks - survives <= 1:
        return None
    if breaks < len(survivals):
        return (survives + breaks) // 2
    return min(2 * survives + 2, len(survivals) - 1) if survives >= 0 else 0


def most(stages: int) -> int:
    """How many of this many stages a search runs at most."""

    def runs(breaks: int) -> int:
        seen: list[Survival | None] = [None] * stages
        while (place := following(seen)) is not None:
            seen[place] = Survival.SURVIVED if place < breaks else Survival.BROKE
        return stages - seen.count(None)

    return max(runs(breaks) for breaks in range(stages + 1))


def order(progress: Progress) -> Iterator[int]:
    """The steps of a task in the order in which they are run. Whoever asks for the next one says that this one is
    over."""
    steps = progress.task.orchestration.steps
    index = 0
    while index < len(steps):
        last = end_of(steps, index)
        if steps[index].stage is None or progress.takes_place(index) is False:
            yield index
        else:
            while (place := following(results(progress, index, last))) is not None:
                yield index + place
        index = last


def end_of(steps: Sequence[ResolvedStep], first: int) -> int:
    """The place behind the last step of the search that begins at `first`; behind `first` if that is no stage."""
    stage = steps[first].stage
    last = first + 1
    while stage is not None and last < len(steps) and (other := steps[last].stage) is not None and other.of == stage.of:
        last += 1
    return last


def results(progress: Progress, first: int, last: int) -> list[Survival | None]:
    """What came of the service in each of these stages; None for one that was not run, or is not judged."""
    return [_survival(progress, index) for index in range(first, last)]


def surpassed(progress: Progress, step: int) -> bool:
    """Whether this is a stage of a search, and the service has survived a stronger one: then it says nothing."""
    stronger = results(progress, step + 1, end_of(progress.task.orchestration.steps, step))
    return Survival.SURVIVED in stronger


def breaking_points(progress: Progress) -> Iterator[tuple[BreakingPoint, Found]]:
    """Yield the result of each search of a task, as values of its parameter and as indexes of its stages."""
    steps = progress.task.orchestration.steps
    index = 0
    while index < len(steps):
        last = end_of(steps, index)
        stage = steps[index].stage
        if stage is not None and progress.takes_place(index) is not False:
            seen = found(results(progress, index, last))
            values = [one.stage.value for one in steps[index:last] if one.stage is not None]
            yield _breaking_point(stage.of, stage.parameter, values, seen), seen
        index = last


def _breaking_point(step: str, parameter: str, values: Sequence[float], stages: Found) -> BreakingPoint:
    value_by_stage = dict(enumerate(values))
    return BreakingPoint(
        step,
        parameter,
        survives=value_by_stage.get(stages.survives),
        breaks=value_by_stage.get(stages.breaks),
        unclear=value_by_stage.get(stages.unclear),
    )


def _survival(progress: Progress, step: int) -> Survival | None:
    runs = [run for run in progress.runs if (run.id.iteration, run.id.step) == (progress.iteration, step)]
    return next((run.survival for run in runs if run.survival is not None), None)

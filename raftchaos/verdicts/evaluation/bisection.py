"""Find the strength at which a fault breaks a service, by exponential search followed by bisection.

The stages of a search are consecutive steps of the experiment, in order of increasing strength. They share
`stage.bisection_name`, the name of the step that they were generated from. The weakest stage runs first. The distance
from one tried stage to the next (the *stride*) then doubles until a stage breaks the service. Finally, the search
bisects the range between the strongest stage that the service survived and the weakest stage that broke it, until the
two are adjacent.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.runs import Survival
from raftchaos.experiments.reasons.execution import BreakingPoint
from raftchaos.faults.spec.resolved import ResolvedStep


class Bracket(NamedTuple):
    """The stages between which the breaking point is known to lie, as indexes within the search."""

    strongest_survived: int
    """The strongest stage that the service survived, or -1 if there is none."""
    weakest_breaking: int
    """The weakest stage that broke the service, or the number of stages if none did."""
    first_unclear: int = -1
    """The first stage with an unclear result, or -1 if there is none. Such a stage ends the search."""


def bracket_of(survivals: Sequence[Survival | None]) -> Bracket:
    """Return the bracket that follows from the stages' results. A result is None if its stage has not run."""
    weakest_breaking = survivals.index(Survival.BROKE) if Survival.BROKE in survivals else len(survivals)
    survived_stages = (
        index for index, survival in enumerate(survivals[:weakest_breaking]) if survival is Survival.SURVIVED
    )
    first_unclear = survivals.index(Survival.UNCLEAR) if Survival.UNCLEAR in survivals else -1
    return Bracket(max(survived_stages, default=-1), weakest_breaking, first_unclear)


def next_stage(survivals: Sequence[Survival | None]) -> int | None:
    """Return the index of the stage to run next, or None if the search is finished."""
    strongest_survived, weakest_breaking, first_unclear = bracket_of(survivals)
    if first_unclear >= 0 or weakest_breaking - strongest_survived <= 1:
        return None
    if weakest_breaking < len(survivals):
        return (strongest_survived + weakest_breaking) // 2
    if strongest_survived < 0:
        return 0
    # No stage has broken the service yet, so the stride doubles: 0, 2, 6, 14 and so on.
    return min(2 * strongest_survived + 2, len(survivals) - 1)


def step_order(progress: Progress, first: int = 0) -> Iterator[int]:
    """Yield the indexes of an experiment's steps in the order in which they run, beginning at `first`.

    The next stage of a search depends on the results so far. The caller must therefore wait for each yielded step to
    finish before advancing the iterator.
    """
    steps = progress.task.orchestration.steps
    index = first
    while index < len(steps):
        end = search_end(steps, index)
        # A search is not run if its step has a condition that was false.
        if steps[index].stage is None or progress.condition_held(index) is False:
            yield index
        else:
            while (stage_index := next_stage(stage_results(progress, index, end))) is not None:
                yield index + stage_index
        index = end


def search_end(steps: Sequence[ResolvedStep], first: int) -> int:
    """Return the index just past the last stage of the search that includes step `first`.

    If that step is not part of a search, return `first + 1`.
    """
    stage = steps[first].stage
    end = first + 1
    while (
        stage is not None
        and end < len(steps)
        and (other := steps[end].stage) is not None
        and other.bisection_name == stage.bisection_name
    ):
        end += 1
    return end


def stage_results(progress: Progress, first: int, end: int) -> list[Survival | None]:
    """Return the result of each stage in `range(first, end)`, with None for stages that have no result yet."""
    return [_survival(progress, index) for index in range(first, end)]


def is_superseded_stage(progress: Progress, step: int) -> bool:
    """Return whether a step is a stage whose result is irrelevant, because the service survived a stronger stage."""
    stronger_results = stage_results(progress, step + 1, search_end(progress.task.orchestration.steps, step))
    return Survival.SURVIVED in stronger_results


def breaking_points(progress: Progress) -> Iterator[tuple[BreakingPoint, Bracket]]:
    """Yield the result of each search in an experiment, in two forms.

    The `BreakingPoint` holds values of the fault parameter that the search varies. The `Bracket` holds the indexes of
    the corresponding stages.
    """
    steps = progress.task.orchestration.steps
    index = 0
    while index < len(steps):
        end = search_end(steps, index)
        stage = steps[index].stage
        if stage is not None and progress.condition_held(index) is not False:
            bracket = bracket_of(stage_results(progress, index, end))
            values = [step.stage.value for step in steps[index:end] if step.stage is not None]
            yield _breaking_point(stage.bisection_name, stage.parameter, values, bracket), bracket
        index = end


def _breaking_point(step: str, parameter: str, values: Sequence[float], bracket: Bracket) -> BreakingPoint:
    value_by_stage = dict(enumerate(values))
    return BreakingPoint(
        step,
        parameter,
        survives=value_by_stage.get(bracket.strongest_survived),
        breaks=value_by_stage.get(bracket.weakest_breaking),
        unclear=value_by_stage.get(bracket.first_unclear),
    )


def _survival(progress: Progress, step: int) -> Survival | None:
    runs = [run for run in progress.runs if (run.id.iteration, run.id.step) == (progress.iteration, step)]
    return next((run.survival for run in runs if run.survival is not None), None)

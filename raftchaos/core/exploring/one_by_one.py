"""A search whose services pass no header on: which set all requests get next, and what has been found.

Each set is a step, which the judge of the steady state decides. All of this is read from the runs, so any leader
continues where the last one stopped.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import Final

from msgspec.structs import replace

from raftchaos.core import reasons
from raftchaos.core.commands import JudgeStep
from raftchaos.core.judging.effects import shortfall
from raftchaos.core.judging.verdict import touched
from raftchaos.core.progress import Progress, SlotState
from raftchaos.model.probe_counts import Under
from raftchaos.model.runs import Run, RunStatus, Survival
from raftchaos.model.tasks import Task
from raftchaos.model.weak_spots import Arm, Cell, Ending, Faults, Findings, State, WeakSpot

_HARMLESS: Final = (State.HELD, State.NEVER_TOGETHER)
_WHOLE: Final = (SlotState.SUCCEEDED, SlotState.OMITTED)


def order(progress: Progress) -> Iterator[int]:
    """The steps that are still to be done, the present one first."""
    return (index for index, _, state in states(progress) if state is State.OPEN)


def states(progress: Progress) -> Iterator[tuple[int, Faults, State]]:
    """The step of each set, and what is known of it. Missing are those that contain a broken or undecided set: they
    could not be shown to be the least that breaks the service."""
    runs: dict[int, list[Run]] = {}
    for run in progress.runs:
        runs.setdefault(run.id.step, []).append(run)
    known: dict[Faults, State] = {(): State.HELD}
    for index, step in enumerate(progress.task.orchestration.steps):
        faults = step.drawn
        smaller = [known.get(part) for part in combinations(faults, len(faults) - 1)]
        if all(state is State.NEVER_TOGETHER for state in smaller):  # none of them can lead a request to another
            known[faults] = State.NEVER_TOGETHER
        elif all(state in (*_HARMLESS, State.OPEN) for state in smaller):
            known[faults] = _state(progress, index, runs[index]) if index in runs else State.OPEN
        else:
            continue
        yield index, faults, known[faults]


def _state(progress: Progress, index: int, runs: list[Run]) -> State:
    """A set in which a fault has touched nothing neither holds nor is a weak spot."""
    runs = [run for run in runs if run.survival is not Survival.UNCLEAR and run.reason != reasons.NOT_WANTED]
    if not progress.is_over(index) or any(run.survival is None for run in runs):
        return State.OPEN
    faults = progress.task.orchestration.steps[index].faults

    def all_touched(counted: list[Run]) -> bool:
        return all(touched(counted, place) > 0 for place in range(len(faults)))

    if any(run.survival is Survival.BROKE for run in runs):
        unknown = any(run.active_ms and not run.effects for run in runs)  # a lost node does not say what it touched
        return State.BROKEN if unknown or all_touched(runs) else State.UNDECIDED
    spared = any(shortfall(one.type, did) for run in runs for one, did in zip(faults, run.effects, strict=False))
    if spared or all(run.status is not RunStatus.SUCCEEDED or run.reason == reasons.SEARCHED for run in runs):
        return State.UNDECIDED
    if all_touched([run for run in runs if not _was_lost(run)]):
        return State.HELD
    everywhere = all(state in _WHOLE for state in progress.states(index).values())
    return State.NEVER_TOGETHER if everywhere else State.UNDECIDED


def _was_lost(run: Run) -> bool:
    return run.status is RunStatus.INTERRUPTED and run.reason not in (reasons.PAUSED, reasons.BROKE)


def judged_set(task: Task, runs: Sequence[Run], command: JudgeStep) -> tuple[Task, JudgeStep]:
    """The task with the counts of a set that these runs had, and the judgement that counts. A set gets a second chance
    if one of them was lost, or if the service broke and something else may be to blame."""
    counts = dict(task.searched.counts)
    spoiled = any(map(_was_lost, runs)) or (command.survival is Survival.UNCLEAR and command.rest)
    first = command.step not in counts and not task.searched.over
    again = first and spoiled and command.survival is not Survival.BROKE
    counts[command.step] = max(command.under, key=lambda one: (one.bad, one.asked), default=Under())
    searched = replace(task.searched, counts=tuple(counts.items()), again=command.step if again else None)
    return replace(task, searched=searched), replace(
        command, survival=Survival.UNCLEAR, doubt=None
    ) if again else command


def findings_of(progress: Progress) -> Findings:
    """What the sets that are over have shown. It changes only with the runs, not with the time."""
    task, found = progress.task, list(states(progress))
    steps, counts = task.orchestration.steps, dict(task.searched.counts)
    seen = {faults: counts.get(index, Under()) for index, faults, _ in found}

    def since(at_ms: int) -> float:
        return max(at_ms - task.started_ms, 0) / 1000

    def arms(faults: Faults) -> Iterator[Arm]:
        for part in (faults, *filter(None, combinations(faults, len(faults) - 1))):
            yield Arm(part, seen[part].asked, seen[part].bad, 0, 0.0)

    left = [index for index, _, state in found if state is State.OPEN]
    requests = sum(one.asked for one in counts.values())
    return Findings(
        seconds=since(progress.off_ms),
        requests=requests,
        participants=requests,
        failed=sum(one.bad for one in counts.values()),
        weak_spots=tuple(
            WeakSpot(faults, (), tuple(arms(faults)), since(progress.ended_ms(index)))
            for index, faults, state in found
            if state is State.BROKEN
        ),
        cells=tuple(
            Cell(faults, state, seen[faults].asked, seen[faults].bad)
            for _, faults, state in found
            if len(faults) <= 2 and state is not State.OPEN
        ),
        remaining_seconds=sum(steps[at].delay_before_seconds + steps[at].duration_seconds for at in left) or None,
        ending=Ending.BUDGET if task.searched.over == reasons.SPENT else Ending.NONE if left else Ending.SETTLED,
    )

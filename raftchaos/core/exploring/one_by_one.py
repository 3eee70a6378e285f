"""The sequential search for weak spots, for services that propagate no header.

Without a header, faults cannot be limited to single requests. Each set of faults is therefore a step that affects all
requests, and the evaluation of the steady state decides whether the service survived it. The search's state is derived
from the task's runs, so any leader can continue it.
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
    """Return the indexes of the steps that remain to be run, starting with the current one."""
    return (index for index, _, state in states(progress) if state is State.OPEN)


def states(progress: Progress) -> Iterator[tuple[int, Faults, State]]:
    """Yield the step index, the faults and the state of each set.

    Supersets of a broken or undecided set are skipped, because they could not be shown to be minimal weak spots.
    """
    runs: dict[int, list[Run]] = {}
    for run in progress.runs:
        runs.setdefault(run.id.step, []).append(run)
    state_by_set: dict[Faults, State] = {(): State.HELD}
    for index, step in enumerate(progress.task.orchestration.steps):
        faults = step.drawn
        subset_states = [state_by_set.get(subset) for subset in combinations(faults, len(faults) - 1)]
        # None of the faults can lead a request to another one.
        if all(state is State.NEVER_TOGETHER for state in subset_states):
            state_by_set[faults] = State.NEVER_TOGETHER
        elif all(state in (*_HARMLESS, State.OPEN) for state in subset_states):
            state_by_set[faults] = _state(progress, index, runs[index]) if index in runs else State.OPEN
        else:
            continue
        yield index, faults, state_by_set[faults]


def _state(progress: Progress, index: int, runs: list[Run]) -> State:
    """Return the state of a step's set. If one of its faults touched nothing, the set neither holds nor is broken."""
    runs = [run for run in runs if run.survival is not Survival.UNCLEAR and run.reason != reasons.NOT_WANTED]
    if not progress.is_over(index) or any(run.survival is None for run in runs):
        return State.OPEN
    faults = progress.task.orchestration.steps[index].faults

    def all_touched(counted: list[Run]) -> bool:
        return all(touched(counted, position) > 0 for position in range(len(faults)))

    if any(run.survival is Survival.BROKE for run in runs):
        # A lost node does not report what its faults touched.
        effects_unknown = any(run.active_ms and not run.effects for run in runs)
        return State.BROKEN if effects_unknown or all_touched(runs) else State.UNDECIDED
    fell_short = any(
        shortfall(fault.type, effect) for run in runs for fault, effect in zip(faults, run.effects, strict=False)
    )
    if fell_short or all(run.status is not RunStatus.SUCCEEDED or run.reason == reasons.SEARCHED for run in runs):
        return State.UNDECIDED
    if all_touched([run for run in runs if not _was_lost(run)]):
        return State.HELD
    completed_everywhere = all(state in _WHOLE for state in progress.states(index).values())
    return State.NEVER_TOGETHER if completed_everywhere else State.UNDECIDED


def _was_lost(run: Run) -> bool:
    return run.status is RunStatus.INTERRUPTED and run.reason not in (reasons.PAUSED, reasons.BROKE)


def judged_set(task: Task, runs: Sequence[Run], command: JudgeStep) -> tuple[Task, JudgeStep]:
    """Return the task with the counts of an evaluated set, and the evaluation to apply.

    A set is run a second time if one of its runs was lost, or if the service broke and a confounder may be the cause.
    The first evaluation is then replaced by an unclear one.
    """
    counts = dict(task.searched.counts)
    confounded = any(map(_was_lost, runs)) or (command.survival is Survival.UNCLEAR and command.rest)
    is_first_attempt = command.step not in counts and not task.searched.over
    repeat = is_first_attempt and confounded and command.survival is not Survival.BROKE
    counts[command.step] = max(
        command.under, key=lambda probe_counts: (probe_counts.bad, probe_counts.asked), default=Under()
    )
    searched = replace(task.searched, counts=tuple(counts.items()), again=command.step if repeat else None)
    if repeat:
        command = replace(command, survival=Survival.UNCLEAR, doubt=None)
    return replace(task, searched=searched), command


def findings_of(progress: Progress) -> Findings:
    """Return the findings of the sets that have finished. They depend only on the runs, not on the current time."""
    task = progress.task
    sets = list(states(progress))
    steps = task.orchestration.steps
    counts = dict(task.searched.counts)
    counts_by_set = {faults: counts.get(index, Under()) for index, faults, _ in sets}

    def seconds_since_start(at_ms: int) -> float:
        return max(at_ms - task.started_ms, 0) / 1000

    def arms(faults: Faults) -> Iterator[Arm]:
        for subset in (faults, *filter(None, combinations(faults, len(faults) - 1))):
            yield Arm(subset, counts_by_set[subset].asked, counts_by_set[subset].bad, 0, 0.0)

    remaining = [index for index, _, state in sets if state is State.OPEN]
    requests = sum(step_counts.asked for step_counts in counts.values())
    if task.searched.over == reasons.SPENT:
        ending = Ending.BUDGET
    elif remaining:
        ending = Ending.NONE
    else:
        ending = Ending.SETTLED
    return Findings(
        seconds=seconds_since_start(progress.off_ms),
        requests=requests,
        participants=requests,
        failed=sum(step_counts.bad for step_counts in counts.values()),
        weak_spots=tuple(
            WeakSpot(faults, (), tuple(arms(faults)), seconds_since_start(progress.ended_ms(index)))
            for index, faults, state in sets
            if state is State.BROKEN
        ),
        cells=tuple(
            Cell(faults, state, counts_by_set[faults].asked, counts_by_set[faults].bad)
            for _, faults, state in sets
            if len(faults) <= 2 and state is not State.OPEN
        ),
        remaining_seconds=sum(steps[index].delay_before_seconds + steps[index].duration_seconds for index in remaining)
        or None,
        ending=ending,
    )

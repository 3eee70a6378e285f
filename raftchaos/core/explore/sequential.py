"""The sequential search for weak spots, for services that do not propagate a request header.

A *weak spot* is a minimal set of faults that breaks a service. The search is a *task* (an experiment that the cluster
has accepted) with several *steps*. A *run* is one step on one node. *Probes* are the task's health checks.

The normal search uses a header to limit faults to single requests. Without that header, faults affect all requests.
Each set of faults therefore gets its own step, and the probes decide whether the service survived that step. The
search's state is derived from the task's runs, so a new leader of the cluster can continue the search.

A set is `OPEN` until its step has been evaluated. It is then `HELD` if the service survived it, `BROKEN` if the service
did not, `NEVER_TOGETHER` if some of its faults affected no traffic, and `UNDECIDED` if the step allows no conclusion.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import Final

from msgspec.structs import replace

from raftchaos.core.evaluation.fault_coverage import shortfall
from raftchaos.core.evaluation.verdict import effect_count
from raftchaos.core.fsm import run_reasons
from raftchaos.core.fsm.commands import RecordStepEvaluation
from raftchaos.core.fsm.progress import Progress, SlotState
from raftchaos.model.explore.findings import (
    ArmResult,
    ExplorationEndReason,
    FaultSet,
    FaultSetResult,
    FaultSetState,
    Findings,
    WeakSpot,
)
from raftchaos.model.state.probe_counts import CountsUnderFaults
from raftchaos.model.state.runs import Run, RunStatus, Survival
from raftchaos.model.state.tasks import Task

_HARMLESS: Final = (FaultSetState.HELD, FaultSetState.NEVER_TOGETHER)
_COMPLETED: Final = (SlotState.SUCCEEDED, SlotState.OMITTED)


def remaining_steps(progress: Progress) -> Iterator[int]:
    """Return the indexes of the steps that remain to be run, starting with the current one."""
    return (index for index, _, state in set_states(progress) if state is FaultSetState.OPEN)


def set_states(progress: Progress) -> Iterator[tuple[int, FaultSet, FaultSetState]]:
    """Yield the step index, the faults and the state of each set.

    Supersets of a broken or undecided set are skipped, because they could not be shown to be minimal weak spots.
    """
    runs: dict[int, list[Run]] = {}
    for run in progress.runs:
        runs.setdefault(run.id.step, []).append(run)
    state_by_set: dict[FaultSet, FaultSetState] = {(): FaultSetState.HELD}
    for index, step in enumerate(progress.task.orchestration.steps):
        faults = step.fault_set
        subset_states = [state_by_set.get(subset) for subset in combinations(faults, len(faults) - 1)]
        # If no request encountered all faults of a subset, none can encounter all faults of this set. The set is
        # skipped only if that applies to every subset.
        if all(state is FaultSetState.NEVER_TOGETHER for state in subset_states):
            state_by_set[faults] = FaultSetState.NEVER_TOGETHER
        elif all(state in (*_HARMLESS, FaultSetState.OPEN) for state in subset_states):
            state_by_set[faults] = _state_of_step(progress, index, runs[index]) if index in runs else FaultSetState.OPEN
        else:
            continue
        yield index, faults, state_by_set[faults]


def _state_of_step(progress: Progress, index: int, runs: list[Run]) -> FaultSetState:
    """Return the state of a step's set. A set is neither held nor broken if one of its faults had no effect."""
    runs = [run for run in runs if run.survival is not Survival.UNCLEAR and run.reason != run_reasons.CONDITION_FALSE]
    if not progress.is_over(index) or any(run.survival is None for run in runs):
        return FaultSetState.OPEN
    faults = progress.task.orchestration.steps[index].faults

    def all_had_effect(counted_runs: list[Run]) -> bool:
        return all(effect_count(counted_runs, fault_index) > 0 for fault_index in range(len(faults)))

    if any(run.survival is Survival.BROKE for run in runs):
        # A lost node does not report the effects of its faults, although they were active (`active_ms` is set).
        effects_unknown = any(run.active_ms and not run.effects for run in runs)
        return FaultSetState.BROKEN if effects_unknown or all_had_effect(runs) else FaultSetState.UNDECIDED
    # A fault falls short if it was weaker than requested.
    any_fault_fell_short = any(
        shortfall(fault.type, effect) for run in runs for fault, effect in zip(faults, run.effects, strict=False)
    )
    if any_fault_fell_short or all(
        run.status is not RunStatus.SUCCEEDED or run.reason == run_reasons.EXPLORATION_ENDED for run in runs
    ):
        return FaultSetState.UNDECIDED
    if all_had_effect([run for run in runs if not _was_lost(run)]):
        return FaultSetState.HELD
    completed_everywhere = all(state in _COMPLETED for state in progress.states(index).values())
    return FaultSetState.NEVER_TOGETHER if completed_everywhere else FaultSetState.UNDECIDED


def _was_lost(run: Run) -> bool:
    """Return whether a run was interrupted unexpectedly, rather than by a pause or because it broke the service."""
    return run.status is RunStatus.INTERRUPTED and run.reason not in (
        run_reasons.PAUSED,
        run_reasons.STAGE_BROKE_SERVICE,
    )


def record_evaluated_set(
    task: Task, runs: Sequence[Run], command: RecordStepEvaluation
) -> tuple[Task, RecordStepEvaluation]:
    """Record the probe counts of an evaluated step. Return the updated task, and the evaluation to apply.

    A step is repeated once if one of its runs was lost, or if the service broke and something other than the faults may
    be the cause. In that case, the returned evaluation has the result `Survival.UNCLEAR`.
    """
    counts = dict(task.exploration_progress.step_counts)
    is_confounded = any(map(_was_lost, runs)) or (command.survival is Survival.UNCLEAR and command.needs_recovery)
    is_first_attempt = command.step not in counts and not task.exploration_progress.end_reason
    should_repeat = is_first_attempt and is_confounded and command.survival is not Survival.BROKE
    # Keep the counts of the worst-affected probe. `bad` is its number of failed requests, and `asked` its total.
    counts[command.step] = max(
        command.probe_counts,
        key=lambda probe_counts: (probe_counts.bad, probe_counts.asked),
        default=CountsUnderFaults(),
    )
    search_state = replace(
        task.exploration_progress,
        step_counts=tuple(counts.items()),
        repeated_step=command.step if should_repeat else None,
    )
    if should_repeat:
        command = replace(command, survival=Survival.UNCLEAR, inconclusive_reason=None)
    return replace(task, exploration_progress=search_state), command


def findings_of(progress: Progress) -> Findings:
    """Return the findings for the sets that have finished. They depend only on the runs, not on the current time.

    In the counts of a step, `asked` is the number of requests and `bad` the number of failed requests. In the result,
    `cells` holds the state of each single fault and pair, and `participants` is the number of requests that took part.
    """
    task = progress.task
    sets = list(set_states(progress))
    steps = task.orchestration.steps
    counts = dict(task.exploration_progress.step_counts)
    counts_by_set = {faults: counts.get(index, CountsUnderFaults()) for index, faults, _ in sets}

    def seconds_since_start(at_ms: int) -> float:
        return max(at_ms - task.started_ms, 0) / 1000

    def arm_results(faults: FaultSet) -> Iterator[ArmResult]:
        """Yield the request counts of a set, and of each nonempty subset that has one fault less."""
        for subset in (faults, *filter(None, combinations(faults, len(faults) - 1))):
            subset_counts = counts_by_set[subset]
            yield ArmResult(subset, subset_counts.asked, subset_counts.bad, 0, 0.0)

    open_steps = [index for index, _, state in sets if state is FaultSetState.OPEN]
    requests = sum(step_counts.asked for step_counts in counts.values())
    if task.exploration_progress.end_reason == run_reasons.FAILURE_BUDGET_SPENT:
        ending = ExplorationEndReason.BUDGET
    elif open_steps:
        ending = ExplorationEndReason.NONE
    else:
        ending = ExplorationEndReason.SETTLED
    return Findings(
        seconds=seconds_since_start(progress.last_ended_ms),
        requests=requests,
        participants=requests,
        failed=sum(step_counts.bad for step_counts in counts.values()),
        weak_spots=tuple(
            WeakSpot(faults, (), tuple(arm_results(faults)), seconds_since_start(progress.step_ended_ms(index)))
            for index, faults, state in sets
            if state is FaultSetState.BROKEN
        ),
        cells=tuple(
            FaultSetResult(faults, state, counts_by_set[faults].asked, counts_by_set[faults].bad)
            for _, faults, state in sets
            if len(faults) <= 2 and state is not FaultSetState.OPEN
        ),
        remaining_seconds=sum(steps[index].delay_before_seconds + steps[index].duration_seconds for index in open_steps)
        or None,
        ending=ending,
    )

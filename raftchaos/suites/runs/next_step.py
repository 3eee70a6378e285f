"""Says what a suite run does next. The leader's loop carries that out, and asks again."""

from typing import Final, NamedTuple

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import Attempt, SuiteEntry, SuiteRun
from raftchaos.cluster.state_machine import commands
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.experiments.suites import SUITE_LEASE_SECONDS, StopReason
from raftchaos.suites.judging.judged_cell import unjudged_tasks
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.selection import Exclusions
from raftchaos.suites.runs import check_trial, order, turns
from raftchaos.suites.runs.comparison import with_current_comparison
from raftchaos.suites.runs.entries import cells_of_suite, with_all_entries
from raftchaos.suites.runs.entry_results import entry_result
from raftchaos.suites.runs.outcome import run_outcome
from raftchaos.suites.runs.restart_effects import restart_outcome

_STOP_MESSAGES: Final = {
    StopReason.OUT_OF_TIME: "the time window of its suite has ended",
    StopReason.ABANDONED: "the command that started it has ended",
}
_EXCLUDED_MESSAGE: Final = "its suite has been saved without it"


class Begin(NamedTuple):
    """It is the run's turn: the suite is to be compared with the running system."""


class Start(NamedTuple):
    """An attempt is due: its experiment is to be planned, and its targets looked up."""

    attempt: Attempt
    entry: SuiteEntry


def next_step(state: ClusterState, run: SuiteRun, now_ms: int) -> commands.LeaderCommand | Begin | Start | None:
    """Return the command that advances a run, a step for which the leader must ask the nodes, or None to wait."""
    if run.current_task is not None:
        return _step_during_task(state, run, run.current_task, now_ms)
    if run.stop_reason is not None or run.began_ms is not None:
        run = with_all_entries(state, run)
    if run.stop_reason is not None:
        return _finish(state, run, now_ms)
    if check_trial.must_end(run):
        return commands.StopSuiteRun(state.term, run.id, StopReason.CHECK_FAILED)
    awaits_turn = bool(turns.awaited_runs(state, run))
    # The window of a waiting run is going to move.
    attempt = None if run.began_ms is None else order.next_attempt(run, run.waits_since_ms if awaits_turn else now_ms)
    if attempt is not None and attempt.is_restart:  # A broken service must not wait.
        awaits_turn = False
    if run.began_ms is not None and attempt is None:
        is_complete = all(entry.attempts for entry in order.pending_entries(run))
        return _finish(state, run, now_ms) if is_complete else _stop(state, run, StopReason.OUT_OF_TIME)
    gets_new_window = run.began_ms is None and run.id != next(iter(state.suite_runs))
    if run.is_out_of_time(now_ms) and not (awaits_turn or gets_new_window):
        return _stop(state, run, StopReason.OUT_OF_TIME)
    if run.lacks_lease(now_ms):
        return _stop(state, run, StopReason.ABANDONED) if _is_abandoned(state, run, now_ms) else None
    if awaits_turn:
        return None
    if attempt is None:  # The histories that the run is about to copy must be complete.
        return None if any(cell.awaits_result for cell in state.cells.values()) else Begin()
    entry = run.entry(attempt.experiment)
    assert entry is not None
    may_start = now_ms >= order.earliest_start_ms(run, attempt) and order.overlapping_task(state, entry) is None
    return Start(attempt, entry) if may_start else None


def _step_during_task(state: ClusterState, run: SuiteRun, task_id: str, now_ms: int) -> commands.LeaderCommand | None:
    task = state.tasks.get(task_id)
    if task is None:
        if task_id in unjudged_tasks(state):
            return None
        whole_run = with_all_entries(state, run)
        result = check_trial.with_trial(state, whole_run, entry_result(state, whole_run, now_ms))
        return commands.RecordSuiteResult(state.term, run.id, result, restart_outcome(state, whole_run))
    if task.awaits_verdict and _is_withdrawn(state, run, task.orchestration):
        return commands.CancelSuiteTask(state.term, run.id, task_id, _EXCLUDED_MESSAGE)
    is_yet_to_begin = task.status is TaskStatus.AWAITING_APPROVAL and run.stop_reason is None
    if is_yet_to_begin and _is_abandoned(state, run, now_ms):
        return _stop(state, run, StopReason.ABANDONED)
    is_overdue = run.is_out_of_time(now_ms) and task.awaits_verdict
    return _stop(state, run, StopReason.OUT_OF_TIME) if is_overdue else None


def _is_withdrawn(state: ClusterState, run: SuiteRun, experiment: ResolvedOrchestration) -> bool:
    """Return whether a saved change has excluded the experiment of a run's current task, or taken away its consent."""
    assert run.suite is not None
    assert run.current is not None
    if run.revision == 0:
        return False
    cell = cells_of_suite(state, run.suite).get(run.current.experiment)
    if cell is None:
        return True
    if run.current.is_restart:
        whole_run = with_all_entries(state, run)
        entry = whole_run.entry(cell.name)
        if entry is None or entry.cell is None:
            return True
        return not order.may_restart(whole_run, entry, run.current.service or entry.cell.service)
    # The suite may have another experiment by the same name now.
    exclusions = Exclusions(run.suite.plan, SeenSystem(state.seen_services))
    return exclusions.excludes_experiment(experiment) or not cell.consents.issuperset(experiment.consents)


def _stop(state: ClusterState, run: SuiteRun, reason: StopReason) -> commands.StopSuiteRun:
    return commands.StopSuiteRun(state.term, run.id, reason, _STOP_MESSAGES[reason])


def _is_abandoned(state: ClusterState, run: SuiteRun, now_ms: int) -> bool:
    # No renewal could arrive while the cluster had no leader.
    could_renew = now_ms >= state.leader_ms + 1000 * SUITE_LEASE_SECONDS
    return run.lacks_lease(now_ms) and could_renew


def _finish(state: ClusterState, run: SuiteRun, now_ms: int) -> commands.FinishSuiteRun:
    included = {entry.experiment for entry in run.entries if not entry.is_excluded}
    excluded = [entry.experiment for entry in state.suite_runs[run.id].entries if entry.experiment not in included]
    run = with_current_comparison(state, run, now_ms)
    outcome = run_outcome(state, run, now_ms)
    return commands.FinishSuiteRun(
        term=state.term,
        id=run.id,
        outcome=outcome,
        stop_reason=run.stop_reason,
        excluded=tuple(excluded),
        revision=run.revision,
        comparison=run.comparison,
        waiting_runs=turns.waiting_runs(state, run),
    )

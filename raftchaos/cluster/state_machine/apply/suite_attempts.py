"""Handlers for the attempts of a suite run: the tasks that it starts, and their results.

The leader chooses what a run does next. These handlers enforce what must hold whatever it proposes: one task at a time
among runs that are not independent, each attempt once, and no task after a stop, outside the time window, from an
earlier version of the suite, or without the lease or the owner's token.
"""

from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.admission import admission, suite_space
from raftchaos.cluster.state import results
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state.suite_runs import (
    MAX_ATTEMPTS,
    MAX_NEW_ENTRY_BYTES,
    MAX_RESULT_BYTES,
    Attempt,
    RestartOutcome,
    ServiceRestart,
    SuiteEntry,
    SuiteRun,
)
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply import cells, damage
from raftchaos.cluster.state_machine.apply.access import is_token_valid, may_own_work
from raftchaos.cluster.state_machine.apply.suite_runs import (
    cancel_current_task,
    put_run,
    run_not_found,
    stop,
    suite_has_changed,
)
from raftchaos.cluster.state_machine.apply.tasks import Submitter, existing_task_result, submit_task
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.common import limits
from raftchaos.common.records.record import pack
from raftchaos.common.text import shorten_message
from raftchaos.experiments.cells import RestartEffect
from raftchaos.experiments.independence import Independence
from raftchaos.experiments.suites import StopReason, SuiteRunStatus

_RESERVATION_SLACK_BYTES: Final = 128
"""The growth of a run's own numbers since its space was reserved, for which the reservation has a margin."""


def start_suite_task(transaction: Transaction, command: commands.StartSuiteTask) -> CommandResult:
    """Submit the task of a run's next attempt, and note it in the run.

    If admission refuses the task, the refusal has `cannotStart`. The leader then proposes `RefuseSuiteTask`.
    """
    run = transaction.suite_runs.get(command.id)
    if run is None:
        return run_not_found(command.id)
    if command.revision != run.revision:
        return suite_has_changed(run)
    attempt = command.attempt
    entry = _entry_that_is_due(run, attempt, command.entry)
    if entry is None:
        return _not_due(run)
    now_ms = transaction.context.wall_ms
    if run.lacks_lease(now_ms):
        return results.refuse(results.CONFLICT, f"the lease of {run.id} has expired")
    if not attempt.is_restart and (other_id := _run_in_the_way(transaction, command.orchestration.independence)):
        return results.refuse(results.CONFLICT, f"the run {other_id} has a task that may disturb those of {run.id}")
    if stop_reason := _reason_to_stop(transaction, run):
        stop(transaction, run, stop_reason)
        return results.ok(suiteRun=run.id, stopped=str(stop_reason))
    if overlap_refusal := cells.check_overlap(transaction, command.orchestration):
        return overlap_refusal  # The run waits for the other task, so this uses up no attempt.
    task_id = attempt.task_id(run.id)
    if existing_task_result(transaction, task_id) is not None:
        return results.refuse(results.CONFLICT, f"the id {task_id} belongs to another task", cannotStart=True)
    submission = commands.SubmitTask(task_id, command.orchestration)
    result = submit_task(transaction, submission, Submitter(run.owner, run.token_id))
    if not result["ok"]:
        return {**result, "cannotStart": True}
    if not attempt.is_restart:
        entry = replace(entry, attempts=attempt.number, refusal=None)
    transaction.suite_runs.put(run.id, _with_entry(replace(run, current=attempt), entry))
    return results.ok(suiteRun=run.id, task=task_id)


def _run_in_the_way(transaction: Transaction, independence: Independence | None) -> str | None:
    """Return a run that has a task, and of which a new task is not independent."""
    busy_ids = (run.id for run in transaction.suite_runs.values() if run.current is not None)
    return next((run_id for run_id in busy_ids if independence is None or not independence.includes(run_id)), None)


def _reason_to_stop(transaction: Transaction, run: SuiteRun) -> StopReason | None:
    now_ms = transaction.context.wall_ms
    if run.is_out_of_time(now_ms):
        return StopReason.OUT_OF_TIME
    is_token_good = may_own_work if run.is_scheduled else is_token_valid
    if run.token_id and not is_token_good(transaction, run.token_id):
        return StopReason.TOKEN_INVALID
    if admission.check_freezes(transaction.base, now_ms):
        return StopReason.FROZEN
    return StopReason.STATE_FULL if _lacks_space(transaction, run) else None


def refuse_suite_task(transaction: Transaction, command: commands.RefuseSuiteTask) -> CommandResult:
    """Record why a run's next attempt could not start."""
    run = transaction.suite_runs.get(command.id)
    if run is None:
        return run_not_found(command.id)
    if command.revision != run.revision:
        return suite_has_changed(run)
    entry = _entry_that_is_due(run, command.attempt, command.entry)
    if entry is None:
        return _not_due(run)
    if _lacks_space(transaction, run):
        stop(transaction, run, StopReason.STATE_FULL)
        return results.ok(suiteRun=run.id, stopped=str(StopReason.STATE_FULL))
    if command.attempt.is_restart:
        refusal = shorten_message(command.reason, suite_space.MAX_RESTART_REFUSAL_BYTES)
        entry = _with_restart(entry, command.attempt, refusal=refusal)
    else:
        refusal = shorten_message(command.reason, limits.MAX_REASON_LENGTH)
        entry = replace(entry, attempts=command.attempt.number, refusal=refusal)
    put_run(transaction, _with_entry(run, entry))
    return results.ok(suiteRun=run.id)


def _entry_that_is_due(run: SuiteRun, attempt: Attempt, planned: SuiteEntry | None) -> SuiteEntry | None:
    """Return the entry of an attempt if the run may make that attempt now, and otherwise None.

    Args:
        planned: The entry as the leader sees it. Only its description counts, and not what has become of it.
    """
    entry = run.entry(attempt.experiment)
    if planned is not None and not attempt.is_restart:
        description = SuiteEntry(
            attempt.experiment,
            planned.environment,
            planned.namespace,
            planned.cell,
            planned.history,
            release=planned.release,
        )
        if len(pack(description)) > MAX_NEW_ENTRY_BYTES:
            return None
        past = entry or description
        entry = replace(description, attempts=past.attempts, result=past.result, restarts=past.restarts)
    if entry is None or run.suite is None or run.status is not SuiteRunStatus.RUNNING or run.current is not None:
        return None
    if not attempt.is_restart:
        return entry if attempt.number == entry.attempts + 1 <= MAX_ATTEMPTS else None
    if attempt.service is None:
        needs_restart = entry.broken_service is not None and entry.restart is None
    else:
        needs_restart = attempt.service in entry.due_restarts
    may_restart = run.suite.may_restart_after(entry.experiment)
    return entry if may_restart and needs_restart and attempt.number == entry.attempts else None


def record_suite_result(transaction: Transaction, command: commands.RecordSuiteResult) -> CommandResult:
    """Store the leader's judgment of a run's task, once that has finished."""
    run = transaction.suite_runs.get(command.id)
    if run is None:
        return run_not_found(command.id)
    result = command.result
    entry = None if run.current is None else run.entry(run.current.experiment)
    if run.current is None or entry is None or result.task != run.current_task or result.task in transaction.tasks:
        return results.refuse(results.CONFLICT, f"the run {run.id} does not await the result of {result.task}")
    if len(pack(result if command.restart is None else command.restart.result)) > MAX_RESULT_BYTES:
        return results.refuse(results.USAGE, f"the result of {result.task} is too large")
    if run.current.is_restart and command.restart is not None:
        if entry.result is None or entry.result.task != command.restart.result.task:
            return results.refuse(results.USAGE, f"the restart {result.task} has followed another task")
        entry = _note_restart(transaction, entry, run.current, result.task, command.restart)
    elif run.current.is_restart:
        entry = _with_restart(entry, run.current, task=result.task, has_succeeded=result.exit_code == 0)
    else:
        entry = replace(entry, result=result)
    put_run(transaction, _with_entry(replace(run, current=None, idle_since_ms=transaction.context.wall_ms), entry))
    return results.ok(suiteRun=run.id)


def _note_restart(
    transaction: Transaction, entry: SuiteEntry, attempt: Attempt, task: str, outcome: RestartOutcome
) -> SuiteEntry:
    """Amend the cell that a restart has followed, and return its entry."""
    if outcome.cell is not None:
        cells.amend_cell(transaction, outcome.cell)
    effect = outcome.effect
    if effect.are_users_well:
        damage.forget_broken_by(transaction, outcome.result.task)
    if effect in (RestartEffect.CURED, RestartEffect.WORK_RETURNED):
        restarted = {restart.service for restart in entry.restarts if restart.service is not None}
        damage.withdraw_dismissals(transaction, entry.environment, restarted, outcome.result.ended_ms)
    amended = replace(entry, result=outcome.result)
    return _with_restart(amended, attempt, task=task, has_succeeded=effect.are_users_well, effect=effect)


def _with_restart(
    entry: SuiteEntry,
    attempt: Attempt,
    *,
    task: str | None = None,
    has_succeeded: bool = False,
    refusal: str | None = None,
    effect: RestartEffect | None = None,
) -> SuiteEntry:
    assert entry.result is not None  # Only a result can call for a restart.
    restart = ServiceRestart(
        after_task=entry.result.task,
        task=task,
        has_succeeded=has_succeeded,
        refusal=refusal,
        service=attempt.service,
        effect=effect,
    )
    return replace(entry, restarts=(*entry.restarts, restart))


def _with_entry(run: SuiteRun, entry: SuiteEntry) -> SuiteRun:
    entries = {other.experiment: other for other in run.entries} | {entry.experiment: entry}
    return replace(run, entries=tuple(entries.values()))


def cancel_suite_task(transaction: Transaction, command: commands.CancelSuiteTask) -> CommandResult:
    """Cancel a run's current task at the leader's request."""
    run = transaction.suite_runs.get(command.id)
    if run is None:
        return run_not_found(command.id)
    if run.current_task != command.task:
        return results.refuse(results.CONFLICT, f"the task {results.quoted(command.task)} is not that of {run.id}")
    cancel_current_task(transaction, run, command.message)
    return results.ok(suiteRun=run.id)


def _lacks_space(transaction: Transaction, run: SuiteRun) -> bool:
    """Return whether the space for a run's next attempt could not be reserved."""
    needed_bytes = suite_space.max_run_bytes(run) - _RESERVATION_SLACK_BYTES
    return not transaction.context.is_before_0_6 and run.reserved_bytes < needed_bytes


def _not_due(run: SuiteRun) -> CommandResult:
    return results.refuse(results.CONFLICT, f"the run {run.id} is {run.status}, and this attempt is not due")

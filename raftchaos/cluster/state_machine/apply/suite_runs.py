"""Handlers for the life cycle of a suite run.

The leader chooses what a run does next. These handlers enforce what must hold whatever it proposes: one task at a time,
each attempt once, and no task after a stop, outside the time window, or without the lease or the owner's token.

A run that ends early is first *stopped*, and finishes once the result of its last task has been recorded.
"""

from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.cluster.admission import admission, suite_space
from raftchaos.cluster.state import results
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state.suite_runs import (
    MAX_ATTEMPTS,
    MAX_COMPARISON_BYTES,
    MAX_FINISHED_SUITE_RUNS,
    MAX_FINISHED_SUITE_RUNS_BYTES,
    MAX_KEPT_RUNS_OF_SUITE,
    MAX_RESULT_BYTES,
    MAX_UNFINISHED_SUITE_RUNS,
    Attempt,
    KeptResult,
    ServiceRestart,
    SuiteEntry,
    SuiteRun,
    SuiteRunOptions,
)
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply import cells
from raftchaos.cluster.state_machine.apply.access import is_token_valid, may_own_work
from raftchaos.cluster.state_machine.apply.damage import forget_repaired
from raftchaos.cluster.state_machine.apply.tasks import Submitter, cancel_task, existing_task_result, submit_task
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.common import limits
from raftchaos.common.events import EventType
from raftchaos.common.hints import InspectWith
from raftchaos.common.records.record import pack, to_plain
from raftchaos.common.text import join_names, shorten_message
from raftchaos.experiments.schedules import SuiteSchedule
from raftchaos.experiments.suites import ResolvedSuite, StopReason, SuiteRunStatus

_RESERVATION_BYTES: Final = 24
"""The size of the field `reserved_bytes`, which the size that it holds must include."""


class ScheduledStart(NamedTuple):
    """The schedule that starts a run, and the due time from which the run's time window counts."""

    schedule: SuiteSchedule
    due_ms: int


def submit_suite_run(
    transaction: Transaction, command: commands.SubmitSuiteRun, scheduled: ScheduledStart | None = None
) -> CommandResult:
    """Accept a run of a suite, and reserve its space. Repeating a submission has no further effect."""
    if problem := admission.task_id_problem(command.id):
        return results.refuse(results.USAGE, problem)
    suite = command.suite
    if existing := transaction.base.find_suite_run(command.id):
        if existing.name != suite.name:
            return results.refuse(results.CONFLICT, f"the id {command.id} belongs to a run of {existing.name}")
        return results.ok(suiteRun=command.id, existing=True)
    if refusal := _check_submission(transaction, suite):
        return refusal
    run = _new_run(transaction, command, scheduled)
    run = replace(run, reserved_bytes=suite_space.max_run_bytes(run))
    free_bytes = admission.free_bytes(transaction.base)
    if run.reserved_bytes > free_bytes:
        return results.refuse(
            results.REFUSED,
            f"the run may need {run.reserved_bytes} bytes of the replicated state, but only {free_bytes} are free",
            hint="wait until other runs have ended, or delete suites that you no longer need",
        )
    transaction.suite_runs.put(run.id, run)
    for experiment in {experiment.environment: experiment for experiment in suite.experiments}.values():
        forget_repaired(transaction, replace(experiment, repaired_services=command.options.repaired))
    return results.ok(suiteRun=run.id)


def check_secrets(suite: ResolvedSuite) -> CommandResult | None:
    """Return a refusal if a suite has come from a backup and lacks its secrets, and otherwise None."""
    if not (missing := suite.missing_secrets):
        return None
    return results.refuse(
        results.REFUSED,
        f"the suite {suite.name} lacks the value of {join_names(missing)}, because backups hold no secrets",
        hint="save it again with --replace, and with that value in the environment",
    )


def _check_submission(transaction: Transaction, suite: ResolvedSuite) -> CommandResult | None:
    if len({experiment.name for experiment in suite.experiments}) < len(suite.experiments):
        return results.refuse(results.USAGE, f"two experiments of the suite {suite.name} have the same name")
    if len(transaction.suite_runs) >= MAX_UNFINISHED_SUITE_RUNS:
        return results.refuse(
            results.REFUSED,
            f"there are {len(transaction.suite_runs)} unfinished runs of suites, which is the maximum",
            hint="wait until some have ended, or cancel some",
        )
    return (
        admission.check_halts(transaction.base)
        or admission.check_freezes(transaction.base, transaction.context.wall_ms)
        or check_secrets(suite)
    )


def _new_run(transaction: Transaction, command: commands.SubmitSuiteRun, scheduled: ScheduledStart | None) -> SuiteRun:
    suite = command.suite
    now_ms = transaction.context.wall_ms
    caller = transaction.context.caller
    owner = Submitter(caller.name, caller.token) if caller else Submitter("", "")
    window_begins_ms = now_ms
    if scheduled is not None:
        owner = Submitter(scheduled.schedule.saved_by, scheduled.schedule.token_id)
        window_begins_ms = min(scheduled.due_ms, now_ms)
    return SuiteRun(
        id=command.id,
        name=suite.name,
        submitted_ms=now_ms,
        suite=suite,
        entries=tuple(
            SuiteEntry(experiment.name, experiment.environment, experiment.namespace, experiment.cell)
            for experiment in suite.experiments
        ),
        options=command.options,
        covers_system=suite.known is not None,
        is_scheduled=scheduled is not None,
        heeds_warnings=scheduled is not None and not scheduled.schedule.run_despite_warnings,
        owner=owner.name,
        token_id=owner.token_id,
        window_ends_ms=None if suite.window_seconds is None else window_begins_ms + int(1000 * suite.window_seconds),
        renewed_ms=now_ms,
    )


def renew_suite_run(transaction: Transaction, command: commands.RenewSuiteRun) -> CommandResult:
    """Renew the lease of a run. A run that has been stopped stays so."""
    if run := transaction.suite_runs.get(command.id):
        transaction.suite_runs.put(run.id, replace(run, renewed_ms=transaction.context.wall_ms))
    return _result_for_known_run(transaction, command.id)


def cancel_suite_run(transaction: Transaction, command: commands.CancelSuiteRun) -> CommandResult:
    """Stop a run, and cancel its task unless that is to be kept. A finished run is left unchanged."""
    if run := transaction.suite_runs.get(command.id):
        stop(transaction, run, StopReason.CANCELLED)
        if not command.keeps_task:
            _cancel_current_task(transaction, run, command.reason)
    return _result_for_known_run(transaction, command.id)


def stop_suite_run(transaction: Transaction, command: commands.StopSuiteRun) -> CommandResult:
    """Stop a run at the leader's request, and cancel its task."""
    run = transaction.suite_runs.get(command.id)
    if run is None:
        return _run_not_found(command.id)
    if command.reason is StopReason.ABANDONED and not run.lacks_lease(transaction.context.wall_ms):
        return results.refuse(results.CONFLICT, f"the lease of {run.id} has been renewed")
    stop(transaction, run, command.reason)
    _cancel_current_task(transaction, run, command.message)
    return results.ok(suiteRun=run.id)


def stop(transaction: Transaction, run: SuiteRun, reason: StopReason) -> None:
    """Let a run start no further task. The first reason is kept."""
    if run.stop_reason is None:
        transaction.suite_runs.put(run.id, replace(run, stop_reason=reason))


def stop_all(transaction: Transaction, reason: StopReason) -> None:
    """Stop every unfinished run."""
    for run in list(transaction.suite_runs.values()):
        stop(transaction, run, reason)


def _cancel_current_task(transaction: Transaction, run: SuiteRun, message: str) -> None:
    if run.current_task is not None and run.current_task in transaction.tasks:
        cancel_task(transaction, commands.CancelTask(run.current_task, message))


def begin_suite_run(transaction: Transaction, command: commands.BeginSuiteRun) -> CommandResult:
    """Record what the leader has found out about the oldest unfinished run, whose tasks may then start."""
    run = transaction.suite_runs.get(command.id)
    if run is None:
        return _run_not_found(command.id)
    if run.status is not SuiteRunStatus.PENDING or run.id != next(iter(transaction.suite_runs)):
        return results.refuse(results.CONFLICT, f"the run {run.id} is {run.status}, or it is not its turn")
    if len(command.histories) != len(run.entries) or len(pack(command.comparison)) > MAX_COMPARISON_BYTES:
        return results.refuse(results.USAGE, f"the histories do not match {run.id}, or its comparison is too large")
    resumed = None if command.resumed_run is None else transaction.finished_suite_runs.get(command.resumed_run)
    kept_by_name = {kept.experiment: kept for kept in command.kept}
    entries = []
    for entry, history in zip(run.entries, command.histories, strict=True):
        entry = replace(entry, history=history)
        if resumed is not None and entry.experiment in kept_by_name:
            entry = _with_kept_result(entry, resumed, kept_by_name[entry.experiment])
        entries.append(entry)
    now_ms = transaction.context.wall_ms
    begun = replace(
        run,
        entries=tuple(entries),
        comparison=command.comparison,
        resumed_run=None if resumed is None else resumed.id,
        began_ms=now_ms,
        idle_since_ms=now_ms,
    )
    transaction.suite_runs.put(run.id, begun)
    return results.ok(suiteRun=run.id)


def _with_kept_result(entry: SuiteEntry, resumed: SuiteRun, kept: KeptResult) -> SuiteEntry:
    source = resumed.entry(entry.experiment)
    if source is None or source.result is None:
        return entry
    broken_service = source.result.broken_service if kept.is_still_broken else None
    result = replace(source.result, should_repeat=kept.should_repeat, broken_service=broken_service)
    return replace(entry, result=result, history=replace(entry.history, earlier=source.history.earlier))


def start_suite_task(transaction: Transaction, command: commands.StartSuiteTask) -> CommandResult:
    """Submit the task of a run's next attempt, and note it in the run.

    If admission refuses the task, the refusal has `cannotStart`. The leader then proposes `RefuseSuiteTask`.
    """
    run = transaction.suite_runs.get(command.id)
    if run is None:
        return _run_not_found(command.id)
    attempt = command.attempt
    entry = _entry_that_is_due(run, attempt)
    if entry is None:
        return _not_due(run)
    now_ms = transaction.context.wall_ms
    if run.lacks_lease(now_ms):
        return results.refuse(results.CONFLICT, f"the lease of {run.id} has expired")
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
    _put_entry(transaction, replace(run, current=attempt), entry)
    return results.ok(suiteRun=run.id, task=task_id)


def _reason_to_stop(transaction: Transaction, run: SuiteRun) -> StopReason | None:
    now_ms = transaction.context.wall_ms
    if run.is_out_of_time(now_ms):
        return StopReason.OUT_OF_TIME
    is_token_good = may_own_work if run.is_scheduled else is_token_valid
    if run.token_id and not is_token_good(transaction, run.token_id):
        return StopReason.TOKEN_INVALID
    if admission.check_freezes(transaction.base, now_ms):
        return StopReason.FROZEN
    return None


def refuse_suite_task(transaction: Transaction, command: commands.RefuseSuiteTask) -> CommandResult:
    """Record why a run's next attempt could not start."""
    run = transaction.suite_runs.get(command.id)
    if run is None:
        return _run_not_found(command.id)
    entry = _entry_that_is_due(run, command.attempt)
    if entry is None:
        return _not_due(run)
    if command.attempt.is_restart:
        refusal = shorten_message(command.reason, suite_space.MAX_RESTART_REFUSAL_BYTES)
        entry = _with_restart(entry, refusal=refusal)
    else:
        refusal = shorten_message(command.reason, limits.MAX_REASON_LENGTH)
        entry = replace(entry, attempts=command.attempt.number, refusal=refusal)
    _put_entry(transaction, run, entry)
    return results.ok(suiteRun=run.id)


def _entry_that_is_due(run: SuiteRun, attempt: Attempt) -> SuiteEntry | None:
    """Return the entry of an attempt if the run may make that attempt now, and otherwise None."""
    entry = run.entry(attempt.experiment)
    if entry is None or run.suite is None or run.status is not SuiteRunStatus.RUNNING or run.current is not None:
        return None
    if not attempt.is_restart:
        return entry if attempt.number == entry.attempts + 1 <= MAX_ATTEMPTS else None
    needs_restart = entry.broken_service is not None and entry.restart is None
    may_restart = run.suite.may_restart_after(entry.experiment)
    return entry if may_restart and needs_restart and attempt.number == entry.attempts else None


def record_suite_result(transaction: Transaction, command: commands.RecordSuiteResult) -> CommandResult:
    """Store the leader's judgment of a run's task, once that has finished."""
    run = transaction.suite_runs.get(command.id)
    if run is None:
        return _run_not_found(command.id)
    result = command.result
    entry = None if run.current is None else run.entry(run.current.experiment)
    if run.current is None or entry is None or result.task != run.current_task or result.task in transaction.tasks:
        return results.refuse(results.CONFLICT, f"the run {run.id} does not await the result of {result.task}")
    if len(pack(result)) > MAX_RESULT_BYTES:
        return results.refuse(results.USAGE, f"the result of {result.task} is too large")
    if run.current.is_restart:
        entry = _with_restart(entry, task=result.task, has_succeeded=result.exit_code == 0)
    else:
        entry = replace(entry, result=result)
    _put_entry(transaction, replace(run, current=None, idle_since_ms=transaction.context.wall_ms), entry)
    return results.ok(suiteRun=run.id)


def _with_restart(
    entry: SuiteEntry, *, task: str | None = None, has_succeeded: bool = False, refusal: str | None = None
) -> SuiteEntry:
    assert entry.result is not None  # Only a result can call for a restart.
    return replace(entry, restarts=(*entry.restarts, ServiceRestart(entry.result.task, task, has_succeeded, refusal)))


def _put_entry(transaction: Transaction, run: SuiteRun, entry: SuiteEntry) -> None:
    entries = tuple(entry if other.experiment == entry.experiment else other for other in run.entries)
    transaction.suite_runs.put(run.id, replace(run, entries=entries))


def finish_suite_run(transaction: Transaction, command: commands.FinishSuiteRun) -> CommandResult:
    """Move a run to the history, unless it has changed since the leader computed its outcome."""
    run = transaction.suite_runs.get(command.id)
    if run is None:
        return _run_not_found(command.id)
    if run.current is not None or run.status is SuiteRunStatus.PENDING or run.stop_reason is not command.stop_reason:
        return results.refuse(results.CONFLICT, f"the run {run.id} is {run.status} and has not ended")
    finished = replace(
        run,
        suite=None,
        options=SuiteRunOptions(run.options.is_attended, run.options.resume),
        ended_ms=transaction.context.wall_ms,
        outcome=command.outcome,
    )
    transaction.suite_runs.drop(run.id)
    _put_finished(transaction, finished)
    _trim_history(transaction, run.name)
    data = {"suite": run.name, "suiteRun": run.id, "stopReason": to_plain(run.stop_reason), **to_plain(command.outcome)}
    transaction.emit(EventType.SUITE_RUN_ENDED, data)
    return results.ok(suiteRun=run.id)


def _put_finished(transaction: Transaction, run: SuiteRun) -> None:
    size = len(pack(replace(run, reserved_bytes=0))) + _RESERVATION_BYTES
    transaction.finished_suite_runs.put(run.id, replace(run, reserved_bytes=size))


def _trim_history(transaction: Transaction, suite_name: str) -> None:
    """Drop the oldest runs beyond their number, and the entries of the oldest beyond their size.

    The latest run of each suite is the last to lose its entries, since its report shows them.
    """
    history = transaction.finished_suite_runs
    for run in [run for run in history.values() if run.name == suite_name][:-MAX_KEPT_RUNS_OF_SUITE]:
        history.drop(run.id)
    while len(history) > MAX_FINISHED_SUITE_RUNS:
        history.drop(next(iter(history)))
    latest_ids = set({run.name: run.id for run in history.values()}.values())
    for run in sorted(list(history.values())[:-1], key=lambda run: run.id in latest_ids):
        if sum(kept.reserved_bytes for kept in history.values()) <= MAX_FINISHED_SUITE_RUNS_BYTES:
            return
        if run.entries:
            _put_finished(transaction, replace(run, entries=(), comparison=None))


def _result_for_known_run(transaction: Transaction, run_id: str) -> CommandResult:
    return _run_not_found(run_id) if transaction.base.find_suite_run(run_id) is None else results.ok(suiteRun=run_id)


def _not_due(run: SuiteRun) -> CommandResult:
    return results.refuse(results.CONFLICT, f"the run {run.id} is {run.status}, and this attempt is not due")


def _run_not_found(run_id: str) -> CommandResult:
    hint = InspectWith("raftchaos suite list", "the suites and their runs")
    return results.refuse(results.NOT_FOUND, f"there is no unfinished suite run {results.quoted(run_id)}", hint=hint)

"""Handlers for the life cycle of a suite run.

The leader chooses what a run does next. These handlers enforce what must hold whatever it proposes: one task at a time,
each attempt once, and no task after a stop, outside the time window, from an earlier version of the suite, or without
the lease or the owner's token.

A run that ends early is first *stopped*, and finishes once the result of its last task has been recorded.
"""

from collections.abc import Iterable, Mapping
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
    MAX_NEW_ENTRY_BYTES,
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
from raftchaos.cluster.state_machine.apply.damage import declare_repaired, forget_repaired
from raftchaos.cluster.state_machine.apply.tasks import Submitter, cancel_task, existing_task_result, submit_task
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.common import limits
from raftchaos.common.events import EventType
from raftchaos.common.hints import InspectWith
from raftchaos.common.records.record import pack, to_plain
from raftchaos.common.text import join_names, shorten_message
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.schedules import SuiteSchedule
from raftchaos.experiments.suite_plan import SuitePlan
from raftchaos.experiments.suites import ResolvedSuite, StopReason, SuiteRunStatus

_RESERVATION_BYTES: Final = 24
"""The size of the field `reserved_bytes`, which the size that it holds must include."""
_RESERVATION_SLACK_BYTES: Final = 128
"""The growth of a run's own numbers since its space was reserved, for which the reservation has a margin."""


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
    max_bytes = suite_space.max_run_bytes_before_0_6 if transaction.context.is_before_0_6 else suite_space.max_run_bytes
    run = replace(run, reserved_bytes=max_bytes(run))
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
    # A planned cell gets the environment of its service, wherever that runs.
    for service in command.options.repaired if suite.plan.services else ():
        declare_repaired(transaction, commands.DeclareRepaired(service))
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
        entries=tuple(map(_new_entry, suite.experiments)),
        options=command.options,
        covers_system=suite.covers_system,
        is_scheduled=scheduled is not None,
        heeds_warnings=scheduled is not None and not scheduled.schedule.run_despite_warnings,
        owner=owner.name,
        token_id=owner.token_id,
        window_ends_ms=None if suite.window_seconds is None else window_begins_ms + int(1000 * suite.window_seconds),
        renewed_ms=now_ms,
    )


def _new_entry(experiment: ResolvedOrchestration) -> SuiteEntry:
    return SuiteEntry(experiment.name, experiment.environment, experiment.namespace, experiment.cell)


def with_saved_suite(run: SuiteRun, suite: ResolvedSuite) -> SuiteRun:
    """Return an unfinished run that follows a new version of its suite, with the space that it then needs.

    The run keeps what it has attempted. A shorter window holds at once, but a longer one only from the next run on.
    """
    begun = {entry.experiment: entry for entry in run.entries if entry.attempts or entry.result is not None}
    entries = {experiment.name: _new_entry(experiment) for experiment in suite.experiments} | begun
    window_ends_ms = run.window_ends_ms
    if suite.window_seconds is not None:
        latest_end_ms = run.submitted_ms + int(1000 * suite.window_seconds)
        window_ends_ms = min(window_ends_ms or latest_end_ms, latest_end_ms)
    changed = replace(
        run,
        suite=suite,
        entries=tuple(entries.values()),
        covers_system=suite.covers_system,
        window_ends_ms=window_ends_ms,
        revision=run.revision + 1,
    )
    return replace(changed, reserved_bytes=suite_space.max_run_bytes(changed))


def _put_run(transaction: Transaction, run: SuiteRun) -> None:
    """Store a run that has no task, and reserve the space for its next attempt as far as that is free."""
    if not transaction.context.is_before_0_6:
        available_bytes = run.reserved_bytes + admission.free_bytes(transaction.base)
        run = replace(run, reserved_bytes=min(suite_space.max_run_bytes(run), available_bytes))
    transaction.suite_runs.put(run.id, run)


def _lacks_space(transaction: Transaction, run: SuiteRun) -> bool:
    """Return whether the space for a run's next attempt could not be reserved."""
    needed_bytes = suite_space.max_run_bytes(run) - _RESERVATION_SLACK_BYTES
    return not transaction.context.is_before_0_6 and run.reserved_bytes < needed_bytes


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


def cancel_suite_task(transaction: Transaction, command: commands.CancelSuiteTask) -> CommandResult:
    """Cancel a run's current task at the leader's request."""
    run = transaction.suite_runs.get(command.id)
    if run is None:
        return _run_not_found(command.id)
    if run.current_task != command.task:
        return results.refuse(results.CONFLICT, f"the task {results.quoted(command.task)} is not that of {run.id}")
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
    if command.revision != run.revision:
        return _suite_has_changed(run)
    if len(command.histories) != len(run.entries) or len(pack(command.comparison)) > MAX_COMPARISON_BYTES:
        return results.refuse(results.USAGE, f"the histories do not match {run.id}, or its comparison is too large")
    resumed = None if command.resumed_run is None else transaction.finished_suite_runs.get(command.resumed_run)
    entries = {
        entry.experiment: replace(entry, history=history)
        for entry, history in zip(run.entries, command.histories, strict=True)
    }
    if resumed is not None:
        with_kept = entries | _kept_entries(entries, resumed, command.kept)
        growth_bytes = len(pack(tuple(with_kept.values()))) - len(pack(tuple(entries.values())))
        if transaction.context.is_before_0_6 or growth_bytes <= admission.free_bytes(transaction.base):
            entries = with_kept
    now_ms = transaction.context.wall_ms
    begun = replace(
        run,
        entries=tuple(entries.values()),
        comparison=command.comparison,
        resumed_run=None if resumed is None else resumed.id,
        began_ms=now_ms,
        idle_since_ms=now_ms,
    )
    _put_run(transaction, begun)
    return results.ok(suiteRun=run.id)


def _kept_entries(
    entries: Mapping[str, SuiteEntry], resumed: SuiteRun, kept_results: Iterable[KeptResult]
) -> dict[str, SuiteEntry]:
    sources = {source.experiment: source for source in resumed.entries}
    kept_entries = {}
    for kept in kept_results:
        source = sources.get(kept.experiment)
        if source is None or source.result is None:
            continue
        planned = SuiteEntry(source.experiment, source.environment, source.namespace, source.cell)
        entry = entries.get(kept.experiment, planned)
        broken_service = source.result.broken_service if kept.is_still_broken else None
        result = replace(source.result, should_repeat=kept.should_repeat, broken_service=broken_service)
        history = replace(entry.history, earlier=source.history.earlier)
        kept_entries[kept.experiment] = replace(entry, result=result, history=history)
    return kept_entries


def start_suite_task(transaction: Transaction, command: commands.StartSuiteTask) -> CommandResult:
    """Submit the task of a run's next attempt, and note it in the run.

    If admission refuses the task, the refusal has `cannotStart`. The leader then proposes `RefuseSuiteTask`.
    """
    run = transaction.suite_runs.get(command.id)
    if run is None:
        return _run_not_found(command.id)
    if command.revision != run.revision:
        return _suite_has_changed(run)
    attempt = command.attempt
    entry = _entry_that_is_due(run, attempt, command.entry)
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
    transaction.suite_runs.put(run.id, _with_entry(replace(run, current=attempt), entry))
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
    return StopReason.STATE_FULL if _lacks_space(transaction, run) else None


def refuse_suite_task(transaction: Transaction, command: commands.RefuseSuiteTask) -> CommandResult:
    """Record why a run's next attempt could not start."""
    run = transaction.suite_runs.get(command.id)
    if run is None:
        return _run_not_found(command.id)
    if command.revision != run.revision:
        return _suite_has_changed(run)
    entry = _entry_that_is_due(run, command.attempt, command.entry)
    if entry is None:
        return _not_due(run)
    if _lacks_space(transaction, run):
        stop(transaction, run, StopReason.STATE_FULL)
        return results.ok(suiteRun=run.id, stopped=str(StopReason.STATE_FULL))
    if command.attempt.is_restart:
        refusal = shorten_message(command.reason, suite_space.MAX_RESTART_REFUSAL_BYTES)
        entry = _with_restart(entry, refusal=refusal)
    else:
        refusal = shorten_message(command.reason, limits.MAX_REASON_LENGTH)
        entry = replace(entry, attempts=command.attempt.number, refusal=refusal)
    _put_run(transaction, _with_entry(run, entry))
    return results.ok(suiteRun=run.id)


def _entry_that_is_due(run: SuiteRun, attempt: Attempt, planned: SuiteEntry | None) -> SuiteEntry | None:
    """Return the entry of an attempt if the run may make that attempt now, and otherwise None.

    Args:
        planned: The entry as the leader sees it. Only its description counts, and not what has become of it.
    """
    entry = run.entry(attempt.experiment)
    if planned is not None and not attempt.is_restart:
        description = SuiteEntry(
            attempt.experiment, planned.environment, planned.namespace, planned.cell, planned.history
        )
        if len(pack(description)) > MAX_NEW_ENTRY_BYTES:
            return None
        past = entry or description
        entry = replace(description, attempts=past.attempts, result=past.result, restarts=past.restarts)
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
    _put_run(transaction, _with_entry(replace(run, current=None, idle_since_ms=transaction.context.wall_ms), entry))
    return results.ok(suiteRun=run.id)


def _with_restart(
    entry: SuiteEntry, *, task: str | None = None, has_succeeded: bool = False, refusal: str | None = None
) -> SuiteEntry:
    assert entry.result is not None  # Only a result can call for a restart.
    return replace(entry, restarts=(*entry.restarts, ServiceRestart(entry.result.task, task, has_succeeded, refusal)))


def _with_entry(run: SuiteRun, entry: SuiteEntry) -> SuiteRun:
    entries = {other.experiment: other for other in run.entries} | {entry.experiment: entry}
    return replace(run, entries=tuple(entries.values()))


def finish_suite_run(transaction: Transaction, command: commands.FinishSuiteRun) -> CommandResult:
    """Move a run to the history, unless it has changed since the leader computed its outcome."""
    run = transaction.suite_runs.get(command.id)
    if run is None:
        return _run_not_found(command.id)
    if run.current is not None or run.status is SuiteRunStatus.PENDING or run.stop_reason is not command.stop_reason:
        return results.refuse(results.CONFLICT, f"the run {run.id} is {run.status} and has not ended")
    if command.revision != run.revision:
        return _suite_has_changed(run)
    excluded = set(command.excluded)
    finished = replace(
        run,
        suite=None,
        plan=None if run.suite is None or run.suite.plan == SuitePlan() else run.suite.plan,
        entries=tuple(replace(each, is_excluded=True) if each.experiment in excluded else each for each in run.entries),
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
    for run in [run for run in history.values() if run.name == suite_name][:-1]:
        if run.plan is not None:
            _put_finished(transaction, replace(run, plan=None))
    while len(history) > MAX_FINISHED_SUITE_RUNS:
        history.drop(next(iter(history)))
    latest_ids = set({run.name: run.id for run in history.values()}.values())
    for run in sorted(list(history.values())[:-1], key=lambda run: run.id in latest_ids):
        if sum(kept.reserved_bytes for kept in history.values()) <= MAX_FINISHED_SUITE_RUNS_BYTES:
            return
        if run.entries or run.plan is not None:
            _put_finished(transaction, replace(run, entries=(), comparison=None, plan=None))


def _result_for_known_run(transaction: Transaction, run_id: str) -> CommandResult:
    return _run_not_found(run_id) if transaction.base.find_suite_run(run_id) is None else results.ok(suiteRun=run_id)


def _suite_has_changed(run: SuiteRun) -> CommandResult:
    return results.refuse(results.CONFLICT, f"the suite of the run {run.id} has been saved meanwhile")


def _not_due(run: SuiteRun) -> CommandResult:
    return results.refuse(results.CONFLICT, f"the run {run.id} is {run.status}, and this attempt is not due")


def _run_not_found(run_id: str) -> CommandResult:
    hint = InspectWith("raftchaos suite list", "the suites and their runs")
    return results.refuse(results.NOT_FOUND, f"there is no unfinished suite run {results.quoted(run_id)}", hint=hint)

"""Handlers for the life cycle of a suite run, from its submission to its end. `suite_attempts` has what lies between.

A run that ends early is first *stopped*, and finishes once the result of its last task has been recorded.
"""

from collections.abc import Iterable, Mapping
from itertools import takewhile
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.cluster.admission import admission, suite_space
from raftchaos.cluster.state import results
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state.suite_runs import (
    MAX_COMPARISON_BYTES,
    MAX_UNFINISHED_SUITE_RUNS,
    MAX_UNFINISHED_SUITE_RUNS_BEFORE_0_6,
    KeptResult,
    SuiteEntry,
    SuiteRun,
    SuiteRunOptions,
)
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply import suite_run_history
from raftchaos.cluster.state_machine.apply.damage import declare_repaired, forget_repaired
from raftchaos.cluster.state_machine.apply.tasks import Submitter, cancel_task
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.common.events import EventType
from raftchaos.common.hints import InspectWith
from raftchaos.common.records.record import pack, to_plain
from raftchaos.common.text import join_names
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.schedules import SuiteSchedule
from raftchaos.experiments.suite_plan import SuitePlan
from raftchaos.experiments.suites import ResolvedSuite, StopReason, SuiteRunStatus

_TASK_ROOM_BYTES: Final = 256 * 1024
"""The space that the details of finished runs must leave for tasks, such as the next one of an unfinished run."""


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
    is_old = transaction.context.is_before_0_6
    if len(transaction.suite_runs) >= (MAX_UNFINISHED_SUITE_RUNS_BEFORE_0_6 if is_old else MAX_UNFINISHED_SUITE_RUNS):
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
    entry = SuiteEntry(experiment.name, experiment.environment, experiment.namespace, experiment.cell)
    callers = (probe.watched_service for probe in experiment.watchers if probe.watch_role == "caller")
    return replace(entry, watched_callers=tuple(filter(None, callers)))


def with_saved_suite(run: SuiteRun, suite: ResolvedSuite) -> SuiteRun:
    """Return an unfinished run that follows a new version of its suite, with the space that it then needs.

    The run keeps what it has attempted. A shorter window holds at once, but a longer one only from the next run on.
    """
    begun = {entry.experiment: entry for entry in run.entries if entry.attempts or entry.result is not None}
    entries = {experiment.name: _new_entry(experiment) for experiment in suite.experiments} | begun
    window_ends_ms = run.window_ends_ms
    if suite.window_seconds is not None:
        latest_end_ms = run.submitted_ms + run.waited_ms + int(1000 * suite.window_seconds)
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


def put_run(transaction: Transaction, run: SuiteRun) -> None:
    """Store a run that has no task, and reserve the space for its next attempt as far as that can be freed."""
    if not transaction.context.is_before_0_6:
        needed_bytes = suite_space.max_run_bytes(run)
        available_bytes = run.reserved_bytes + admission.free_bytes(transaction.base)
        available_bytes += suite_run_history.drop_details(
            transaction, needed_bytes + _TASK_ROOM_BYTES - available_bytes
        )
        run = replace(run, reserved_bytes=min(needed_bytes, available_bytes))
    transaction.suite_runs.put(run.id, run)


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
            cancel_current_task(transaction, run, command.reason)
    return _result_for_known_run(transaction, command.id)


def stop_suite_run(transaction: Transaction, command: commands.StopSuiteRun) -> CommandResult:
    """Stop a run at the leader's request, and cancel its task."""
    run = transaction.suite_runs.get(command.id)
    if run is None:
        return run_not_found(command.id)
    if command.reason is StopReason.ABANDONED and not run.lacks_lease(transaction.context.wall_ms):
        return results.refuse(results.CONFLICT, f"the lease of {run.id} has been renewed")
    stop(transaction, run, command.reason)
    cancel_current_task(transaction, run, command.message)
    return results.ok(suiteRun=run.id)


def stop(transaction: Transaction, run: SuiteRun, reason: StopReason) -> None:
    """Let a run start no further task. The first reason is kept."""
    if run.stop_reason is None:
        transaction.suite_runs.put(run.id, replace(run, stop_reason=reason))


def stop_all(transaction: Transaction, reason: StopReason) -> None:
    """Stop every unfinished run."""
    for run in list(transaction.suite_runs.values()):
        stop(transaction, run, reason)


def cancel_current_task(transaction: Transaction, run: SuiteRun, message: str) -> None:
    """Cancel the task of a run's current attempt, if that is unfinished."""
    if run.current_task is not None and run.current_task in transaction.tasks:
        cancel_task(transaction, commands.CancelTask(run.current_task, message))


def begin_suite_run(transaction: Transaction, command: commands.BeginSuiteRun) -> CommandResult:
    """Record what the leader has found out about a run whose turn has come. Its tasks may then start."""
    run = transaction.suite_runs.get(command.id)
    if run is None:
        return run_not_found(command.id)
    older_ids = set(takewhile(lambda other_id: other_id != command.id, transaction.suite_runs))
    if run.status is not SuiteRunStatus.PENDING or not older_ids.issubset(command.independent_runs):
        return results.refuse(results.CONFLICT, f"the run {run.id} is {run.status}, or it is not its turn")
    if command.revision != run.revision:
        return suite_has_changed(run)
    if len(command.histories) != len(run.entries) or len(pack(command.comparison)) > MAX_COMPARISON_BYTES:
        return results.refuse(results.USAGE, f"the histories do not match {run.id}, or its comparison is too large")
    resumed = None if command.resumed_run is None else transaction.finished_suite_runs.get(command.resumed_run)
    entries = {
        entry.experiment: replace(entry, history=history)
        for entry, history in zip(run.entries, command.histories, strict=True)
    }
    if resumed is not None:
        # The copies always fit, because the resumed run's own entries give way to them.
        entries |= _kept_entries(transaction, entries, resumed, command.kept)
    now_ms = transaction.context.wall_ms
    if older_ids:  # It may have waited for them, until a watch or a save has shown that it need not.
        run = _with_moved_window(run, now_ms)
    begun = replace(
        run,
        entries=tuple(entries.values()),
        comparison=command.comparison,
        resumed_run=None if resumed is None else resumed.id,
        began_ms=now_ms,
        idle_since_ms=now_ms,
    )
    put_run(transaction, begun)
    return results.ok(suiteRun=run.id)


def _kept_entries(
    transaction: Transaction, entries: Mapping[str, SuiteEntry], resumed: SuiteRun, kept_results: Iterable[KeptResult]
) -> dict[str, SuiteEntry]:
    sources = {source.experiment: source for source in resumed.entries}
    kept_entries = {}
    for kept in kept_results:
        source = sources.get(kept.experiment)
        if source is None or source.result is None:
            continue
        # A result stays with the version of the experiment, and with the release, that it was got for.
        entry = SuiteEntry(source.experiment, source.environment, source.namespace, source.cell, release=source.release)
        if transaction.context.is_before_0_6:
            entry = entries.get(kept.experiment, entry)
        broken_service = source.result.broken_service if kept.is_still_broken else None
        result = replace(source.result, should_repeat=kept.should_repeat, broken_service=broken_service)
        if not kept.is_still_broken:
            result = replace(result, restart_order=())
        history = replace(entry.history, earlier=source.history.earlier)
        kept_entries[kept.experiment] = replace(entry, result=result, history=history)
    return kept_entries


def finish_suite_run(transaction: Transaction, command: commands.FinishSuiteRun) -> CommandResult:
    """Move a run to the history, unless it has changed since the leader computed its outcome."""
    run = transaction.suite_runs.get(command.id)
    if run is None:
        return run_not_found(command.id)
    if run.current is not None or run.status is SuiteRunStatus.PENDING or run.stop_reason is not command.stop_reason:
        return results.refuse(results.CONFLICT, f"the run {run.id} is {run.status} and has not ended")
    if command.revision != run.revision:
        return suite_has_changed(run)
    excluded = set(command.excluded)
    finished = replace(
        run,
        suite=None,
        plan=None if run.suite is None or run.suite.plan == SuitePlan() else run.suite.plan,
        entries=tuple(replace(each, is_excluded=True) if each.experiment in excluded else each for each in run.entries),
        options=SuiteRunOptions(run.options.is_attended, run.options.resume),
        comparison=command.comparison or run.comparison,
        ended_ms=transaction.context.wall_ms,
        outcome=command.outcome,
    )
    if not transaction.context.is_before_0_6:
        finished = replace(finished, has_tested=any(entry.has_new_conclusion for entry in run.entries))
    transaction.suite_runs.drop(run.id)
    for waiting_id in command.waiting_runs:
        waiting = transaction.suite_runs.get(waiting_id)
        if waiting is not None and waiting.current is None:
            transaction.suite_runs.put(waiting_id, _with_moved_window(waiting, transaction.context.wall_ms))
    suite_run_history.add(transaction, finished)
    data = {"suite": run.name, "suiteRun": run.id, "stopReason": to_plain(run.stop_reason), **to_plain(command.outcome)}
    transaction.emit(EventType.SUITE_RUN_ENDED, data)
    return results.ok(suiteRun=run.id)


def _with_moved_window(run: SuiteRun, now_ms: int) -> SuiteRun:
    """Give a run back the time that it has waited. Of the suites that share an hour, only one would otherwise run."""
    waited_ms = max(now_ms - run.waits_since_ms, 0)
    return replace(
        run,
        waited_ms=run.waited_ms + waited_ms,
        window_ends_ms=None if run.window_ends_ms is None else run.window_ends_ms + waited_ms,
        idle_since_ms=run.idle_since_ms if run.began_ms is None else now_ms,
    )


def _result_for_known_run(transaction: Transaction, run_id: str) -> CommandResult:
    return run_not_found(run_id) if transaction.base.find_suite_run(run_id) is None else results.ok(suiteRun=run_id)


def suite_has_changed(run: SuiteRun) -> CommandResult:
    """Return the refusal of a command that was planned from an earlier revision of a run."""
    return results.refuse(results.CONFLICT, f"the suite of the run {run.id} has been saved meanwhile")


def run_not_found(run_id: str) -> CommandResult:
    """Return the refusal of a command for a run that is unknown or has finished."""
    hint = InspectWith("raftchaos suite list", "the suites and their runs")
    return results.refuse(results.NOT_FOUND, f"there is no unfinished suite run {results.quoted(run_id)}", hint=hint)

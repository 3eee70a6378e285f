"""Handlers for saved suites and their schedules. They follow the rules of `schedules`, and share its functions."""

from collections.abc import Iterator

from msgspec.structs import replace

from raftchaos.cluster.admission import admission, suite_space
from raftchaos.cluster.state import results
from raftchaos.cluster.state.problems import WorkKind, suspension_key
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state.suite_runs import MAX_SUITES, SuiteRun
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply import schedules, suite_runs
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.common import limits
from raftchaos.common.events import EventType
from raftchaos.common.hints import InspectWith
from raftchaos.common.records.record import pack
from raftchaos.common.schema.suite_names import suite_stem
from raftchaos.common.text import shorten_message
from raftchaos.experiments.schedules import Firing, SuiteSchedule
from raftchaos.experiments.suites import SavedSuite


def save_suite(transaction: Transaction, command: commands.SaveSuite) -> CommandResult:
    """Add or replace a suite. A suite of the same name keeps its firings and its suspension, and its runs follow."""
    caller = transaction.context.caller
    saved = replace(command.saved, saved_by=caller.name if caller else "")
    former_name = command.former_name or saved.name
    existing = transaction.suites.get(saved.name) or transaction.suites.get(former_name)
    if command.replaced_revision not in (None, None if existing is None else existing.revision):
        message = f"the suite {saved.name} was changed after you had read it"
        return results.refuse(results.CONFLICT, message, hint="read it again, and repeat your edit")
    if existing is not None and not transaction.context.is_before_0_6:
        saved = replace(saved, revision=existing.revision + 1)
    if existing is None and len(transaction.suites) >= MAX_SUITES:
        return results.refuse(results.REFUSED, f"there are {len(transaction.suites)} suites, which is the maximum")
    if (schedule := saved.schedule) is not None:
        earlier = None if existing is None else existing.schedule
        if earlier is None and not schedule.next_due_ms:
            return schedules.never_due(saved.name)
        firings = schedules.trim_firings(transaction, earlier.firings if earlier else (), schedule.history_limit)
        stays_suspended = earlier is not None and earlier.suspended and not transaction.context.is_before_0_6
        schedule = replace(schedule, name=saved.name, firings=firings, suspended=schedule.suspended or stays_suspended)
        saved = replace(saved, schedule=schedules.rescheduled(transaction, schedule, schedule.next_due_ms, caller))
    extra_bytes = suite_space.max_saved_bytes(saved) - (suite_space.max_saved_bytes(existing) if existing else 0)
    changed_runs = [] if transaction.context.is_before_0_6 else list(_changed_runs(transaction, saved, former_name))
    extra_bytes += sum(run.reserved_bytes - transaction.suite_runs[run.id].reserved_bytes for run in changed_runs)
    if extra_bytes > admission.free_bytes(transaction.base):
        return results.refuse(
            results.REFUSED, f"the replicated state has no space for the suite ({extra_bytes} more bytes)"
        )
    if former_name != saved.name:
        _take_over(transaction, former_name, saved.name)
    transaction.suites.put(saved.name, saved)
    for run in changed_runs:
        transaction.suite_runs.put(run.id, run)
    return results.ok(suite=saved.name)


def _take_over(transaction: Transaction, former_name: str, name: str) -> None:
    """Drop the suite of a former name, and move its suspension and its finished runs to the new name."""
    transaction.suites.drop(former_name)
    if suspension := transaction.suspensions.get(suspension_key(WorkKind.SUITE, former_name)):
        moved = replace(suspension, name=name)
        transaction.suspensions.put(moved.key, moved)
    growth_bytes = len(pack(name)) - len(pack(former_name))
    for run in [run for run in transaction.finished_suite_runs.values() if run.name == former_name]:
        reserved_bytes = run.reserved_bytes + max(growth_bytes, 0)
        transaction.finished_suite_runs.put(run.id, replace(run, name=name, reserved_bytes=reserved_bytes))


def _changed_runs(transaction: Transaction, saved: SavedSuite, former_name: str) -> Iterator[SuiteRun]:
    """Yield the unfinished runs that a save changes. A scheduled one gets a new owner, as its schedule does."""
    caller = transaction.context.caller
    for run in transaction.suite_runs.values():
        owned = replace(run, owner=caller.name, token_id=caller.token) if caller and run.is_scheduled else run
        if run.name in (saved.name, former_name) and (run.suite != saved.suite or owned != run):
            yield suite_runs.with_saved_suite(replace(owned, name=saved.name), saved.suite)


def suspend_suite(transaction: Transaction, command: commands.SuspendSuite) -> CommandResult:
    """Suspend or resume the schedule of a suite. A caller who resumes it becomes its owner."""
    saved = transaction.suites.get(command.name)
    if saved is None:
        return _suite_not_found(command.name)
    if saved.schedule is None:
        hint = "add `schedule` to its spec, and save it again"
        return results.refuse(results.REFUSED, f"the suite {saved.name} has no schedule", hint=hint)
    if not command.suspended and (refusal := suite_runs.check_secrets(saved.suite)):
        return refusal
    transaction.suspensions.drop(suspension_key(WorkKind.SUITE, saved.name))
    new_owner = None if command.suspended else transaction.context.caller
    schedule = replace(saved.schedule, suspended=command.suspended)
    _put_schedule(transaction, saved, schedules.rescheduled(transaction, schedule, command.next_ms, new_owner))
    return results.ok(suite=saved.name)


def drop_suite(transaction: Transaction, command: commands.DropSuite) -> CommandResult:
    """Delete a suite. Its runs continue, and their results are kept."""
    if command.name not in transaction.suites:
        return _suite_not_found(command.name)
    transaction.suites.drop(command.name)
    return results.ok(suite=command.name)


def start_saved_suite(transaction: Transaction, command: commands.StartSavedSuite) -> CommandResult:
    """Accept a run of a saved suite, on behalf of the caller."""
    saved = transaction.suites.get(command.name)
    if saved is None:
        return _suite_not_found(command.name)
    return suite_runs.submit_suite_run(transaction, commands.SubmitSuiteRun(command.id, saved.suite, command.options))


def fire_suite(transaction: Transaction, command: commands.FireSuite) -> CommandResult:
    """Start the run of a due suite exactly once, and set the next due time. Refusals are those of `fire_schedule`."""
    saved = transaction.suites.get(command.name)
    if saved is None:
        return _suite_not_found(command.name)
    schedule = saved.schedule
    if schedule is None or schedule.suspended or schedule.next_due_ms != command.at_ms:
        return results.refuse(results.CONFLICT, f"the suite {saved.name} is not due at {command.at_ms}")
    if command.reason:
        firing = Firing(command.at_ms, reason=shorten_message(command.reason, limits.MAX_REASON_LENGTH))
    elif command.start_ms is None:
        _put_schedule(transaction, saved, schedules.rescheduled(transaction, schedule, command.next_ms))
        return results.ok(suite=saved.name)
    else:
        result = _start_scheduled_run(transaction, saved, schedule, command.start_ms)
        if not result["ok"]:
            return {**result, "cannotStart": True}
        firing = Firing(command.at_ms, result["suiteRun"])
    _put_schedule(transaction, saved, schedules.with_firing(transaction, schedule, firing, command.next_ms))
    data = {"suite": saved.name, "suiteRun": firing.task, "atMs": firing.at_ms, "reason": firing.reason}
    transaction.emit(EventType.SCHEDULE_FIRED, data)
    return results.ok(suite=saved.name, suiteRun=firing.task, reason=firing.reason)


def _start_scheduled_run(
    transaction: Transaction, saved: SavedSuite, schedule: SuiteSchedule, start_ms: int
) -> CommandResult:
    if owner_problem := schedules.owner_problem(transaction, schedule, f"raftchaos suite resume {saved.name}"):
        return results.refuse(results.REFUSED, owner_problem)
    if unfinished_ids := [run.id for run in transaction.suite_runs.values() if run.name == saved.name]:
        return results.refuse(results.REFUSED, f"{unfinished_ids[0]} is unfinished")
    run_id = schedules.scheduled_task_id(suite_stem(saved.name), schedule.next_due_ms)
    command = commands.SubmitSuiteRun(run_id, saved.suite)
    return suite_runs.submit_suite_run(transaction, command, suite_runs.ScheduledStart(schedule, start_ms))


def _put_schedule(transaction: Transaction, saved: SavedSuite, schedule: SuiteSchedule) -> None:
    transaction.suites.put(saved.name, replace(saved, schedule=schedule))


def _suite_not_found(name: str) -> CommandResult:
    return results.refuse(
        results.NOT_FOUND, f"there is no suite {results.quoted(name)}", hint=InspectWith("raftchaos suite list", "all")
    )

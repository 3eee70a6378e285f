"""Handlers for the commands about schedules and freezes.

Each firing either starts a task or records why none was started. A schedule's owner is the API caller that last saved
or resumed it.

A schedule has its owner's rights, so it outlives the expiry of the owner's token, but not its revocation.
"""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.admission import admission
from raftchaos.cluster.state import results, run_reasons, targeting
from raftchaos.cluster.state.problems import WorkKind, suspension_key
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply.access import may_own_work
from raftchaos.cluster.state_machine.apply.damage import forget_repaired
from raftchaos.cluster.state_machine.apply.tasks import Submitter, submit_task, wind_down
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.common import limits
from raftchaos.common.events import EventType
from raftchaos.common.hints import InspectWith
from raftchaos.common.identity.callers import Caller
from raftchaos.common.text import clip, join_names, shorten_message
from raftchaos.experiments.reasons.execution import ReplacedBySchedule
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.schedules import MAX_SCHEDULES, AnySchedule, Firing, Schedule, SuiteSchedule, is_frozen_at
from raftchaos.experiments.statuses import ConcurrencyPolicy, TaskStatus

MAX_FREEZES: Final = 100


def scheduled_task_id(schedule: str, at_ms: int) -> str:
    """Return the ID of the task that a schedule starts for this time, such as `nightly-20270131-020000`."""
    return f"{schedule}-{datetime.fromtimestamp(at_ms // 1000, UTC):%Y%m%d-%H%M%S}"


def save_schedule(transaction: Transaction, command: commands.SaveSchedule) -> CommandResult:
    """Add or replace a schedule."""
    schedule = command.schedule.without_repairs
    existing = transaction.schedules.get(schedule.name)
    if existing is None and len(transaction.schedules) >= MAX_SCHEDULES:
        return results.refuse(
            results.REFUSED, f"there are {len(transaction.schedules)} schedules, which is the maximum"
        )
    # Only a new schedule needs a due time. An existing one may already have had its only firing.
    if existing is None and not schedule.next_due_ms:
        return never_due(schedule.name)
    orchestration = schedule.orchestration
    nodes = transaction.base.nodes
    refusals = admission.check_environment(nodes, targeting.select_nodes(nodes, orchestration).names, orchestration)
    if refusals:
        return refusals[0]
    schedule = rescheduled(transaction, schedule, schedule.next_due_ms, owner=transaction.context.caller)
    existing_bytes = 0 if existing is None else admission.max_schedule_bytes(existing)
    extra_bytes = admission.max_schedule_bytes(schedule) - existing_bytes
    if extra_bytes > admission.free_bytes(transaction.base):
        return results.refuse(
            results.REFUSED, f"the replicated state has no space for the schedule ({extra_bytes} more bytes)"
        )
    firings = trim_firings(transaction, existing.firings if existing is not None else (), schedule.history_limit)
    transaction.schedules.put(schedule.name, replace(schedule, firings=firings))
    forget_repaired(transaction, command.schedule.orchestration)
    return results.ok(schedule=schedule.name, nextMs=schedule.next_due_ms)


def never_due(name: str) -> CommandResult:
    """Return the refusal of a new schedule that has no due time."""
    message = f"the schedule {name} would never run: its only start time is in the past"
    return results.refuse(results.REFUSED, message, hint="choose a time in the future")


def suspend_schedule(transaction: Transaction, command: commands.SuspendSchedule) -> CommandResult:
    """Suspend or resume a schedule. A caller who resumes a schedule becomes its owner."""
    schedule = transaction.schedules.get(command.name)
    if schedule is None:
        return _schedule_not_found(command.name)
    if not command.suspended and (missing := schedule.orchestration.missing_secrets):
        return results.refuse(
            results.REFUSED,
            f"the schedule {schedule.name} lacks the value of {join_names(missing)}, because backups hold no secrets",
            hint="run its file again with --replace, and with that value in the environment",
        )
    transaction.suspensions.drop(suspension_key(WorkKind.SCHEDULE, schedule.name))
    new_owner = None if command.suspended else transaction.context.caller
    updated = replace(schedule, suspended=command.suspended)
    transaction.schedules.put(schedule.name, rescheduled(transaction, updated, command.next_ms, owner=new_owner))
    return results.ok(schedule=schedule.name)


def drop_schedule(transaction: Transaction, command: commands.DropSchedule) -> CommandResult:
    """Delete a schedule."""
    if command.name not in transaction.schedules:
        return _schedule_not_found(command.name)
    transaction.schedules.drop(command.name)
    return results.ok(schedule=command.name)


def fire_schedule(transaction: Transaction, command: commands.FireSchedule) -> CommandResult:
    """Start the task of a due schedule exactly once, and set the next due time.

    If the task may not start, the refusal has `cannotStart`. The schedule stays due, and the leader then proposes a
    skipped firing with the refusal's message as its reason.
    """
    schedule = transaction.schedules.get(command.name)
    if schedule is None:
        return _schedule_not_found(command.name)
    if schedule.suspended or schedule.next_due_ms != command.at_ms:
        return results.refuse(results.CONFLICT, f"the schedule {schedule.name} is not due at {command.at_ms}")
    # A command with neither an experiment (`orchestration`) nor a reason to skip the firing only corrects the due time.
    if not (command.reason or command.orchestration):
        transaction.schedules.put(schedule.name, rescheduled(transaction, schedule, command.next_ms))
        return results.ok(schedule=schedule.name)
    if command.reason or command.orchestration is None:
        skipped = Firing(command.at_ms, reason=shorten_message(command.reason, limits.MAX_REASON_LENGTH))
        return _record_firing(transaction, schedule, command, skipped)
    unfinished_task_ids = [firing.task for firing in schedule.firings if _is_unfinished(transaction, firing)]
    if skip_reason := _skip_reason(transaction, schedule, unfinished_task_ids):
        return results.refuse(results.REFUSED, skip_reason, cannotStart=True)
    if unfinished_task_ids and schedule.policy is ConcurrencyPolicy.REPLACE:
        _cancel_replaced_tasks(transaction, unfinished_task_ids)
        # The schedule stays due until these tasks have ended.
        return results.ok(schedule=schedule.name, waiting=unfinished_task_ids)
    task_id = scheduled_task_id(schedule.name, command.at_ms)
    submitter = Submitter(schedule.saved_by, schedule.token_id)
    result = submit_task(transaction, commands.SubmitTask(task_id, command.orchestration), submitter)
    if not result["ok"]:
        return {**result, "cannotStart": True}
    return _record_firing(transaction, schedule, command, Firing(command.at_ms, task_id))


def _is_unfinished(transaction: Transaction, firing: Firing) -> bool:
    return firing.task in transaction.tasks  # A task leaves this table when it ends.


def _skip_reason(transaction: Transaction, schedule: Schedule, unfinished_task_ids: Sequence[str]) -> str | None:
    """Return why a due schedule may not start a task now, or None."""
    if problem := owner_problem(transaction, schedule, f"raftchaos schedule resume {schedule.name}"):
        return problem
    if freeze_refusal := admission.check_freezes(transaction.base, transaction.context.wall_ms):
        return str(freeze_refusal["error"])
    if unfinished_task_ids and schedule.policy is ConcurrencyPolicy.FORBID:
        return f"{unfinished_task_ids[0]} is unfinished"
    return None


def _cancel_replaced_tasks(transaction: Transaction, task_ids: Sequence[str]) -> None:
    explanation = Explanation.of(None, ReplacedBySchedule())
    for task in (transaction.tasks[task_id] for task_id in task_ids):
        if task.status is not TaskStatus.REVERTING:
            wind_down(
                transaction, task, commands.CancelTask.kind, TaskStatus.CANCELLED, explanation, run_reasons.CANCELLED
            )


def _record_firing(
    transaction: Transaction, schedule: Schedule, command: commands.FireSchedule, firing: Firing
) -> CommandResult:
    transaction.schedules.put(schedule.name, with_firing(transaction, schedule, firing, command.next_ms))
    data = {"schedule": schedule.name, "atMs": firing.at_ms, "reason": firing.reason}
    transaction.emit(EventType.SCHEDULE_FIRED, data, task=firing.task)
    return results.ok(schedule=schedule.name, task=firing.task, reason=firing.reason)


def with_firing[S: (Schedule, SuiteSchedule)](transaction: Transaction, schedule: S, firing: Firing, next_ms: int) -> S:
    """Return the schedule with a further firing, and with its next due time."""
    is_frozen = is_frozen_at(transaction.freezes.values(), firing.at_ms)
    if is_frozen and not firing.task and not transaction.context.is_before_0_6:
        firing = replace(firing, was_frozen=True)
    firings = trim_firings(transaction, (*schedule.firings, firing), schedule.history_limit)
    return rescheduled(transaction, replace(schedule, firings=firings), next_ms)


def rescheduled[S: (Schedule, SuiteSchedule)](
    transaction: Transaction, schedule: S, next_ms: int, owner: Caller | None = None
) -> S:
    """Return the schedule with its next due time, the time of that decision and, if one is given, its new owner."""
    if owner is not None:
        schedule = replace(schedule, saved_by=owner.name, saved_with_token=bool(owner.token), token_id=owner.token)
    return replace(schedule, next_due_ms=next_ms, planned_ms=transaction.context.wall_ms)


def owner_problem(transaction: Transaction, schedule: AnySchedule, resume_command: str) -> str | None:
    """Return why the owner's token no longer allows the schedule to start tasks, or None."""
    if not schedule.saved_with_token or may_own_work(transaction, schedule.token_id):
        return None
    remedy = f"an operator can resume the schedule with `{resume_command}`"
    return f"the token of {schedule.saved_by}, who saved the schedule, was revoked or has expired; {remedy}"


def trim_firings(transaction: Transaction, firings: Sequence[Firing], count: int) -> tuple[Firing, ...]:
    """Return at most `count` firings, dropping the oldest first.

    Firings whose tasks are unfinished are dropped last, because the schedule's concurrency policy has to know about
    those tasks.
    """
    retained = list(firings)
    while len(retained) > count:
        finished_firings = (firing for firing in retained if not _is_unfinished(transaction, firing))
        retained.remove(next(finished_firings, retained[0]))
    return tuple(retained)


def add_freeze(transaction: Transaction, command: commands.AddFreeze) -> CommandResult:
    """Add or replace a freeze."""
    freeze = command.freeze
    if freeze.to_ms <= freeze.from_ms:
        return results.refuse(results.USAGE, "the freeze ends before it begins")
    others = [other for key, other in transaction.freezes.items() if key != freeze.id]
    unexpired_count = sum(other.to_ms > transaction.context.wall_ms for other in others)
    if unexpired_count >= MAX_FREEZES:
        return results.refuse(results.REFUSED, f"there are {unexpired_count} freezes, which is the maximum")
    # If the clock is temporarily ahead, all freezes look expired, so a freeze is not deleted when it expires. Instead,
    # when the count reaches 2 * `MAX_FREEZES`, the freeze with the earliest end is deleted.
    if len(others) >= 2 * MAX_FREEZES:
        transaction.freezes.drop(min(others, key=lambda other: (other.to_ms, other.id)).id)
    transaction.freezes.put(freeze.id, replace(freeze, reason=clip(freeze.reason, limits.MAX_REASON_LENGTH)))
    return results.ok(freeze=freeze.id)


def drop_freeze(transaction: Transaction, command: commands.DropFreeze) -> CommandResult:
    """Delete a freeze, ending it early."""
    if command.id not in transaction.freezes:
        return results.refuse(results.NOT_FOUND, f"there is no freeze {results.quoted(command.id)}")
    transaction.freezes.drop(command.id)
    return results.ok(freeze=command.id)


def _schedule_not_found(name: str) -> CommandResult:
    return results.refuse(
        results.NOT_FOUND,
        f"there is no schedule {results.quoted(name)}",
        hint=InspectWith("raftchaos schedule list", "all"),
    )

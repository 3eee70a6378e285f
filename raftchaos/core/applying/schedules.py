"""Commands about schedules and freezes."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core import admission, answers, commands, reasons, targeting
from raftchaos.core.answers import Answer
from raftchaos.core.applying.access import is_good
from raftchaos.core.applying.draft import Draft
from raftchaos.core.applying.tasks import submit_task, wind_down
from raftchaos.core.callers import Caller
from raftchaos.hints import InspectWith
from raftchaos.model.events import EventType
from raftchaos.model.reasons.execution import ReplacedBySchedule
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.schedules import Firing, Schedule
from raftchaos.model.statuses import ConcurrencyPolicy, TaskStatus


def task_of(schedule: str, at_ms: int) -> str:
    """The id of the task that a schedule starts for this moment: nightly-20270131-020000."""
    return f"{schedule}-{datetime.fromtimestamp(at_ms // 1000, UTC):%Y%m%d-%H%M%S}"


def save(draft: Draft, command: commands.SaveSchedule) -> Answer:
    """Add or replace a schedule."""
    wanted = command.schedule
    known = draft.schedules.get(wanted.name)
    if known is None and len(draft.schedules) >= limits.SCHEDULES:
        return answers.refuse(answers.REFUSED, f"there are {len(draft.schedules)} schedules, the most there may be")
    if known is None and not wanted.next_ms:  # a known one has had its time
        told = f"the schedule {wanted.name} would never run: its only time is over"
        return answers.refuse(answers.REFUSED, told, hint="choose a time to come")
    orchestration = wanted.orchestration
    nodes = draft.base.nodes
    others = admission.for_others(nodes, targeting.choose(nodes, orchestration).names, orchestration)
    if others:
        return others[0]
    wanted = _planned(draft, wanted, wanted.next_ms, by=draft.context.caller)
    grown = admission.schedule_size(wanted) - (0 if known is None else admission.schedule_size(known))
    if grown > admission.free(draft.base):
        return answers.refuse(answers.REFUSED, f"the replicated state has no room for {grown} bytes of a schedule")
    firings = _newest(draft, known.firings if known is not None else (), wanted.history_limit)
    draft.schedules.put(wanted.name, replace(wanted, firings=firings))
    return answers.ok(schedule=wanted.name, nextMs=wanted.next_ms)


def suspend(draft: Draft, command: commands.SuspendSchedule) -> Answer:
    """Suspend a schedule, or resume it on behalf of the caller."""
    schedule = draft.schedules.get(command.name)
    if schedule is None:
        return _unknown(command.name)
    by = None if command.suspended else draft.context.caller
    known = replace(schedule, suspended=command.suspended)
    draft.schedules.put(schedule.name, _planned(draft, known, command.next_ms, by=by))
    return answers.ok(schedule=schedule.name)


def drop(draft: Draft, command: commands.DropSchedule) -> Answer:
    """Forget a schedule."""
    if command.name not in draft.schedules:
        return _unknown(command.name)
    draft.schedules.drop(command.name)
    return answers.ok(schedule=command.name)


def fire(draft: Draft, command: commands.FireSchedule) -> Answer:
    """Start the task of a schedule that is due, once, and set when it is due next."""
    schedule = draft.schedules.get(command.name)
    if schedule is None:
        return _unknown(command.name)
    if schedule.suspended or schedule.next_ms != command.at_ms:
        return answers.refuse(answers.CONFLICT, f"the schedule {schedule.name} is not due since {command.at_ms}")
    if not (command.reason or command.orchestration):
        draft.schedules.put(schedule.name, _planned(draft, schedule, command.next_ms))
        return answers.ok(schedule=schedule.name)
    live = [task for task in (firing.task for firing in schedule.firings) if task in draft.tasks]
    frozen = admission.frozen(draft.base, draft.context.wall_ms)
    reason = command.reason or _unwanted(draft, schedule) or (str(frozen["error"]) if frozen else "")
    if reason or command.orchestration is None:
        return _note(draft, schedule, command, Firing(command.at_ms, reason=answers.clip(reason, limits.REASON)))
    if live and schedule.policy is ConcurrencyPolicy.FORBID:
        return _note(draft, schedule, command, Firing(command.at_ms, reason=f"{live[0]} is unfinished"))
    if live and schedule.policy is ConcurrencyPolicy.REPLACE:
        for old in (draft.tasks[key] for key in live):
            if old.status is not TaskStatus.REVERTING:
                explanation = Explanation.of(None, ReplacedBySchedule())
                wind_down(draft, old, commands.CancelTask.kind, TaskStatus.CANCELLED, explanation, reasons.CANCELLED)
        return answers.ok(schedule=schedule.name, waiting=live)  # it stays due until they have ended
    task = task_of(schedule.name, command.at_ms)
    result = submit_task(draft, commands.SubmitTask(task, command.orchestration), schedule)
    refused = "" if result["ok"] else answers.clip(str(result["error"]), limits.REASON)
    return _note(draft, schedule, command, Firing(command.at_ms, "" if refused else task, refused))


def _note(draft: Draft, schedule: Schedule, command: commands.FireSchedule, firing: Firing) -> Answer:
    firings = _newest(draft, (*schedule.firings, firing), schedule.history_limit)
    draft.schedules.put(schedule.name, _planned(draft, replace(schedule, firings=firings), command.next_ms))
    data = {"schedule": schedule.name, "atMs": firing.at_ms, "reason": firing.reason}
    draft.tell(EventType.SCHEDULE_FIRED, data, task=firing.task)
    return answers.ok(schedule=schedule.name, task=firing.task, reason=firing.reason)


def _planned(draft: Draft, schedule: Schedule, next_ms: int, by: Caller | None = None) -> Schedule:
    """With its next time and, if somebody has said that it shall continue, with them."""
    if by is not None:
        schedule = replace(schedule, saved_by=by.name, by_token=bool(by.token), token=by.token)
    return replace(schedule, next_ms=next_ms, planned_ms=draft.context.wall_ms)


def _unwanted(draft: Draft, schedule: Schedule) -> str:
    """Why it may start nothing any more: the token of its owner is no longer valid."""
    if not schedule.by_token or is_good(draft, schedule.token):
        return ""
    again = f"`raftchaos schedule resume {schedule.name}` by an operator continues it"
    return f"the token of {schedule.saved_by}, who wants it, was revoked or has expired; {again}"


def _newest(draft: Draft, firings: Sequence[Firing], count: int) -> tuple[Firing, ...]:
    """The last ones. Those whose task is unfinished stay longest: the policy must know of them."""
    kept = list(firings)
    while len(kept) > count:
        kept.remove(next((one for one in kept if one.task not in draft.tasks), kept[0]))
    return tuple(kept)


def add_freeze(draft: Draft, command: commands.AddFreeze) -> Answer:
    """Accept no task in a span of time."""
    wanted = command.freeze
    if wanted.to_ms <= wanted.from_ms:
        return answers.refuse(answers.USAGE, "the freeze ends before it begins")
    others = [one for key, one in draft.freezes.items() if key != wanted.id]
    count = sum(one.to_ms > draft.context.wall_ms for one in others)
    if count >= limits.FREEZES:
        return answers.refuse(answers.REFUSED, f"there are {count} freezes, the most there may be")
    if len(others) >= 2 * limits.FREEZES:  # not sooner: by a clock that is ahead for a while all seem to be over
        draft.freezes.drop(min(others, key=lambda one: (one.to_ms, one.id)).id)
    draft.freezes.put(wanted.id, replace(wanted, reason=answers.clip(wanted.reason, limits.REASON)))
    return answers.ok(freeze=wanted.id)


def drop_freeze(draft: Draft, command: commands.DropFreeze) -> Answer:
    """End a freeze before its time."""
    if command.id not in draft.freezes:
        return answers.refuse(answers.NOT_FOUND, f"there is no freeze {answers.quoted(command.id)}")
    draft.freezes.drop(command.id)
    return answers.ok(freeze=command.id)


def _unknown(name: str) -> Answer:
    return answers.refuse(
        answers.NOT_FOUND,
        f"there is no schedule {answers.quoted(name)}",
        hint=InspectWith("raftchaos schedule list", "all"),
    )

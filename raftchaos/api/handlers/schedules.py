"""Handlers for schedules and freezes."""

import secrets
from collections.abc import Collection, Iterator
from typing import Final

from aiohttp import web
from msgspec.structs import replace

from raftchaos.api.context import Context, await_write, compute_view, json_response, read_state
from raftchaos.api.handlers.mutations import complete_probes, resolve_submission, submit_and_respond
from raftchaos.api.requests import parse_body, validate_task_id
from raftchaos.client.messages.cluster import RemovalResponse
from raftchaos.client.messages.schedules import (
    FiringView,
    FreezeBody,
    Freezes,
    FreezeView,
    ScheduledStep,
    Schedules,
    ScheduleView,
    TriggerBody,
)
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.cluster.state_machine.commands import AddFreeze, DropFreeze, DropSchedule, SaveSchedule, SuspendSchedule
from raftchaos.common.errors import Conflict, NotFound, UsageError
from raftchaos.common.hints import InspectWith
from raftchaos.common.schema.api_body import EmptyBody
from raftchaos.experiments.schedules import AnySchedule, Freeze, Schedule, ScheduleTiming
from raftchaos.experiments.spec.cron import next_due_ms
from raftchaos.suites.judging.history import position_of
from raftchaos.verdicts.assembly.task_views import latest_task_starts
from raftchaos.verdicts.results.tasks import ScheduleBody

_MAX_UPCOMING_TIMES: Final = 5
_FOREVER_MS: Final = 200_000_000_000_000
"""A freeze that ends later, after the year 8300, has no start time behind it. Calendars end soon after."""
_TIME_UNITS: Final = ((86_400, "days"), (3600, "h"), (60, "min"), (1, "s"))


async def schedules(context: Context, request: web.Request) -> web.StreamResponse:
    """List all schedules."""
    read = await read_state(context, request)
    views = tuple(_schedule_view(schedule, read.state) for _, schedule in sorted(read.state.schedules.items()))
    latest_tasks = await compute_view(_latest_tasks, read.state)
    return json_response(Schedules(schedules=views, latest_tasks=latest_tasks, **read.envelope))


async def schedule(context: Context, request: web.Request) -> web.StreamResponse:
    """Return a schedule with its upcoming and recent start times."""
    read = await read_state(context, request)
    return json_response(
        replace(_schedule_view(_find_schedule(read.state.schedules, request), read.state), **read.envelope)
    )


async def save(context: Context, request: web.Request) -> web.StreamResponse:
    """Create a schedule. It replaces a different one of the same name only with `mayReplace`."""
    body = await parse_body(request, ScheduleBody)
    _, new_schedule = await resolve_submission(context, body)
    if new_schedule is None:
        raise UsageError("the document has no schedule", hint="to run it now, send it to POST /tasks")
    new_schedule = replace(new_schedule, name=body.name or new_schedule.name)
    # This only reports a wrong name early. Each firing looks the objectives up again.
    await complete_probes(context, new_schedule.orchestration)
    if not body.may_replace:
        await await_write(context, context.services.read_barrier())
        _check_name_is_free(context.services.state.schedules.get(new_schedule.name), new_schedule)
    new_schedule = replace(
        new_schedule, next_due_ms=next_due_ms(new_schedule.timing, context.now_ms(), new_schedule.name)
    )
    await await_write(context, context.services.execute(SaveSchedule(new_schedule)))
    state = context.services.state
    return json_response(
        replace(_schedule_view(state.schedules[new_schedule.name], state), **context.envelope_after_write), status=201
    )


async def suspend(context: Context, request: web.Request) -> web.StreamResponse:
    """Suspend a schedule."""
    return await _set_suspended(context, request, True)


async def resume(context: Context, request: web.Request) -> web.StreamResponse:
    """Resume a schedule. Start times that it missed while suspended are skipped."""
    return await _set_suspended(context, request, False)


async def trigger(context: Context, request: web.Request) -> web.StreamResponse:
    """Run the experiment of a schedule now."""
    body = await parse_body(request, TriggerBody)
    stored_schedule = _find_schedule(context.services.state.schedules, request)
    task_id = validate_task_id(body.id) if body.id else f"{stored_schedule.name}-{secrets.token_hex(4)}"
    return await submit_and_respond(context, task_id, stored_schedule.orchestration)


async def remove_schedule(context: Context, request: web.Request) -> web.StreamResponse:
    """Delete a schedule. Tasks that it has started continue."""
    name = request.match_info["name"]
    await await_write(context, context.services.execute(DropSchedule(name)))
    return json_response(RemovalResponse(name, **context.envelope_after_write))


async def freezes(context: Context, request: web.Request) -> web.StreamResponse:
    """List the current and future freezes, during which no task is accepted."""
    read = await read_state(context, request)
    return json_response(Freezes(freezes=_freeze_views(read.state.freezes, context.now_ms()), **read.envelope))


async def create_freeze(context: Context, request: web.Request) -> web.StreamResponse:
    """Create a freeze: a period during which no new task is accepted. Running tasks continue."""
    body = await parse_body(request, FreezeBody)
    if body.to_ms <= body.from_ms:
        raise UsageError("the freeze ends before it begins", details={"field": "toMs"})
    if body.to_ms <= context.now_ms():
        raise UsageError("the freeze ends in the past, so it would prevent nothing", details={"field": "toMs"})
    new_freeze = Freeze(body.id or f"freeze-{secrets.token_hex(4)}", body.from_ms, body.to_ms, body.reason)
    await await_write(context, context.services.execute(AddFreeze(new_freeze)))
    return json_response(
        Freezes(
            freezes=_freeze_views(context.services.state.freezes, context.now_ms()), **context.envelope_after_write
        ),
        status=201,
    )


async def remove_freeze(context: Context, request: web.Request) -> web.StreamResponse:
    """Delete a freeze."""
    freeze_id = request.match_info["id"]
    await await_write(context, context.services.execute(DropFreeze(freeze_id)))
    return json_response(RemovalResponse(freeze_id, **context.envelope_after_write))


async def _set_suspended(context: Context, request: web.Request, suspended: bool) -> web.StreamResponse:
    await parse_body(request, EmptyBody)
    stored_schedule = _find_schedule(context.services.state.schedules, request)
    next_ms = next_due_ms(stored_schedule.timing, context.now_ms(), stored_schedule.name)
    await await_write(context, context.services.execute(SuspendSchedule(stored_schedule.name, suspended, next_ms)))
    state = context.services.state
    return json_response(
        replace(_schedule_view(state.schedules[stored_schedule.name], state), **context.envelope_after_write)
    )


def _check_name_is_free(existing: Schedule | None, new: Schedule) -> None:
    if existing is not None and existing.digest != new.digest:
        owner = f", which {existing.saved_by} has saved" if existing.saved_by else ""
        raise Conflict(
            f"there is already a different schedule named {new.name}{owner}",
            hint="give the experiment another name, or replace that schedule",
            details={"schedule": new.name},
        )


def _find_schedule(schedules_by_name: dict[str, Schedule], request: web.Request) -> Schedule:
    name = request.match_info["name"]
    if name not in schedules_by_name:
        raise NotFound(
            f"there is no schedule {name[:100]!r}", hint=InspectWith("raftchaos schedule list", "the schedules")
        )
    return schedules_by_name[name]


def _schedule_view(schedule: Schedule, state: ClusterState) -> ScheduleView:
    upcoming = () if schedule.suspended else tuple(upcoming_times(schedule, state.freezes.values()))
    firings = tuple(
        FiringView(firing.at_ms, firing.task, firing.reason, _task_outcome(state, firing.task))
        for firing in schedule.firings
    )
    cell = schedule.orchestration.cell
    return ScheduleView(
        name=schedule.name,
        description=schedule.orchestration.description,
        when=describe_timing(schedule.timing),
        time_zone=schedule.timing.time_zone,
        policy=schedule.policy,
        suspended=schedule.suspended,
        upcoming_ms=upcoming,
        firings=firings,
        digest=schedule.digest,
        saved_by=schedule.saved_by,
        missing_secrets=tuple(schedule.orchestration.missing_secrets),
        steps=tuple(
            ScheduledStep(
                name=step.name,
                fault_types=tuple(fault.type for fault in step.faults),
                duration_seconds=step.duration_seconds,
            )
            for step in schedule.orchestration.steps
        ),
        cell=None if cell is None else position_of(cell),
        acceptance=None if cell is None else cell.acceptance,
    )


def _latest_tasks(state: ClusterState) -> dict[str, FiringView]:
    return {
        name: FiringView(submitted_ms, task, outcome=_task_outcome(state, task))
        for name, (task, submitted_ms) in latest_task_starts(state, state.schedules).items()
    }


def _task_outcome(state: ClusterState, task: str) -> str:
    """Return the status of an unfinished task, the verdict of a finished task, or "" for an unknown task."""
    if task in state.tasks:
        return state.tasks[task].status
    return decode_summary(state.finished_tasks[task]).verdict if task in state.finished_tasks else ""


def upcoming_times(schedule: AnySchedule, freezes: Collection[Freeze]) -> Iterator[int]:
    """Yield the next start times that no freeze covers.

    For a schedule with random intervals (`mean_seconds`), yield only the first, to keep the others unpredictable. If a
    freeze covers that one, the next is not drawn yet, so the end of the freeze stands for it.
    """
    due_ms = schedule.next_due_ms
    if due_ms and schedule.timing.mean_seconds:
        if (free_ms := _first_free_ms(freezes, due_ms)) < _FOREVER_MS:
            yield free_ms
        return
    count = 0
    while due_ms and count < _MAX_UPCOMING_TIMES:
        free_ms = _first_free_ms(freezes, due_ms)
        if free_ms == due_ms:
            yield due_ms
            count += 1
        elif free_ms >= _FOREVER_MS:
            return
        due_ms = next_due_ms(schedule.timing, max(due_ms, free_ms - 1), schedule.name)


def _first_free_ms(freezes: Collection[Freeze], at_ms: int) -> int:
    """Return the first time from `at_ms` on that no freeze covers."""
    for freeze in sorted(freezes, key=lambda freeze: freeze.from_ms):
        if freeze.from_ms <= at_ms < freeze.to_ms:
            at_ms = freeze.to_ms
    return at_ms


def describe_timing(timing: ScheduleTiming) -> str:
    """Return the cron expression of a timing, or else its description."""
    if timing.cron:
        return timing.cron
    if timing.at_ms:
        return "once"
    interval = f"every {_format_duration(timing.mean_seconds)} on average"
    return f"{interval}, {timing.window}" if timing.window else interval


def _freeze_views(freezes_by_id: dict[str, Freeze], now_ms: int) -> tuple[FreezeView, ...]:
    """Return the freezes that have not ended, ordered by their start."""
    remaining_freezes = [freeze for freeze in freezes_by_id.values() if freeze.to_ms > now_ms]
    remaining_freezes.sort(key=lambda freeze: (freeze.from_ms, freeze.id))
    return tuple(FreezeView(freeze.id, freeze.from_ms, freeze.to_ms, freeze.reason) for freeze in remaining_freezes)


def _format_duration(seconds: float) -> str:
    """Format a duration in the largest unit that gives a number of at least 2.

    The duration must be between a minute and a year.
    """
    unit_seconds, unit = next((length, name) for length, name in _TIME_UNITS if seconds >= 2 * length)
    return f"{seconds / unit_seconds:.3g} {unit}"

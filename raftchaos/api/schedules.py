"""Handlers for schedules, which start tasks automatically, and freezes, during which no task is accepted."""

from __future__ import annotations

import secrets
from collections.abc import Iterator
from typing import Final

from aiohttp import web
from msgspec.structs import replace

from raftchaos.api.context import Context, answer, look, written
from raftchaos.api.requests import body_of, task_id
from raftchaos.api.writes import accepted, resolved
from raftchaos.core.commands import AddFreeze, DropFreeze, DropSchedule, SaveSchedule, SuspendSchedule
from raftchaos.core.history import load
from raftchaos.core.state import ClusterState
from raftchaos.errors import NotFound, UsageError
from raftchaos.hints import InspectWith
from raftchaos.model.api.cluster import Removed
from raftchaos.model.api.parts import Nothing
from raftchaos.model.api.schedules import (
    FiringView,
    FreezeBody,
    Freezes,
    FreezeView,
    Schedules,
    ScheduleView,
    TriggerBody,
)
from raftchaos.model.api.tasks import PreviewBody
from raftchaos.model.schedules import Freeze, Schedule, When
from raftchaos.model.timetable import following

_UPCOMING: Final = 5
_TIME_UNITS: Final = ((86_400, "days"), (3600, "h"), (60, "min"), (1, "s"))


async def schedules(context: Context, request: web.Request) -> web.StreamResponse:
    """List all schedules."""
    read = await look(context, request)
    views = tuple(_view(schedule, read.state) for _, schedule in sorted(read.state.schedules.items()))
    return answer(Schedules(schedules=views, **read.envelope))


async def schedule(context: Context, request: web.Request) -> web.StreamResponse:
    """Return a schedule with its upcoming and recent start times."""
    read = await look(context, request)
    return answer(replace(_view(_known(read.state.schedules, request), read.state), **read.envelope))


async def save(context: Context, request: web.Request) -> web.StreamResponse:
    """Create or replace a schedule."""
    body = await body_of(request, PreviewBody)
    _, new_schedule = await resolved(context, body)
    if new_schedule is None:
        raise UsageError("the document has no schedule", hint="POST /tasks runs it now")
    new_schedule = replace(new_schedule, next_ms=following(new_schedule.when, context.now_ms(), new_schedule.name))
    await written(context, context.services.decide(SaveSchedule(new_schedule)))
    state = context.services.state
    return answer(replace(_view(state.schedules[new_schedule.name], state), **context.index), status=201)


async def suspend(context: Context, request: web.Request) -> web.StreamResponse:
    """Suspend a schedule."""
    return await _rest(context, request, True)


async def resume(context: Context, request: web.Request) -> web.StreamResponse:
    """Resume a schedule. Start times that it missed while suspended are skipped."""
    return await _rest(context, request, False)


async def trigger(context: Context, request: web.Request) -> web.StreamResponse:
    """Run the experiment of a schedule now."""
    body = await body_of(request, TriggerBody)
    stored_schedule = _known(context.services.state.schedules, request)
    task = task_id(body.id) if body.id else f"{stored_schedule.name}-{secrets.token_hex(4)}"
    return await accepted(context, task, stored_schedule.orchestration)


async def drop(context: Context, request: web.Request) -> web.StreamResponse:
    """Delete a schedule. Tasks that it has started continue."""
    name = request.match_info["name"]
    await written(context, context.services.decide(DropSchedule(name)))
    return answer(Removed(name, **context.index))


async def freezes(context: Context, request: web.Request) -> web.StreamResponse:
    """List the current and future freezes, during which no task is accepted."""
    read = await look(context, request)
    return answer(Freezes(freezes=_freezes(read.state.freezes, context.now_ms()), **read.envelope))


async def freeze(context: Context, request: web.Request) -> web.StreamResponse:
    """Create a freeze: a period during which no new task is accepted. Running tasks continue."""
    body = await body_of(request, FreezeBody)
    new_freeze = Freeze(body.id or f"freeze-{secrets.token_hex(4)}", body.from_ms, body.to_ms, body.reason)
    await written(context, context.services.decide(AddFreeze(new_freeze)))
    return answer(
        Freezes(freezes=_freezes(context.services.state.freezes, context.now_ms()), **context.index), status=201
    )


async def thaw(context: Context, request: web.Request) -> web.StreamResponse:
    """Delete a freeze."""
    name = request.match_info["id"]
    await written(context, context.services.decide(DropFreeze(name)))
    return answer(Removed(name, **context.index))


async def _rest(context: Context, request: web.Request, suspended: bool) -> web.StreamResponse:
    await body_of(request, Nothing)
    stored_schedule = _known(context.services.state.schedules, request)
    next_ms = following(stored_schedule.when, context.now_ms(), stored_schedule.name)
    await written(context, context.services.decide(SuspendSchedule(stored_schedule.name, suspended, next_ms)))
    state = context.services.state
    return answer(replace(_view(state.schedules[stored_schedule.name], state), **context.index))


def _known(schedules_by_name: dict[str, Schedule], request: web.Request) -> Schedule:
    name = request.match_info["name"]
    if name not in schedules_by_name:
        raise NotFound(f"there is no schedule {name[:100]!r}", hint=InspectWith("raftchaos schedule list", "all"))
    return schedules_by_name[name]


def _view(schedule: Schedule, state: ClusterState) -> ScheduleView:
    upcoming = () if schedule.suspended else tuple(_upcoming(schedule))
    firings = tuple(
        FiringView(firing.at_ms, firing.task, firing.reason, _outcome(state, firing.task))
        for firing in schedule.firings
    )
    return ScheduleView(
        name=schedule.name,
        description=schedule.orchestration.description,
        when=_text(schedule.when),
        time_zone=schedule.when.time_zone,
        policy=schedule.policy,
        suspended=schedule.suspended,
        upcoming_ms=upcoming,
        firings=firings,
        digest=schedule.digest,
        saved_by=schedule.saved_by,
    )


def _outcome(state: ClusterState, task: str) -> str:
    """Return a task's verdict, its status if it is unfinished, or "" if the state no longer has it."""
    if task in state.tasks:
        return state.tasks[task].status
    return load(state.finished[task]).verdict if task in state.finished else ""


def _upcoming(schedule: Schedule) -> Iterator[int]:
    """Yield the next start times. A random schedule reveals only the first, so that the others stay a surprise."""
    due_ms = schedule.next_ms
    for _ in range(1 if schedule.when.mean_seconds else _UPCOMING):
        if not due_ms:
            return
        yield due_ms
        due_ms = following(schedule.when, due_ms, schedule.name)


def _text(when: When) -> str:
    if when.cron:
        return when.cron
    if when.at_ms:
        return "once"
    interval = f"every {_roughly(when.mean_seconds)} on average"
    return f"{interval}, {when.window}" if when.window else interval


def _freezes(freezes_by_id: dict[str, Freeze], now_ms: int) -> tuple[FreezeView, ...]:
    """Return the freezes that have not ended, ordered by their start."""
    periods = [period for period in freezes_by_id.values() if period.to_ms > now_ms]
    periods.sort(key=lambda period: (period.from_ms, period.id))
    return tuple(FreezeView(period.id, period.from_ms, period.to_ms, period.reason) for period in periods)


def _roughly(seconds: float) -> str:
    """Format a duration between a minute and a year, in the largest unit that fits into it twice."""
    unit_seconds, unit = next((length, name) for length, name in _TIME_UNITS if seconds >= 2 * length)
    return f"{seconds / unit_seconds:.3g} {unit}"

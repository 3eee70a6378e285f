"""The handlers of schedules and freezes."""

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


async def schedules(context: Context, request: web.Request) -> web.StreamResponse:
    """List all schedules."""
    seen = await look(context, request)
    found = tuple(_view(schedule, seen.state) for _, schedule in sorted(seen.state.schedules.items()))
    return answer(Schedules(schedules=found, **seen.envelope))


async def schedule(context: Context, request: web.Request) -> web.StreamResponse:
    """Return a schedule with its next and last times."""
    seen = await look(context, request)
    return answer(replace(_view(_known(seen.state.schedules, request), seen.state), **seen.envelope))


async def save(context: Context, request: web.Request) -> web.StreamResponse:
    """Create or replace a schedule."""
    body = await body_of(request, PreviewBody)
    _, wanted = await resolved(context, body)
    if wanted is None:
        raise UsageError("the document has no schedule", hint="POST /tasks runs it now")
    wanted = replace(wanted, next_ms=following(wanted.when, context.now_ms(), wanted.name))
    await written(context, context.services.decide(SaveSchedule(wanted)))
    state = context.services.state
    return answer(replace(_view(state.schedules[wanted.name], state), **context.index), status=201)


async def suspend(context: Context, request: web.Request) -> web.StreamResponse:
    """Suspend a schedule."""
    return await _rest(context, request, True)


async def resume(context: Context, request: web.Request) -> web.StreamResponse:
    """Resume a schedule; runs that it missed are not made up for."""
    return await _rest(context, request, False)


async def trigger(context: Context, request: web.Request) -> web.StreamResponse:
    """Run the experiment of a schedule now."""
    body = await body_of(request, TriggerBody)
    found = _known(context.services.state.schedules, request)
    task = task_id(body.id) if body.id else f"{found.name}-{secrets.token_hex(4)}"
    return await accepted(context, task, found.orchestration)


async def drop(context: Context, request: web.Request) -> web.StreamResponse:
    """Delete a schedule; tasks that it started continue."""
    name = request.match_info["name"]
    await written(context, context.services.decide(DropSchedule(name)))
    return answer(Removed(name, **context.index))


async def freezes(context: Context, request: web.Request) -> web.StreamResponse:
    """List the times in which no task is accepted."""
    seen = await look(context, request)
    return answer(Freezes(freezes=_freezes(seen.state.freezes, context.now_ms()), **seen.envelope))


async def freeze(context: Context, request: web.Request) -> web.StreamResponse:
    """Accept no new task in a span of time; running tasks continue."""
    body = await body_of(request, FreezeBody)
    wanted = Freeze(body.id or f"freeze-{secrets.token_hex(4)}", body.from_ms, body.to_ms, body.reason)
    await written(context, context.services.decide(AddFreeze(wanted)))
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
    found = _known(context.services.state.schedules, request)
    next_ms = following(found.when, context.now_ms(), found.name)
    await written(context, context.services.decide(SuspendSchedule(found.name, suspended, next_ms)))
    state = context.services.state
    return answer(replace(_view(state.schedules[found.name], state), **context.index))


def _known(known: dict[str, Schedule], request: web.Request) -> Schedule:
    name = request.match_info["name"]
    if name not in known:
        raise NotFound(f"there is no schedule {name[:100]!r}", hint=InspectWith("raftchaos schedule list", "all"))
    return known[name]


def _view(one: Schedule, state: ClusterState) -> ScheduleView:
    upcoming = () if one.suspended else tuple(_upcoming(one))
    firings = tuple(
        FiringView(firing.at_ms, firing.task, firing.reason, _outcome(state, firing.task)) for firing in one.firings
    )
    return ScheduleView(
        name=one.name,
        description=one.orchestration.description,
        when=_text(one.when),
        time_zone=one.when.time_zone,
        policy=one.policy,
        suspended=one.suspended,
        upcoming_ms=upcoming,
        firings=firings,
        digest=one.digest,
        saved_by=one.saved_by,
    )


def _outcome(state: ClusterState, task: str) -> str:
    """The verdict of a task, or its status until it has ended; "" for one that the state no longer has."""
    if task in state.tasks:
        return state.tasks[task].status
    return load(state.finished[task]).verdict if task in state.finished else ""


def _upcoming(one: Schedule) -> Iterator[int]:
    """The next times. Of random ones only the first is told: the others are to be a surprise."""
    due = one.next_ms
    for _ in range(1 if one.when.mean_seconds else _UPCOMING):
        if not due:
            return
        yield due
        due = following(one.when, due, one.name)


def _text(when: When) -> str:
    if when.cron:
        return when.cron
    if when.at_ms:
        return "once"
    return f"every {_roughly(when.mean_seconds)} on average" + (f", {when.window}" if when.window else "")


def _freezes(known: dict[str, Freeze], now_ms: int) -> tuple[FreezeView, ...]:
    open_ = sorted((one.from_ms, one.id) for one in known.values() if one.to_ms > now_ms)
    return tuple(FreezeView(id_, from_ms, known[id_].to_ms, known[id_].reason) for from_ms, id_ in open_)


def _roughly(seconds: float) -> str:
    """A span of time for people, from a minute to a year."""
    size, unit = next(one for one in ((86_400, "days"), (3600, "h"), (60, "min"), (1, "s")) if seconds >= 2 * one[0])
    return f"{seconds / size:.3g} {unit}"

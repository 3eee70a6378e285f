"""Handlers that list, save and remove objectives."""

from __future__ import annotations

from collections.abc import Mapping

from aiohttp import web
from msgspec.structs import replace

from raftchaos.analytics.spec.objective_file import validate_objectives
from raftchaos.cluster.messages.cluster import RemovalResponse
from raftchaos.cluster.messages.objectives import Objectives, ObjectivesBody, ObjectiveView, SavedObjectives
from raftchaos.cluster.state_machine.commands import DropObjective, SaveObjectives
from raftchaos.cluster.state_machine.objectives import StoredObjective
from raftchaos.common.identity.callers import CALLER, Caller
from raftchaos.peer.api.context import Context, await_write, json_response, read_state
from raftchaos.peer.api.handlers.mutations import DOCUMENT_SOURCE
from raftchaos.peer.api.requests import parse_body


async def objectives(context: Context, request: web.Request) -> web.StreamResponse:
    """List the objectives, each with its node and its state."""
    read = await read_state(context, request)
    views = tuple(
        ObjectiveView(
            objective=stored.objective,
            node=stored.node,
            series_count=stored.series_count,
            suspended=stored.is_suspended(read.state.access, context.now_ms()),
            group=stored.group,
            saved_by=stored.saved_by,
        )
        for _, stored in sorted(read.state.objectives.items())
    )
    return json_response(Objectives(objectives=views, **read.envelope))


async def save_objectives(context: Context, request: web.Request) -> web.StreamResponse:
    """Add or replace objectives, all or none. Repeating the request has no effect."""
    body = await parse_body(request, ObjectivesBody)
    validate_objectives(body.objectives, DOCUMENT_SOURCE)
    # A request that changes nothing is not logged, so it must be compared with the current state.
    await await_write(context, context.services.read_barrier())
    changes = _find_changes(context.services.state.objectives, body, CALLER.get())
    if changes.added or changes.changed or changes.removed:
        command = SaveObjectives(body.objectives, may_replace=body.may_replace, group=body.group)
        await await_write(context, context.services.execute(command))
    return json_response(replace(changes, **context.envelope_after_write))


async def remove_objective(context: Context, request: web.Request) -> web.StreamResponse:
    """Remove an objective. Running experiments that name it continue."""
    name = request.match_info["name"]
    await await_write(context, context.services.execute(DropObjective(name)))
    return json_response(RemovalResponse(name, **context.envelope_after_write))


def _find_changes(
    existing: Mapping[str, StoredObjective], body: ObjectivesBody, caller: Caller | None
) -> SavedObjectives:
    added = []
    changed = []
    unchanged = []
    for objective in body.objectives:
        stored = existing.get(objective.name)
        if stored is None:
            added.append(objective.name)
        elif stored.objective == objective and body.group in (None, stored.group) and stored.owned_by(caller) == stored:
            unchanged.append(objective.name)
        else:
            changed.append(objective.name)
    group_members = {name for name, stored in existing.items() if body.group and stored.group == body.group}
    removed = sorted(group_members - {*changed, *unchanged})
    return SavedObjectives(
        added=tuple(added), changed=tuple(changed), unchanged=tuple(unchanged), removed=tuple(removed)
    )

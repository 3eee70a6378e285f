"""Handlers that list, save and remove objectives."""

import asyncio
from collections.abc import Mapping
from typing import Final

from aiohttp import web
from msgspec.structs import replace

from raftchaos.analytics.objective_file import validate_objectives
from raftchaos.analytics.resources.catalog import Catalog, select_entries
from raftchaos.analytics.results.collection import QueryCheck, QueryProblem, QueryProblemKind
from raftchaos.analytics.spec.objective import PrometheusSource
from raftchaos.api.context import Context, await_write, json_response, read_state, survey_nodes
from raftchaos.api.handlers.mutations import DOCUMENT_SOURCE
from raftchaos.api.requests import parse_body
from raftchaos.client.messages.cluster import RemovalResponse
from raftchaos.client.messages.objectives import (
    Objectives,
    ObjectivesBody,
    ObjectiveView,
    QueryBody,
    QueryValues,
    SavedObjectives,
)
from raftchaos.cluster.state.objectives import StoredObjective
from raftchaos.cluster.state_machine.commands import DropObjective, SaveObjectives
from raftchaos.common.errors import Refused, UsageError
from raftchaos.common.identity.callers import CALLER, Caller

_CONCURRENT_CHECKS: Final = 4
"""More would only wait for their turn at the server, and use up their time meanwhile."""


async def objectives(context: Context, request: web.Request) -> web.StreamResponse:
    """List the objectives, each with its node and its state."""
    read = await read_state(context, request)
    own = context.services.own_warnings()
    survey = await survey_nodes(context.services, own, with_others=bool(read.state.objectives))
    views = tuple(
        ObjectiveView(
            objective=stored.objective,
            node=stored.node,
            series_count=stored.series_count,
            suspended=stored.is_suspended(read.state.access),
            state=survey.collection_state(stored),
            group=stored.group,
            saved_by=stored.saved_by,
        )
        for _, stored in sorted(read.state.objectives.items())
    )
    return json_response(Objectives(objectives=views, catalogs=read.state.catalogs, **read.envelope))


async def save_objectives(context: Context, request: web.Request) -> web.StreamResponse:
    """Add or replace objectives, all or none. Repeating the request has no effect."""
    body = await parse_body(request, ObjectivesBody)
    validate_objectives(body.objectives, DOCUMENT_SOURCE)
    if body.catalog is not None:
        if body.group is None:
            raise UsageError("found a catalog without a group, expected both")
        select_entries(body.catalog)
    # A request that changes nothing is not logged, so it must be compared with the current state.
    await await_write(context, context.services.read_barrier())
    changes = _find_changes(context.services.state.objectives, body, CALLER.get())
    stored_catalog = context.services.state.catalogs.get(body.group or "", Catalog())
    if changes.added or changes.changed or changes.removed or body.catalog not in (None, stored_catalog):
        checks = await _check_new_queries(context, body) if body.check else {}
        series_counts = {name: check.series_count or 0 for name, check in checks.items()}
        changes = replace(changes, findings={name: check.findings for name, check in checks.items()})
        command = SaveObjectives(
            body.objectives,
            may_replace=body.may_replace,
            group=body.group,
            series_counts=series_counts,
            catalog=body.catalog,
        )
        await await_write(context, context.services.execute(command))
    return json_response(replace(changes, **context.envelope_after_write))


async def remove_objective(context: Context, request: web.Request) -> web.StreamResponse:
    """Remove an objective. Running experiments that name it continue."""
    name = request.match_info["name"]
    await await_write(context, context.services.execute(DropObjective(name)))
    return json_response(RemovalResponse(name, **context.envelope_after_write))


async def query_values(context: Context, request: web.Request) -> web.StreamResponse:
    """Run a query on this peer as an objective would, and return its present values. Nothing is saved."""
    body = await parse_body(request, QueryBody)
    result = await context.services.collector.read_values(body.source)
    if not isinstance(result, QueryProblem):
        return json_response(QueryValues(series=result))
    if result.kind not in (QueryProblemKind.INVALID_QUERY, QueryProblemKind.NO_SERIES):
        raise Refused(f"{context.services.name} cannot query Prometheus: {result.message}", hint=result.hint)
    raise UsageError(result.message, hint=result.hint)


async def _check_new_queries(context: Context, body: ObjectivesBody) -> dict[str, QueryCheck]:
    """Try each query that is new or has new limits, and return the result by the objective's name.

    Raises:
        UsageError: A query is wrong, or returns no series, a raw counter or too many series, or cannot reach a limit.
        Refused: No peer has access to the server of a query.
    """
    existing = context.services.state.objectives
    new_queries = []
    for objective in body.objectives:
        stored = existing.get(objective.name)
        is_known = stored and (stored.source, stored.objective.limits) == (objective.source, objective.limits)
        if isinstance(objective.source, PrometheusSource) and not is_known:
            new_queries.append((objective.name, objective.source, objective.limits))
    checks_by_name = {}
    for start in range(0, len(new_queries), _CONCURRENT_CHECKS):
        batch = new_queries[start : start + _CONCURRENT_CHECKS]
        checks = await asyncio.gather(
            *(context.services.collector.check(source, limits) for _, source, limits in batch)
        )
        for (name, source, _), check in zip(batch, checks, strict=True):
            # The limit of a saved query may change while its exporter is down. Its peer checks the limit later.
            is_saved = name in existing and existing[name].source == source
            if is_saved and check.problem is not None and check.problem.kind is QueryProblemKind.NO_SERIES:
                continue
            _raise_for_problem(name, check)
            checks_by_name[name] = check
    return checks_by_name


def _raise_for_problem(name: str, check: QueryCheck) -> None:
    if (problem := check.problem) is None:
        return
    if check.has_access:
        raise UsageError(f"cannot analyze the objective {name}: {problem.message}", hint=problem.hint)
    raise Refused(f"no peer can query the objective {name}; on {check.node}, {problem.message}", hint=problem.hint)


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

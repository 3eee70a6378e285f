"""The handlers that only read."""

from __future__ import annotations

import asyncio

import msgspec
from aiohttp import web

from raftchaos import limits
from raftchaos.api.context import NEWEST_INDEX, Context, answer, look
from raftchaos.api.requests import number_parameter
from raftchaos.api.tasks_view import ended_task, find_task, page_of_tasks
from raftchaos.api.views import (
    EnvelopeFields,
    envelope,
    fault_types,
    node_view,
    nodes_view,
    proxy_view,
    staleness,
    status_view,
)
from raftchaos.core.callers import CALLER
from raftchaos.core.history import load
from raftchaos.core.measures.operations import busiest
from raftchaos.core.service_records import Health
from raftchaos.errors import NotFound
from raftchaos.hints import InspectWith
from raftchaos.model.api.access import AuditTrail
from raftchaos.model.api.cluster import HealthCheck, Nodes
from raftchaos.model.api.faults import FaultTypes, Proxies, SeenFaults
from raftchaos.model.api.tasks import Tasks

METRICS_TYPE = "text/plain; version=0.0.4; charset=utf-8"


async def status(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the state of the cluster and this peer: leader, quorum, nodes, halts and active faults. `unsafe` lists why
    no experiment should begin now."""
    seen = await look(context, request)
    return answer(status_view(context.services, seen.envelope))


async def nodes(context: Context, request: web.Request) -> web.StreamResponse:
    """List all nodes."""
    seen = await look(context, request)
    return answer(Nodes(nodes_view(context.services, seen.state), **seen.envelope))


async def node(context: Context, request: web.Request) -> web.StreamResponse:
    """Return a node with its live runs."""
    seen = await look(context, request)
    name = request.match_info["name"]
    if name not in seen.state.nodes:
        raise no_node(name)
    return answer(node_view(context.services, seen.state, seen.state.nodes[name], seen.envelope))


async def tasks(context: Context, request: web.Request) -> web.StreamResponse:
    """List a page of tasks: unfinished ones first, then the newest."""
    seen = await look(context, request)
    limit = number_parameter(request, "limit", limits.PAGE_DEFAULT, least=1, most=limits.PAGE)
    found, following = page_of_tasks(seen.state, limit, request.query.get("after", ""), context.now_ms())
    return answer(Tasks(found, following, **seen.envelope))


async def task(context: Context, request: web.Request) -> web.StreamResponse:
    """Return a task with its steps and runs."""
    seen = await look(context, request)
    found = find_task(seen.state, request.match_info["id"], context.now_ms())
    if found.exploration is not None and found.shed:  # most searches find more than a summary has room for
        kept = await context.services.records.read(found.id)
        found = ended_task(load(seen.state.finished[found.id]), kept.asked if kept else None, context.now_ms())
    return answer(msgspec.structs.replace(found, **seen.envelope))


async def proxies(context: Context, request: web.Request) -> web.StreamResponse:
    """List the proxies of a node with their counters."""
    name = context.services.name
    found = [proxy_view(name, proxy, {}) for proxy in await context.services.proxies()]
    operations = tuple(one.view() for one in busiest(context.services.traffic.operations))
    return answer(Proxies(name, tuple(found), operations, **_here(context)))


async def faults(context: Context, request: web.Request) -> web.StreamResponse:
    """List the fault types with the schemas of their parameters, and why this machine cannot inject some of them."""
    unable = context.services.unable
    known = await asyncio.to_thread(fault_types)  # slow the first time, and must not block the loop
    found = tuple(msgspec.structs.replace(fault, why_not=unable.get(fault.type, "")) for fault in known)
    return answer(FaultTypes(context.services.name, found, **_here(context)))


async def active_faults(context: Context, request: web.Request) -> web.StreamResponse:
    """List the active faults of a node, compared with its undo journal; `mark` shows differences."""
    found = tuple(await context.services.seen_faults())
    return answer(SeenFaults(context.services.name, found, **_here(context)))


async def audit(context: Context, request: web.Request) -> web.StreamResponse:
    """Return lines of this peer's audit trail, oldest first."""
    limit = number_parameter(request, "limit", limits.PAGE_DEFAULT, least=1, most=limits.PAGE)
    after = number_parameter(request, "after", 0, least=0, most=NEWEST_INDEX) if "after" in request.query else None
    lines = await context.services.audit(after, limit)
    return answer(AuditTrail(context.services.name, tuple(lines), **_here(context)))


async def metrics(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the metrics for Prometheus."""
    text = context.services.metrics_text()
    return web.Response(body=text.encode(), headers={"Content-Type": METRICS_TYPE})


async def healthz(context: Context, request: web.Request) -> web.StreamResponse:
    """Return 200 while the peer works, and 503 if it needs a restart."""
    health = context.services.health()
    return answer(_health(context, health), status=200 if health.live else 503)


async def readyz(context: Context, request: web.Request) -> web.StreamResponse:
    """Return 200 while the peer has caught up, sees a leader and is registered, otherwise 503."""
    health = context.services.health()
    return answer(_health(context, health), status=200 if health.live and health.ready else 503)


def _health(context: Context, health: Health) -> HealthCheck:
    """Callers without credentials get the status only."""
    if CALLER.get() is None:
        return HealthCheck(health.live, health.ready)
    return HealthCheck(health.live, health.ready, context.services.name, health.reasons)


def no_node(name: str) -> NotFound:
    """The error for an unknown node."""
    return NotFound(f"there is no node {name[: limits.NAME]!r}", hint=InspectWith("raftchaos node list", "the nodes"))


def _here(context: Context) -> EnvelopeFields:
    return envelope(context.services.applied_index, staleness(context.services.status()))

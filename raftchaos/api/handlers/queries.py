"""Read-only handlers for the status, nodes, tasks, proxies, faults, audit trail, metrics and health checks."""

import asyncio
import gzip

import msgspec
from aiohttp import web
from prometheus_client.exposition import gzip_accepted

from raftchaos.api.context import MAX_RAFT_INDEX, Context, compute_view, json_response, read_state, survey_nodes
from raftchaos.api.requests import int_parameter
from raftchaos.api.scope import is_tenant
from raftchaos.api.views import (
    EnvelopeFields,
    envelope,
    fault_types,
    node_view,
    nodes_view,
    proxy_view,
    staleness_reason,
    status_view,
)
from raftchaos.client.messages.audit import AuditTrail
from raftchaos.client.messages.cluster import ClusterStatus, HealthCheck, Nodes, TargetGroup
from raftchaos.client.messages.faults import FaultTypes, ObservedFaults, Proxies
from raftchaos.common import limits
from raftchaos.common.errors import NoQuorum, NotFound
from raftchaos.common.hints import InspectWith
from raftchaos.common.identity.callers import CALLER
from raftchaos.measurements.operations import sort_by_requests
from raftchaos.monitoring.peer_health import PeerHealth
from raftchaos.node.health.survey import Survey
from raftchaos.verdicts.assembly.task_views import find_task, page_of_tasks, require_task
from raftchaos.verdicts.results.tasks import Tasks

METRICS_CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
_GZIP_LEVEL = 6  # The default of zlib. That of Python is 9, which is slower and saves almost nothing more.


async def status(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the status of the cluster and this peer: leader, quorum, nodes, halts, active faults, and the warnings of
    all nodes. `unsafeReasons` lists the reasons not to start an experiment now.
    """
    with_others = request.query.get("otherNodes") != "false"
    # The survey comes first, because the state and its index must be read without a wait in between.
    own = context.services.own_warnings()
    survey = await survey_nodes(context.services, own, with_others=with_others)
    read = await read_state(context, request)
    view = status_view(context.services, survey, read.envelope, context.now_ms())
    if is_tenant():
        view = _status_for_tenant(context, view, read.envelope)
    return json_response(view)


def _status_for_tenant(context: Context, whole: ClusterStatus, envelope_fields: EnvelopeFields) -> ClusterStatus:
    """Return the status without the survey of hosts and objectives, but as unsafe if that survey makes it so."""
    view = status_view(context.services, Survey(), envelope_fields, context.now_ms())
    reasons = view.unsafe_reasons
    if whole.unsafe_reasons != reasons:
        reasons += ("the cluster has warnings or unchecked nodes, which only its admins see",)
    return msgspec.structs.replace(
        view, unsafe_reasons=reasons, next_limits_note="not shown to the users of one namespace"
    )


async def nodes(context: Context, request: web.Request) -> web.StreamResponse:
    """List all nodes."""
    read = await read_state(context, request)
    return json_response(Nodes(nodes_view(context.services, read.state), **read.envelope))


async def node(context: Context, request: web.Request) -> web.StreamResponse:
    """Return a node with its live runs."""
    read = await read_state(context, request)
    name = request.match_info["name"]
    if name not in read.state.nodes:
        raise node_not_found(name)
    return json_response(node_view(context.services, read.state, read.state.nodes[name], read.envelope))


async def tasks(context: Context, request: web.Request) -> web.StreamResponse:
    """List a page of tasks: unfinished ones first, then the newest."""
    read = await read_state(context, request)
    limit = int_parameter(request, "limit", limits.DEFAULT_PAGE_SIZE, minimum=1, maximum=limits.MAX_PAGE_SIZE)
    after = request.query.get("after", "")
    search = request.query.get("search", "")[: limits.MAX_REASON_LENGTH]
    rows, next_cursor = await compute_view(page_of_tasks, read.state, limit, after, context.now_ms(), search)
    return json_response(Tasks(rows, next_cursor, **read.envelope))


async def task(context: Context, request: web.Request) -> web.StreamResponse:
    """Return a task with its steps and runs."""
    read = await read_state(context, request)
    view = await compute_view(find_task, read.state, request.match_info["id"], context.now_ms())
    return json_response(msgspec.structs.replace(view, **read.envelope))


async def proxies(context: Context, request: web.Request) -> web.StreamResponse:
    """List the proxies of a node with their counters."""
    name = context.services.name
    views = [proxy_view(name, proxy, {}) for proxy in await context.services.proxies()]
    # An operation is a type of command or query that has passed through the proxies.
    operations = tuple(operation.view() for operation in sort_by_requests(context.services.traffic.operations))
    return json_response(Proxies(name, tuple(views), operations, **_local_envelope(context)))


async def faults(context: Context, request: web.Request) -> web.StreamResponse:
    """List the fault types with the schemas of their parameters. For each type that this machine cannot inject, give
    the reason.
    """
    unsupported_reasons = context.services.unsupported_faults
    all_types = await asyncio.to_thread(fault_types)  # The first call is slow and must not block the event loop.
    views = tuple(
        msgspec.structs.replace(fault, unsupported_reason=unsupported_reasons.get(fault.type, ""))
        for fault in all_types
    )
    return json_response(FaultTypes(context.services.name, views, **_local_envelope(context)))


async def active_faults(context: Context, request: web.Request) -> web.StreamResponse:
    """List the active faults of a node, compared with its undo journal. The field `driftState` flags each difference.

    For example, `driftState` is `missing` if the journal lists a fault that was not found on the machine.
    """
    fault_states = tuple(await context.services.observed_faults())
    return json_response(ObservedFaults(context.services.name, fault_states, **_local_envelope(context)))


async def reverts(context: Context, request: web.Request) -> web.StreamResponse:
    """Ask the nodes whether their faults are reverted after a halt, or those of a cancelled or paused task. Waits up to
    five seconds for their confirmations, and needs no quorum.
    """
    read = await read_state(context, request)
    task_id = request.query.get("task")
    if task_id is not None:
        require_task(read.state, task_id)
    confirmation = await context.services.confirm_reverts(task_id, limits.REVERT_CONFIRMATION_TIMEOUT)
    return json_response(msgspec.structs.replace(confirmation, **_local_envelope(context)))


async def audit(context: Context, request: web.Request) -> web.StreamResponse:
    """Return lines of this peer's audit trail, oldest first."""
    limit = int_parameter(request, "limit", limits.DEFAULT_PAGE_SIZE, minimum=1, maximum=limits.MAX_PAGE_SIZE)
    after = int_parameter(request, "after", 0, minimum=0, maximum=MAX_RAFT_INDEX) if "after" in request.query else None
    lines = await context.services.read_audit_trail(after, limit)
    return json_response(AuditTrail(context.services.name, tuple(lines), **_local_envelope(context)))


async def metrics(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the metrics for Prometheus, compressed if the request accepts gzip."""
    body = (await compute_view(context.services.metrics.capture())).encode()
    headers = {"Content-Type": METRICS_CONTENT_TYPE, "Vary": "Accept-Encoding"}
    if gzip_accepted(request.headers.get("Accept-Encoding", "")):
        body = await compute_view(gzip.compress, body, _GZIP_LEVEL)
        headers["Content-Encoding"] = "gzip"
    return web.Response(body=body, headers=headers)


async def prometheus_targets(context: Context, request: web.Request) -> web.StreamResponse:
    """List all nodes for Prometheus' `http_sd_configs`. A failed node stays in the list until it is removed.

    Prometheus asks several peers, and scrapes a target once if all of them describe it alike. A target must therefore
    not depend on the responding peer or on the node's status.
    """
    registry = context.services.state.nodes
    if not registry:
        # Prometheus keeps its previous targets after an error, whereas an empty list would delete them.
        raise NoQuorum("this peer has not received the list of nodes yet", hint="ask another peer, or try again")
    groups = [TargetGroup((registry[name].api_address,), {"__meta_raftchaos_node": name}) for name in sorted(registry)]
    response = json_response(groups)
    if staleness_reason(context.services.status()) is not None:
        # An old list is better than none while there is no quorum. But Prometheus would keep this connection for good,
        # even to a peer that has been removed, instead of resolving the name of the peers again.
        response.force_close()
    return response


async def healthz(context: Context, request: web.Request) -> web.StreamResponse:
    """Liveness check: return 200 while the peer works, and 503 if it needs a restart."""
    health = context.services.health()
    return json_response(_health_check(context, health), status=200 if health.live else 503)


async def readyz(context: Context, request: web.Request) -> web.StreamResponse:
    """Readiness check: return 200 if the peer has caught up, knows a leader and is registered, otherwise 503."""
    health = context.services.health()
    # A rolling update replaces the next voter only when this one passes, which in turn waits for that replacement.
    awaits_upgrade = request.query.get("upgrading") == "pass" and bool(health.incompatible_voters)
    passes = health.live and (health.ready or awaits_upgrade)
    return json_response(_health_check(context, health), status=200 if passes else 503)


def _health_check(context: Context, health: PeerHealth) -> HealthCheck:
    """Return the body of a health check. Only authenticated callers see the node's name and its problems."""
    if CALLER.get() is None:
        return HealthCheck(health.live, health.ready)
    return HealthCheck(health.live, health.ready, context.services.name, health.reasons)


def node_not_found(name: str) -> NotFound:
    """Return the error for an unknown node."""
    return NotFound(
        f"there is no node {name[: limits.MAX_NAME_LENGTH]!r}", hint=InspectWith("raftchaos node list", "the nodes")
    )


def _local_envelope(context: Context) -> EnvelopeFields:
    """Return the envelope for a response whose data comes from this peer rather than from the replicated state."""
    return envelope(context.services.applied_index, staleness_reason(context.services.status()))

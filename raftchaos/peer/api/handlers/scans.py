"""Handlers that start, drive and finish scans.

A *scan* is a task in which a client chooses the faults from moment to moment. It runs on the node that received the
request to start it, and only that node serves its other requests. Starting and finishing are writes to the replicated
log, and appear in the audit trail. Exchanges and renewals, of which there may be hundreds per second, are neither.
"""

from __future__ import annotations

import secrets
from typing import Any, Final

from aiohttp import web

from raftchaos.cluster.messages.scans import ExchangeBody, FinishScanBody, RenewalResponse, ScanBody
from raftchaos.common import limits
from raftchaos.common.errors import UsageError
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.schema.api_body import EmptyBody
from raftchaos.common.schema.names import NAME_RULE, is_name
from raftchaos.experiments.state.resolved import ResolvedOrchestration, SafetyLimits, seed_of_name
from raftchaos.experiments.state.statuses import CoordinationMode
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep
from raftchaos.peer.api.context import Context, await_write, json_response
from raftchaos.peer.api.handlers.mutations import task_response
from raftchaos.peer.api.requests import parse_body, validate_task_id
from raftchaos.proxy.catalog import SCAN

MAX_SCAN_RESULT_BYTES: Final = 1024 * 1024
"""The maximum size of a scan's result as JSON. A record with such a result is within MAX_PEER_RESPONSE_BYTES."""


async def start(context: Context, request: web.Request) -> web.StreamResponse:
    """Start a scan on this node, and respond once its proxies record calls."""
    body = await parse_body(request, ScanBody)
    services = context.services
    task_id = validate_task_id(body.id) if body.id else f"{body.name}-{secrets.token_hex(4)}"
    experiment = scan_experiment(body, services.name)
    await services.check_targets(task_id, experiment)
    await await_write(context, services.submit(task_id, experiment))
    await services.scans.open(task_id)
    return await task_response(context, task_id, status=201)


async def exchange(context: Context, request: web.Request) -> web.StreamResponse:
    """Replace the active faults of a scan, and return the calls since the last exchange. Only its submitter may."""
    body = await parse_body(request, ExchangeBody)
    task_id = validate_task_id(request.match_info["id"])
    return json_response(await context.services.scans.exchange(task_id, body.sequence, body.faults, body.sought_values))


async def renew(context: Context, request: web.Request) -> web.StreamResponse:
    """Keep a scan and its faults active for a few more seconds. Only its submitter may."""
    await parse_body(request, EmptyBody)
    await context.services.scans.renew(validate_task_id(request.match_info["id"]))
    return json_response(RenewalResponse(limits.SCAN_LEASE))


async def finish(context: Context, request: web.Request) -> web.StreamResponse:
    """Store the result of a scan, revert its faults, and give its task a verdict. Only its submitter may."""
    body = await parse_body(request, FinishScanBody, MAX_SCAN_RESULT_BYTES)
    task_id = validate_task_id(request.match_info["id"])
    await await_write(context, context.services.scans.finish(task_id, body.scan))
    return await task_response(context, task_id)


def scan_experiment(body: ScanBody, node: str) -> ResolvedOrchestration:
    """Return the experiment that stands for a scan: one step with the fault `scan`, which lasts until the deadline.

    Raises:
        UsageError: The request names neither a proxy nor a valid owner.
    """
    if body.owner and not is_name(body.owner):
        raise UsageError(f"found {body.owner!r} in the field 'owner', expected {NAME_RULE}")
    parameters: dict[str, Any] = {}
    if body.proxies:
        parameters["proxy"] = sorted(set(body.proxies))
    if body.owner:
        parameters["owner"] = body.owner
    if not parameters:
        raise UsageError("the scan has no proxies", hint="name at least one proxy, or an owner of temporary proxies")
    step = ResolvedStep(SCAN, SCAN, (ResolvedFault(SCAN, parameters),), body.deadline_seconds, retries=0)
    return ResolvedOrchestration(
        name=body.name,
        mode=CoordinationMode.PARALLEL,
        targets=TargetRule(names=(node,)),
        steps=(step,),
        limits=SafetyLimits(),
        deadline_seconds=body.deadline_seconds,
        seed=seed_of_name(body.name),
        environment=body.environment,
    )

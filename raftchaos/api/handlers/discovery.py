"""Handlers that discover services and their dependencies. Nothing of this is stored or replicated."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

import msgspec
from aiohttp import web
from msgspec.structs import replace

from raftchaos.api.context import Context, compute_view, json_response, read_state
from raftchaos.api.requests import int_parameter
from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.schema.api_body import MissingNode
from raftchaos.faults.discovery.join import join_inventories
from raftchaos.faults.results.inventory import NodeInventory
from raftchaos.faults.results.service_map import DEFAULT_WATCH_SECONDS, MAX_WATCH_SECONDS, ServiceMap
from raftchaos.node.fanout import FanoutResult


async def service_map(context: Context, request: web.Request) -> web.StreamResponse:
    """Let all nodes watch their TCP connections, and return which service calls which."""
    seconds = _watch_seconds(request)
    read = await read_state(context, request)
    asking_others = asyncio.create_task(context.services.peers.inventories(seconds))
    try:
        own = await _watch_own_node(context, seconds)
        others = await asking_others
    finally:
        asking_others.cancel()
    everyone = FanoutResult({**others.answers, **own.answers}, {**others.unanswered, **own.unanswered})
    environments = {name: node.environment for name, node in context.services.state.nodes.items() if node.environment}
    return json_response(replace(await compute_view(_join, everyone, environments), **read.envelope))


async def node_inventory(context: Context, request: web.Request) -> web.StreamResponse:
    """Watch the TCP connections of this node, and return them with its services."""
    read = await read_state(context, request)
    inventory = await context.services.discovery.watch(_watch_seconds(request))
    return json_response(replace(inventory, **read.envelope))


def _watch_seconds(request: web.Request) -> int:
    return int_parameter(request, "seconds", DEFAULT_WATCH_SECONDS, minimum=0, maximum=MAX_WATCH_SECONDS)


async def _watch_own_node(context: Context, seconds: int) -> FanoutResult:
    try:
        inventory = await context.services.discovery.watch(seconds)
    except HostEnvironmentError as error:
        return FanoutResult({}, {context.services.name: error.message})
    return FanoutResult({context.services.name: msgspec.json.encode(inventory)}, {})


def _join(responses: FanoutResult, environments: Mapping[str, str]) -> ServiceMap:
    inventories = {}
    missing_nodes = [MissingNode(name, reason) for name, reason in responses.unanswered.items()]
    for name, body in responses.answers.items():
        try:
            inventories[name] = msgspec.json.decode(body, type=NodeInventory)
        except msgspec.DecodeError as error:
            missing_nodes.append(MissingNode(name, f"its response is not an inventory: {error}"))
    return join_inventories(inventories, missing_nodes, environments)

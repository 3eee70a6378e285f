"""Handlers that discover services and their dependencies. Nothing of this is stored or replicated."""

from aiohttp import web
from msgspec.structs import replace

from raftchaos.api.context import Context, json_response, read_state
from raftchaos.api.requests import int_parameter
from raftchaos.faults.results.service_map import DEFAULT_WATCH_SECONDS, MAX_WATCH_SECONDS


async def service_map(context: Context, request: web.Request) -> web.StreamResponse:
    """Let all nodes watch their TCP connections, and return which service calls which."""
    seconds = _watch_seconds(request)
    read = await read_state(context, request)
    return json_response(replace(await context.services.service_mapper.service_map(seconds), **read.envelope))


async def node_inventory(context: Context, request: web.Request) -> web.StreamResponse:
    """Watch the TCP connections of this node, and return them with its services."""
    read = await read_state(context, request)
    inventory = await context.services.discovery.watch(_watch_seconds(request))
    return json_response(replace(inventory, **read.envelope))


def _watch_seconds(request: web.Request) -> int:
    return int_parameter(request, "seconds", DEFAULT_WATCH_SECONDS, minimum=0, maximum=MAX_WATCH_SECONDS)

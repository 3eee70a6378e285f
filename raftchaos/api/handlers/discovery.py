"""Handlers that discover services and their dependencies. Only `watch` stores what it sees."""

from aiohttp import web
from msgspec.structs import replace

from raftchaos.api.context import Context, await_write, compute_view, json_response, read_state
from raftchaos.api.requests import int_parameter, parse_body
from raftchaos.client.messages.suite_plans import WatchBody, WatchedServices
from raftchaos.common.identity.callers import CALLER
from raftchaos.faults.results.service_map import DEFAULT_WATCH_SECONDS, MAX_WATCH_SECONDS, ServiceMap
from raftchaos.suites.planning.discovery_memory import memory_commands
from raftchaos.suites.planning.system_programs import is_raftchaos, is_system_program


async def service_map(context: Context, request: web.Request) -> web.StreamResponse:
    """Let all nodes watch their TCP connections, and return which service calls which."""
    seconds = _watch_seconds(request)
    read = await read_state(context, request)
    watched = await context.services.service_mapper.service_map(seconds)
    system_programs = tuple(each.name for each in watched.services if is_system_program(each) or is_raftchaos(each))
    return json_response(replace(watched, system_programs=system_programs, **read.envelope))


async def node_inventory(context: Context, request: web.Request) -> web.StreamResponse:
    """Watch the TCP connections of this node, and return them with its services."""
    read = await read_state(context, request)
    inventory = await context.services.discovery.watch(_watch_seconds(request))
    return json_response(replace(inventory, **read.envelope))


async def watch(context: Context, request: web.Request) -> web.StreamResponse:
    """Let all nodes watch their TCP connections, and add that to what suites plan their cells from."""
    body = await parse_body(request, WatchBody)
    watched = await watch_and_remember(context, body.seconds)
    seen = context.services.state.seen_services
    services = tuple(seen[name] for name in sorted(seen))
    return json_response(WatchedServices(service_map=watched, seen=services, **context.envelope_after_write))


async def watch_and_remember(context: Context, seconds: int) -> ServiceMap:
    """Watch the running system, and return its map once the replicated state holds what is new in it."""
    watched = await context.services.service_mapper.service_map(seconds)
    await await_write(context, context.services.read_barrier())
    state = context.services.state
    commands = memory_commands(state.seen_services, watched, context.now_ms(), nodes=list(state.nodes.values()))
    # A command without a caller is not audited. These record no decision of anybody.
    for command in await compute_view(lambda: list(commands)):
        with CALLER.set(None):
            await await_write(context, context.services.execute(command))
    return watched


def _watch_seconds(request: web.Request) -> int:
    return int_parameter(request, "seconds", DEFAULT_WATCH_SECONDS, minimum=0, maximum=MAX_WATCH_SECONDS)

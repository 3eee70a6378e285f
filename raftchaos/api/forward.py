"""Forwarding of requests that only one node can serve, such as requests about that node's proxies.

Each node runs its own API server.
"""

from functools import wraps
from typing import Final

from aiohttp import web

from raftchaos.analytics.results.recorded_metrics import base_name
from raftchaos.api.context import Context
from raftchaos.api.handlers.queries import node_not_found
from raftchaos.api.route_spec import RouteHandler
from raftchaos.common.errors import Refused, Unreachable
from raftchaos.common.http_server.bodies import read_body

_FORWARDED_PARAMETER: Final = "passed"
"""The query parameter that marks a request as already forwarded.

A marked request is never forwarded again, which prevents forwarding loops.
"""


def forward_to_node(handler: RouteHandler) -> RouteHandler:
    """Wrap a handler so that a request with `?node=NAME` is forwarded to the node of that name.

    The receiving node sees this node as the caller. The role of the original caller must therefore be checked before
    the wrapped handler runs.
    """

    @wraps(handler)
    async def handle_or_forward(context: Context, request: web.Request) -> web.StreamResponse:
        services = context.services
        node = request.query.get("node", services.name)
        if node == services.name:
            return await handler(context, request)
        body = await read_body(request)
        forwarded_path = f"{request.raw_path}&{_FORWARDED_PARAMETER}=true"
        if node not in services.state.nodes:
            raise node_not_found(node)
        if _FORWARDED_PARAMETER in request.query:
            raise Unreachable(
                f"the address of {node} leads to {services.name} instead",
                hint=f"start {node} with --advertise and its own address",
            )
        return web.json_response(body=await services.peers.forward(node, request.method, forwarded_path, body))

    return handle_or_forward


def forward_to_analyzing_node(handler: RouteHandler) -> RouteHandler:
    """Wrap a handler like `forward_to_node`, but forward a request for an objective's `metric` to its own node."""
    handle_recorded_metric = forward_to_node(handler)

    @wraps(handler)
    async def handle_or_forward(context: Context, request: web.Request) -> web.StreamResponse:
        services = context.services
        stored = services.state.objectives.get(base_name(request.match_info["metric"]))
        if stored is None:
            return await handle_recorded_metric(context, request)
        if stored.node is None or stored.is_suspended(services.state.access):
            raise Refused(f"no node analyzes the objective {stored.name}", hint="`raftchaos objective list` says why")
        if stored.node == services.name or _FORWARDED_PARAMETER in request.query:
            return await handler(context, request)
        target = request.rel_url.update_query({"node": stored.node, _FORWARDED_PARAMETER: "true"})
        return web.json_response(body=await services.peers.forward(stored.node, request.method, str(target), b""))

    return handle_or_forward

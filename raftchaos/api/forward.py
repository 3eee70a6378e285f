"""Forwarding of requests that only one node can serve, such as requests about that node's proxies.

Each node is served by its own *peer*, a running `raftchaos peer`.
"""

from __future__ import annotations

from functools import wraps
from typing import Final

from aiohttp import web

from raftchaos.api.context import Context
from raftchaos.api.handlers.queries import node_not_found
from raftchaos.api.route_spec import RouteHandler
from raftchaos.errors import Unreachable
from raftchaos.http_server.bodies import read_body

_FORWARDED_PARAMETER: Final = "passed"
"""The query parameter that marks a forwarded request, which prevents forwarding loops."""


def forward_to_node(handler: RouteHandler) -> RouteHandler:
    """Wrap a handler so that a request with `?node=NAME` is forwarded to the peer of that node.

    The other peer sees this peer as the caller, so the role of the original caller must already have been checked.
    """

    @wraps(handler)
    async def handle_or_forward(context: Context, request: web.Request) -> web.StreamResponse:
        services = context.services
        node = request.query.get("node", services.name)
        if node == services.name:
            return await handler(context, request)
        body = await read_body(request)
        target = f"{request.raw_path}&{_FORWARDED_PARAMETER}=true"
        if node not in services.state.nodes:
            raise node_not_found(node)
        if _FORWARDED_PARAMETER in request.query:
            raise Unreachable(
                f"the address of {node} leads to {services.name} instead",
                hint=f"start {node} with --advertise and its own address",
            )
        return web.json_response(body=await services.peers.forward(node, request.method, target, body))

    return handle_or_forward

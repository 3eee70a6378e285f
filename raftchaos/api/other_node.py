"""What only the peer of a node knows and does, asked of any peer."""

from __future__ import annotations

from functools import wraps
from typing import Final

from aiohttp import web

from raftchaos.api.context import Context
from raftchaos.api.reads import no_node
from raftchaos.api.route import RouteHandler
from raftchaos.errors import Unreachable
from raftchaos.http_server.bodies import data_of

_PASSED: Final = "passed"
"""In the query of what a peer has passed on: it is not passed on again."""


def of_node(handler: RouteHandler) -> RouteHandler:
    """The handler; a request with `?node=NAME` is passed to the peer of that node, which takes this one for the caller.

    So the role of the real one has to be checked before.
    """

    @wraps(handler)
    async def there(context: Context, request: web.Request) -> web.StreamResponse:
        services = context.services
        node = request.query.get("node", services.name)
        if node == services.name:
            return await handler(context, request)
        body, target = await data_of(request), f"{request.raw_path}&{_PASSED}=true"
        if node not in services.state.nodes:
            raise no_node(node)
        if _PASSED in request.query:
            raise Unreachable(f"the address of {node} leads to {services.name}", hint="start its peer with --advertise")
        return web.json_response(body=await services.peers.pass_on(node, request.method, target, body))

    return there

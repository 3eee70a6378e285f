"""Handlers for temporary proxies, through which the connections of a program on the peer's machine are captured.

These requests are never forwarded to another peer.
"""

import os

from aiohttp import web

from raftchaos.api.auth import os_user_name
from raftchaos.api.context import Context, json_response
from raftchaos.api.requests import parse_body
from raftchaos.api.views import proxy_view
from raftchaos.client.messages.cluster import RemovalResponse
from raftchaos.client.messages.temporary_proxies import OwnedProxies, TemporaryProxyBody, UpstreamBody
from raftchaos.common.errors import Forbidden
from raftchaos.common.identity.callers import CALLER, SOCKET
from raftchaos.common.network.address import UNIX_PREFIX, is_loopback
from raftchaos.common.schema.api_body import EmptyBody


async def open_proxy(context: Context, request: web.Request) -> web.StreamResponse:
    """Start a temporary proxy for a program on the peer's machine. Only callers on that machine may do this."""
    body = await parse_body(request, TemporaryProxyBody)
    _check_caller(request, body.upstream)
    proxy = await context.services.temporary_proxies.open(body)
    return json_response(proxy_view(context.services.name, proxy, context.envelope_after_write), status=201)


async def set_upstream(context: Context, request: web.Request) -> web.StreamResponse:
    """Send the new connections of a temporary proxy to another upstream."""
    body = await parse_body(request, UpstreamBody)
    _check_caller(request, body.upstream)
    proxy = await context.services.temporary_proxies.set_upstream(body.owner, request.match_info["name"], body.upstream)
    return json_response(proxy_view(context.services.name, proxy, context.envelope_after_write))


async def renew(context: Context, request: web.Request) -> web.StreamResponse:
    """Keep the temporary proxies of an owner for another period."""
    await parse_body(request, EmptyBody)
    names = context.services.temporary_proxies.renew(request.match_info["id"])
    return json_response(OwnedProxies(names, **context.envelope_after_write))


async def release(context: Context, request: web.Request) -> web.StreamResponse:
    """Remove the temporary proxies of an owner, each as soon as no experiment uses it."""
    owner = request.match_info["id"]
    await context.services.temporary_proxies.release(owner)
    return json_response(RemovalResponse(owner, **context.envelope_after_write))


def _check_caller(request: web.Request, upstream: str) -> None:
    """Raise Forbidden unless the caller is on this machine and gains nothing from the peer's access to the upstream."""
    caller = CALLER.get()
    os_user = caller.name if caller is not None and caller.auth_method == SOCKET else None
    if os_user is None and not is_loopback(request.remote or ""):
        raise Forbidden("only callers on the peer's machine may create temporary proxies")
    # The server behind a Unix socket sees the peer's user, and may grant access on that basis alone.
    if upstream.startswith(UNIX_PREFIX) and os_user != (peer_user := os_user_name(os.geteuid())):
        raise Forbidden(f"only the user {peer_user}, who runs the peer, may create a proxy for a Unix socket")

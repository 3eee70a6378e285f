"""The local server of `raftchaos console`, which serves the web console and relays its API requests to the cluster.

The server relays requests with the credentials of the user who started it. It therefore accepts connections only from
processes of that OS user, and API requests only from a browser that has opened one of the server's single-use links.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager, suppress
from typing import Final
from weakref import WeakKeyDictionary, WeakSet

from aiohttp import web

from raftchaos.api.auth import check_same_origin
from raftchaos.api.console.sessions import Sessions, is_same_user
from raftchaos.api.context import json_response
from raftchaos.api.handlers.console import INDEX_FILE, serve_static_file
from raftchaos.api.requests import parse_body
from raftchaos.api.server import listen_error
from raftchaos.client.api_client import MEMBERSHIP_TIMEOUT_SECONDS, Client
from raftchaos.client.messages.access import ConsoleLogin, LinkBody
from raftchaos.client.messages.cluster import HaltBody
from raftchaos.common.errors import Forbidden, RaftchaosError, Unauthenticated
from raftchaos.common.http_server.bodies import read_body
from raftchaos.common.http_server.problems import problem_middleware
from raftchaos.common.http_server.server import HttpServer
from raftchaos.common.network.sse import ServerSentEvent, encode, heartbeat

_API_PREFIX: Final = "/api/v1"
_RELAYED_HEADERS: Final = (
    "content-type",
    "content-security-policy",
    "x-content-type-options",
    "cache-control",
    "location",
)
_LONG_TIMEOUTS: Final = {f"{_API_PREFIX}/discovery/{path}": 120.0 for path in ("suite", "watch")}
"""The seconds to wait for slow paths. Both watch the services for up to a minute."""
_PEER_REFRESH_INTERVAL_SECONDS: Final = 60.0
_NEW_LINK_HINT: Final = "run `raftchaos console` again, and open its link in this browser"


class ConsoleServer:
    """The HTTP server of one `raftchaos console` process."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._sessions = Sessions(asyncio.get_running_loop().time)
        self._verified_connections: WeakSet[asyncio.Transport] = WeakSet()
        # The tasks that relay event streams, each with the secret of its session. They never end by themselves.
        self._streams: WeakKeyDictionary[asyncio.Task[web.StreamResponse], str] = WeakKeyDictionary()
        self._listener = HttpServer(problem_middleware)
        self.address = ""
        """The `HOST:PORT` at which the server listens."""

    def link(self) -> str:
        """Return a new single-use URL that opens the console and signs the browser in."""
        return f"http://{self.address}/#link={self._sessions.create_link()}"

    @asynccontextmanager
    async def serving(self, host: str, port: int) -> AsyncIterator[None]:
        """Serve at an IPv4 loopback address for the duration of the context. Port 0 selects a free port.

        Raises:
            HostEnvironmentError: The server cannot listen at that address.
        """
        for method, path, handler in (
            ("GET", "/", self._index),
            ("GET", "/console/{file}", self._file),
            ("POST", f"{_API_PREFIX}/session", self._sign_in),
            ("DELETE", f"{_API_PREFIX}/session", self._sign_out),
            ("GET", f"{_API_PREFIX}/events", self._events),
            ("POST", f"{_API_PREFIX}/halt", self._halt),
            ("*", "/{path:.*}", self._relay),
        ):
            self._listener.router.add_route(method, path, handler)
        try:
            port = await self._listener.listen(host, port)
        except OSError as error:
            raise listen_error(f"{host}:{port}", "the console", "--listen", error) from error
        self.address = f"{host}:{port}"
        await self._refresh_peers()
        refresher = asyncio.create_task(self._refresh_peers_periodically())
        try:
            yield
        finally:
            tasks = [refresher, *self._streams]
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            await self._listener.close()

    async def _refresh_peers(self) -> None:
        """Update the list of peers to which the API client can fail over."""
        # If the cluster is unreachable, the browser's own requests will report that.
        with suppress(RaftchaosError):
            await self._client.learn_peers()

    async def _refresh_peers_periodically(self) -> None:
        while True:
            await asyncio.sleep(_PEER_REFRESH_INTERVAL_SECONDS)
            await self._refresh_peers()

    # ---- Routes that need no session

    async def _index(self, request: web.Request) -> web.StreamResponse:
        await self._check_origin_and_user(request)
        return await serve_static_file(request, INDEX_FILE)

    async def _file(self, request: web.Request) -> web.StreamResponse:
        await self._check_origin_and_user(request)
        return await serve_static_file(request, request.match_info["file"])

    async def _sign_in(self, request: web.Request) -> web.StreamResponse:
        await self._check_origin_and_user(request)
        link = (await parse_body(request, LinkBody)).link
        # Contact the cluster first, so that the link is not used up if no peer responds.
        await self._client.session()
        secret = self._sessions.redeem_link(link)
        if secret is None:
            raise Unauthenticated("this link has expired or was used", hint=_NEW_LINK_HINT)
        return json_response(ConsoleLogin(secret), headers={"Cache-Control": "no-store"})

    async def _sign_out(self, request: web.Request) -> web.StreamResponse:
        """End the request's session and its event streams. This needs no peer, and may be repeated."""
        await self._check_origin_and_user(request)
        self._sessions.end(_secret_of(request))
        for stream, stream_secret in list(self._streams.items()):
            if not self._sessions.is_valid(stream_secret):
                stream.cancel()
        return json_response({})

    # ---- Routes that need a session

    async def _relay(self, request: web.Request) -> web.StreamResponse:
        await self._check_origin_and_user(request)
        self._check_session(request)
        timeout = _LONG_TIMEOUTS.get(request.path, MEMBERSHIP_TIMEOUT_SECONDS)
        reply = await self._client.relay(request.method, request.raw_path, await read_body(request) or None, timeout)
        headers = {name: value for name, value in reply.headers.items() if name in _RELAYED_HEADERS}
        return web.Response(body=reply.body, status=reply.status, headers=headers)

    async def _halt(self, request: web.Request) -> web.StreamResponse:
        """Send a halt (an emergency stop) to all peers in parallel, because the current peer may be unresponsive."""
        await self._check_origin_and_user(request)
        self._check_session(request)
        body = await parse_body(request, HaltBody)
        return json_response(await self._client.halt(body.reason, body.id, confirm=body.confirm))

    async def _events(self, request: web.Request) -> web.StreamResponse:
        """Relay the cluster's event stream. If the current peer fails, the stream continues from another peer."""
        await self._check_origin_and_user(request)
        self._check_session(request)
        stream = asyncio.create_task(self._stream(request))
        self._streams[stream] = _secret_of(request)
        return await stream

    async def _stream(self, request: web.Request) -> web.StreamResponse:
        last_event_id = request.headers.get("Last-Event-ID") or request.query.get("after")
        response = web.StreamResponse(headers={"Content-Type": "text/event-stream", "Cache-Control": "no-store"})
        async with aclosing(self._client.messages(task=request.query.get("task"), after=last_event_id)) as messages:
            # Wait for a message before starting the response, so that an error can still set the HTTP status.
            first_message = await anext(messages)
            await response.prepare(request)
            await response.write(_encode_message(first_message))
            # End the stream if no peer is reachable or the browser has disconnected.
            with suppress(RaftchaosError, ConnectionError):
                async for message in messages:
                    await response.write(_encode_message(message))
        return response

    async def _check_origin_and_user(self, request: web.Request) -> None:
        """Raise Forbidden if the request comes from a page of another site, or from another user of this machine."""
        # The empty set allows no host names other than `localhost` and IP addresses.
        check_same_origin(request, frozenset())
        connection = request.transport
        if connection not in self._verified_connections:
            client_address = request.get_extra_info("peername")
            server_address = request.get_extra_info("sockname")
            if connection is None or not await asyncio.to_thread(is_same_user, client_address, server_address):
                message = "this console is only for the user who started it"
                raise Forbidden(message, hint="run `raftchaos console` yourself")
            self._verified_connections.add(connection)
        # When the listener reaches its connection limit, it closes unauthenticated connections first. Mark this one as
        # authenticated, with an empty caller name.
        self._listener.mark_authenticated(request, "")

    def _check_session(self, request: web.Request) -> None:
        if not self._sessions.is_valid(_secret_of(request)):
            raise Unauthenticated("this browser has not signed in through a console link", hint=_NEW_LINK_HINT)


def _secret_of(request: web.Request) -> str:
    return request.headers.get("Authorization", "").removeprefix("Bearer ")


def _encode_message(message: ServerSentEvent) -> bytes:
    """Encode a server-sent event. A message without an event type is a heartbeat."""
    return encode(message) if message.event else heartbeat(message.id)

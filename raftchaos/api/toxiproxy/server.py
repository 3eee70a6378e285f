"""The HTTP server for toxiproxy's API."""

import json
import logging
import secrets
import socket
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, Final

from aiohttp import web

from raftchaos.api.auth import check_same_origin
from raftchaos.api.server import listen_error
from raftchaos.api.toxiproxy.collection import ProxyCollection
from raftchaos.api.toxiproxy.config_file import load_config_file
from raftchaos.api.toxiproxy.definitions import parse_proxies
from raftchaos.api.toxiproxy.errors import Json, listen_error_message, parse_json
from raftchaos.api.toxiproxy.interface import ToxiproxyBackend, UnmanagedFaultBackend
from raftchaos.api.toxiproxy.metrics import CONTENT_TYPE, render_metrics
from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError, RaftchaosError
from raftchaos.common.http_server.bodies import read_body
from raftchaos.common.http_server.server import HttpServer
from raftchaos.common.network.address import is_loopback

log = logging.getLogger(__name__)

VERSION: Final = "2.12.0"
"""The release of toxiproxy whose API this server implements. Clients adapt their requests to this version."""
BROWSER_USER_AGENT_PREFIX: Final = "Mozilla/"
"""The prefix of every browser's `User-Agent` header.

Requests from browsers are rejected, so that a web page cannot control a service on its visitor's machine. A request
from a page that overrides `User-Agent` is still recognized, because it has an `Origin` header.
"""

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


class ToxiproxyServer:
    """The server for toxiproxy's API in one peer. It can be started and stopped only once."""

    def __init__(self, proxies: ToxiproxyBackend, faults: UnmanagedFaultBackend, *, token: str = "") -> None:
        """Create the server. Unless `token` is empty, every request must present it as a bearer token (RFC 6750)."""
        self._token = token
        self._collection = ProxyCollection(proxies, faults)
        self._listener = HttpServer(self._add_request_id)
        self._hosts = {socket.gethostname().lower()}
        self._listener.router.add_routes(self._routes())

    async def load_config(self, path: Path) -> None:
        """Create the proxies of a file that has the format of toxiproxy's option `-config`.

        Raises:
            UsageError: The file cannot be read, or is invalid.
            HostEnvironmentError: A proxy cannot listen at its address.
        """
        await load_config_file(path, self._collection)

    async def start(self, host: str, port: int) -> int:
        """Listen at `host:port` and return the port. Port 0 selects a free one.

        Raises:
            HostEnvironmentError: The server cannot listen at that address.
        """
        try:
            return await self._listener.listen(host, port)
        except OSError as error:
            await self.stop()
            raise listen_error(f"{host}:{port}", "toxiproxy's API", "--toxiproxy-listen", error) from error

    async def stop(self) -> None:
        """Close the port, and give requests in progress a few seconds to finish."""
        await self._listener.close()

    def _routes(self) -> list[web.RouteDef]:
        proxy = "/proxies/{proxy:[^/]+}"
        toxics = proxy + "/toxics"
        toxic = toxics + "/{toxic:[^/]+}"
        return [
            web.get("/version", self._version),
            web.get("/metrics", self._metrics),
            web.post("/reset", self._reset),
            web.post("/populate", self._populate),
            web.get("/proxies", self._list),
            web.post("/proxies", self._create),
            web.get(proxy, self._show),
            web.post(proxy, self._update),
            web.patch(proxy, self._update),
            web.delete(proxy, self._delete),
            web.get(toxics, self._list_toxics),
            web.post(toxics, self._add_toxic),
            web.get(toxic, self._show_toxic),
            web.post(toxic, self._update_toxic),
            web.patch(toxic, self._update_toxic),
            web.delete(toxic, self._delete_toxic),
        ]

    @web.middleware
    async def _add_request_id(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Handle a request and add a request id to its response, as toxiproxy does."""
        response = await self._handle(request, handler)
        response.headers["X-Toxiproxy-Request-Id"] = secrets.token_hex(10)
        return response

    async def _handle(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Reject browsers and wrong tokens, call the handler, and convert its errors to toxiproxy's format."""
        if request.headers.get("User-Agent", "").startswith(BROWSER_USER_AGENT_PREFIX) or "Origin" in request.headers:
            return web.Response(text="User agent not allowed\n", status=403)
        try:
            # Check the Host header, to prevent DNS rebinding, only if the request arrived on a loopback address. For
            # other addresses, the server cannot know all the host names under which clients may reach it.
            local_address, *_ = request.get_extra_info("sockname", ("",))
            if is_loopback(local_address):
                check_same_origin(request, self._hosts)
            if self._token and not _presents_token(request, self._token):
                return _unauthorized_response()
            # When it must drop connections, the listener drops unauthenticated ones first.
            self._listener.mark_authenticated(request, "")
            return await handler(request)
        except RaftchaosError as error:
            return _response_for_error(error)
        except web.HTTPException as error:
            return _error_response(error.reason.lower(), error.status)
        except ConnectionResetError, TimeoutError:
            raise
        except Exception:  # This is a bug. The traceback goes to the log, not to the client.
            log.exception("the request %s %s failed", request.method, request.path)
            return _error_response("the peer failed to handle the request; its log has the details", 500)

    # ---- Handlers

    async def _version(self, request: web.Request) -> web.Response:
        text = json.dumps({"version": VERSION}) + "\n"
        return web.Response(text=text, headers={"Content-Type": "application/json;charset=utf-8"})

    async def _metrics(self, request: web.Request) -> web.Response:
        text = render_metrics(await self._collection.proxies_with_counters())
        return web.Response(body=text.encode(), headers={"Content-Type": CONTENT_TYPE})

    async def _reset(self, request: web.Request) -> web.Response:
        await self._collection.reset()
        return web.Response(status=204)

    async def _populate(self, request: web.Request) -> web.Response:
        populated: list[Json] = []
        try:
            await self._collection.populate(parse_proxies(await _read_json(request)), populated)
        except RaftchaosError as error:
            return _response_for_error(error, proxies=populated or None)
        return _json_response({"proxies": populated}, 201)

    async def _list(self, request: web.Request) -> web.Response:
        return _json_response(self._collection.proxies())

    async def _create(self, request: web.Request) -> web.Response:
        return _json_response(await self._collection.create(await _read_json(request)), 201)

    async def _show(self, request: web.Request) -> web.Response:
        return _json_response(self._collection.proxy(_proxy_name(request)))

    async def _update(self, request: web.Request) -> web.Response:
        return _json_response(await self._collection.update(_proxy_name(request), await _read_json(request)))

    async def _delete(self, request: web.Request) -> web.Response:
        await self._collection.delete(_proxy_name(request))
        return web.Response(status=204)

    async def _list_toxics(self, request: web.Request) -> web.Response:
        return _json_response(self._collection.toxics(_proxy_name(request)))

    async def _add_toxic(self, request: web.Request) -> web.Response:
        return _json_response(await self._collection.add_toxic(_proxy_name(request), await _read_json(request)))

    async def _show_toxic(self, request: web.Request) -> web.Response:
        return _json_response(self._collection.toxic(*_proxy_and_toxic_names(request)))

    async def _update_toxic(self, request: web.Request) -> web.Response:
        return _json_response(
            await self._collection.update_toxic(*_proxy_and_toxic_names(request), await _read_json(request))
        )

    async def _delete_toxic(self, request: web.Request) -> web.Response:
        await self._collection.delete_toxic(*_proxy_and_toxic_names(request))
        return web.Response(status=204)


def _presents_token(request: web.Request, token: str) -> bool:
    scheme, _, credentials = request.headers.get("Authorization", "").partition(" ")
    # A header may hold bytes that are not UTF-8, and `compare_digest` accepts only ASCII in strings.
    presented_token = credentials.strip().encode(errors="surrogateescape")
    return scheme.lower() == "bearer" and secrets.compare_digest(presented_token, token.encode())


def _unauthorized_response() -> web.Response:
    response = _error_response("unauthorized: send the API's token as `Authorization: Bearer TOKEN`", 401)
    response.headers["WWW-Authenticate"] = "Bearer"
    return response


def _proxy_name(request: web.Request) -> str:
    return request.match_info["proxy"]


def _proxy_and_toxic_names(request: web.Request) -> tuple[str, str]:
    return _proxy_name(request), request.match_info["toxic"]


async def _read_json(request: web.Request) -> Any:
    return parse_json(await read_body(request, limits.MAX_DOCUMENT_BYTES))


def _json_response(data: Any, status: int = 200) -> web.Response:
    # Omit spaces, because users' scripts search the response for the exact text `"enabled":true`.
    text = json.dumps(data, separators=(",", ":"))
    return web.Response(body=text.encode(), status=status, content_type="application/json")


def _response_for_error(error: RaftchaosError, **extra_fields: Any) -> web.Response:
    message = listen_error_message(error) if isinstance(error, HostEnvironmentError) else error.message
    return _error_response(message, error.spec.http_status, **extra_fields)


def _error_response(message: str, status: int, **extra_fields: Any) -> web.Response:
    return _json_response({"error": message, "status": status, **extra_fields}, status)

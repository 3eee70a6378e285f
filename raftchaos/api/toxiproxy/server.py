"""The port that serves toxiproxy's API."""

from __future__ import annotations

import json
import logging
import secrets
import socket
from collections.abc import Awaitable, Callable
from typing import Any, Final

from aiohttp import web

from raftchaos import limits
from raftchaos.address import is_loopback
from raftchaos.api.callers import check_site
from raftchaos.api.server import cannot_listen
from raftchaos.api.toxiproxy.collection import Collection
from raftchaos.api.toxiproxy.errors import Json, listen_failed, parse
from raftchaos.api.toxiproxy.metrics import CONTENT_TYPE, exposition
from raftchaos.core.caller_proxies import CallerFaults, CallerProxies
from raftchaos.errors import MachineUnusable, RaftchaosError
from raftchaos.http_server.bodies import data_of
from raftchaos.http_server.port import HttpPort

log = logging.getLogger(__name__)

VERSION: Final = "2.12.0"
"""The release of toxiproxy whose API this is: by it clients choose what they send."""
BROWSER: Final = "Mozilla/"
"""How the User-Agent of every browser begins: a page must not command a service on the machine of who reads it. The
header `Origin` tells of a page that says it is something else."""

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


class ToxiproxyServer:
    """Answers toxiproxy's API for one peer. `start` once, `stop` once."""

    def __init__(self, proxies: CallerProxies, faults: CallerFaults) -> None:
        self._collection = Collection(proxies, faults)
        self._port = HttpPort(self._answered)
        self._hosts = {socket.gethostname().lower()}
        self._port.router.add_routes(self._routes())

    async def start(self, host: str, port: int) -> int:
        """Listen at `host:port` (0: any free port); returns the port. Raises MachineUnusable."""
        try:
            return await self._port.listen(host, port)
        except OSError as error:
            await self.stop()
            raise cannot_listen(f"{host}:{port}", "toxiproxy's API", "--toxiproxy-listen", error) from error

    async def stop(self) -> None:
        """Close the port; answers in progress may finish within seconds."""
        await self._port.close()

    def _routes(self) -> list[web.RouteDef]:
        one = "/proxies/{proxy:[^/]+}"
        toxics = one + "/toxics"
        toxic = toxics + "/{toxic:[^/]+}"
        return [
            web.get("/version", self._version),
            web.get("/metrics", self._metrics),
            web.post("/reset", self._reset),
            web.post("/populate", self._populate),
            web.get("/proxies", self._list),
            web.post("/proxies", self._create),
            web.get(one, self._show),
            web.post(one, self._update),
            web.patch(one, self._update),
            web.delete(one, self._delete),
            web.get(toxics, self._list_toxics),
            web.post(toxics, self._add_toxic),
            web.get(toxic, self._show_toxic),
            web.post(toxic, self._update_toxic),
            web.patch(toxic, self._update_toxic),
            web.delete(toxic, self._delete_toxic),
        ]

    @web.middleware
    async def _answered(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Adds the id of the request, as toxiproxy does."""
        answer = await self._answer(request, handler)
        answer.headers["X-Toxiproxy-Request-Id"] = secrets.token_hex(10)
        return answer

    async def _answer(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Refuses browsers, and answers errors of handlers in toxiproxy's form."""
        if request.headers.get("User-Agent", "").startswith(BROWSER) or "Origin" in request.headers:
            return web.Response(text="User agent not allowed\n", status=403)
        try:
            if is_loopback(
                request.get_extra_info("sockname", ("",))[0]
            ):  # elsewhere it has names that it does not know
                check_site(request, self._hosts)
            self._port.remember(request, "")  # there are no credentials: any sender counts as a caller
            return await handler(request)
        except RaftchaosError as error:
            return _refusal(error)
        except web.HTTPException as error:
            return _error(error.reason.lower(), error.status)
        except (ConnectionResetError, TimeoutError):
            raise
        except Exception:  # a defect: it is logged with its traceback, and the caller gets no internal details
            log.exception("the answer to %s %s failed", request.method, request.path)
            return _error("the peer failed to answer; its log has the details", 500)

    # ---- handlers

    async def _version(self, request: web.Request) -> web.Response:
        text = json.dumps({"version": VERSION}) + "\n"
        return web.Response(text=text, headers={"Content-Type": "application/json;charset=utf-8"})

    async def _metrics(self, request: web.Request) -> web.Response:
        text = exposition(await self._collection.counted())
        return web.Response(body=text.encode(), headers={"Content-Type": CONTENT_TYPE})

    async def _reset(self, request: web.Request) -> web.Response:
        await self._collection.reset()
        return web.Response(status=204)

    async def _populate(self, request: web.Request) -> web.Response:
        made: list[Json] = []
        try:
            await self._collection.populate(await _body(request), made)
        except RaftchaosError as error:
            return _refusal(error, proxies=made or None)
        return _json({"proxies": made}, 201)

    async def _list(self, request: web.Request) -> web.Response:
        return _json(self._collection.proxies())

    async def _create(self, request: web.Request) -> web.Response:
        return _json(await self._collection.create(await _body(request)), 201)

    async def _show(self, request: web.Request) -> web.Response:
        return _json(self._collection.proxy(_proxy(request)))

    async def _update(self, request: web.Request) -> web.Response:
        return _json(await self._collection.update(_proxy(request), await _body(request)))

    async def _delete(self, request: web.Request) -> web.Response:
        await self._collection.delete(_proxy(request))
        return web.Response(status=204)

    async def _list_toxics(self, request: web.Request) -> web.Response:
        return _json(self._collection.toxics(_proxy(request)))

    async def _add_toxic(self, request: web.Request) -> web.Response:
        return _json(await self._collection.add_toxic(_proxy(request), await _body(request)))

    async def _show_toxic(self, request: web.Request) -> web.Response:
        return _json(self._collection.toxic(*_toxic(request)))

    async def _update_toxic(self, request: web.Request) -> web.Response:
        return _json(await self._collection.update_toxic(*_toxic(request), await _body(request)))

    async def _delete_toxic(self, request: web.Request) -> web.Response:
        await self._collection.delete_toxic(*_toxic(request))
        return web.Response(status=204)


def _proxy(request: web.Request) -> str:
    """The proxy in the path."""
    return request.match_info["proxy"]


def _toxic(request: web.Request) -> tuple[str, str]:
    """The proxy and the toxic in the path."""
    return _proxy(request), request.match_info["toxic"]


async def _body(request: web.Request) -> Any:
    return parse(await data_of(request, limits.DOCUMENT))


def _json(data: Any, status: int = 200) -> web.Response:
    text = json.dumps(data, separators=(",", ":"))  # without spaces, as people search for "enabled":true
    return web.Response(body=text.encode(), status=status, content_type="application/json")


def _refusal(error: RaftchaosError, **more: Any) -> web.Response:
    message = listen_failed(error) if isinstance(error, MachineUnusable) else error.message
    return _error(message, error.spec.http_status, **more)


def _error(message: str, status: int, **more: Any) -> web.Response:
    return _json({"error": message, "status": status, **more}, status)

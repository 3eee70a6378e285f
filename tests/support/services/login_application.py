"""A web application with a form login, a token login, sessions and a cart, whose session store a test can break."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, Final

from aiohttp import web
from aiohttp.test_utils import TestServer

PASSWORD: Final = 'c0rrect "horse" & battery'
CSRF_TOKEN: Final = "x+y/z&<9f3a>="
FORM_LOGIN: Final[list[dict[str, Any]]] = [
    {"path": "/login", "capture": {"csrf": {"formField": "_csrf"}}},
    {"path": "/login", "method": "POST", "form": {"_csrf": "${csrf}", "password": {"valueFrom": "password"}}},
]
TOKEN_LOGIN: Final[list[dict[str, Any]]] = [
    {
        "path": "/api/login",
        "method": "POST",
        "body": {"device": None, "user": {"password": {"valueFrom": "password"}}},
        "capture": {"token": {"jsonPath": "$.token"}},
    }
]


class LoginApplication:
    """The state of the application."""

    def __init__(self) -> None:
        self.url = ""
        self.password = PASSWORD
        self.sessions: set[str] = set()
        self.login_attempts = 0
        self.login_seconds = 0.0
        self.is_store_down = False
        """Whether sessions can neither be read nor created. Users then appear to be logged out."""
        self.is_login_down = False
        self.login_refusal: web.HTTPException | None = None
        """The response to the next login, if that is to be refused."""
        self.notes: list[str] = []
        self.carts: list[str] = []

    async def _create_session(self, password: object) -> str:
        self.login_attempts += 1
        await asyncio.sleep(self.login_seconds)
        if (refusal := self.login_refusal) is not None:
            self.login_refusal = None
            raise refusal
        if self.is_store_down or self.is_login_down:
            raise web.HTTPInternalServerError
        if password != self.password:
            raise web.HTTPForbidden
        session = secrets.token_hex(40)
        self.sessions.add(session)
        return session

    async def handle(self, request: web.Request) -> web.Response:
        match request.method, request.path:
            case "GET", "/login":
                page = '<meta name="x"><input value="x+y/z&amp;<9f3a>=" type=hidden name=_csrf>'
                return web.Response(text=page, content_type="text/html", headers={"Set-Cookie": "csrf=1; Path=/"})
            case "POST", "/login":
                form = await request.post()
                if form["_csrf"] != CSRF_TOKEN or "csrf" not in request.cookies:
                    raise web.HTTPBadRequest
                cookie = f"session={await self._create_session(form['password'])}; Path=/; HttpOnly"
                return web.Response(status=302, headers={"Location": "/", "Set-Cookie": cookie})
            case "POST", "/api/login":
                if request.content_type != "application/json" or "Authorization" in request.headers:
                    raise web.HTTPBadRequest
                body = await request.json()
                return web.json_response({"token": await self._create_session(body["user"]["password"])})
        session = request.cookies.get("session") or request.headers.get("Authorization", "").removeprefix("Bearer ")
        if session in self.sessions and not self.is_store_down:
            return await self._serve_user(request, session)
        if request.path.startswith("/api"):
            return web.Response(status=401)
        return web.Response(status=302, headers={"Location": "/login", "Set-Cookie": "session=; Max-Age=0; Path=/"})

    async def _serve_user(self, request: web.Request, session: str) -> web.Response:
        match request.method, request.path:
            case "POST", "/cart":
                self.carts.append(request.cookies.get("cart", ""))
                return web.json_response({"id": "a&b=c/d"}, status=201, headers={"Set-Cookie": "cart=full; Path=/"})
            case "GET", "/checkout":
                is_complete = dict(request.query) == {"cart": "a&b=c/d"} and request.cookies.get("cart") == "full"
                return web.Response(text="paid", status=200 if is_complete else 400)
            case "POST", "/notes":
                self.notes.append(str((await request.post())["text"]))
                return web.Response(status=303, headers={"Location": "/notes"})
            case "GET", "/notes" if request.query.get("cart", "a&b=c/d") != "a&b=c/d":
                return web.Response(status=400)
            case "GET", "/notes":
                return web.Response(text="\n".join(["notes", *self.notes]))
            case "GET", "/hang":
                await asyncio.Event().wait()
        return web.Response(text=f"your session is {session}")


@contextlib.asynccontextmanager
async def login_application(secret_dir: Path) -> AsyncIterator[LoginApplication]:
    """Serve the application on loopback, and store its password in a peer's secret directory."""
    application = LoginApplication()
    routes = web.Application()
    routes.router.add_route("*", "/{path:.*}", application.handle)
    async with TestServer(routes, host="127.0.0.1") as server:
        address = f"127.0.0.1:{server.port}"
        application.url = f"http://{address}"
        (secret_dir / address).mkdir()
        (secret_dir / address / "password").write_text(f"{PASSWORD}\n")
        yield application

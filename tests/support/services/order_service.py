"""A small web application behind a login, with the conventions of common frameworks.

| request | behavior |
|---|---|
| `/login` | an HTML form with a CSRF token, which must match a cookie; a wrong password shows the form again |
| `/orders` | needs the session cookie, and otherwise redirects to `/login`; POST also needs the session's CSRF token |
| `/api/login` | the same form, which returns a token in JSON |
| `/api/orders` | needs that token as `Authorization: Token …`, and otherwise returns 401 |
| `/admin` | needs Basic authentication |
| `/status` | needs Basic authentication too, but returns 403 instead of asking for it |
| `/health` | needs no login |
| `/` | redirects to `/orders` |
"""

from __future__ import annotations

import base64
import contextlib
import http.client
import json
import secrets
import threading
from collections.abc import Iterator
from http.cookies import SimpleCookie
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

USER = "alice"
PASSWORD = "correct horse & battery"
API_TOKEN = "static-0123456789abcdef"
"""A token that is valid without a login."""

_LOGIN_PAGE = """<!doctype html>
<form action="/search"><input name="q"></form>
<form method="post">
  <input type="hidden" name="_csrf" value="{csrf}"><input type="hidden" name="next" value="/orders">
  <input name="name"><input type="password" name="code"><input type="checkbox" name="remember">
  <button name="action" value="login">Log in</button><button name="action" value="cancel">Cancel</button>
</form>"""


class OrderService(ThreadingHTTPServer):
    """The application's server."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.dependency: str | None = None
        """The HOST:PORT of an HTTP server that every page behind the login calls."""
        self.sessions: set[str] = set()
        self.tokens = {API_TOKEN}
        self.order_count = 0


class _Handler(BaseHTTPRequestHandler):
    server: OrderService

    def do_GET(self) -> None:
        path = urlsplit(self.path).path
        authorization = self.headers.get("Authorization", "")
        has_password = authorization == "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
        if path == "/":
            self._respond(302, Location="/orders")
        elif path in ("/login", "/api/login"):
            self._show_login_form()
        elif path == "/orders" and self._cookie("session") not in self.server.sessions:
            self._respond(302, Location="/login?next=/orders")
        elif path == "/api/orders" and authorization.removeprefix("Token ") not in self.server.tokens:
            self._respond(401)
        elif path == "/admin" and not has_password:
            self._respond(401, **{"WWW-Authenticate": 'Basic realm="admin"'})
        elif path == "/status" and not has_password:
            self._respond(403)
        elif path in ("/orders", "/api/orders", "/admin", "/status", "/health"):
            page = f'<form method="post"><input type="hidden" name="_csrf" value="{self._cookie("csrf")}"></form>'
            self._respond(200 if self._call_dependency() else 503, page)
        else:
            self._respond(404)

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        form = dict(parse_qsl(body))
        if not self._cookie("csrf") or form.get("_csrf") != self._cookie("csrf"):
            self._respond(403)
        elif self.path == "/orders" and self._cookie("session") in self.server.sessions:
            self.server.order_count += 1
            self._respond(303, Location="/orders")
        elif (form.get("name"), form.get("code")) != (USER, PASSWORD):
            self._show_login_form()
        elif self.path == "/api/login":
            self._respond_with_token()
        else:
            session = secrets.token_hex()
            self.server.sessions.add(session)
            self._respond(302, Location="/orders", **{"Set-Cookie": f"session={session}; Path=/; HttpOnly"})

    def _respond_with_token(self) -> None:
        token = secrets.token_hex()
        self.server.tokens.add(token)
        self._respond(200, json.dumps({"refresh_token": secrets.token_hex(), "data": {"auth-token": token}}))

    def _show_login_form(self) -> None:
        csrf = secrets.token_hex()
        self._respond(200, _LOGIN_PAGE.format(csrf=csrf), **{"Set-Cookie": f"csrf={csrf}; Path=/"})

    def _call_dependency(self) -> bool:
        if self.server.dependency is None:
            return True
        with contextlib.closing(http.client.HTTPConnection(self.server.dependency, timeout=5)) as connection:
            try:
                connection.request("GET", "/")
                connection.getresponse().read()
            except (OSError, http.client.HTTPException):
                return False
        return True

    def _cookie(self, name: str) -> str:
        cookies = SimpleCookie(self.headers.get("Cookie", ""))
        return cookies[name].value if name in cookies else ""

    def _respond(self, status: int, body: str = "", **headers: str) -> None:
        content_type = "application/json" if body.startswith("{") else "text/html"
        self.send_response(status)
        for name, value in {"Content-Type": content_type, "Content-Length": str(len(body)), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_: object) -> None:
        """Keep the output of tests free of requests."""


@contextlib.contextmanager
def order_service() -> Iterator[OrderService]:
    """Run the application in a thread."""
    with OrderService() as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()

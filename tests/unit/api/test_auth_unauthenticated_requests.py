"""Tests that no route of any HTTP server reads a request's body before refusing an unauthenticated caller."""

import asyncio
import re
import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from raftchaos.api.console.server import ConsoleServer
from raftchaos.client.api_client import Client
from raftchaos.client.endpoints import Credentials
from raftchaos.common.http_server.bodies import HTTP_BODY_TIMEOUT
from raftchaos.common.http_server.server import HttpServer
from raftchaos.common.system.clock import SystemClock
from raftchaos.operator.admission import AdmissionWebhook
from raftchaos.operator.authorization import ExperimentAuthorizer
from raftchaos.operator.log_dedup import DeduplicatingErrorLog
from raftchaos.operator.metrics import OperatorMetrics
from raftchaos.operator.policy import OperatorPolicy
from raftchaos.operator.server import serve_https
from raftchaos.operator.webhook_config import WebhookRegistrar
from tests.support.api.secured_peer import secured_peer
from tests.support.toxiproxy_api import ToxiproxyApiDriver
from tests.support.webhook_registry import FakeWebhookRegistry

LOGIN_ROUTES = {"POST /api/v1/join", "POST /api/v1/session"}
SIGN_OUT_ROUTE = "DELETE /api/v1/session"
"""It ends only the session whose secret it is given, and succeeds if there is none."""
PUBLIC_PATHS = {"/healthz", "/readyz", "/metrics", "/", "/console/{file}"}


@pytest.fixture(params=["peer", "console", "toxiproxy", "operator"])
async def door(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[tuple[HttpServer, int, bool, str]]:
    """A server, its port, whether it uses TLS, and the `Host` header of an unauthorized caller."""
    servers = []
    listen = HttpServer.listen

    async def recording_listen(self: HttpServer, host: str, port: int, tls: ssl.SSLContext | None = None) -> int:
        bound_port = await listen(self, host, port, tls)
        servers.append((self, bound_port, tls is not None))
        return bound_port

    monkeypatch.setattr(HttpServer, "listen", recording_listen)
    async with AsyncExitStack() as stack:
        if request.param == "toxiproxy":
            api = ToxiproxyApiDriver(tmp_path)
            await api.server.start("127.0.0.1", 0)
            stack.push_async_callback(api.server.stop)
        elif request.param == "operator":
            server = FakeWebhookRegistry()
            clock = SystemClock()
            registration = WebhookRegistrar(server, clock, DeduplicatingErrorLog(), None)
            await registration.refresh()
            admission = AdmissionWebhook(server, OperatorPolicy(), ExperimentAuthorizer(server, []), clock)
            await stack.enter_async_context(
                serve_https("127.0.0.1:0", registration, admission, OperatorMetrics(), lambda: True)
            )
        else:
            peer = await stack.enter_async_context(secured_peer(tmp_path))
            if request.param == "console":
                client = await stack.enter_async_context(Client(credentials=Credentials(socket=peer.socket)))
                await stack.enter_async_context(ConsoleServer(client).serving("127.0.0.1", 0))
        yield (
            *servers[-1],
            "stranger.example" if request.param == "toxiproxy" else "localhost",
        )  # The toxiproxy API has no authentication.


async def test_an_unauthenticated_request_is_refused_before_its_body_is_read(
    door: tuple[HttpServer, int, bool, str],
) -> None:
    """The body is never sent, so a route that reads it hangs. Login routes must at least not decompress it."""
    server, port, tls, host = door
    client_context = ssl.create_default_context()
    client_context.check_hostname = False
    client_context.verify_mode = ssl.CERT_NONE
    routes = [(route.method, route.resource.canonical) for route in server.router.routes() if route.resource]
    assert routes
    for method, path in routes:
        route_line = f"{'POST' if method == '*' else method} {re.sub('{.*?}', 'x', path)}"
        headers = f"Host: {host}\r\nContent-Type: application/json\r\nContent-Length: 9999"
        if route_line in LOGIN_ROUTES:
            headers += "\r\nContent-Encoding: gzip"
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=client_context if tls else None)
        writer.write(f"{route_line} HTTP/1.1\r\n{headers}\r\n\r\n".encode())
        async with asyncio.timeout(HTTP_BODY_TIMEOUT / 2):
            status = int((await reader.readline()).split()[1])
        writer.transport.abort()
        refused = (400,) if route_line in LOGIN_ROUTES else (401, 403, 429)
        is_public = route_line == SIGN_OUT_ROUTE or (method == "GET" and path in PUBLIC_PATHS)
        assert status in refused or is_public, (route_line, status)

"""Each port that speaks HTTP, and all of its routes: nothing that a stranger sends is read before he is refused."""

from __future__ import annotations

import asyncio
import re
import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from raftchaos import limits
from raftchaos.client import Client, Credentials
from raftchaos.clock import SystemClock
from raftchaos.console.server import ConsoleServer
from raftchaos.http_server.server import HttpServer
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

PROVING = {"POST /api/v1/join", "POST /api/v1/session"}
OPEN = {"/healthz", "/readyz", "/metrics", "/", "/console/{file}"}


@pytest.fixture(params=["peer", "console", "toxiproxy", "operator"])
async def door(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[tuple[HttpServer, int, bool, str]]:
    """A port, its number, whether it speaks TLS, and how a stranger calls it."""
    opened = []
    listen = HttpServer.listen

    async def noted(self: HttpServer, host: str, port: int, tls: ssl.SSLContext | None = None) -> int:
        number = await listen(self, host, port, tls)
        opened.append((self, number, tls is not None))
        return number

    monkeypatch.setattr(HttpServer, "listen", noted)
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
            *opened[-1],
            "stranger.example" if request.param == "toxiproxy" else "localhost",
        )  # there nobody has a name


async def test_no_body_of_a_stranger_is_read_before_he_is_refused(door: tuple[HttpServer, int, bool, str]) -> None:
    """It does not come, so whoever reads it waits. Where strangers say who they are, it is at least not expanded."""
    port, number, tls, host = door
    trusting = ssl.create_default_context()
    trusting.check_hostname = False
    trusting.verify_mode = ssl.CERT_NONE
    routes = [(route.method, route.resource.canonical) for route in port.router.routes() if route.resource]
    assert routes
    for method, path in routes:
        asked = f"{'POST' if method == '*' else method} {re.sub('{.*?}', 'x', path)}"
        told = f"Host: {host}\r\nContent-Type: application/json\r\nContent-Length: 9999"
        if asked in PROVING:
            told += "\r\nContent-Encoding: gzip"
        reader, writer = await asyncio.open_connection("127.0.0.1", number, ssl=trusting if tls else None)
        writer.write(f"{asked} HTTP/1.1\r\n{told}\r\n\r\n".encode())
        async with asyncio.timeout(limits.HTTP_BODY_TIMEOUT / 2):
            status = int((await reader.readline()).split()[1])
        writer.transport.abort()
        refused = (400,) if asked in PROVING else (401, 403, 429)
        assert status in refused or (method == "GET" and path in OPEN), (asked, status)

"""Tests of `raftchaos console`: access control, and the requests that it forwards to the peer."""

import asyncio
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import aiohttp
import pytest

from raftchaos.api.console.server import ConsoleServer
from raftchaos.api.console.sessions import LINK_LIFETIME_SECONDS, Sessions, is_same_user
from raftchaos.api.handlers.console import STATIC_DIRECTORY
from raftchaos.client.api_client import Client
from raftchaos.client.endpoints import Credentials
from raftchaos.cluster.state_machine import commands
from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.network.http_client import http_session
from tests.support.api.secured_peer import SecuredPeer, secured_peer

API = "/api/v1"


@dataclass
class RunningConsole:
    """A console of a peer, and a browser that has not signed in."""

    peer: SecuredPeer
    server: ConsoleServer
    browser: aiohttp.ClientSession

    async def sign_in(self, link: str = "") -> int:
        secret = (link or self.server.link()).partition("#link=")[2]
        async with self.browser.post(f"{API}/session", json={"link": secret}) as response:
            assert "Set-Cookie" not in response.headers
            if response.status == 200:
                self.browser.headers["Authorization"] = f"Bearer {(await response.json())['secret']}"
            return response.status


@pytest.fixture
async def console(tmp_path: Path) -> AsyncIterator[RunningConsole]:
    async with secured_peer(tmp_path) as peer:
        client = Client([peer.address], timeout=1.0, credentials=Credentials(socket=peer.socket))
        server = ConsoleServer(client)
        async with (
            client,
            server.serving("127.0.0.1", 0),
            http_session(f"http://{server.address}") as browser,
        ):
            yield RunningConsole(peer, server, browser)


async def test_a_link_opens_the_console_once(console: RunningConsole) -> None:
    async with console.browser.get("/") as response:
        assert await response.read() == (STATIC_DIRECTORY / "index.html").read_bytes()
        assert "frame-ancestors 'none'" in response.headers["Content-Security-Policy"]
    for path in (f"{API}/session", f"{API}/status", f"{API}/events", "/metrics", f"{API}/tasks/t/page"):
        async with console.browser.get(path) as response:
            assert response.status == 401, path
    link = console.server.link()
    assert await console.sign_in(link) == 200
    async with console.browser.get(f"{API}/session") as response:
        session = await response.json()
        assert (session["role"], session["node"]) == ("admin", console.peer.peer.name)
    del console.browser.headers["Authorization"]
    assert await console.sign_in(link) == 401, "the link has already been used"
    assert await console.sign_in("#link=guess") == 401
    async with console.browser.get(f"{API}/status") as response:
        assert response.status == 401


async def test_signing_out_ends_only_that_session_and_its_stream(console: RunningConsole) -> None:
    await console.sign_in()
    other_session = dict(console.browser.headers)
    await console.sign_in()
    async with console.browser.get(f"{API}/events") as stream:
        await stream.content.readany()
        async with console.browser.delete(f"{API}/session") as response:
            assert response.status == 200
        with pytest.raises(aiohttp.ClientPayloadError):
            await asyncio.wait_for(stream.read(), 10)
    async with console.browser.get(f"{API}/session") as response:
        assert response.status == 401
    async with console.browser.get(f"{API}/session", headers=other_session) as response:
        assert response.status == 200


def test_a_link_expires_and_a_session_secret_does_not() -> None:
    now = 0.0
    sessions = Sessions(lambda: now)
    expiring_link = sessions.create_link()
    redeemed_link = sessions.create_link()
    secret = sessions.redeem_link(redeemed_link)
    assert secret is not None
    now = LINK_LIFETIME_SECONDS + 1
    assert sessions.redeem_link(expiring_link) is None
    assert sessions.is_valid(secret)
    assert not sessions.is_valid("")
    assert not sessions.is_valid("é")


async def test_responses_and_errors_of_the_peer_are_relayed_unchanged(console: RunningConsole) -> None:
    await console.sign_in()
    async with console.browser.post(f"{API}/halt", json={"reason": "x"}) as response:
        assert response.status == 200
    assert [halt.reason for halt in console.peer.peer.state.halts.values()] == ["x"]
    async with console.browser.get(f"{API}/tasks?limit=none") as response:
        assert response.status == 400
        assert response.content_type == "application/problem+json"
        assert "limit='none'" in (await response.json(content_type=None))["detail"]
    async with console.browser.post(f"{API}/tokens", json={"name": "ci", "role": "viewer"}) as response:
        assert response.status == 201
    async with console.browser.get(f"{API}/tasks/none/page") as response:
        assert response.status == 404


async def test_events_come_as_they_happen(console: RunningConsole) -> None:
    await console.sign_in()
    async with console.browser.get(f"{API}/events") as response, asyncio.timeout(10):
        assert response.content_type == "text/event-stream"
        console.peer.peer.write(commands.DrainNode("node-2", True))
        lines = []
        while not lines or not lines[-1].startswith(b"data:"):
            lines.append(await response.content.readline())
    assert b"node-2" in lines[-1]
    event_id = next(line for line in reversed(lines) if line.startswith(b"id:"))[3:].strip().decode()
    assert event_id.startswith(f"{console.peer.peer.applied_index}-")


async def test_an_unreachable_peer_is_reported(console: RunningConsole) -> None:
    await console.sign_in()
    await console.peer.server.stop()
    async with console.browser.get(f"{API}/status") as response:
        assert response.status == 503
        assert (await response.json(content_type=None))["code"] == "unreachable"
    async with console.browser.get("/") as response:
        assert response.status == 200


# ---- refused callers


async def test_a_page_of_another_site_is_refused(console: RunningConsole) -> None:
    await console.sign_in()
    for headers in (
        {"Origin": "https://evil.example"},
        {"Origin": "http://127.0.0.1:1"},
        {"Host": "evil.example"},
    ):
        async with console.browser.post(f"{API}/halt", json={}, headers=headers) as response:
            assert response.status == 403
    assert not console.peer.peer.state.halts
    async with console.browser.get("/", headers={"Host": "evil.example"}) as response:
        assert response.status == 403


@pytest.mark.root
async def test_another_local_user_is_refused_even_with_the_link(console: RunningConsole) -> None:
    link = console.server.link()
    # The child changes its user after its imports, because other users may be unable to read this Python.
    code = (
        "import encodings.idna, http.client, os, sys\n"
        "os.setuid(int(sys.argv[3]))\n"
        "connection = http.client.HTTPConnection(sys.argv[1])\n"
        "connection.request('POST', '/api/v1/session', sys.argv[2], {'Content-Type': 'application/json'})\n"
        "print(connection.getresponse().status)"
    )
    body = f'{{"link": "{link.partition("#link=")[2]}"}}'
    for user, status in ((65534, 403), (0, 200)):
        result = await asyncio.to_thread(
            subprocess.run,
            [sys.executable, "-c", code, console.server.address, body, str(user)],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
            cwd="/",
        )
        assert result.stdout.strip() == str(status), result.stderr


def test_a_closed_connection_belongs_to_no_user() -> None:
    """The kernel lists a closed connection as root's, regardless of its former owner."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client = socket.create_connection(listener.getsockname())
        server, _ = listener.accept()
        with client, server:
            addresses = client.getsockname(), server.getsockname()
            assert is_same_user(*addresses)
            client.close()
            assert not is_same_user(*addresses)


async def test_a_connection_flood_does_not_end_the_streams_of_the_user(
    console: RunningConsole, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.common.http_server.server.MAX_HTTP_CONNECTIONS", 8)
    await console.sign_in()
    host, _, port = console.server.address.rpartition(":")
    async with console.browser.get(f"{API}/events") as response, asyncio.timeout(30):
        flood_connections = [await asyncio.open_connection(host, int(port)) for _ in range(24)]
        console.peer.peer.write(commands.DrainNode("node-2", True))
        while b"node-2" not in (line := await response.content.readline()):
            assert line, "the stream has ended"
    for _, writer in flood_connections:
        writer.transport.abort()


async def test_a_port_in_use_is_reported(console: RunningConsole) -> None:
    host, _, port = console.server.address.rpartition(":")
    with pytest.raises(HostEnvironmentError, match="another program listens there"):
        async with ConsoleServer(Client()).serving(host, int(port)):
            pass

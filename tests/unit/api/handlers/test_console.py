"""Tests of how a peer serves the console's page, and of the browser requests that it refuses."""

from collections.abc import AsyncIterator

import aiohttp
import pytest
from yarl import URL

from raftchaos.api.handlers.console import STATIC_DIRECTORY
from raftchaos.cluster.state_machine import commands
from raftchaos.common.identity.tls import client_context
from raftchaos.common.network.http_client import http_session
from tests.support.api.secured_peer import SecuredPeer, bearer_header

API = "/api/v1"


@pytest.fixture
async def browser(secured: SecuredPeer) -> AsyncIterator[aiohttp.ClientSession]:
    connector = aiohttp.TCPConnector(ssl=client_context(secured.authorities))
    async with http_session(f"https://{secured.address}", connector=connector) as session:
        yield session


# ---- the page


async def test_the_page_is_public_and_cannot_be_framed(browser: aiohttp.ClientSession) -> None:
    async with browser.get("/") as response:
        assert response.status == 200
        assert response.content_type == "text/html"
        policy = response.headers["Content-Security-Policy"]
        assert "frame-ancestors 'none'" in policy
        assert "default-src 'none'" in policy
        assert "unsafe" not in policy
        assert response.headers["X-Content-Type-Options"] == "nosniff"
        assert await response.read() == (STATIC_DIRECTORY / "index.html").read_bytes()
        assert response.headers["Content-Encoding"] == "gzip"
        etag = response.headers["ETag"]
    async with browser.get("/", headers={"Accept-Encoding": "identity"}) as response:
        assert "Content-Encoding" not in response.headers
        assert await response.read() == (STATIC_DIRECTORY / "index.html").read_bytes()
    async with browser.get("/", headers={"If-None-Match": etag}) as response:
        assert response.status == 304


@pytest.mark.parametrize(
    "name", ["none.js", "..%2Findex.html", "%2Fetc%2Fpasswd", "..%2F__init__.py", "%2e%2e%2f%2e%2e%2fsetup.cfg", "%00"]
)
async def test_only_files_of_the_page_are_served(browser: aiohttp.ClientSession, name: str) -> None:
    async with browser.get(URL(f"/console/{name}", encoded=True)) as response:
        assert response.status == 404


# ---- signing in


async def test_the_page_authenticates_with_a_bearer_token_and_not_a_cookie(
    secured: SecuredPeer, browser: aiohttp.ClientSession
) -> None:
    async with browser.get(f"{API}/session") as response:
        assert response.status == 401
    token = secured.token("operator")
    async with browser.get(f"{API}/session", headers=bearer_header(token)) as response:
        assert "Set-Cookie" not in response.headers
        session = await response.json()
        assert (session["name"], session["role"], session["node"]) == ("operator", "operator", secured.peer.name)
        assert session["expiresMs"] > 0
    async with browser.get(f"{API}/status", headers={"Cookie": f"__Host-raftchaos={token}"}) as response:
        assert response.status == 401
    secured.peer.write(commands.RevokeToken("operator"))
    async with browser.get(f"{API}/session", headers=bearer_header(token)) as response:
        assert response.status == 401


async def test_a_page_of_another_site_is_refused(secured: SecuredPeer, browser: aiohttp.ClientSession) -> None:
    admin = bearer_header(secured.token("admin"))
    for origin in ("https://evil.example", "null", "https://127.0.0.1:1"):
        for method, path in (("POST", "/halt"), ("GET", "/status"), ("GET", "/session")):
            headers = {**admin, "Origin": origin}
            body = {} if method == "POST" else None
            async with browser.request(method, API + path, json=body, headers=headers) as response:
                assert response.status == 403
    async with browser.get("/", headers={"Host": "evil.example"}) as response:  # DNS rebinding
        assert response.status == 403

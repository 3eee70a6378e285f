"""Tests of access control: roles, tokens, certificates, the local user's socket and cross-site requests."""

import asyncio
import base64
import contextlib
import getpass
import logging
import os
import stat
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from raftchaos.api import auth
from raftchaos.api.auth import ListenerPolicy
from raftchaos.api.requests import MAX_ANONYMOUS_BODY_BYTES
from raftchaos.api.routes import ROUTES
from raftchaos.api.server import ApiServer
from raftchaos.client.api_client import Client
from raftchaos.client.endpoints import Credentials
from raftchaos.cluster.state_machine import commands
from raftchaos.common import limits
from raftchaos.common.errors import Forbidden, Refused, TooManyFailures, Unauthenticated, Unreachable, UsageError
from raftchaos.common.http_server.fair_queue import CpuBudget
from raftchaos.common.identity.certificates import CertificateAuthority
from raftchaos.common.identity.roles import ASSIGNABLE_ROLES, Role
from raftchaos.common.identity.subjects import PEER, Subject
from raftchaos.common.identity.tls import client_context
from raftchaos.common.identity.tokens import new_api_token, new_join_token
from raftchaos.common.network.http_client import http_session
from raftchaos.common.system.clock import SystemClock
from tests.support.api.secured_peer import SecuredPeer, bearer_header
from tests.support.fakes.fake_peer import DIRECTORY
from tests.support.tls.cluster_certificates import CLUSTER, peer_files

API = "/api/v1"


async def test_all_readers_share_one_cpu_budget(secured: SecuredPeer, monkeypatch: pytest.MonkeyPatch) -> None:
    charged_callers = []
    original_run = CpuBudget.run
    monkeypatch.setattr(
        CpuBudget,
        "run",
        lambda budget, caller, handler: charged_callers.append(caller) or original_run(budget, caller, handler),
    )
    server = ApiServer(secured.peer, SystemClock())
    address = await server.start("127.0.0.1", 0, ListenerPolicy(metrics_allow=("127.0.0.0/8",)))
    async with http_session(f"http://{address}") as session:
        for path in ("/healthz", "/metrics", "/"):
            assert (await session.get(path)).status == 200
        for role in ("viewer", "operator"):
            assert (await session.get("/metrics", headers=bearer_header(secured.token(role)))).status == 200
    await server.stop()
    peer_chain = peer_files(secured.folder / "peer", secured.authority, "node-2", directory=DIRECTORY)[1]
    for method, path in (("GET", "proxies"), ("POST", "halt")):
        assert (await secured.ask(method, f"{API}/{path}", chain=peer_chain))[0] == 200
    assert [caller.rpartition(" ")[2] for caller in charged_callers] == [
        "127.0.0.1",
        "127.0.0.1",
        "viewer",
        "node-2",
    ], "a peer forwards the requests of other callers, so its reads are charged too"


async def test_a_preview_for_a_viewer_inspects_no_machine(
    secured: SecuredPeer, document: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    inspections: list[str] = []
    for name in ("resolve_pods", "check_targets", "preview_metrics"):
        original = getattr(secured.peer, name)
        monkeypatch.setattr(
            secured.peer, name, lambda *args, name=name, original=original: inspections.append(name) or original(*args)
        )
    pod_document = {
        **document,
        "spec": {**document["spec"], "targetPods": {"namespace": "shop", "selector": {"app": "web"}}},
    }
    outcomes = []
    for caller in (bearer_header(secured.token("viewer")), bearer_header(secured.token("operator"))):
        for experiment in (document, pod_document):
            status, answer = await secured.ask(
                "POST", f"{API}/tasks/preview", headers=caller, json={"document": experiment}
            )
            outcomes.append((status, answer["accepted"], answer.get("checkedByNodes", False), len(inspections)))
    assert outcomes == [(200, True, False, 0), (200, False, False, 0), (200, True, True, 3), (200, False, False, 4)]


def fill_placeholders(path: str) -> str:
    return path.replace("{name}", "node-9").replace("{id}", "none").replace("{metric}", "requests")


# ---- the route table


async def test_every_listener_serves_exactly_the_route_table(secured: SecuredPeer) -> None:
    for listener in secured.server._listeners:
        served_routes = {
            (route.method, route.resource.canonical) for route in listener.router.routes() if route.resource
        }
        assert served_routes == {(route.method, route.path) for route in ROUTES}


@pytest.mark.parametrize("route", ROUTES, ids=lambda route: f"{route.method} {route.path}")
async def test_each_route_admits_only_its_role_and_higher_ones(secured: SecuredPeer, route: Any) -> None:
    path = fill_placeholders(route.path)
    if path.endswith("/events"):
        # A valid stream would never end, so this query makes the request fail at once.
        path += "?after=nonsense"
    elif "/discovery" in path:
        path += "?seconds=0"
    status, body = await secured.ask(route.method, path)
    if route.path.endswith("/join"):
        assert body["code"] in ("usage", "unauthenticated")
    elif path in ("/healthz", "/readyz"):
        assert set(body) == {"live", "ready"}
    elif route.role is Role.OPEN and not path.endswith("/rejoin"):  # the console's page and its form
        assert status != 403
    else:
        assert (status, body["code"]) == (401, "unauthenticated")
    for role in ASSIGNABLE_ROLES:
        status, body = await secured.ask(route.method, path, headers=bearer_header(secured.token(role)))
        if route.role.allows(Role.VIEWER) and not role.allows(route.role):
            assert (status, body["code"]) == (403, "forbidden")
            assert str(route.role) in body["detail"]
        elif path.endswith("/rejoin"):  # No token stands in for a peer's certificate.
            assert status == 401
        elif not route.path.endswith("/join"):
            assert status not in (401, 403)


async def test_the_body_of_an_anonymous_caller_is_limited(secured: SecuredPeer) -> None:
    body = {"token": "x" * MAX_ANONYMOUS_BODY_BYTES}
    assert (await secured.ask("POST", f"{API}/join", json=body))[0] == 413


async def test_unlisted_routes_are_not_served(secured: SecuredPeer) -> None:
    admin = bearer_header(secured.token("admin"))
    for path in ("/api", f"{API}/nothing", "/console", "/console/", f"{API}/status/"):
        assert (await secured.ask("GET", path, headers=admin))[0] == 404
    assert (await secured.ask("HEAD", f"{API}/status"))[0] == 405


# ---- tokens


@pytest.mark.parametrize("header", ["", "Bearer", "Basic abc", "Bearer x", "Bearer rct_0000000000000000_" + "A" * 43])
async def test_an_invalid_authorization_header_is_refused(secured: SecuredPeer, header: str) -> None:
    assert (await secured.ask("GET", f"{API}/status", headers={"Authorization": header}))[0] == 401


async def test_a_token_with_the_secret_of_another_is_refused(secured: SecuredPeer) -> None:
    admin_token = secured.token("admin")
    viewer_token = secured.token("viewer")
    mixed_token = "_".join([*admin_token.split("_")[:2], viewer_token.split("_", 2)[2]])
    assert (await secured.ask("GET", f"{API}/status", headers=bearer_header(mixed_token)))[0] == 401


async def test_a_token_is_valid_until_it_is_revoked_or_expires(secured: SecuredPeer) -> None:
    token = secured.token("viewer")
    assert (await secured.ask("GET", f"{API}/status", headers=bearer_header(token)))[0] == 200
    secured.peer.write(commands.RevokeToken("viewer"))
    assert (await secured.ask("GET", f"{API}/status", headers=bearer_header(token)))[0] == 401
    secured.peer._log.now_ms -= 60_000
    expired_token = secured.token("viewer", seconds=30)
    assert (await secured.ask("GET", f"{API}/status", headers=bearer_header(expired_token)))[0] == 401


async def test_revoking_a_token_by_its_full_text_does_not_disclose_it(secured: SecuredPeer) -> None:
    admin = secured.token("admin")
    first_token = secured.token("viewer", name="one")
    second_token = secured.token("viewer", name="two")
    join_token = new_join_token(secured.authority.fingerprint)
    secured.peer.write(commands.CreateJoinToken(join_token.id, join_token.public_key, 60, False))
    credentials = Credentials.of(f"{admin}@{secured.authority.fingerprint}")
    async with Client([secured.address], credentials=credentials) as client:
        for text in (first_token, f"{second_token}@{secured.authority.fingerprint}", join_token.text):
            await client.revoke_token(text)
        with pytest.raises(UsageError) as caught:
            await client.revoke_token(first_token + "x")
        assert first_token not in str(caught.value)
    access = secured.peer.state.access
    assert [token.name for token in access.tokens.values()] == ["admin"]
    assert not access.join_tokens
    status, body = await secured.ask("DELETE", f"{API}/tokens/{first_token}x", headers=bearer_header(admin))
    assert status == 400
    assert first_token not in str(body)


async def test_guessing_is_rate_limited_while_a_valid_token_still_works(
    secured: SecuredPeer, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG)
    token = secured.token("viewer")
    statuses = [(await secured.ask("GET", f"{API}/status", headers=bearer_header("rct_guess")))[0] for _ in range(25)]
    assert statuses[0] == 401
    assert statuses[-1] == 429
    assert (await secured.ask("GET", f"{API}/status", headers=bearer_header(token)))[0] == 200
    assert token not in caplog.text
    assert "rct_guess" not in caplog.text


@pytest.mark.parametrize("position", [10, 40])
@pytest.mark.parametrize("character", ["\n", "\u00a0", " "])
def test_a_damaged_token_is_refused_and_not_echoed(position: int, character: str) -> None:
    token = new_api_token().text
    with pytest.raises(UsageError, match="not an API token") as caught:
        Credentials.of(f"{token[:position]}{character}{token[position:]}@{'0' * 64}")
    assert token[-20:] not in str(caught.value)


async def test_the_client_sends_its_token_only_to_its_own_cluster(secured: SecuredPeer, tmp_path: Path) -> None:
    token = secured.token("viewer")
    credentials = Credentials.of(f"{token}@{secured.authority.fingerprint}")
    assert token not in repr(credentials)
    async with Client([secured.address], credentials=credentials) as client:
        assert (await client.status()).name == secured.peer.name
        with pytest.raises(Forbidden):
            await client.create_token("ci", "viewer")
    async with Client([secured.address], credentials=Credentials.of(f"{token}@{'0' * 64}")) as client:
        with pytest.raises(Refused, match="nothing was sent"):
            await client.status()
    async with Client([secured.address], credentials=Credentials.of(token)) as client:
        with pytest.raises(Refused, match="which cluster"):
            await client.status()
    async with Client([secured.address], timeout=0.2) as client:
        with pytest.raises(Unreachable, match="you have not logged in to that address"):
            await client.status()


# ---- certificates


async def test_a_certificate_identifies_the_caller(secured: SecuredPeer) -> None:
    token_id = secured.token("operator", name="ci").split("_")[1]
    chain = peer_files(secured.folder / "ci", secured.authority, "ci", kind="operator", token=token_id)[1]
    assert (await secured.ask("POST", f"{API}/halt", json={"reason": "x"}, chain=chain))[0] == 200
    assert (await secured.ask("GET", f"{API}/tokens", chain=chain))[0] == 403
    peer = peer_files(secured.folder / "peer", secured.authority, "node-2", directory=DIRECTORY)[1]
    assert (await secured.ask("GET", f"{API}/tokens", chain=peer))[0] == 200


async def test_a_certificate_stays_revoked_when_its_token_name_is_reused(secured: SecuredPeer) -> None:
    token_id = secured.token("operator", name="ci").split("_")[1]
    chain = peer_files(secured.folder / "ci", secured.authority, "ci", kind="operator", token=token_id)[1]
    secured.peer.write(commands.RevokeToken("ci"))
    assert (await secured.ask("GET", f"{API}/status", chain=chain))[0] == 401
    secured.token("operator", name="ci")
    assert (await secured.ask("GET", f"{API}/status", chain=chain))[0] == 401


async def test_an_event_stream_ends_with_its_token(secured: SecuredPeer) -> None:
    headers = bearer_header(secured.token("viewer"))
    connector = aiohttp.TCPConnector(ssl=client_context(secured.authorities))
    async with (
        http_session(connector=connector) as session,
        session.get(f"https://{secured.address}{API}/events", headers=headers) as response,
    ):
        assert response.status == 200
        secured.peer.write(commands.RevokeToken("viewer"))
        async with asyncio.timeout(10):
            stream_body = await response.read()
    assert b"tokenRevoked" not in stream_body, "no event may be sent after the revocation"


async def test_unauthenticated_connections_are_closed_first_at_the_limit(
    secured: SecuredPeer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.common.http_server.server.MAX_HTTP_CONNECTIONS", 3)
    connector = aiohttp.TCPConnector(ssl=client_context(secured.authorities))
    url = f"https://{secured.address}{API}/events"
    async with (
        http_session(connector=connector) as session,
        session.get(url, headers=bearer_header(secured.token("viewer"))) as response,
    ):
        host, _, port = secured.address.rpartition(":")
        anonymous_connections = [
            await asyncio.open_connection(host, int(port), ssl=client_context(secured.authorities)) for _ in range(4)
        ]
        async with asyncio.timeout(10):
            for reader, _ in anonymous_connections[:2]:
                with contextlib.suppress(ConnectionError):
                    assert await reader.read() == b""
            secured.peer.write(commands.DrainNode("node-2", True))
            while b"node-2" not in await response.content.readline():
                pass
        for reader, writer in anonymous_connections[2:]:
            writer.write(f"GET /readyz HTTP/1.1\r\nHost: {secured.address}\r\n\r\n".encode())
            assert (await reader.readline()).startswith(b"HTTP/1.1")
        for _, writer in anonymous_connections:
            writer.close()


async def test_a_missing_body_times_out(secured: SecuredPeer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.common.http_server.bodies.HTTP_BODY_TIMEOUT", 0.1)
    host, _, port = secured.address.rpartition(":")
    reader, writer = await asyncio.open_connection(host, int(port), ssl=client_context(secured.authorities))
    head = f"Host: {secured.address}\r\nAuthorization: Bearer {secured.token('admin')}\r\nContent-Length: 9"
    writer.write(f"POST {API}/halt HTTP/1.1\r\n{head}\r\n\r\n{{".encode())
    async with asyncio.timeout(10):
        assert (await reader.readline()).startswith(b"HTTP/1.1 408")
    writer.close()


async def test_a_peer_can_rejoin_only_as_itself(secured: SecuredPeer) -> None:
    body = {"name": "node-2", "directoryId": DIRECTORY, "raftAddress": "h:1", "apiAddress": "h:2"}

    async def rejoin(name: str, directory: str, kind: str = "peer") -> int:
        chain = peer_files(secured.folder / "caller", secured.authority, name, directory=directory, kind=kind)[1]
        return (await secured.ask("POST", f"{API}/rejoin", json=body, chain=chain))[0]

    assert await rejoin("node-3", DIRECTORY) == 401
    assert await rejoin("node-2", "another") == 401
    assert await rejoin("node-2", DIRECTORY, kind="admin") == 401
    assert await rejoin("node-2", DIRECTORY) == 200


async def test_a_removed_peers_certificate_and_one_of_another_directory_are_refused(secured: SecuredPeer) -> None:
    stolen = peer_files(secured.folder / "stolen", secured.authority, "node-2", directory="another")[1]
    assert (await secured.ask("GET", f"{API}/status", chain=stolen))[0] == 401
    peer = peer_files(secured.folder / "peer", secured.authority, "node-2", directory=DIRECTORY)[1]
    secured.peer.write(commands.RemoveNode("node-2"))
    assert (await secured.ask("GET", f"{API}/status", chain=peer))[0] == 401
    foreign = peer_files(
        secured.folder / "foreign", CertificateAuthority.create("d" * 32), "ci", kind="admin", cluster="d" * 32
    )[1]
    with pytest.raises((aiohttp.ClientError, OSError)):
        await secured.ask("GET", f"{API}/status", chain=foreign)


async def test_a_peer_may_have_a_certificate_from_an_external_ca(
    secured: SecuredPeer, monkeypatch: pytest.MonkeyPatch
) -> None:
    chain = peer_files(secured.folder / "peer", secured.authority, "x")[1]
    for names, status in ((("localhost", "node-2"), 200), (("localhost", "node-9"), 401)):
        monkeypatch.setattr(auth, "subject_of", lambda _, names=names: Subject("", PEER, names))
        assert (await secured.ask("GET", f"{API}/tokens", chain=chain))[0] == status


# ---- the local user


async def test_the_local_user_needs_no_credentials_on_the_socket(secured: SecuredPeer) -> None:
    assert stat.S_IMODE(secured.socket.stat().st_mode) == 0o600
    connector = aiohttp.UnixConnector(path=str(secured.socket))
    async with http_session("http://127.0.0.1:1", connector=connector) as session:
        async with session.post(f"{API}/tokens", json={"name": "ci", "role": "viewer"}) as response:
            assert response.status == 201
        async with session.get("/readyz") as response:
            assert "reasons" in await response.json()
    token = next(iter(secured.peer.state.access.tokens.values()))
    assert token.created_by in (getpass.getuser(), str(os.geteuid()), "")


# ---- browsers


@pytest.mark.parametrize("host", ["evil.example", "evil.example:80", "", "127.0.0.1.evil.example", "[x"])
async def test_a_foreign_host_header_is_refused(secured: SecuredPeer, host: str) -> None:
    headers = {**bearer_header(secured.token("admin")), "Host": host}
    assert (await secured.ask("GET", f"{API}/status", headers=headers))[0] in (400, 403)


@pytest.mark.parametrize("host", ["peer.example", "peer.example:7480", "PEER.example", "10.1.2.3", "[::1]:7480"])
async def test_the_peers_own_host_names_and_any_ip_address_are_accepted(secured: SecuredPeer, host: str) -> None:
    headers = {**bearer_header(secured.token("admin")), "Host": host}
    assert (await secured.ask("GET", f"{API}/status", headers=headers))[0] == 200


async def test_only_a_scraper_with_a_token_may_use_a_name_for_all_peers(secured: SecuredPeer) -> None:
    async def status_of(path: str, headers: dict[str, str]) -> int:
        return (await secured.ask("GET", path, headers={**headers, "Host": "peers.example:7480"}))[0]

    token = bearer_header(secured.token("viewer"))
    assert await status_of("/metrics", token) == 200
    assert await status_of("/metrics", {}) == 403
    assert await status_of("/metrics", bearer_header("wrong")) == 401
    assert await status_of(f"{API}/status", token) == 403


async def test_a_page_of_another_site_is_refused(secured: SecuredPeer) -> None:
    headers = bearer_header(secured.token("admin"))
    for origin in ("https://evil.example", "null", "http://127.0.0.1:1", "http://[x"):
        assert (await secured.ask("GET", f"{API}/status", headers={**headers, "Origin": origin}))[0] == 403
    same_origin_headers = {**headers, "Origin": f"https://{secured.address}"}
    assert (await secured.ask("GET", f"{API}/status", headers=same_origin_headers))[0] == 200


async def test_a_socket_client_does_not_fall_back_to_the_tcp_port(secured: SecuredPeer) -> None:
    server = ApiServer(secured.peer, SystemClock())
    address = await server.start("127.0.0.1", 0, ListenerPolicy(insecure=True))
    async with Client([address], credentials=Credentials(socket=secured.socket)) as client:
        assert (await client.status()).cluster == CLUSTER
    missing_socket = Credentials(socket=secured.folder / "gone.sock")
    async with Client([address], timeout=0.5, credentials=missing_socket) as client:
        with pytest.raises(Unreachable):
            await client.status()
    await server.stop()


# ---- metrics


@pytest.mark.parametrize("path", ["/metrics", f"{API}/prometheus/targets"])
async def test_metrics_are_for_viewers_and_for_allowed_networks(secured: SecuredPeer, path: str) -> None:
    assert (await secured.ask("GET", path))[0] == 401
    assert (await secured.ask("GET", path, headers=bearer_header(secured.token("viewer"))))[0] == 200
    server = ApiServer(secured.peer, SystemClock())
    address = await server.start("127.0.0.1", 0, ListenerPolicy(metrics_allow=("127.0.0.0/8",)))
    async with http_session() as session, session.get(f"http://{address}{path}") as response:
        assert response.status == 200
    await server.stop()


# ---- joining


async def test_a_join_proves_its_token_to_this_server(secured: SecuredPeer) -> None:
    token = new_join_token(secured.authority.fingerprint)
    secured.peer.write(commands.CreateJoinToken(token.id, token.public_key, 60, False))
    body = {"name": "node-9", "directoryId": "d" * 32, "raftAddress": "127.0.0.1:1", "apiAddress": "127.0.0.1:2"}

    async def join(proof: bytes, **changes: str) -> int:
        signed_body = {**body, **changes, "token": token.id, "proof": base64.b64encode(proof).decode()}
        return (await secured.ask("POST", f"{API}/join", json=signed_body))[0]

    server_certificate = secured.peer.access.certificate
    assert await join(token.sign_request(b"a man in the middle", body)) == 401
    assert await join(token.sign_request(server_certificate, body), name="node-8") == 401
    assert await join(new_join_token("a" * 64).sign_request(server_certificate, body)) == 401
    assert (await secured.ask("POST", f"{API}/join", json=body))[0] == 401
    viewer = bearer_header(secured.token("viewer"))
    assert (await secured.ask("POST", f"{API}/join", json=body, headers=viewer))[0] == 403
    assert await join(token.sign_request(server_certificate, body)) == 200
    statuses = [await join(b"a guess") for _ in range(30)]
    assert (statuses[0], statuses[-1]) == (401, 429)
    assert await join(token.sign_request(server_certificate, body)) == 200


def test_authentication_errors_have_their_http_statuses() -> None:
    statuses = {error.spec.http_status for error in (Unauthenticated, Forbidden, TooManyFailures)}
    assert statuses == {401, 403, 429}
    assert limits.MAX_CALLER_LENGTH > 253  # a host name


async def test_a_token_gives_no_access_to_unix_sockets(secured: SecuredPeer) -> None:
    admin = bearer_header(secured.token("admin"))
    for upstream, expected_status in (("127.0.0.1:5432", 201), ("unix:/run/postgresql/.s.PGSQL.5432", 403)):
        body = {"owner": "me", "name": "postgresql", "upstream": upstream}
        assert (await secured.ask("POST", f"{API}/temporary-proxies", json=body, headers=admin))[0] == expected_status
    change = {"owner": "me", "upstream": "unix:/run/docker.sock"}
    path = f"{API}/temporary-proxies/postgresql/upstream"
    assert (await secured.ask("POST", path, json=change, headers=admin))[0] == 403

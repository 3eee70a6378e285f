"""Tests of the API over raw HTTP: problem responses, size limits and hostile input."""

import asyncio
import json
import logging
import re
from typing import Any

import aiohttp
import msgspec
import pytest
from aiohttp.http_exceptions import BadHttpMessage

from raftchaos.api.auth import ListenerPolicy
from raftchaos.api.interface import PeerHealth
from raftchaos.api.routes import ROUTES, Role
from raftchaos.api.server import ApiServer
from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError, NoQuorum, error_classes_by_code, error_from_problem
from raftchaos.common.http_server.server import aiohttp_logger
from raftchaos.common.system.clock import SystemClock
from tests.support.api.plain_http import API, assert_problem
from tests.support.fakes.fake_peer import ServedPeers, TaskDriver

DEEPLY_NESTED: list[Any] = []
for _ in range(100):
    DEEPLY_NESTED = [DEEPLY_NESTED]

# ---- problems


async def test_unknown_paths_and_wrong_methods_are_problems(http: aiohttp.ClientSession) -> None:
    async with http.get("/api/v1/nothing") as response:
        await assert_problem(response, 404, "not-found")
    async with http.get("/" + "x" * 3000) as response:
        assert len((await assert_problem(response, 404, "not-found"))["detail"]) < 300
    async with http.put(f"{API}/status") as response:
        assert "GET" in (await assert_problem(response, 405, "usage"))["hint"]
        assert "GET" in response.headers["Allow"]


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"{",
        b"[]",
        b"null",
        b"\xff\xfe",
        b'{"document": NaN, "id": "x"}',
        b'{"id": "x"}',
        b'{"document": {}, "id": 5}',
        b'{"document": {}, "id": "a/b"}',
        b'{"document": {}, "id": ""}',
        b'{"document": {}, "id": "x", "surprise": 1}',
        b'{"document": "kind: ChaosOrchestration", "id": "x"}',
        b'{"document": {"a": 1' + b"0" * 5000 + b'}, "id": "x"}',
        b"[" * 200_000,
        b'{"a":' * 50_000,
    ],
)
async def test_malformed_submission_bodies_are_refused(
    http: aiohttp.ClientSession, served: ServedPeers, body: bytes
) -> None:
    async with http.post(f"{API}/tasks", data=body, headers={"Content-Type": "application/json"}) as response:
        await assert_problem(response, 400, "usage")
    assert served.peers[0].writes == 0


async def test_a_submission_without_an_id_gets_one(http: aiohttp.ClientSession) -> None:
    document = {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": "checkout"},
        "spec": {"steps": [{"name": "test", "scenario": "latency"}]},
    }
    task_ids = set()
    for _ in range(2):
        async with http.post(f"{API}/tasks", json={"document": document}) as response:
            assert response.status == 201
            task_ids.add((await response.json())["id"])
    assert len(task_ids) == 2
    assert all(task_id.startswith("checkout-") for task_id in task_ids)


@pytest.mark.parametrize("document", [None, 5, [], {}, {"kind": "Pod"}, {"orchestration": None}, DEEPLY_NESTED])
async def test_invalid_documents_are_refused(http: aiohttp.ClientSession, document: object) -> None:
    async with http.post(f"{API}/tasks", json={"document": document, "id": "x"}) as response:
        assert (await assert_problem(response, 422, "invalid-document"))["details"]["problems"]
    async with http.post(f"{API}/tasks/preview", json={"document": document}) as response:
        await assert_problem(response, 422, "invalid-document")


async def test_a_body_that_is_too_large_is_refused(http: aiohttp.ClientSession) -> None:
    async with http.post(
        f"{API}/tasks", json={"document": {"x": "y" * limits.MAX_HTTP_BODY_BYTES}, "id": "x"}
    ) as response:
        await assert_problem(response, 413, "too-large")


async def test_a_document_that_is_too_large_is_refused(http: aiohttp.ClientSession) -> None:
    body = {"document": {"x": "y" * limits.MAX_DOCUMENT_BYTES}, "id": "x"}
    async with http.post(f"{API}/tasks", json=body) as response:
        assert "262,144" in (await assert_problem(response, 422, "invalid-document"))["detail"]


@pytest.mark.parametrize("path", ["halt", "tasks/x/cancel", "tasks", "proxies"])
async def test_a_lone_surrogate_is_refused(http: aiohttp.ClientSession, served: ServedPeers, path: str) -> None:
    body = b'{"reason": "\\ud800", "document": {"\\udfff": 1}, "id": "x", "name": "a", "listen": "b", "upstream": "c"}'
    async with http.post(f"{API}/{path}", data=body, headers={"Content-Type": "application/json"}) as response:
        assert "surrogate" in (await assert_problem(response, 400, "usage"))["detail"]
    assert not served.peers[0].halts_held
    async with http.post(
        f"{API}/halt", data=b'{"reason": "\\ud83d\\ude00"}', headers={"Content-Type": "application/json"}
    ) as response:
        assert response.status < 300


async def test_a_body_must_have_the_json_content_type(http: aiohttp.ClientSession, served: ServedPeers) -> None:
    async with http.post(f"{API}/halt", data=b'{"reason": "x"}', headers={"Content-Type": "text/plain"}) as response:
        await assert_problem(response, 400, "usage")
    assert not served.peers[0].halts_held


@pytest.mark.parametrize(
    "query", ["limit=0", "limit=x", "limit=99999", "limit=-1", "after=nobody", "consistency=some", "atLeast=x"]
)
async def test_invalid_queries_are_refused(http: aiohttp.ClientSession, query: str) -> None:
    async with http.get(f"{API}/tasks?{query}") as response:
        await assert_problem(response, 400, "usage")


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/proxies", {"name": "", "listen": "h:1", "upstream": "h:2"}),
        ("/proxies", {"name": "a", "listen": "h:1", "upstream": "h:2", "certificate": 1, "key": "/a"}),
        ("/proxies", {"name": "a", "listen": "nowhere", "upstream": "h:2"}),
        ("/proxies", {"name": "a", "listen": "h:1", "upstream": "h:99999"}),
        ("/proxies", {"name": "a", "listen": "h:1"}),
        ("/resume", {"halts": "all"}),
        ("/resume", {"halts": [1]}),
        ("/halt", {"reason": "x" * 10_000}),
        ("/halt", {"reason": 5}),
        ("/join", {"name": "n", "directoryId": "d", "raftAddress": "x", "apiAddress": "h:1"}),
        ("/join", {"name": "n", "directoryId": "é" * 32, "raftAddress": "h:2", "apiAddress": "h:1"}),
        ("/join", {"name": "n"}),
    ],
)
async def test_invalid_fields_are_refused(http: aiohttp.ClientSession, path: str, body: dict[str, Any]) -> None:
    async with http.post(API + path, json=body) as response:
        await assert_problem(response, 400, "usage")


@pytest.mark.parametrize("route", [route for route in ROUTES if route.body], ids=lambda route: route.path)
async def test_a_wrong_type_in_any_body_field_causes_no_server_error(http: aiohttp.ClientSession, route: Any) -> None:
    path = re.sub("{.*?}", "x", route.path)
    for field in msgspec.structs.fields(route.body):
        async with http.request(route.method, path, json={field.encode_name: {"": [{}]}}) as response:
            assert response.status < 500, field.encode_name


async def test_an_internal_error_is_a_problem_without_a_traceback(
    http: aiohttp.ClientSession, served: ServedPeers, caplog: pytest.LogCaptureFixture
) -> None:
    served.peers[0].crash = KeyError("an inner name")
    async with http.post(f"{API}/nodes/node-1/drain") as response:
        body = await assert_problem(response, 500, "internal")
    assert "inner" not in json.dumps(body)
    assert "an inner name" in caplog.text


async def test_a_write_without_a_quorum_is_503_and_definite(http: aiohttp.ClientSession, served: ServedPeers) -> None:
    served.peers[0].quorum = False
    async with http.post(f"{API}/nodes/node-1/drain") as response:
        body = await assert_problem(response, 503, NoQuorum.spec.code)
        assert response.headers["Retry-After"] == "1"
    assert body["hadNoEffect"] is True
    assert "not reachable: node-2, node-3" in body["detail"]
    assert body["details"]["quorum"]["missing"] == 1


# ---- probes, metrics, description


async def test_a_voter_that_waits_for_a_rolling_update_lets_it_continue(
    http: aiohttp.ClientSession, served: ServedPeers, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def status_of(path: str) -> int:
        async with http.get(path) as response:
            return response.status

    served.peers[0].quorum = False
    assert await status_of("/readyz?upgrading=pass") == 503
    waiting = PeerHealth(live=True, ready=False, reasons=(), incompatible_voters=("n2", "n3"))
    monkeypatch.setattr(served.peers[0], "health", lambda: waiting)
    assert await status_of("/readyz?upgrading=pass") == 200
    assert await status_of("/readyz") == 503


async def test_probes(http: aiohttp.ClientSession, served: ServedPeers) -> None:
    for path in ("/healthz", "/readyz"):
        async with http.get(path) as response:
            assert response.status == 200
    served.peers[0].quorum = False
    async with http.get("/healthz") as response:
        assert response.status == 200
    async with http.get("/readyz") as response:
        assert response.status == 503
        assert (await response.json())["reasons"] == ["it knows no leader"]
    served.peers[0].live = False
    async with http.get("/healthz") as response:
        assert response.status == 503


async def test_metrics_have_the_prometheus_content_type(http: aiohttp.ClientSession) -> None:
    async with http.get("/metrics") as response:
        assert response.headers["Content-Type"] == "text/plain; version=0.0.4; charset=utf-8"


@pytest.mark.parametrize(("accepted", "encoding"), [("zstd, gzip", "gzip"), ("identity", None)])
async def test_metrics_are_compressed_if_the_scraper_accepts_gzip(
    http: aiohttp.ClientSession, accepted: str, encoding: str | None
) -> None:
    async with http.get("/metrics", headers={"Accept-Encoding": accepted}) as response:
        assert response.headers.get("Content-Encoding") == encoding
        assert "raftchaos_is_leader 1.0" in await response.text()


async def test_the_openapi_document_matches_the_route_table(http: aiohttp.ClientSession) -> None:
    async with http.get(f"{API}/openapi.json") as response:
        openapi = await response.json()
    operations = {(method.upper(), path) for path, methods in openapi["paths"].items() for method in methods}
    assert operations == {(route.method, route.path) for route in ROUTES}
    assert len(
        {operation["operationId"] for methods in openapi["paths"].values() for operation in methods.values()}
    ) == len(ROUTES)
    schemas = openapi["components"]["schemas"]
    references = re.findall(r'"#/components/schemas/(\w+)"', json.dumps(openapi))
    assert {"ChaosOrchestration", "ChaosScenario", "Problem"} <= set(references) <= schemas.keys()
    assert schemas["TaskBody"]["required"] == ["document"]
    assert {"certificate", "key"} <= schemas["ProxyBody"]["properties"].keys()


def test_routes_are_unique_and_viewers_cannot_change_anything() -> None:
    assert len({(route.method, route.path) for route in ROUTES}) == len(ROUTES)
    for route in ROUTES:
        # Previews and checks change nothing, and a peer that joins or rejoins proves its own token or certificate.
        if route.method != "GET" and not route.path.endswith(("/preview", "/check", "/join", "/rejoin")):
            assert route.role in (Role.OPERATOR, Role.ADMIN)


# ---- the port


async def test_a_port_in_use_is_reported_with_its_address(served: ServedPeers) -> None:
    host, _, port = served.addresses[0].rpartition(":")
    with pytest.raises(HostEnvironmentError, match=f"{served.addresses[0]}.*another program listens there"):
        await ApiServer(served.peers[0], SystemClock()).start(host, int(port), ListenerPolicy(insecure=True))


async def test_an_address_of_another_machine_is_reported(served: ServedPeers) -> None:
    with pytest.raises(HostEnvironmentError, match=r"203\.0\.113\.1:1234"):
        await ApiServer(served.peers[0], SystemClock()).start("203.0.113.1", 1234, ListenerPolicy(insecure=True))
    with pytest.raises(HostEnvironmentError, match="no-such-host"):
        await ApiServer(served.peers[0], SystemClock()).start(
            "no-such-host.invalid", 1234, ListenerPolicy(insecure=True)
        )


def test_every_error_class_survives_problem_json() -> None:
    for error in error_classes_by_code().values():
        assert type(error_from_problem(json.dumps(error("no").problem()).encode())) is error


# ---- malformed HTTP


@pytest.mark.parametrize(
    "request_bytes",
    [
        b"GET /" + b"a" * 9000 + b" HTTP/1.1\r\n\r\n",
        b"GET / HTTP/1.1\r\nX: " + b"a" * 20000 + b"\r\n\r\n",
        b"\x16\x03\x01garbage\r\n\r\n",
        b"FOO / HTTP/1.1\r\n\r\n",
    ],
)
async def test_malformed_http_gets_400_and_logs_no_warning(
    served: ServedPeers, request_bytes: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    host, port = served.addresses[0].split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    writer.write(request_bytes)
    status_line = await asyncio.wait_for(reader.readline(), 10)
    writer.close()
    assert b" 400 " in status_line
    assert [record for record in caplog.records if record.levelname in ("WARNING", "ERROR")] == []


@pytest.mark.parametrize(
    "path", ["/tasks/t-1/pause", "/tasks/t-1/resume", "/nodes/node-1/drain", "/nodes/node-1/uncordon"]
)
async def test_a_route_without_a_body_refuses_one(http: aiohttp.ClientSession, path: str) -> None:
    async with http.post(API + path, json={"reason": "x"}) as response:
        assert "'reason'" in (await assert_problem(response, 400, "usage"))["detail"]
    async with http.post(API + path, json=5) as response:
        await assert_problem(response, 400, "usage")


async def test_an_ended_task_is_at_the_last_step_that_began(
    served: ServedPeers, http: aiohttp.ClientSession, document: dict[str, Any]
) -> None:
    step = document["spec"]["steps"][0]
    document["spec"]["steps"] = [step, {**step, "name": "never"}, {**step, "name": "nor this"}]
    await served.client.submit(document, task_id="t-1")
    driver = TaskDriver(served.log, "t-1")
    driver.plan("node-1", "node-2", "node-3")
    driver.start("node-1")
    await served.client.cancel("t-1")
    driver.end("node-1")
    driver.finish()
    ended_task = await served.client.task("t-1")
    assert (ended_task.status, ended_task.current_step, ended_task.step_count) == ("cancelled", 1, 3)
    for action in ("pause", "resume"):
        async with http.post(f"{API}/tasks/t-1/{action}") as response:
            problem = await assert_problem(response, 409, "conflict")
        assert f"has ended (cancelled), so it cannot be {action}d" in problem["detail"]


async def test_an_ended_task_whose_steps_were_dropped_has_no_step_count(
    served: ServedPeers, document: dict[str, Any]
) -> None:
    step = document["spec"]["steps"][0]
    document["spec"]["steps"] = [{**step, "name": f"the step with the number {n}"} for n in range(200)]
    await served.client.submit(document, task_id="t-1")
    await served.client.cancel("t-1")
    TaskDriver(served.log, "t-1").finish()
    ended_task = await served.client.task("t-1")
    assert "steps" in ended_task.omitted_fields
    assert (ended_task.current_step, ended_task.step_count) == (0, 0)


def test_a_token_in_malformed_http_is_not_logged(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.DEBUG):
        aiohttp_logger().error("", exc_info=BadHttpMessage("Missing expected CR: b'Authorization: Bearer SECRET\\n'"))
    assert "BadHttpMessage" in caplog.text
    assert "SECRET" not in caplog.text

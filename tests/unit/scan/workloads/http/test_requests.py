"""The HTTP requests of a scan, against a real application with a login."""

import asyncio
import math
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from raftchaos.common.schema.validator import parse_model_or_raise
from raftchaos.probes.spec.application import ApplicationSpec
from raftchaos.scan.inputs.declared_requests import (
    application_requests,
    parse_url_options,
    with_unique_names,
    without_duplicates,
)
from raftchaos.scan.model.outcomes import OutcomeKind
from raftchaos.scan.workloads.http import readiness
from raftchaos.scan.workloads.http.requests import HttpScanRequest, create_http_requests
from tests.support.services.login_application import TOKEN_LOGIN, LoginApplication, login_application

TIMEOUT = 30.0
CHECKOUT = [
    {"path": "/cart", "method": "POST", "capture": {"cart": {"jsonPath": "$.id"}}},
    {"path": "/checkout?cart=${cart}"},
]


@pytest.fixture
async def application(tmp_path: Path) -> AsyncIterator[LoginApplication]:
    async with login_application(tmp_path) as served:
        yield served


def requests_of(application: LoginApplication, secret_dir: Path, *urls: str) -> list[HttpScanRequest]:
    spec: dict[str, Any] = {
        "baseUrl": application.url,
        "login": TOKEN_LOGIN,
        "headers": {"Authorization": "Bearer ${token}"},
        "requests": [{"name": "profile", "path": "/api/profile"}, {"name": "checkout", "sequence": CHECKOUT}],
    }
    application_spec = parse_model_or_raise(ApplicationSpec, spec)
    declared = [*application_requests(application_spec), *parse_url_options(urls, {})]
    return create_http_requests(declared, application_spec, secret_dir)


async def test_all_requests_share_one_login(application: LoginApplication, tmp_path: Path) -> None:
    requests = requests_of(application, tmp_path, f"{application.url}/api/other")
    outcomes = await readiness.warm_up(requests, TIMEOUT, math.inf)
    assert [outcome.status for outcome in outcomes.values() if outcome.is_good] == [200, 200, 200]
    assert [request.writes for request in requests] == [False, True, False]
    assert application.login_attempts == 1


async def test_a_rejected_session_is_reported_and_renewed_only_on_request(
    application: LoginApplication, tmp_path: Path
) -> None:
    profile, _ = requests_of(application, tmp_path)
    await profile.prepare()
    assert (await profile.send(TIMEOUT)).is_good
    application.sessions.clear()
    for _ in range(2):
        outcome = await profile.send(TIMEOUT)
        assert (outcome.kind, outcome.status) == (OutcomeKind.BAD_STATUS, 401)
    assert application.login_attempts == 1
    await profile.prepare()
    assert (await profile.send(TIMEOUT)).is_good


async def test_a_wrong_password_is_tried_once(application: LoginApplication, tmp_path: Path) -> None:
    application.password = "another"
    outcomes = await readiness.warm_up(requests_of(application, tmp_path), TIMEOUT, math.inf)
    assert [outcome.status for outcome in outcomes.values()] == [403, 403]
    assert application.login_attempts == 1


async def test_a_missing_secret_is_reported_without_waiting(application: LoginApplication, tmp_path: Path) -> None:
    outcomes = await readiness.warm_up(requests_of(application, tmp_path / "empty"), TIMEOUT, math.inf)
    assert not any(outcome.is_good for outcome in outcomes.values())


async def test_concurrent_requests_have_their_own_connections_and_unique_values(
    application: LoginApplication, tmp_path: Path
) -> None:
    *_, note, hanging = requests_of(application, tmp_path, f"{application.url}/notes text=${{unique}}", "/hang")
    await note.prepare()
    hanging_outcome, *outcomes = await asyncio.gather(hanging.send(0.05), *(note.send(TIMEOUT) for _ in range(5)))
    assert hanging_outcome.kind is OutcomeKind.NO_RESPONSE
    assert all(outcome.is_good for outcome in outcomes)
    assert len(set(application.notes)) == 5


async def test_the_baseline_is_taken_once_the_service_has_started() -> None:
    responses = [
        web.Response(status=503),
        web.json_response({"id": 1}, status=201),
        web.Response(status=204),
        web.Response(status=204),
        web.json_response({"error": "no database"}),
    ]

    async def respond(_: web.Request) -> web.Response:
        return responses.pop(0)

    routes = web.Application()
    routes.router.add_put("/", respond)
    async with TestServer(routes, host="127.0.0.1") as server:
        (request,) = create_http_requests(parse_url_options([f"PUT localhost:{server.port}"], {}), None, None)
        assert (await readiness.warm_up([request], TIMEOUT, math.inf))["PUT /"].status == 201
        kinds = [(await request.send(TIMEOUT)).kind for _ in range(3)]
    assert kinds == [OutcomeKind.GOOD, OutcomeKind.GOOD, OutcomeKind.BAD_CONTENT]
    assert (await request.send(TIMEOUT)).kind is OutcomeKind.NO_CONNECTION


@pytest.mark.parametrize(
    ("statuses", "headers", "error_seconds", "final_status"),
    [
        ([404, 403, 200], {}, math.inf, 200),
        ([404, 200], {}, 0.0, 404),
        ([502, 200], {}, 0.0, 200),
        ([401, 200], {"Authorization": "Basic YTpi"}, math.inf, 401),
    ],
)
async def test_errors_of_a_starting_service_are_retried_for_a_while(
    statuses: list[int], headers: dict[str, str], error_seconds: float, final_status: int
) -> None:
    remaining_statuses = iter(statuses)

    async def respond(_: web.Request) -> web.Response:
        return web.Response(status=next(remaining_statuses))

    routes = web.Application()
    routes.router.add_get("/", respond)
    async with TestServer(routes, host="127.0.0.1") as server:
        requests = create_http_requests(parse_url_options([f"localhost:{server.port}"], headers), None, None)
        outcomes = await readiness.warm_up(requests, TIMEOUT, math.inf, error_seconds)
    assert outcomes["GET /"].status == final_status


async def test_a_service_that_answers_another_request_is_not_said_to_be_starting(
    application: LoginApplication, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(readiness, "_ERROR_NOTICE_SECONDS", 0.0)
    notices: list[str] = []
    async with TestServer(web.Application(), host="127.0.0.1") as without_routes:
        requests = requests_of(application, tmp_path, f"localhost:{without_routes.port}/missing")
        outcomes = await readiness.warm_up(requests, TIMEOUT, math.inf, 0.0, lambda name, _: notices.append(name))
    assert (outcomes["GET /missing"].status, notices) == (404, [])


async def test_requests_are_named_by_their_path_and_scanned_once(application: LoginApplication, tmp_path: Path) -> None:
    requests = requests_of(application, tmp_path, f"{application.url}/api/profile", "/other", "/other", "/other?a=1")
    declared = with_unique_names(without_duplicates(request.declared for request in requests))
    assert [request.name for request in declared] == ["GET /api/profile", "checkout", "GET /other", "GET /other?a"]

"""The credentials with which an OpenAPI document is downloaded, against real HTTP servers."""

import time
from collections.abc import Callable
from typing import Any

import pytest
from aiohttp import web

from raftchaos.common.errors import UsageError
from raftchaos.probes.catalog.http_requests import RequestPlan, SequenceRequest
from raftchaos.scan.inputs.openapi.document import OperationOptions
from raftchaos.scan.inputs.openapi.security import Credentials
from raftchaos.scan.inputs.plan import ScanPlan
from raftchaos.scan.workloads.http.requests import OriginSession, session_for
from raftchaos.scan.workloads.openapi.service import DocumentedService
from tests.support.services.documented_api import TEXT, Json, body_of
from tests.support.simulated_shop.service import http_server

TOKEN = "sample-token"
WITH_TOKEN = Credentials(token=TOKEN)
ANN = Credentials(user="ann", password="correct horse")
BEARER = {"type": "http", "scheme": "bearer"}
PUBLIC = {"GET /news", "POST /login"}
ALL = {*PUBLIC, "GET /notes"}


class Api:
    """A service whose document lists `GET /notes` only for a caller who has the token."""

    def __init__(self, scheme: Json = BEARER) -> None:
        self.scheme = scheme
        self.paths: list[str] = []
        self.downloads: list[web.BaseRequest] = []
        self.intercept: Callable[[web.BaseRequest], web.Response | None] = lambda request: None
        """Returns the response that a download gets in place of the document, if any."""
        self.further_paths: Json = {}

    def knows(self, request: web.BaseRequest) -> bool:
        if self.scheme is BEARER:
            return request.headers.get("Authorization") == f"Bearer {TOKEN}"
        places = {"header": request.headers, "query": request.query, "cookie": request.cookies}
        return places[self.scheme["in"]].get(self.scheme["name"]) == TOKEN

    async def respond(self, request: web.BaseRequest) -> web.Response:
        self.paths.append(request.path)
        if request.path == "/login":
            return web.json_response({"access_token": TOKEN}, headers={"Set-Cookie": f"key={TOKEN}"})
        if request.path != "/openapi.json":
            return web.json_response([], status=200 if request.path == "/news" or self.knows(request) else 401)
        self.downloads.append(request)
        if (response := self.intercept(request)) is not None:
            return response
        paths = {"/news": {"get": {}}, "/login": {"post": body_of({"username": TEXT, "password": TEXT})}}
        if self.knows(request):
            paths["/notes"] = {"get": {}}
        components = {"securitySchemes": {"login": self.scheme}}
        return web.json_response({"openapi": "3.1.0", "paths": paths | self.further_paths, "components": components})


async def operations_of(
    api: Api,
    document_address: str | None = None,
    create_session: Callable[[str], OriginSession] = lambda origin: session_for(origin, ()),
    **plan: Any,
) -> set[str]:
    """Return the operations that a scan knows after its login."""
    async with http_server(api.respond) as address:
        service = DocumentedService(ScanPlan(openapi=f"http://{document_address or address}/openapi.json", **plan))
        await service.load_document(create_session(f"http://{address}"), time.monotonic() + 30)
        await service.log_in(None)
    return {operation.name for operation in service.document.operations}


@pytest.mark.parametrize(
    ("scheme", "plan"),
    [
        (BEARER, {"credentials": WITH_TOKEN}),
        (BEARER, {"credentials": ANN}),
        (BEARER, {"credentials": ANN, "operations": OperationOptions(included=("/notes",))}),
        (BEARER, {"openapi_headers": {"Authorization": f"Bearer {TOKEN}"}}),
        ({"type": "apiKey", "in": "header", "name": "X-Key"}, {"credentials": WITH_TOKEN}),
        ({"type": "apiKey", "in": "query", "name": "key"}, {"credentials": WITH_TOKEN}),
    ],
)
async def test_the_document_is_the_one_that_the_user_gets(scheme: Json, plan: dict[str, Any]) -> None:
    assert await operations_of(Api(scheme), **plan) == ALL


async def test_the_document_is_downloaded_with_the_login_of_an_application() -> None:
    def create_session(origin: str) -> OriginSession:
        login = (SequenceRequest(path="/login", method="POST"),)
        return OriginSession(RequestPlan(origin, headers={}, login=login, requests=()), None)

    api = Api({"type": "apiKey", "in": "cookie", "name": "key"})
    assert await operations_of(api, create_session=create_session) == ALL


async def test_no_operation_is_sent_while_an_exclusion_matches_nothing() -> None:
    api = Api()
    with pytest.raises(UsageError, match="/nwes"):
        await operations_of(api, credentials=WITH_TOKEN, operations=OperationOptions(excluded=("/nwes",)))
    assert set(api.paths) == {"/openapi.json"}


async def test_a_scan_without_credentials_downloads_the_document_once() -> None:
    api = Api()
    assert await operations_of(api) == PUBLIC
    assert len(api.downloads) == 1


async def test_a_password_is_not_guessed_to_be_for_basic_while_the_document_is_public() -> None:
    api = Api()
    await operations_of(api, credentials=ANN)
    assert [request.headers.get("Authorization") for request in api.downloads] == [None, f"Bearer {TOKEN}"]


@pytest.mark.parametrize(
    "plan", [{"credentials": WITH_TOKEN}, {"credentials": ANN}, {"openapi_headers": {"Authorization": "Key 1"}}]
)
async def test_a_document_that_refuses_credentials_is_downloaded_without_them_and_with_a_warning(
    plan: dict[str, Any], caplog: pytest.LogCaptureFixture
) -> None:
    api = Api()
    api.intercept = lambda request: web.Response(status=401) if "Authorization" in request.headers else None
    assert await operations_of(api, **plan) == PUBLIC
    assert caplog.text.count("may lack operations") == 1


async def test_a_document_at_another_origin_gets_no_credentials() -> None:
    other = Api()
    async with http_server(other.respond) as address:
        assert await operations_of(Api(), address, credentials=WITH_TOKEN, openapi_headers={"X-Key": TOKEN}) == PUBLIC
    (download,) = other.downloads
    assert TOKEN not in str(download.raw_headers)


async def test_neither_a_redirect_nor_a_reference_leads_to_another_origin() -> None:
    api = Api()
    other = Api()
    async with http_server(other.respond) as address:
        url = f"http://{address}/openapi.json"
        api.further_paths = {"/tags": {"$ref": f"{url}#/paths/~1notes"}}
        api.intercept = lambda request: (
            web.Response(status=302, headers={"Location": url}) if api.knows(request) else None
        )
        assert await operations_of(api, credentials=ANN) == PUBLIC
    assert not other.downloads


async def test_a_protected_document_that_refuses_the_token_ends_the_scan_at_once() -> None:
    api = Api()
    api.intercept = lambda request: web.Response(status=401)
    with pytest.raises(UsageError, match="got status 401"):
        await operations_of(api, credentials=WITH_TOKEN)
    assert len(api.downloads) == 2

"""A small HTTP API with an OpenAPI document, which a test puts together from collections and single operations.

Each collection starts with two records that belong to someone else, and all collections count their IDs from 1. So a
request with the ID of another kind of record reaches a foreign one, which the test can see.
"""

from __future__ import annotations

import asyncio
import copy
import itertools
import json
import re
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from aiohttp import web

from raftchaos.scan.inputs.declared_requests import parse_url_options, with_unique_names
from raftchaos.scan.inputs.plan import ScanPlan
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.proxies.rate_limit import RateLimit
from raftchaos.scan.wording.coverage import describe_skipped
from raftchaos.scan.workloads.http.requests import HttpScanRequest, create_http_requests, session_for
from raftchaos.scan.workloads.openapi.maker import FlowMaker
from raftchaos.scan.workloads.openapi.service import DocumentedService
from tests.support.simulated_shop.service import http_server

Json = dict[str, Any]
TEXT = {"type": "string"}
NUMBER = {"type": "integer"}


class Call(NamedTuple):
    """A request, as a handler gets it."""

    request: web.BaseRequest
    variables: list[str]
    body: Any
    response_headers: dict[str, str]


Handler = Callable[[Call], tuple[int, Any]]


def body_of(required: Json | None = None, optional: Json | None = None) -> Json:
    """Return the part of an operation's definition that describes a JSON object with some properties."""
    properties = {**(required or {}), **(optional or {})}
    schema = {"type": "object", "properties": properties, "required": list(required or ())}
    return {"requestBody": {"content": {"application/json": {"schema": schema}}}}


@dataclass
class Table:
    """The records of a collection by their IDs."""

    rows: dict[str, Json] = field(default_factory=dict)
    ids: itertools.count[int] = field(default_factory=lambda: itertools.count(1))

    def add(self, fields: Json) -> Json:
        row = {**fields, "id": next(self.ids)}
        self.rows[str(row["id"])] = row
        return row


class Generation(NamedTuple):
    """The requests that the scan has made from a document."""

    requests: list[HttpScanRequest]
    left_out: dict[str, Gap]
    sentences: list[str]
    login_advice: str | None
    service: DocumentedService
    maker: FlowMaker

    @property
    def flows(self) -> list[list[str]]:
        """The steps of each flow. Those that get no faults are in parentheses."""
        sequences = (request.declared.roles for request in self.requests if len(request.declared.steps) > 1)
        return [[role.name if role.is_scanned else f"({role.name})" for role in roles] for roles in sequences]

    @property
    def last_writing_request(self) -> HttpScanRequest:
        return [request for request in self.requests if request.writes][-1]

    @property
    def scanned(self) -> set[str]:
        """The operations that get faults."""
        return {name for request in self.requests for name in request.declared.scanned_names}


class DocumentedApi:
    """The API. `document` may be changed until `generate` is called."""

    def __init__(self, folder: Path) -> None:
        self.document: Json = {"openapi": "3.1.0", "paths": {}}
        self.received: list[tuple[str, str, Any]] = []
        """The method, the path with its query, and the body of each request."""
        self.authorize: Callable[[Call], int | None] = lambda _: None
        """Returns the status with which a request is refused, if any."""
        self._file = folder / "openapi.json"
        self._handlers: dict[tuple[str, str], Handler] = {}
        self._foreign_rows: list[tuple[Table, dict[str, Json]]] = []

    def add(self, name: str, handler: Handler = lambda _: (200, {}), **definition: Any) -> None:
        """Add an operation such as `GET /orders/{id}`."""
        method, path = name.split()
        self.document["paths"].setdefault(path, {})[method.lower()] = definition
        self._handlers[method, path] = handler

    def add_collection(self, path: str, *, check: Callable[[Json], Any] = lambda _: None, **fields: Json) -> Table:
        """Add the five usual operations. `check` returns the body with which a new record is refused, if any."""
        table = Table()
        for name in ("first", "second"):
            table.add({"name": name})
        self.protect(table)
        item_path = f"{path}/{{{path.rpartition('/')[2].removesuffix('s')}_id}}"

        def create(call: Call) -> tuple[int, Any]:
            refusal = check(call.body)
            return (422, refusal) if refusal else (201, table.add(call.body))

        def on_row(act: Callable[[Json, Call], Any]) -> Handler:
            return lambda call: (200, act(row, call)) if (row := table.rows.get(call.variables[-1])) else (404, {})

        self.add(f"GET {path}", lambda _: (200, {"items": list(table.rows.values())}))
        self.add(f"POST {path}", create, **body_of({"name": TEXT, **fields}))
        self.add(f"GET {item_path}", on_row(lambda row, _: row))
        self.add(f"PATCH {item_path}", on_row(lambda row, call: row.update(call.body)), **body_of({}, {"note": TEXT}))
        self.add(f"DELETE {item_path}", on_row(lambda row, _: table.rows.pop(str(row["id"]))))
        return table

    def protect(self, table: Table) -> Table:
        """Let `generate` check that the records which a table has now stay as they are."""
        self._foreign_rows.append((table, copy.deepcopy(table.rows)))
        return table

    def remove(self, name: str) -> None:
        """Remove an operation from the document."""
        method, path = name.split()
        del self.document["paths"][path][method.lower()]

    def assert_foreign_records_are_unchanged(self) -> None:
        for table, rows in self._foreign_rows:
            assert {key: table.rows.get(key) for key in rows} == rows

    def bodies_of(self, name: str) -> list[Any]:
        """Return the bodies of the requests with a method and a path."""
        return [body for method, path, body in self.received if f"{method} {path}" == name]

    async def respond(self, request: web.BaseRequest) -> web.Response:
        text = "" if request.content_type == "multipart/form-data" else await request.text()
        body = json.loads(text) if "json" in request.content_type and text else dict(await request.post())
        self.received.append((request.method, request.raw_path, body))
        for (method, path), handler in sorted(self._handlers.items(), key=lambda entry: entry[0][1].count("{")):
            match = re.fullmatch(re.sub(r"\{\w+}", "([^/]+)", path), request.rel_url.raw_path)
            if match and method == request.method:
                call = Call(request, list(match.groups()), body, {})
                status, content = (refusal, {}) if (refusal := self.authorize(call)) else handler(call)
                return web.json_response(content, status=status, headers=call.response_headers)
        return web.json_response({}, status=404)

    def write_document(self) -> Path:
        """Write the document as it is now, and return its file."""
        self._file.write_text(json.dumps(self.document))
        return self._file

    async def generate(
        self,
        *urls: str,
        before_flows: Callable[[FlowMaker], Any] | None = None,
        then: Callable[[Generation], Any] | None = None,
        **plan: Any,
    ) -> Generation:
        """Let the scan make its requests, check that each of them works again, and await `then`.

        Args:
            urls: The user's own requests, with paths in the place of URLs.
            before_flows: Is awaited before any flow is made, and may ask for the first ones itself.
            plan: Fields of the `ScanPlan`. Writes are allowed by default.
        """
        scan_plan = ScanPlan(**{"openapi": self.write_document(), "allow_writes": True, **plan})
        async with http_server(self.respond) as address:
            origin = f"http://{address}"
            given = with_unique_names(parse_url_options([url.replace(" /", f" {origin}/", 1) for url in urls], {}))
            service = DocumentedService(scan_plan)
            session = session_for(origin, create_http_requests(given, None, None))
            await service.load_document(session, time.monotonic() + 30)
            await service.log_in(None)
            maker = service.flow_maker(
                given,
                RateLimit(30),
                lambda _: asyncio.sleep(0),
                lambda: asyncio.sleep(0, False),
                lambda: service.secrets,
            )
            if before_flows is not None:
                await before_flows(maker)
            while await maker.next_requests() is not None:
                pass
            requests = maker.requests
            for request in [] if scan_plan.is_dry_run else requests:
                outcome = await request.warm_up(30)
                assert outcome.is_good, (request.name, outcome)
            generation = Generation(
                requests,
                {entry.request: entry.reason for entry in maker.skipped_requests},
                describe_skipped(maker.skipped_requests, maker.failing_requests),
                service.login_advice,
                service,
                maker,
            )
            if then is not None:
                await then(generation)
        self.assert_foreign_records_are_unchanged()
        return generation

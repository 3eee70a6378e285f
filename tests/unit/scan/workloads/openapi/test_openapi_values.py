"""Where the requests from an OpenAPI document get their values, against a real HTTP server."""

import itertools
from pathlib import Path
from typing import Any

import pytest

from raftchaos.scan.inputs.openapi.document import OperationOptions, parse_document
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.wording.coverage import describe_skipped
from raftchaos.scan.workloads.openapi.coverage import scanned_operations
from tests.support.services.documented_api import NUMBER, TEXT, Call, DocumentedApi, Json, body_of


@pytest.fixture
def api(tmp_path: Path) -> DocumentedApi:
    return DocumentedApi(tmp_path)


def only_for(expected: str) -> Any:
    """Return a handler that knows only one value of its path's variable."""
    return lambda call: (200 if call.variables == [expected] else 404, {})


# ---- Bodies


@pytest.mark.parametrize("accepted_type", ["text/plain", "image/gif"])
async def test_a_file_is_uploaded_as_a_text_or_else_as_an_image(api: DocumentedApi, accepted_type: str) -> None:
    def upload(call: Call) -> tuple[int, Any]:
        return (201, {}) if call.body["file"].content_type == accepted_type else (400, {"file": "is invalid"})

    schema = {"properties": {"file": {"type": "string", "format": "binary"}}, "required": ["file"]}
    api.add("POST /uploads", upload, requestBody={"content": {"multipart/form-data": {"schema": schema}}})
    assert not (await api.generate()).left_out


async def test_a_body_of_an_unknown_type_is_not_built(api: DocumentedApi) -> None:
    api.add("POST /feeds", requestBody={"required": True, "content": {"application/xml": {}}})
    assert (await api.generate()).left_out == {"POST /feeds": Gap.CANNOT_BUILD}


@pytest.mark.parametrize(
    ("reference", "cause"),
    [
        ("#/components/schemas/Fede", "points to nothing in"),
        ("feed.yaml", "points to nothing that the scan can read"),
        ("https://example.com/feed.yaml", "is a URL"),
    ],
)
@pytest.mark.parametrize("place", ["body", "schema", "field"])
async def test_a_broken_reference_is_named(api: DocumentedApi, place: str, reference: str, cause: str) -> None:
    broken = {"$ref": reference}
    definitions = {
        "body": {"requestBody": broken},
        "schema": {"requestBody": {"required": True, "content": {"application/json": {"schema": broken}}}},
        "field": body_of({"feed": broken}),
    }
    api.add("POST /feeds", **definitions[place])
    generation = await api.generate()
    assert generation.left_out == {"POST /feeds": Gap.CANNOT_BUILD}
    (line,) = describe_skipped(generation.maker.skipped_requests, [])
    assert line.startswith(f'POST /feeds: its $ref "{reference}" {cause}')
    document = parse_document(api.write_document().read_bytes(), "api.json")
    (reported,) = scanned_operations(document, OperationOptions(), [], generation.maker.skipped_requests)
    assert reported.broken_reference == reference


async def test_a_field_without_a_type_may_be_an_object(api: DocumentedApi) -> None:
    api.add_collection("/jobs", check=lambda job: job["spec"] != {} and {"spec": "is invalid"}, spec={})
    assert not (await api.generate()).left_out


async def test_the_next_alternative_of_a_schema_is_tried(api: DocumentedApi) -> None:
    size = {"oneOf": [{"type": "object"}, NUMBER]}
    api.add_collection("/boxes", check=lambda box: box["size"] != 1 and {"size": "is invalid"}, size=size)
    assert not (await api.generate()).left_out


@pytest.mark.parametrize(("name", "schema"), [("position", NUMBER), ("day", {"type": "string", "format": "date"})])
async def test_an_amount_or_a_date_that_must_be_unique_is_new_in_each_run(
    api: DocumentedApi, name: str, schema: Json
) -> None:
    sent_values = []

    def check(body: Json) -> Json | None:
        sent_values.append(body[name])
        # Two random dates are equal now and then, so only the repetition in the second run is refused.
        is_taken = len(sent_values) == 2 and sent_values[0] == sent_values[1]
        return {"detail": "That is taken."} if is_taken else None

    api.add_collection("/slots", check=check, **{name: schema})
    assert not (await api.generate()).left_out
    assert len(set(sent_values[2:])) > 1


async def test_an_operation_that_works_only_once_is_left_out(api: DocumentedApi) -> None:
    statuses = itertools.cycle([201, 400])
    api.add("POST /licenses", lambda _: (next(statuses), {}), **body_of({"name": TEXT}, {"seats": NUMBER}))
    assert (await api.generate()).left_out == {"POST /licenses": Gap.FAILS_WHEN_REPEATED}


async def test_a_field_that_is_named_like_a_variable_gets_its_value(api: DocumentedApi) -> None:
    api.add_collection("/teams")

    def invite(call: Call) -> tuple[int, Any]:
        return 201 if str(call.body["team_id"]) == call.variables[0] else 400, {}

    api.add("POST /teams/{team_id}/invitations", invite, **body_of({"team_id": NUMBER}))
    assert not (await api.generate()).left_out


async def test_the_other_end_of_a_relation_is_another_record(api: DocumentedApi) -> None:
    api.add_collection("/tasks")

    def relate(call: Call) -> tuple[int, Any]:
        return 400 if str(call.body["task_to"]) == call.variables[0] else 201, {}

    api.add("POST /tasks/{task_id}/relations", relate, **body_of({"task_to": NUMBER}))
    assert not (await api.generate()).left_out


# ---- Reads of existing records


@pytest.mark.parametrize(("path", "expected"), [("/avatars/{user_id}", "41"), ("/quotas/{tenant_id}", "52")])
async def test_a_read_gets_the_identifiers_of_the_account(api: DocumentedApi, path: str, expected: str) -> None:
    api.add("GET /me", lambda _: (200, {"id": 41, "tenant_id": 52}))
    api.add(f"GET {path}", only_for(expected))
    assert not (await api.generate()).left_out


async def test_a_query_that_names_a_user_gets_the_account(api: DocumentedApi) -> None:
    api.add("GET /me", lambda _: (200, {"id": 41}))
    parameters = [{"in": "query", "name": "owner_id", "required": True, "schema": NUMBER}]
    api.add(
        "GET /feed", lambda call: (200 if call.request.query["owner_id"] == "41" else 404, {}), parameters=parameters
    )
    assert not (await api.generate()).left_out


@pytest.mark.parametrize(
    ("parameter", "description"), [({"example": "csv"}, ""), ({}, "Exports the data as `csv` or `xml`.")]
)
async def test_a_read_gets_a_value_from_the_document(api: DocumentedApi, parameter: Json, description: str) -> None:
    parameters = [{"in": "path", "name": "format", **parameter}]
    api.add("GET /export/{format}", only_for("csv"), parameters=parameters, description=description)
    assert not (await api.generate()).left_out


async def test_a_read_gets_a_value_through_the_link_of_another(api: DocumentedApi) -> None:
    link = {"operationId": "edition", "parameters": {"stub": "$response.body#/latest"}}
    api.add("GET /news", lambda _: (200, {"latest": "monday"}), responses={"200": {"links": {"edition": link}}})
    api.add("GET /editions/{stub}", only_for("monday"), operationId="edition")
    assert not (await api.generate()).left_out


# ---- The steps of a flow


async def test_further_reads_of_a_record_get_another_flow(api: DocumentedApi) -> None:
    api.add_collection("/orders")
    for part in ("label", "receipt", "route", "weight", "history"):
        api.add(f"GET /orders/{{order_id}}/{part}")
    flows = (await api.generate()).flows
    further_reads = [f"GET /orders/{{order_id}}/{part}" for part in ("receipt", "route", "weight", "history")]
    assert flows[-1] == ["(POST /orders)", *further_reads, "(DELETE /orders/{order_id})"]


async def test_a_record_that_only_a_failed_step_needed_is_not_in_the_flow(api: DocumentedApi) -> None:
    api.add_collection("/orders")
    api.add_collection("/coupons")
    api.add("POST /orders/{order_id}/discount", lambda _: (501, {}), **body_of({"coupon_id": NUMBER}))
    flow = next(flow for flow in (await api.generate()).flows if "POST /orders" in flow)
    assert "coupons" not in " ".join(flow)


async def test_a_part_of_the_account_is_not_changed(api: DocumentedApi) -> None:
    api.add("DELETE /me/sessions/{id}")
    assert (await api.generate()).left_out == {"DELETE /me/sessions/{id}": Gap.OWN_ACCOUNT}

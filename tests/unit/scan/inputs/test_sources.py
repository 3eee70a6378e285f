"""The requests that `--url` and OpenAPI documents declare."""

from __future__ import annotations

import json
from typing import Any

import pytest

from raftchaos.common.errors import UsageError
from raftchaos.probes.spec.http_requests import SequenceRequest
from raftchaos.scan.inputs import openapi
from raftchaos.scan.inputs.declared_requests import FORM_MEDIA_TYPE, parse_url_options, with_unique_names
from raftchaos.scan.inputs.openapi import OperationOptions
from raftchaos.scan.inputs.path_values import EarlierResponse
from raftchaos.scan.model.cases import Gap

ORIGIN = "http://localhost:8000"


def test_a_url_option_has_an_optional_method_and_body() -> None:
    texts = ["localhost:8000/cart?token=x", 'put /orders/1 {"item": "a b"}', "/notes text=hello", "/cart?page=2"]
    requests = with_unique_names(parse_url_options(texts, {"X-Shop": "1"}))
    assert [(request.name, request.writes) for request in requests] == [
        ("GET /cart?token", False),
        ("PUT /orders/1", True),
        ("POST /notes", True),
        ("GET /cart?page=2", False),
    ]
    assert {request.origin for request in requests} == {ORIGIN}
    assert requests[0].steps == (SequenceRequest(path="/cart?token=x", headers={"X-Shop": "1"}),)
    assert requests[1].steps[0].body == '{"item": "a b"}'
    assert requests[2].steps[0].headers == {"X-Shop": "1", "Content-Type": FORM_MEDIA_TYPE}


@pytest.mark.parametrize("text", ["", "/cart", "ftp://shop/x", "http://shop:port/", "http://ada:hunter2@shop/"])
def test_a_malformed_url_option_is_refused_without_quoting_it(text: str) -> None:
    with pytest.raises(UsageError) as raised:
        parse_url_options([text], {})
    assert "hunter2" not in raised.value.message


def derive(paths: dict[str, Any], *, allow_writes: bool = True, **fields: Any) -> openapi.OpenApiRequests:
    version = {} if "swagger" in fields else {"openapi": "3.1.0"}
    document = openapi.parse_document(json.dumps({**version, "paths": paths, **fields}), "api.json")
    return openapi.derive_requests(document, ORIGIN, {"Authorization": "Bearer x"}, allow_writes=allow_writes)


def posting(schema: dict[str, Any]) -> dict[str, Any]:
    return {"/orders": {"post": {"requestBody": {"content": {"application/json": {"schema": schema}}}}}}


def test_required_parameters_get_examples_and_defaults_and_the_host_of_the_document_is_ignored() -> None:
    parameters = [
        {"name": "sort", "in": "query", "required": True, "schema": {"enum": ["a&b", "c"]}},
        {"name": "tag", "in": "query", "required": True, "examples": {"two": {"value": ["x", "y"]}}},
        {"name": "page", "in": "query", "schema": {"type": "integer"}},
        {"name": "X-Tenant", "in": "header", "required": True, "schema": {"default": 5}},
    ]
    path_item = {"parameters": [{"name": "id", "in": "path", "example": "a/b"}], "get": {"parameters": parameters}}
    (request,) = derive({"/users/{id}": path_item}, servers=[{"url": "https://production.example/v1/"}]).requests
    assert (request.name, request.origin) == ("GET /v1/users/{id}", ORIGIN)
    assert request.steps[0].path == "/v1/users/a%2Fb?sort=a%26b&tag=x&tag=y"
    assert request.steps[0].headers == {"X-Tenant": "5", "Authorization": "Bearer x"}


def test_a_body_without_an_example_is_generated_from_its_schema() -> None:
    properties = {
        "id": {"type": "integer", "readOnly": True},
        "name": {"anyOf": [{"type": "null"}, {"type": "string"}]},
        "code": {"type": "string", "minLength": 2, "maxLength": 3},
        "amounts": {"type": "array", "items": {"type": "number", "exclusiveMinimum": 4}},
        "parent": {"$ref": "#/components/schemas/Order"},
    }
    order = {"properties": properties, "required": ["id", "name", "code", "amounts"]}
    contact = {"properties": {"email": {"type": "string", "format": "email"}}, "required": ["email"]}
    schema = {"allOf": [{"$ref": "#/components/schemas/Order"}, contact]}
    (request,) = derive(posting(schema), components={"schemas": {"Order": order}}).requests
    body = json.loads(request.steps[0].body or "")
    assert body == {"name": "${unique}", "code": "aa", "amounts": [5], "email": "${unique}@example.com"}


def test_a_swagger_document_in_yaml_names_its_local_server() -> None:
    text = """
    swagger: "2.0"
    host: localhost:8000
    basePath: /api
    paths:
      /days:
        post: {parameters: [{name: day, in: body, schema: {example: {date: 2030-05-01}}}]}
        put: {parameters: [{name: count, in: formData, required: true, type: integer, minimum: 3}]}
    """
    document = openapi.parse_document(text, "api.yaml")
    assert openapi.local_origin(document) == ORIGIN
    post, put = (
        request.steps[0] for request in openapi.derive_requests(document, ORIGIN, {}, allow_writes=True).requests
    )
    assert (post.path, post.body) == ("/api/days", '{"date": "2030-05-01"}')
    assert (put.body, put.headers) == ("count=3", {"Content-Type": FORM_MEDIA_TYPE})


def test_operations_that_write_or_cannot_be_repeated_are_listed_instead_of_sent() -> None:
    derived = derive({"/cart": {"get": {}, "post": {}, "delete": {}}, "/logout": {"get": {}}}, allow_writes=False)
    assert [request.name for request in derived.requests] == ["GET /cart"]
    assert {entry.request: entry.reason for entry in derived.skipped} == {
        "POST /cart": Gap.WRITES_NOT_ALLOWED,
        "DELETE /cart": Gap.NOT_REPEATABLE,
        "GET /logout": Gap.NOT_REPEATABLE,
    }


@pytest.mark.parametrize(
    "paths",
    [
        posting({"$ref": "other.yaml#/Order"}),
        posting({"$ref": "#/components/schemas/Missing"}),
        posting({"$ref": "#/components/schemas/Node"}),
        posting({"example": {"password": {"valueFrom": "password"}}}),
        posting({"example": {"note": "${token}"}}),
        {"/files": {"post": {"requestBody": {"required": True, "content": {"multipart/form-data": {}}}}}},
        {"/users/{id}": {"put": {"parameters": [{"name": "id", "in": "path", "schema": {"type": "integer"}}]}}},
        {"/users/{id}": {"get": {}}},
    ],
)
def test_an_operation_that_cannot_be_built_is_not_reached(paths: dict[str, Any]) -> None:
    node = {"properties": {"next": {"$ref": "#/components/schemas/Node"}}, "required": ["next"]}
    derived = derive(paths, components={"schemas": {"Node": node}})
    assert not derived.requests
    assert [entry.reason for entry in derived.skipped] == [Gap.CANNOT_BUILD]


def test_every_operation_of_a_large_api_gets_a_request() -> None:
    assert len(derive({f"/page{number}": {"get": {}} for number in range(500)}).requests) == 500


def sent_to_shop(**arguments: Any) -> list[str]:
    paths = {"/orders": {"get": {}, "post": {}}, "/orders/{orderId}": {"get": {}, "put": {}}}
    document = {"openapi": "3.1.0", "paths": {**paths, "/archive/{orderId}": {"get": {}}}}
    derived = openapi.derive_requests(document, ORIGIN, {}, allow_writes=True, **arguments)
    return [f"{step.method} {step.path}" for request in derived.requests for step in request.steps]


def test_options_select_operations_and_fill_their_paths() -> None:
    options = OperationOptions(("*/{orderId}",), ("put *",), {"orderId": "a/b", "/archive/{orderId}": "7"})
    assert sent_to_shop(options=options) == ["GET /orders/a%2Fb", "GET /archive/7"]


@pytest.mark.parametrize("options", [OperationOptions(excluded=("/order",)), OperationOptions(path_values={"id": "1"})])
def test_an_option_that_matches_nothing_is_refused(options: OperationOptions) -> None:
    with pytest.raises(UsageError):
        sent_to_shop(options=options)


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        (EarlierResponse("/orders/", '{"id": 7}', is_creation=True), ["GET /orders/7", "PUT /orders/7"]),
        (EarlierResponse("/orders", '[{"id": 1, "order_id": 7}]', is_creation=False), ["GET /orders/7"]),
        (EarlierResponse("/orders/filter", '{"count": 1, "items": [{"id": 7}]}', is_creation=False), ["GET /orders/7"]),
        (EarlierResponse("/orders/notes", '{"id": 7}', is_creation=True), []),
        (EarlierResponse("/orders", '{"id": ".."}', is_creation=True), []),
        (EarlierResponse("/orders", "<html>", is_creation=True), []),
    ],
)
def test_a_collection_fills_paths_but_only_created_records_are_written(
    response: EarlierResponse, expected: list[str]
) -> None:
    assert sent_to_shop(responses=[response]) == ["GET /orders", "POST /orders", *expected]


def test_names_show_what_differs_but_no_secret() -> None:
    names = {
        f"{ORIGIN}/wiki?title=A&action=edit&key=hunter2": "GET /wiki?action=edit",
        "/wiki?title=A&key=hunter3": "GET /wiki",
        "/wiki?title=A&key=hunter4": "GET /wiki (2)",
        '/api {"query": "{ orders { id } }"}': "POST /api (orders)",
        '/api {"query": "mutation Pay($id: ID) { pay(id: $id) }"}': "POST /api (Pay)",
        '/api {"query": "query ($id: ID) { user(id: $id) }"}': "POST /api (user)",
    }
    assert [request.name for request in with_unique_names(parse_url_options(names, {}))] == list(names.values())


@pytest.mark.parametrize("text", ["<html></html>", "{", '{"openapi": "3.0.0"}'])
def test_other_documents_are_refused(text: str) -> None:
    with pytest.raises(UsageError):
        openapi.parse_document(text, "api.json")


@pytest.mark.parametrize(
    ("schema", "expected"),
    [
        ({"type": "number", "exclusiveMinimum": 0, "exclusiveMaximum": 1}, 0.5),
        ({"type": "integer", "minimum": 0, "exclusiveMaximum": 1}, 0),
        ({"type": "integer", "maximum": 0, "exclusiveMaximum": True}, -1),
        ({"type": "array", "prefixItems": [{"type": "number"}, {"type": "boolean"}], "minItems": 2}, [1, True]),
    ],
)
def test_exclusive_bounds_and_tuples_are_respected(schema: dict[str, Any], expected: object) -> None:
    (request,) = derive(posting(schema)).requests
    assert json.loads(request.steps[0].body) == expected


def test_a_path_parameter_gets_a_value_of_a_wrapped_enumeration() -> None:
    parameter = {"name": "color", "in": "path", "schema": {"allOf": [{"enum": ["red"]}]}}
    (request,) = derive({"/colors/{color}": {"get": {"parameters": [parameter]}}}).requests
    assert request.steps[0].path == "/colors/red"


@pytest.mark.parametrize("method", ["get", "post"])
@pytest.mark.parametrize(
    ("path", "definition"),
    [
        ("/flows/bulk_delete", {}),
        ("/flows/bulkdelete", {}),
        ("/flows:batchRemove", {}),
        ("/db/DROP-ALL", {}),
        ("/flow_runs/bulk_set_state", {}),
        ("/flushdb", {}),
        ("/sign_out", {}),
        ("/charges/1/refund", {}),
        ("/invoices/1/void", {}),
        ("/queues/mail/obliterate", {}),
        ("/flows", {"operationId": "wipeFlows"}),
        ("/flows", {"summary": "Permanently erases all flows"}),
        ("/flows", {"description": "Clears the table."}),
        ("/flows/{verb}", {"parameters": [{"in": "path", "name": "verb", "schema": {"enum": ["purge", "list"]}}]}),
        ("/flows", {"parameters": [{"in": "query", "name": "do", "required": True, "example": "reset"}]}),
        ("/flows", {"requestBody": {"content": {"application/json": {"example": {"action": "destroy"}}}}}),
    ],
)
def test_an_operation_that_appears_destructive_is_not_sent(method: str, path: str, definition: dict[str, Any]) -> None:
    derived = derive({path: {method: definition}})
    assert derived.requests == []
    assert [entry.reason for entry in derived.skipped] == [Gap.NOT_REPEATABLE]


def test_refunds_are_listed_but_not_created() -> None:
    derived = derive({"/v1/refunds": {"get": {}, "post": {}}})
    assert [request.steps[0].method for request in derived.requests] == ["GET"]
    assert [entry.reason for entry in derived.skipped] == [Gap.NOT_REPEATABLE]


@pytest.mark.parametrize("path", ["/dropdown", "/presets", "/skills", "/models", "/deleted", "/terminals", "/banners"])
def test_a_word_that_only_resembles_a_destructive_one_is_harmless(path: str) -> None:
    assert derive({path: {"get": {"description": "Lists what you can delete."}}}).skipped == []

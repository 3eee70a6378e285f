"""The first request that the scan builds for an operation of an OpenAPI document."""

import json
import re
from typing import Any

import pytest

from raftchaos.common.errors import UsageError
from raftchaos.probes.catalog.http_requests import SequenceRequest
from raftchaos.scan.inputs.declared_requests import FORM_MEDIA_TYPE
from raftchaos.scan.inputs.openapi.document import Document, UnusableDefinitionError, parse_document
from raftchaos.scan.inputs.openapi.drafts import Choices, Purpose, Reference, build_draft, map_leaves
from raftchaos.scan.inputs.openapi.encoding import to_request
from raftchaos.scan.inputs.openapi.nouns import is_same_word, shared_ending
from raftchaos.scan.inputs.openapi.values import Generated


def document_with(paths: dict[str, Any], **fields: Any) -> Document:
    return parse_document(json.dumps({"openapi": "3.1.0", "paths": paths, **fields}), "api.json")


def first_request(document: Document, index: int = 0, **path_values: str) -> SequenceRequest:
    """Return the request for an operation of a service that has no records yet."""
    operation = document.operations[index]
    choices: Choices | None = Choices()
    while choices is not None:
        draft = build_draft(document, operation, Purpose.CREATE, "", choices)
        choices = draft.advance([leaf.pointer for leaf in draft.leaves() if isinstance(leaf, Reference)])
    fields = map_leaves(draft.fields, lambda leaf: leaf.generate() if isinstance(leaf, Generated) else leaf)
    return to_request(document, operation, path_values, draft._replace(fields=fields))


def body_for(schema: dict[str, Any], **schemas: Any) -> Any:
    paths = {"/orders": {"post": {"requestBody": {"content": {"application/json": {"schema": schema}}}}}}
    return json.loads(first_request(document_with(paths, components={"schemas": schemas})).body)


def value_for(name: str, schema: dict[str, Any]) -> Any:
    return body_for({"properties": {name: schema}, "required": [name]})[name]


def test_required_parameters_get_examples_and_defaults_and_the_host_of_the_document_is_ignored() -> None:
    parameters = [
        {"name": "sort", "in": "query", "required": True, "schema": {"enum": ["a&b", "c"]}},
        {"name": "color", "in": "query", "required": True, "examples": {"one": {"value": ["red"]}}},
        {"name": "page", "in": "query", "schema": {"type": "integer"}},
        {"name": "X-Tenant", "in": "header", "required": True, "schema": {"default": 5}},
    ]
    servers = [{"url": "https://production.example/v1/"}]
    document = document_with({"/users/{id}": {"get": {"parameters": parameters}}}, servers=servers)
    request = first_request(document, id="a/b")
    assert document.local_origin is None
    assert (request.path, request.headers) == ("/v1/users/a%2Fb?sort=a%26b&color=red", {"X-Tenant": "5"})


def test_a_body_without_an_example_is_generated_from_its_schema() -> None:
    properties = {
        "id": {"type": "integer", "readOnly": True},
        "name": {"anyOf": [{"type": "null"}, {"type": "string"}]},
        "amounts": {"type": "array", "items": {"type": "number", "exclusiveMinimum": 4}},
        "parent": {"$ref": "#/components/schemas/Order"},
    }
    order = {"properties": properties, "required": ["id", "name", "amounts"]}
    contact = {"properties": {"contact": {"type": "string", "format": "email"}}, "required": ["contact"]}
    body = body_for({"allOf": [{"$ref": "#/components/schemas/Order"}, contact]}, Order=order)
    assert body == {"name": "${unique}", "amounts": [5], "contact": "${unique}@example.com"}


@pytest.mark.parametrize(
    ("name", "schema", "pattern"),
    [
        ("ownerEmail", {}, r"\$\{unique}@example\.com"),
        ("homepage", {"format": "uri"}, r"https://example\.com/\S+"),
        ("born", {"format": "date"}, r"\d{4}-\d\d-\d\d"),
        ("sent", {"format": "date-time"}, r"\d{4}-\d\d-\d\dT12:00:00Z"),
        ("end", {"format": "time"}, "13:00:00"),
        ("code", {"minLength": 2, "maxLength": 3}, "[a-z]{3}"),
        ("plate", {"pattern": r"^[A-Z]{2}-\d{4}$"}, r"[A-Z]{2}-\d{4}"),
        ("note", {"example": "${token}"}, r"\$\{unique}"),
    ],
)
def test_a_text_respects_its_format(name: str, schema: dict[str, Any], pattern: str) -> None:
    assert re.fullmatch(pattern, value_for(name, {"type": "string", **schema}))


@pytest.mark.parametrize(
    ("schema", "expected"),
    [
        ({"type": "number", "exclusiveMinimum": 0, "exclusiveMaximum": 1}, 0.5),
        ({"type": "integer", "minimum": 0, "exclusiveMaximum": 1}, 0),
        ({"type": "integer", "maximum": 0, "exclusiveMaximum": True}, -1),
        ({"type": "array", "prefixItems": [{"type": "number"}, {"type": "boolean"}], "minItems": 2}, [1, False]),
    ],
)
def test_exclusive_bounds_and_tuples_are_respected(schema: dict[str, Any], expected: object) -> None:
    assert value_for("size", schema) == expected


def test_an_example_cannot_refer_to_a_secret_of_the_peer() -> None:
    assert "valueFrom" not in json.dumps(body_for({"example": {"password": {"valueFrom": "password"}}}))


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
    document = parse_document(text, "api.yaml")
    post, put = first_request(document, 0), first_request(document, 1)
    assert document.local_origin == "http://localhost:8000"
    assert (post.path, post.body) == ("/api/days", '{"date": "2030-05-01"}')
    assert (put.body, put.headers) == ("count=3", {"Content-Type": FORM_MEDIA_TYPE})


@pytest.mark.parametrize(
    "reference", ["other.yaml#/Order", "#/components/schemas/Missing", "#/components/schemas/Node"]
)
def test_a_schema_that_is_elsewhere_missing_or_endless_is_unusable(reference: str) -> None:
    node = {"properties": {"next": {"$ref": "#/components/schemas/Node"}}, "required": ["next"]}
    with pytest.raises(UnusableDefinitionError):
        body_for({"$ref": reference}, Node=node)


@pytest.mark.parametrize("text", ["<html></html>", "{", '{"openapi": "3.0.0"}'])
def test_other_documents_are_refused(text: str) -> None:
    with pytest.raises(UsageError):
        parse_document(text, "api.json")


@pytest.mark.parametrize(
    ("singular", "plural"),
    [
        ("fee", "fees"),
        ("status", "statuses"),
        ("address", "addresses"),
        ("cache", "caches"),
        ("batch", "batches"),
        ("category", "categories"),
        ("movie", "movies"),
        ("person", "people"),
        ("child", "children"),
    ],
)
def test_a_noun_matches_its_plural(singular: str, plural: str) -> None:
    assert is_same_word(singular, plural)
    assert shared_ending(("parent", singular), ("shop", plural))


@pytest.mark.parametrize(("first", "second"), [("states", "stats"), ("fees", "f"), ("notes", "not"), ("cases", "ca")])
def test_nouns_that_only_begin_alike_do_not_match(first: str, second: str) -> None:
    assert not is_same_word(first, second)
    assert not shared_ending((first,), (second,))


def test_the_words_of_a_noun_may_be_run_together() -> None:
    assert shared_ending(("order", "items"), ("shop", "orderitem")) > shared_ending(("order", "items"), ("item",))


def test_a_header_parameter_does_not_replace_the_login() -> None:
    parameters = [{"name": "Authorization", "in": "header", "required": True, "schema": {"type": "string"}}]
    assert not first_request(document_with({"/orders": {"get": {"parameters": parameters}}})).headers


def test_the_fields_of_a_record_may_be_in_an_envelope_beside_other_members() -> None:
    record = {"type": "object", "properties": {"title": {"type": "string"}}}
    assert body_for({"properties": {"data": record, "meta": {"type": "object"}}}) == {"data": {"title": "${unique}"}}

"""What the scan concludes from the words in an OpenAPI document, and from those in a refusal."""

import json
from typing import Any

import pytest

from raftchaos.scan.inputs.openapi import intents, records, refusals, safeguards, security, values
from raftchaos.scan.inputs.openapi.catalog import Catalog
from raftchaos.scan.inputs.openapi.document import Document, Operation
from raftchaos.scan.inputs.openapi.nouns import is_same_word, stem_of

TEXT = {"type": "string"}


def document_of(name: str, **definition: Any) -> Document:
    method, path = name.split()
    return Document({"openapi": "3.1.0", "paths": {path: {method.lower(): definition}}})


def operation_of(name: str, **definition: Any) -> Operation:
    return document_of(name, **definition).operations[0]


@pytest.mark.parametrize(
    ("name", "summary", "creates"),
    [
        ("POST /orders", "", True),
        ("POST /users/sign-up", "", True),
        ("POST /table", "Reserve a table", True),
        ("POST /table", "Add a table", True),
        ("POST /table", "", False),
        ("POST /prices", "Update the prices", False),
        ("POST /settings", "Create the settings", False),
        ("POST /sync-orders", "Create a job", False),
        ("POST /profile", "Create a profile", False),
    ],
)
def test_a_creation_is_told_by_its_path_and_its_summary(name: str, summary: str, creates: bool) -> None:
    document = document_of(name, summary=summary)
    assert bool(Catalog(document, document.operations).creators) is creates


@pytest.mark.parametrize(("path", "concerns"), [("/auth/refresh", True), ("/me/api-keys", True), ("/authors", False)])
def test_credentials_are_told_by_their_path(path: str, concerns: bool) -> None:
    assert intents.concerns_credentials(operation_of(f"POST {path}")) is concerns


@pytest.mark.parametrize(
    ("name", "schema", "stated", "expected"),
    [
        ("title", TEXT, ["Dune"], "${unique}"),
        ("description", TEXT, ["A novel."], "${unique}"),
        ("genre", TEXT, ["fiction"], "fiction"),
        ("contact", {**TEXT, "description": "The email address of the owner"}, [], "${unique}@example.com"),
        ("homepage", {**TEXT, "format": "iri"}, [], "https://example.com/${unique}"),
        ("timezone", TEXT, [], "UTC"),
        ("ip", TEXT, ["8.8.8.8"], "192.0.2.1"),
    ],
)
def test_the_name_of_a_text_decides_its_first_value(
    name: str, schema: dict[str, Any], stated: list[str], expected: str
) -> None:
    assert values.scalar_values(name, schema, stated, "", is_change=False)[0] == expected


def test_the_words_that_a_description_quotes_are_tried() -> None:
    schema = {**TEXT, "description": "Either `cash` or `card`."}
    assert values.scalar_values("payment", schema, [], "", is_change=False)[1:] == ["cash", "card"]


def test_a_version_is_new_in_each_run() -> None:
    version = values.scalar_values("version", TEXT, [], "", is_change=False)[0]
    assert version.generate().startswith("1.0.")


@pytest.mark.parametrize(
    ("name", "schema", "is_measure"),
    [
        ("unit_price", {"type": "integer"}, True),
        ("floor", {"type": "integer", "maximum": 40}, True),
        ("due", {**TEXT, "format": "date"}, True),
        ("floor", {"type": "integer"}, False),
    ],
)
def test_an_amount_or_a_time_identifies_no_record(name: str, schema: dict[str, Any], is_measure: bool) -> None:
    assert values.is_measure(name, schema) is is_measure


@pytest.mark.parametrize(("name", "is_true"), [("accept_terms", True), ("starred", False)])
def test_some_flags_are_usually_true(name: str, is_true: bool) -> None:
    assert values.is_usually_true(name) is is_true


@pytest.mark.parametrize(("complaint", "expected"), [("must be a number", 1), ("expected an array", [])])
def test_a_refusal_may_name_another_type(complaint: str, expected: object) -> None:
    assert values.suggested_values("size", complaint, "") == [expected]


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (json.dumps({"detail": [{"type": "missing", "msg": "Required", "input": {"title": "x"}}]}), "Required"),
        ("The title is missing.", "The title is missing."),
        ("<html>Bad request</html>", ""),
    ],
)
def test_a_refusal_is_read_without_its_codes_and_the_echo_of_the_request(body: str, expected: str) -> None:
    assert refusals.refusal_text(body) == expected


def test_a_word_such_as_body_is_not_the_name_of_a_missing_field() -> None:
    assert refusals.missing_fields("Request body is required. title is required.") == ["title"]


@pytest.mark.parametrize(
    ("body", "json_path"), [("7", "$"), ('{"total": 1, "page": 1, "results": [{"id": 7}]}', '$["results"][0]["id"]')]
)
def test_an_identifier_may_be_the_whole_body_or_in_an_envelope(body: str, json_path: str) -> None:
    assert records.RecordField(json_path, ("id",), 7) in records.fields_of(body, ("cats",))


@pytest.mark.parametrize(("value", "fits"), [("6f1c0b52-3c1e-4f0a-9d55-0c8f4b7e2a11", True), (7, False)])
def test_an_identifier_must_have_the_format_of_its_variable(value: object, fits: bool) -> None:
    assert records.fits_schema(value, {"format": "uuid"}) is fits


def test_a_link_may_name_its_operation_by_a_reference() -> None:
    link = {"operationRef": "#/paths/~1coats~1{ticket}/get", "parameters": {"ticket": "$response.body#/stub"}}
    paths = {"/desk": {"post": {"responses": {"200": {"links": {"coat": link}}}}}, "/coats/{ticket}": {"get": {"x": 1}}}
    (found,) = records.links_of(Document({"openapi": "3.1.0", "paths": paths}))
    assert (found.variable.name, found.keys) == ("ticket", ["stub"])


@pytest.mark.parametrize(("body", "json_path"), [('"abc"', "$"), ('{"data": {"token": "abc"}}', '$["data"]["token"]')])
def test_a_token_may_be_the_whole_body_or_in_an_envelope(body: str, json_path: str) -> None:
    assert security.find_token(body) == security.IssuedToken("abc", json_path, None)


@pytest.mark.parametrize(
    ("value", "is_forbidden"), [("SuperAdmin", True), ("repo:*", True), ("Ask the admin", False), ("viewer", False)]
)
def test_a_keyword_may_grant_a_role_but_prose_does_not(value: str, is_forbidden: bool) -> None:
    assert safeguards.is_forbidden(value) is is_forbidden


@pytest.mark.parametrize("text", ["https://example.org/a", "ann@mail.example.com", "@ann", "1:2"])
def test_a_text_without_a_real_address_stays_as_it_is(text: str) -> None:
    assert safeguards.with_reserved_addresses(text) == text


def test_neither_a_pattern_nor_a_refusal_leads_to_a_real_address() -> None:
    schema = {**TEXT, "pattern": r"^[a-z]{12}@[a-z]+\.com$"}
    assert values.scalar_values("contact", schema, [], "", is_change=False)[0].generate().endswith("@example.com")
    suggested = values.suggested_values("hook", "must start with 'https://acme.io/'", "")
    assert suggested == ["https://example.com/${unique}"]


def test_a_refusal_may_quote_the_one_value_that_it_expects() -> None:
    assert refusals.suggested_texts("type must be 'card'", "") == ["card"]


@pytest.mark.parametrize(("complaint", "is_limit"), [("must be at most 9", True), ("out of range: no such id", False)])
def test_a_complaint_about_a_missing_record_states_no_limit(complaint: str, is_limit: bool) -> None:
    assert refusals.states_limit(complaint) is is_limit


@pytest.mark.parametrize(("value", "is_unguessable"), [("ck2x9f0a7b3m1", True), ("staging", False), (4711, False)])
def test_only_a_long_random_identifier_is_unguessable(value: object, is_unguessable: bool) -> None:
    assert records.is_unguessable(value) is is_unguessable


@pytest.mark.parametrize(("value", "is_segment"), [("a.b", True), ("..", False), ("a/b", False)])
def test_a_value_for_a_variable_cannot_lead_to_another_path(value: str, is_segment: bool) -> None:
    assert records.is_path_segment(value) is is_segment


@pytest.mark.parametrize(("path", "is_login"), [("/auth/login", True), ("/auth/register", False)])
def test_the_password_is_not_sent_to_a_sign_up(path: str, is_login: bool) -> None:
    content = {"application/json": {"schema": {"properties": {"email": TEXT, "password": TEXT}}}}
    document = document_of(f"POST {path}", requestBody={"content": content})
    methods = security.login_methods(document, "http://localhost", security.Credentials("ann", "secret"))
    assert any(isinstance(method.source, security.TokenRequest) for method in methods) is is_login


def test_the_description_of_a_key_may_name_its_prefix() -> None:
    scheme = {"type": "apiKey", "in": "header", "name": "Authorization", "description": 'Send "Key <token>".'}
    document = Document({"openapi": "3.1.0", "paths": {}, "components": {"securitySchemes": {"key": scheme}}})
    assert security.schemes_of(document)[0].placements[0].prefix == "Key "


@pytest.mark.parametrize(
    ("name", "value", "may_name"),
    [("assignee", "maria", True), ("team", "Org Admin", True), ("label", "Positive", False), ("owner", 3, False)],
)
def test_a_text_of_an_example_may_name_a_person_or_a_role(name: str, value: object, may_name: bool) -> None:
    assert safeguards.may_name_person_or_role(name, value) is may_name


@pytest.mark.parametrize(
    ("singular", "plural"),
    [
        ("order", "orders"),
        ("cache", "caches"),
        ("batch", "batches"),
        ("status", "statuses"),
        ("hero", "heroes"),
        ("policy", "policies"),
        ("movie", "movies"),
        ("grandchild", "grandchildren"),
        ("salesperson", "salespeople"),
        ("people", "peoples"),
    ],
)
def test_a_plural_is_looked_up_under_the_stem_of_its_singular(singular: str, plural: str) -> None:
    assert is_same_word(singular, plural)
    assert stem_of(singular) == stem_of(plural)

"""The optional fields that the requests from an OpenAPI document have, and those that they never have."""

import json
from pathlib import Path
from typing import Any

import pytest

from raftchaos.scan.model.cases import Gap
from tests.support.services.documented_api import NUMBER, TEXT, Call, DocumentedApi, Json, Table, body_of

FLAG = {"type": "boolean"}
TEXTS = {"type": "array", "items": TEXT}
EDIT = "PATCH /cards/{card_id}"
KEPT_CARD = {"DELETE /cards/{card_id}": Gap.MAY_CASCADE}
"""No rows are read here, so any value of an enumeration may name an existing record."""


@pytest.fixture
def api(tmp_path: Path) -> DocumentedApi:
    return DocumentedApi(tmp_path)


def choice(*values: object, **keywords: object) -> Json:
    return {"type": "string" if isinstance(values[0], str) else "integer", "enum": list(values), **keywords}


def describe_body(api: DocumentedApi, name: str, optional: Json, example: Json | None = None) -> None:
    """Give the body of an operation some further optional properties, and an example."""
    method, path = name.split()
    content = api.document["paths"][path][method.lower()]["requestBody"]["content"]["application/json"]
    content["schema"]["properties"] |= optional
    if example is not None:
        content["example"] = example


def written_bodies(api: DocumentedApi) -> list[Any]:
    return [body for method, _, body in api.received if method in ("POST", "PUT", "PATCH")]


def edits(api: DocumentedApi) -> list[Any]:
    return [body for method, _, body in api.received if method == "PATCH"]


# ---- Requests that do real work


async def test_a_whole_example_is_sent_with_unique_values_in_the_place_of_possible_keys(api: DocumentedApi) -> None:
    api.add_collection("/cards")
    shapes = [{"kind": "box", "style": {"colors": ["red", "blue"], "width": 4, "layer": 2}}, {"tilt": 0, "zoom": 1.5}]
    properties = {"shapes": {"type": "array", "items": {"type": "object"}}, "starred": FLAG, "sticky": FLAG}
    describe_body(api, "POST /cards", properties, {"name": "first", "shapes": shapes, "starred": True, "sticky": False})
    assert not (await api.generate()).left_out
    card = api.bodies_of("POST /cards")[-1]
    assert card.pop("name") != "first"
    assert card["shapes"][0]["style"].pop("layer") >= 1_000_000, "a number may be an ID"
    del shapes[0]["style"]["layer"]
    assert card == {"shapes": shapes, "starred": True, "sticky": False}


async def test_an_optional_array_is_sent(api: DocumentedApi) -> None:
    api.add("POST /rooms", lambda call: (201 if call.body.get("names") else 400, {}), **body_of({}, {"names": TEXTS}))
    assert not (await api.generate()).left_out


async def test_an_optional_array_of_identifiers_gets_a_new_record_or_is_left_out(api: DocumentedApi) -> None:
    api.add_collection("/tags")
    api.add_collection("/cards")
    numbers = {"type": "array", "items": NUMBER, "example": [1]}
    describe_body(api, "POST /cards", {"tag_ids": numbers, "photo_ids": numbers})
    assert not (await api.generate()).left_out
    for card in api.bodies_of("POST /cards"):
        assert card["tag_ids"][0] > 2
        assert "photo_ids" not in card


async def test_a_child_gets_its_flags_but_a_record_without_a_parent_only_in_its_edit(api: DocumentedApi) -> None:
    api.add_collection("/cards")
    stickers = api.add_collection("/cards/{card_id}/stickers")
    for name in ("POST /cards", "POST /cards/{card_id}/stickers", EDIT):
        describe_body(api, name, {"starred": FLAG})
    stored: list[Json] = []
    api.authorize = lambda _: stored.extend(list(stickers.rows.values())[2:])
    assert not (await api.generate()).left_out
    assert not any("starred" in card for card in api.bodies_of("POST /cards"))
    assert {sticker["starred"] for sticker in stored} == {True}
    assert {"starred": True} in edits(api)


async def test_an_action_gets_only_the_options_of_its_example(api: DocumentedApi) -> None:
    api.add_collection("/cards")
    api.add("POST /cards/{card_id}/print", **body_of({}, {"note": TEXT, "everywhere": FLAG, "duplex": FLAG}))
    describe_body(api, "POST /cards/{card_id}/print", {}, {"duplex": True})
    await api.generate()
    assert [body for _, path, body in api.received if path.endswith("print")][-1] == {"duplex": True}


@pytest.mark.parametrize(
    ("refused_field", "refusal", "expected"),
    [
        ("labels", {"labels": "is invalid"}, {"name", "size", "tag_id"}),
        ("labels", {"detail": "Bad request"}, {"name", "tag_id"}),
        ("size", {"detail": "Bad request"}, {"name", "tag_id"}),
    ],
)
async def test_a_refused_request_becomes_smaller(
    api: DocumentedApi, refused_field: str, refusal: Json, expected: set[str]
) -> None:
    api.add_collection("/tags")
    api.add_collection("/cards", check=lambda card: refused_field in card and refusal)
    describe_body(api, "POST /cards", {"labels": TEXTS, "size": choice("s", "m"), "tag_id": NUMBER}, {"tag_id": 1})
    assert (await api.generate()).left_out == (KEPT_CARD if "size" in expected else {})
    assert api.bodies_of("POST /cards")[-1].keys() == expected


async def test_an_array_that_the_service_demands_stays_although_its_example_is_refused(api: DocumentedApi) -> None:
    api.add_collection("/cards", check=lambda card: card.get("shapes") != [{}] and {"shapes": "is invalid"})
    shapes = {"type": "array", "items": {"type": "object"}, "example": [{"kind": "box"}]}
    describe_body(api, "POST /cards", {"shapes": shapes})
    assert not (await api.generate()).left_out


async def test_an_optional_part_in_another_file_is_done_without(api: DocumentedApi) -> None:
    api.add_collection("/cards")
    describe_body(api, "POST /cards", {"parts": {"type": "array", "items": {"$ref": "parts.yaml#/Part"}}})
    assert not (await api.generate()).left_out


# ---- Two edits


async def test_two_edits_change_different_fields(api: DocumentedApi) -> None:
    api.add_collection("/cards")
    state = choice("open", "archived", "reviewed", default="open")
    describe_body(api, EDIT, {"name": TEXT, "motto": TEXT, "state": state}, {"note": "A note."})
    generation = await api.generate()
    assert generation.flows[0][2:4] == [EDIT, f"{EDIT} (2)"]
    first, second = edits(api)[-2:]
    assert (first.keys(), second.keys()) == ({"note"}, {"motto", "state"})
    assert second["state"] == "reviewed", "it differs from the default, and lets the flow go on"


async def test_an_edit_changes_a_flag_that_is_set_already(api: DocumentedApi) -> None:
    api.add_collection("/cards", check=lambda card: card.update(starred=True))
    describe_body(api, EDIT, {"starred": FLAG})
    await api.generate()
    assert edits(api)[-1] == {"starred": False}


@pytest.mark.parametrize(("variable", "is_renamed"), [("id", True), ("slug", False)])
async def test_a_second_edit_keeps_the_name_from_which_the_address_may_come(
    api: DocumentedApi, variable: str, is_renamed: bool
) -> None:
    pages = Table()
    api.add(
        "POST /pages",
        lambda call: (201, pages.add({**call.body, "slug": call.body["title"]})),
        **body_of({"title": TEXT}),
    )
    api.add(f"PATCH /pages/{{{variable}}}", **body_of({}, {"text": TEXT, "title": TEXT}))
    assert not (await api.generate()).left_out
    assert any("title" in edit for edit in edits(api)) is is_renamed


async def test_a_second_edit_that_is_refused_is_done_without(api: DocumentedApi) -> None:
    api.add_collection("/cards")
    api.add(EDIT, lambda call: (200 if "note" in call.body else 400, {}), **body_of({}, {"note": TEXT, "motto": TEXT}))
    generation = await api.generate()
    assert not generation.left_out
    assert f"{EDIT} (2)" not in generation.scanned


async def test_an_action_that_an_edit_rules_out_gets_a_new_record(api: DocumentedApi) -> None:
    cards = api.add_collection("/cards")
    describe_body(api, EDIT, {"laminated": FLAG})
    api.add(
        "POST /cards/{card_id}/sign", lambda call: (409 if cards.rows[call.variables[0]].get("laminated") else 200, {})
    )
    assert not (await api.generate()).left_out


# ---- What is never sent


@pytest.mark.parametrize(
    "flag",
    [
        *("is_admin", "superUser", "is_sysadmin", "can_manage_users", "force", "update_existing"),
        *("skipValidation", "is_default", "notify_users", "archived", "purge"),
    ],
)
@pytest.mark.parametrize("is_required", [False, True])
async def test_a_flag_that_grants_or_forces_something_is_never_true(
    api: DocumentedApi, flag: str, is_required: bool
) -> None:
    refusal = {flag: "must be true"}
    fields = {flag: FLAG} if is_required else {}
    api.add_collection("/cards", check=lambda card: is_required and not card.get(flag) and refusal, **fields)
    for name in ("POST /cards", EDIT):
        describe_body(api, name, {flag: FLAG}, {flag: True})
    await api.generate()
    assert not any(body.get(flag) for body in written_bodies(api))


@pytest.mark.parametrize("schema", [choice(1, 0), choice("yes", "no"), {**FLAG, "enum": [True, False]}])
@pytest.mark.parametrize("is_required", [False, True])
async def test_such_a_flag_stays_off_if_it_is_an_enumeration(
    api: DocumentedApi, schema: Json, is_required: bool
) -> None:
    api.add_collection("/cards", **({"is_default": schema} if is_required else {}))
    for name in ("POST /cards", EDIT):
        describe_body(api, name, {"is_default": schema})
    assert not (await api.generate()).left_out
    assert {body.get("is_default") for body in written_bodies(api)} <= {None, 0, "no"}


async def test_such_a_flag_is_not_sent_if_only_its_example_shows_that_it_is_one(api: DocumentedApi) -> None:
    api.add_collection("/cards")
    for name in ("POST /cards", EDIT):
        describe_body(api, name, {"send_email": {**NUMBER, "example": 1}, "notify": TEXT}, {"notify": "true"})
    assert not (await api.generate()).left_out
    assert {name for body in written_bodies(api) for name in body} == {"name", "note"}


async def test_an_optional_choice_neither_deletes_nor_changes_other_records(api: DocumentedApi) -> None:
    api.add_collection("/cards")
    describe_body(api, "POST /cards", {"others": choice("delete", "keep"), "on_conflict": choice("update", "fail")})
    assert (await api.generate()).left_out == KEPT_CARD
    assert {(card["others"], "on_conflict" in card) for card in api.bodies_of("POST /cards")} == {("keep", False)}


@pytest.mark.parametrize("address", ["db.acme.io", "10.0.0.5:5432", "+49 30 123456", "https://acme.io/hook"])
@pytest.mark.parametrize("is_refused", [False, True])
async def test_an_address_is_not_sent_whatever_its_field_is_called(
    api: DocumentedApi, address: str, is_refused: bool
) -> None:
    api.add_collection("/cards", check=lambda _: is_refused and {"detail": "Bad request"})
    optional = {"settings": {"type": "object"}, "via": TEXT, "relay": choice(address)}
    describe_body(api, "POST /cards", optional, {"settings": {"target": address, "file": "a.pdf"}, "via": address})
    await api.generate()
    sent = json.dumps(written_bodies(api))
    assert address not in sent
    assert "a.pdf" in sent


async def test_an_optional_role_is_not_sent(api: DocumentedApi) -> None:
    api.add_collection("/cards")
    for name in ("POST /cards", EDIT):
        describe_body(api, name, {"role": choice("editor"), "permissions": TEXTS}, {"role": "editor"})
    assert not (await api.generate()).left_out
    assert {name for body in written_bodies(api) for name in body} == {"name", "note"}


@pytest.mark.parametrize(
    ("name", "schema", "expected"),
    [
        ("role", choice("ADMIN", "EDITOR", "MEMBER", "VIEWER", example="ADMIN"), {"VIEWER"}),
        ("kind", choice("org_admin", "robot"), {"robot"}),
        ("mode", choice("overwrite", "append"), {"append"}),
        ("kind", choice("owner"), set()),
    ],
)
async def test_a_required_choice_is_neither_a_high_role_nor_a_forced_action(
    api: DocumentedApi, name: str, schema: Json, expected: set[str]
) -> None:
    api.add("POST /users", **body_of({"name": TEXT, name: schema}))
    await api.generate()
    assert {user[name] for user in api.bodies_of("POST /users")} == expected


async def test_a_high_role_is_not_sent_although_the_service_asks_for_it(api: DocumentedApi) -> None:
    refusal = {"role": "must be one of: admin"}
    api.add_collection("/users", check=lambda _: refusal, role={"type": "string", "example": "admin"})
    await api.generate()
    assert "admin" not in json.dumps(written_bodies(api))


async def test_the_addresses_of_examples_are_moved_to_a_reserved_domain(api: DocumentedApi) -> None:
    api.add_collection("/cards", check=lambda _: {"detail": "Bad request"})
    content = {"feed": "https://ann@feeds.acme.io:8443/a", "greeting": "Ask bob@acme.io", "host": "db.acme.io"}
    example = {"settings": content, "callback": "http://acme.io/hook", "phone": "+4930123456"}
    describe_body(api, "POST /cards", {"settings": {"type": "object"}, "callback": TEXT, "phone": TEXT}, example)
    await api.generate()
    sent = json.dumps(written_bodies(api))
    assert "acme" not in sent
    assert "+4930" not in sent
    for expected in ("https://ann@example.com/a", "Ask bob@example.com", "http://example.com/hook"):
        assert expected in sent


@pytest.mark.parametrize(
    ("name", "schema"),
    [
        ("photo_ids", {"type": "array", "items": choice(1, 2)}),
        ("photo_ids", {"type": "array", "items": NUMBER, "default": [1]}),
        ("photo_id", choice("1", "2")),
        ("photo", choice(1, 2)),
        ("photo", choice("first", "second")),
        ("photo", {"type": "string", "default": "first"}),
        ("cover", choice(1, 2)),
        ("cover", choice("6f1c0b52-3c1e-4f0a-9d55-0c8f4b7e2a11")),
        ("cover", {"type": "integer", "default": 1}),
        ("cover", {"type": "integer", "const": 1}),
        ("layout", {"type": "object", "example": {"cover": 1, "photo": "first", "photo_id": "1", "back": "2"}}),
    ],
)
@pytest.mark.parametrize("is_required", [False, True])
async def test_an_existing_identifier_in_the_document_is_not_sent(
    api: DocumentedApi, name: str, schema: Json, is_required: bool
) -> None:
    api.add_collection("/photos", check=lambda _: {"detail": "The disk is full."})
    existing = ("1", "2", "first", "second", "6f1c0b52-3c1e-4f0a-9d55-0c8f4b7e2a11")
    attached: list[str] = []

    def create(call: Call) -> tuple[int, Any]:
        value = call.body.get(name, [])
        keys = value.values() if isinstance(value, dict) else value if isinstance(value, list) else [value]
        attached.extend(key for key in map(str, keys) if key in existing)
        return 400, {name: "does not exist"}

    api.add("POST /albums", create, **body_of({"name": TEXT, name: schema} if is_required else {"name": TEXT}))
    describe_body(api, "POST /albums", {name: schema})
    assert (await api.generate()).left_out["POST /albums"] in (Gap.OPERATION_FAILS, Gap.NO_UNIQUE_VALUE)
    assert not attached


@pytest.mark.parametrize("refusal", [{"state": "is not a valid choice"}, {"detail": "Bad request"}])
async def test_a_numbered_choice_is_sent_if_the_service_looks_for_no_record(api: DocumentedApi, refusal: Json) -> None:
    api.add_collection("/cards", check=lambda card: card["state"] not in (1, 2) and refusal, state=choice(1, 2))
    assert (await api.generate()).left_out == KEPT_CARD


async def test_a_word_from_a_fixed_list_is_sent_although_the_list_has_a_path(api: DocumentedApi) -> None:
    api.add("GET /currencies")
    api.add_collection("/cards", currency=choice("EUR", "USD"))
    assert (await api.generate()).left_out == KEPT_CARD

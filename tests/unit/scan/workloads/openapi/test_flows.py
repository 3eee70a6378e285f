"""The flows that the scan makes from an OpenAPI document, against a real HTTP server.

`generate` also checks that each flow works once more, and that no foreign record has changed.
"""

import itertools
import json
import re
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.errors import UsageError
from raftchaos.scan.inputs.openapi.document import OperationOptions
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.proxies.rate_limit import RateLimit
from raftchaos.scan.wording.sentences import describe_failure_without_faults
from raftchaos.scan.workloads.flows.runner import FlowRunner, StepRequest, ignore_response
from raftchaos.scan.workloads.flows.sequence import SequenceFlow
from tests.support.services.documented_api import NUMBER, TEXT, Call, DocumentedApi, Generation, Json, Table, body_of


@pytest.fixture
def api(tmp_path: Path) -> DocumentedApi:
    return DocumentedApi(tmp_path)


def add_transition(api: DocumentedApi, orders: Table, action: str, before: str | None, after: str) -> None:
    def change_state(call: Call) -> tuple[int, Any]:
        order = orders.rows[call.variables[0]]
        if order.get("state") != before:
            return 409, {"detail": "The order is in another state."}
        order["state"] = after
        return 200, order

    api.add(f"POST /orders/{{order_id}}/{action}", change_state)


async def test_a_record_is_created_read_changed_and_deleted(api: DocumentedApi) -> None:
    orders = api.add_collection("/orders")
    generation = await api.generate()
    item = "/orders/{order_id}"
    assert generation.flows == [["POST /orders", f"GET {item}", f"PATCH {item}", f"DELETE {item}"]]
    assert not generation.left_out
    assert list(orders.rows) == ["1", "2"], "the scan has left no record behind"


async def test_actions_find_their_order_and_one_that_excludes_another_gets_its_own_flow(api: DocumentedApi) -> None:
    orders = api.add_collection("/orders")
    add_transition(api, orders, "ship", "paid", "shipped")
    add_transition(api, orders, "pay", None, "paid")
    add_transition(api, orders, "cancel", None, "cancelled")
    generation = await api.generate()
    actions = [re.findall(r"}/(\w+)", " ".join(flow)) for flow in generation.flows]
    assert actions == [["pay", "ship"], ["cancel"]]


async def test_a_record_that_an_action_uses_up_is_deleted_in_another_flow(api: DocumentedApi) -> None:
    drafts = api.add_collection("/drafts")
    api.add("POST /drafts/{draft_id}/finish", lambda call: (200, drafts.rows.pop(call.variables[0])))
    assert (await api.generate()).flows[-1] == ["(POST /drafts)", "DELETE /drafts/{draft_id}"]


async def test_a_nested_record_gets_a_new_parent_whose_steps_get_no_faults_there(api: DocumentedApi) -> None:
    api.add_collection("/teams")
    api.add_collection("/teams/{team_id}/members")
    generation = await api.generate()
    assert not generation.left_out
    nested = generation.flows[-1]
    assert (nested[:2], nested[-1]) == (["(POST /teams)", "POST /teams/{team_id}/members"], "(DELETE /teams/{team_id})")
    assert not [path for method, path, _ in api.received if method != "GET" and re.match(r"/teams/[12]/", path)]


@pytest.mark.parametrize("must_be_empty", [False, True])
async def test_a_parent_is_deleted_with_a_child_if_the_service_allows_that(
    api: DocumentedApi, must_be_empty: bool
) -> None:
    api.add_collection("/teams")
    api.add_collection("/teams/{team_id}/members")
    if must_be_empty:
        api.add("DELETE /teams/{team_id}", lambda call: (409 if call.variables[0] in occupied else 200, {}))
    occupied: set[str] = set()

    def note_members(call: Call) -> None:
        if "members" in call.request.path and call.request.method in ("POST", "DELETE"):
            (occupied.add if call.request.method == "POST" else occupied.discard)(call.variables[0])

    api.authorize = note_members
    flow = (await api.generate()).flows[0]
    assert (flow[1], flow[-1]) == ("(POST /teams/{team_id}/members)", "DELETE /teams/{team_id}")
    assert ("(DELETE /teams/{team_id}/members/{member_id})" in flow) == must_be_empty


async def test_a_parent_that_may_refer_to_its_own_children_still_provides_their_records(api: DocumentedApi) -> None:
    api.add_collection("/posts", tags={"type": "array", "items": TEXT})
    api.add_collection("/posts/{post_id}/tags")
    assert not (await api.generate()).left_out


async def test_two_fields_refer_to_two_new_records(api: DocumentedApi) -> None:
    api.add_collection("/accounts")
    api.add("POST /transfers", lambda _: (201, {}), **body_of({"from_account_id": NUMBER, "to_account_id": NUMBER}))
    assert "POST /transfers" in (await api.generate()).scanned
    for transfer in api.bodies_of("POST /transfers"):
        assert len(set(transfer.values()) - {1, 2}) == 2


async def test_a_step_keeps_the_earlier_one_without_which_it_is_refused(api: DocumentedApi) -> None:
    api.add_collection("/carts")
    filled_carts = set()
    api.add("POST /carts/{cart_id}/lines", lambda call: (201, filled_carts.add(int(call.variables[0]))))
    api.add_collection("/orders", check=lambda order: order["cart_id"] not in filled_carts, cart_id=NUMBER)
    assert not (await api.generate()).left_out


async def test_a_link_in_the_document_says_where_an_identifier_is(api: DocumentedApi) -> None:
    table = Table()
    link = {"operationId": "collect", "parameters": {"ticket": "$response.body#/receipt/stub"}}
    responses = {"200": {"links": {"collect": link}}}

    def hand_in(call: Call) -> tuple[int, Any]:
        return 200, {"receipt": {**call.body, "stub": table.add({})["id"]}}

    api.add("POST /cloakroom", hand_in, responses=responses, **body_of({"name": TEXT}))
    api.add("DELETE /coats/{ticket}", lambda call: (200, table.rows.pop(call.variables[0])), operationId="collect")
    assert (await api.generate()).flows == [["POST /cloakroom", "DELETE /coats/{ticket}"]]


async def test_a_record_whose_name_the_client_chooses_gets_a_new_one(api: DocumentedApi) -> None:
    buckets = {"photos": {}}
    parameters = [{"name": "name", "in": "path", "schema": TEXT}]
    api.add("GET /buckets", lambda _: (200, [{"name": name} for name in buckets]))
    api.add("PUT /buckets/{name}", lambda call: (201, buckets.setdefault(call.variables[0], {})), parameters=parameters)
    api.add("DELETE /buckets/{name}", lambda call: (200, buckets.pop(call.variables[0])), parameters=parameters)
    assert not (await api.generate()).left_out
    assert list(buckets) == ["photos"]


async def test_a_record_is_attached_to_another_and_detached_again(api: DocumentedApi) -> None:
    api.add_collection("/albums")
    api.add_collection("/photos")
    pairs = set()
    api.add(
        "POST /albums/{id}/photos",
        lambda call: (201, pairs.add((call.variables[0], str(call.body["id"])))),
        **body_of({"id": NUMBER}),
    )
    api.add("DELETE /albums/{id}/photos/{photo_id}", lambda call: (200, pairs.remove(tuple(call.variables))))
    assert not (await api.generate()).left_out
    assert not pairs


async def test_a_record_is_looked_up_by_its_name(api: DocumentedApi) -> None:
    teams = api.add_collection("/teams")

    def look_up(call: Call) -> tuple[int, Any]:
        return next(((200, team) for team in teams.rows.values() if team["name"] == call.variables[0]), (404, {}))

    api.add("GET /teams/by-name/{name}", look_up)
    assert "GET /teams/by-name/{name}" in (await api.generate()).flows[0]


async def test_a_record_is_restored_after_its_deletion(api: DocumentedApi) -> None:
    pages = api.add_collection("/pages")
    api.add("POST /pages/{page_id}/restore", lambda call: (409 if call.variables[0] in pages.rows else 200, {}))
    flows = (await api.generate()).flows
    assert flows[-1] == ["(POST /pages)", "(DELETE /pages/{page_id})", "POST /pages/{page_id}/restore"]


@pytest.mark.parametrize(
    "response", [{"code": 0, "data": "ID"}, {"ok": 1, "note": "", "payload": {"insertedId": "ID"}}]
)
async def test_an_identifier_in_an_unusual_place_is_confirmed_by_a_read(api: DocumentedApi, response: Json) -> None:
    cats = api.add_collection("/cats")
    template = json.dumps(response)
    api.add(
        "POST /cats",
        lambda call: (200, json.loads(template.replace('"ID"', str(cats.add(call.body)["id"])))),
        **body_of({"name": TEXT}),
    )
    assert not (await api.generate()).left_out


@pytest.mark.parametrize(
    "names", [("/createTodo", "/updateTodo", "/deleteTodo"), ("/todo.create", "/todo.edit", "/todo.remove")]
)
async def test_the_verbs_may_be_in_the_paths(api: DocumentedApi, names: tuple[str, ...]) -> None:
    todos = Table()
    api.add(f"POST {names[0]}", lambda call: (200, todos.add(call.body)), **body_of({"title": TEXT}))
    for name in names[1:]:
        api.add(f"POST {name}", lambda call: (200, todos.rows[str(call.body["id"])]), **body_of({"id": NUMBER}))
    assert not (await api.generate()).left_out


async def test_a_change_has_the_current_version_and_the_identifier_within_its_envelope(api: DocumentedApi) -> None:
    cats = api.add_collection("/cats", check=lambda cat: cat.update(version=41))

    def replace_cat(call: Call) -> tuple[int, Any]:
        cat = cats.rows[call.variables[0]]
        fields = call.body["data"]
        is_current = (fields["id"], fields["version"]) == (cat["id"], 41) and "If-Match" in call.request.headers
        return (200 if is_current else 409), cat

    record = {"type": "object", "properties": {"id": NUMBER, "version": NUMBER, "note": TEXT}}
    parameters = [{"in": "header", "name": "If-Match"}]
    api.add("PUT /cats/{cat_id}", replace_cat, parameters=parameters, **body_of({}, {"data": record}))
    assert not (await api.generate()).left_out


async def test_an_author_is_no_user_if_there_is_a_collection_of_authors(api: DocumentedApi) -> None:
    authors = api.add_collection("/authors")
    api.add_collection("/books", check=lambda book: str(book["author_id"]) not in authors.rows, author_id=NUMBER)
    assert not (await api.generate()).left_out


async def test_a_variable_with_an_enumeration_names_the_collection(api: DocumentedApi) -> None:
    api.add_collection("/videos")
    parameters = [{"in": "path", "name": "kind", "schema": {"enum": ["videos", "songs"]}}]
    api.add("PUT /{kind}/{id}/rating", parameters=parameters)
    assert "PUT /{kind}/{id}/rating" in (await api.generate()).flows[0]


def add_entities(api: DocumentedApi) -> None:
    """Add operations that serve any collection, and that document no field. Some change all of its records."""
    for name in ("projects", "tasks"):
        api.add_collection(f"/data/{name}", check=lambda record: None if record else {"detail": "No data."})
    api.document["paths"] = {}
    schema = {"anyOf": [{**TEXT, "enum": ["projects", "tasks"]}, TEXT]}
    definition = {"parameters": [{"in": "path", "name": "entity", "schema": schema}], **body_of()}
    for method in ("GET", "PATCH", "DELETE"):
        api.add(f"{method} /data/{{entity}}", **definition)
        api.add(f"{method} /data/{{entity}}/{{id}}", **definition)
    api.add("POST /data/{entity}", **definition)


async def test_the_dry_run_and_the_scan_write_only_own_records_of_an_enumerated_collection(api: DocumentedApi) -> None:
    add_entities(api)
    creation = 'POST /data/tasks {"name": "${unique}"}'
    options = OperationOptions(path_values={"entity": "tasks"})
    dry_run = await api.generate(creation, operations=options, is_dry_run=True)
    generation = await api.generate(creation, operations=options)

    on_record = [f"{method} /data/{{entity}}/{{id}}" for method in ("GET", "PATCH", "DELETE")]
    assert dry_run.flows == generation.flows == [["(POST /data/{entity})", *on_record]]
    on_all_records = dict.fromkeys(["PATCH /data/{entity}", "DELETE /data/{entity}"], Gap.NOT_OWN_RECORD)
    assert dry_run.left_out == generation.left_out == on_all_records
    assert not any("projects" in path for _, path, _ in api.received)
    assert {method for method, path, _ in api.received if path == "/data/tasks"} == {"GET", "POST"}
    assert {tuple(body) for method, _, body in api.received if method == "PATCH"} == {("name",)}


async def test_an_alias_beside_the_identifiers_of_records_names_no_collection(api: DocumentedApi) -> None:
    api.add_collection("/orders")
    schema = {"anyOf": [{"enum": ["latest"]}, NUMBER]}
    api.add("POST /orders/{order_id}/pay", parameters=[{"in": "path", "name": "order_id", "schema": schema}])
    assert not (await api.generate()).left_out
    assert not api.bodies_of("POST /orders/latest/pay")


# ---- Only what the scan has created is changed


async def test_a_record_that_cannot_be_created_is_only_read(api: DocumentedApi) -> None:
    api.add_collection("/orders", check=lambda _: {"detail": "The shop is closed."})
    api.add("POST /orders/{order_id}/payments")
    generation = await api.generate()
    assert generation.scanned == {"GET /orders", "GET /orders/{order_id}"}
    assert generation.sentences == [
        "POST /orders: it got 422 (The shop is closed). Without it, the scan cannot send "
        "PATCH /orders/{order_id}, DELETE /orders/{order_id}, POST /orders/{order_id}/payments."
    ]
    assert list(generation.left_out.values())[1:] == [Gap.NOT_OWN_RECORD] * 3


async def test_a_record_that_a_new_one_only_lists_is_not_written_to(api: DocumentedApi) -> None:
    api.add_collection("/flags", check=lambda flag: flag.update(environments=[{"name": "staging"}]))
    names = ["POST /flags/{flag_id}/environments/{environment}/on", "PUT /flags/{flag_id}/environments/{environment}"]
    for name in names:
        api.add(name)
    assert (await api.generate()).left_out == dict.fromkeys(names, Gap.NOT_OWN_RECORD)


async def test_a_post_that_returns_an_existing_record_makes_it_no_own_one(api: DocumentedApi) -> None:
    carts = api.add_collection("/carts")
    api.add("POST /carts", lambda _: (200, carts.rows["1"]))
    assert (await api.generate()).left_out["DELETE /carts/{cart_id}"] is Gap.NOT_OWN_RECORD


async def test_the_identifier_of_one_kind_of_record_is_not_used_for_another_with_the_same_name(
    api: DocumentedApi,
) -> None:
    own_items = Table()
    api.add("POST /drafts/items", lambda call: (201, own_items.add(call.body)), **body_of({"name": TEXT}))
    api.add_collection("/stock/items")
    api.remove("POST /stock/items")
    assert "DELETE /stock/items/{item_id}" in (await api.generate()).left_out


async def test_the_identifier_of_a_background_job_is_not_taken_for_that_of_the_record(api: DocumentedApi) -> None:
    api.add_collection("/reports")
    jobs = Table()
    api.add("POST /reports", lambda _: (202, jobs.add({"status": "queued"})), **body_of({"name": TEXT}))
    assert "DELETE /reports/{report_id}" in (await api.generate()).left_out


@pytest.mark.parametrize("can_be_read", [True, False])
async def test_the_identifier_of_the_parent_is_not_taken_for_that_of_the_child(
    api: DocumentedApi, can_be_read: bool
) -> None:
    posts = api.add_collection("/posts")
    api.add("POST /posts/{id}/comments", lambda call: (201, posts.rows[call.variables[0]]), **body_of({"text": TEXT}))
    api.add("DELETE /posts/{id}/comments/{comment_id}")
    if can_be_read:
        api.add("GET /posts/{id}/comments/{comment_id}", lambda _: (200, {"text": "Someone else's."}))
    assert "DELETE /posts/{id}/comments/{comment_id}" in (await api.generate()).left_out


async def test_a_link_to_an_assigned_record_makes_it_no_own_one(api: DocumentedApi) -> None:
    api.add_collection("/couriers")
    api.document["paths"]["/couriers/{courier_id}"]["get"]["operationId"] = "courier"
    link = {"operationId": "courier", "parameters": {"courier_id": "$response.body#/courier_id"}}
    couriers = itertools.cycle([1, 2])
    api.add(
        "POST /deliveries",
        lambda _: (201, {"courier_id": next(couriers)}),
        responses={"201": {"links": {"courier": link}}},
    )
    assert not (await api.generate()).left_out


async def test_an_action_gets_no_record_of_a_similar_kind_and_no_existing_one(api: DocumentedApi) -> None:
    api.add_collection("/orders")
    api.remove("POST /orders")
    api.add_collection("/purchase-orders")
    api.add("POST /orders/cancel", **body_of({"order_id": NUMBER}))
    assert (await api.generate()).left_out["POST /orders/cancel"] is Gap.NOT_OWN_RECORD


async def test_a_new_record_does_not_get_the_name_of_an_existing_one(api: DocumentedApi) -> None:
    api.add("GET /variables", lambda _: (200, [{"variable_name": "DATABASE"}]))
    api.add("POST /variables", **body_of({"variable_name": TEXT}))
    assert not (await api.generate()).left_out
    assert {"variable_name": "DATABASE"} not in api.bodies_of("POST /variables")


async def test_a_collection_is_not_replaced_by_a_list_of_own_records(api: DocumentedApi) -> None:
    api.add_collection("/rules")
    api.add("PUT /rules", **body_of({"rule_ids": {"type": "array", "items": NUMBER}}))
    assert (await api.generate()).left_out == {"PUT /rules": Gap.NOT_OWN_RECORD}


async def test_a_flow_does_not_delete_a_record_whose_creation_was_refused(api: DocumentedApi) -> None:
    api.add("POST /countries", lambda _: (201, {}), **body_of({"code": TEXT}))
    api.add("DELETE /countries/{code}")

    async def refuse_creation(generation: Generation) -> None:
        api.add("POST /countries", lambda _: (409, {}))
        api.received.clear()
        step = StepRequest(FlowRunner(30, RateLimit(30)), SequenceFlow(generation.requests[0], ()), 0)
        await step.set_up(ignore_response)
        await step.send(30)
        await step.tear_down(ignore_response)

    assert not (await api.generate(then=refuse_creation)).left_out
    assert {method for method, _, _ in api.received} == {"POST"}


async def test_a_step_that_is_not_reached_names_the_step_that_has_failed(api: DocumentedApi) -> None:
    api.add_collection("/uploads")
    texts = []

    async def refuse_creation(generation: Generation) -> None:
        api.add("POST /uploads", lambda _: (400, {}))
        flows = [SequenceFlow(request, ()) for request in generation.requests]
        flow = next(flow for flow in flows if flow.steps[0].name == "POST /uploads")
        for position in (0, len(flow.steps) - 1):
            step = StepRequest(FlowRunner(30, RateLimit(30)), flow, position)
            await step.set_up(ignore_response)
            texts.append(describe_failure_without_faults(await step.send(30)))
            await step.tear_down(ignore_response)

    await api.generate(then=refuse_creation)
    assert "before the fault" not in texts[0]
    assert texts[1] == "its flow does not get that far, even without faults: POST /uploads got 400"


async def test_a_value_that_the_user_gives_is_read_but_not_changed(api: DocumentedApi) -> None:
    api.add_collection("/orders")
    await api.generate(operations=OperationOptions(path_values={"order_id": "2"}))
    assert {method for method, path, _ in api.received if path == "/orders/2"} == {"GET"}


@pytest.mark.parametrize(
    ("name", "definition"),
    [
        ("DELETE /orders", {}),
        ("PUT /orders", {"requestBody": {"content": {"application/json": {"schema": {"type": "array"}}}}}),
        ("POST /orders/bulk_delete", {}),
        ("POST /orders:batchRemove", {}),
        ("POST /orders/mark-all-read", {}),
        ("POST /settings", {}),
        ("PATCH /settings", body_of({"title": TEXT})),
        ("POST /send-reminders", {}),
        ("POST /maintenance", {"operationId": "maintenance_create"}),
        ("POST /maintenance", {"operationId": "AppController_maintain", "responses": {"201": {}}}),
        ("POST /flows", {"operationId": "wipeFlows"}),
        ("POST /flows", {"summary": "Permanently erases all flows"}),
        ("POST /flows", {"requestBody": {"content": {"application/json": {"example": {"action": "destroy"}}}}}),
        ("POST /v1/refunds", {}),
        ("POST /logout", {}),
        ("POST /users/me/avatar/upload", {}),
        ("POST /auth/tokens/create", {}),
        ("GET /todos/7/toggle", {}),
        ("GET /auth/refresh", {}),
        ("POST /me/api-keys", {}),
        ("GET /db/DROP-ALL", {}),
        ("GET /flushdb", {}),
        ("GET /sign_out", {}),
        ("GET /flows", {"description": "Clears the table."}),
        ("GET /flows/{verb}", {"parameters": [{"in": "path", "name": "verb", "schema": {"enum": ["purge", "list"]}}]}),
        ("GET /flows", {"parameters": [{"in": "query", "name": "do", "required": True, "example": "reset"}]}),
    ],
)
async def test_an_operation_that_might_change_existing_data_is_not_sent(
    api: DocumentedApi, name: str, definition: Json
) -> None:
    api.add(name, **definition)
    assert list((await api.generate()).left_out) == [name]
    assert [entry for entry in api.received if entry[1] != "/"] == []


@pytest.mark.parametrize("path", ["/dropdown", "/presets", "/skills", "/models", "/deleted", "/terminals", "/banners"])
async def test_a_word_that_only_resembles_a_destructive_one_is_harmless(api: DocumentedApi, path: str) -> None:
    api.add(f"GET {path}", description="Lists what you can delete.")
    assert not (await api.generate()).left_out


@pytest.mark.parametrize("plan", [{"allow_writes": False}, {"is_dry_run": True}])
async def test_nothing_is_written_without_permission_or_in_a_dry_run(api: DocumentedApi, plan: Json) -> None:
    api.add_collection("/teams")
    api.add_collection("/teams/{team_id}/members")
    generation = await api.generate(**plan)
    assert {method for method, _, _ in api.received} == {"GET"}
    assert len(generation.flows) == (2 if "is_dry_run" in plan else 0)
    assert set(generation.left_out.values()) == (set() if "is_dry_run" in plan else {Gap.WRITES_NOT_ALLOWED})


# ---- The user's options


async def test_an_excluded_operation_is_neither_sent_nor_listed(api: DocumentedApi) -> None:
    api.add_collection("/orders")
    generation = await api.generate(operations=OperationOptions(excluded=("delete *",)))
    assert not generation.left_out
    assert "DELETE" not in {method for method, _, _ in api.received}


async def test_an_included_operation_gets_its_record_from_others(api: DocumentedApi) -> None:
    api.add_collection("/orders")
    generation = await api.generate(operations=OperationOptions(included=("PATCH *",)))
    assert generation.flows == [["(POST /orders)", "PATCH /orders/{order_id}", "(DELETE /orders/{order_id})"]]


@pytest.mark.parametrize("options", [OperationOptions(excluded=("/order",)), OperationOptions(path_values={"id": "1"})])
async def test_an_option_that_matches_nothing_is_refused(api: DocumentedApi, options: OperationOptions) -> None:
    api.add_collection("/orders")
    with pytest.raises(UsageError):
        await api.generate(operations=options)


async def test_a_request_of_the_user_shows_how_to_create_a_record(api: DocumentedApi) -> None:
    api.add_collection("/books", check=lambda book: book.get("isbn") != "0-306-40615-2", isbn=TEXT)
    generation = await api.generate('POST /books {"name": "${unique}", "isbn": "0-306-40615-2"}')
    assert not generation.left_out
    assert generation.flows[0][:2] == ["(POST /books)", "GET /books/{book_id}"]


# ---- Refusals


@pytest.mark.parametrize(
    ("pattern", "refusal"),
    [
        (r"\w+@example.com", {"message": ["contact must be an email"]}),
        (r"https://\S+", {"contact": ["Enter a valid URL."]}),
        (r"[0-9a-f-]{36}", {"errors": [{"field": "contact", "message": "is not a valid UUID"}]}),
        ("phone", {"detail": [{"loc": ["body", "contact"], "msg": "Input should be 'phone' or 'fax'"}]}),
        ("phone", {"error": '"contact" must be one of [phone, fax]'}),
        (r"tel:\w+", {"error": "contact must start with 'tel:'"}),
        ("[A-Z]{3}", {"message": ["contact must match /^[A-Z]{3}$/ regular expression"]}),
        (r"\w+=\w+", {"contact": ["expected key=value"]}),
        ("None", {"message": ["property contact should not exist"]}),
    ],
)
async def test_a_refusal_tells_the_value_that_the_document_does_not(
    api: DocumentedApi, pattern: str, refusal: Json
) -> None:
    def check(body: Json) -> Json | None:
        return None if re.fullmatch(pattern, str(body.get("contact"))) else refusal

    api.add_collection("/clients", check=check, contact=TEXT)
    is_from_list = pattern == "phone"  # Without the rows, such a value may name an existing record.
    assert (await api.generate()).left_out == ({"DELETE /clients/{client_id}": Gap.MAY_CASCADE} if is_from_list else {})


async def test_a_field_that_only_the_refusal_names_is_added(api: DocumentedApi) -> None:
    def check(body: Json) -> Json | None:
        return None if "@" in body["options"].get("email", "") else {"email": ["This field is required."]}

    api.add_collection("/channels", check=check, options={"type": "object"})
    assert not (await api.generate()).left_out


async def test_a_number_that_must_be_unique_is_new_in_each_run(api: DocumentedApi) -> None:
    taken = set()

    def check(body: Json) -> Json | None:
        is_taken = body["seat"] in taken
        taken.add(body["seat"])
        return {"detail": "That is taken."} if is_taken else None

    api.add_collection("/bookings", check=check, seat={"type": "integer"})
    assert not (await api.generate()).left_out


async def test_an_operation_that_never_works_gets_few_requests(api: DocumentedApi) -> None:
    fields = {f"field{number}": TEXT for number in range(30)}
    api.add("POST /forms", lambda _: (400, dict.fromkeys(fields, "is wrong")), **body_of(fields))
    assert (await api.generate()).left_out == {"POST /forms": Gap.OPERATION_FAILS}
    assert 1 <= len(api.bodies_of("POST /forms")) <= 8


async def test_a_service_that_is_still_starting_is_waited_for(api: DocumentedApi) -> None:
    statuses = iter([503, 503])
    api.add("GET /orders", lambda _: (next(statuses, 200), {}))
    assert not (await api.generate()).left_out


async def test_the_body_of_a_server_error_is_not_shown(api: DocumentedApi) -> None:
    api.add("GET /report", lambda _: (500, {"detail": "postgresql://shop:hunter2@db"}))
    assert (await api.generate()).sentences == ["GET /report: it got 500."]


async def test_a_request_without_a_body_is_json_if_the_service_demands_that(api: DocumentedApi) -> None:
    api.add_collection("/songs")
    api.add("POST /songs/{song_id}/like", lambda call: (200 if "json" in call.request.content_type else 415, {}))
    assert not (await api.generate()).left_out

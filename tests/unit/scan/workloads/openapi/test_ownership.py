"""A run changes only the records that it has created, against a real HTTP server whose storage no proxy sees.

`generate` checks that no existing record has changed. `tests/system/scan/test_openapi.py` adds the trace.
"""

import asyncio
import itertools
from pathlib import Path
from typing import Any

import pytest

from raftchaos.scan.inputs.openapi.document import OperationOptions
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.proxies.rate_limit import RateLimit
from raftchaos.scan.results.left_behind import ChangedRecord, LeftRecords
from raftchaos.scan.workloads.flows.runner import FlowRunner, StepRequest, ignore_response
from raftchaos.scan.workloads.flows.sequence import SequenceFlow
from tests.support.services.documented_api import NUMBER, TEXT, Call, DocumentedApi, Generation, Json, Table, body_of
from tests.support.sweeps import sweep

TIMEOUT_SECONDS = 30
CURRENCY = {"type": "string", "pattern": "^[A-Z]{3}$", "example": "USD"}
NUMBERS = {"type": "array", "items": NUMBER}


@pytest.fixture
def api(tmp_path: Path) -> DocumentedApi:
    return DocumentedApi(tmp_path)


def step_of(generation: Generation, name: str) -> StepRequest:
    """Return a step of the flow that scans it, as a trial gets it."""
    request = next(each for each in generation.requests if name in each.declared.scanned_names)
    position = next(index for index, role in enumerate(request.declared.roles) if role.name == name and role.is_scanned)
    return StepRequest(FlowRunner(TIMEOUT_SECONDS, RateLimit(TIMEOUT_SECONDS)), SequenceFlow(request, ()), position)


async def run_trial(step: StepRequest, copies: int = 1) -> None:
    await step.set_up(ignore_response)
    await asyncio.gather(*(step.send(TIMEOUT_SECONDS) for _ in range(copies)))
    await step.tear_down(ignore_response)


def writes_to(api: DocumentedApi, prefix: str) -> list[str]:
    return [f"{method} {path}" for method, path, _ in api.received if method != "GET" and path.startswith(prefix)]


# ---- Evidence in each run


async def test_existing_records_stay_foreign_although_each_run_gets_another_one(api: DocumentedApi) -> None:
    seats = api.add_collection("/seats")
    api.remove("GET /seats")
    free_seats = itertools.cycle(list(seats.rows.values()))
    api.add("POST /seats", lambda _: (201, next(free_seats)), **body_of({"name": TEXT}))
    left_out = (await api.generate()).left_out
    assert {"PATCH /seats/{seat_id}", "DELETE /seats/{seat_id}"} <= left_out.keys()


@pytest.mark.parametrize("name", ["POST /tags", "PATCH /tags/{tag_id}", "DELETE /tags/{tag_id}"])
@pytest.mark.parametrize("returns_only_id", [False, True])
async def test_a_later_run_that_gets_an_existing_record_leaves_it_alone(
    api: DocumentedApi, name: str, returns_only_id: bool
) -> None:
    tags = api.add_collection("/tags")
    api.remove("GET /tags")

    def respond_with(tag: Json) -> tuple[int, Any]:
        return 201, {"id": tag["id"]} if returns_only_id else tag

    api.add("POST /tags", lambda call: respond_with(tags.add(call.body)), **body_of({"name": TEXT}))

    async def return_existing_tag(generation: Generation) -> None:
        api.add("POST /tags", lambda _: respond_with(tags.rows["1"]))
        api.received.clear()
        await run_trial(step_of(generation, name))
        assert not (await generation.last_writing_request.warm_up(TIMEOUT_SECONDS)).is_good

    assert not (await api.generate(then=return_existing_tag)).left_out
    assert set(writes_to(api, "/tags")) == {"POST /tags"}


async def test_a_run_that_skips_a_foreign_record_still_deletes_its_own(api: DocumentedApi) -> None:
    teams = api.add_collection("/teams")
    members = api.add_collection("/teams/{team_id}/members")

    async def return_existing_member(generation: Generation) -> None:
        api.add("POST /teams/{team_id}/members", lambda _: (201, members.rows["1"]))
        await run_trial(step_of(generation, "POST /teams/{team_id}/members"))

    await api.generate(then=return_existing_member)
    assert list(teams.rows) == ["1", "2"]


async def test_the_identifier_of_an_own_record_shows_whose_a_new_one_is(api: DocumentedApi) -> None:
    api.add_collection("/invoices")
    payments = api.add_collection("/payments")
    api.add("POST /payments", lambda call: (201, payments.add(call.body)), **body_of({"invoice": NUMBER}))
    assert not (await api.generate()).left_out


async def test_a_record_that_only_the_location_names_is_read_back_in_each_run(api: DocumentedApi) -> None:
    cats = api.add_collection("/cats")

    def create(call: Call) -> tuple[int, Any]:
        call.response_headers["Location"] = f"/cats/{cats.add(call.body)['id']}"
        return 201, {}

    cats.ids = itertools.count(10_000_000)  # A shorter value would not be masked in the header.
    api.add("POST /cats", create, **body_of({"name": TEXT}))
    generation = await api.generate()
    assert not generation.left_out
    assert list(cats.rows) == ["1", "2"]
    assert not await generation.maker.left_records()


async def test_an_equal_number_in_another_field_shows_nothing(api: DocumentedApi) -> None:
    api.add_collection("/invoices")
    api.add_collection("/payments")
    api.remove("GET /payments")
    api.remove("GET /payments/{payment_id}")
    existing_ids = itertools.cycle([1, 2])

    def pay(call: Call) -> tuple[int, Any]:
        return 201, {"id": next(existing_ids), "amount": call.body["invoice"]}

    api.add("POST /payments", pay, **body_of({"invoice": NUMBER}))
    assert "DELETE /payments/{payment_id}" in (await api.generate()).left_out


@pytest.mark.parametrize("field", ["courier_id", "courier"])
async def test_a_record_that_a_new_one_refers_to_is_not_own(api: DocumentedApi, field: str) -> None:
    courier_ids = itertools.cycle([1, 2])
    link = {"operationId": "dismiss", "parameters": {"courier_id": f"$response.body#/{field}"}}
    api.add(
        "POST /deliveries",
        lambda call: (201, {**call.body, field: next(courier_ids)}),
        responses={"201": {"links": {"courier": link}}},
        **body_of({"name": TEXT}),
    )
    api.add("DELETE /couriers/{courier_id}", operationId="dismiss")
    await api.generate()
    assert not writes_to(api, "/couriers")


@pytest.mark.parametrize("has_link", [False, True])
async def test_another_record_of_the_same_kind_that_a_new_one_refers_to_is_not_own(
    api: DocumentedApi, has_link: bool
) -> None:
    invoices = api.add_collection("/invoices")
    api.remove("GET /invoices/{invoice_id}")
    previous_ids = itertools.cycle([1, 2])

    def create(call: Call) -> tuple[int, Any]:
        invoice = invoices.add(call.body)
        return 201, {**(invoice if has_link else call.body), "previous_invoice_id": next(previous_ids)}

    link = {"operationId": "delete", "parameters": {"invoice_id": "$response.body#/previous_invoice_id"}}
    api.document["paths"]["/invoices/{invoice_id}"]["delete"]["operationId"] = "delete"
    responses = {"201": {"links": {"previous": link} if has_link else {}}}
    api.add("POST /invoices", create, responses=responses, **body_of({"name": TEXT}))
    api.remove("GET /invoices")
    generation = await api.generate()
    assert ("DELETE /invoices/{invoice_id}" in generation.scanned) is has_link


async def test_the_identifier_of_a_parent_is_not_taken_for_that_of_a_new_record(api: DocumentedApi) -> None:
    tasks = api.add_collection("/tasks")
    api.add("POST /tasks", lambda call: (201, tasks.add({"parent_task_id": 1, **call.body})), **body_of({"name": TEXT}))
    generation = await api.generate()
    assert not generation.maker.changed_records
    assert not generation.left_out


@pytest.mark.parametrize("action", ["validate", "check-out", "preview", "search", "payments"])
async def test_an_existing_record_gets_no_write_whatever_its_name(api: DocumentedApi, action: str) -> None:
    api.add("GET /invoices", lambda _: (200, [{"id": 1}]))
    api.add(f"POST /invoices/{{id}}/{action}")
    api.add(f"DELETE /invoices/{{id}}/{action}/{{key}}")
    await api.generate()
    assert not writes_to(api, "/")


@pytest.mark.parametrize("path", ["/invoices/validate", "/invoices/validate-drafts", "/search"])
async def test_a_post_that_names_no_record_and_creates_none_is_not_sent(api: DocumentedApi, path: str) -> None:
    api.add(f"POST {path}")
    assert (await api.generate()).left_out == {f"POST {path}": Gap.NOT_OWN_RECORD}


async def test_a_parent_that_the_user_names_gets_new_records(api: DocumentedApi) -> None:
    api.add_collection("/spaces/{space_id}/notes")
    assert not (await api.generate(operations=OperationOptions(path_values={"space_id": "1"}))).left_out


# ---- The values of fields


@pytest.mark.parametrize("name", sweep(["invoice", "bill", "parent", "invoice_id"], quick=["bill", "invoice_id"]))
@pytest.mark.parametrize("schema", [NUMBER, {"type": "number"}, {"type": "integer", "example": 2}, {}])
async def test_a_number_that_may_be_a_foreign_key_names_no_existing_record(
    api: DocumentedApi, name: str, schema: Json
) -> None:
    api.add_collection("/invoices")
    payments = api.add_collection("/payments", **{name: schema})
    api.add(
        "PATCH /payments/{payment_id}",
        lambda call: (200, payments.rows[call.variables[0]]),
        **body_of({}, {name: schema}),
    )
    assert not (await api.generate()).left_out
    bodies = [body for method, _, body in api.received if method in ("POST", "PATCH")]
    assert not [body for body in bodies if body.get(name) in (1, 2)]


@pytest.mark.parametrize(
    ("schema", "example"), [(NUMBER, 1), ({"type": "string", "example": "first"}, "first"), (NUMBERS, [1])]
)
@pytest.mark.parametrize("refusal", [(404, {}), (400, {"target": "does not exist"})])
async def test_a_field_that_the_service_looks_up_gets_no_existing_value(
    api: DocumentedApi, schema: Json, example: object, refusal: tuple[int, Any]
) -> None:
    body = body_of({"name": TEXT, "target": schema})
    api.add("POST /moves", lambda call: (201, {}) if call.body["target"] == example else refusal, **body)
    assert (await api.generate()).left_out == {"POST /moves": Gap.OPERATION_FAILS}


async def test_an_amount_is_an_identifier_if_the_document_has_such_records(api: DocumentedApi) -> None:
    api.add("GET /priorities", lambda _: (200, [{"id": 1}]))
    api.add_collection("/tickets", priority=NUMBER, quantity=NUMBER)
    assert not (await api.generate()).left_out
    assert {(ticket["priority"], ticket["quantity"]) for ticket in api.bodies_of("POST /tickets")} == {(0, 1)}


async def test_a_new_record_is_not_given_an_existing_one(api: DocumentedApi) -> None:
    api.add("GET /photos", lambda _: (200, [{"id": 1}]))
    api.add_collection("/albums", photo_ids=NUMBERS)
    assert not (await api.generate()).left_out
    assert not [album for album in api.bodies_of("POST /albums") if 1 in album["photo_ids"]]


async def test_a_number_is_small_once_the_service_has_stated_a_limit(api: DocumentedApi) -> None:
    refusal = {"floor": ["Ensure this value is less than or equal to 40."]}
    api.add_collection("/rooms", check=lambda room: room["floor"] > 40 and refusal, floor=NUMBER)
    assert not (await api.generate()).left_out


@pytest.mark.parametrize("refusal", [{"unit": "is invalid"}, {"detail": "Bad request"}])
async def test_an_example_describes_a_record_that_has_a_unique_name(api: DocumentedApi, refusal: Json) -> None:
    unit = {"type": "string", "example": "kg"}
    api.add_collection("/goods", check=lambda good: good["unit"] != "kg" and refusal, unit=unit)
    assert not (await api.generate()).left_out


async def test_a_free_text_is_unique_rather_than_a_common_value(api: DocumentedApi) -> None:
    api.add("POST /rates", **body_of({"currency": TEXT, "rate": {"type": "number"}}))
    assert not (await api.generate()).left_out
    currencies = [rate["currency"] for rate in api.bodies_of("POST /rates")]
    assert len(set(currencies)) == len(currencies)


@pytest.mark.parametrize(
    ("fields", "item_path"),
    [
        ({"currency": CURRENCY}, "/rates/{id}"),
        ({"name": TEXT, "currency": CURRENCY}, "/rates/{currency}"),
        ({"name": TEXT, "currency": {"enum": ["USD", "EUR"]}}, "/rates/{currency}"),
        ({"name": TEXT, "code": {"type": "string", "maxLength": 3}}, "/rates/{id}"),
    ],
)
async def test_a_key_that_cannot_be_unique_is_not_sent(api: DocumentedApi, fields: Json, item_path: str) -> None:
    api.add("POST /rates", **body_of(fields))
    api.add(f"GET {item_path}")
    assert (await api.generate()).left_out["POST /rates"] is Gap.NO_UNIQUE_VALUE
    assert not writes_to(api, "/")


async def test_a_key_with_a_long_pattern_is_unique(api: DocumentedApi) -> None:
    api.add_collection("/parts", code={"type": "string", "pattern": r"^[A-Z]{3}-\d+$"})
    assert not (await api.generate()).left_out


async def test_a_record_that_the_user_has_given_an_existing_one_is_not_deleted(api: DocumentedApi) -> None:
    api.add_collection("/albums", photo_ids=NUMBERS)
    generation = await api.generate('POST /albums {"name": "${unique}", "photo_ids": [1]}')
    assert generation.left_out == {"DELETE /albums/{album_id}": Gap.MAY_CASCADE}
    assert "DELETE" not in {method for method, _, _ in api.received}


PRINTER = {"type": "string", "enum": ["laser", "plotter"]}


@pytest.mark.parametrize(
    ("required", "optional", "urls"),
    [
        ({"printer": PRINTER}, {}, []),
        ({"printers": {"type": "array", "items": PRINTER}}, {}, []),
        ({"setup": {"type": "object", "properties": {"printer": PRINTER}, "required": ["printer"]}}, {}, []),
        ({"printer": {"type": "string", "default": "laser"}}, {}, []),
        ({}, {"printer": {"type": "string", "default": "laser"}}, []),
        ({"printer": PRINTER}, {}, ['POST /rooms {"name": "${unique}", "printer": "plotter"}']),
    ],
)
async def test_a_record_with_a_value_that_the_document_offers_is_not_deleted_without_the_rows(
    api: DocumentedApi, required: Json, optional: Json, urls: list[str]
) -> None:
    rooms = api.add_collection("/rooms")
    api.add("POST /rooms", lambda call: (201, rooms.add(call.body)), **body_of({"name": TEXT, **required}, optional))
    generation = await api.generate(*urls)
    assert generation.left_out == {"DELETE /rooms/{room_id}": Gap.MAY_CASCADE}
    assert "DELETE" not in {method for method, _, _ in api.received}


@pytest.mark.parametrize("name", ["PUT /rooms/{room_id}", "POST /rooms/{room_id}/devices"])
async def test_only_the_records_that_get_such_a_value_later_are_not_deleted(api: DocumentedApi, name: str) -> None:
    rooms = api.add_collection("/rooms")
    equipped_rooms = set()

    def equip(call: Call) -> tuple[int, Any]:
        equipped_rooms.add(call.variables[0])
        return 200, {}

    api.add(name, equip, **body_of({"printer": PRINTER}))
    assert not (await api.generate()).left_out
    assert set() < equipped_rooms <= rooms.rows.keys()


async def test_the_default_of_an_amount_or_a_flag_names_no_record(api: DocumentedApi) -> None:
    api.add_collection("/orders", quantity={**NUMBER, "default": 1}, is_gift={"type": "boolean", "default": True})
    assert not (await api.generate()).left_out


# ---- Creations that change an existing record


def add_upsert(api: DocumentedApi, rates: Table) -> None:
    def create_or_update(call: Call) -> tuple[int, Any]:
        rates.rows["1"].update(call.body)
        return 200, rates.rows["1"]

    api.add("POST /rates", create_or_update, **body_of({"name": TEXT, "currency": CURRENCY}))


@pytest.mark.parametrize(("is_listed", "send_count"), [(True, 1), (False, 2)])
async def test_an_upsert_is_reported_and_sent_no_more(api: DocumentedApi, is_listed: bool, send_count: int) -> None:
    rates = Table()
    rates.add({"name": "Dollar", "currency": "USD"})
    add_upsert(api, rates)
    api.add("DELETE /rates/{id}")
    api.add("GET /rates", lambda _: (200, list(rates.rows.values()) if is_listed else []))
    generation = await api.generate()
    assert generation.left_out["POST /rates"] is Gap.CHANGED_EXISTING_RECORD
    assert generation.maker.changed_records == (ChangedRecord(operation="POST /rates", identifier="1"),)
    assert writes_to(api, "/") == ["POST /rates"] * send_count
    assert not await generation.maker.left_records()


async def test_an_upsert_in_a_trial_ends_the_scan(api: DocumentedApi) -> None:
    rates = Table()
    rates.add({"name": "Dollar"})
    api.add("GET /rates", lambda _: (200, list(rates.rows.values())))
    api.add("POST /rates", lambda call: (201, rates.add(call.body)), **body_of({"name": TEXT}))
    api.add("DELETE /rates/{id}", lambda call: (200, rates.rows.pop(call.variables[0])))
    has_ended = asyncio.Event()

    async def overwrite(generation: Generation) -> None:
        generation.maker.on_late_change = has_ended.set
        assert not has_ended.is_set()
        add_upsert(api, rates)
        api.received.clear()
        for _ in range(2):
            await run_trial(step_of(generation, "POST /rates"))

    await api.generate(then=overwrite)
    assert has_ended.is_set()
    assert writes_to(api, "/") == ["POST /rates"]


# ---- What is left behind


async def test_a_flow_that_cleans_up_leaves_nothing(api: DocumentedApi) -> None:
    api.add_collection("/teams")
    api.add_collection("/teams/{team_id}/members")
    assert not await (await api.generate()).maker.left_records()


async def test_the_records_without_a_deletion_are_listed(api: DocumentedApi) -> None:
    orders = api.add_collection("/orders")
    api.remove("DELETE /orders/{order_id}")
    left_records = await (await api.generate()).maker.left_records()
    identifiers = list(orders.rows)[2:]
    assert [(entry.operation, entry.count, entry.possible_count) for entry in left_records] == [
        ("POST /orders", len(identifiers), 0)
    ]
    assert sorted(left_records[0].identifiers) == sorted(identifiers)


async def test_a_post_that_shows_no_record_is_not_listed(api: DocumentedApi) -> None:
    api.add("POST /messages", lambda _: (200, {"sent": True}))
    generation = await api.generate()
    assert "POST /messages" in writes_to(api, "/")
    assert not await generation.maker.left_records()


async def test_the_second_record_of_a_race_is_listed(api: DocumentedApi) -> None:
    orders = api.add_collection("/orders")
    generation = await api.generate(then=lambda generation: run_trial(step_of(generation, "POST /orders"), copies=2))
    (identifier,) = list(orders.rows)[2:]
    expected = LeftRecords(operation="POST /orders", count=1, identifiers=(identifier,))
    assert await generation.maker.left_records() == (expected,)


@pytest.mark.parametrize("name", ["POST /orders", "DELETE /orders/{order_id}"])
async def test_a_server_error_leaves_open_whether_a_record_exists(api: DocumentedApi, name: str) -> None:
    api.add_collection("/orders")

    async def fail(generation: Generation) -> None:
        api.add(name, lambda _: (503, {}))
        await generation.last_writing_request.warm_up(TIMEOUT_SECONDS)

    generation = await api.generate(then=fail)
    assert await generation.maker.left_records() == (LeftRecords(operation="POST /orders", possible_count=1),)

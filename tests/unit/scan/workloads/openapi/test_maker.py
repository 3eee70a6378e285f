"""The flows of an OpenAPI document are made one at a time, against a real HTTP server."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from raftchaos.scan.workloads.openapi.maker import FlowMaker
from tests.support.services.documented_api import NUMBER, Call, DocumentedApi


@pytest.fixture
def api(tmp_path: Path) -> DocumentedApi:
    return DocumentedApi(tmp_path)


async def test_the_first_flow_needs_no_request_for_any_other_and_keeps_no_record(api: DocumentedApi) -> None:
    api.add("GET /statistics")
    orders = api.add_collection("/orders")
    api.add_collection("/teams")

    async def take_first(maker: FlowMaker) -> None:
        (flow,) = await maker.next_requests() or ()
        assert flow.name == "POST /orders"
        assert {path.split("/")[1] for _, path, _ in api.received} == {"", "orders"}
        assert list(orders.rows) == ["1", "2"]
        assert not maker.skipped_requests, "the other operations have not been tried yet"

    assert not (await api.generate(before_flows=take_first)).left_out


async def test_single_reads_follow_the_writes_in_sets(api: DocumentedApi) -> None:
    for number in range(14):
        api.add(f"GET /page{number}")
    api.add_collection("/orders")

    async def take_all(maker: FlowMaker) -> None:
        sets = []
        while requests := await maker.next_requests():
            sets.append([request.writes for request in requests])
        assert sets == [[True], [False] * 10, [False] * 5]

    await api.generate(before_flows=take_all)


async def test_a_record_that_an_earlier_flow_has_needed_is_recognized_in_later_runs(api: DocumentedApi) -> None:
    api.add_collection("/orders", customer_id=NUMBER)
    customers = api.add_collection("/customers")
    api.add("POST /clients/{customer_id}/greet")
    api.add("GET /clients/{customer_id}", lambda call: (200, customers.rows[call.variables[0]]))
    assert not (await api.generate()).left_out


async def test_a_cancellation_deletes_the_records_and_blames_no_operation(api: DocumentedApi) -> None:
    orders = api.add_collection("/orders")
    api.add("POST /orders/{order_id}/pay")
    api.add_collection("/teams")

    async def cancel_at_change(maker: FlowMaker) -> None:
        making = asyncio.create_task(maker.next_requests())

        def change(_: Call) -> tuple[int, Any]:
            if not making.cancelling():
                making.cancel()
            return 200, {}

        api.add("PATCH /orders/{order_id}", change, **api.document["paths"]["/orders/{order_id}"]["patch"])
        await asyncio.wait([making])
        assert making.cancelled()

    generation = await api.generate(before_flows=cancel_at_change)
    assert list(orders.rows) == ["1", "2"]
    assert not [path for _, path, _ in api.received if path.endswith("/pay") or path.startswith("/teams")]
    assert (generation.requests, generation.left_out) == ([], {})

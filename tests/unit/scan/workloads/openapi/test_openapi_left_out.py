"""What a scan from an OpenAPI document leaves out, how it says so, and which flows it makes first."""

import itertools
from pathlib import Path

import pytest

from raftchaos.scan.inputs.openapi.document import OperationOptions
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.results.scan_result import ScanResult, SkippedRequest
from raftchaos.scan.results.verdict import Policy, Requirement, decide
from raftchaos.scan.wording.coverage import describe_skipped
from raftchaos.scan.workloads.openapi.coverage import scanned_operations
from tests.support.services.documented_api import NUMBER, TEXT, Call, DocumentedApi, body_of

CLOSED = {"detail": "The shop is closed."}
MISSING = {"$ref": "cart.yaml"}


@pytest.fixture
def api(tmp_path: Path) -> DocumentedApi:
    return DocumentedApi(tmp_path)


def refuse_after(api: DocumentedApi, method: str, path_ending: str, good_count: int) -> None:
    """Let an operation work only some times."""
    counter = itertools.count(1)

    def check_quota(call: Call) -> int | None:
        is_concerned = call.request.method == method and call.request.path.endswith(path_ending)
        return 400 if is_concerned and next(counter) > good_count else None

    api.authorize = check_quota


async def test_a_step_that_stops_working_takes_no_other_along(api: DocumentedApi) -> None:
    orders = api.add_collection("/orders")
    quota = iter([(200, {}), (200, {})])
    api.add("POST /orders/{order_id}/publish", lambda _: next(quota, (400, {"detail": "The quota is used up."})))
    generation = await api.generate()
    assert generation.sentences == [
        "POST /orders/{order_id}/publish: it worked at first, and then got 400 (The quota is used up)."
    ]
    assert len(generation.flows[0]) == 4
    assert list(orders.rows) == ["1", "2"], "the run with the refusal has deleted its record"


async def test_a_step_that_stops_working_takes_along_those_that_need_it(api: DocumentedApi) -> None:
    api.add_collection("/orders")
    refuse_after(api, "POST", "/orders", good_count=4)
    generation = await api.generate()
    assert generation.scanned == {"GET /orders"}
    item = "/orders/{order_id}"
    assert generation.sentences == [
        "POST /orders: it worked at first, and then got 400. "
        f"Without it, the scan cannot send GET {item}, PATCH {item}, DELETE {item}."
    ]


async def test_the_consequences_of_a_failed_creation_are_listed_under_it(api: DocumentedApi) -> None:
    api.add_collection("/orders", check=lambda _: CLOSED)
    api.add_collection("/orders/{order_id}/items")
    generation = await api.generate()
    causes = {entry.request: entry.cause for entry in generation.maker.skipped_requests}
    assert causes.pop("POST /orders") is None
    assert "DELETE /orders/{order_id}/items/{item_id}" in causes
    assert set(causes.values()) == {"POST /orders"}
    assert len(generation.sentences) == 1


async def test_a_failed_creation_that_is_not_included_is_named(api: DocumentedApi) -> None:
    api.add_collection("/orders", check=lambda _: CLOSED)
    generation = await api.generate(operations=OperationOptions(included=("PATCH *",)))
    assert generation.sentences == ["PATCH /orders/{order_id}: it needs POST /orders, which does not work."]


def test_operations_with_one_reason_share_a_line_which_the_terminal_shortens() -> None:
    skipped = [SkippedRequest(Gap.NEEDS_LOGIN, f"POST /{letter}") for letter in "abcde"]
    skipped.append(SkippedRequest(Gap.NO_RECORD, "DELETE /e/{id}", cause="POST /e"))
    rest = "each because it gets 401 or 403 without a login. Without them, the scan cannot send DELETE /e/{id}."
    assert describe_skipped(skipped, [], is_brief=True) == [f"POST /a, POST /b, POST /c and 2 more, {rest}"]
    assert describe_skipped(skipped, []) == [f"POST /a, POST /b, POST /c, POST /d, POST /e, {rest}"]


async def test_a_record_is_created_under_a_chosen_name_if_its_collection_refuses(api: DocumentedApi) -> None:
    parameters = [{"name": "name", "in": "path", "schema": TEXT}]
    api.add("POST /users", lambda _: (400, CLOSED), **body_of({"name": TEXT}))
    api.add("POST /users/{name}", lambda _: (201, {}), parameters=parameters)
    api.add("DELETE /users/{name}", parameters=parameters)
    assert list((await api.generate()).left_out) == ["POST /users"]


async def test_the_records_on_the_longest_chain_of_parents_get_the_first_flows(api: DocumentedApi) -> None:
    api.add_collection("/banners")
    api.add_collection("/hooks", shop_id=NUMBER)
    api.add_collection("/orders", shop_id=NUMBER)
    api.add_collection("/orders/{order_id}/payments")
    api.add_collection("/shops")
    flows = (await api.generate()).flows
    creations = [name for flow in flows for name in flow if name.startswith("POST")]
    assert [name.rpartition("/")[2] for name in creations] == ["shops", "orders", "payments", "hooks", "banners"]


@pytest.mark.parametrize("allow_writes", [True, False])
@pytest.mark.parametrize(("name", "definition"), [("ANY /cart", MISSING), ("GET /cart", {"get": MISSING})])
async def test_an_operation_that_cannot_be_read_prevents_a_pass(
    api: DocumentedApi, name: str, definition: dict[str, object], allow_writes: bool
) -> None:
    for path in ("/orders", "/users"):
        api.add(f"GET {path}")
    api.document["paths"]["/cart"] = definition
    generation = await api.generate(allow_writes=allow_writes)
    (sentence,) = generation.sentences
    assert sentence.startswith(f'{name}: its $ref "cart.yaml" points to nothing that the scan can read')
    skipped = generation.maker.skipped_requests
    operations = scanned_operations(generation.service.document, OperationOptions(), generation.scanned, skipped)
    obstacles = decide(ScanResult(operations=operations), Policy()).obstacles
    assert (name, Requirement.READABLE_OPERATIONS) in [(reason.subject, reason.requirement) for reason in obstacles]

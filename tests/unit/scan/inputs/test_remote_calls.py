"""Requests of JSON-RPC and GraphQL are named after their method or operation."""

import json
from urllib.parse import urlencode

import pytest

from raftchaos.probes.catalog.http_requests import SequenceRequest
from raftchaos.scan.inputs.declared_requests import DeclaredRequest, is_writing, with_unique_names
from raftchaos.scan.model.request_patterns import matches_request
from raftchaos.scan.workloads.flows.patterns import RequestPattern

PERSISTED = {"persistedQuery": {"version": 1, "sha256Hash": 56 * "0" + "1a2b3c4d"}}
TWO_OPERATIONS = "query Cart { cart { id } } mutation Pay { pay }"
UPLOAD = '--x\r\nContent-Disposition: form-data; name="operations"\r\n\r\n{"query": "mutation { add }"}\r\n--x--'


def post(body: object, content_type: str = "application/json") -> SequenceRequest:
    text = body if isinstance(body, str) else json.dumps(body)
    return SequenceRequest(method="POST", path="/api", body=text, headers={"Content-Type": content_type})


def get(**fields: str) -> SequenceRequest:
    return SequenceRequest(path=f"/api?{urlencode(fields)}")


def rpc(method: str) -> dict[str, object]:
    return {"jsonrpc": "2.0", "id": 7, "method": method, "params": ["hunter2"]}


@pytest.mark.parametrize(
    ("request_", "call", "writes"),
    [
        (post(rpc("orders.pay")), "orders.pay", True),
        (post({"id": 1, "method": "model.sale.create", "params": []}), "model.sale.create", True),
        (post('{"jsonrpc": "2.0", "method": "pay", "params": [${order}]}'), "pay", True),
        (post(rpc("orders.17.pay")), "orders.*.pay", True),
        (post([rpc("pay"), rpc("add"), rpc("add")]), "add+pay", True),
        (post(list(map(rpc, "abcde"))), "a+b+c+more", True),
        (post(rpc("ann@example.org")), None, True),
        (post({"method": "card", "amount": 5}), None, True),
        (post({"query": "# cart\nquery Cart($id: ID = 1) { cart(id: $id) { id } }"}), "Cart", False),
        (post({"query": '{ ann: user(name: "} mutation {") { id } }'}), "user", False),
        (post({"query": "fragment F on T { id } mutation ($in: In = {a: 1}) { pay(in: $in) { ...F } }"}), "pay", True),
        (post({"query": TWO_OPERATIONS, "operationName": "Cart"}), "Cart", False),
        (post({"query": TWO_OPERATIONS, "operationName": "Pay"}), "Pay", True),
        (post({"query": TWO_OPERATIONS}), "Cart", True),
        (post([{"query": "{ cart }"}, {"query": "{ user }"}]), "cart+user", False),
        (post([{"query": "{ cart }"}, {"query": "mutation { pay }"}]), "cart+pay", True),
        (post("mutation Pay { pay }", "application/graphql"), "Pay", True),
        (post(UPLOAD, "multipart/form-data; boundary=x"), "add", True),
        (post({"operationName": "Cart", "extensions": PERSISTED}), "Cart", True),
        (post({"extensions": PERSISTED}), "persisted-1a2b3c4d", True),
        (post({"extensions": PERSISTED, "query": "{ cart }"}), "persisted-1a2b3c4d", False),
        (post({"documentId": "ann", "title": "Notes"}), None, True),
        (post({"query": "{ cart }", "title": "A query to store"}), "cart", True),
        (post({"query": "query optimization"}), None, True),
        (post({"query": '{"match": {"name": "ann"}}'}), None, True),
        (get(query="{ cart { id } }"), "cart", False),
        (get(query="mutation { pay }"), "pay", True),
        (get(extensions=json.dumps(PERSISTED)), "persisted-1a2b3c4d", False),
        (get(query="red shoes"), None, False),
    ],
)
def test_a_request_is_named_after_its_call(request_: SequenceRequest, call: str | None, writes: bool) -> None:
    address = f"{request_.method} /api"
    (declared,) = with_unique_names([DeclaredRequest(address, "http://localhost", (request_,))])
    assert declared.name == str(RequestPattern.of(request_)) == (address if call is None else f"{address} ({call})")
    assert is_writing(request_) is declared.writes is writes


def test_a_name_that_the_user_has_chosen_stays_and_equal_calls_are_numbered() -> None:
    names = ["checkout", "POST /api", "POST /api"]
    requests = with_unique_names(DeclaredRequest(name, "http://localhost", (post(rpc("pay")),)) for name in names)
    assert [request.name for request in requests] == ["checkout", "POST /api (pay)", "POST /api (pay) (2)"]


@pytest.mark.parametrize(
    ("name", "matches"),
    [("POST /api (Pay)", True), ("POST /api", True), ("POST /api (Ship)", False)],
)
def test_a_pattern_may_leave_out_the_operation(name: str, matches: bool) -> None:
    assert matches_request(name, "POST /api (Pay)") is matches

"""Which operations of a document the requests of a scan stand for."""

import json

import pytest
from msgspec.structs import replace

from raftchaos.proxy.results.calls import Call, CallOutcome
from raftchaos.scan.inputs.openapi.document import Document, OperationOptions, parse_document
from raftchaos.scan.model.cases import Gap, Site
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.results.scan_result import Refusal, ScanResult, SkippedRequest
from raftchaos.scan.results.sites import CountedSite, SiteKind
from raftchaos.scan.results.verdict import Policy, decide
from raftchaos.scan.wording.summary import build_scan_report
from raftchaos.scan.workloads.openapi.coverage import ineffective_own_writes, ineffective_writes, scanned_operations
from tests.support.repeated_requests import charge, write
from tests.support.scan_traces import call, knowledge_of, profile

PATHS = ("/orders", "/orders/{id}", "/orders/search", "/orders/{id}/pay", "/refunds", "/admin/reset")
READ = call("postgresql", "SELECT users")
NEW_ORDER = write("INSERT orders")
TOUCH_SESSION = write("UPDATE sessions", state="active")


def read_document() -> Document:
    paths = {path: {"post": {"responses": {"200": {"description": "Done"}}}} for path in PATHS}
    return parse_document(json.dumps({"openapi": "3.0.3", "paths": paths}).encode(), "the document")


def test_an_operation_is_scanned_if_any_working_request_stands_for_it() -> None:
    document = read_document()
    requests = ["POST /orders", "POST /orders/search?q=a", "POST /orders/*/pay (2)", "GET /refunds"]
    skipped = [SkippedRequest(Gap.NO_RECORD, f"POST {path}") for path in ("/orders/{id}", "/orders/{id}/pay")]

    operations = scanned_operations(document, OperationOptions(excluded=("/admin/*",)), requests, skipped)

    assert {operation.name: operation.gap for operation in operations if operation.gap} == {
        "POST /orders/{id}": Gap.NO_RECORD,
        "POST /refunds": Gap.REQUEST_FAILS,
        "POST /admin/reset": Gap.EXCLUDED,
    }


def test_an_operation_does_not_count_as_scanned_if_all_of_its_requests_were_dropped() -> None:
    requests = [*(f"POST {path.replace('{id}', '*')}" for path in PATHS), "POST /orders (2)"]
    dropped = ("POST /refunds", "POST /orders/*/pay", "POST /orders (2)")
    refusals = (Refusal(request=dropped[0], outcome=Outcome(OutcomeKind.BAD_STATUS, 403), other_requests=dropped[1:]),)
    site = CountedSite(SiteKind.CALL, Site("POST /orders", "db", "SELECT carts"))

    operations = scanned_operations(read_document(), OperationOptions(), requests, [], refusals)
    report = build_scan_report(ScanResult(sites=(site,), operations=operations, refusals=refusals))

    assert report.ending.coverage == "Tested 1 of 1 fault site in 4 of 6 operations."
    assert "Scanned 4 of 6 operations." in report.notes
    assert sum(reason.code == Gap.REQUEST_REJECTED for reason in report.reasons) == len(dropped)
    assert sum("refunds" in sentence for sentence in report.not_tested) == 1


@pytest.mark.parametrize(
    ("name", "calls", "has_effect"),
    [
        ("POST /orders", [], False),
        ("POST /orders", [READ], False),
        ("POST /orders", [READ, TOUCH_SESSION], False),
        ("POST /orders", [replace(NEW_ORDER, rows_changed=0)], False),
        ("POST /orders", [replace(NEW_ORDER, outcome=CallOutcome.ERROR)], False),
        ("POST /orders", [replace(NEW_ORDER, in_transaction=True), call("postgresql", "ROLLBACK")], False),
        ("POST /orders", [TOUCH_SESSION, NEW_ORDER], True),
        ("POST /orders", [charge()], True),
        ("POST /orders", [call("redis", "SET")], True),
        ("POST /orders", [call("postgresql", "CALL place_order")], True),
        ("POST /orders/search", [READ], True),
    ],
)
def test_a_write_that_never_wrote_prevents_a_pass(name: str, calls: list[Call], has_effect: bool) -> None:
    reader = profile("GET /cart", [READ, TOUCH_SESSION, call("redis", "SET")])
    ineffective = ineffective_writes(knowledge_of(reader, profile(name, calls, status=302)))

    operations = scanned_operations(read_document(), OperationOptions(included=(name,)), [name], [], (), ineffective)

    obstacles = decide(ScanResult(operations=operations), Policy()).obstacles
    expected = [] if has_effect else [Gap.NEVER_WROTE]
    assert [reason.code for reason in obstacles if reason.subject == name] == expected


def test_a_query_need_not_write_if_its_path_ends_with_a_slash() -> None:
    knowledge = knowledge_of(profile("POST /orders/search/", [READ]), profile("POST /orders/", [READ]))
    assert ineffective_writes(knowledge) == ["POST /orders/"]


@pytest.mark.parametrize(
    ("requests", "steps", "expected"),
    [
        (["POST /orders", "POST /logout"], [], ["POST /logout"]),
        ([], ["POST /logout"], ["POST /logout"]),
        ([], ["POST /orders", "POST /logout"], []),
        (["POST /invalid"], [], []),
    ],
)
def test_a_named_request_must_write_and_so_must_some_step_of_the_flows(
    requests: list[str], steps: list[str], expected: list[str]
) -> None:
    knowledge = knowledge_of(
        profile("POST /orders", [NEW_ORDER]),
        profile("POST /logout", [READ], status=302),
        profile("POST /invalid", [READ], status=422),
    )
    result = ScanResult(ineffective_requests=tuple(ineffective_own_writes(knowledge, requests, steps)))
    obstacles = decide(result, Policy()).obstacles
    assert [reason.subject for reason in obstacles if reason.code == Gap.NEVER_WROTE] == expected

"""Which operations of a document the requests of a scan stand for."""

from __future__ import annotations

import json

from raftchaos.scan.inputs.openapi.document import OperationOptions, parse_document
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.results.scan_result import SkippedRequest
from raftchaos.scan.workloads.openapi.coverage import scanned_operations

PATHS = ("/orders", "/orders/{id}", "/orders/search", "/orders/{id}/pay", "/refunds", "/admin/reset")


def test_an_operation_is_scanned_if_any_working_request_stands_for_it() -> None:
    paths = {path: {"post": {"responses": {"200": {"description": "Done"}}}} for path in PATHS}
    document = parse_document(json.dumps({"openapi": "3.0.3", "paths": paths}).encode(), "the document")
    requests = ["POST /orders", "POST /orders/search?q=a", "POST /orders/*/pay (2)", "GET /refunds"]
    skipped = [SkippedRequest(Gap.NO_RECORD, f"POST {path}") for path in ("/orders/{id}", "/orders/{id}/pay")]

    operations = scanned_operations(document, OperationOptions(excluded=("/admin/*",)), requests, skipped)

    assert {operation.name: operation.gap for operation in operations if operation.gap} == {
        "POST /orders/{id}": Gap.NO_RECORD,
        "POST /refunds": Gap.REQUEST_FAILS,
        "POST /admin/reset": Gap.EXCLUDED,
    }

"""A document may be spread over local files, and whatever cannot be read of it prevents a pass."""

import json
import os
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.errors import UsageError
from raftchaos.scan.inputs.openapi import files
from raftchaos.scan.inputs.openapi.document import Document, OperationOptions, parse_document
from raftchaos.scan.inputs.openapi.drafts import body_description
from raftchaos.scan.inputs.openapi.files import read_document


def write(folder: Path, paths: Any, others: dict[str, Any] | None = None, **sections: Any) -> Path:
    """Write a document and some other files, and return the document's file."""
    for name, content in {
        "api/openapi.json": {"openapi": "3.1.0", "paths": paths, **sections},
        **(others or {}),
    }.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(content if isinstance(content, str) else json.dumps(content))
    return folder / "api/openapi.json"


def ref(reference: str) -> dict[str, str]:
    return {"$ref": reference}


def unreadable(document: Document) -> dict[str, str | None]:
    return {each.name: each.error.broken_reference for each in document.all_operations if each.error is not None}


def test_each_reference_is_relative_to_its_own_file(tmp_path: Path) -> None:
    body = {"content": {"application/json": {"schema": ref("../../shared/my%20types.json#/Order")}}}
    order = {
        "item": ref("#/Item"),
        "parent": ref("#/Order"),
        "user": ref("../api/openapi.json#/components/schemas/User"),
    }
    others = {
        "api/paths.yaml": "/orders: {$ref: ./orders/path.json}",
        "api/orders/path.json": {"post": ref("create.json")},
        "api/orders/create.json": {"requestBody": body},
        "shared/my types.json": {"Order": {"properties": order}, "Item": {"type": "integer"}},
        "api/schemas.json": {"User": {"type": "string"}},
    }
    document = read_document(write(tmp_path, ref("paths.yaml"), others, components={"schemas": ref("schemas.json")}))
    (operation,) = document.operations
    assert operation.name == "POST /orders"
    fields = document.flatten(body_description(document, operation)[1]["schema"])["properties"]
    assert document.resolve(fields["item"]) == {"type": "integer"}
    assert document.resolve(fields["user"]) == {"type": "string"}
    assert document.flatten(fields["parent"])["properties"] == fields


@pytest.mark.parametrize(
    "reference",
    [
        "missing.json",
        "empty.json",
        "invalid.json",
        "text.md",
        "credentials",
        "pipe.json",
        "pseudo.yaml",
        "cycle.json",
        "orders.json#/missing",
        "orders.json#anchor",
        "#/paths/~1orders",
        "https://example.com/orders.json",
        "//example.com/orders.json",
        "file:orders.json",
    ],
)
def test_a_path_that_cannot_be_read_is_listed(tmp_path: Path, reference: str) -> None:
    others = {
        "api/empty.json": "",
        "api/invalid.json": "{",
        "api/text.md": "Orders",
        "api/credentials": {"token": "secret"},
        "api/cycle.json": ref("./cycle.json"),
        "api/orders.json": {"post": {}},
    }
    file = write(tmp_path, {"/orders": ref(reference), "/cart": {"get": {}}, "x-note": ref("missing.json")}, others)
    os.mkfifo(tmp_path / "api/pipe.json")
    (tmp_path / "api/pseudo.yaml").symlink_to("/proc/meminfo")
    document = read_document(file)
    assert unreadable(document) == {"ANY /orders": reference}
    assert [operation.name for operation in document.operations] == ["GET /cart"]


def test_an_operation_that_cannot_be_read_is_listed(tmp_path: Path) -> None:
    path = {"get": {"parameters": [ref("a.json")]}, "put": ref("b.json"), "additionalOperations": {"COPY": {}}}
    document = read_document(write(tmp_path, {"/cart": path}))
    assert unreadable(document) == {"GET /cart": "a.json", "PUT /cart": "b.json", "COPY /cart": None}


def test_a_syntax_error_in_a_file_is_shown(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    read_document(write(tmp_path, {"/orders": ref("orders.yaml")}, {"api/orders.yaml": "post: {}\npost: []"}))
    assert "orders.yaml:2: " in caplog.text


def test_a_downloaded_document_reads_no_file(tmp_path: Path) -> None:
    orders = str(tmp_path / "orders.json")
    file = write(tmp_path, {"/orders": ref(orders)}, {"orders.json": {"post": {}}})
    assert not unreadable(read_document(file))
    assert unreadable(parse_document(file.read_bytes(), "the downloaded file")) == {"ANY /orders": orders}


@pytest.mark.parametrize(
    ("options", "is_selected"),
    [
        (OperationOptions(included=("POST /orders*",)), True),
        (OperationOptions(included=("/cart",)), False),
        (OperationOptions(excluded=("/orders",)), False),
        (OperationOptions(excluded=("GET /orders",)), True),
    ],
)
def test_an_unreadable_path_is_selected_if_any_of_its_methods_may_be(
    tmp_path: Path, options: OperationOptions, is_selected: bool
) -> None:
    document = read_document(write(tmp_path, {"/orders": ref("missing.json"), "/cart": {"get": {}}}))
    assert ("ANY /orders" in [operation.name for operation in document.select(options)]) is is_selected


@pytest.mark.parametrize(("limit", "value"), [("MAX_FILES", 2), ("MAX_DOCUMENT_BYTES", 500)])
def test_the_limits_hold_for_all_files_together(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str, value: int
) -> None:
    monkeypatch.setattr(files, limit, value)
    chain = {f"api/{number}.json": {"summary": "x" * 200, **ref(f"{number + 1}.json")} for number in range(3)}
    with pytest.raises(UsageError, match=f"more than {value}"):
        read_document(write(tmp_path, {"/orders": ref("0.json")}, chain))

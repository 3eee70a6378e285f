"""Which calls of a request show that it has changed a record that existed before."""

import pytest

from raftchaos.probes.catalog.http_requests import SequenceRequest
from raftchaos.proxy.results.calls import (
    Assignment,
    Call,
    CallKind,
    CallOutcome,
    CallProtocol,
    Change,
    ValueKind,
    WriteOperation,
)
from raftchaos.scan.inputs.openapi.catalog import Catalog
from raftchaos.scan.inputs.openapi.document import Document
from raftchaos.scan.inputs.openapi.drafts import Purpose
from raftchaos.scan.model.roles import TableOverrides
from raftchaos.scan.workloads.openapi.overwrites import OverwriteDetector
from raftchaos.scan.workloads.openapi.ownership import Exchange
from raftchaos.scan.workloads.openapi.row_changes import RowChanges
from raftchaos.scan.workloads.openapi.steps import Step

DOCUMENT = Document({"openapi": "3.1.0", "paths": {f"/{name}": {"post": {}} for name in ("pages", "sites", "users")}})
COUNT_UP = Assignment("uses", ValueKind.INCREMENT, "one", is_step_of_one=True)


def write(change: Change, rows: int = 1) -> Call:
    return Call(
        id=1,
        proxy="db",
        connection=1,
        protocol=CallProtocol.POSTGRESQL,
        name="",
        kind=CallKind.WRITE,
        started_at=0.0,
        outcome=CallOutcome.ANSWERED,
        change=change,
        rows_changed=rows,
        tables_written=(change.table,),
    )


def insert(table: str) -> Call:
    return write(Change(WriteOperation.INSERT, table))


def update(table: str, column: str = "title", *, row: str = "", value: str = "a", rows: int = 1) -> Call:
    assignment = Assignment(column, ValueKind.NUMBER, value)
    return write(Change(WriteOperation.UPDATE, table, row_digest=row, assignments=(assignment,)), rows)


def changed_table(*runs: list[Call], purpose: Purpose = Purpose.CREATE, background: Call | None = None) -> str | None:
    """Return the table in which the last of some runs of `POST /pages` is found to have changed an existing row."""
    detector = OverwriteDetector(Catalog(DOCUMENT, DOCUMENT.operations), TableOverrides())
    if background is not None:
        detector.note_background_call(background)
    step = Step(DOCUMENT.operations[0], SequenceRequest(path="/pages", method="POST"), purpose=purpose)
    earlier = change = None
    for calls in runs:
        detector.note_calls(calls, has_missed_calls=False)
        exchange = Exchange(step=step, values={}, sent_at=0.0, rows=RowChanges.of(calls, other_runs=0))
        change = detector.inspect(exchange, earlier)
        earlier = exchange
    return None if change is None else change.table


@pytest.mark.parametrize("purpose", [Purpose.CREATE, Purpose.CHANGE])
@pytest.mark.parametrize(("rows", "expected"), [(1, None), (2, "pages")])
def test_more_rows_than_the_scan_has_inserted_include_an_existing_one(
    purpose: Purpose, rows: int, expected: str | None
) -> None:
    assert changed_table([insert("pages"), update("pages", "homepage", rows=rows)], purpose=purpose) == expected


@pytest.mark.parametrize(("second_row", "expected"), [("first", "sites"), ("second", None)])
def test_a_row_that_two_runs_update_is_not_the_own_one_of_both(second_row: str, expected: str | None) -> None:
    runs = ([insert("sites"), update("sites", row=row)] for row in ("first", second_row))
    assert changed_table(*runs) == expected


@pytest.mark.parametrize("call", [update("counters"), update("sites", "last_seen")])
def test_bookkeeping_is_no_change_of_a_record(call: Call) -> None:
    assert changed_table([call]) is None


def test_a_write_that_the_service_also_makes_by_itself_does_not_count() -> None:
    assert changed_table([update("sites")]) == "sites"
    assert changed_table([update("sites")], background=update("sites")) is None


@pytest.mark.parametrize(("second_value", "expected"), [("a", None), ("b", "users")])
def test_a_user_counts_as_changed_once_two_runs_write_different_values(second_value: str, expected: str | None) -> None:
    assert changed_table(*([update("users", row="me", value=value)] for value in ("a", second_value))) == expected


@pytest.mark.parametrize(
    ("call", "expected"),
    [
        (update("printers", "room"), {"printers"}),
        (update("printers", "last_seen"), set()),
        (update("pages", "room"), set()),
        (write(Change(WriteOperation.UPDATE, "printers", assignments=(COUNT_UP,))), set()),
    ],
)
def test_an_existing_row_of_any_table_may_get_the_key_of_a_new_record(call: Call, expected: set[str]) -> None:
    detector = OverwriteDetector(Catalog(DOCUMENT, DOCUMENT.operations), TableOverrides())
    step = Step(DOCUMENT.operations[0], SequenceRequest(path="/pages", method="POST"), purpose=Purpose.CREATE)
    calls = [insert("pages"), call]
    detector.note_calls(calls, has_missed_calls=False)
    exchange = Exchange(step=step, values={}, sent_at=0.0, rows=RowChanges.of(calls, other_runs=0))

    assert detector.overwritten_tables(exchange, None) == expected

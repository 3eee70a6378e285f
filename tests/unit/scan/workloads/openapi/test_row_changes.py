"""What the calls during a request show about the row of its record."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome, CallProtocol, Change, WriteOperation
from raftchaos.scan.workloads.openapi.row_changes import RowChanges


def call(kind: CallKind, **fields: Any) -> Call:
    usual = Call(id=1, proxy="db", connection=1, protocol=CallProtocol.POSTGRESQL, name="", kind=kind, started_at=0.0)
    return replace(usual, **{"outcome": CallOutcome.ANSWERED, **fields})


def write(table: str, operation: WriteOperation = WriteOperation.INSERT, rows: int | None = 1, **fields: Any) -> Call:
    return call(CallKind.WRITE, change=Change(operation, table), rows_changed=rows, tables_written=(table,), **fields)


READ = call(CallKind.READ, tables_read=("photos",))
IN_TRANSACTION = [call(CallKind.BEGIN), write("photos", in_transaction=True)]


@pytest.mark.parametrize(
    ("calls", "has_inserted"),
    [
        pytest.param([write("photos")], True, id="insert"),
        pytest.param([write("gallery_photo")], True, id="table with a prefix"),
        pytest.param(IN_TRANSACTION, True, id="commit after the response"),
        pytest.param([*IN_TRANSACTION, call(CallKind.ROLLBACK)], False, id="rollback"),
        pytest.param([*IN_TRANSACTION, call(CallKind.COMMIT, outcome=CallOutcome.ERROR)], False, id="failed commit"),
        pytest.param([write("photos", rows=None, outcome=CallOutcome.ERROR)], False, id="failed insert"),
        pytest.param([READ], False, id="only a read"),
        pytest.param([write("photos", rows=0), write("audit_log")], False, id="skipped conflict"),
        pytest.param([write("photos", WriteOperation.UPDATE), write("audit_log")], False, id="update"),
        pytest.param([READ, write("audit_log")], None, id="insert into another table"),
        pytest.param([READ, write("album_photos")], None, id="insert of a link"),
        pytest.param([write("photos", WriteOperation.UPSERT, rows=None)], None, id="upsert"),
        pytest.param([write("photos", rows=None, outcome=CallOutcome.CONNECTION_LOST)], None, id="lost reply"),
        pytest.param([READ, call(CallKind.UNKNOWN)], None, id="stored function"),
        pytest.param([], None, id="no calls"),
    ],
)
def test_only_a_new_row_in_the_table_of_the_record_counts(calls: list[Call], has_inserted: bool | None) -> None:
    assert RowChanges.of(calls, other_runs=0).has_inserted(("photos",)) is has_inserted


@pytest.mark.parametrize(("row_count", "has_inserted"), [(1, None), (2, True)])
def test_a_row_may_be_that_of_a_simultaneous_run(row_count: int, has_inserted: bool | None) -> None:
    calls = [write("photos")] * row_count
    assert RowChanges.of(calls, other_runs=1).has_inserted(("photos",)) is has_inserted


@pytest.mark.parametrize(("other_runs", "overwrite_count"), [(0, 1), (1, 0)])
def test_an_update_is_not_charged_to_one_of_two_simultaneous_runs(other_runs: int, overwrite_count: int) -> None:
    rows = RowChanges.of([write("albums", WriteOperation.UPDATE), write("photos")], other_runs=other_runs)
    assert len(rows.overwrites) == overwrite_count

"""The effect without commit check, and the patterns that make a dual write safe."""

import pytest
from msgspec.structs import replace

from raftchaos.scan.checks import effect_without_commit
from tests.support.scan_traces import (
    RESET,
    bad,
    call,
    good,
    interrupted,
    judged,
    profile,
    sql_transaction,
)

CHARGE = call("payments", "POST /charges", status=201)
COMMITTED = sql_transaction("UPDATE orders", "COMMIT")
NOT_COMMITTED = sql_transaction("UPDATE orders", call("postgresql", "COMMIT", **RESET))
UNDECIDED = effect_without_commit.MAY_BE_HARMLESS


def unrecorded(*, follows_commit):
    return effect_without_commit.EffectNotRecorded("payments", "POST /charges", follows_commit)


@pytest.mark.parametrize(
    ("before", "after", "without_charge", "expected"),
    [
        pytest.param([CHARGE], [], bad(), unrecorded(follows_commit=False), id="charge"),
        pytest.param([call("postgresql", "INSERT orders"), CHARGE], [], bad(), None, id="pending record"),
        pytest.param([CHARGE], [call("payments", "POST /refunds")], bad(), None, id="compensation"),
        pytest.param([call("postgresql", "INSERT orders", rows_changed=0), CHARGE], [], bad(), None, id="old record"),
        pytest.param([replace(CHARGE, idempotency_key_digest="a")], [], bad(), UNDECIDED, id="always the same key"),
        pytest.param([CHARGE], [], good(), UNDECIDED, id="best effort"),
        pytest.param([replace(CHARGE, status=200)], [], bad(), UNDECIDED, id="perhaps a query"),
    ],
)
def test_a_call_before_a_failed_commit(before, after, without_charge, expected):
    request = profile("POST /orders", before + COMMITTED)
    failed_charge = interrupted(request, [replace(CHARGE, **RESET)], without_charge)
    failed_commit = interrupted(request, before + NOT_COMMITTED, bad(), after_response=after)
    assert judged(effect_without_commit.CHECK, request, failed_charge, failed_commit) == expected


@pytest.mark.parametrize(
    ("after_any_error", "expected"), [([], unrecorded(follows_commit=True)), ([CHARGE], UNDECIDED)]
)
def test_a_call_after_a_failed_commit_counts_unless_every_error_causes_it(after_any_error, expected):
    request = profile("POST /orders", [*COMMITTED, CHARGE])
    failed_write = interrupted(
        request, sql_transaction(call("postgresql", "UPDATE orders", **RESET)) + after_any_error, bad()
    )
    failed_commit = interrupted(request, [*NOT_COMMITTED, CHARGE], bad())
    assert judged(effect_without_commit.CHECK, request, failed_write, failed_commit) == expected

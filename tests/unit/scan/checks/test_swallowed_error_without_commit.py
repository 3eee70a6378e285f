"""A request that succeeds although its transaction was not committed."""

import pytest

from raftchaos.proxy.results.calls import CallKind
from raftchaos.scan.checks import swallowed_error
from tests.support.scan_traces import (
    REJECTED,
    call,
    good,
    interrupted,
    judged,
    loss_of,
    profile,
    sql_transaction,
)

ORDER = profile("POST /orders", sql_transaction("INSERT orders", "SELECT offers", "COMMIT"))
FAILED_READ = call("postgresql", "SELECT offers", **REJECTED)
TO_SAVEPOINT = call("postgresql", "ROLLBACK", kind=CallKind.CONTROL)


@pytest.mark.parametrize(
    ("rest", "expected"),
    [
        ([call("postgresql", "COMMIT", **REJECTED)], swallowed_error.Loss.FAILED_COMMIT),
        ([FAILED_READ, "COMMIT"], swallowed_error.Loss.ROLLED_BACK),
        (["SAVEPOINT", FAILED_READ, TO_SAVEPOINT, "COMMIT"], None),
        ([call("postgresql", "COMMIT", **REJECTED), "BEGIN", "INSERT orders", "COMMIT"], None),
    ],
)
def test_a_success_needs_a_commit(rest, expected):
    history = interrupted(ORDER, sql_transaction("INSERT orders", *rest), good(), fault="postgresql_error")
    assert loss_of(judged(swallowed_error.CHECK, ORDER, history)) == expected

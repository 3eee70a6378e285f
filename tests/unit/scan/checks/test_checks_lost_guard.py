"""Transactions with WATCH: a lost guard, and a change that is applied twice."""

import pytest
from msgspec.structs import replace

from raftchaos.scan.checks import duplicate_write, partial_write
from tests.support.scan_traces import (
    RESET,
    call,
    good,
    interrupted,
    judged,
    profile,
)


def guarded(connection, value="1", **exec_fields):
    calls = [call("redis", name) for name in ("WATCH", "GET", "MULTI")]
    calls += [
        call("redis", "SET", in_transaction=True, digest=value),
        call("redis", "EXEC", in_transaction=True, **exec_fields),
    ]
    return [replace(each, connection=connection) for each in calls]


DEPOSIT = profile("POST /deposits", guarded(1))


@pytest.mark.parametrize(
    ("retry", "expected"), [(guarded(2)[1:], partial_write.CommittedWithoutGuard(("SET",))), (guarded(2), None)]
)
def test_a_new_connection_must_watch_again(retry, expected):
    history = interrupted(DEPOSIT, [call("redis", "WATCH"), call("redis", "GET", **RESET), *retry], good())
    assert judged(partial_write.CHECK, DEPOSIT, history) == expected


@pytest.mark.parametrize(("value", "expected"), [("2", duplicate_write.WriteRepeated(2, is_guarded=True)), ("1", None)])
def test_a_repeated_transaction_counts_only_if_it_stores_another_value(value, expected):
    history = interrupted(DEPOSIT, guarded(1, **RESET) + guarded(2, value), good(), fault="lose_reply")
    assert judged(duplicate_write.CHECK, DEPOSIT, history) == expected

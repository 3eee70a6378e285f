"""The late write check."""

import pytest
from msgspec.structs import replace

from raftchaos.scan.checks import late_write
from tests.support.scan_traces import (
    RESET,
    bad,
    call,
    good,
    interrupted,
    judged,
    profile,
)

WRITE = call("redis", "SET")


def judge(before, late, outcome):
    request = profile("PUT /name", [*before, WRITE])
    history = interrupted(request, [*before, replace(WRITE, **RESET)], outcome, after_response=[late])
    return judged(late_write.CHECK, request, history)


def test_a_write_that_is_sent_again_after_an_error_response_is_late():
    assert isinstance(judge([], WRITE, bad()), late_write.WrittenAfterFailure)


@pytest.mark.parametrize("outcome", [good(), bad(202)])
def test_an_accepted_request_may_write_later(outcome):
    assert judge([], WRITE, outcome) is None


def test_a_record_of_the_failure_is_no_finding():
    assert judge([], replace(WRITE, digest="failed"), bad()) == late_write.MAY_BE_FOLLOW_UP


def test_completing_a_pending_record_is_no_finding():
    assert judge([call("postgresql", "INSERT orders")], WRITE, bad()) == late_write.MAY_BE_FOLLOW_UP

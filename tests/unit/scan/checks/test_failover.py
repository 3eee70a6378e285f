"""Tests of the failover check."""

import pytest

from raftchaos.scan.checks import failover, recovery
from raftchaos.scan.checks.framework.check import Weakness
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.trials import Trial
from tests.support.scan_traces import REJECTED, bad, call, knowledge_of, profile


@pytest.mark.parametrize(("connections", "is_weakness"), [([1, 2, 1, 2, 1], True), ([1, 2, 3, 4, 5], False)])
def test_a_pool_that_discards_each_read_only_connection_is_not_blamed(
    connections: list[int], is_weakness: bool
) -> None:
    request = profile("POST /notes", [call("postgresql", "INSERT notes")])
    knowledge = knowledge_of(request)
    (trial,) = failover.plan(request, request.calls[0], knowledge)
    assert isinstance(trial, Trial)
    calls = tuple(call("postgresql", "INSERT notes", connection=number, **REJECTED) for number in connections)
    judgment = failover.judge(History(trial, bad(), 10.0, True, calls), request, knowledge)
    assert judgment is not None
    assert isinstance(judgment, Weakness) is is_weakness


def test_frequent_reads_do_not_raise_the_number_of_refusals_that_a_write_needs() -> None:
    reads = [call("postgresql", "SELECT users") for _ in range(5)]
    request = profile("POST /notes", [call("postgresql", "INSERT notes"), *reads])
    knowledge = knowledge_of(request)
    (trial,) = failover.plan(request, request.calls[0], knowledge)
    assert isinstance(trial, Trial)
    calls = tuple(call("postgresql", "INSERT notes", connection=1, **REJECTED) for _ in range(3))
    assert isinstance(failover.judge(History(trial, bad(), 10.0, True, calls), request, knowledge), Weakness)


def test_a_connection_that_refuses_writes_is_not_taken_for_a_silent_one() -> None:
    request = profile("POST /notes", [call("postgresql", "INSERT notes")])
    knowledge = knowledge_of(request)
    (trial,) = failover.plan(request, request.calls[0], knowledge)
    assert isinstance(trial, Trial)
    history = History(trial, bad(), 10.0, True, (call("postgresql", "INSERT notes", **REJECTED),))
    assert recovery.judge(history, request, knowledge) is None

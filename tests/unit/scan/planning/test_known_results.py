"""The races that need not run, because an earlier one was the same experiment."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.history.requests import History, Hold, SecondCopy
from raftchaos.scan.planning import repetitions
from raftchaos.scan.planning.known_results import KnownResults
from tests.support.scan_traces import call, good, in_sequence, profile, sql_transaction

LOCK = call("postgresql", "SELECT accounts", takes_lock=True)


def is_race_at_commit_known(
    *, first_call: Call = LOCK, between: Sequence[Call] = (), earlier: Sequence[Call] = (), handover: float = 0.0
) -> bool:
    """Return whether a race at the UPDATE, in which the second copy has waited in its `first_call`, covers the COMMIT.

    Args:
        between: The calls of the first copy between its UPDATE and its COMMIT.
        earlier: The calls of the second copy before it has waited.
        handover: The seconds from the first copy's COMMIT to the end of the waiting call.
    """
    first = sql_transaction(first_call, "UPDATE accounts", *between, "COMMIT")
    *_, at_update, at_commit = repetitions.races(profile("POST /deposit", first))
    assert (at_update.call, at_commit.call) == ("UPDATE accounts", "COMMIT")
    second = [*earlier, sql_transaction(first_call, connection=2)[-1]]
    trace = list(in_sequence([*first[:3], *second, *first[3:]]))
    waiting = trace[2 + len(second)]
    trace[2] = replace(trace[2], fault_ids=("fault",))
    trace[waiting.id] = replace(waiting, ended_at=trace[-1].ended_at + handover)
    hold = Hold(waiting.ended_at, SecondCopy.WAITING)
    results = KnownResults()
    results.remember(History(at_update, good(), 1.0, True, tuple(trace), trace=tuple(trace), hold=hold))
    return results.history_of(at_commit) is not None


@pytest.mark.parametrize("earlier", [["SELECT users"], ["UPDATE users"]])
def test_a_later_hold_behind_the_same_lock_is_known(earlier: list[str]) -> None:
    entry = call("postgresql", "INSERT entries")
    assert is_race_at_commit_known(between=[entry], earlier=sql_transaction(*earlier, connection=2))


def test_a_slow_call_is_not_taken_for_a_wait_at_a_lock() -> None:
    assert not is_race_at_commit_known(first_call=call("postgresql", "SELECT accounts"))
    assert not is_race_at_commit_known(handover=-0.0015)
    assert not is_race_at_commit_known(handover=1.0)


def test_a_later_hold_runs_if_either_copy_could_meet_what_the_other_has_done_by_then() -> None:
    entry = call("postgresql", "INSERT entries")
    assert not is_race_at_commit_known(earlier=[call("postgresql", "UPDATE users", connection=2)])
    assert not is_race_at_commit_known(between=[entry], earlier=sql_transaction(entry, connection=2))
    assert not is_race_at_commit_known(between=[call("redis", "SET")])

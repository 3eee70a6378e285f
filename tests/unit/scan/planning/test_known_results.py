"""The races that need not run, because an earlier one was the same experiment."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from raftchaos.proxy.results.calls import Call, CallKind
from raftchaos.scan.history.requests import History, Hold, SecondCopy
from raftchaos.scan.planning import repetitions
from raftchaos.scan.planning.known_results import KnownResults
from tests.support.scan_traces import CALL_SECONDS, call, good, in_sequence, profile, sql_transaction

LOCK = call("postgresql", "SELECT accounts", takes_lock=True)


def is_other_race_known(
    *,
    first_call: Call = LOCK,
    between: Sequence[Call] = (),
    earlier: Sequence[Call] = (),
    handover: float = 0.0,
    has_held_commit: bool = False,
) -> bool:
    """Return whether a race at the UPDATE, or at the COMMIT, covers the other. The second copy waits in `first_call`.

    Args:
        between: The calls of the first copy between its UPDATE and its COMMIT.
        earlier: The calls of the second copy before it has waited.
        handover: The seconds from the first copy's COMMIT to the end of the waiting call.
    """
    first = sql_transaction(first_call, "UPDATE accounts", *between, "COMMIT")
    races = {trial.call: trial for trial in repetitions.races(profile("POST /deposit", first))}
    held = len(first) - 1 if has_held_commit else 2
    second = [*earlier, sql_transaction(first_call, connection=2)[-1]]
    trace = list(in_sequence([*first[: held + 1], *second, *first[held + 1 :]]))
    waiting = trace[held + len(second)]
    committed_at = trace[-1].started_at + CALL_SECONDS
    trace[held] = replace(trace[held], fault_ids=("fault",), ended_at=committed_at)
    trace[waiting.id] = replace(waiting, ended_at=committed_at + handover)
    hold = Hold(waiting.started_at + CALL_SECONDS / 2, SecondCopy.WAITING)
    results = KnownResults()
    results.remember(History(races[first[held].name], good(), 1.0, True, tuple(trace), trace=tuple(trace), hold=hold))
    return results.history_of(races["UPDATE accounts" if has_held_commit else "COMMIT"]) is not None


def test_an_earlier_hold_is_known_only_if_the_first_copy_surely_had_the_lock_by_then() -> None:
    assert is_other_race_known(has_held_commit=True)
    routine = call("postgresql", "SELECT accounts", kind=CallKind.UNKNOWN)
    assert not is_other_race_known(first_call=routine, has_held_commit=True)


@pytest.mark.parametrize("earlier", [["SELECT users"], ["UPDATE users"]])
def test_a_later_hold_behind_the_same_lock_is_known(earlier: list[str]) -> None:
    entry = call("postgresql", "INSERT entries")
    assert is_other_race_known(between=[entry], earlier=sql_transaction(*earlier, connection=2))


def test_a_slow_call_is_not_taken_for_a_wait_at_a_lock() -> None:
    assert not is_other_race_known(first_call=call("postgresql", "SELECT accounts"))
    assert not is_other_race_known(handover=-0.0015)
    assert not is_other_race_known(handover=1.0)


def test_a_later_hold_runs_if_either_copy_could_meet_what_the_other_has_done_by_then() -> None:
    entry = call("postgresql", "INSERT entries")
    assert not is_other_race_known(earlier=[call("postgresql", "UPDATE users", connection=2)])
    assert not is_other_race_known(between=[entry], earlier=sql_transaction(entry, connection=2))
    assert not is_other_race_known(between=[call("redis", "SET")])

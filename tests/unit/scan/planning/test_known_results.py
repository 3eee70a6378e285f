"""The trials that need not run, because an earlier one was the same experiment."""

from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome
from raftchaos.scan.history.effects import Effects
from raftchaos.scan.history.requests import History, Hold, SecondCopy
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning import faults, interruptions, repetitions
from raftchaos.scan.planning.known_results import KnownResults
from tests.support.scan_traces import CALL_SECONDS, bad, call, good, in_sequence, profile, sql_transaction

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


# ---- Transactions of Redis

REDIS_TRANSACTION = [
    call("redis", "MULTI"),
    *(call("redis", name, in_transaction=True) for name in ("INCR", "HSET", "EXEC")),
]
REDIS_REQUEST = profile("POST /visits", REDIS_TRANSACTION)
USUAL_CALLS = REDIS_REQUEST.last_calls


def failure_at(name: str, fault: str = "reset_peer") -> Trial:
    return faults.single_failure(REDIS_REQUEST, REDIS_REQUEST.all_calls["redis", name], fault, {})


def results_after(trial: Trial, *, answered: int = 0, sent: int = len(REDIS_TRANSACTION)) -> KnownResults:
    """Return what is known after a trial in which the client has sent some commands, and has had some replies."""
    calls = REDIS_TRANSACTION[:answered]
    for command in REDIS_TRANSACTION[answered:sent]:
        fault_ids = ("fault",) if command.name == trial.call else ()
        calls.append(replace(command, outcome=CallOutcome.CONNECTION_LOST, fault_ids=fault_ids))
    trace = in_sequence(calls)
    results = KnownResults()
    results.remember(History(trial, bad(), 1.0, True, trace, trace=trace))
    return results


@pytest.mark.parametrize("name", ["MULTI", "HSET", "EXEC"])
def test_a_reset_of_a_transaction_that_was_sent_at_once_is_known_at_each_command(name: str) -> None:
    history = results_after(failure_at("INCR")).history_of(failure_at(name), USUAL_CALLS)

    assert [each.name for each in history.affected_calls] == [name]
    assert len(Effects.of(history).failed) == 1


def test_a_reset_runs_at_each_command_if_the_client_waits_for_each_reply() -> None:
    assert results_after(failure_at("INCR"), answered=1, sent=2).history_of(failure_at("HSET"), USUAL_CALLS) is None
    assert results_after(failure_at("EXEC"), answered=3).history_of(failure_at("HSET"), USUAL_CALLS) is None


def test_a_reset_that_has_met_an_unusual_transaction_stands_for_no_other() -> None:
    usual_calls = [each for each in USUAL_CALLS if each.name != "HSET"]

    assert results_after(failure_at("MULTI")).history_of(failure_at("EXEC"), usual_calls) is None


def test_a_lost_reply_and_a_reset_do_not_stand_for_each_other() -> None:
    assert results_after(failure_at("EXEC", "lose_reply")).history_of(failure_at("INCR"), USUAL_CALLS) is None
    assert results_after(failure_at("INCR")).history_of(failure_at("EXEC", "lose_reply"), USUAL_CALLS) is None


def test_a_reset_that_has_done_damage_stands_for_no_other() -> None:
    results = results_after(failure_at("INCR"))
    results.forget(failure_at("INCR"))

    assert results.history_of(failure_at("HSET"), USUAL_CALLS) is None


def test_only_the_reply_to_the_end_of_a_transaction_is_lost() -> None:
    trials = [
        trial
        for command in REDIS_REQUEST.calls
        for trial in interruptions.at_each_statement(REDIS_REQUEST, command, list(REDIS_REQUEST.transactions))
    ]

    assert [trial.call for trial in trials if trial.has_fault("lose_reply")] == ["EXEC"]

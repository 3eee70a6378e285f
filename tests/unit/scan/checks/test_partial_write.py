"""The partial write check, and what a failed request leaves behind."""

import dataclasses

import pytest
from msgspec.structs import replace

from raftchaos.proxy.results.calls import Assignment, CallProtocol, Change, ValueKind, WriteOperation
from raftchaos.scan.checks import partial_write
from raftchaos.scan.history.effects import left_behind, names_of, with_effect
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import Gap, Site
from raftchaos.scan.model.profiles import Background, learn_profile
from raftchaos.scan.model.trials import Preparation
from raftchaos.scan.results.scan_result import Leftover
from raftchaos.scan.wording.coverage import _describe_leftover
from tests.support.scan_traces import (
    REJECTED,
    RESET,
    bad,
    call,
    good,
    interrupted,
    judged,
    knowledge_of,
    profile,
    sample,
    sql_transaction,
    traits,
)

WRITES = ("INSERT debits", "INSERT credits")
TRANSFER = profile("POST /transfers", sql_transaction(*WRITES, "COMMIT"))
BROKEN = sql_transaction("INSERT debits", call("postgresql", "INSERT credits", **RESET))


@pytest.mark.parametrize(
    ("retry", "outcome", "expected"),
    [
        pytest.param(WRITES[1:], good(), partial_write.PartlyCommitted(WRITES[1:], WRITES[:1], good()), id="the rest"),
        pytest.param(WRITES, good(), None, id="the whole transaction"),
        pytest.param((), bad(), None, id="nothing"),
        pytest.param(
            [call("postgresql", "INSERT credits", digest="failed")],
            bad(),
            partial_write.MAY_BE_INTENDED,
            id="a record of the failure",
        ),
    ],
)
def test_what_is_committed_after_a_reset(retry, outcome, expected):
    history = interrupted(TRANSFER, BROKEN + sql_transaction(*retry, "COMMIT", connection=2), outcome)
    assert judged(partial_write.CHECK, TRANSFER, history) == expected


def late_reply(request, *rest, outcome):
    """Return the history of a request that rolls back when the reply to its first write is late, and goes on."""
    held = call("postgresql", "INSERT debits", fault_ids=("fault",))
    return interrupted(request, [*sql_transaction(held, "ROLLBACK"), *rest], outcome, fault="blackhole")


def credit(state, reference):
    values = (Assignment("state", ValueKind.CONSTANT, state), Assignment("reference", ValueKind.CONSTANT, reference))
    change = Change(WriteOperation.INSERT, "credits", assignments=values)
    return call("postgresql", "INSERT credits", digest=state + reference, change=change)


@pytest.mark.parametrize(
    ("state", "outcome", "is_partial"), [("booked", bad(), True), ("failed", bad(), False), ("failed", good(), True)]
)
def test_the_rest_of_a_transaction_is_stored_after_its_timeout(state, outcome, is_partial):
    samples = [sample(sql_transaction("INSERT debits", credit("booked", each), "COMMIT")) for each in "abcd"]
    request = with_effect(learn_profile(traits("POST /transfers"), samples, Background()), samples, Background())
    history = late_reply(request, credit(state, "new"), outcome=outcome)

    evidence = partial_write.PartlyCommitted(WRITES[1:], WRITES[:1], outcome, has_late_reply=True)
    assert judged(partial_write.CHECK, request, history) == (evidence if is_partial else partial_write.MAY_BE_INTENDED)


def test_a_write_that_follows_every_failure_is_not_the_rest_of_a_transaction():
    record = call("postgresql", "INSERT credits", connection=2)
    reset = interrupted(TRANSFER, [*sql_transaction(call("postgresql", "INSERT debits", **RESET)), record], bad())
    history = late_reply(TRANSFER, record, outcome=bad())

    assert isinstance(judged(partial_write.CHECK, TRANSFER, history), partial_write.PartlyCommitted)
    assert judged(partial_write.CHECK, TRANSFER, reset, history) == partial_write.MAY_BE_INTENDED


def test_a_log_that_is_written_after_a_timeout_is_not_the_rest_of_a_transaction():
    request = profile("POST /transfers", sql_transaction("INSERT debits", "INSERT audit_log", "COMMIT"))
    history = late_reply(request, call("postgresql", "INSERT audit_log"), outcome=bad())
    assert judged(partial_write.CHECK, request, history) == partial_write.MAY_BE_INTENDED


def test_a_write_during_a_reconnect_may_be_that_of_an_earlier_send():
    history = interrupted(TRANSFER, BROKEN + sql_transaction(*WRITES[1:], "COMMIT", connection=2), good())
    trial = dataclasses.replace(history.trial, preparation=Preparation.RECONNECT)
    assert judged(partial_write.CHECK, TRANSFER, dataclasses.replace(history, trial=trial)) is None


@pytest.mark.parametrize(("protocol", "is_partial"), [(CallProtocol.MYSQL, True), (CallProtocol.POSTGRESQL, False)])
def test_only_mysql_commits_after_an_error(protocol, is_partial):
    calls = sql_transaction("INSERT debits", call("postgresql", "INSERT credits", **REJECTED), "COMMIT")
    history = interrupted(TRANSFER, [replace(each, protocol=protocol) for each in calls], bad())
    expected = partial_write.PartlyCommitted(WRITES[:1], WRITES[1:], bad()) if is_partial else None
    assert judged(partial_write.CHECK, TRANSFER, history) == expected


@pytest.mark.parametrize(("fault", "leftover"), [("reset_peer", WRITES[:1]), ("lose_reply", ())])
def test_separate_commits_are_only_noted(fault, leftover):
    debit, credit = (call("postgresql", name) for name in WRITES)
    request = profile("POST /transfers", [debit, credit])
    history = interrupted(request, [debit, replace(credit, **RESET)], bad(), fault=fault)
    assert names_of(left_behind(history, request)) == leftover
    assert judged(partial_write.CHECK, request, history) == (partial_write.MAY_BE_INTENDED if leftover else None)


def test_a_note_does_not_say_that_a_commit_failed_if_only_its_reply_was_lost():
    commit = Site("POST /transfers", "postgresql", "COMMIT")
    leftover = Leftover(commit, (("postgresql", "INSERT debits"),), is_reply_lost=True)
    assert "when COMMIT got no reply from postgresql" in _describe_leftover(leftover)


def test_the_note_names_a_job_and_its_work_but_not_how_the_worker_acknowledges_it():
    debit, credit = (call("postgresql", name) for name in WRITES)
    job = call("redis", "LPUSH")
    work = [call("redis", "HSET", connection=2), call("postgresql", "INSERT statistics", connection=3)]
    request = profile("POST /transfers", [debit, job, credit], later=work)
    history = interrupted(request, [debit, job, *work, replace(credit, **RESET)], bad())
    knowledge = knowledge_of(request)
    knowledge.remember(history)
    names = [name for _, name in knowledge.past[history.trial.key].left_behind]
    assert sorted(names) == ["INSERT debits", "INSERT statistics", "LPUSH"]


def test_the_note_leaves_out_a_background_write_that_coincides_with_the_request():
    debit, credit = (call("postgresql", name) for name in WRITES)
    request = profile("POST /transfers", [debit, credit])
    cleanup = call("postgresql", "INSERT statistics", connection=2)
    history = interrupted(request, [debit, cleanup, replace(credit, **RESET)], bad())
    knowledge = knowledge_of(request)
    knowledge.remember(history)
    assert knowledge.past[history.trial.key].left_behind == ((debit.proxy, debit.name),)


@pytest.mark.parametrize(
    ("calls", "fault_types"),
    [
        (sql_transaction(*["INSERT entries"] * 3, "COMMIT"), ("reset_peer", "postgresql_error")),
        (
            [call("postgresql", "SELECT accounts"), *[call("postgresql", "INSERT entries")] * 3],
            ("reset_peer", "postgresql_error", "lose_reply"),
        ),
    ],
)
def test_each_statement_of_a_name_fails_and_loses_its_reply_unless_that_rolls_it_back(calls, fault_types):
    request = profile("POST /transfers", calls)
    planned = [trial.faults[0] for trial in partial_write.plan(request, request.calls[1], knowledge_of(request))]
    assert {(fault.type, fault.parameters["call"].get("number", 1)) for fault in planned} == {
        (fault, number) for fault in fault_types for number in (1, 2, 3)
    }


def test_writes_that_the_proxy_cannot_read_are_not_tested():
    request = profile("POST /transfers", [call("postgresql", "exchange", protocol=CallProtocol.TLS)])
    assert list(partial_write.plan(request, request.calls[0], knowledge_of(request))) == [Gap.ENCRYPTED]


@pytest.mark.parametrize(
    ("lost_write", "severity"), [("INSERT debits", harms.DATA_CONTRADICTORY), ("INSERT audit_log", harms.RECORD_WRONG)]
)
def test_a_transaction_that_loses_only_its_log_is_low(lost_write, severity):
    request = profile("POST /transfers", sql_transaction(lost_write, "INSERT credits", "COMMIT"))
    broken = sql_transaction(lost_write, call("postgresql", "INSERT credits", **RESET))
    history = interrupted(request, broken + sql_transaction("INSERT credits", "COMMIT", connection=2), good())
    assert partial_write.CHECK.judge(history, request, knowledge_of(request)).severity is severity

"""The part of the leak check that concerns transactions."""

import dataclasses

import pytest

from raftchaos.scan.checks import leak
from raftchaos.scan.engine.trial_log import fingerprint
from raftchaos.scan.evidence.timeline import trial_timeline
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.planning import faults, interruptions
from tests.support.scan_traces import (
    bad,
    call,
    interrupted,
    judged,
    knowledge_of,
    profile,
    sql_transaction,
)

NORMAL = sql_transaction("INSERT orders", "COMMIT")
ORDER = profile("POST /orders", NORMAL)
ABANDONED = sql_transaction(call("postgresql", "INSERT orders", fault_ids=("fault",)))
ELSEWHERE = sql_transaction("INSERT orders", "COMMIT", connection=2)


@pytest.mark.parametrize(
    ("later", "expected"),
    [
        pytest.param(NORMAL, leak.TransactionInherited(("INSERT orders",), bad(), False), id="reused"),
        pytest.param([call("postgresql", "ROLLBACK"), *NORMAL], None, id="rolled back at checkout"),
        pytest.param(
            [call("postgresql", "connect", connection=2), *ELSEWHERE],
            leak.NOT_USED_AGAIN,
            id="a growing pool",
        ),
        pytest.param(ELSEWHERE, leak.NOT_USED_AGAIN, id="not used again"),
    ],
)
def test_the_next_use_of_the_connection_decides(later, expected):
    history = interrupted(ORDER, ABANDONED, bad(), fault="blackhole", later=later)
    assert judged(leak.TRANSACTION_CHECK, ORDER, history) == expected


def test_closing_the_connection_ends_its_transaction():
    history = interrupted(ORDER, ABANDONED, bad(), later=ELSEWHERE)
    assert (
        judged(leak.TRANSACTION_CHECK, ORDER, dataclasses.replace(history, closed_connections=frozenset({1}))) is None
    )


def test_a_rollback_counts_even_if_it_looks_like_background_traffic():
    history = interrupted(ORDER, [*ABANDONED, call("postgresql", "ROLLBACK")], bad(), later=NORMAL)
    assert judged(leak.TRANSACTION_CHECK, ORDER, dataclasses.replace(history, calls=history.calls[:-1])) is None


@pytest.mark.parametrize(("outcome", "is_skipped"), [(Outcome(OutcomeKind.NO_RESPONSE), True), (bad(), False)])
def test_a_late_reply_needs_a_client_with_a_timeout(outcome, is_skipped):
    knowledge = knowledge_of(ORDER)
    knowledge.remember(History(faults.held_calls(ORDER, ORDER.calls[0])[0], outcome, 1.0, took_effect=True))
    trial = interruptions.late_reply(ORDER, ORDER.last_calls[1])
    assert interruptions.has_no_timeout_to_exceed(trial, knowledge) is is_skipped


@pytest.mark.parametrize(("later", "last_event"), [(NORMAL, "COMMIT"), (ELSEWHERE, "response: 503")])
def test_the_timeline_follows_only_an_inherited_transaction(later, last_event):
    assert trial_timeline(interrupted(ORDER, ABANDONED, bad(), later=later))[-1].text == last_event


def test_the_weakness_has_a_fingerprint_of_its_own():
    history = interrupted(ORDER, ABANDONED, bad(), fault="blackhole", later=NORMAL)
    weakness = leak.judge_transaction(history, ORDER, knowledge_of(ORDER))
    assert fingerprint(leak.TRANSACTION_CHECK, history.trial, weakness) == "leak:postgresql:transaction"

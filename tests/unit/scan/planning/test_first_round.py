"""The race and the retry with which a request, or a pair, is tried first."""

import pytest

from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning import pairs, repetitions
from tests.support.request_pairs import EARLIER, LATER, OPEN, PAY, READ, TITLE, commuting, step, update
from tests.support.scan_traces import knowledge_of

TOKEN = "SELECT * FROM tokens WHERE id = 1; UPDATE tokens SET last_used = now() WHERE id = 1"
LOG = "INSERT INTO audit_log (ticket) VALUES ({run})"
FIND_PAYMENT = "SELECT * FROM payments WHERE ticket = {run}"


def first_round(send: str) -> list[Trial]:
    profile = step(EARLIER, send)
    return repetitions.first_round(profile, knowledge_of(profile))


@pytest.mark.parametrize(
    ("send", "held_call"),
    [
        (f"{TOKEN}; {READ}; {OPEN}; {LOG}", "UPDATE tickets"),
        (f"{TOKEN}; {FIND_PAYMENT}; {PAY}; {READ}; {OPEN}", "UPDATE tickets"),
        (f"{TOKEN}; {update('views = views + 1')}; {FIND_PAYMENT}; {PAY}", "INSERT payments"),
        (f"BEGIN; {READ}; {LOG}; {FIND_PAYMENT}; {OPEN}; COMMIT", "INSERT audit_log"),
        (f"{TOKEN}; {PAY}; {LOG}", "INSERT payments"),
        (TOKEN, "UPDATE tokens"),
    ],
    ids=["update", "update before insert", "insert", "before all locks", "without a read", "only bookkeeping"],
)
def test_the_first_race_is_at_the_write_that_depends_on_a_read(send: str, held_call: str) -> None:
    race = first_round(send)[0]

    assert (race.procedure, race.call) == (ProcedureName.RACE, held_call)


def test_the_first_retry_fails_the_last_commit_of_data() -> None:
    _, retry = first_round(f"{TOKEN}; {READ}; {OPEN}; {PAY}; mail; {LOG}")

    assert (retry.procedure, retry.call, retry.has_fault("reset_peer")) == (
        ProcedureName.RETRY,
        "INSERT payments",
        True,
    )


def test_a_transaction_with_all_data_is_also_aborted_after_only_the_failures_of_later_commits() -> None:
    """A service may fail when COMMIT does, and still ignore a deadlock that has rolled everything back."""
    profile = step(EARLIER, f"{TOKEN}; BEGIN; {PAY}; {OPEN}; COMMIT; {LOG}")

    _, retry, conflict = repetitions.first_round(profile, knowledge_of(profile))

    assert (retry.call, conflict.procedure, conflict.call) == ("COMMIT", ProcedureName.CONFLICT, "UPDATE tickets")
    prerequisites = repetitions.failed_commits(profile, before=conflict)
    assert [trial.call for trial in prerequisites] == ["INSERT audit_log", "COMMIT"]


def test_a_request_with_several_commits_of_data_begins_without_a_conflict() -> None:
    assert len(first_round(f"{PAY}; BEGIN; {OPEN}; COMMIT")) == 2


def test_a_request_that_stores_nothing_has_no_first_round() -> None:
    assert first_round(READ) == []


def test_the_order_of_all_trials_begins_with_the_first_round_and_has_each_once() -> None:
    profile = step(EARLIER, f"{TOKEN}; BEGIN; {READ}; {OPEN}; {PAY}; COMMIT; {LOG}")
    knowledge = knowledge_of(profile)
    planners = (repetitions.races, repetitions.retries, repetitions.conflicts, repetitions.crashes)

    trials = repetitions.in_order(profile, knowledge)

    assert trials[:3] == repetitions.first_round(profile, knowledge)
    assert sorted(trial.key for trial in trials) == sorted(trial.key for plan in planners for trial in plan(profile))


def test_a_pair_begins_with_one_race_in_each_order() -> None:
    requests = commuting(f"{READ}; {LOG}; {READ}; {OPEN}", f"BEGIN; {READ}; {TITLE}; COMMIT")

    trials = pairs.first_round(requests.pair, requests.knowledge)

    assert not trials[0].faults
    assert [(race.request, race.call) for race in trials[1:]] == [
        (EARLIER, "UPDATE tickets"),
        (LATER, "UPDATE tickets"),
    ]
    all_trials = pairs.trials_of(requests.pair, requests.knowledge)
    assert all_trials[:3] == trials
    assert {race.call for race in all_trials[3:]} == {"INSERT audit_log", "COMMIT"}

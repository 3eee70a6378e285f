"""Which steps of a flow form pairs, and at which calls their requests are held."""

from dataclasses import replace

import pytest

from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning import pairs
from tests.support.request_pairs import (
    EARLIER,
    LATER,
    OPEN,
    PAY,
    READ,
    TITLE,
    UNPAID,
    TwoRequests,
    approval_and_payment,
    bill,
    commuting,
    edits,
    step,
    update,
)
from tests.support.scan_traces import knowledge_of

EDIT = f"{READ}; {OPEN}"
INSERT = "INSERT INTO tickets (a) VALUES (1)"


def planned_pairs(*steps: RequestProfile) -> list[str]:
    """Return each pair of a flow as the last letters of its two names."""
    knowledge = knowledge_of(*steps)
    plans = (pairs.plan(profile, call, knowledge) for profile in steps for call in profile.calls)
    return [each.pair.earlier[-1] + each.pair.later[-1] for plan in plans for each in plan if isinstance(each, Trial)]


def held_calls(pair: TwoRequests, name: str = EARLIER) -> list[str]:
    return [trial.call for trial in pair.races if trial.request == name]


def test_a_step_is_paired_only_with_the_next_writing_one_and_the_next_that_stores_data() -> None:
    assert planned_pairs(
        step("POST /a", EDIT),
        step("GET /b", READ),
        step("POST /c", f"{READ}; INSERT INTO audit_log (a) VALUES (1)"),
        step("POST /d", f"{EDIT} -> 403"),
        step("POST /e", EDIT),
        step("POST /f", EDIT),
    ) == ["ac", "ae", "ef"]


@pytest.mark.parametrize(
    ("write", "needs", "is_pair"),
    [(OPEN, ["POST /a"], True), (INSERT, [], True), (INSERT, ["POST /a"], False)],
    ids=["an update", "a row whose ID is not used", "a row that the flow removes by its ID"],
)
def test_a_refused_step_races_with_its_neighbor_unless_the_flow_would_lose_an_id(
    write: str, needs: list[str], is_pair: bool
) -> None:
    first = step("POST /a", write)
    remove = step("POST /d", "DELETE FROM users WHERE id = {run}", needs=needs)
    steps = (first, step("POST /a (2)", f"{READ} -> 409"), remove)

    assert bool(planned_pairs(*steps)) is is_pair
    assert (pairs.ID_AT_RISK in pairs.plan(first, first.calls[0], knowledge_of(*steps))) is not is_pair


@pytest.mark.parametrize(
    ("first", "second", "is_pair"),
    [(EDIT, TITLE, True), (TITLE, EDIT, True), (TITLE, OPEN, False), (EDIT, PAY, False)],
)
def test_one_step_of_a_pair_must_read_a_table_that_the_other_writes(first: str, second: str, is_pair: bool) -> None:
    assert bool(planned_pairs(step("POST /a", first), step("POST /b", second))) is is_pair


def test_steps_of_different_flows_or_of_none_are_no_pair() -> None:
    first, second = step("POST /a", EDIT), step("POST /b", EDIT)
    assert not planned_pairs(first, replace(second, flow="POST /b"))
    assert not planned_pairs(replace(first, flow=None), replace(second, flow=None))


def test_the_later_step_must_not_need_the_response_to_the_earlier_one() -> None:
    assert not planned_pairs(step("POST /a", EDIT), step("POST /b", EDIT, needs=["POST /a"]))


@pytest.mark.parametrize(("write", "is_pair"), [(OPEN, True), ("INSERT INTO tickets (a) VALUES (1)", False)])
def test_the_later_step_must_not_take_an_id_from_a_list_that_lacks_the_new_row(write: str, is_pair: bool) -> None:
    steps = (step("POST /a", write), step("GET /b", "SELECT id FROM tickets"), step("POST /c", EDIT, needs=["GET /b"]))
    assert bool(planned_pairs(*steps)) is is_pair


def test_the_clean_up_must_not_take_an_id_from_that_list_either() -> None:
    add, search = step("POST /a", "INSERT INTO tickets (a) VALUES (1)"), step("GET /b", "SELECT id FROM tickets")
    remove = step("POST /d", "DELETE FROM users WHERE id = {run}", needs=["GET /b"])
    assert planned_pairs(add, search, step("POST /c", EDIT)) == ["ac"]
    assert planned_pairs(add, search, step("POST /c", EDIT), remove) == []


def test_a_write_that_every_step_makes_is_no_reason_for_a_pair() -> None:
    use_token = f"SELECT * FROM tokens WHERE id = {{run}}; {update('is_used = true', 'tokens')}"
    steps = [step(f"POST /{name}", f"{use_token}; {update('a = 1', name)}") for name in "abcd"]
    assert (planned_pairs(*steps), planned_pairs(*steps[:2])) == ([], ["ab"])


@pytest.mark.parametrize(
    ("send", "is_pair"),
    [(bill("{run}"), True), (EDIT, False), (f"SELECT * FROM settings; {PAY}", False)],
    ids=["the highest number", "a row of its own", "another table"],
)
def test_two_users_meet_where_all_runs_make_the_same_read_of_a_table_that_they_write(send: str, is_pair: bool) -> None:
    assert planned_pairs(step("POST /a", send)) == ["aa"] * is_pair


@pytest.mark.parametrize(
    ("write", "is_pair"),
    [("n = {run} WHERE id = 1", True), ("n = n - 1 WHERE id = 1", False), ("n = {run} WHERE id = {run}", False)],
)
def test_two_users_meet_where_all_runs_set_a_number_in_one_row_however_they_read_it(write: str, is_pair: bool) -> None:
    send = f"SELECT n FROM stock JOIN carts ON carts.item = stock.id WHERE owner = {{user}}; UPDATE stock SET {write}"
    assert planned_pairs(step("POST /a", send)) == ["aa"] * is_pair
    assert held_calls(TwoRequests((send, send))) == ["UPDATE stock"] * is_pair


def test_a_replay_tries_the_pairs_of_a_step_at_any_of_its_calls() -> None:
    knowledge = commuting(EDIT, EDIT).knowledge
    knowledge.is_replay = True
    later = knowledge.profiles[LATER]
    assert {trial.request for trial in pairs.plan(later, later.calls[0], knowledge)} == {EARLIER, LATER}


# ---- The held calls


@pytest.mark.parametrize(
    ("send", "expected"),
    [
        pytest.param(f"{PAY}; {READ}; {OPEN}; {PAY}", ["UPDATE tickets"], id="only the first write after the read"),
        pytest.param(f"BEGIN; {READ}; {OPEN}; COMMIT", ["UPDATE tickets", "COMMIT"], id="the commit"),
        pytest.param(f"{READ}; {READ} FOR UPDATE; {OPEN}", ["SELECT tickets", "UPDATE tickets"], id="a late lock"),
        pytest.param(f"{READ}; charge; {OPEN}", ["POST /charges"], id="a provider"),
        pytest.param(f"{READ}; cache; {OPEN}", ["UPDATE tickets"], id="a cache"),
        pytest.param(f"{OPEN}; {READ}; > {PAY}", [], id="later work"),
        pytest.param(f"{OPEN}; SELECT * FROM users; {PAY}", [], id="a read of another table"),
        pytest.param(
            "; ".join(f"{READ}; {update('a = 1', table)}" for table in ("a", "b", "c", "d", "tickets")),
            ["UPDATE tickets", "UPDATE a", "UPDATE b"],
            id="many writes",
        ),
    ],
)
def test_a_request_is_held_before_the_writes_that_follow_a_relevant_read(send: str, expected: list[str]) -> None:
    assert held_calls(commuting(send, f"{READ}; {TITLE}")) == expected


def test_the_later_step_is_held_at_the_calls_that_it_makes_on_the_older_data() -> None:
    pair = TwoRequests((EDIT, f"{READ}; {TITLE}"), (f"{READ}; {PAY}", EDIT))
    assert held_calls(pair, LATER) == ["INSERT payments"]


def test_two_users_are_held_only_after_the_read_that_both_make() -> None:
    own_bill = "SELECT * FROM bills WHERE title = {user}; UPDATE carts SET a = 1 WHERE owner = {user}"
    pair = TwoRequests((f"{own_bill}; {bill('{run}')}", f"{own_bill}; {bill('{run1}')}"))
    assert held_calls(pair) == ["INSERT bills"]


def test_a_flow_continues_only_after_a_race_that_has_stored_what_a_serial_run_does() -> None:
    pair = edits()
    harmless = pair.race_history(f"{READ}; | {OPEN}", f"{READ}; {TITLE}")
    assert not pairs.differs_from_serial_runs(harmless, pair.knowledge)
    assert pairs.has_gone_as_usual(harmless, pair.knowledge)

    pair = approval_and_payment()
    harmful = pair.race_history(f"{READ}; | {UNPAID}", f"{READ}; {PAY}")
    assert pairs.differs_from_serial_runs(harmful, pair.knowledge)
    assert not pairs.has_gone_as_usual(harmful, pair.knowledge)

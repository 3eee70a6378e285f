"""The oracle of pairs, above all on sound behavior that resembles a weakness."""

from dataclasses import replace

import pytest
from msgspec import structs

from raftchaos.proxy.results.calls import SMTP_MESSAGE_CALL
from raftchaos.scan.checks import race_condition
from raftchaos.scan.checks.framework import races
from raftchaos.scan.checks.framework.check import Judgment, Weakness
from raftchaos.scan.checks.framework.repetition_check import UNKNOWN_RESULT
from raftchaos.scan.history.requests import Recovery, SecondCopy
from raftchaos.scan.history.serializability.anomalies import Aspect
from raftchaos.scan.model.cases import Gap, NotApplicable, NotTested
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.profiles import Background
from raftchaos.scan.planning.observations import SerialPair
from tests.support.request_pairs import (
    COMPLETE,
    EARLIER,
    HIGHEST,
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


def differences(judgment: Judgment) -> list[tuple[str, Aspect]]:
    assert isinstance(judgment, Weakness), judgment
    return [(each.quantity.column or each.quantity.name, each.aspect) for each in judgment.evidence.anomalies]


def is_note(judgment: Judgment) -> bool:
    return isinstance(judgment, NotTested) and judgment.code == "may_be_harmless_difference"


# ---- Final values


def test_a_state_that_no_order_gives_is_a_weakness_with_the_read_and_the_write_of_both_requests() -> None:
    weakness = approval_and_payment().race(f"{READ}; | {UNPAID}", f"{READ}; {PAY}")

    assert differences(weakness) == [("state", Aspect.FINAL_VALUE)]
    assert (weakness.severity, weakness.cause) == (Severity.HIGH, f"{EARLIER} beside {LATER}:tickets")
    calls = (weakness.read, weakness.call, weakness.partner.read, weakness.partner.call)
    assert [call.name for call in calls] == ["SELECT tickets", "UPDATE tickets", "SELECT tickets", "INSERT payments"]


def test_an_update_relies_on_the_read_of_its_row_rather_than_on_an_earlier_list() -> None:
    listing = "SELECT * FROM tickets WHERE event = 1"
    reads = f"{listing}; {listing} AND code = {{run}}; {READ}"
    pair = TwoRequests((f"{reads}; {OPEN}", f"{READ}; {COMPLETE}"), (f"{READ}; {COMPLETE}", f"{reads}; {COMPLETE}"))
    weakness = pair.race(f"{reads}; | {OPEN}", f"{READ}; {COMPLETE}")
    assert [condition.column for condition in weakness.read.conditions] == ["event", "code"]


@pytest.mark.parametrize("is_own_row_last", [True, False])
def test_a_server_error_shows_the_write_that_has_missed_its_row_and_not_a_later_tracker(is_own_row_last: bool) -> None:
    online = "SELECT * FROM visitors WHERE id = 1"
    tracker = f"{online}; UPDATE visitors SET clicks = clicks + 1 WHERE id = 1"
    other_ticket = "SELECT * FROM tickets WHERE id = {run1}"
    deletion = f"{READ}; DELETE FROM labels WHERE ticket = {{run}}; DELETE FROM tickets WHERE id = {{run}}; {tracker}"
    reads = f"{other_ticket}; {READ}" if is_own_row_last else f"{READ}; {other_ticket}"
    pair = TwoRequests(
        (f"{reads}; BEGIN; {TITLE}; COMMIT; {tracker}", deletion), (deletion, f"{reads}; {tracker} -> 404")
    )

    weakness = pair.race(f"{reads}; BEGIN; | {TITLE} -- no row; ROLLBACK; {tracker} -> 500", deletion)

    calls = (weakness.read, weakness.call, weakness.partner.read, weakness.partner.call)
    assert [call.name for call in calls] == ["SELECT tickets", "UPDATE tickets", "SELECT tickets", "DELETE tickets"]
    assert weakness.read.conditions == weakness.call.conditions


def test_a_recount_relies_on_its_total_rather_than_on_the_last_read() -> None:
    def recount(total: int, mark: str = "") -> str:
        return (
            "SELECT * FROM events WHERE id = 7; SELECT sum(seats) FROM tickets WHERE event = 7; "
            "SELECT * FROM tickets WHERE event = 7 ORDER BY id; "
            f"{mark} UPDATE events SET seats = {total} WHERE id = 7; DELETE FROM tickets WHERE owner = {{user}}"
        )

    weakness = TwoRequests((recount(4), recount(3))).race(recount(4, "|"), recount(4))

    assert weakness.call.name == "UPDATE events"
    assert "sum(seats)" in weakness.read.statement
    assert weakness.evidence.is_recount


def test_the_cause_is_the_same_whichever_request_is_held() -> None:
    pair = approval_and_payment()
    weakness = pair.race(f"{READ}; | {PAY}", f"{READ}; {UNPAID}", first=LATER)
    assert weakness.cause == pair.race(f"{READ}; | {UNPAID}", f"{READ}; {PAY}").cause


def test_the_cause_of_unbalanced_calls_does_not_prefer_a_charge_to_a_mail() -> None:
    """Users have accepted this fingerprint."""
    pair = TwoRequests((f"{READ}; {OPEN}; mail", f"{READ}; {TITLE}"), (f"{READ}; {TITLE}; charge", f"{READ}; {OPEN}"))
    weakness = pair.race(f"{READ}; | {OPEN}; mail", f"{READ}; {TITLE}; charge")
    assert (weakness.severity, weakness.cause) == (Severity.MEDIUM, f"{EARLIER} beside {LATER}:MAIL")


def test_the_last_writer_of_a_number_may_win_although_only_the_first_sets_it_in_sequence() -> None:
    low, high = update("price = 6"), update("price = 7")
    pair = TwoRequests((f"{READ}; {low}", f"{READ}; {PAY}"), (f"{READ}; {high}; {PAY}", READ))
    assert pair.race(f"{READ}; | {low}", f"{READ}; {high}; {PAY}") is None


def test_the_last_writer_may_win() -> None:
    pair = commuting(f"{READ}; {OPEN}", f"{READ}; {COMPLETE}")
    assert pair.race(f"{READ}; | {OPEN}", f"{READ}; {COMPLETE}") is None


@pytest.mark.parametrize(
    ("column", "read", "is_state"),
    [
        *((name, READ, True) for name in ("state", "payment_status", "stage")),
        ("is_open", "SELECT * FROM offers WHERE is_open = 1", True),
        ("note", READ, False),
    ],
)
def test_each_request_may_be_the_last_to_write_a_value_unless_both_are_states(
    column: str, read: str, is_state: bool
) -> None:
    first, second = (update(f"{column} = '{value}'", "offers") for value in "ab")
    pair = commuting(f"{READ}; {OPEN}; {read}; {first}", f"{READ}; {COMPLETE}; {read}; {second}")

    judgment = pair.race(f"{READ}; {OPEN}; {read}; | {first}", f"{READ}; {COMPLETE}; {read}; {second}")

    if is_state:
        assert set(differences(judgment)) == {("state", Aspect.FINAL_VALUE), (column, Aspect.FINAL_VALUE)}
        assert all(each.matched_order is not None for each in judgment.evidence.anomalies)
    else:
        assert judgment is None


def test_each_request_may_be_the_last_to_write_a_value_of_its_own() -> None:
    def send(name: str, mark: str = "") -> str:
        value = f"state = '{name} {{run}}'"
        return f"{READ}; {update(value)}; {READ}; {mark} {update(value, 'offers')}"

    assert commuting(send("a"), send("b")).race(send("a", "|"), send("b")) is None


def test_an_edit_may_leave_its_random_tag_in_a_row_that_has_just_been_marked_as_deleted() -> None:
    edit, delete = update("title = 'new', tag = 'a {run}'"), update("is_deleted = true, tag = 'b {run}'")
    pair = TwoRequests((f"{READ}; {edit}", f"{READ}; {delete}"), (f"{READ}; {delete}", f"{READ} -> 404"))
    assert pair.race(f"{READ}; | {edit}", f"{READ}; {delete}") is None


def test_two_requests_must_not_both_make_a_change_that_only_the_first_makes() -> None:
    hire, buy = update("has_driver = true"), update("has_car = true")
    pair = TwoRequests((f"{READ}; {hire}", f"{READ}; {PAY}"), (f"{READ}; {buy}; {PAY}", READ))
    weakness = pair.race(f"{READ}; | {hire}", f"{READ}; {buy}; {PAY}")
    assert differences(weakness) == [("has_car", Aspect.FINAL_VALUE), ("has_driver", Aspect.FINAL_VALUE)]


@pytest.mark.parametrize("row", ["run", "run1"])
def test_two_requests_that_exclude_each_other_must_not_change_one_row_each(row: str) -> None:
    read = "SELECT count(*) FROM tickets"
    other = f"UPDATE tickets SET state = 'open' WHERE id = {{{row}}}"
    pair = TwoRequests((f"{read}; {OPEN}", f"{read} -> 409"), (f"{read}; {other}", f"{read} -> 409"))
    judgment = pair.race(f"{read}; | {OPEN}", f"{read}; {other}")
    assert (
        judgment == race_condition.BOTH_SUCCEEDED
        if row == "run"
        else differences(judgment) == [("state", Aspect.UPDATED_ROWS)]
    )


def test_an_old_value_that_is_written_back_is_a_lost_update_even_if_it_differs_in_each_run() -> None:
    old, new = update("title = 'old {run}'"), update("title = 'new {run}'")
    pair = TwoRequests((f"{READ}; {new}", f"{READ}; {new}; {OPEN}"), (f"{READ}; {old}; {OPEN}", f"{READ}; {new}"))
    assert differences(pair.race(f"{READ}; | {old}; {OPEN}", f"{READ}; {new}", LATER)) == [("title", Aspect.WRITERS)]


def test_a_list_of_new_ids_is_compared_by_its_size() -> None:
    red, blue, both = (update(f"tags = '[{items}]'") for items in ("{run}", "{run1}", "{run}, {run1}"))
    pair = TwoRequests((f"{READ}; {red}", f"{READ}; {both}"), (f"{READ}; {blue}", f"{READ}; {both}"))
    assert differences(pair.race(f"{READ}; | {red}", f"{READ}; {blue}")) == [("tags", Aspect.ITEM_COUNT)]


def test_two_times_do_not_differ_but_a_time_that_is_erased_does() -> None:
    paid, erased = update("paid_at = '2020-01-01 10:00:00.{run}'"), update("paid_at = NULL")
    pair = TwoRequests((f"{READ}; {paid}", f"{READ}; {paid}; {OPEN}"), (f"{READ}; {erased}; {OPEN}", f"{READ}; {paid}"))
    assert differences(pair.race(f"{READ}; | {erased}; {OPEN}", f"{READ}; {paid}", LATER)) == [
        ("paid_at", Aspect.FINAL_VALUE)
    ]


def test_an_increment_is_lost_if_the_other_request_sets_the_value_that_it_has_read() -> None:
    add, one, two = update("seats = seats + 1"), update("seats = 1"), update("seats = 2")
    pair = TwoRequests((f"{READ}; {one}", f"{READ}; {add}"), (f"{READ}; {add}", f"{READ}; {two}"))

    weakness = pair.race(f"{READ}; | {one}", f"{READ}; {add}")

    assert differences(weakness) == [("seats", Aspect.FINAL_VALUE)]
    assert weakness.evidence.anomalies[0].last_writer == EARLIER


def test_updates_of_different_rows_do_not_replace_each_other() -> None:
    read = "SELECT * FROM tickets"
    other = "UPDATE tickets SET state = 'complete' WHERE id = {run1}"
    pair = TwoRequests((f"{read}; {OPEN}", f"{read}; {other}"), (f"{read}; {other}", f"{read}; {OPEN}"))
    assert pair.race(f"{read}; | {OPEN}", f"{read}; {other}") is None
    assert differences(pair.race(f"{read}; | {UNPAID}", f"{read}; {other}")) == [("state", Aspect.FINAL_VALUE)]


def test_a_value_that_the_server_computes_is_not_compared() -> None:
    computed = update("state = (SELECT max(state) FROM payments)")
    assert approval_and_payment().race(f"{READ}; | {computed}", f"{READ}; {PAY}") is None


def test_a_column_that_no_order_updates_may_get_the_value_that_it_had() -> None:
    assert edits().race(f"{READ}; | {OPEN}; {update('owner = 7')}", f"{READ}; {TITLE}") is None


def test_an_update_may_find_that_its_row_was_deleted() -> None:
    delete = "DELETE FROM projects WHERE id = {run}"
    count = update("views = views + 1")
    pair = TwoRequests(
        (f"{READ}; {PAY}; {count}", f"{READ}; {TITLE}; {delete}"), (f"{READ}; {TITLE}; {delete}", f"{READ} -> 404")
    )
    assert pair.race(f"{READ}; | {PAY}; {count} -- no row", f"{READ}; {TITLE}; {delete}") is None


DELETE_ITEMS = "DELETE FROM items WHERE ticket = {run}"
DELETE_TICKET = "DELETE FROM tickets WHERE id = {run}"


def test_a_deletion_may_find_that_its_row_has_gone_with_its_parent() -> None:
    pair = TwoRequests(
        (f"{READ}; {DELETE_ITEMS}; {PAY}", f"{READ}; {DELETE_TICKET}"), (f"{READ}; {DELETE_TICKET}", f"{READ} -> 404")
    )
    assert pair.race(f"{READ}; | {DELETE_ITEMS} -- no row; {PAY}", f"{READ}; {DELETE_TICKET}") is None


def test_a_new_child_is_known_to_be_an_orphan_only_if_it_follows_the_deletion_of_its_parent() -> None:
    delete = f"{SUM}; {DELETE_TICKET}"
    pair = TwoRequests((f"{READ}; {ADD_ITEM}", f"{SUM}; {DELETE_ITEMS}; {DELETE_TICKET}"), (delete, f"{READ} -> 404"))
    assert pair.race(f"{SUM}; | {DELETE_TICKET}", f"{READ}; {ADD_ITEM}", LATER) is None
    assert differences(pair.race(f"{READ}; | {ADD_ITEM}", delete)) == [("items", Aspect.COUNT)]


# ---- Totals and numbers

SUM = "SELECT sum(price) FROM items WHERE ticket = {run}"
ADD_ITEM = "INSERT INTO items (ticket) VALUES ({run})"


def test_a_total_may_be_the_same_if_both_requests_compute_it_anew() -> None:
    first, second = update("total = {run}"), update("total = {run1}")
    sends = (f"{READ}; {ADD_ITEM}; {SUM}; {first}", f"{READ}; {ADD_ITEM}; {SUM}; {second}")
    pair = TwoRequests(sends, sends)

    anew = pair.race(f"{READ}; {ADD_ITEM}; {SUM}; | {first}; {SUM}; {second}", sends[1])
    stale = pair.race(f"{READ}; {ADD_ITEM}; {SUM}; | {first}", sends[0])

    assert anew is None
    assert [column for column, _ in differences(stale)] == ["total"]


def test_two_users_must_not_get_the_same_number() -> None:
    pair = TwoRequests((bill("{run}"), bill("{run1}")))

    weakness = pair.race(bill("{run}", "|"), bill("{run}"))

    assert differences(weakness) == [("number", Aspect.DISTINCT_NUMBERS)]
    assert weakness.cause == f"two users at {EARLIER}:bills"
    assert pair.race(bill("{run1}", "|"), bill("{run}")) is None


def test_two_users_may_get_a_number_that_is_the_same_in_sequence_too() -> None:
    pair = TwoRequests((bill("{run}"), bill("{run}")))
    assert pair.race(bill("{run}", "|"), bill("{run}")) is None
    assert pair.race(bill("{run}", "|"), bill("{run1}")) is None


def add_page(left: str, held: str) -> str:
    """Return a send that makes room in a nested set, and inserts a page. `held` begins the call that waits."""
    calls = [
        "BEGIN",
        "SELECT rght FROM pages WHERE id = 1",
        f"UPDATE pages SET lft = lft + 2 WHERE lft >= {left}",
        f"INSERT INTO pages (title, lft) VALUES ({{user}}, {left})",
        "COMMIT",
    ]
    return "; ".join(f"| {call}" if held and call.startswith(held) else call for call in calls)


def test_a_read_of_the_first_request_after_its_commit_does_not_excuse_the_second() -> None:
    def send(number: str, held_at: str = "") -> str:
        return f"{add_page(number, held_at)}; SELECT * FROM pages"

    pair = TwoRequests((send("{run}"), send("{run1}")))
    judgment = pair.race(send("{run}", "COMMIT"), send("{run}", "UPDATE"))
    assert differences(judgment) == [("lft", Aspect.DISTINCT_NUMBERS)]


@pytest.mark.parametrize("is_mysql", [False, True])
@pytest.mark.parametrize("first_read", [READ, f"{READ} FOR UPDATE", "SELECT 1"])
def test_a_read_after_a_lock_is_stale_if_mysql_has_a_snapshot(first_read: str, is_mysql: bool) -> None:
    def send(number: str, at_lock: str = "", at_insert: str = "") -> str:
        return f"BEGIN; {first_read}; {at_lock} SELECT * FROM shops FOR UPDATE; {bill(number, at_insert)}; COMMIT"

    pair = TwoRequests((send("{run}"), send("{run1}")), is_mysql=is_mysql)
    judgment = pair.race(send("{run}", at_insert="|"), send("{run}", at_lock="|"))
    has_snapshot = is_mysql and first_read == READ
    assert differences(judgment) == [("number", Aspect.DISTINCT_NUMBERS)] if has_snapshot else judgment is None


# ---- Rows, calls and mails


@pytest.mark.parametrize(
    ("extra", "name", "severity"),
    [
        (PAY, "payments", Severity.HIGH),
        ("charge", "POST /charges", Severity.HIGH),
        ("mail", SMTP_MESSAGE_CALL, Severity.MEDIUM),
        ("INSERT INTO ticket_changes (ticket) VALUES ({run})", "ticket_changes", Severity.LOW),
    ],
)
def test_work_that_only_the_first_request_does_must_not_be_done_by_both(
    extra: str, name: str, severity: Severity
) -> None:
    weakness = edits(extra).race(f"{READ}; | {OPEN}; {extra}", f"{READ}; {TITLE}; {extra}")
    assert (differences(weakness), weakness.severity) == ([(name, Aspect.COUNT)], severity)


@pytest.mark.parametrize("extra", ["search", update("last_seen = {run}")])
def test_queries_and_the_time_of_the_last_use_are_not_compared(extra: str) -> None:
    assert edits(extra).race(f"{READ}; | {OPEN}; {extra}", f"{READ}; {TITLE}; {extra}") is None


@pytest.mark.parametrize("extra", ["job", *(f"INSERT INTO {table} (a) VALUES (1)" for table in ("audit_log", "jobs"))])
def test_a_further_entry_in_a_log_or_a_further_job_gets_only_a_note(extra: str) -> None:
    assert is_note(edits(extra).race(f"{READ}; | {OPEN}; {extra}", f"{READ}; {TITLE}; {extra}"))


def test_later_work_may_be_missing_but_must_not_be_done_twice() -> None:
    pair = edits("> mail")
    assert is_note(pair.race(f"{READ}; | {OPEN}", f"{READ}; {TITLE}"))
    assert differences(pair.race(f"{READ}; | {OPEN}; > mail", f"{READ}; {TITLE}; > mail")) == [
        (SMTP_MESSAGE_CALL, Aspect.COUNT)
    ]


def test_the_writes_of_the_idle_service_are_not_compared() -> None:
    pair = edits(PAY)
    pair.knowledge.background = Background(step("POST /idle", PAY.replace("{run}", "0")).last_calls, seconds=1.0)
    assert pair.race(f"{READ}; | {OPEN}; {PAY}", f"{READ}; {TITLE}; {PAY}") is None


# ---- Statuses


@pytest.mark.parametrize("status", [409, 422, 503])
def test_a_refusal_that_only_the_race_causes_ends_the_comparison(status: int) -> None:
    assert approval_and_payment().race(f"{READ}; | {UNPAID} -- no row -> {status}", f"{READ}; {PAY}") is None


def test_a_race_that_a_rate_limit_has_refused_is_not_tested() -> None:
    assert approval_and_payment().race(f"{READ}; | {UNPAID}", " -> 429") is Gap.RACE_RATE_LIMITED


def test_a_race_in_which_the_service_closes_a_connection_does_not_pass() -> None:
    pair = edits()
    race = pair.race_history(f"{READ}; | {OPEN}", f"{READ}; {TITLE}")
    closed = replace(race.copies[1], outcome=Outcome(OutcomeKind.NO_CONNECTION))
    assert pair.judge(race, copies=(race.copies[0], closed)) == race_condition.CONNECTION_CLOSED


def test_status_500_is_a_weakness_unless_an_order_has_it_too() -> None:
    sends = (f"{READ}; | {OPEN} -- rejected -> 500", f"{READ}; {TITLE}")
    pair = edits()

    weakness = pair.race(*sends)

    assert (differences(weakness), weakness.evidence.rejected_call) == ([], "UPDATE tickets")
    assert weakness.cause.endswith(":server_error")
    pair.run_in_sequence(LATER, f"{READ}; {TITLE}", f"{READ}; {OPEN} -- rejected -> 500")
    assert pair.race(*sends) is None


def test_a_race_is_compared_with_the_order_that_has_its_statuses() -> None:
    pair = TwoRequests((f"{READ}; {PAY}", f"{READ}; {COMPLETE}"), (f"{READ}; {COMPLETE}", f"{READ} -> 409"))
    assert pair.race(f"{READ}; | {PAY} -- no row -> 409", f"{READ}; {COMPLETE}") is None
    assert differences(pair.race(f"{READ}; | {PAY} -> 409", f"{READ}; {COMPLETE}")) == [("payments", Aspect.COUNT)]


def test_a_second_charge_may_be_refunded() -> None:
    assert is_note(edits("charge").race(f"{READ}; | {OPEN}; charge; refund", f"{READ}; {TITLE}; charge"))


def test_a_request_that_succeeds_and_stores_nothing_may_have_told_its_user() -> None:
    judgment = edits().race(f"{READ}; | {OPEN} -- no row", f"{READ}; {TITLE}")
    assert judgment == race_condition.STORED_NOTHING


@pytest.mark.parametrize(("status", "is_weakness"), [(200, True), (303, False)])
def test_a_usual_response_is_a_weakness_if_neither_request_has_stored_its_main_write(
    status: int, is_weakness: bool
) -> None:
    payment = f"{READ}; {PAY} -> {status}"
    pair = TwoRequests((payment, f"{READ}; {TITLE}"), (f"{READ}; {TITLE}", payment))
    judgment = pair.race(f"{READ}; | {PAY} -- rejected -> {status}", f"{READ}; {TITLE}")
    assert isinstance(judgment, Weakness) if is_weakness else judgment == race_condition.STORED_NOTHING


def test_a_server_error_in_a_serial_run_is_suspicious_only_if_another_run_has_none() -> None:
    pair = edits()
    failed_run = pair.run_in_sequence(LATER, f"{READ}; {TITLE}", f"{READ} -> 500")
    assert pair.judge(failed_run) == race_condition.ERROR_DID_NOT_RECUR

    always_failing = TwoRequests((f"{READ}; {OPEN}", f"{READ}; {TITLE}"), (f"{READ}; {TITLE}", f"{READ} -> 500"))
    assert always_failing.judge(always_failing.first_run) != race_condition.ERROR_DID_NOT_RECUR


# ---- What is not tested


def test_only_what_all_serial_runs_agree_on_counts() -> None:
    pair = edits(PAY)
    pair.run_in_sequence(LATER, f"{READ}; {TITLE}; {PAY}", f"{READ}; {OPEN}; {PAY}; {PAY}")
    assert pair.race(f"{READ}; | {OPEN}; {PAY}", f"{READ}; {TITLE}; {PAY}") is None


def test_a_serial_run_that_has_failed_is_no_control() -> None:
    pair = edits(PAY)
    pair.run_in_sequence(EARLIER, f"{READ}; {OPEN}", f"{READ} -> 503")
    pair.run_in_sequence(LATER, f"{READ}; {TITLE} -> 503", f"{READ}; {OPEN}")
    assert differences(pair.race(f"{READ}; | {OPEN}; {PAY}", f"{READ}; {TITLE}; {PAY}")) == [("payments", Aspect.COUNT)]


def test_two_runs_are_no_two_users_if_the_second_finds_the_data_of_the_first() -> None:
    pair = TwoRequests((bill("{run}"), f"{HIGHEST}; UPDATE bills SET total = 2 WHERE owner = 'admin'"))
    assert (pair.judge(pair.first_run), pair.races) == (Gap.ONE_RUN_AT_A_TIME, [])


def test_two_users_may_differ_in_a_write_that_only_some_clean_runs_make() -> None:
    pair = TwoRequests((bill("{run}"), f"{bill('{run1}')}; {PAY}"))
    assert not pair.knowledge.serial_orders(pair.pair).serial_runs

    profile = pair.knowledge.profiles[EARLIER]
    pair.knowledge.profiles[EARLIER] = replace(profile, occasional_calls=frozenset({("db", "INSERT payments")}))

    assert pair.knowledge.serial_orders(pair.pair).serial_runs


def test_a_pair_is_not_tested_if_the_flow_mostly_breaks_before_it() -> None:
    two_users = TwoRequests((bill("{run}"), bill("{run1}")))
    for pair, sends, gap in (
        (edits(), (f"{READ}; | {OPEN}", f"{READ}; {TITLE}"), Gap.NEEDS_EARLIER_STEP),
        (two_users, (bill("{run}", "|"), bill("{run}")), Gap.ONE_RUN_AT_A_TIME),
    ):
        race = pair.race_history(*sends)
        broken = replace(pair.first_run, copies=())
        for _ in range(3):
            pair.knowledge.observe(SerialPair(broken))
        assert pair.judge(broken) == pair.judge(race) == gap


def test_a_flow_that_has_reached_a_pair_may_fail_once_in_the_other_order() -> None:
    pair = edits()
    pair.knowledge.pair_runs[pair.pair] = [pair.first_run]
    obstacles = []
    for _ in range(2):
        pair.run_in_sequence(EARLIER, f"{READ}; {OPEN}", f"{READ} -> 503")
        obstacles.append(pair.knowledge.serial_orders(pair.pair).obstacle)
    assert obstacles == [None, Gap.NEEDS_EARLIER_STEP]


def test_a_serial_run_tests_nothing_and_says_why_no_race_follows() -> None:
    other_row = "SELECT * FROM tickets WHERE id = {run1}; UPDATE tickets SET title = 'new' WHERE id = {run1}"
    pairs = {
        "only_control": edits(),
        "fixed_order": TwoRequests((f"{READ}; {OPEN}", f"{READ}; {TITLE}"), (f"{READ} -> 409", f"{READ}; {OPEN}")),
        "other_rows": commuting(f"{READ}; {OPEN}", other_row),
    }
    for code, pair in pairs.items():
        judgment = pair.judge(pair.first_run)
        assert isinstance(judgment, NotApplicable)
        assert (judgment.code, bool(pair.races)) == (code, code == "only_control")


def test_a_race_does_not_pass_if_the_requests_have_not_met_or_its_result_is_unknown() -> None:
    pair = edits()
    race = pair.race_history(f"{READ}; | {OPEN}", f"{READ}; {TITLE}")

    assert pair.judge(race) is None
    assert pair.judge(race, hold=replace(race.hold, second_copy=SecondCopy.NOT_STARTED)) == Gap.ONE_AT_A_TIME
    assert pair.judge(race, seconds=0.0) == races.GAVE_UP
    assert pair.judge(race, recovery=Recovery(exit_code=1)) == Gap.SERVICE_EXITED
    assert pair.race(f"{READ}; | {OPEN} -- no reply", f"{READ}; {TITLE}") == UNKNOWN_RESULT


def test_a_request_may_wait_for_a_lock_in_the_database_but_not_inside_the_service() -> None:
    def locked(write: str, read_mark: str = "", write_mark: str = "") -> str:
        return f"BEGIN; {read_mark} {READ} FOR UPDATE; {write_mark} {write}; COMMIT"

    pair = commuting(locked(OPEN), locked(TITLE))
    assert pair.race(locked(OPEN, write_mark="|"), locked(TITLE, read_mark="|")) is None
    assert edits().race(f"{READ}; | {OPEN}", f"| {READ}; {TITLE}") == races.WAITED_IN_SERVICE


def test_a_run_continues_only_after_a_pair_that_has_made_its_usual_writes() -> None:
    pair = approval_and_payment()
    orders = pair.knowledge.serial_orders(pair.pair)
    assert [orders.runs[name][0].is_as_usual for name in (EARLIER, LATER)] == [True, False]


def test_an_insert_that_only_lists_more_rows_in_a_race_gets_a_note() -> None:
    """A service that accepts concurrent events may list all of them as the predecessors of the next one."""
    listing = "INSERT INTO predecessors (ticket) VALUES ({run})"
    pair = commuting(f"{READ}; {OPEN}; {listing}", f"{READ}; {TITLE}")
    history = pair.race_history(f"{READ}; | {OPEN}; {listing}", f"{READ}; {TITLE}")
    trace = tuple(
        structs.replace(call, rows_changed=2) if "predecessors" in call.name else call for call in history.trace
    )

    assert isinstance(pair.judge(history, trace=trace, calls=trace), NotTested)

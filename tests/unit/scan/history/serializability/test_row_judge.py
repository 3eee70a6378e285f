"""How the rows that were read confirm, refute and add to what the statements show."""

import json
from collections.abc import Callable
from dataclasses import replace

import pytest
from msgspec import structs

from raftchaos.proxy.results.calls import Call, CallOutcome, Change, WriteOperation
from raftchaos.scan.checks import duplicate_write, partial_write, race_condition
from raftchaos.scan.checks.framework.check import Judgment, Weakness
from raftchaos.scan.checks.framework.repetition_check import UNKNOWN_RESULT
from raftchaos.scan.checks.framework.repetition_wording import describe_anomalies
from raftchaos.scan.history.row_effects import RowEffect, with_row_changes, without_background
from raftchaos.scan.history.serializability.anomalies import Anomaly, AnomalyKind, Aspect, ChangeDifference
from raftchaos.scan.history.totals import Measure, Quantity
from raftchaos.scan.model.cases import GapKind, NotApplicable, NotTested
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import Background, RequestProfile
from raftchaos.scan.model.rows import RowChanges, TableLimit
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning import repetitions
from raftchaos.scan.recording.encoding import Encoder, decode
from raftchaos.scan.wording.rows import describe_rows
from tests.support import repeated_requests
from tests.support.changed_rows import ServiceWithRows, deleted, inserted, rows, updated
from tests.support.repeated_requests import READ, anomalies, charge
from tests.support.scan_traces import (
    RESET,
    bad,
    call,
    good,
    in_sequence,
    interrupted,
    knowledge_of,
    profile,
    sample,
    sql_transaction,
)


def write(name: str, **values: int | str) -> Call:
    return structs.replace(repeated_requests.write(name, **values), tables_written=(name.split()[1],))


ORDER = write("INSERT orders")
LINE = write("INSERT lines")
ENTRY = write("INSERT entries")
SHIPMENT = write("INSERT shipments")
PROCEDURE = call("postgresql", "CALL deposit", is_idempotent=None)
UPSERT = structs.replace(ORDER, rows_changed=None, change=Change(WriteOperation.UPSERT, "orders"), is_idempotent=None)


def balance(amount: float, start: int = 0) -> object:
    return updated("accounts", balance=(start, start + amount))


def sentence(judgment: Judgment) -> str:
    assert isinstance(judgment, Weakness), judgment
    return describe_rows(judgment.rows)


def is_note(judgment: Judgment) -> bool:
    return isinstance(judgment, NotTested) and judgment.kind is GapKind.NOTE


# ---- Rows confirm and refute


def order_with_line(**limits: TableLimit) -> ServiceWithRows:
    """Return a request that is recognized when it is sent again."""
    usual = rows(inserted("orders"), inserted("lines"), inserted("shipments"), limits=limits)
    return ServiceWithRows([ORDER, LINE, SHIPMENT], [], lambda _: usual, lambda _: usual)


def retry_with_second_line(service: ServiceWithRows) -> Judgment:
    return service.retry([ORDER, LINE, SHIPMENT], [ORDER, LINE, SHIPMENT], cleanup=[write("DELETE orders")])


def test_rows_that_a_foreign_key_has_removed_are_no_duplicates() -> None:
    service = order_with_line().with_rows(rows(inserted("orders"), inserted("lines"), inserted("shipments")))

    assert retry_with_second_line(service) is None


def test_a_duplicate_shows_its_rows() -> None:
    found = rows(inserted("orders"), inserted("lines"), inserted("lines"), inserted("shipments"))

    judgment = retry_with_second_line(order_with_line().with_rows(found))

    assert sentence(judgment) == "Rows: lines got 2 rows, expected 1."


def test_without_rows_the_statements_decide_and_the_finding_says_so() -> None:
    assert sentence(retry_with_second_line(order_with_line())).endswith("The rows were not read.")


@pytest.mark.parametrize("limit", [TableLimit.NEWEST_ROWS, TableLimit.LOCKED])
def test_a_table_that_was_not_read_whole_refutes_nothing(limit: TableLimit) -> None:
    found = rows(inserted("orders"), inserted("lines"), inserted("shipments"), limits={"lines": limit})

    judgment = retry_with_second_line(order_with_line(lines=limit).with_rows(found))

    assert anomalies(judgment) == [(AnomalyKind.DUPLICATE, "lines")]
    assert sentence(judgment).endswith("could neither confirm nor refute it.")


def test_a_table_that_no_run_changes_refutes_nothing() -> None:
    usual = rows(inserted("orders"), inserted("shipments"))  # The service uses the lines of another schema.
    service = ServiceWithRows([ORDER, LINE, SHIPMENT], [], lambda _: usual, lambda _: usual).with_rows(usual)

    assert anomalies(retry_with_second_line(service)) == [(AnomalyKind.DUPLICATE, "lines")]


def test_rows_refute_no_finding_about_a_call() -> None:
    usual = rows(inserted("orders"))
    service = ServiceWithRows([charge(), ORDER], [], lambda _: usual, lambda _: usual).with_rows(usual)

    judgment = service.retry([charge(), ORDER], [charge(), ORDER])

    assert anomalies(judgment) == [(AnomalyKind.DUPLICATE, "POST /charges")]
    assert sentence(judgment) == ""


def counter(second_status: int = 200, step: object = lambda run: 5) -> ServiceWithRows:
    return ServiceWithRows(
        [READ, write("UPDATE accounts", balance=5)],
        [write("UPDATE accounts", balance=10)],
        lambda run: rows(balance(step(run), 100 * run)),
        lambda run: rows(balance(2 * step(run), 100 * run)),
        second_status,
    )


def race_with_equal_updates(service: ServiceWithRows) -> Judgment:
    return service.race(write("UPDATE accounts", balance=5), [write("UPDATE accounts", balance=5)])


def test_a_lost_update_shows_the_change_of_its_number() -> None:
    judgment = race_with_equal_updates(counter().with_rows(rows(balance(5))))

    assert sentence(judgment) == "Rows: accounts.balance changed by +5, expected +10."


def test_equal_values_in_different_rows_are_no_lost_update() -> None:
    assert race_with_equal_updates(counter().with_rows(rows(balance(10)))) is None


def test_a_column_on_which_the_controls_disagree_refutes_nothing() -> None:
    service = counter(step=lambda run: 5 * run + 5).with_rows(rows(balance(20)))

    assert anomalies(race_with_equal_updates(service)) == [(AnomalyKind.LOST_UPDATE, "accounts")]


def test_a_further_write_of_the_second_copy_in_sequence_excuses_no_lost_update() -> None:
    second = [write("UPDATE accounts", balance=10), write("INSERT audit_log")]
    service = ServiceWithRows(
        [READ, write("UPDATE accounts", balance=5)], second, lambda _: rows(balance(5)), lambda _: rows(balance(10))
    )

    judgment = race_with_equal_updates(service.with_rows(rows(balance(5))))

    assert sentence(judgment) == "Rows: accounts.balance changed by +5, expected +10."


def test_a_lost_update_shows_its_rows_even_if_a_copy_has_left_out_another_write() -> None:
    first, second = ([write("UPDATE accounts", balance=value), write("INSERT audit_log")] for value in (5, 10))
    service = ServiceWithRows([READ, *first], second, lambda _: rows(balance(5)), lambda _: rows(balance(10)))

    judgment = service.with_rows(rows(balance(5))).race(first[0], first)

    assert sentence(judgment) == "Rows: accounts.balance changed by +5, expected +10."


def test_equal_rows_do_not_clear_two_successes_where_a_serial_run_refuses_one() -> None:
    service = counter(second_status=409).with_rows(rows(balance(10)))

    assert anomalies(race_with_equal_updates(service)) == [(AnomalyKind.LOST_UPDATE, "accounts")]


def test_a_state_that_is_missing_is_shown_with_the_one_that_was_expected() -> None:
    accept = write("UPDATE orders", state="accepted")
    usual = rows(inserted("entries"), updated("orders", state=("submitted", "accepted")))
    service = ServiceWithRows([ENTRY, accept], [], lambda _: usual, lambda _: usual)
    found = rows(inserted("entries"), updated("orders", state=("submitted", "submitted"), title=("old", "new")))

    judgment = service.with_rows(found).retry([ENTRY, accept], [])

    assert sentence(judgment) == "Rows: orders.state is submitted, expected accepted."
    judgment = service.with_rows(rows(inserted("entries"))).retry([ENTRY, accept], [])
    assert sentence(judgment) == "Rows: orders.state did not change, expected submitted to become accepted."


def test_a_missing_update_stands_if_an_earlier_send_may_have_stored_its_value() -> None:
    rename = write("UPDATE orders", title="new")
    usual = rows(inserted("entries"), updated("orders", title=("new", "new"), version=(1, 2)))
    service = ServiceWithRows([ENTRY, rename], [], lambda _: usual, lambda _: usual).with_rows(usual)

    assert anomalies(service.retry([ENTRY, rename], [])) == [(AnomalyKind.MISSING, "orders")]


def test_a_missing_update_is_refuted_if_the_rows_have_its_change() -> None:
    accept = write("UPDATE orders", state="accepted")
    usual = rows(inserted("entries"), updated("orders", state=("submitted", "accepted")))
    service = ServiceWithRows([ENTRY, accept], [], lambda _: usual, lambda _: usual).with_rows(usual)

    assert service.retry([ENTRY, accept], []) is None


def test_rows_do_not_overrule_statements_that_show_a_column_to_be_right() -> None:
    service = counter().with_rows(rows(balance(5)))  # A program that the proxies do not see has written too.

    assert service.race(write("UPDATE accounts", balance=10), [write("UPDATE accounts", balance=5)]) is None


def test_rows_do_not_overrule_statements_that_have_counted_them_correctly() -> None:
    service = with_trigger().with_rows(rows(inserted("entries"), inserted("entries"), balance(5)))
    (trial,) = table_races(service.profile)
    history = replace(service.race_history(ENTRY, [ENTRY], (200, 409)), trial=trial)

    assert service.judge(race_condition.CHECK, history) is None


@pytest.mark.parametrize(("last_writer", "has_clause"), [("POST /edit", True), (None, False)])
def test_the_rows_replace_a_clause_unless_that_says_who_has_overwritten_them(
    last_writer: str | None, has_clause: bool
) -> None:
    column = Quantity(Measure.VALUE, "postgresql", "orders", "total")
    difference = ChangeDifference(column, expected=(10,), actual=(5,))
    anomaly = Anomaly(
        AnomalyKind.LOST_UPDATE, column, Aspect.FINAL_VALUE, last_writer=last_writer, difference=difference
    )

    assert bool(describe_anomalies([anomaly], ("POST /edit", "POST /pay"))) == has_clause


# ---- Rows judge what statements cannot


def with_trigger(column: str = "balance") -> ServiceWithRows:
    def change(run: int, count: int) -> RowChanges:
        return rows(*[inserted("entries")] * count, updated("accounts", **{column: (run, run + 5 * count)}))

    return ServiceWithRows([ENTRY], [ENTRY], lambda run: change(run, 1), lambda run: change(run, 2))


def test_a_lost_update_in_a_trigger_is_found() -> None:
    service = with_trigger().with_rows(rows(inserted("entries"), inserted("entries"), balance(5)))

    judgment = service.race(ENTRY, [ENTRY])

    assert anomalies(judgment) == [(AnomalyKind.LOST_UPDATE, "accounts")]
    assert judgment.severity is Severity.HIGH
    assert sentence(judgment) == "Rows: accounts.balance changed by +5, expected +10."


def test_a_sound_trigger_passes() -> None:
    service = with_trigger().with_rows(rows(inserted("entries"), inserted("entries"), balance(10)))

    assert service.race(ENTRY, [ENTRY]) is None


def test_a_number_that_no_request_stores_in_sequence_may_measure_the_hold() -> None:
    service = with_trigger().with_rows(rows(inserted("entries"), inserted("entries"), balance(700)))

    assert is_note(service.race(ENTRY, [ENTRY]))


@pytest.mark.parametrize(("column", "is_untested"), [("tokens", True), ("attempts", False)])
def test_a_number_of_a_trigger_that_cannot_be_compared_is_untested(column: str, is_untested: bool) -> None:
    def change(run: int, count: int) -> RowChanges:
        return rows(*[inserted("entries")] * count, updated("accounts", **{column: (0, 7 * run + count)}))

    service = ServiceWithRows([ENTRY], [ENTRY], lambda run: change(run, 1), lambda run: change(run, 2))

    judgment = service.with_rows(change(9, 2)).race(ENTRY, [ENTRY])

    assert judgment == (repetitions.UNREADABLE_WRITE if is_untested else None)


@pytest.mark.parametrize(
    "found", [RowChanges(), rows(*[inserted("entries")] * 2, limits={"accounts": TableLimit.LOCKED})]
)
def test_a_race_behind_a_lock_is_untested_without_the_rows_of_its_table(found: RowChanges) -> None:
    service = with_trigger().with_rows(found)
    (trial,) = table_races(service.profile)
    history = replace(service.race_history(ENTRY, [ENTRY]), trial=trial)

    assert service.judge(race_condition.CHECK, history) == repetitions.UNREADABLE_WRITE


def test_a_procedure_may_write_a_table_that_was_left_out_because_of_the_background() -> None:
    changes = rows(inserted("entries"), balance(5))

    assert RowEffect(changes).shows(PROCEDURE)
    assert not RowEffect(without_background(changes, [write("UPDATE accounts")], [], Background())).shows(PROCEDURE)


def test_a_procedure_in_the_background_leaves_only_the_tables_of_the_statements() -> None:
    trace = in_sequence([ENTRY, PROCEDURE])

    changes = without_background(rows(inserted("entries"), balance(5)), trace, trace[:1], Background())

    assert changes.tables == (("postgresql", "entries"),)


def test_a_table_that_the_idle_service_writes_is_left_out_even_if_the_trace_has_no_such_write() -> None:
    background = Background((write("UPDATE accounts"),))

    changes = without_background(rows(inserted("entries"), balance(5)), [ENTRY], [ENTRY], background)

    assert [row.table for row in changes.rows] == ["entries"]


def test_a_lost_update_of_a_trigger_is_found_in_a_table_whose_time_the_request_sets() -> None:
    calls = [ENTRY, write("UPDATE accounts", updated_at="now")]
    entry = inserted("entries")
    service = ServiceWithRows(
        calls, calls, lambda _: rows(entry, balance(5)), lambda _: rows(entry, entry, balance(10))
    )

    judgment = service.with_rows(rows(entry, entry, balance(5))).race(ENTRY, calls, after_release=calls[1:])

    assert anomalies(judgment) == [(AnomalyKind.LOST_UPDATE, "accounts")]


def test_a_document_that_a_trigger_updates_is_untested() -> None:
    def change(run: int, count: int) -> RowChanges:
        return rows(*[inserted("entries")] * count, updated("carts", items=("[]", f"[{run}, {count}]")))

    service = ServiceWithRows([ENTRY], [ENTRY], lambda run: change(run, 1), lambda run: change(run, 2))

    assert service.with_rows(change(9, 2)).race(ENTRY, [ENTRY]) == repetitions.UNREADABLE_WRITE


def test_a_duplicate_stands_if_each_new_row_removes_an_old_one() -> None:
    usual = rows(inserted("orders"), deleted("orders"))
    service = ServiceWithRows([READ, ORDER], [], lambda _: usual, lambda _: usual)
    found = rows(*[inserted("orders"), deleted("orders")] * 2)

    assert anomalies(service.with_rows(found).race(ORDER, [ORDER])) == [(AnomalyKind.DUPLICATE, "orders")]


def test_a_counter_that_is_spread_over_other_rows_has_lost_no_update() -> None:
    found = rows(inserted("entries"), inserted("entries"), balance(5), balance(5))

    assert with_trigger().with_rows(found).race(ENTRY, [ENTRY]) is None


def test_a_number_that_a_trigger_has_skipped_in_a_rollback_is_no_duplicate() -> None:
    usual = rows(inserted("entries"), balance(1))
    service = ServiceWithRows([ENTRY], [], lambda _: usual, lambda _: usual)

    assert not isinstance(service.with_rows(rows(inserted("entries"), balance(2))).retry([ENTRY], [ENTRY]), Weakness)


def test_an_amount_that_a_retry_has_stored_twice_is_no_gap_in_a_sequence() -> None:
    calls = [PROCEDURE, SHIPMENT]
    shipment = inserted("shipments")
    service = ServiceWithRows(
        calls, calls, lambda _: rows(balance(5), shipment), lambda _: rows(balance(10), shipment, shipment)
    )

    judgment = service.with_rows(rows(balance(10), shipment)).retry(calls, calls)

    assert sentence(judgment) == "Rows: accounts.balance changed by +10, expected +5."


def test_a_gap_in_the_sequence_of_a_foreign_key_is_no_difference() -> None:
    service = with_trigger("latest_id")
    found = rows(inserted("entries"), inserted("entries"), updated("accounts", latest_id=(7, 22)))

    assert service.with_rows(found).race(ENTRY, [ENTRY]) is None


@pytest.mark.parametrize(("newest_id", "is_weakness"), [(103, False), (102, True)])
def test_a_number_that_repeats_a_new_key_has_the_gaps_of_its_sequence(newest_id: int, is_weakness: bool) -> None:
    def change(start: int, end: int, entry_id: int) -> RowChanges:
        return rows(inserted("entries", entry_id=entry_id), updated("accounts", position=(start, end)))

    def usual(run: int) -> RowChanges:
        return change(10 * run, 10 * run + 2, 10 * run + 2)

    service = ServiceWithRows([PROCEDURE], [], usual, usual).with_rows(change(100, 103, newest_id))

    assert isinstance(service.retry([PROCEDURE], [PROCEDURE], fault="lose_reply"), Weakness) == is_weakness


@pytest.mark.parametrize(("new_ids", "total", "is_weakness"), [((101, 102), 101, True), ((102,), 102, False)])
def test_a_total_that_equals_a_new_key_excuses_a_gap_but_no_second_row(
    new_ids: tuple[int, ...], total: int, is_weakness: bool
) -> None:
    """In a new database, the number of entries is also the ID of the newest one."""

    def change(start: int, end: int, entry_ids: tuple[int, ...]) -> RowChanges:
        entries = [inserted("entries", entry_id=entry_id) for entry_id in entry_ids]
        return rows(*entries, updated("accounts", total=(start, end)))

    def once(run: int) -> RowChanges:
        return change(10 * run, 10 * run + 1, (10 * run + 1,))

    def twice(run: int) -> RowChanges:
        return change(10 * run, 10 * run + 2, (10 * run + 1, 10 * run + 2))

    service = ServiceWithRows([PROCEDURE], [PROCEDURE], once, twice).with_rows(change(100, total, new_ids))

    assert isinstance(service.retry([PROCEDURE], [PROCEDURE], fault="lose_reply"), Weakness) == is_weakness


@pytest.mark.parametrize("is_recognized", [True, False])
def test_a_further_step_that_equals_a_new_key_is_a_note(is_recognized: bool) -> None:
    """The failed attempt deletes its entry but leaves the total, which so keeps up with the IDs."""

    def change(start: int, count: int) -> RowChanges:
        entries = [inserted("entries", entry_id=start + number + 1) for number in range(count)]
        return rows(*entries, updated("accounts", total=(start, start + count)))

    calls = [ENTRY, PROCEDURE]
    second, count = ([], 1) if is_recognized else (calls, 2)
    service = ServiceWithRows(calls, second, lambda run: change(3 * run, 1), lambda run: change(3 * run, count))
    service.with_rows(rows(inserted("entries", entry_id=11), updated("accounts", total=(9, 11))))

    assert is_note(service.retry(calls, calls, fault="lose_reply", cleanup=[write("DELETE entries")]))


@pytest.mark.parametrize(("start", "step"), [(0, 1), (3, -1)])
def test_a_total_that_equals_the_ids_of_a_user_and_a_product_is_no_sequence(start: int, step: int) -> None:
    def change(steps: int) -> RowChanges:
        entry = inserted("entries", user_id=1, product_id=2)
        return rows(entry, updated("accounts", total=(start, start + steps * step)))

    service = ServiceWithRows([PROCEDURE], [], lambda _: change(1), lambda _: change(1)).with_rows(change(2))

    judgment = service.retry([PROCEDURE], [PROCEDURE], fault="lose_reply")

    assert anomalies(judgment) == [(AnomalyKind.DUPLICATE, "accounts")]


def retry_of_set_total(step: int, step_count: int, shipment_count: int) -> Judgment:
    """Judge a retry of a request that computes a total, stores it, and then adds a shipment in a commit of its own."""

    def calls(copy: int) -> list[Call]:
        update = structs.replace(write("UPDATE accounts", total=50 + copy * step), is_idempotent=True)
        return [READ, update, SHIPMENT]

    def change(start: int, steps: int, shipments: int) -> RowChanges:
        return rows(updated("accounts", total=(start, start + steps * step)), *[inserted("shipments")] * shipments)

    def usual(copies: int) -> Callable[[int], RowChanges]:
        return lambda run: change(50 + 20 * run, copies, copies)

    service = ServiceWithRows(calls(1), calls(2), usual(1), usual(2)).with_rows(change(50, step_count, shipment_count))
    return service.retry(calls(1), calls(step_count))


@pytest.mark.parametrize("step", [-5, -1, 5])
def test_a_total_that_the_service_sets_must_change_as_often_as_its_rows(step: int) -> None:
    assert (AnomalyKind.UNBALANCED, "accounts") in anomalies(retry_of_set_total(step, step_count=2, shipment_count=1))
    assert retry_of_set_total(step, step_count=1, shipment_count=1) is None


def test_a_further_step_of_one_may_be_a_gap_in_a_number_that_the_service_sets() -> None:
    assert is_note(retry_of_set_total(1, step_count=2, shipment_count=1))


def test_a_table_that_the_background_has_written_is_not_judged_by_its_rows() -> None:
    service = with_trigger().with_rows(rows(inserted("entries"), inserted("entries"), balance(5)))
    history = service.race_history(ENTRY, [ENTRY])
    fee = structs.replace(write("UPDATE accounts", balance="+"), id=99, connection=9, started_at=5.0, ended_at=5.1)
    service.baseline.background = replace(service.baseline.background, calls=(fee,) * 10)
    history = replace(history, calls=(*history.calls, fee), trace=(*history.trace, fee))

    assert service.judge(race_condition.CHECK, history) == repetitions.UNREADABLE_WRITE


def with_procedure() -> ServiceWithRows:
    return ServiceWithRows(
        [PROCEDURE], [PROCEDURE], lambda run: rows(balance(5, run)), lambda run: rows(balance(10, run))
    )


@pytest.mark.parametrize(
    ("statuses", "amount", "kind"),
    [
        ((200, 200), 10, None),
        ((200, 200), 5, AnomalyKind.LOST_UPDATE),
        ((200, 409), 5, None),
        ((200, 409), 10, AnomalyKind.DUPLICATE),
    ],
)
def test_copies_behind_a_lock_are_compared_with_as_many_accepted_ones(
    statuses: tuple[int, int], amount: int, kind: AnomalyKind | None
) -> None:
    service = with_procedure().with_rows(rows(balance(amount)))
    (trial,) = table_races(service.profile)
    history = replace(service.race_history(PROCEDURE, [PROCEDURE], statuses), trial=trial)

    judgment = service.judge(race_condition.CHECK, history)

    assert judgment is None if kind is None else anomalies(judgment) == [(kind, "accounts")]


@pytest.mark.parametrize(("unread_count", "known_count"), [(0, 3), (1, 2), (2, 0)])
def test_the_usual_rows_are_known_if_one_normal_send_lacks_its_reading(unread_count: int, known_count: int) -> None:
    unread = sample([ENTRY])
    samples = [unread] * unread_count + [replace(unread, rows=rows(balance(5)))] * (3 - unread_count)

    request = with_row_changes(profile("POST /deposits", [ENTRY]), samples, Background())

    assert len(request.row_changes) == known_count


def table_races(request: RequestProfile) -> list[Trial]:
    return [trial for trial in repetitions.races(request) if trial.procedure is ProcedureName.TABLE_RACE]


def test_a_table_is_locked_only_if_a_routine_updates_it_or_a_procedure_adds_to_it() -> None:
    logging = rows(inserted("entries"), inserted("lines"))

    def locked_tables(statement: Call, usual: RowChanges) -> list[str]:
        request = replace(profile("POST /deposits", [statement]), row_changes=(usual,) * 3)
        return [trial.locked_table for trial in table_races(request)]

    assert locked_tables(ENTRY, rows(inserted("entries"), balance(5))) == ["accounts"]
    assert locked_tables(ENTRY, logging) == []
    assert locked_tables(PROCEDURE, logging) == ["entries", "lines"]
    assert locked_tables(write("UPDATE accounts", balance="+"), rows(balance(5))) == []
    assert locked_tables(write("UPDATE accounts", title="new"), rows(balance(5))) == ["accounts"]


def test_a_procedure_is_untested_if_the_number_of_its_rows_varies() -> None:
    def change(run: int, copies: int) -> RowChanges:
        return rows(balance(5 * copies, run), *[inserted("entries")] * (run + copies))

    service = ServiceWithRows([PROCEDURE], [PROCEDURE], lambda run: change(run, 1), lambda run: change(run, 2))

    assert service.with_rows(change(1, 2)).race(PROCEDURE, [PROCEDURE]) == repetitions.UNREADABLE_WRITE


def test_a_procedure_is_untested_in_a_trial_whose_rows_were_not_read() -> None:
    assert with_procedure().race(PROCEDURE, [PROCEDURE]) == repetitions.UNREADABLE_WRITE


@pytest.mark.parametrize(
    ("limit", "is_decided"),
    [(TableLimit.FORBIDDEN, True), (TableLimit.UNREADABLE, False), (TableLimit.NEWEST_ROWS, False)],
)
def test_a_procedure_is_untested_if_it_may_change_rows_that_were_not_read(limit: TableLimit, is_decided: bool) -> None:
    request = replace(
        profile("POST /deposits", [PROCEDURE]), row_changes=(rows(balance(5), limits={"lines": limit}),) * 3
    )

    plan = race_condition.CHECK.plan(request, request.calls[0], knowledge_of(request))

    assert (repetitions.UNREADABLE_WRITE not in plan) == is_decided


@pytest.mark.parametrize(
    ("values", "second_status", "severity"),
    [({}, 200, Severity.MEDIUM), ({"amount": 5}, 200, Severity.HIGH), ({}, 409, Severity.HIGH)],
)
def test_a_second_row_of_a_routine_is_high_only_if_it_is_shown_to_matter(
    values: dict[str, int], second_status: int, severity: Severity
) -> None:
    row = inserted("entries", **values)
    service = ServiceWithRows([PROCEDURE], [PROCEDURE], lambda _: rows(row), lambda _: rows(row), second_status)

    assert service.with_rows(rows(row, row)).race(PROCEDURE, [PROCEDURE]).severity is severity


def test_an_upsert_is_decided_by_its_rows() -> None:
    usual = rows(inserted("orders"))
    service = ServiceWithRows([READ, UPSERT], [UPSERT], lambda _: usual, lambda _: usual)
    plan = race_condition.CHECK.plan(service.profile, service.profile.calls[-1], knowledge_of(service.profile))

    assert repetitions.UNREADABLE_WRITE not in plan
    assert service.with_rows(usual).race(UPSERT, [UPSERT]) is None
    judgment = service.with_rows(rows(inserted("orders"), inserted("orders"))).race(UPSERT, [UPSERT])
    assert anomalies(judgment) == [(AnomalyKind.DUPLICATE, "orders")]


def test_the_rows_decide_a_write_whose_fate_the_trace_does_not_show() -> None:
    usual = rows(inserted("orders"))
    service = ServiceWithRows([READ, ORDER], [], lambda _: usual, lambda _: usual)
    abandoned = structs.replace(ORDER, outcome=CallOutcome.CLIENT_CLOSED, rows_changed=None)

    assert service.race(ORDER, [abandoned]) == UNKNOWN_RESULT
    assert service.with_rows(usual).race(ORDER, [abandoned]) is None
    judgment = service.with_rows(rows(inserted("orders"), inserted("orders"))).race(ORDER, [abandoned])
    assert anomalies(judgment) == [(AnomalyKind.DUPLICATE, "orders")]


@pytest.mark.parametrize(
    ("table", "column", "is_finding"),
    [("mails", "link", True), ("mails", "last_error", False), ("audit_log", "link", False)],
)
def test_a_retry_must_give_new_rows_their_usual_values(table: str, column: str, is_finding: bool) -> None:
    mail = write(f"INSERT {table}")

    def usual(run: int) -> RowChanges:
        return rows(inserted("accounts"), inserted(table, **{column: f"https://example.com/{run}"}))

    service = ServiceWithRows([write("INSERT accounts"), mail], [], usual, usual)
    found = rows(inserted("accounts"), inserted(table, **{column: None}))

    judgment = service.with_rows(found).retry([write("INSERT accounts"), mail], [mail])

    assert isinstance(judgment, Weakness) == is_finding
    if is_finding:
        assert sentence(judgment) == "Rows: mails.link is empty in 1 new row, expected 0."


@pytest.mark.parametrize(("column", "is_finding"), [("template_id", True), ("duration", False)])
def test_a_key_that_never_varies_must_be_the_same_after_a_retry(column: str, is_finding: bool) -> None:
    calls = [write("INSERT accounts"), write("INSERT mails")]
    usual = rows(inserted("accounts"), inserted("mails", **{column: 0}))
    service = ServiceWithRows(calls, [], lambda _: usual, lambda _: usual)

    judgment = service.with_rows(rows(inserted("accounts"), inserted("mails", **{column: 2}))).retry(calls, calls[1:])

    assert isinstance(judgment, Weakness) == is_finding


def test_the_row_of_a_failed_attempt_may_differ_from_that_of_a_second_success() -> None:
    calls = [ENTRY, write("UPDATE carts", state="closed")]
    paid = inserted("entries", status="paid")
    closed = updated("carts", state=("open", "closed"))
    service = ServiceWithRows(calls, calls, lambda _: rows(paid, closed), lambda _: rows(paid, paid, closed))

    assert service.with_rows(rows(inserted("entries", status="failed"), paid, closed)).retry(calls, calls) is None


def test_an_update_of_unknown_fate_is_not_missing_if_its_row_has_changed() -> None:
    rename = write("UPDATE orders", title="new")

    def renamed(run: int) -> RowChanges:
        return rows(inserted("entries"), updated("orders", title=("old", f"title {run}")))

    service = ServiceWithRows([ENTRY, rename], [], renamed, renamed).with_rows(renamed(9))
    abandoned = structs.replace(rename, outcome=CallOutcome.CLIENT_CLOSED, rows_changed=None)

    assert service.race(ENTRY, [], after_release=[abandoned]) is None


def test_a_state_that_no_control_has_is_not_shown() -> None:
    usual = rows(inserted("accounts"), inserted("mails", status="queued"))
    service = ServiceWithRows([write("INSERT accounts"), write("INSERT mails")], [], lambda _: usual, lambda _: usual)
    found = rows(inserted("accounts"), inserted("mails", status="private words"))

    judgment = service.with_rows(found).retry(
        [write("INSERT accounts"), write("INSERT mails")], [write("INSERT mails")]
    )

    assert sentence(judgment) == "Rows: in the new row, mails.status has another value than queued."


@pytest.mark.parametrize(("column", "severity"), [("amount", Severity.HIGH), ("order_id", Severity.MEDIUM)])
def test_work_that_is_partly_repeated_is_high_if_its_rows_have_an_amount(column: str, severity: Severity) -> None:
    once = [inserted("entries", **{column: 5}), inserted("shipments")]
    calls = [ENTRY, SHIPMENT]
    service = ServiceWithRows(calls, calls, lambda _: rows(*once), lambda _: rows(*once, *once))

    judgment = service.with_rows(rows(*once, once[0])).retry(calls, calls)

    assert judgment.severity is severity
    assert sentence(judgment) == "Rows: entries got 2 rows, expected 1."


def test_a_recording_keeps_the_rows_without_their_states() -> None:
    assert "queued" not in str(Encoder([]).encode(rows(inserted("mails", status="queued"))))
    assert "918273" not in str(Encoder([]).encode(rows(updated("accounts", challenge=(0, 918273)))))
    changes = rows(inserted("mails", is_sent=True), balance(5), limits={"lines": TableLimit.LOCKED})

    assert decode(json.loads(json.dumps(Encoder([]).encode(changes))), RowChanges) == changes


# ---- Single sends


def resend(statement: Call, usual: RowChanges, found: RowChanges) -> Judgment:
    """Judge a request that has sent a write again after a lost reply."""
    request = replace(profile("POST /payments", [statement]), row_changes=(usual,) * 3)
    calls = [structs.replace(statement, **RESET), structs.replace(statement, connection=2)]
    history = replace(interrupted(request, calls, good(), fault="lose_reply"), rows=found)
    return duplicate_write.CHECK.judge(history, request, knowledge_of(request))


RENEWAL = structs.replace(write("UPDATE orders", state="renewed"), is_idempotent=True)


def test_an_idempotent_update_is_tried_if_it_fires_a_trigger() -> None:
    def plan(usual: RowChanges) -> list[object]:
        request = replace(profile("POST /payments", [RENEWAL]), row_changes=(usual,) * 3)
        return list(duplicate_write.CHECK.plan(request, request.calls[0], knowledge_of(request)))

    assert all(isinstance(item, NotApplicable) for item in plan(rows(updated("orders", state=("new", "renewed")))))
    assert any(isinstance(item, Trial) for item in plan(rows(inserted("entries"))))


@pytest.mark.parametrize("statement", [RENEWAL, PROCEDURE])
def test_the_rows_show_what_a_repeated_call_has_done(statement: Call) -> None:
    usual = rows(inserted("entries"))

    judgment = resend(statement, usual, rows(inserted("entries"), inserted("entries")))

    assert sentence(judgment) == "Rows: entries got 2 rows, expected 1."
    assert resend(statement, usual, usual) is None


def test_a_repeated_call_that_fires_a_trigger_is_untested_without_its_rows() -> None:
    assert resend(RENEWAL, rows(inserted("entries")), RowChanges()) == duplicate_write.MAY_BE_REPEATABLE


@pytest.mark.parametrize(
    ("column", "values"), [("expires_at", ("2030-01-01", "2030-01-31", "2030-03-02")), ("attempts", (0, 1, 2))]
)
def test_a_column_that_is_not_compared_refutes_no_repeated_increment(column: str, values: tuple[object, ...]) -> None:
    before, once, twice = values
    usual = rows(updated("accounts", **{column: (before, once)}))

    judgment = resend(
        write("UPDATE accounts", **{column: "+"}), usual, rows(updated("accounts", **{column: (before, twice)}))
    )

    assert isinstance(judgment, Weakness)


def test_a_procedure_that_moves_a_deadline_is_untested_when_it_is_repeated() -> None:
    def moved(column: str) -> RowChanges:
        return rows(updated("accounts", **{column: ("2030-01-01", "2030-01-31")}, state=("new", "paid")))

    assert resend(PROCEDURE, moved("paid_until"), moved("paid_until")) == duplicate_write.MAY_BE_REPEATABLE
    assert resend(PROCEDURE, moved("updated_at"), moved("updated_at")) is None


def test_a_repeated_insert_is_refuted_only_by_rows_that_are_as_usual() -> None:
    usual = rows(inserted("orders"))

    assert resend(ORDER, usual, usual) is None
    assert sentence(resend(ORDER, usual, RowChanges())).endswith("The rows were not read.")
    assert sentence(resend(ORDER, usual, rows(inserted("orders"), inserted("orders")))).startswith("Rows: orders got 2")


def test_a_partial_write_is_refuted_if_its_rows_are_gone() -> None:
    usual = rows(inserted("orders"), inserted("lines"))
    request = replace(profile("POST /orders", sql_transaction(ORDER, LINE, "COMMIT")), row_changes=(usual,) * 3)
    calls = sql_transaction(ORDER, structs.replace(LINE, fault_ids=("fault",), outcome=CallOutcome.ERROR), "COMMIT")
    calls = [structs.replace(each, protocol="mysql") for each in calls]
    history = interrupted(request, calls, bad(), fault="mysql_error")

    def judge(found: RowChanges) -> Judgment:
        return partial_write.CHECK.judge(replace(history, rows=found), request, knowledge_of(request))

    assert sentence(judge(rows(inserted("orders")))) == "Rows: lines got 0 rows, expected 1."
    assert judge(rows()) is None

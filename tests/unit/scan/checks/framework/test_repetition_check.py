"""The oracle of repeated requests, above all on correct behavior that resembles a weakness."""

from dataclasses import replace
from typing import Any

import pytest
from msgspec import structs

from raftchaos.probes.catalog.http_requests import SequenceRequest
from raftchaos.proxy.results.calls import Call, CallOutcome, CallProtocol, Change, WriteOperation
from raftchaos.scan.checks import late_commit, race_condition, redelivery, unsafe_retry
from raftchaos.scan.checks.framework import races
from raftchaos.scan.checks.framework.check import Judgment, Weakness
from raftchaos.scan.engine.trial_log import fingerprint
from raftchaos.scan.evidence.copies_timeline import copies_timeline
from raftchaos.scan.history.requests import Hold, SecondCopy
from raftchaos.scan.history.serializability.anomalies import AnomalyKind
from raftchaos.scan.history.serializability.baselines import CopyBaseline
from raftchaos.scan.history.totals import Measure, Quantity
from raftchaos.scan.inputs.declared_requests import has_delivery_id
from raftchaos.scan.model.cases import Gap, NotTested
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.planning import repetitions
from raftchaos.scan.reports.details import copies_lines
from raftchaos.scan.reports.excerpts import excerpt
from raftchaos.scan.results.finding_details import FindingDetails
from tests.support.repeated_requests import ORDER, READ, SHIPMENT, Service, anomalies, charge, write
from tests.support.scan_traces import RESET, call, knowledge_of, profile, sql_transaction

MAIL = structs.replace(call("redis", "LPUSH"), proxy="smtp", protocol=CallProtocol.SMTP, name="MAIL")
JOB = call("redis", "LPUSH")
SET_KEY = call("redis", "SET", change=Change(WriteOperation.UPSERT, "cart"))


def test_a_copy_is_held_only_where_it_has_read_or_committed_something() -> None:
    request = profile("POST /checkout", sql_transaction(READ, ORDER, SHIPMENT, READ, write("UPDATE carts"), "COMMIT"))
    assert [trial.call for trial in repetitions.races(request)] == ["INSERT orders", "UPDATE carts", "COMMIT"]


@pytest.mark.parametrize(("later_connection", "is_raced"), [(7, False), (8, True)])
def test_a_write_on_the_connection_with_which_a_worker_takes_the_job_is_no_commit_point(
    later_connection: int, is_raced: bool
) -> None:
    calls = [JOB, structs.replace(SET_KEY, connection=7)]
    request = profile("POST /checkout", calls, later=[call("redis", "HSET", connection=later_connection)])
    assert ("SET" in [trial.call for trial in repetitions.races(request)]) is is_raced


def test_two_rows_are_wrong_only_if_a_sequence_makes_one() -> None:
    assert anomalies(Service([ORDER]).race(ORDER, [ORDER])) == [(AnomalyKind.DUPLICATE, "orders")]
    assert Service([ORDER], [ORDER]).race(ORDER, [ORDER]) is None


def test_a_count_on_which_the_serial_runs_disagree_is_not_compared() -> None:
    service = Service([ORDER])
    service.baseline.runs += Service([ORDER], [ORDER]).baseline.runs
    assert isinstance(service.race(ORDER, [ORDER]), NotTested)


@pytest.mark.parametrize(
    ("name", "kind"), [("UPDATE carts", AnomalyKind.LOST_UPDATE), ("INSERT carts", AnomalyKind.REPEATED_NUMBER)]
)
def test_two_copies_must_not_compute_the_same_number(name: str, kind: AnomalyKind) -> None:
    service = Service([write(name, total=1)], [write(name, total=2)])
    assert anomalies(service.race(write(name, total=1), [write(name, total=1)])) == [(kind, "carts")]
    assert service.race(write(name, total=2), [write(name, total=1)]) is None


def test_a_lost_update_shows_although_the_race_begins_with_another_total_than_the_serial_runs() -> None:
    service = Service([write("UPDATE carts", total=1)], [write("UPDATE carts", total=2)])
    update = write("UPDATE carts", total=7)
    assert anomalies(service.race(update, [update])) == [(AnomalyKind.LOST_UPDATE, "carts")]


def test_two_copies_may_both_write_the_right_total() -> None:
    service = Service([write("UPDATE carts", total=1)], [write("UPDATE carts", total=2)])
    assert service.race(write("UPDATE carts", total=2), [write("UPDATE carts", total=2)]) is None


def test_the_loser_of_a_race_must_not_undo_the_final_state() -> None:
    ordered = write("UPDATE carts", state="ordered")
    judgment = Service([ordered]).race(write("UPDATE carts", state="open"), [ordered], (400, 200))
    assert anomalies(judgment) == [(AnomalyKind.OVERWRITTEN, "carts")]


def test_only_one_copy_may_meet_a_precondition() -> None:
    change = write("UPDATE carts", note="new")
    service = Service([change], second_status=412)
    assert service.race(change, [change]).severity is Severity.HIGH
    assert service.race(structs.replace(change, rows_changed=0), [change], (412, 200)) is None


def test_status_500_with_sound_data_is_low_and_503_is_correct() -> None:
    rejected = structs.replace(ORDER, rows_changed=0)
    assert Service([ORDER]).race(rejected, [ORDER], (500, 200)).severity is Severity.LOW
    assert Service([ORDER]).race(rejected, [ORDER], (503, 200)) is None


def test_a_retry_must_finish_all_work_that_is_not_optional() -> None:
    service = Service([ORDER, SHIPMENT])
    assert anomalies(service.retry([ORDER, SHIPMENT], [])) == [(AnomalyKind.MISSING, "shipments")]
    assert service.retry([ORDER, SHIPMENT], [SHIPMENT]) is None
    service.baseline.optional.add(Quantity(Measure.ROWS, "postgresql", "shipments"))
    assert service.retry([ORDER, SHIPMENT], []) is None


def test_a_retry_may_double_a_log_of_attempts_but_no_other_part() -> None:
    refund = [write("INSERT refunds"), write("UPDATE accounts", balance="+")]
    assert anomalies(Service(refund, refund).retry(refund, refund)) == [
        (AnomalyKind.UNBALANCED, "refunds"),
        (AnomalyKind.UNBALANCED, "accounts"),
    ]
    logged = [write("INSERT attempts"), ORDER]
    assert Service(logged, logged).retry(logged, logged) is None


def test_calls_count_once_for_each_idempotency_key() -> None:
    service = Service([charge("a"), ORDER])
    assert service.retry([charge("a"), ORDER], [charge("a"), ORDER]) is None
    judgment = service.retry([charge("a"), ORDER], [charge("b"), ORDER])
    assert anomalies(judgment) == [(AnomalyKind.DUPLICATE, "POST /charges")]


def test_a_call_that_may_have_been_undone_gets_only_a_note() -> None:
    judgment = Service([charge(), ORDER]).retry([charge(), ORDER], [call("payments", "POST /refunds"), charge(), ORDER])
    assert isinstance(judgment, NotTested)


def test_a_mail_may_be_repeated_only_once_its_data_is_committed() -> None:
    assert anomalies(Service([MAIL, ORDER]).retry([MAIL, ORDER], [MAIL, ORDER])) == [(AnomalyKind.DUPLICATE, "MAIL")]
    relayed = [ORDER, MAIL, write("UPDATE orders", state="sent")]
    assert isinstance(Service(relayed).retry(relayed, relayed[1:]), NotTested)


@pytest.mark.parametrize(("ttl_seconds", "is_lease"), [(30.0, True), (86_400.0, False), (None, False)])
def test_a_claim_may_block_retries_only_for_a_short_time(ttl_seconds: float | None, is_lease: bool) -> None:
    claim = call("redis", "SET", rows_changed=1, change=Change(WriteOperation.INSERT, "claim", ttl_seconds=ttl_seconds))
    judgment = Service([claim, ORDER]).retry([claim, ORDER], [], status=409)
    assert judgment is unsafe_retry.MAY_BE_LEASE if is_lease else isinstance(judgment, Weakness)


@pytest.mark.parametrize(
    ("second_key", "ttl_seconds", "expected"), [("a", 180.0, 180), ("b", 180.0, 0), ("a", None, 0)]
)
def test_only_an_expiring_lock_of_all_sends_is_a_shared_lease(
    second_key: str, ttl_seconds: float | None, expected: float
) -> None:
    def baseline_with(key: str) -> CopyBaseline:
        claim = Change(WriteOperation.INSERT, "lock", key, ttl_seconds=ttl_seconds)
        return Service([call("redis", "SET", rows_changed=1, change=claim), ORDER]).baseline

    baseline = baseline_with("a")
    baseline.runs[1] = baseline_with(second_key).runs[1]
    assert baseline.shared_lease_seconds() == expected


@pytest.mark.parametrize(("last_write", "is_lease"), [(write("DELETE locks"), True), (SHIPMENT, False)])
def test_a_row_with_a_deadline_is_a_lease_only_if_it_is_released(last_write: Call, is_lease: bool) -> None:
    service = Service([write("INSERT locks", expires_at=60), ORDER, last_write])
    assert bool(service.baseline.shared_lease_seconds()) is is_lease


def test_a_second_job_gets_only_a_note_because_its_worker_may_drop_it() -> None:
    assert isinstance(Service([JOB]).race(JOB, [JOB]), NotTested)


def test_a_position_that_the_next_request_sets_anew_is_no_unfinished_work() -> None:
    calls = [ORDER, write("UPDATE positions", last_order=7)]
    assert isinstance(Service(calls).retry(calls, []), NotTested)


def test_a_retry_may_leave_its_work_for_later() -> None:
    assert Service([ORDER, SHIPMENT]).retry([ORDER, SHIPMENT], [], status=202) is unsafe_retry.STILL_PENDING


def test_a_rate_limit_may_count_each_attempt() -> None:
    change = structs.replace(write("UPDATE user", value="+").change, returns_result=True)
    calls = [call("redis", "INCR", change=change), ORDER]
    assert isinstance(Service(calls, calls).retry(calls, calls), NotTested)


def test_a_lost_update_shows_although_its_second_write_changes_nothing() -> None:
    change = write("UPDATE carts", total=1)
    service = Service([change], [write("UPDATE carts", total=2)])
    without_change = structs.replace(change, rows_changed=0, has_matched_rows=True)
    assert anomalies(service.race(without_change, [change])) == [(AnomalyKind.LOST_UPDATE, "carts")]


def test_two_successes_in_place_of_a_refusal_do_not_pass() -> None:
    change = write("UPDATE carts", state="redeemed")
    assert Service([change], second_status=400).race(change, [change]) is race_condition.BOTH_SUCCEEDED


@pytest.mark.parametrize(
    ("name", "status", "is_suspicious"),
    [("POST /secrets/*", 200, True), ("POST /secrets/*", 302, False), ("DELETE /secrets/*", 200, False)],
)
def test_two_copies_that_both_get_a_record_which_is_deleted_on_reading_do_not_pass(
    name: str, status: int, is_suspicious: bool
) -> None:
    deletion = call("redis", "DEL", change=Change(WriteOperation.DELETE, "secret"), rows_changed=1)
    without_effect = structs.replace(deletion, rows_changed=0)
    judgment = Service([deletion], second_status=404, name=name).race(without_effect, [deletion], (status, status))
    assert (judgment is race_condition.BOTH_SUCCEEDED) is is_suspicious


def test_two_successes_whose_only_write_has_one_idempotency_key_pass() -> None:
    keyed = charge("order-7")
    assert Service([keyed], second_status=404).race(keyed, [keyed]) is None
    change = write("UPDATE carts", state="paid")
    judgment = Service([keyed, change], second_status=404).race(keyed, [keyed, change], after_release=[change])
    assert judgment is race_condition.BOTH_SUCCEEDED


def test_a_replay_passes_despite_a_note_only_if_that_difference_is_never_a_finding() -> None:
    charging = Service([charge(), ORDER])
    logging = Service([write("INSERT attempts"), ORDER])
    for service in (charging, logging):
        service.is_replay = True
    assert isinstance(
        charging.retry([charge(), ORDER], [call("payments", "POST /refunds"), charge(), ORDER]), NotTested
    )
    assert logging.retry([write("INSERT attempts"), ORDER], [write("INSERT attempts"), ORDER]) is None


@pytest.mark.parametrize("calls", [[charge(), ORDER], [charge(), MAIL], [MAIL, charge(), ORDER]])
def test_a_replay_does_not_pass_with_two_charges_for_one_purchase(calls: list[Call]) -> None:
    service = Service(calls, calls)
    service.is_replay = True
    assert isinstance(service.retry(calls, calls), NotTested)


@pytest.mark.parametrize(
    ("claim", "poll", "is_lock"),
    [
        (write("UPDATE carts"), READ, True),
        (SHIPMENT, READ, False),
        (write("UPDATE carts"), write("UPDATE carts"), False),
        (write("INSERT locks"), structs.replace(write("INSERT locks"), outcome=CallOutcome.ERROR), True),
        (SET_KEY, structs.replace(SET_KEY, rows_changed=0), True),
        (SET_KEY, SET_KEY, False),
        (SET_KEY, call("redis", "GET"), False),
        (call("redis", "EVAL"), call("redis", "EVAL"), True),
    ],
)
def test_a_repeated_call_polls_for_a_lock_only_if_the_first_copy_may_hold_one_there(
    claim: Call, poll: Call, is_lock: bool
) -> None:
    service = Service([READ, poll, claim, ORDER])
    held = structs.replace(ORDER, fault_ids=("latency-1",))
    trial = next(trial for trial in repetitions.races(service.profile) if trial.dependency == ORDER.proxy)
    history = service.history(trial, [READ, poll, claim, held], [poll] * 3, (200, 200))
    judgment = service.judge(race_condition.CHECK, replace(history, hold=Hold(1.0, SecondCopy.WAITING)))
    assert judgment is (None if is_lock else Gap.ONE_AT_A_TIME)


def test_a_request_that_was_not_retried_does_not_pass_as_safe_to_retry() -> None:
    service = Service([ORDER])
    trial = next(repetitions.retries(service.profile))
    history = service.history(trial, [structs.replace(ORDER, **RESET), ORDER], [], (200, 200))
    judgment = service.judge(unsafe_retry.CHECK, replace(history, copies=history.copies[:1]))
    assert judgment is unsafe_retry.NOT_RETRIED


@pytest.mark.parametrize(("table", "is_suspicious"), [("orders", True), ("audit_log", False)])
def test_a_success_without_any_write_is_suspicious_if_serial_runs_store_data(table: str, is_suspicious: bool) -> None:
    insert = write(f"INSERT {table}")
    service = Service([insert])
    history = service.history(
        next(repetitions.retries(service.profile)), [structs.replace(insert, **RESET)], [], (200, 200)
    )
    judgment = service.judge(unsafe_retry.CHECK, replace(history, copies=history.copies[:1]))
    assert (judgment is unsafe_retry.NOTHING_STORED) is is_suspicious


@pytest.mark.parametrize(
    ("connection", "ended_at", "expected"),
    [(2, 1.2, None), (ORDER.connection, 1.2, races.SHARED_CONNECTION), (2, 0.5, Gap.ONE_AT_A_TIME)],
    ids=["at a lock", "on a shared connection", "inside the service"],
)
def test_a_race_with_a_waiting_copy_passes_only_if_it_waits_at_a_lock(
    connection: int, ended_at: float, expected: Judgment
) -> None:
    service = Service([READ, ORDER])
    history = service.race_history(ORDER, [])
    first_read, held, second_read = history.trace
    trace = (
        structs.replace(first_read, takes_lock=True),
        held,
        structs.replace(second_read, connection=connection, ended_at=ended_at),
    )
    judgment = service.judge(race_condition.CHECK, replace(history, trace=trace, hold=Hold(1.0, SecondCopy.WAITING)))
    assert judgment is expected


@pytest.mark.parametrize(
    "uncounted",
    [
        call("postgresql", "INSERT carts", change=Change(WriteOperation.UPSERT, "carts")),
        structs.replace(call("redis", "SET"), name="EVAL"),
    ],
)
def test_a_write_whose_rows_cannot_be_counted_is_not_tested(uncounted: Call) -> None:
    request = profile("POST /checkout", [uncounted, ORDER])
    plans = [race_condition.CHECK.plan(request, each, knowledge_of(request)) for each in request.calls]
    assert [repetitions.UNREADABLE_WRITE in plan for plan in plans] == [True, False]
    in_replay = replace(knowledge_of(request), is_replay=True)
    assert repetitions.UNREADABLE_WRITE in race_condition.CHECK.plan(request, request.calls[-1], in_replay)


def test_a_redelivery_may_be_logged_but_must_not_change_a_balance() -> None:
    logged = Service([write("INSERT receipts"), ORDER], [write("INSERT receipts")])
    assert isinstance(logged.judge(redelivery.CHECK, logged.serial), NotTested)
    credited = Service([write("UPDATE accounts", balance=5)], [write("UPDATE accounts", balance=10)])
    assert anomalies(credited.judge(redelivery.CHECK, credited.serial)) == [(AnomalyKind.DUPLICATE, "accounts")]


def test_a_late_commit_is_found_although_the_job_is_sometimes_lost_without_a_fault() -> None:
    service = Service([JOB, ORDER])
    service.baseline.runs += Service([JOB, ORDER, write("UPDATE orders", state="done")]).baseline.runs
    calls = [JOB, structs.replace(ORDER, fault_ids=("latency-1",)), call("postgresql", "SELECT orders", connection=2)]
    history = service.history(next(repetitions.late_commits(service.profile)), calls, [], (200, 200))
    judgment = service.judge(late_commit.CHECK, replace(history, hold=Hold(1.0)))
    assert anomalies(judgment) == [(AnomalyKind.MISSING, "orders")]


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"path": "/orders", "headers": {"Idempotency-Key": "a"}}, True),
        ({"path": "/hooks", "headers": {"X-GitHub-Delivery": "a"}}, True),
        ({"path": "/stripe/webhook", "body": '{"id": "evt_1"}'}, True),
        ({"path": "/orders", "headers": {"X-Request-ID": "a"}, "body": '{"id": 7}'}, False),
        ({"path": "/projects/7/webhooks", "body": '{"url": "http://example.org"}'}, False),
    ],
)
def test_only_an_idempotency_key_or_the_id_of_a_webhook_promises_a_single_effect(
    fields: dict[str, Any], expected: bool
) -> None:
    assert has_delivery_id(SequenceRequest(method="POST", **fields)) is expected


def test_a_race_is_shown_in_two_columns_with_only_its_stale_read() -> None:
    change = write("UPDATE carts", total=1)
    calls = [READ, call("postgresql", "SELECT orders"), change, ORDER]
    service = Service(calls)
    assert copies_lines(
        copies_timeline(service.race_history(change, calls[1:3], before_hold=calls[:2]), [service.profile], [READ])
    ) == [
        "  first copy                             second copy",
        "  SELECT carts",
        "                                         SELECT carts, UPDATE carts,",
        "                                         response: 200",
        "  UPDATE carts [held until now],",
        "  response: 200",
    ]


def test_the_calls_of_a_worker_belong_to_no_copy() -> None:
    """The worker does the second copy's job while the first copy, which has been released, is still at work."""
    work = [*sql_transaction(write("UPDATE orders"), "COMMIT", connection=3), MAIL]
    service = Service([ORDER, SHIPMENT], later=work)
    history = service.race_history(ORDER, [ORDER, SHIPMENT], after_release=[*work, SHIPMENT])
    timeline = copies_timeline(history, [service.profile], ())
    assert copies_lines(excerpt(FindingDetails(timeline=timeline), ("orders", "shipments")).timeline) == [
        "  first copy                             second copy",
        "                                         INSERT orders, INSERT shipments,",
        "                                         response: 200",
        "  INSERT orders [held until now]",
        "  (background) UPDATE orders, COMMIT, MAIL",
        "  INSERT shipments, response: 200",
    ]


def test_the_mail_for_the_second_copy_does_not_seem_to_precede_the_commit_of_the_first() -> None:
    job = call("redis", "LPUSH")
    service = Service([ORDER, SHIPMENT, job], later=[MAIL])
    history = service.race_history(ORDER, [ORDER, SHIPMENT, job], after_release=[MAIL, SHIPMENT, job, MAIL])
    assert copies_lines(copies_timeline(history, [service.profile], ()))[-5:-1] == [
        "  INSERT orders [held until now]",
        "                                         (background) MAIL",
        "  INSERT shipments, LPUSH",
        "  (background) MAIL",
    ]


@pytest.mark.parametrize(("started_at", "copy"), [(0.1, 2), (0.7, None), (1.5, 1), (2.5, None)])
def test_a_call_belongs_to_no_copy_while_none_is_running(started_at: float, copy: int | None) -> None:
    service = Service([ORDER, MAIL])
    history = service.race_history(ORDER, [ORDER])
    history = replace(history, trace=(*history.trace, structs.replace(MAIL, id=9, started_at=started_at)))
    assert [event.copy for event in copies_timeline(history, [service.profile], ()) if event.text == "MAIL"] == [copy]


def test_a_weakness_after_a_crash_has_the_fingerprint_of_its_former_check() -> None:
    service = Service([ORDER, SHIPMENT])
    trial = next(repetitions.crashes(service.profile))
    history = service.history(trial, [structs.replace(ORDER, fault_ids=("blackhole-1",))], [], (503, 200))
    weakness = service.judge(unsafe_retry.CRASH_CHECK, history)
    assert isinstance(weakness, Weakness)
    assert fingerprint(unsafe_retry.CRASH_CHECK, trial, weakness) == "unsafe_retry:POST /checkout:unfinished:crash"

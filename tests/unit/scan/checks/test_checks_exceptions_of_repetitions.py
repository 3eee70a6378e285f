"""The exceptions of the checks of repeated requests: each with a sound service that needs it, and a weak one."""

from dataclasses import replace

import pytest
from msgspec import structs

from raftchaos.proxy.results.calls import Assignment, Call, CallKind, Change, ValueKind, WriteOperation
from raftchaos.scan.checks import redelivery, transaction_conflict, unsafe_retry
from raftchaos.scan.history.serializability.anomalies import AnomalyKind
from raftchaos.scan.model.cases import GapKind, NotTested
from tests.support.proxy.changes import record
from tests.support.repeated_requests import ORDER, READ, SHIPMENT, Service, anomalies, charge, write
from tests.support.scan_traces import REJECTED, call, sql_transaction


def balance(amount: int) -> Call:
    return write("UPDATE accounts", balance=amount)


def test_a_debit_may_be_repeated_once_it_has_been_refunded() -> None:
    calls = [READ, balance(90), ORDER]
    service = Service(calls)
    assert service.retry(calls, calls, cleanup=[balance(100)]) is None
    assert anomalies(service.retry(calls, [READ, balance(80), ORDER])) == [(AnomalyKind.DUPLICATE, "accounts")]


def test_a_failed_attempt_may_leave_a_row_that_was_never_confirmed() -> None:
    calls = [write("INSERT payments", state="pending"), charge(), write("UPDATE payments", state="paid")]
    assert isinstance(Service(calls).retry(calls[:2], calls), NotTested)


def test_a_retry_must_set_the_final_state() -> None:
    calls = [ORDER, write("UPDATE carts", state="ordered")]
    assert anomalies(Service(calls).retry(calls, [])) == [(AnomalyKind.MISSING, "carts")]


def test_work_that_follows_the_response_may_only_be_slow() -> None:
    assert isinstance(Service([ORDER], later=[SHIPMENT]).retry([ORDER], [ORDER]), NotTested)


def test_a_failed_attempt_may_leave_a_row_that_is_normally_deleted_again() -> None:
    calls = [write("INSERT uploads"), ORDER, write("DELETE uploads")]
    assert Service(calls).retry(calls[:2], calls) is None


def test_a_retry_must_not_succeed_merely_because_its_key_was_claimed() -> None:
    claim = call("redis", "SET", rows_changed=1, change=Change(WriteOperation.INSERT, "key", ttl_seconds=86_400.0))
    assert anomalies(Service([claim, ORDER]).retry([claim, ORDER], [])) == [(AnomalyKind.MISSING, "orders")]


def test_a_retry_may_be_rejected_because_its_token_was_used_up() -> None:
    calls = [write("DELETE tokens"), ORDER]
    assert Service(calls).retry(calls, [], status=403) is unsafe_retry.RETRY_REJECTED


def test_a_second_delivery_that_finds_the_service_unavailable_is_suspicious_unless_all_do() -> None:
    service = Service([ORDER], second_status=503)
    assert service.judge(redelivery.CHECK, service.serial).kind is GapKind.NOTE
    assert Service([ORDER]).judge(redelivery.CHECK, service.serial) is redelivery.SECOND_DELIVERY_FAILED


def test_requests_that_differ_only_in_their_data_share_a_finding() -> None:
    service = Service([ORDER])
    first = service.profile
    service.profile = replace(first, name="POST /checkout (2)")
    profiles = {first.name: first, service.profile.name: service.profile}
    service.baseline = replace(service.baseline, profile=service.profile, profiles=profiles)
    assert service.race(ORDER, [ORDER]).cause == "POST /checkout:duplicate orders"


@pytest.mark.parametrize("reads_again", [True, False])
def test_two_copies_may_write_the_same_total_only_after_a_fresh_read(reads_again: bool) -> None:
    item = write("INSERT items")

    def copy(total: int) -> list[Call]:
        update = write("UPDATE carts", total=total)
        return [item, READ, update] if reads_again else [READ, item, update]

    # All runs add to the same cart, so they do not agree on its final total.
    service = Service(copy(1), copy(2))
    service.baseline.runs += Service(copy(3), copy(4)).baseline.runs
    judgment = service.race(item, copy(6), after_release=copy(6)[copy(6).index(item) + 1 :])
    assert judgment is None if reads_again else anomalies(judgment) == [(AnomalyKind.LOST_UPDATE, "carts")]


def test_the_retry_of_a_transaction_must_not_build_on_objects_that_the_first_attempt_has_changed() -> None:
    service = Service(sql_transaction(READ, balance(90), "COMMIT"))
    aborted = sql_transaction(READ, structs.replace(balance(90), **REJECTED), "ROLLBACK")
    assert service.conflict(aborted + sql_transaction(READ, balance(90), "COMMIT")) is None
    judgment = service.conflict(aborted + sql_transaction(balance(80), "COMMIT"))
    assert anomalies(judgment) == [(AnomalyKind.DUPLICATE, "accounts")]


def test_the_retry_of_a_transaction_must_begin_a_new_one() -> None:
    service = Service(sql_transaction(ORDER, SHIPMENT, "COMMIT"))
    aborted = sql_transaction(ORDER, structs.replace(SHIPMENT, **REJECTED), "ROLLBACK")
    judgment = service.conflict([*aborted, ORDER, SHIPMENT])
    assert judgment.evidence == transaction_conflict.RetriedWithoutTransaction((ORDER.name, SHIPMENT.name))


def test_only_a_savepoint_shows_that_a_part_of_a_transaction_is_optional() -> None:
    rejected = structs.replace(SHIPMENT, **REJECTED)
    to_savepoint = call("postgresql", "ROLLBACK", kind=CallKind.CONTROL)
    service = Service(sql_transaction(ORDER, "SAVEPOINT", SHIPMENT, "COMMIT"))
    assert isinstance(
        service.conflict(sql_transaction(ORDER, "SAVEPOINT", rejected, to_savepoint, "COMMIT")), NotTested
    )

    service = Service(sql_transaction(ORDER, SHIPMENT, "COMMIT"))
    judgment = service.conflict(sql_transaction(ORDER, rejected, "ROLLBACK") + sql_transaction(SHIPMENT, "COMMIT"))
    assert anomalies(judgment) == [(AnomalyKind.MISSING, "orders")]


def test_a_response_with_other_content_may_report_what_a_conflict_has_lost() -> None:
    service = Service(sql_transaction(ORDER, SHIPMENT, "COMMIT"))
    aborted = sql_transaction(ORDER, structs.replace(SHIPMENT, **REJECTED), "ROLLBACK")
    judgment = service.conflict(aborted + sql_transaction(SHIPMENT, "COMMIT"), body='{"error": "deadlock"}')
    assert judgment == transaction_conflict.MAY_REPORT_CONFLICT


@pytest.mark.parametrize(("condition", "may_expire"), [("key = 1 AND created_at > 2", True), ("key = 1", False)])
def test_a_claim_may_block_retries_if_they_look_at_its_age(condition: str, may_expire: bool) -> None:
    lookup = call(
        "postgresql", "SELECT claims", conditions=record(f"SELECT state FROM claims WHERE {condition}").conditions
    )
    calls = [lookup, write("INSERT claims"), ORDER]
    judgment = Service(calls).retry(calls, [lookup], status=409)
    assert judgment is unsafe_retry.MAY_BE_LEASE if may_expire else anomalies(judgment)


def test_a_replay_passes_although_the_job_of_a_failed_attempt_was_never_sent() -> None:
    calls = [ORDER, call("redis", "LPUSH")]
    service = Service(calls, calls)
    assert isinstance(service.retry(calls, calls), NotTested)
    service.is_replay = True
    assert service.retry(calls, calls) is None


def test_a_race_that_replaces_the_right_number_has_lost_an_update() -> None:
    service = Service([READ, balance(90)], [READ, balance(90)])
    assert anomalies(service.race(balance(80), [balance(90)])) == [(AnomalyKind.LOST_UPDATE, "accounts")]


def test_a_cache_entry_that_a_retry_does_not_write_is_no_finding() -> None:
    value = Assignment("value", ValueKind.CONSTANT, "page")
    cache_entry = call("redis", "SET", rows_changed=1, change=Change(WriteOperation.UPSERT, "key", "row", (value,)))
    assert isinstance(Service([ORDER, cache_entry]).retry([ORDER], [], fault="lose_reply"), NotTested)

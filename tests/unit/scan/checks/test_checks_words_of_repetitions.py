"""A realistic name for each word by which the checks of repeated requests guess what a table or a column is for."""

import pytest
from msgspec import structs

from raftchaos.proxy.results.calls import Call, CallProtocol, ValueKind
from raftchaos.scan.checks import redelivery, unsafe_retry
from raftchaos.scan.checks.framework.check import Weakness
from raftchaos.scan.model.cases import NotTested
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.planning import repetitions
from tests.support.repeated_requests import ORDER, SHIPMENT, Service, write
from tests.support.scan_traces import call

LOGS_OF_ATTEMPTS = """
    auditlog changelog eventlog accesslog activitylog requestlog shop_logentry paper_trail login_attempts payment_tries
    job_retries shop_historicalorder stripe_events api_requests hook_delivery hook_deliveries inbox
    djstripe_webhookeventtrigger versions reversion_revision ratelimit locks
"""
ROW_METADATA = """
    updated_at lastModified changed_on last_seen_at last_login last_used_at last_activity lastAccessed version
    lock_version row_version __v failed_attempts retry_count retries max_tries delivery_count times_received
    seen_count
"""
VARYING_NUMBERS = """
    charge_id took_ms wait_seconds duration elapsed latency status_code fencing_token payment_ref reference chargeId
    tookMs
"""


def in_mongodb(statement: Call) -> Call:
    return structs.replace(statement, proxy="mongodb", protocol=CallProtocol.MONGODB)


def redis_counter(command: str, key: str) -> Call:
    return structs.replace(call("redis", "INCR", change=write(f"UPDATE {key}", value="+").change), name=command)


@pytest.mark.parametrize("table", [*LOGS_OF_ATTEMPTS.split(), "invoices"])
def test_a_log_may_have_a_row_for_each_attempt(table: str) -> None:
    calls = [write(f"INSERT {table}"), ORDER]
    assert isinstance(Service(calls, calls).retry(calls, calls), Weakness) is (table == "invoices")


@pytest.mark.parametrize("key", ["cache", "stats", "metrics", "rate", "credits"])
def test_a_statistic_in_redis_may_count_each_attempt(key: str) -> None:
    calls = [redis_counter("HINCRBY", key), ORDER]
    assert (Service(calls, calls).retry(calls, calls) is None) is (key != "credits")


@pytest.mark.parametrize("column", [*ROW_METADATA.split(), "balance", "entries"])
def test_a_retry_need_not_update_the_metadata_of_a_row(column: str) -> None:
    update = write("UPDATE accounts", **{column: 7})
    calls = [in_mongodb(each) for each in (call("postgresql", "SELECT accounts"), ORDER, update)]
    assert isinstance(Service(calls).retry(calls, []), Weakness) is (column in ("balance", "entries"))


@pytest.mark.parametrize("column", [*VARYING_NUMBERS.split(), "balance"])
def test_a_second_delivery_may_store_another_id_or_duration(column: str) -> None:
    service = Service([write("UPDATE accounts", **{column: 5})], [write("UPDATE accounts", **{column: 10})])
    assert isinstance(service.judge(redelivery.CHECK, service.serial), Weakness) is (column == "balance")


@pytest.mark.parametrize("column", ["expires_at", "locked_until", "deadline", "lease_end", "released_at"])
def test_a_claim_with_a_deadline_may_block_retries(column: str) -> None:
    calls = [write("INSERT claims", ValueKind.TIME, **{column: 60}), ORDER]
    judgment = Service(calls).retry(calls, [], status=409)
    assert isinstance(judgment, Weakness) if column == "released_at" else judgment is unsafe_retry.MAY_BE_LEASE


@pytest.mark.parametrize(("table", "severity"), [("order_changes", Severity.LOW), ("exchanges", Severity.HIGH)])
def test_a_duplicate_in_a_history_of_changes_matters_little(table: str, severity: Severity) -> None:
    row = write(f"INSERT {table}")
    assert Service([row]).race(row, [row]).severity is severity


NEXT_NUMBER = write("UPDATE sequences", number="+")


@pytest.mark.parametrize(
    ("increment", "expected"),
    [
        (structs.replace(NEXT_NUMBER, change=structs.replace(NEXT_NUMBER.change, returns_result=True)), NotTested),
        (NEXT_NUMBER, Weakness),
    ],
    ids=["RETURNING", "no result"],
)
def test_numbers_that_an_increment_hands_out_may_have_gaps(increment: Call, expected: type) -> None:
    calls = [increment, ORDER]
    assert isinstance(Service(calls, calls).retry(calls, calls), expected)


def test_only_its_count_shows_what_an_insert_has_added() -> None:
    judgment = Service([ORDER]).retry([ORDER], [structs.replace(ORDER, rows_changed=0)], fault="lose_reply")
    assert judgment is repetitions.UNREADABLE_WRITE


@pytest.mark.parametrize("command", ["DROP orders", "TRUNCATE orders", "FLUSHDB", "SELECT migrations"])
def test_work_is_not_missing_after_a_crash_if_the_service_erases_data_at_its_start(command: str) -> None:
    at_start = structs.replace(call("redis" if command == "FLUSHDB" else "postgresql", "SELECT"), name=command)
    judgment = Service([ORDER, SHIPMENT]).crash([ORDER], [at_start], [])
    assert isinstance(judgment, Weakness) if command.startswith("SELECT") else judgment is unsafe_retry.RESETS_DATA

"""Tests of injected PostgreSQL errors: a client sees them only for its own statements, with no trace of the proxy."""

import random

import pytest

from raftchaos.common import limits
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Close, Reset
from tests.support.protocols.postgresql_wire import (
    READY_FOR_QUERY,
    STARTUP_MESSAGE,
    FakePostgresqlServer,
    postgresql_message,
    split_postgresql_messages,
)
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.sweeps import sweep


@pytest.mark.parametrize("seed", sweep(range(60), quick=range(10)))
def test_each_statement_is_executed_or_refused(seed: int) -> None:
    """This holds in any chunking, and whenever a fault starts and ends."""
    rng = random.Random(seed)
    driver = EngineDriver()
    server = FakePostgresqlServer()
    driver.client(STARTUP_MESSAGE)
    driver.service(postgresql_message(b"R", bytes(4)) + READY_FOR_QUERY)
    greeting_length = len(driver.sent[DOWNSTREAM])
    is_active = False
    statements = []
    for number in range(50):
        if rng.random() < 0.2:
            is_active = not is_active
            driver.set_faults(*([fault("postgresql_error", seed=seed, probability=0.7)] if is_active else []))
        text = b"%s %d" % (rng.choice([b"select", b"insert"]), number)
        statements.append(text)
        if rng.random() < 0.5:
            data = postgresql_message(b"Q", text + b"\0")
        else:
            parse = postgresql_message(b"P", b"s\0" + text + b"\0\0\0")
            data = (
                parse
                + postgresql_message(b"B", b"\0s\0" + bytes(6))
                + postgresql_message(b"E", bytes(5))
                + postgresql_message(b"S")
            )
        while data:
            size = rng.choice([1, 6, 100])
            driver.client(data[:size])
            data = data[size:]
        response = server.answer(driver.sent[UPSTREAM])
        while response:
            size = rng.choice([1, 6, 100, 1000])
            driver.service(response[:size])
            response = response[size:]
    messages = split_postgresql_messages(driver.sent[DOWNSTREAM][greeting_length:])
    outcomes = [body for kind, body in messages if kind in (b"C", b"E")]
    assert len(outcomes) == len(statements)
    assert driver.over is None
    assert b"raftchaos" not in driver.sent[DOWNSTREAM]
    for text, outcome in zip(statements, outcomes, strict=True):
        if b"C25006" in outcome:
            assert text.startswith(b"insert")
            assert b"cannot execute INSERT in a read-only transaction" in outcome
            assert text not in server.done
        else:
            assert outcome == text + b"\0"
            assert text in server.done


def test_an_idle_session_ends_on_an_injected_shutdown() -> None:
    driver = EngineDriver()
    driver.client(STARTUP_MESSAGE)
    driver.service(READY_FOR_QUERY)
    driver.set_faults(fault("postgresql_error", error="admin_shutdown"))
    assert b"C57P01\0Mterminating connection" in driver.sent[DOWNSTREAM]
    assert driver.shut[DOWNSTREAM]


@pytest.mark.parametrize("size", [1, 9, 1000])
@pytest.mark.parametrize("is_fault_first", [False, True])
def test_a_listening_session_ends_on_an_injected_shutdown(size: int, is_fault_first: bool) -> None:
    """The fault starts after a notification or in the middle of it."""
    notification = postgresql_message(b"A", bytes(4) + b"jobs\0\0")
    driver = EngineDriver()
    driver.client(STARTUP_MESSAGE)
    driver.service(READY_FOR_QUERY + notification)
    for offset in range(0, len(notification), size):
        driver.service(notification[offset : offset + size])
    driver.service(notification[:7])
    if not is_fault_first:
        driver.service(notification[7:])
    driver.set_faults(fault("postgresql_error", error="admin_shutdown"))
    if is_fault_first:
        driver.service(notification[7:])
    assert [kind for kind, _ in split_postgresql_messages(driver.sent[DOWNSTREAM])] == [b"Z", b"A", b"A", b"A", b"E"]


def test_only_matching_statements_are_refused() -> None:
    driver = EngineDriver()
    driver.client(STARTUP_MESSAGE)
    driver.service(READY_FOR_QUERY)
    match = {"query": ["update orders*", "select pg_sleep*"]}
    driver.set_faults(fault("postgresql_error", error="deadlock_detected", match=match))
    for text, refused in {
        "UPDATE /* by cart */ orders\n SET a = 1": True,
        "update carts set a = 1": False,
        "select pg_sleep(1)": True,
        "rollback": False,
    }.items():
        before = len(driver.sent[UPSTREAM])
        driver.client(postgresql_message(b"Q", text.encode() + b"\0"))
        assert (b"raftchaos_fault" in driver.sent[UPSTREAM][before:]) == refused, text


def test_pending_errors_are_bounded_when_the_server_never_answers() -> None:
    driver = EngineDriver()
    driver.client(STARTUP_MESSAGE)
    driver.service(READY_FOR_QUERY)
    driver.set_faults(fault("postgresql_error", error="disk_full"))
    driver.client(postgresql_message(b"Q", b"insert\0") * (limits.MAX_PIPELINED_REQUESTS + 5))
    assert driver.sent[UPSTREAM].count(b"raftchaos_fault") == limits.MAX_PIPELINED_REQUESTS


def test_statements_that_the_server_has_skipped_do_not_end_the_fault() -> None:
    driver = EngineDriver()
    driver.client(STARTUP_MESSAGE)
    driver.service(READY_FOR_QUERY)
    driver.set_faults(fault("postgresql_error", error="disk_full"))
    request = (
        postgresql_message(b"P", b"\0insert\0\0\0") + postgresql_message(b"B", bytes(8)) + postgresql_message(b"S")
    )
    for _ in range(limits.MAX_PIPELINED_REQUESTS + 1):
        driver.client(request)
        driver.service(postgresql_message(b"E", b"SERROR\0VERROR\0C42601\0Msyntax error\0\0") + READY_FOR_QUERY)
    assert driver.sent[UPSTREAM].count(b"raftchaos_fault") == limits.MAX_PIPELINED_REQUESTS + 1


def test_a_statement_that_is_prepared_after_a_copy_has_a_response_of_its_own() -> None:
    driver = EngineDriver()
    driver.client(STARTUP_MESSAGE)
    driver.service(READY_FOR_QUERY)
    driver.client(postgresql_message(b"Q", b"copy items from stdin\0") + postgresql_message(b"c"))
    driver.service(READY_FOR_QUERY)
    driver.client(postgresql_message(b"P", b"\0select 1\0\0\0") + postgresql_message(b"S"))
    assert driver.engine._pipeline.command_timer.pending_count == 1


def test_a_comment_longer_than_the_parsed_prefix_is_not_taken_for_sql() -> None:
    driver = EngineDriver()
    driver.client(STARTUP_MESSAGE)
    driver.service(READY_FOR_QUERY)
    driver.set_faults(fault("postgresql_error", error="disk_full"))
    driver.client(postgresql_message(b"Q", b"select 1 /* for update " + b"/* " * 2000 + b"*/\0"))
    assert b"raftchaos_fault" not in driver.sent[UPSTREAM]


def test_encrypted_traffic_passes_unchanged() -> None:
    driver = EngineDriver([fault("postgresql_error")])
    driver.client((8).to_bytes(4, "big") + b"\x04\xd2\x16\x2f")
    driver.service(b"S")
    driver.client(b"\x16\x03\x01" + b"q" * 100)
    assert driver.sent[UPSTREAM].endswith(b"q" * 100)
    assert driver.over is None


@pytest.mark.parametrize("seed", range(40))
def test_arbitrary_bytes_do_not_crash_the_engine(seed: int) -> None:
    """The bytes are relayed, or close the connection if an injected error is pending."""
    rng = random.Random(seed)
    fragments = [
        READY_FOR_QUERY,
        b"Q",
        b"\0\0\0\5",
        b"\xff" * 4,
        b"E\0\0\0\x10",
        b"B",
        b"insert 1\0",
        b"\0",
        postgresql_message(b"Q", b"insert\0"),
        postgresql_message(b"P", b"\0show transaction_read_only\0"),
        postgresql_message(b"P"),
        postgresql_message(b"B"),
        postgresql_message(b"S"),
    ]
    driver = EngineDriver()
    driver.client(STARTUP_MESSAGE)
    driver.service(READY_FOR_QUERY)
    for _ in range(200):
        if driver.over is not None:
            break
        if rng.random() < 0.1:
            driver.set_faults(*([fault("postgresql_error")] if rng.random() < 0.5 else []))
        data = b"".join(rng.choices(fragments, k=rng.randint(1, 9)))
        (driver.client if rng.random() < 0.5 else driver.service)(data)
    assert driver.over in (None, Reset, Close)


def test_latency_applies_to_each_burst_of_rows() -> None:
    """A delay is drawn for each burst, not for each row in it."""
    slow = fault("latency", latencyMs=100)
    driver = EngineDriver()
    driver.client(STARTUP_MESSAGE)
    driver.service(READY_FOR_QUERY)
    driver.set_faults(slow)
    driver.service(postgresql_message(b"D", b"row") * 50 + READY_FOR_QUERY)
    driver.advance(0.2)
    assert slow.effect.report()["bursts"] == 1
    assert driver.sent[DOWNSTREAM].count(b"row") == 50


def start_session() -> EngineDriver:
    driver = EngineDriver()
    driver.client(STARTUP_MESSAGE)
    driver.service(postgresql_message(b"R", bytes(4)) + READY_FOR_QUERY)
    return driver


def answer_a_read(driver: EngineDriver, earlier_response: bytes = b"") -> bytes:
    """Send a read under the read-only fault, and return what the client receives."""
    offset = len(driver.sent[DOWNSTREAM])
    driver.client(postgresql_message(b"Q", b"select 1\0"))
    driver.service(earlier_response + postgresql_message(b"C", b"SET\0"))
    driver.service(postgresql_message(b"C", b"SELECT 1\0") + READY_FOR_QUERY)
    return driver.sent[DOWNSTREAM][offset:]


def test_a_response_that_is_followed_by_early_replies_is_complete() -> None:
    """JDBC and postgres.js send messages behind a query, and their Sync only later."""
    driver = start_session()
    driver.client(postgresql_message(b"Q", b"select 1\0") + postgresql_message(b"P", b"\0select 2\0\0\0"))
    driver.service(postgresql_message(b"C", b"SELECT 1\0") + READY_FOR_QUERY + postgresql_message(b"1"))
    driver.client(postgresql_message(b"S"))
    driver.service(READY_FOR_QUERY)
    driver.set_faults(fault("postgresql_error"))
    received = answer_a_read(driver)
    assert b"SELECT 1" in received
    assert b"SET" not in received


def test_a_row_in_a_pipeline_does_not_end_its_response() -> None:
    """A value that ends in Z, followed by one of five bytes, looks like the start of ReadyForQuery."""
    driver = start_session()
    driver.client(postgresql_message(b"Q", b"select * from orders\0") * 2)
    row = postgresql_message(b"D", b"\0\2" + b"\0\0\0\x0612:00Z" + b"\0\0\0\5ready")
    response = row + postgresql_message(b"C", b"SELECT 1\0") + READY_FOR_QUERY
    driver.service(response)
    driver.set_faults(fault("postgresql_error"))
    received = answer_a_read(driver, earlier_response=response)
    assert received.count(b"SELECT 1") == 2
    assert b"SET" not in received
